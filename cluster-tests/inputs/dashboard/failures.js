// From the first page to the cause, for functions and apps; and the output of builds and finished functions.
const assert = require('node:assert/strict');
const { appToolsOf } = require('./app-tools');
const { controlsOf } = require('./controls');
const { fixturesOf } = require('./fixtures');
const { signIn } = require('./sign-in');

require('./harness').run(async (tools) => {
  const { page, open, key, api, until } = tools;
  const { press, fill, choose, submit, submitAndFail, cells, listed, review } = controlsOf(tools);
  const { tab, shows, visit } = appToolsOf(tools);
  const { putFunction, build, deployShop, rollout } = fixturesOf(tools);
  const hasRow = (table, pattern) => until(async () => assert.match((await cells(table)).join('\n'), pattern));

  // A source that does not answer must not pass for a healthy one.
  await page.route('**/incidents', (route) => route.fulfill({ status: 503, json: { error: 'No leader.' } }));
  await open('/');
  await signIn(page, key);
  await page.getByText('These could not be checked: background work. No leader.').waitFor();
  assert.equal(await page.getByText(/Nothing needs attention|Checking functions/).count(), 0);
  await page.unroute('**/incidents');
  await page.getByText('Nothing needs attention.').waitFor();

  await putFunction('price', { error: 'out of stock' });
  await api('POST', 'actions/price?blocking=true', {});
  await open('/logs');
  await shows(['price ran']);
  await putFunction('charge', { error: 'card declined' }, { retry: { max: 1, backoff: '1ms' } });
  await api('POST', 'actions/charge', {});
  await shows(['price ran', 'charge ran', 'charge ran']);

  await deployShop();
  await open('/apps/shop?tab=processes');
  await press('Edit shop:report');
  await fill({ 'Cron pattern': '0 4 29 feb *' });
  await submit();
  await press('Pause shop:report');
  await press('Run now shop:report');
  await listed('Schedules', /^shop:report paused 0 4 29 feb .* runs exit 5.* Last run failed/);
  await press('Resume shop:report');
  await page.getByText('schedule.report of shop failed').waitFor();
  await api('PUT', 'rollouts/shop', { operation: 'env', set: { BROKEN: 'yes' } });
  await rollout('shop', 'failed');
  await api('PUT', 'secrets/PASSWORD?force=true', { value: 'hunter22' });
  assert.equal(await visit('/cart/7?token=private'), 502);
  await tab('Records');
  await hasRow('Activations', /^GET \/cart\/7,HTTP 502,/m);
  await hasRow('Activations', /^Task schedule.report,/m);
  await review('app-records');

  await open('/');
  await listed(
    'Needs attention',
    /^shop App .* It is down: its server does not start.* shop:report: Its last run failed\. Its last rollout failed/,
    /^charge Function .* 1 background call failed\. It has 1 dead letter/,
    /^price Function 1 of 1 call of version 0.0.1 failed in the last hour/,
  );
  await hasRow('Busiest apps', /^shop,down,1,1,100%,/);
  await review('failures');
  await press('Dismiss charge');
  await submit();
  await page.getByText('1 background call failed').waitFor({ state: 'detached' });

  // Five failures open an incident, which the function's page shows too.
  for (let call = 0; call < 5; call++) await api('POST', 'actions/price?blocking=true', {});
  await putFunction('label', { error: 'no printer' });
  await api('POST', 'actions/label?blocking=true', {});
  await until(async () => assert.equal((await api('GET', 'activationstats?name=label')).total.errors, 1));
  await page.reload();
  await listed('Needs attention', /^price Function .* Its calls have been failing/, /^shop App/, /^charge Function/);
  await press('Show all 4');
  await open('/actions/price');
  await page
    .getByRole('alert')
    .getByText(/calls failed within 5 minutes/)
    .waitFor();
  await page.getByRole('link', { name: 'Failed calls' }).click();
  await until(async () => assert.equal((await cells('Activations')).length, 6));
  await choose('Period', 'Other period…');
  await fill({ From: '2020-05-04T10:00', Until: '2020-05-04T09:00' });
  await submitAndFail('Enter a time after the start.');
  await fill({ Until: '2020-05-04T11:00' });
  await submit();
  await page.getByRole('button', { name: /^May 4.*10:00.*11:00/ }).waitFor();
  await page.getByText('No activations match').waitFor();

  await page.route('**/activationstats?*', async (route) => {
    const stats = await api('GET', route.request().url());
    await route.fulfill({ json: { ...stats, source: 'records', countedSince: null } });
  });
  for (const route of ['/', '/actions', '/actions/price', '/actions/price?tab=versions', '/apps/shop']) {
    await open(route);
    await page.reload();
    await page.getByText('These figures come from stored records').waitFor();
  }
  await page.unrouteAll({ behavior: 'wait' });

  await build('thumbnail', 'echo compiled');
  await assert.rejects(build('thumbnail', "seq 2000; echo '<b>no such module'; exit 3"), /exit code 3/);
  await open('/actions/thumbnail?tab=builds');
  await hasRow('Builds', /^thumbnail,failed,.*exit code 3\nthumbnail,succeeded,[^\n]*$/);
  await review('builds');
  await page.getByRole('table').getByRole('link').first().click();
  await until(async () => assert.equal(await page.locator('.log-text').last().textContent(), '<b>no such module'));
  await tools.screenshot('build');
});
