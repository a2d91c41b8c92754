// Operating an app. `shop` is `fragile_app` of tests/it/apps/status.rs, with a worker, a finished task and a schedule.
const assert = require('node:assert/strict');
const { appToolsOf } = require('./app-tools');
const { controlsOf } = require('./controls');
const { signIn } = require('./sign-in');

require('./harness').run(async (tools) => {
  const { page, open, key, api, until } = tools;
  const { press, fill, choose, submit, submitAndFail, cells, listed, review } = controlsOf(tools);
  const { tab, shows, visit, reviewAll } = appToolsOf(tools);
  const hasRow = (table, pattern) => until(async () => assert.match((await cells(table)).join('\n'), pattern));
  async function newestRollout() {
    const { serving, rollout } = await api('GET', 'apps/shop');
    return [serving, rollout.operation, rollout.state];
  }

  await visit('/say?text=serving');
  await open('/apps');
  await signIn(page, key);
  await hasRow('Apps', /,up,0.0.1,2 · 256 MB,0,1\/1,0,/);

  await open('/apps/shop?tab=processes');
  await hasRow('Workers', /^mail.1,running,/);
  await hasRow('Latest tasks', /^run,succeeded,echo migrating,0,/);
  await listed('Schedules', /^shop:report 0 3 29 2 \*.* runs true, next on Feb 29.* No run is recorded/);
  await reviewAll('app-processes');
  await page.getByRole('link', { name: 'mail.1' }).click();
  await shows(['sending']);
  assert.equal(await page.locator('.ansi-green').textContent(), 'sending');
  await choose('Process', 'web');
  await shows(['serving']);
  await choose('Process', 'All processes');
  await page.locator('.log-origin', { hasText: /^run / }).first().waitFor();
  await review('app-process-logs');

  await tab('Settings');
  await press('Add parameter');
  await fill({ Name: 'BROKEN', Value: 'yes' });
  await submitAndFail('Version 0.0.2 failed, so nothing has changed');
  assert.equal(await visit('/'), 200);
  await fill({ Name: 'GREETING' });
  await submit();
  assert.deepEqual(await newestRollout(), ['0.0.3', 'env', 'succeeded']);
  await press('Choose secrets');
  await page.getByRole('switch', { name: 'PASSWORD' }).press('Space');
  await submitAndFail('Version 0.0.4 failed');
  await press('Cancel');

  await tab('Versions');
  await hasRow('Versions', /^0.0.1,.*,deploy by .+,0123456-dirty,/m);
  await hasRow('Failed versions', /^0.0.2 failed,.*code 3/m);
  await review('app-failed-versions');
  await press('Roll back to 0.0.1');
  await submit();
  assert.deepEqual(await newestRollout(), ['0.0.5', 'rollback', 'succeeded']);

  await api('PUT', 'secrets/PASSWORD?force=true', { value: 'hunter22' });
  assert.equal(await visit('/'), 502);
  await open('/apps');
  await page.getByText('shop is down: its server does not start.').waitFor();
  await reviewAll('apps-down');
  await open('/apps/shop');
  await page.getByRole('region', { name: 'Last error' }).getByText('denied ***').waitFor();
  for (const name of ['Rate', 'Errors', 'Latency']) {
    await page.getByRole('region', { name }).locator('canvas').waitFor();
  }
  await reviewAll('app-down');

  await api('PUT', 'secrets/PASSWORD?force=true', { value: 'correct' });
  await press('Restart');
  await submit();
  await page.locator('header').getByText('up', { exact: true }).waitFor();
});
