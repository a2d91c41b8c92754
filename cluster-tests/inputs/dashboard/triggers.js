// Triggers, rules and the feeds that need no server. Actions return their arguments.
const assert = require('node:assert/strict');
const { controlsOf } = require('./controls');
const { signIn } = require('./sign-in');

const MARKUP = '<img src=x onerror=alert(1)>';
const BIG = '9007199254740993';

require('./harness').run(async (tools) => {
  const { page, open, api, until, key, input } = tools;
  const { dialog, press, fill, choose, submit, submitAndFail, cells, review } = controlsOf(tools);
  const heading = (name) => page.getByRole('heading', { level: 1, name, exact: true }).waitFor();
  const names = async (collection) => (await api('GET', collection)).map(({ name }) => name).sort();
  const results = async (action) =>
    (await api('GET', `activations?name=${action}&docs=true`)).map(({ response }) => response.result);
  const create = async (name, feed, fields = {}) => {
    await open('/triggers');
    await press('New trigger');
    await choose('Feed', feed);
    await fill({ Name: name, ...fields });
  };
  await api('PUT', 'actions/echo', { exec: { kind: 'nodejs:20', code: 'echo' } });
  // A new node installs its system packages in the background.
  for (const action of ['alarms/alarm', 'webhook/receive', 'utils/echo']) {
    await until(() => api('GET', `/api/v1/namespaces/whisk.system/actions/${action}`));
  }

  await open('/rules');
  await signIn(page, key);
  await page.getByText('No rules yet').waitFor();
  await open('/triggers/absent');
  await page.getByText('No such trigger').waitFor();
  await open('/triggers');
  await page.getByText('No triggers yet').waitFor();
  await review('triggers-empty');

  // A plain trigger, whose name needs encoding.
  await press('New trigger');
  await fill({ Name: 'a/b', 'Parameters (optional)': '[1]' });
  await submitAndFail('Enter a JSON object');
  await dialog.getByText('Use letters, digits').waitFor();
  await fill({ Name: 'sign up & in', 'Parameters (optional)': JSON.stringify({ note: MARKUP }) });
  await submit();
  await heading('sign up & in');
  await page.getByText('Show values').click();
  await page.getByRole('table', { name: 'Parameters' }).getByText(MARKUP).waitFor();
  await press('Fire');
  await page.getByText('Nothing ran').waitFor();

  await press('Add rule');
  await fill({ Name: 'welcome', Action: 'absent' });
  await submitAndFail(/does not exist/);
  await fill({ Action: 'echo' });
  await submit();
  await page.getByLabel('Payload').fill(`{"id": ${BIG}}`);
  await press('Fire');
  const fired = await page.getByRole('link', { name: 'See what it started' }).getAttribute('href');
  await until(async () => assert.equal((await results('echo'))[0].note, MARKUP));
  const record = await fetch(`${input.apiUrl}/api/v1/namespaces/_/${fired.slice(2)}`, {
    headers: { Authorization: `Basic ${btoa(key)}` },
  });
  assert.match(await record.text(), new RegExp(`"id": ?${BIG}`));
  await until(async () => assert.equal((await cells('Recent fires'))[0][1], 'Succeeded'));
  await review('trigger');

  // The switch works by keyboard and keeps the focus.
  await open('/rules');
  await heading('Rules');
  const toggle = page.getByRole('switch', { name: 'Rule welcome is active' });
  await toggle.focus();
  for (const status of ['inactive', 'active']) {
    await page.keyboard.press('Space');
    await until(async () => assert.equal(await toggle.isChecked(), status === 'active'));
    assert.equal((await api('GET', 'rules/welcome')).status, status);
  }

  // A feed that is refused leaves no trigger, and a name that is taken leaves its owner alone.
  await create('nightly', 'Cron schedule', { 'Cron pattern': 'every night' });
  await submitAndFail(/^cron pattern 'every night' is not valid: it needs 5 or 6 fields and has 2/);
  await review('trigger-new');
  await fill({ Name: 'sign up & in', 'Cron pattern': '0 3 * * *' });
  await submitAndFail('is taken');
  assert.deepEqual(await names('triggers'), ['sign up & in']);
  await fill({ Name: 'nightly' });
  await submit();
  await page.getByRole('region', { name: 'Feed' }).getByText('0 3 * * *').waitFor();

  // The URL on a webhook's page fires it.
  await create('order', 'Webhook');
  await submit();
  const url = await page.getByText('/api/v1/hooks/').innerText();
  await open('/rules');
  await press('New rule');
  await fill({ Name: 'on-order', Trigger: 'order', Action: '/whisk.system/utils/echo' });
  await submit();
  const deliver = () => fetch(url, { method: 'POST', headers: { 'Content-Type': 'application/json' }, body: '{}' });
  assert.equal((await deliver()).status, 202);
  await until(async () =>
    assert.deepEqual((await cells('Rules'))[0].slice(0, 3), ['on-order', 'order', '/whisk.system/utils/echo']),
  );
  await review('rules');
  await open('/triggers?q=webhook');
  await until(async () =>
    assert.deepEqual(await cells('Triggers'), [['order', 'Webhook', 'Active', '–', '0', '1', '1', '–', '–']]),
  );
  await page.getByRole('link', { name: 'order', exact: true }).press('Enter');
  await page.getByText(url).waitFor();
  await review('trigger-webhook');
  await press('Delete');
  await submit();
  await heading('Triggers');
  assert.equal((await deliver()).status, 404);
  assert.deepEqual(await names('feeds'), ['nightly']);

  await open('/rules/on-order');
  await page.getByText('The trigger order no longer exists').waitFor();
  await review('rule');
  await press('Delete');
  await submit();
  assert.deepEqual(await names('rules'), ['welcome']);

  // A user's own feed action gets the events that wsk sends, and is not invoked by a visit.
  await api('PUT', 'actions/source', { exec: { kind: 'nodejs:20', code: 'echo' } });
  await create('own', 'Another feed action', { 'Feed action': 'source', 'Parameters (optional)': '{"n": 1}' });
  await submit();
  await page.getByRole('button', { name: 'Read configuration' }).waitFor();
  await press('Delete');
  await submit();
  const common = { triggerName: '/tester/own', authKey: key };
  await until(async () =>
    assert.deepEqual(await results('source'), [
      { ...common, lifecycleEvent: 'DELETE' },
      { ...common, lifecycleEvent: 'CREATE', n: 1 },
    ]),
  );

  // If the feed action fails, deleting takes a second confirmation.
  await api('PUT', 'triggers/stuck', { annotations: [{ key: 'feed', value: 'gone' }] });
  await open('/triggers/stuck');
  await press('Delete');
  await submitAndFail('The feed action gone does not exist');
  assert.ok((await names('triggers')).includes('stuck'));
  await dialog.getByRole('button', { name: 'Delete anyway' }).waitFor();
  await submit();
  assert.deepEqual(await names('triggers'), ['nightly', 'sign up & in']);
});
