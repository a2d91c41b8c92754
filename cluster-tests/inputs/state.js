// An action that uses Adobe's unmodified client.
const assert = require('node:assert/strict');

exports.main = async () => {
  // Without this variable, the client would send the key to Adobe's servers.
  assert.ok(process.env.AIO_STATE_ENDPOINT.startsWith(`${process.env.__OW_API_HOST}/api/v1/state/`));
  const state = await require('@adobe/aio-lib-state').init();
  const listed = [];
  for await (const { keys } of state.list({ match: 'page.*' })) listed.push(keys.length);
  assert.deepEqual(listed, [1000, 24]);
  assert.deepEqual(await state.get('page.0.0'), { value: '1', expiration: '9999-12-31T23:59:59.999Z' });
  assert.deepEqual(await state.deleteAll({ match: 'page.*' }), { keys: 1024 });
  assert.equal(await state.any(), false);

  await state.put('greeting', 'grüezi');
  const { value, expiration } = await state.get('greeting');
  assert.equal(Math.round((new Date(expiration) - Date.now()) / 3_600_000), 24);
  assert.deepEqual(await state.stats(), { keys: 1, bytesKeys: 8, bytesValues: 7 });
  assert.deepEqual([await state.delete('greeting'), await state.delete('greeting')], ['greeting', null]);
  assert.equal(await state.get('greeting'), undefined);
  for (const key of ['.', '..']) await assert.rejects(state.put(key, 'lost'), /400/);
  return { value };
};
