// The pages of apps and logs. `shop` runs logging-app.js in its second version, and the API listens on `input.port`.
const assert = require('node:assert/strict');
const { controlsOf } = require('./controls');
const { signIn } = require('./sign-in');
const { appToolsOf } = require('./app-tools');

const MARKUP = '<img src=x onerror=alert(1)>';

require('./harness').run(async (tools) => {
  const { page, open, key, api, until } = tools;
  const { press, fill, submit, submitAndFail, cells, review, dialog } = controlsOf(tools);
  const { tab, shows, visit, reviewAll } = appToolsOf(tools);
  const say = (text) => visit(`/say?text=${encodeURIComponent(text)}`);

  await say(`\x1b[32mready\x1b[0m ${MARKUP}`);
  await open('/apps');
  await signIn(page, key);
  await until(async () => {
    const rows = (await cells('Apps')).map((row) => row.slice(0, 4));
    assert.deepEqual(rows, [['shop', (await api('GET', 'apps/shop')).url, 'up', '0.0.2']]);
  });
  await reviewAll('apps');

  // The action's page would offer an editor and invocation.
  await open('/actions/shop');
  await page.waitForURL(/#\/apps\/shop$/);
  await until(async () => assert.deepEqual((await cells('Requests by version'))[0].slice(0, 3), ['0.0.2', '1', '0']));

  await press('Add host');
  await fill({ Host: 'shop.example.com' });
  await submitAndFail('is not granted');
  await fill({ Host: 'store' });
  await submit();
  await until(async () => assert.equal((await cells('Hosts')).length, 2));
  assert.equal(await visit('/', 'store'), 200);
  await reviewAll('app');
  await press('Remove store');
  await submit();
  assert.deepEqual(
    (await api('GET', 'hosts')).map(({ host }) => host),
    ['shop'],
  );

  await press('Change access');
  await dialog.getByRole('button', { name: /Level/ }).click();
  await page.getByRole('option', { name: 'Team' }).click();
  await submit();
  await page.getByText('Browsers cannot sign in to this app until').waitFor();
  assert.equal(await visit('/'), 401);
  await review('app-access');
  await api('PUT', 'ingress/shop', { access: 'public' });

  await tab('Logs');
  await shows([`ready ${MARKUP}`]);
  await say('order 17 began');
  await shows([`ready ${MARKUP}`, 'order 17 began']);
  await reviewAll('app-logs');
  await page.getByRole('searchbox').fill('ORDER');
  await page.getByText('1 line, newest first. Searched all stored logs.').waitFor();
  await say('during the search');
  await page.getByRole('searchbox').fill('');
  await shows([`ready ${MARKUP}`, 'order 17 began', 'during the search']);

  await tab('Records');
  await page.getByText('Only failed requests and a sample').waitFor();
  await tab('Versions');
  await until(async () =>
    assert.deepEqual(
      (await cells('Versions')).map((row) => row[5]),
      ['4', '–'],
    ),
  );
  await review('app-versions');
  await tab('Settings');
  await press('Edit');
  await dialog.getByLabel('Requests per container').waitFor();
  assert.equal(await dialog.getByRole('switch').count(), 0);
  await press('Cancel');
  await open('/');
  await until(async () => assert.match((await cells('Busiest apps')).join(), /^shop,up,4,0,0%,/));
  await review('overview-with-apps');

  const { activationId } = await api('POST', 'actions/job', { wait: 59_000 });
  await open('/logs');
  await page.getByRole('link', { name: 'job', exact: true }).waitFor();
  await reviewAll('logs');
  await page.getByRole('link', { name: 'job', exact: true }).click();
  await page.getByRole('heading', { name: 'Logs so far' }).waitFor();
  await shows(['the <i>job</i> began']);
  await review('activation-running');
  await api('POST', `activations/${activationId}/cancel`);
  await page.locator('header').getByText('Cancelled', { exact: true }).waitFor();
  await open('/logs?text=began');
  await shows(['the <i>job</i> began', 'order 17 began']);

  // Of the numbers below 1000, 271 have the digit 9.
  await visit('/flood?lines=1000');
  await until(async () => assert.equal((await api('GET', 'logsearch?q=999')).lines.length, 1));
  await page.getByRole('searchbox').fill('9');
  await page.getByText('200 lines, newest first. Searched back to').waitFor();
  await press('Search older lines');
  await page.getByText('271 lines, newest first. Searched all stored logs.').waitFor();
  await open('/apps/shop?tab=logs');
  await until(async () => assert.equal((await page.locator('.log-text').last().textContent()).trim(), '999'));
  const toEnd = await page.locator('.logs').evaluate((view) => view.scrollHeight - view.scrollTop - view.clientHeight);
  assert.ok(toEnd < 2, `${toEnd} pixels are below the view`);

  await press('Delete');
  await submit();
  await page.getByText('whisp app deploy shop').waitFor();
  await until(async () => assert.equal((await cells('Other hosts'))[0][1], 'shop'));
  await reviewAll('apps-empty');
  await open('/apps/shop');
  await page.getByText('This app does not exist').waitFor();
});
