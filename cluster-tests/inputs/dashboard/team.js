// Secrets, parameters, keys and the audit trail. The node encrypts the parameters of actions and packages.
const assert = require('node:assert/strict');

const { controlsOf } = require('./controls');
const { signIn } = require('./sign-in');

const PEM = '-----BEGIN-----\n  <b>ü</b> "$1"\n-----END-----\n';
const CODE = 'const main = (args) => ({ args, pem: process.env.PEM ?? null, mode: process.env.MODE })';
/** `JSON.parse` would change each member, and their order. */
const EXACT = '{"2":12345678901234567890123,"1":0.12345678901234567890123,"]\\",:":[1.0,1e400]}';

async function secrets({ page, open, api, until, press, fill, submit, submitAndFail, cells, dialog, invoke }) {
  async function toggle(route, meanwhile) {
    await open(`${route}?tab=settings`);
    await press('Choose secrets');
    await dialog.getByText('PEM', { exact: true }).click();
    await meanwhile?.();
    await submit();
  }
  const attached = async (name) =>
    (await api('GET', `actions/${name}`)).annotations.find(({ key }) => key === 'whisp-secrets')?.value;

  await api('PUT', 'secrets/OTHER', { value: 'other' });
  await press('New secret');
  await fill({ Name: 'OTHER', Value: 'first' });
  await submitAndFail('OTHER exists');
  await fill({ Name: 'PEM' });
  await submit();
  await press('Replace PEM');
  await fill({ Value: PEM });
  await submit();
  await toggle('/apps/site');
  const annotations = [{ key: 'whisp-secrets', value: ['OTHER'] }];
  await toggle('/actions/shop/show', () => api('PUT', 'actions/shop/show?overwrite=true', { annotations }));
  assert.equal((await invoke()).pem, PEM);

  await open('/secrets');
  await until(async () => assert.deepEqual((await cells('Secrets'))[1].slice(0, 2), ['PEM', 'shop/show, site']));
  await press('Delete PEM');
  await submitAndFail('Nothing was changed');
  await dialog.getByText('shop/show, site').waitFor();
  await dialog.getByText('Accept this loss').click();
  await submit();
  await open('/apps/site?tab=settings');
  await page.getByText('Calls fail until these secrets are set again or detached: PEM').waitFor();
  await toggle('/apps/site');
  await toggle('/actions/shop/show');
  assert.deepEqual([await attached('site'), await attached('shop/show')], [undefined, ['OTHER']]);
}

async function parameters({ page, open, api, press, fill, submit, submitAndFail, dialog, invoke, send }) {
  async function set(button, values, option) {
    await press(button);
    await fill(values);
    if (option) await dialog.getByText(option).click();
    await submit();
  }
  const own = (path) => api('GET', `${path}?inherited=false`);
  const rest = (entity) => ({ ...entity, parameters: 0, version: 0, updated: 0 });

  await api('PUT', 'packages/bound', { binding: { namespace: '_', name: 'shop' } });
  await api('PUT', 'triggers/tick', { annotations: [{ key: 'feed', value: '/whisk.system/alarms/alarm' }] });
  await api('PUT', 'rules/on-tick', { trigger: '/_/tick', action: '/_/shop/show' });
  const feed = { lifecycleEvent: 'CREATE', triggerName: '/_/tick', cron: '0 0 1 1 *' };
  await api('POST', '../whisk.system/actions/alarms/alarm?blocking=true', feed);
  for (const path of ['actions/shop/show', 'actions/site', 'packages/bound', 'triggers/tick']) {
    const before = await own(path);
    await open(`/${path.replace('actions/site', 'apps/site')}?tab=settings`);
    await page.getByRole('heading', { name: before.name, level: 1 }).waitFor();
    await press('Add parameter');
    await fill({ Name: 'mine', Value: '007' });
    // Someone else writes between the page's read and its write.
    const theirs = { parameters: [...before.parameters, { key: 'theirs', value: 1 }] };
    const race = (route) => api('PUT', `${path}?overwrite=true`, theirs).then(() => route.continue());
    await page.route(/overwrite=true|rollouts/, race, { times: 1 });
    // The node merges a change to an app's variables, so that one has no conflict.
    if (path !== 'actions/site') await submitAndFail('Nothing was saved');
    await submit();
    const after = await own(path);
    assert.deepEqual(after.parameters.slice(0, -2), before.parameters);
    assert.deepEqual([after.parameters.at(-2).key, after.parameters.at(-1).key], ['theirs', 'mine']);
    assert.deepEqual(rest(after), rest(before));
  }
  assert.equal((await api('GET', 'feeds')).length, 1);

  await press('Edit mine');
  await fill({ Value: 'second' });
  const others = [
    { key: 'mine', value: 'changed' },
    { key: 'lines', value: 'a\r\nb' },
  ];
  await api('PUT', 'triggers/tick?overwrite=true', { parameters: others });
  await submitAndFail('Someone else has just set this parameter');
  await submit();
  await set('Add parameter', { Name: 'exact', Value: EXACT }, 'JSON');
  await press('Edit exact');
  assert.equal(await dialog.getByLabel('Value').inputValue(), EXACT);
  await fill({ Value: '1}, {"key": "x", "value": 2' });
  await submitAndFail('not valid JSON');
  await press('Cancel');
  await set('Edit lines', {});
  const stored = await (await send('triggers/tick')).text();
  const expected = `"second"},{"key":"lines","value":"a\\r\\nb"},{"key":"exact","value":${EXACT}}]`;
  assert.ok(stored.includes(expected), stored);

  // The action and the binding have not copied what they inherit, and an encrypted value survives a change of `init`.
  await open('/packages/shop');
  await set('Edit region', { Value: 'us' });
  await open('/actions/shop/show?tab=settings');
  await set('Delete theirs', {});
  assert.deepEqual(await invoke(), { args: { region: 'us', mine: '007' }, pem: null, mode: 'fast' });
  assert.equal((await own('packages/bound')).parameters.length, 2);
  await set('Edit MODE', {}, 'Environment variable');
  await set('Override region', { Value: 'ch' });
  assert.deepEqual((await invoke()).args, { region: 'ch', mine: '007', MODE: 'fast' });
}

async function keys({ page, open, until, press, fill, choose, submit, cells, send }) {
  await open('/keys');
  await press('New key');
  await fill({ Name: 'ada@example.com', 'Days until it expires': '30' });
  await choose('Role', 'invoker');
  await submit();
  const key = await page.getByRole('region', { name: 'Key ada@example.com' }).locator('code').innerText();
  await page.getByText("get no owner's key").waitFor();
  assert.equal((await send('actions', key)).status, 200);
  await page.reload();
  await until(async () => assert.match((await cells('Keys')).join(), /^ada@example.com,invoker,.*,in 29 d,/));
  assert.ok(!(await page.content()).includes(key));
  await press('Revoke ada@example.com');
  await submit();
  assert.equal((await send('actions', key)).status, 401);
}

async function audit({ page, open, api, until, press, cells, input }) {
  const changes = async () => (await cells('Audit trail')).map((row) => row[2]);
  const shows = (expected) => until(async () => assert.deepEqual(await changes(), expected));
  await Promise.all(Array.from({ length: 30 }, (_, index) => api('PUT', `secrets/S${index}`, { value: 'v' })));
  const all = (await api('GET', 'audit?limit=1000')).map(({ changes, request }) => changes.join(', ') + request);
  await open('/audit');
  await shows(all.slice(0, 50));
  await press('Older');
  await shows(all.slice(50));
  assert.ok(await page.getByRole('button', { name: 'Older' }).isDisabled());
  await press('Newer');
  await shows(all.slice(0, 50));

  await open('/cluster-audit');
  await signIn(page, input.token);
  await press('Older');
  await page.getByText('Only operators').click();
  await until(async () => assert.match((await cells('Audit trail'))[0].join(), /as operator.*auditor/));
  await page.getByRole('searchbox').fill('tester');
  await shows(all.slice(0, 50));
  await press('Older');
  await shows(all.slice(50));
}

require('./harness').run(async (tools) => {
  const { page, open, url, key, api } = tools;
  const invoke = () => api('POST', 'actions/shop/show?blocking=true&result=true', {});
  const send = (route, secret = key) =>
    fetch(new URL(`/api/v1/namespaces/_/${route}`, url), { headers: { Authorization: `Basic ${btoa(secret)}` } });
  await api('PUT', 'packages/shop', { publish: true, parameters: [{ key: 'region', value: 'eu' }] });
  await api('PUT', 'actions/shop/show', {
    exec: { kind: 'nodejs:default', code: CODE },
    parameters: [{ key: 'MODE', value: 'fast', init: true }],
    annotations: [{ key: 'description', value: 'Shows its input.' }],
    limits: { memory: 128 },
  });
  await open('/secrets');
  await signIn(page, key);
  for (const part of [secrets, parameters, keys, audit]) await part({ ...tools, ...controlsOf(tools), invoke, send });
});
