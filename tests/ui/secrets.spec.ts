// Secrets: two people change the same one, a path is denied, and a folder has a hundred thousand names.
import { expect, expectAccessible, test } from './browser.ts';
import { type Cluster, waitFor } from './cluster.ts';
import { takePictures } from './pictures.ts';

test('a secret that two people change keeps the changes of both', async ({ cluster, visit }) => {
  await cluster.request('POST', 'secret/data/shop/database', { data: { username: 'shop', password: 'example-1', port: '5432' } });
  const path = 'secrets/secret/shop/database';
  const [ann, ben] = [await visit(cluster.nodes[0]!, path, cluster.rootToken), await visit(cluster.nodes[1]!, path, cluster.rootToken)];
  for (const page of [ann, ben]) await page.getByRole('button', { name: 'Edit', exact: true }).click();

  await ann.getByLabel('Value of password').fill('example-2');
  await ann.getByRole('button', { name: 'Review changes' }).click();
  await ann.getByRole('button', { name: 'Save as version 2' }).click();
  await expect(ann.getByRole('button', { name: 'Edit', exact: true })).toBeVisible();

  await ben.getByLabel('Value of port').fill('5433');
  await ben.getByRole('button', { name: 'Review changes' }).click();
  await ben.getByRole('button', { name: 'Save as version 2' }).click();
  await expect(ben.getByRole('heading', { name: 'Somebody else has saved this secret' })).toBeVisible();
  await expectAccessible(ben);
  await takePictures(ben, 'conflict');
  await ben.getByRole('button', { name: 'Continue with this' }).click();
  await ben.getByRole('button', { name: 'Review changes' }).click();
  await ben.getByRole('button', { name: 'Save as version 3' }).click();
  await expect(ben.getByRole('button', { name: 'Edit', exact: true })).toBeVisible();

  const { data } = await cluster.request('GET', 'secret/data/shop/database');
  expect(data.data).toEqual({ username: 'shop', password: 'example-2', port: '5433' });
});

test('whoever may not read a path learns which right is missing, and why', async ({ cluster, visit }) => {
  await cluster.request('POST', 'secret/data/team/open', { data: { color: 'green' } });
  await cluster.request('POST', 'secret/data/team/closed', { data: { color: 'red' } });
  await cluster.request('POST', 'sys/policies/acl/one-path', { policy: 'path "secret/data/team/open" { capabilities = ["read"] }' });
  const { auth } = await cluster.request('POST', 'auth/token/create', { policies: ['one-path'] });

  const page = await visit(cluster.nodes[0]!, 'secrets/secret/team/closed', auth.client_token);
  await expect(page.getByText('It needs “read” on secret/data/team/closed.')).toBeVisible();
  await expectAccessible(page);
  await page.goto('/ui/secrets/secret/team/');
  await expect(page.getByText('It needs “list” on secret/metadata/team/.')).toBeVisible();
  await expectAccessible(page);
  await takePictures(page, 'not-listed');
  await page.getByRole('link', { name: 'team/open' }).click();
  await page.getByRole('button', { name: 'Show color' }).click();
  await expect(page.getByText('green')).toBeVisible();
});

test('names that differ only in what nobody sees do not look alike', async ({ cluster, visit }) => {
  for (const name of ['payments', 'pay\u200bments', '\u202estnemyap']) await cluster.request('POST', `secret/data/alike/${encodeURIComponent(name)}`, { data: { key: 'example' } });
  const page = await visit(cluster.nodes[0]!, 'secrets/secret/alike/', cluster.rootToken);
  await expect(page.getByRole('region').getByRole('link')).toHaveText(['payments', 'pay\\u200bments', '\\u202estnemyap']);
  await page.getByRole('link', { name: 'pay\\u200bments' }).click();
  await expect(page.locator('h1')).toContainText('pay\\u200bments');
  await page.getByRole('button', { name: 'Show key' }).click();
  await expect(page.getByText('example', { exact: true })).toBeVisible();
});

const NAMES = 100_000;
/** As many as a transaction takes. */
const WRITES = 256;
const LANES = 8;

test('a folder with a hundred thousand names stays quick', async ({ start, visit }) => {
  // Nearly all of it is for writing them.
  test.setTimeout(1_200_000);
  const cluster = await start();
  await writeNames(cluster);
  const page = await visit(cluster.nodes[0]!, 'secrets/many/', cluster.rootToken);
  const list = page.getByRole('region', { name: 'many/' });
  await expect(page.getByText('100,000 names', { exact: true })).toBeVisible();
  await page.evaluate(() => {
    const longest = { ms: 0 };
    new PerformanceObserver((entries) => entries.getEntries().forEach(({ duration }) => (longest.ms = Math.max(longest.ms, duration)))).observe({ type: 'longtask' });
    Object.assign(window, { longest });
  });

  await list.evaluate((box) => box.scrollTo(0, box.scrollHeight));
  await expect(list.getByRole('link', { name: 'service-099999' })).toBeVisible();
  await page.getByLabel('Filter names').fill('service-0500');
  await expect(page.getByText('100 of 100,000 names')).toBeVisible();
  await expect(list.getByRole('link', { name: 'service-050000' })).toBeVisible();
  expect(await list.getByRole('link').count(), 'only what can be seen is in the page').toBeLessThan(100);
  // It takes some milliseconds; a frozen page would take minutes.
  expect(await page.evaluate(() => (window as unknown as { longest: { ms: number } }).longest.ms)).toBeLessThan(5_000);
  await expectAccessible(page);
});

/** In few requests, of which several are under way, into a store without versions. */
async function writeNames(cluster: Cluster): Promise<void> {
  await cluster.request('POST', 'sys/mounts/many', { type: 'kv', options: { version: '1' } });
  const names = Array.from({ length: NAMES }, (_, at) => `service-${String(at).padStart(6, '0')}`);
  const write = async () => {
    for (let some = names.splice(0, WRITES); some.length > 0; some = names.splice(0, WRITES)) {
      const operations = some.map((name) => ({ operation: 'update', path: `many/${name}`, body: { value: 'example' } }));
      // Under this load the leader may change. The same writes can safely be sent again.
      await waitFor('written names', () =>
        cluster.request('POST', 'sys/transaction', { operations }).catch((error: Error) => {
          if (!/: 50[03] /.test(error.message)) throw error;
        }),
      );
    }
  };
  await Promise.all(Array.from({ length: LANES }, write));
}
