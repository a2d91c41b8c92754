// The npm client's calls for sequences, triggers, rules, feeds and namespaces. `client.js` covers the others.
// Environment: API_HOST, API_KEY, NAMESPACE, and NODE_PATH for the client.
'use strict';

const assert = require('node:assert/strict');
const openwhisk = require('openwhisk');
const { annotation, fails, names, record, ruleOutcomes, run } = require('./client-support');

const { API_HOST: apihost, API_KEY: key, NAMESPACE: namespace } = process.env;
const ow = openwhisk({ apihost, api_key: key });

const fire = async (name, params = {}) => ruleOutcomes(ow, (await ow.triggers.invoke({ name, params })).activationId);
const ran = (rule, action, result) => ({
  rule: `${namespace}/${rule}`,
  action: `${namespace}/${action}`,
  statusCode: 0,
  success: true,
  result,
});

async function sequences() {
  await ow.packages.create({ name: 'math' });
  await ow.actions.create({ name: 'math/add', action: 'const main = (p) => ({ n: p.n + p.step })', params: { step: 1 } });
  await ow.actions.create({
    name: 'root',
    action: 'const main = ({ n }) => n < 0 ? { error: "negative" } : { n: Math.sqrt(n) }',
  });
  const created = await ow.actions.create({ name: 'chain', sequence: ['/_/math/add', '/_/root'] });
  assert.equal(created.exec.kind, 'sequence');
  assert.deepEqual(created.exec.components, [`/${namespace}/math/add`, `/${namespace}/root`]);
  await fails(ow.actions.create({ name: 'broken', sequence: ['/_/missing'] }), 400, /component does not exist/);
  await fails(ow.actions.update({ name: 'chain', sequence: ['/_/chain'] }), 400, /may not refer to itself/);

  const blocking = await ow.actions.invoke({ name: 'chain', blocking: true, params: { n: 8 } });
  assert.deepEqual(blocking.response.result, { n: 3 });
  assert.equal(annotation(blocking, 'kind'), 'sequence');
  const steps = await Promise.all(blocking.logs.map((id) => record(ow, id)));
  assert.deepEqual(
    steps.map((step) => [step.name, step.cause, step.response.result]),
    [
      ['add', blocking.activationId, { n: 9 }],
      ['root', blocking.activationId, { n: 3 }],
    ],
  );

  const { activationId } = await ow.actions.invoke({ name: 'chain', params: { n: 24 } });
  assert.deepEqual((await record(ow, activationId)).response.result, { n: 5 });
  await fails(ow.actions.invoke({ name: 'chain', blocking: true, params: { n: -5 } }), 502, /negative/);
}

async function triggers() {
  const parameters = [{ key: 'n', value: 15 }];
  const created = await ow.triggers.create({ name: 'tick', trigger: { parameters } });
  assert.deepEqual([created.namespace, created.name, created.version], [namespace, 'tick', '0.0.1']);
  await fails(ow.triggers.create({ name: 'tick' }), 409, /resource already exists/);

  const updated = await ow.triggers.update({ name: 'tick', trigger: { annotations: [{ key: 'unit', value: 's' }] } });
  assert.equal(updated.version, '0.0.2');
  assert.deepEqual(updated.parameters, parameters, 'an update keeps what it does not name');
  assert.deepEqual(await ow.triggers.get('tick'), updated);

  await ow.triggers.create({ name: 'tock' });
  assert.deepEqual(names(await ow.triggers.list()), ['tick', 'tock']);
  assert.deepEqual(names(await ow.triggers.list({ limit: 1, skip: 1 })), ['tick'], 'the newest comes first');
  assert.deepEqual(await ow.triggers.list({ count: true }), { triggers: 2 });

  assert.equal((await ow.triggers.invoke('tick')).activationId, undefined, 'a fire without rules has no activation');
  await fails(ow.triggers.invoke('missing'), 404, /does not exist/);
}

async function rules() {
  const created = await ow.rules.create({ name: 'adding', trigger: 'tick', action: 'math/add' });
  assert.equal(created.status, 'active');
  assert.deepEqual(created.trigger, { path: namespace, name: 'tick' });
  assert.deepEqual(created.action, { path: `${namespace}/math`, name: 'add' });
  await ow.rules.create({ name: 'chaining', trigger: 'tick', action: 'chain' });
  await fails(ow.rules.create({ name: 'broken', trigger: 'missing', action: 'root' }), 400, /missing does not exist/);
  assert.deepEqual(names(await ow.rules.list()), ['adding', 'chaining']);
  assert.deepEqual(await ow.rules.list({ count: true }), { rules: 2 });

  assert.deepEqual(await fire('tick'), [ran('adding', 'math/add', { n: 16 }), ran('chaining', 'chain', { n: 4 })]);

  await ow.rules.disable({ name: 'adding' });
  assert.equal((await ow.rules.get('adding')).status, 'inactive');
  assert.equal((await ow.triggers.get('tick')).rules[`${namespace}/adding`].status, 'inactive');
  const [skipped, chained] = await fire('tick', { n: 35 });
  assert.equal(skipped.error, `Rule '${namespace}/adding' is inactive, action '${namespace}/math/add' was not activated.`);
  assert.deepEqual(chained, ran('chaining', 'chain', { n: 6 }));
  assert.equal((await ow.activations.list({ name: 'tick' })).length, 2);

  const moved = await ow.rules.update({ name: 'adding', trigger: 'tock', action: 'math/add' });
  assert.deepEqual([moved.version, moved.status], ['0.0.2', 'inactive']);
  assert.deepEqual(Object.keys((await ow.triggers.get('tick')).rules), [`${namespace}/chaining`]);
  await ow.rules.enable({ name: 'adding' });
  assert.deepEqual(await fire('tock', { n: 1, step: 10 }), [ran('adding', 'math/add', { n: 11 })]);
}

// A feed action. Like a real provider, it uses the key and the trigger name that the client passes to fire the trigger.
async function feed({ lifecycleEvent, triggerName, authKey, start }) {
  if (lifecycleEvent !== 'CREATE') return { lifecycleEvent, triggerName };
  if (start === undefined) return { error: 'start is required' };
  const [, owner, trigger] = triggerName.split('/');
  const response = await fetch(`${process.env.__OW_API_HOST}/api/v1/namespaces/${owner}/triggers/${trigger}`, {
    method: 'POST',
    headers: { Authorization: `Basic ${btoa(authKey)}`, 'Content-Type': 'application/json' },
    body: JSON.stringify({ n: start }),
  });
  return response.json();
}

async function feeds() {
  await ow.actions.create({ name: 'math/counter', action: `const main = ${feed}`, annotations: { feed: true } });
  assert.deepEqual(names((await ow.packages.get('math')).feeds), ['counter']);
  await ow.triggers.create({ name: 'fed', trigger: { annotations: [{ key: 'feed', value: '/_/math/counter' }] } });
  await ow.rules.create({ name: 'feeding', trigger: 'fed', action: 'root' });

  const subscription = { name: 'math/counter', trigger: 'fed' };
  await fails(ow.feeds.create(subscription), 502, /start is required/);
  const { response } = await ow.feeds.create({ ...subscription, params: { start: 49 } });
  assert.deepEqual(await ruleOutcomes(ow, response.result.activationId), [ran('feeding', 'root', { n: 7 })]);
  for (const [method, lifecycleEvent] of Object.entries({ get: 'READ', update: 'UPDATE', delete: 'DELETE' })) {
    const activation = await ow.feeds[method](subscription);
    assert.deepEqual(activation.response.result, { lifecycleEvent, triggerName: '/_/fed' });
  }
}

async function namespaces() {
  const contents = await ow.namespaces.get();
  assert.deepEqual(names(contents.actions), ['add', 'chain', 'counter', 'root']);
  assert.deepEqual(names(contents.packages), ['math']);
  assert.deepEqual(names(contents.triggers), ['fed', 'tick', 'tock']);
  assert.deepEqual(names(contents.rules), ['adding', 'chaining', 'feeding']);

  // The client has no method for limits.
  const limits = await ow.actions.client.request('GET', 'namespaces/_/limits');
  for (const field of ['invocationsPerMinute', 'concurrentInvocations', 'firesPerMinute']) {
    assert.ok(Number.isInteger(limits[field]), `${field} in ${JSON.stringify(limits)}`);
  }
  const exceeding = { memory: limits.maxActionMemory + 1 };
  await fails(ow.actions.create({ name: 'large', action: '//', limits: exceeding }), 400, /allowed threshold/);
}

async function removal() {
  assert.deepEqual(names(await ow.triggers.delete(['fed', 'tick', 'tock'])), ['fed', 'tick', 'tock']);
  assert.equal((await ow.rules.get('adding')).status, 'inactive', 'a rule outlives its trigger');
  await fails(ow.rules.enable({ name: 'adding' }), 404, /Only rules with existing triggers can be activated/);
  await ow.rules.delete(['adding', 'chaining', 'feeding']);
  await ow.actions.delete(['chain', 'root', 'math/add', 'math/counter']);
  await ow.packages.delete('math');
}

run(sequences, triggers, rules, feeds, namespaces, removal);
