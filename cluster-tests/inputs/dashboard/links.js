// Follows every link between the pages, on a node where much of what is named was deleted or is another namespace's.
const assert = require('node:assert/strict');
const { appToolsOf } = require('./app-tools');
const { fixturesOf } = require('./fixtures');
const { signIn } = require('./sign-in');

const DEAD_END = /does not exist|no such|not found|no page|no record with|could not be loaded|not allowed/i;

async function populate(tools) {
  const { api, until } = tools;
  const { putFunction, schedule, build, deployShop } = fixturesOf(tools);
  await deployShop();
  await appToolsOf(tools).visit('/say?text=hello');
  await build('built', 'true');
  await api('PUT', 'packages/billing', {});
  await putFunction('billing/charge', { error: 'declined' }, { retry: { max: 1, backoff: '1ms' } });
  await schedule('nightly', 'billing/charge');
  await api('POST', 'triggers/nightly', {});
  await until(async () => assert.equal((await api('GET', 'dead-letters')).length, 1));

  await putFunction('gone', {}, { 'web-export': true });
  await api('PUT', 'actions/steps', { exec: { kind: 'sequence', components: ['/_/gone', '/_/built'] } });
  await api('POST', 'actions/steps?blocking=true', {});
  const paths = { '/gone': { get: { 'x-openwhisk': { url: '/api/v1/web/_/default/gone.json' } } } };
  const swagger = { swagger: '2.0', basePath: '/v1', info: { title: 'Shop' }, paths };
  await api('POST', '/api/v1/web/whisk.system/apimgmt/createApi.http', { apidoc: { namespace: '_', swagger } });
  for (const name of ['kept', 'lost']) {
    await api('PUT', `triggers/${name}`, {});
    await api('PUT', `rules/on-${name}`, { trigger: `/_/${name}`, action: '/_/gone' });
  }
  await api('PUT', 'rules/dropped', { trigger: '/_/lost', action: '/_/gone' });
  await api('POST', 'triggers/lost', {});
  await until(async () => assert.equal((await api('GET', 'activationstats?name=gone')).total.activations, 3));
  for (const path of ['actions/gone', 'rules/dropped', 'triggers/lost']) await api('DELETE', path);
  await api('POST', 'triggers/kept', {});
  await until(async () => assert.ok((await api('GET', 'incidents')).some(({ kind }) => kind === 'rule')));
}

require('./harness').run(async (tools) => {
  const { page, open, key, until, input } = tools;
  const main = page.getByRole('main');
  const inFlight = new Set();
  page.on('request', (request) => inFlight.add(request));
  for (const event of ['requestfinished', 'requestfailed']) page.on(event, (request) => inFlight.delete(request));
  /** Each route, with the first view that links to it. */
  const found = new Map([['/', 'the start']]);

  /** Notes the links of the current view, and returns its dead ends. */
  async function inspect(from) {
    await until(async () => {
      assert.equal(inFlight.size, 0);
      await page.evaluate(() => new Promise(globalThis.requestAnimationFrame));
      assert.equal((await main.locator('.loading').count()) + inFlight.size, 0);
    });
    for (const route of await page.locator('a[href^="#"]').evaluateAll((all) => all.map((it) => it.hash.slice(1)))) {
      if (!found.has(route)) found.set(route, from);
    }
    return (await main.locator('.state-title').allInnerTexts()).filter((title) => DEAD_END.test(title));
  }

  async function visit(route) {
    // Otherwise the previous page could pass for this one.
    const nowhere = main.getByRole('heading', { name: 'Page not found' });
    await open('/nowhere');
    await nowhere.waitFor();
    await open(route);
    await nowhere.waitFor({ state: 'detached' });
    const ends = await inspect(route);
    for (const name of route.includes('?') ? [] : (await main.getByRole('tab').allInnerTexts()).slice(1)) {
      await main.getByRole('tab', { name }).click();
      await main.getByRole('tab', { name, selected: true }).waitFor();
      ends.push(...(await inspect(`${route} ${name}`)));
    }
    return ends;
  }

  await populate(tools);
  await open('/cluster');
  await signIn(page, input.token);
  await open('/sign-in');
  await signIn(page, key);
  const dead = [];
  for (const [route, from] of found) {
    dead.push(...(await visit(route)).map((title) => `${from} links to ${route}: ${title}`));
  }
  assert.deepEqual(dead, []);
  for (const route of [
    '/activations?name=alarms%2Falarm',
    '/activations?name=gone',
    '/rules/on-lost',
    '/actions/steps',
  ]) {
    assert.ok(found.has(route), `${route} is not among ${[...found.keys()].join(' ')}`);
  }
  assert.deepEqual(await visit('/actions/gone'), ['This action does not exist']);
});
