// The next fire of an alarm, a feed's gaps, and the warnings of a feed action.
const assert = require('node:assert/strict');

const { controlsOf } = require('./controls');
const { cutOff, onPhone } = require('./phone');
const { signIn } = require('./sign-in');

const HOUR_MS = 3_600_000;

require('./harness').run(async (tools) => {
  const { page, open, key, api, until } = tools;
  const { press, fill, choose, submit, cells, review } = controlsOf(tools);
  const alerts = () => page.getByRole('alert').locator('.notice-text').allTextContents();
  const expectAlerts = (texts) => until(async () => assert.deepEqual(await alerts(), texts));

  // The node's containers are simulated, so the feed action's result is made here.
  await page.route('**/actions/wary?*', (route) => {
    const warnings = [`<b>${route.request().postDataJSON().lifecycleEvent}</b> left a slot`, 7];
    return route.fulfill({ json: { response: { result: { warnings } } } });
  });
  await open('/triggers');
  await signIn(page, key);
  await press('New trigger');
  await choose('Feed', 'Another feed action');
  await fill({ Name: 'orders', 'Feed action': 'wary' });
  await submit();
  await page.getByRole('heading', { name: 'orders' }).waitFor();
  await expectAlerts(['orders: <b>CREATE</b> left a slot']);
  await press('Dismiss');
  await expectAlerts([]);
  await press('Delete');
  await submit();
  await page.getByText('No triggers yet').waitFor();
  await expectAlerts(['orders: <b>DELETE</b> left a slot']);
  await press('Dismiss');

  await press('New trigger');
  await choose('Feed', 'Cron schedule');
  await fill({ Name: 'yearly', 'Cron pattern': '0 0 1 1 *' });
  await submit();
  await until(async () => assert.match((await alerts()).join(), /^yearly: the cron pattern's month '1' means feb/));
  assert.match(await page.locator('dt:text-is("Next fire") + dd').textContent(), /^Feb 1, \d{4}, 00:00:00 UTC$/);
  await press('Dismiss');
  await press('Delete');
  await submit();
  await page.getByText('No triggers yet').waitFor();

  const year = new Date().getUTCFullYear() + 2;
  await press('New trigger');
  await choose('Feed', 'Another feed action');
  await fill({
    Name: 'launch',
    'Feed action': '/whisk.system/alarms/once',
    'Parameters (optional)': JSON.stringify({ date: `${year}-03-04T05:06:07Z` }),
  });
  await submit();
  await page.getByRole('heading', { name: 'launch' }).waitFor();
  await expectAlerts([]);
  const nextFire = page.locator('dt:text-is("Next fire") + dd');
  assert.equal(await nextFire.textContent(), `Mar 4, ${year}, 05:06:07 UTC`);

  // An alarm has a gap only after an outage of ten minutes, so the node's status is replaced.
  const lastGap = { message: 'Skipped <i>3</i> ticks.', date: new Date(Date.now() - 2.5 * HOUR_MS).toISOString() };
  const feeds = await api('GET', 'feeds');
  Object.assign(feeds[0].status, { gaps: 2, lastGap });
  await page.route('**/namespaces/_/feeds?*', (route) => route.fulfill({ json: feeds }));
  await until(async () => assert.match((await alerts()).join(), /in 2 gaps\. Last gap, .*: Skipped <i>3<\/i> ticks/));
  await review('trigger-gaps');

  await open('/triggers');
  await until(async () => assert.match((await cells('Triggers'))[0].slice(3, 5).join('|'), /^in \d+ d\|2 2 h ago$/));
  assert.deepEqual(await cutOff(page.locator('.table-scroller')), []);
  await review('triggers-gaps');
  await onPhone(tools, async () => {
    await until(async () => assert.deepEqual(await cutOff(page.locator('td', { hasText: '2 h ago' })), []));
  });
});
