// Feeds of real servers. The broker of the MQTT feed `sensors` is down, and `input` describes a PostgreSQL server.
const assert = require('node:assert/strict');
const { controlsOf } = require('./controls');

require('./harness').run(async (tools) => {
  const { page, open, until, input } = tools;
  const { press, fill, choose, submit, submitAndFail, cells, listed, review } = controlsOf(tools);

  await open('/triggers');
  await press('New trigger');
  await choose('Feed', 'PostgreSQL');
  await fill({
    Name: 'numbers',
    Host: input.host,
    Database: input.dbname,
    User: input.username,
    'Password (optional)': 'wrong',
    Tables: input.tables,
    'Other parameters (optional)': JSON.stringify({ port: input.port }),
  });
  await submitAndFail(/password authentication failed/);
  await review('trigger-new-postgres');
  await fill({ 'Password (optional)': input.password });
  await submit();
  await page.getByRole('region', { name: 'Feed' }).getByText(input.dbname, { exact: true }).waitFor();
  assert.ok(!(await page.content()).includes(input.password));

  await open('/triggers');
  await until(async () => {
    const rows = Object.fromEntries((await cells('Triggers')).map(([name, ...rest]) => [name, rest.join('|')]));
    assert.match(rows.numbers, /^PostgreSQL\|Active\|–\|0\|0\|0\|[\d.]+ (B|KiB)\|–$/);
    assert.match(rows.sensors, /\|Retrying\|.*refused/i);
  });
  await review('triggers');
  await open('/');
  await listed('Needs attention', /^sensors Feed .*refused/i);
  await page.getByRole('link', { name: 'sensors' }).click();
  await page
    .getByRole('alert')
    .getByText(/is being retried: .*refused/i)
    .waitFor();
  await review('trigger-retrying');

  await open('/triggers/numbers');
  await page.getByRole('heading', { name: 'numbers' }).waitFor();
  await press('Delete');
  await submit();
});
