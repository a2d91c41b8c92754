// The node stores no record of a success or an application error. Every page counts them all the same.
const assert = require('node:assert/strict');
const { controlsOf } = require('./controls');
const { fixturesOf } = require('./fixtures');
const { signIn } = require('./sign-in');

const CODE = `function main({ status, crash }) {
  console.log('price ran');
  if (crash) throw new Error('no price');
  return { statusCode: Number(status), body: 'text' };
}`;

require('./harness').run(async (tools) => {
  const { page, open, key, api, until, input } = tools;
  const { choose, cells, listed, review } = controlsOf(tools);
  const link = (name) => page.getByRole('link', { name, exact: true });
  const begins = (table, ...rows) =>
    until(async () =>
      assert.deepEqual(
        (await cells(table)).map((row) => row.slice(0, rows[0].length)),
        rows,
      ),
    );
  const call = async (query) =>
    (await fetch(`http://127.0.0.1:${input.port}/api/v1/web/tester/default/price?${query}`)).status;

  const annotations = ['web-export', 'web-strict'].map((key) => ({ key, value: true }));
  await api('PUT', 'actions/price', { exec: { kind: 'nodejs:default', code: CODE }, annotations });
  for (const status of [200, 200, 200, 200, 200, 200, 404, 503, 503]) {
    assert.equal(await call(`status=${status}`), status);
  }
  assert.equal(await call('crash=yes'), 500);
  await fixturesOf(tools).putFunction('gone', {});
  await api('POST', 'actions/gone?blocking=true', {});
  await api('DELETE', 'actions/gone');
  await until(async () => assert.equal((await api('GET', 'activationstats')).total.activations, 11));
  const crash = await until(async () => {
    const { activations } = await api('GET', 'activationsearch?httpStatus=500');
    return activations[0] ?? assert.fail('the crash has no record');
  });

  await open('/');
  await signIn(page, key);
  await begins('Busiest actions', ['price', '10', '3', '30%'], ['gone', '1', '0', '0%']);
  await listed('Needs attention', /^price Function 3 of 10 calls of version 0.0.1 failed/);
  // A deleted function has no page, so its name leads to its calls.
  await link('gone').click();
  await page.getByText('not every call has a record').waitFor();

  await link('Actions').click();
  await until(async () => assert.match((await cells('Actions')).join(), /^price,nodejs:\d+ web,10,30%,/));
  await link('price').click();
  await begins('Calls by version', ['0.0.1', '10', '3', '30%']);
  const classes = page.getByRole('figure', { name: /^HTTP/ }).locator('.legend-item');
  assert.match((await classes.allTextContents()).join(), /^2xx\d*,4xx\d*,5xx\d*$/);

  // The last bar has the crash. In a month's plot, it stays at the end however long the test takes.
  await page.getByRole('radio', { name: '30 d' }).press('Space');
  const plot = page.getByRole('figure', { name: 'Errors, per 12 h' }).locator('.u-over');
  await plot.click({ position: { x: (await plot.boundingBox()).width - 1, y: 20 } });
  await link('Failed calls').waitFor();
  await review('spike');
  const logs = await page.getByRole('dialog').locator(link('Logs')).getAttribute('href');
  await link('Failed calls').click();
  await choose('Status', 'Developer error');
  await begins('Activations', ['price', 'Developer error', '500']);
  await choose('HTTP status', 'HTTP 4xx');
  await page.getByText('No activations match').waitFor();

  await open(logs.slice(1));
  await page.getByText('price ran').first().waitFor();
  await choose('Source', 'All apps');
  await page.getByText('No lines in this period').waitFor();
  await choose('Source', 'All functions');
  await page.getByText('price ran').first().waitFor();
  await open(`/logs?since=${crash.end + 1}&upto=${crash.end + 60_000}`);
  await page.getByText('No lines in this period').waitFor();
});
