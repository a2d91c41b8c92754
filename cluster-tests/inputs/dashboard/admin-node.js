// The admin pages of a single node whose name is markup, and which has the action `hello`.
const assert = require('node:assert/strict');

const { checkAccessibility } = require('./accessibility');
const { signIn } = require('./sign-in');

require('./harness').run(async ({ page, open, key, api, until, screenshot, input }) => {
  const { name, token, apiUrl } = input;
  const row = (text) => page.getByRole('row').filter({ hasText: text });
  const readiness = async () => (await fetch(`${apiUrl}/ready`)).status;

  await open('/cluster');
  await signIn(page, key);
  await page.getByText('This page needs an admin token').waitFor();
  await page.getByLabel('admin token').fill(token);
  await page.keyboard.press('Enter');
  await row(name).getByText('Live').waitFor();
  await checkAccessibility(page);

  await page.getByRole('tab', { name: 'Containers' }).click();
  await page.getByText('No action has a container').waitFor();
  await api('POST', 'actions/hello?blocking=true', {});
  await row('tester/hello').getByText('256 MiB').waitFor();
  await page.getByRole('searchbox').fill('absent');
  await page.getByText('No container matches').waitFor();

  await page.getByRole('tab', { name: 'Raft' }).click();
  await row('meta').getByText(name).waitFor();
  await page.getByRole('tab', { name: 'Upgrade' }).click();
  await row(name).getByText(input.version).waitFor();
  await page.getByText('There is no upgrade to finalize.').waitFor();

  await page.getByRole('tab', { name: 'Nodes' }).click();
  await page.getByRole('link', { name }).click();
  await page.getByRole('heading', { name }).waitFor();
  await page.getByText('simulated', { exact: true }).waitFor();
  await checkAccessibility(page);
  await screenshot('admin-node');
  await page.getByRole('tab', { name: 'Raft' }).click();
  await row('meta').getByText('Leader').waitFor();

  // The focus starts on Cancel, so Enter alone drains nothing.
  const dialog = page.getByRole('alertdialog');
  await page.getByRole('button', { name: `Drain ${name}` }).press('Enter');
  await dialog.getByText('No other node takes work').waitFor();
  await screenshot('admin-drain');
  await page.keyboard.press('Enter');
  await dialog.waitFor({ state: 'detached' });
  assert.equal(await readiness(), 200);

  await page.getByRole('button', { name: `Drain ${name}` }).click();
  await dialog.getByRole('button', { name: 'Drain node' }).click();
  await page.getByText('Drained', { exact: true }).waitFor();
  assert.equal(await readiness(), 503);
  await page.getByRole('button', { name: `Undrain ${name}` }).click();
  await page.getByRole('button', { name: 'Undrain node' }).click();
  await until(async () => assert.equal(await readiness(), 200));

  await open('/cluster/404');
  await page.getByText('The cluster has no such node').waitFor();
});
