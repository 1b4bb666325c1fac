// Sessions: which tokens end with them, who is signed in if tabs disagree, and what a link may decide.
import type { Page } from '@playwright/test';
import { expect, expectAccessible, signIn, test } from './browser.ts';
import { Cluster } from './cluster.ts';
import { PASSWORD } from './data.ts';

let cluster: Cluster;
test.beforeAll(async () => {
  cluster = await Cluster.start();
  await cluster.request('POST', 'sys/auth/userpass', { type: 'userpass' });
  await cluster.request('POST', 'auth/userpass/users/ann', { password: PASSWORD });
  await cluster.request('POST', 'auth/token/roles/service', {});
  await cluster.request('POST', 'sys/namespaces/tenant', {});
});
test.afterAll(() => cluster?.stop());

async function newToken(path: string, body: object = { policies: ['default'] }): Promise<string> {
  return (await cluster.request('POST', `auth/${path}`, body)).auth.client_token;
}

/** Signs in with a password. Returns the accessor of the session's token. */
async function logIn(page: Page): Promise<string> {
  await page.getByLabel('Method', { exact: true }).selectOption({ label: 'Username and password' });
  await page.getByLabel('Username', { exact: true }).fill('ann');
  await page.getByLabel('Password', { exact: true }).fill(PASSWORD);
  await page.getByRole('button', { name: 'Sign in' }).click();
  await expect(page.getByRole('button', { name: 'Sign out' })).toBeVisible();
  return page.evaluate(async () => {
    const headers = { 'X-Vault-Request': 'true', 'X-Conclave-Session': localStorage.getItem('session') ?? '' };
    return (await (await fetch('/v1/auth/token/lookup-self', { headers })).json()).data.accessor;
  });
}

async function expectRevoked(accessor: string): Promise<void> {
  const exists = () => cluster.request('POST', 'auth/token/lookup-accessor', { accessor }).then(
    () => true,
    () => false,
  );
  await expect.poll(exists).toBe(false);
}

test('a namespace that a link has chosen is confirmed, also by somebody who was signed in', async ({ visit }) => {
  const page = await visit(cluster.nodes[0]!, '', await newToken('token/create', { policies: ['root'] }));
  await page.goto('/ui/secrets?namespace=tenant');
  await expect(page.getByText('A link has opened the namespace tenant.')).toBeVisible();
  await expectAccessible(page);
  await page.getByRole('button', { name: 'Sign out' }).click();
  await expect(page.getByText('A link has chosen it.')).toBeVisible();
  await expect(page.getByRole('button', { name: 'Sign in' })).toBeDisabled();
  await page.getByRole('button', { name: 'I know this namespace' }).click();
  await expect(page.getByRole('button', { name: 'Sign in' })).toBeEnabled();
});

test('a token that somebody has entered is valid after the session', async ({ visit }) => {
  const tokens = [await newToken('token/create-orphan'), await newToken('token/create/service'), await newToken('userpass/login/ann', { password: PASSWORD })];
  const page = await visit(cluster.nodes[0]!, '');
  for (const token of tokens) {
    await signIn(page, token);
    const ended = page.waitForResponse((response) => response.url().endsWith('/ui/session') && response.request().method() === 'DELETE');
    await page.getByRole('button', { name: 'Sign out' }).click();
    await ended;
    await cluster.request('GET', 'auth/token/lookup-self', undefined, token);
  }
});

test('the token of a login ends with the session, also if no tab was open any more', async ({ visit }) => {
  const page = await visit(cluster.nodes[0]!, '');
  const left = await logIn(page);
  await page.evaluate(() => localStorage.setItem('active', '1'));
  await expect(page.getByRole('button', { name: 'Sign in' })).toBeVisible();
  await expectRevoked(left);

  const closed = await logIn(page);
  // A closed tab notices nothing.
  await page.evaluate(() => {
    // Stop the page's timers, so that it does not begin to sign out just before it is closed.
    for (let timer = window.setTimeout(() => {}); timer > 0; timer--) clearInterval(timer);
    localStorage.setItem('active', '1');
    location.replace('about:blank');
  });
  await page.waitForURL('about:blank');
  await page.goto('/ui/');
  await expect(page.getByRole('button', { name: 'Sign in' })).toBeVisible();
  await expectRevoked(closed);
});

test('whoever signs in in another tab stays signed in', async ({ visit }) => {
  const first = await visit(cluster.nodes[0]!, '');
  const accessor = await logIn(first);
  await cluster.request('POST', 'auth/token/revoke-accessor', { accessor });
  const second = await first.context().newPage();
  await second.goto('/ui/');
  await signIn(second, await newToken('token/create', { policies: ['default'], display_name: 'ben' }));
  for (const page of [first, second]) await expect(page.locator('.who')).toContainText('token-ben');
  await second.reload();
  await expect(second.locator('.who')).toContainText('token-ben');
});
