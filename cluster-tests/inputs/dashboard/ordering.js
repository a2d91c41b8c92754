// An ordered rule and its stuck key. The action returns its arguments, so an `error` makes it fail.
const assert = require('node:assert/strict');
const { controlsOf } = require('./controls');
const { signIn } = require('./sign-in');

const MARKUP = '<img src=x onerror=alert(1)>';

require('./harness').run(async (tools) => {
  const { page, open, api, until, key } = tools;
  const { press, fill, choose, submit, submitAndFail, cells, review } = controlsOf(tools);
  await api('PUT', 'actions/copy', {
    exec: { kind: 'nodejs:20', code: 'echo' },
    annotations: [{ key: 'retry', value: { max: 1, backoff: '1h' } }],
  });
  await api('PUT', 'triggers/changed', {});

  await open('/rules');
  await signIn(page, key);
  await press('New rule');
  await choose('Order', 'By a value in the event');
  await fill({ Trigger: 'changed' });
  await page.keyboard.press('Tab');
  await fill({ Action: 'copy' });
  await page.keyboard.press('Tab');
  await fill({ Name: 'mirror', 'JSON pointer': '/~' });
  await submitAndFail('must be written as');
  await fill({ 'JSON pointer': '/id' });
  await review('ordered-rule');
  await submit();
  await until(async () => assert.equal((await cells('Rules'))[0][3], 'By /id'));

  await api('POST', 'triggers/changed', { id: MARKUP, error: 'declined' });
  await api('POST', 'triggers/changed', { id: MARKUP });
  await open('/activations/active');
  await page.getByText(`Waiting for the key ${MARKUP}`).waitFor();

  await open('/rules/mirror');
  await page.getByRole('link', { name: 'By /id' }).click();
  await page.getByText('Attempt 1 failed').waitFor();
  assert.deepEqual((await cells('Ordering keys'))[0].slice(0, 3), [MARKUP, 'copy', '2 of 2']);
  await page.getByText('at its limit').waitFor();
  await review('ordering-keys');

  await page.getByRole('button', { name: 'Cancel the oldest work' }).click();
  await submit();
  await page.getByText('No ordering key has unfinished work').waitFor();
});
