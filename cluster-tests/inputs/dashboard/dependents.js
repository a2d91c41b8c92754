// A deletion shows what depends on the thing, and needs consent to a loss or to a check that has failed.
const assert = require('node:assert/strict');

const { controlsOf } = require('./controls');
const { signIn } = require('./sign-in');

const REFUSAL = 'Nothing was changed';
const CHECK = '**/namespaces/_/dependents';

require('./harness').run(async ({ page, open, key, api, until, screenshot }) => {
  const { dialog, press, submit, submitAndFail, listed, review } = controlsOf({ page, until, screenshot });
  const names = async (collection) => (await api('GET', collection)).map(({ name }) => name).sort();
  const exec = { kind: 'nodejs:default', code: 'function main() { return {}; }' };
  for (const name of ['idle', 'remind', 'unknown']) await api('PUT', `actions/${name}`, { exec });
  await open('/actions/idle');
  await signIn(page, key);

  await press('Delete');
  await dialog.getByText('found nothing that depends on it').waitFor();
  await submit();

  // The call arrives while the dialog is open.
  await open('/actions/remind');
  await page.getByRole('heading', { name: 'remind' }).waitFor();
  await press('Delete');
  await dialog.getByText('found nothing that depends on it').waitFor();
  await api('POST', `delayed-calls/remind?at=${Date.now() + 86_400_000}`, {});
  await submitAndFail(REFUSAL);
  await listed('What depends on it', /^action remind: 1 delayed call/);
  await review('dependents');
  assert.deepEqual(await names('actions'), ['remind', 'unknown']);
  await dialog.getByText('Accept this loss').click();
  await submit();

  await page.route(CHECK, (route) => route.fulfill({ status: 503, json: { error: 'The shard has no leader.' } }));
  await open('/actions/unknown');
  await page.getByRole('heading', { name: 'unknown' }).waitFor();
  await press('Delete');
  await dialog.getByText('The shard has no leader.').waitFor();
  await submitAndFail(REFUSAL);
  assert.deepEqual(await names('actions'), ['unknown']);
  await dialog.getByText('Go on without the check').click();
  await submit();
  assert.deepEqual(await names('actions'), []);

  // The check still fails, which does not hold up a revocation.
  await api('POST', 'keys', { name: 'leaked', role: 'viewer' });
  await open('/keys');
  await press('Revoke leaked');
  await submit();
  assert.ok(!(await names('keys')).includes('leaked'));
});
