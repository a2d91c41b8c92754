// Dead letters and the attempts that led to them. The action returns its arguments, so an `error` makes it fail.
const assert = require('node:assert/strict');
const { controlsOf } = require('./controls');
const { signIn } = require('./sign-in');

const MARKUP = '<img src=x onerror=alert(1)>';

require('./harness').run(async (tools) => {
  const { page, open, api, until, key } = tools;
  const { press, submit, cells, review } = controlsOf(tools);
  const put = (parameters) =>
    api('PUT', 'actions/charge?overwrite=true', {
      exec: { kind: 'nodejs:20', code: 'echo' },
      annotations: [{ key: 'retry', value: { max: 1, backoff: '1ms' } }],
      parameters,
    });
  await put([{ key: 'error', value: MARKUP }]);
  const { activationId } = await api('POST', 'actions/charge', { order: 'first' });
  await api('POST', 'actions/charge', { order: 'second' });
  await until(async () => assert.equal((await api('GET', 'dead-letters')).length, 2));

  await open('/dead-letters');
  await signIn(page, key);
  await page.getByText('The list is full').waitFor();
  await until(async () => assert.deepEqual((await cells('Dead letters'))[0].slice(1, 3), [MARKUP, '2']));
  await review('dead-letters');

  // From the first attempt to the second, and on to the dead letter.
  await open(`/activations/${activationId}`);
  const retries = page.getByRole('region', { name: 'Retries' });
  await retries.getByRole('link').click();
  await retries.getByText('Dead letter').waitFor();
  await retries.getByRole('link').last().click();
  await page.getByRole('group', { name: 'Payload' }).getByText('first').waitFor();
  await review('dead-letter');

  await put([]);
  await press('Redrive');
  await retries.getByText('Redrive of').waitFor();
  await page.getByRole('group', { name: 'Result' }).getByText('first').waitFor();

  await open('/dead-letters');
  await press('Purge all');
  await submit();
  await page.getByText('No dead letters').waitFor();
  assert.deepEqual(await api('GET', 'dead-letters'), []);
});
