// Every page, with a viewer's and an invoker's key: it offers no change, and says why it leaves something out.
const assert = require('node:assert/strict');

const { controlsOf } = require('./controls');
const { signIn } = require('./sign-in');

const CHANGE =
  /^(New|Create|Add|Edit|Override|Replace|Choose|Save|Delete|Remove|Purge|Cancel \w|Roll|Promote|Abort|Change|Start|Turn|Issue|Require|Revoke|Read|Run|Pause|Resume)\b/;
const needs = (role) => `needs the role '${role}'`;

require('./harness').run(async (tools) => {
  const { page, open, api, until, screenshot } = tools;
  const { press, submit, cells, review } = controlsOf(tools);
  const main = page.getByRole('main');
  const sees = (text) => main.getByText(text).filter({ visible: true }).first().waitFor();

  const parameters = [{ key: 'password', value: 'hunter2' }];
  const exec = { kind: 'nodejs:default', code: 'const main = () => ({ answer: 6 * 7 })' };
  const annotations = [
    { key: 'web-export', value: true },
    { key: 'keep-versions', value: 3 },
  ];
  await api('PUT', 'secrets/TOKEN', { value: 'hunter2' });
  await api('PUT', 'packages/shop', { parameters });
  await api('PUT', 'actions/shop/price', { exec, annotations });
  await api('PUT', 'actions/shop/price?overwrite=true&canary=10', { exec, parameters });
  await api('PUT', 'hosts/site', { action: 'site' });
  await api('PUT', 'triggers/tick', {
    parameters,
    annotations: [{ key: 'feed', value: '/whisk.system/alarms/alarm' }],
  });
  const feed = { lifecycleEvent: 'CREATE', triggerName: '/_/tick', cron: '0 0 1 1 *' };
  await api('POST', '../whisk.system/actions/alarms/alarm?blocking=true', feed);
  await api('PUT', 'rules/on-tick', { trigger: '/_/tick', action: '/_/shop/price' });
  const paths = { '/price': { get: { 'x-openwhisk': { url: '/api/v1/web/_/shop/price.json' } } } };
  const swagger = { swagger: '2.0', basePath: '/v1', info: { title: 'Prices' }, paths };
  await api('POST', '/api/v1/web/whisk.system/apimgmt/createApi.http', { apidoc: { namespace: '_', swagger } });
  const call = await api('POST', 'actions/shop/price?blocking=true', {});
  const fire = await api('POST', 'triggers/tick', { password: 'given' });

  async function signInAs(role) {
    await open('/sign-in');
    await signIn(page, (await api('POST', 'keys', { name: role, role })).key);
    await sees('Busiest actions');
  }
  for (const role of ['viewer', 'invoker']) {
    await signInAs(role);
    await page.getByRole('complementary').getByText(role).waitFor();
    const forInvoker = (text) => (role === 'invoker' ? text : needs('invoker'));
    for (const [route, ...texts] of [
      ['/apps', 'server'],
      ['/apps/site', 'Add host'],
      ['/apps/site?tab=logs', 'No output yet'],
      ['/apps/site?tab=records', 'Only failed requests'],
      ['/apps/site?tab=versions', '0.0.1'],
      ['/apps/site?tab=settings', 'Choose secrets'],
      ['/actions', 'shop/price'],
      ['/new-action', needs('deployer')],
      ['/actions/shop/price?tab=code', 'Read-only', '6 * 7', forInvoker('invokes')],
      ['/actions/shop/price?tab=activations', 'Success'],
      ['/actions/shop/price?tab=metrics', 'Cold starts'],
      ['/actions/shop/price?tab=versions', 'Promote'],
      ['/actions/shop/price?tab=settings', 'You cannot read the values'],
      ['/activations', 'Fired'],
      ['/activations/active', 'Queued and running'],
      [`/activations/${call.activationId}`, forInvoker('"answer": 42')],
      [`/activations/${fire.activationId}`, 'Succeeded', forInvoker('given')],
      ['/logs', 'Waiting for output'],
      ['/dead-letters', 'Not allowed', needs('deployer')],
      [`/dead-letters/${call.activationId}`, 'Not allowed', needs('deployer')],
      ['/schedules', 'Run now'],
      ['/builds', 'Not allowed', needs('deployer')],
      ['/packages', 'private'],
      ['/packages/shop', 'You cannot read the values'],
      ['/triggers', 'tick'],
      ['/triggers/tick', 'Next fire', 'You cannot read the configuration', 'Succeeded', forInvoker('given')],
      ['/rules', 'on-tick'],
      ['/rules/on-tick', 'shop/price'],
      ['/apis', 'Prices'],
      ['/apis/v1', 'GET /price', needs('deployer')],
      ['/apis/v1?tab=keys', 'does not check keys'],
      ['/apis/v1?tab=usage', 'No calls'],
      ['/apis/v1?tab=responses', 'Live'],
      ['/state', 'State size', 'Not allowed', needs('deployer')],
      ['/secrets', 'TOKEN'],
      ['/keys', 'Not allowed', needs('owner')],
      ['/audit', 'Not allowed', needs('owner')],
    ]) {
      await open(route);
      for (const text of texts) await sees(text);
      await until(async () => assert.equal(await main.locator('.loading').count(), 0, route));
      const offered = main
        .getByRole('button', { name: CHANGE, disabled: false })
        .or(main.getByRole('link', { name: CHANGE }))
        .or(main.getByRole('switch', { name: /is active|Show values/, disabled: false }));
      assert.deepEqual(await offered.allInnerTexts(), [], route);
      assert.deepEqual(await main.locator('.failed, .notice.tone-danger').allInnerTexts(), [], route);
      assert.doesNotMatch(await main.innerText(), /hunter2|hidden/, route);
      if (role === 'viewer') await screenshot(`viewer${route.replace(/\W/g, '-')}`);
    }
  }
  await review('not-allowed');
  await open('/actions/shop/price?tab=code');
  await press('Invoke');
  await sees('"answer": 42');

  // An owner who revokes the key in use is warned, and then signed out.
  await signInAs('owner');
  await open('/keys');
  await until(async () => assert.ok((await cells('Keys')).some(([name]) => name === 'owner yours')));
  await press('Revoke owner');
  await page.getByText('will be signed out').waitFor();
  await submit();
  await page.getByLabel('Namespace key or admin token').waitFor();
});
