// The admin pages of n1 in a cluster of three nodes that run with --dev. The script drains n2, and kills n3 and n2.
const assert = require('node:assert/strict');

const { checkAccessibility } = require('./accessibility');
const { cutOff, onPhone } = require('./phone');

require('./harness').run(async ({ page, open, url, until, screenshot, input }) => {
  const row = (text) => page.getByRole('row').filter({ hasText: text });
  const tab = (name) => page.getByRole('tab', { name }).click();
  const leaders = () => page.getByRole('table', { name: 'Raft groups' }).locator('td:nth-child(2)').allInnerTexts();
  const waitForLeadersAmong = (names) =>
    until(async () =>
      assert.deepEqual(
        (await leaders()).map((name) => names.includes(name)),
        Array(5).fill(true),
      ),
    );

  await open('/cluster');
  for (const name of ['n1', 'n2', 'n3']) await row(name).getByText('Live').waitFor();
  await page.getByText(/Fault tolerance\s*1 node\s*can fail/).waitFor();
  await tab('Containers');
  await row('tester/hello').first().waitFor();
  await page.getByRole('button', { name: 'Queued' }).click();
  await screenshot('admin-containers');
  await tab('Upgrade');
  await row('n3').waitFor();
  await screenshot('admin-upgrade');
  await onPhone({ page, until }, async () => {
    await until(async () => assert.deepEqual(await cutOff(page.locator('.table-scroller, th:visible')), []));
  });

  const admin = async (route) =>
    (await fetch(new URL(`/_admin/v1/${route}`, url), { headers: { Authorization: 'Bearer whisp-admin.dev' } })).json();
  await until(async () => assert.equal((await admin('usage')).total.activations, 1));
  await tab('History');
  await until(async () => assert.match(await row('tester').innerText(), /^tester\s+1\s+0\s/));
  await screenshot('admin-history');

  // Nodes on one host have the same name.
  await tab('Nodes');
  const overview = await admin('overview');
  const nodes = overview.nodes.map((node) => ({ ...node, name: 'host' }));
  await page.route('**/overview', (route) => route.fulfill({ json: { ...overview, nodes } }));
  for (const { id, address } of nodes) await row(address).getByLabel(`Drain #${id} host`).waitFor();
  await screenshot('admin-namesakes');
  await page.unroute('**/overview');

  await page.getByRole('button', { name: 'Drain n2' }).click();
  await page.getByRole('button', { name: 'Drain node' }).click();
  await row('n2').getByText('Drained').waitFor();
  assert.equal((await fetch(`${input.secondUrl}/ready`)).status, 503);
  await screenshot('admin-nodes');
  await tab('Raft');
  await waitForLeadersAmong(['n1', 'n3']);
  await tab('Nodes');
  await page.getByRole('button', { name: 'Undrain n2' }).click();
  await page.getByRole('button', { name: 'Undrain node' }).click();
  await row('n2').getByText('Live').waitFor();

  process.kill(input.thirdPid, 'SIGKILL');
  await page.getByText('n3 is down or unreachable.').waitFor();
  assert.ok(await page.getByRole('button', { name: 'Drain n3' }).isDisabled());
  await tab('Raft');
  await waitForLeadersAmong(['n1', 'n2']);
  // Ending the session of n3 is a write, which n3 lacks. If n3 led the group, its lag is unknown instead.
  await until(async () => assert.notEqual(await row('meta').getByRole('cell').last().innerText(), '0'));
  await checkAccessibility(page);
  await screenshot('admin-raft');
  await tab('Nodes');
  await page.getByRole('link', { name: 'n3' }).click();
  await page.getByText('This node sent no report').waitFor();
  await screenshot('admin-down');

  await open('/cluster');
  await page.getByText('n3 is down or unreachable.').waitFor();
  process.kill(input.secondPid, 'SIGKILL');
  await page.getByText('no quorum: 1 of 3 voters reachable').waitFor();
  await page.getByText(/Fault tolerance\s*Exceeded/).waitFor();
  await screenshot('admin-no-quorum');
});
