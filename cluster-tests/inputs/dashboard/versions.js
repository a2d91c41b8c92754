// The Versions tab: turning history on, figures per version, a canary from start to abort, and a rollback.
const assert = require('node:assert/strict');

const { controlsOf } = require('./controls');
const { signIn } = require('./sign-in');

require('./harness').run(async ({ page, open, key, api, until, screenshot }) => {
  const { press, fill, submit, cells, review } = controlsOf({ page, screenshot });
  const column = async (index) => (await cells('Versions')).map((row) => row[index]).join();
  const shows = (index, expected) => until(async () => assert.equal(await column(index), expected));
  const [VERSION, TRAFFIC, RUNS] = [0, 3, 4];

  const exec = (n) => ({ kind: 'nodejs:default', code: `function main() { return { n: ${n} }; }` });
  await api('PUT', 'actions/a', { exec: exec(1), annotations: [{ key: 'keep-versions', value: 0 }] });
  await api('POST', 'actions/a?blocking=true', {});
  await open('/actions/a?tab=versions');
  await signIn(page, key);
  await press('Turn on history');
  await submit();
  await shows(VERSION, '0.0.2 current,0.0.1');
  assert.equal(await page.getByText('History is off').count(), 0);
  await api('PUT', 'actions/a?overwrite=true', { exec: exec(2) });
  await shows(VERSION, '0.0.3 current,0.0.2,0.0.1');
  await shows(RUNS, '–,–,1');

  await press('Start canary');
  await fill({ Percentage: '25' });
  await submit();
  await shows(TRAFFIC, '25%,75%,0%');
  await review('versions');
  await press('Abort');
  await submit();
  await shows(VERSION, '0.0.4 current,0.0.3,0.0.2,0.0.1');

  await press('Roll back to 0.0.3');
  await submit();
  await shows(VERSION, '0.0.5 current,0.0.4,0.0.3,0.0.2,0.0.1');
  assert.match((await api('GET', 'actions/a')).exec.code, /n: 2/);
});
