// The Versions tab: figures per version, a canary from start to abort, and a rollback.
const assert = require('node:assert/strict');

const { controlsOf } = require('./controls');
const { signIn } = require('./sign-in');

require('./harness').run(async ({ page, open, key, api, until, screenshot }) => {
  const { press, fill, submit, cells, review } = controlsOf({ page, screenshot });
  const column = async (index) => (await cells('Versions')).map((row) => row[index]).join();
  const shows = (index, expected) => until(async () => assert.equal(await column(index), expected));
  const [VERSION, TRAFFIC, RUNS] = [0, 3, 4];

  for (const n of [1, 2]) {
    const code = `function main() { return { n: ${n} }; }`;
    await api('PUT', 'actions/a?overwrite=true', { exec: { kind: 'nodejs:default', code } });
  }
  await api('POST', 'actions/a?blocking=true&version=0.0.1', {});
  await open('/actions/a?tab=versions');
  await signIn(page, key);
  await shows(VERSION, '0.0.2 current,0.0.1');
  await shows(RUNS, '–,1');

  await press('Start canary');
  await fill({ Percentage: '25' });
  await submit();
  await shows(TRAFFIC, '25%,75%');
  await review('versions');
  await press('Abort');
  await submit();
  await shows(VERSION, '0.0.3 current,0.0.2,0.0.1');

  await press('Roll back to 0.0.2');
  await submit();
  await shows(VERSION, '0.0.4 current,0.0.3,0.0.2,0.0.1');
  assert.match((await api('GET', 'actions/a')).exec.code, /n: 2/);
});
