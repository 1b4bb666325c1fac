// The first day of a cluster: its keys are created, three holders unseal it from three places, and somebody signs in.
import { expect, expectAccessible, test } from './browser.ts';
import type { Node } from './cluster.ts';
import { takePictures } from './pictures.ts';

const HOLDERS = ['Ann', 'Ben', 'Carla', 'Dmitri', 'Eve'];

test('three share holders unseal a new cluster', async ({ start, visit }) => {
  const cluster = await start('--uninitialized');
  const [first, second, third] = cluster.nodes as [Node, Node, Node];
  const operator = await visit(first, '');
  await expect(operator.getByRole('heading', { name: 'Initialize the cluster' })).toBeVisible();
  for (const [at, name] of HOLDERS.entries()) await operator.getByLabel(`Holder ${at + 1}`, { exact: true }).fill(name);
  await expectAccessible(operator);
  await takePictures(operator, 'initialize');
  await operator.getByRole('button', { name: 'Create 5 shares' }).click();

  await expect(operator.getByRole('heading', { name: 'Hand out 5 shares' })).toBeVisible();
  await takePictures(operator, 'shares');
  const shares: string[] = [];
  for (const name of HOLDERS) {
    await operator.getByRole('button', { name: `Show: ${name}` }).click();
    if (shares.length === 0) await expectAccessible(operator);
    const share = await operator.locator('.new-share code').innerText();
    shares.push(share);
    await operator.getByRole('button', { name: 'It is written down' }).click();
    await operator.getByLabel('The last four characters of the share').fill(share.replace(/\s/g, '').slice(-4));
    await operator.getByRole('button', { name: 'Confirm' }).click();
    await expect(operator.getByLabel(`${name}: Handed out`)).toBeChecked();
  }
  await operator.getByRole('button', { name: 'Show: First root token' }).click();
  const token = await operator.locator('.new-share code').innerText();
  await operator.getByLabel('First root token: Stored').check();
  await operator.getByRole('button', { name: 'All are handed out' }).click();
  await operator.getByRole('dialog').getByRole('button', { name: 'All are handed out' }).click();
  await expect(operator.getByRole('heading', { name: 'This node is sealed' })).toBeVisible();

  const ann = await visit(first, '');
  // The last digit has three bits that belong to no byte: the next higher digit differs in those only.
  const higher: Record<string, string> = { 0: '1', 8: '9', G: 'H', R: 'S' };
  await ann.getByLabel('Your share').fill(shares[0]!.replace(/.$/, (digit) => higher[digit.toUpperCase()]!));
  await ann.getByRole('button', { name: 'Enter share' }).click();
  await expect(ann.getByText('A character is wrong in group 16')).toBeVisible();
  await ann.reload();
  // The second-to-last digit holds only checksum bits, so changing it always makes the share invalid.
  const mistyped = shares[0]!.replace(/.(?=.$)/, (digit) => (digit.toUpperCase() === 'Z' ? 'Y' : 'Z'));
  await ann.getByLabel('Your share').fill(mistyped);
  await ann.getByRole('button', { name: 'Enter share' }).click();
  await expect(ann.getByText('A character is wrong')).toBeVisible();
  await expect(ann.getByLabel('Your share'), 'a mistyped share can be corrected').not.toHaveValue('');
  for (const [at, node] of [first, second, third].entries()) {
    const holder = at === 0 ? ann : await visit(node, '');
    await expect(holder.getByText(`${at} of 3 shares entered`)).toBeVisible();
    await holder.getByLabel('Your share').fill(shares[at]!);
    await holder.getByRole('button', { name: 'Enter share' }).click();
    if (at < 2) await expect(holder.getByText(`Can still enter theirs: ${HOLDERS.slice(at + 1).join(', ')}`)).toBeVisible();
    if (at === 1) {
      await expectAccessible(holder);
      await takePictures(holder, 'sealed');
    }
  }

  await expect(ann.getByRole('heading', { name: 'The cluster is unsealed' })).toBeVisible();
  await ann.getByRole('button', { name: 'Sign in' }).click();
  await expect(ann.getByRole('heading', { name: 'Sign in' })).toBeVisible();
  await expectAccessible(ann);
  await takePictures(ann, 'sign-in');
  const user = await visit(third, 'secrets', token);
  await expect(user.getByRole('heading', { name: 'Secrets' })).toBeVisible();
});
