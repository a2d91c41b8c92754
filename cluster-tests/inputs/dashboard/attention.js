// A nightly function fails. Every page about it says so, until it is mended and has run again.
const assert = require('node:assert/strict');
const { controlsOf } = require('./controls');
const { fixturesOf } = require('./fixtures');
const { signIn } = require('./sign-in');

const MARKUP = '<img src=x onerror=alert(1)>';

require('./harness').run(async (tools) => {
  const { page, open, key, api, until, screenshot } = tools;
  const { press, fill, submit, submitAndFail, cells, listed, review } = controlsOf(tools);
  const { putFunction, schedule } = fixturesOf(tools);
  const badge = (text) => page.locator('header').getByText(text, { exact: true }).waitFor();

  await putFunction('report', { error: MARKUP });
  await schedule('nightly', 'report');
  for (let run = 0; run < 2; run++) await api('POST', 'triggers/nightly', {});
  await until(async () => assert.equal((await api('GET', 'incidents'))[0].count, 2));

  await open('/');
  await signIn(page, key);
  await listed('Needs attention', /^nightly Schedule .* 2 runs failed\. .*<img src=x/);
  await review('attention');
  await page.getByRole('link', { name: 'Last failure' }).click();
  await page.getByText('report ran').waitFor();

  await open('/triggers');
  await until(async () => assert.equal((await cells('Triggers'))[0][2], 'Action fails'));
  await open('/rules/on-nightly');
  await badge('Action fails');
  await open('/triggers/nightly');
  await page.getByRole('heading', { name: 'nightly', exact: true }).waitFor();
  await badge('Action fails');
  await page.getByText('report failed 2 times').waitFor();
  await until(async () => assert.equal((await cells('Recent fires'))[0][1], 'Action failed'));
  await screenshot('failing-trigger');

  await open('/schedules');
  await press('Pause nightly');
  await listed('Schedules', /^nightly paused .* Last run failed/);
  await review('schedules');
  await press('Edit nightly');
  await fill({ 'Cron pattern': '0 25 * * *' });
  await submitAndFail(/25/);
  await fill({ 'Cron pattern': '0 5 29 feb *', 'Time zone': 'Europe/Berlin' });
  await submit();
  await listed('Schedules', /^nightly paused 0 5 29 feb \* Europe\/Berlin/);
  await press('Resume nightly');
  await listed('Schedules', /runs report, next on Feb 29, \d+, 04:00:00 UTC/);

  await putFunction('report', {});
  await press('Run now nightly');
  await listed('Schedules', /Last run succeeded/);
  await open('/');
  await page.getByText('Nothing needs attention.').waitFor();
  await open('/triggers/nightly');
  await badge('Active');
});
