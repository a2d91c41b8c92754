// The npm client's `feeds` with a built-in feed.
// Environment: API_HOST, API_KEY, NAMESPACE, and NODE_PATH for the client.
'use strict';

const assert = require('node:assert/strict');
const { setTimeout: sleep } = require('node:timers/promises');
const openwhisk = require('openwhisk');
const { fails, run } = require('./client-support');

const { API_HOST: apihost, API_KEY: key, NAMESPACE: namespace } = process.env;
const ow = openwhisk({ apihost, api_key: key });
const feed = { name: '/whisk.system/alarms/alarm', trigger: 'tick' };

/** Waits until the rule's action has been called with `round`. */
async function fired(round) {
  const deadline = Date.now() + 60_000;
  for (;;) {
    const records = await ow.activations.list({ name: 'echo', docs: true });
    if (records.some((record) => record.response.result.round === round)) return;
    assert.ok(Date.now() < deadline, `no fire of round ${round}`);
    await sleep(100);
  }
}

async function create() {
  await ow.actions.create({ name: 'echo', action: 'const main = (p) => p' });
  await ow.triggers.create({ name: 'tick' });
  await ow.rules.create({ name: 'ticking', trigger: 'tick', action: 'echo' });
  await fails(ow.feeds.create(feed), 502, /missing the cron parameter/);
  const { response } = await ow.feeds.create({ ...feed, params: { cron: '* * * * * *', trigger_payload: { round: 1 } } });
  assert.deepEqual([response.result.status, response.result.nextFires.length], ['success', 3]);
  await fired(1);
}

async function update() {
  await ow.feeds.update({ ...feed, params: { trigger_payload: { round: 2 } } });
  const { config, status } = (await ow.feeds.get(feed)).response.result;
  assert.deepEqual([config.namespace, config.name, config.payload], [namespace, 'tick', { round: 2 }]);
  assert.equal(status.active, true);
  await fired(2);
}

// Some deployment tools delete the feed last.
async function removal() {
  await ow.rules.delete('ticking');
  await ow.triggers.delete('tick');
  assert.deepEqual((await ow.feeds.delete(feed)).response.result, { status: 'success' });
  await fails(ow.feeds.get(feed), 502, /could not find trigger/);
  await ow.actions.delete('echo');
}

run(create, update, removal);
