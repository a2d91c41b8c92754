// A map's pages. The action returns its arguments, so an `error` makes an input fail.
const assert = require('node:assert/strict');
const { controlsOf } = require('./controls');
const { signIn } = require('./sign-in');

const MARKUP = '<img src=x onerror=alert(1)>';

require('./harness').run(async (tools) => {
  const { page, open, api, until, key } = tools;
  const { press, submit, cells, review } = controlsOf(tools);
  const follow = (name) => page.getByRole('main').getByRole('link', { name, exact: true }).click();
  const shows = (...rows) =>
    until(async () =>
      assert.deepEqual(
        (await cells('Results')).map(([index, status]) => `${index} ${status}`),
        rows,
      ),
    );
  const put = (parameters) =>
    api('PUT', 'actions/resize?overwrite=true', {
      exec: { kind: 'nodejs:20', code: 'echo' },
      limits: { timeout: 300_000 },
      parameters,
    });

  await open('/maps');
  await signIn(page, key);
  await page.getByText('No maps').waitFor();
  await review('maps-empty');

  // Only the last input keeps the action's delay.
  await put([{ key: 'simulate', value: { after_ms: 300_000 } }]);
  const quick = Array.from({ length: 21 }, (_, n) => ({ simulate: {}, image: `photos/${n}.png` }));
  const inputs = [...quick, { simulate: {}, error: MARKUP }, {}];
  await api('POST', 'maps', { action: 'resize', inputs, parallel: 2 });
  await until(async () => assert.deepEqual((await cells('Maps'))[0].slice(1, 5), ['Running', '95%', '23', '1']));
  await review('maps');

  await follow('resize');
  await follow('Next');
  await shows('20 Success', '21 Application error');
  await review('map-running');

  // From a failure to its record, and back through the record's cause.
  await follow('21');
  await page.getByRole('group', { name: 'Result' }).getByText(MARKUP).waitFor();
  await review('map-result');
  for (const link of ['Open activation', 'Parent activation', 'Open map']) await follow(link);

  await press('Cancel map');
  await submit();
  await page.getByText('Unsuccessful').click();
  await shows('21 Application error', '22 Skipped');
  await review('map-cancelled');

  await put([]);
  await press('Rerun');
  await submit();
  await page.locator('.page-header').getByText('Failed').waitFor();
  await shows('21 Application error');

  await press('Delete');
  await submit();
  await page.getByText('No maps').waitFor();
});
