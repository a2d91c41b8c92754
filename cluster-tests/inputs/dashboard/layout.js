// Follows the navigation to every section, the rows of its list, their tabs and their dialogs, so that a new page is
// covered too. `screenshot` reports the clipped controls.
const assert = require('node:assert/strict');
const { appToolsOf } = require('./app-tools');
const { clippedOn } = require('./clipping');
const { controlsOf } = require('./controls');
const { fixturesOf } = require('./fixtures');
const { signIn } = require('./sign-in');

const LONG = 'a_long_name_'.repeat(6);
const OPENS_DIALOG =
  /^(New|Add|Edit|Choose|Delete|Remove|Purge|Roll back|Change|Start|Restart|Issue|Revoke|Drain|Dismiss)\b/;
const ROWS_PER_SECTION = 3;

async function populate(tools) {
  const { api, until } = tools;
  const { putFunction, schedule, build, deployShop, rollout } = fixturesOf(tools);
  await deployShop();
  await api('PUT', 'rollouts/shop', { operation: 'env', set: { [LONG]: LONG } });
  await rollout('shop', 'succeeded');
  await api('PUT', 'rollouts/shop', { operation: 'env', set: { BROKEN: 'yes' } });
  await rollout('shop', 'failed');
  await appToolsOf(tools).visit(`/${LONG}`);
  await build('built', `echo ${LONG}`);
  await api('PUT', `packages/${LONG}`, { parameters: [{ key: LONG, value: LONG }] });
  await api('PUT', `secrets/${LONG.slice(0, 60).toUpperCase()}`, { value: 'hunter22' });
  await api('POST', 'keys', { name: LONG.slice(0, 60), role: 'deployer' });

  const action = `${LONG}/${LONG}`;
  const annotations = { 'web-export': true, 'keep-versions': 3, retry: { max: 1, backoff: '1ms' } };
  for (const error of ['first', LONG.repeat(9)]) await putFunction(action, { error }, annotations);
  const paths = { [`/${LONG}`]: { get: { 'x-openwhisk': { url: `/api/v1/web/_/${action}.json` } } } };
  const swagger = { swagger: '2.0', basePath: '/v1', info: { title: LONG }, paths };
  await api('POST', '/api/v1/web/whisk.system/apimgmt/createApi.http', { apidoc: { namespace: '_', swagger } });
  await schedule(`${LONG}trigger`, action);
  await api('POST', `triggers/${LONG}trigger`, {});
  await until(async () => assert.equal((await api('GET', 'dead-letters')).length, 1));
}

require('./harness').run(async (tools) => {
  const { page, open, key, until, input } = tools;
  const { dialog } = controlsOf(tools);
  const main = page.getByRole('main');
  const routesOf = (links) => links.evaluateAll((all) => all.map((link) => link.hash.slice(1)));
  const views = [];

  async function check(name) {
    const loading = page.locator('.loading').or(page.getByText('Checking functions'));
    await until(async () => assert.equal(await loading.count(), 0, name));
    views.push(name);
    await tools.screenshot(name.replaceAll(LONG, 'long').replace(/\W+/g, '-').slice(1) || 'overview');
  }

  async function checkWithDialogs(name) {
    await check(name);
    for (const button of await main.getByRole('button', { name: OPENS_DIALOG, disabled: false }).all()) {
      if (await button.evaluate((it) => it.matches('th *, [aria-haspopup]'))) continue;
      await button.click();
      await check(`${name} ${await dialog.getByRole('heading').first().innerText()}`);
      await dialog.getByRole('button', { name: 'Cancel', exact: true }).click();
      await dialog.waitFor({ state: 'detached' });
    }
  }

  /** Returns the routes of the page's first rows. */
  async function visit(route) {
    await open(route);
    // Otherwise the previous page could pass for this one.
    await page.reload();
    await main.getByRole('heading', { level: 1 }).waitFor();
    await checkWithDialogs(route);
    const rows = await routesOf(main.locator('.row-link'));
    for (const name of (await main.getByRole('tab').allInnerTexts()).slice(1)) {
      await main.getByRole('tab', { name }).click();
      await main.getByRole('tab', { name, selected: true }).waitFor();
      await checkWithDialogs(`${route} ${name}`);
    }
    return rows.filter((row) => row.startsWith(`${route}/`)).slice(0, ROWS_PER_SECTION);
  }

  await populate(tools);
  await open('/cluster');
  await signIn(page, input.token);
  await open('/sign-in');
  await signIn(page, key);
  for (const section of await routesOf(page.locator('nav[aria-label=Sections] a:not(.namespace)'))) {
    for (const row of await visit(section)) await visit(row);
  }
  assert.ok(
    views.some((name) => name.startsWith('/apps/shop Versions Roll back')),
    views.join('\n'),
  );

  // The check itself notices a button that is wider than its column.
  await open('/apps/shop?tab=versions');
  await page.getByRole('columnheader', { name: 'Roll back' }).evaluate((cell) => (cell.style.width = '60px'));
  await page.getByRole('button', { name: 'Roll back to' }).waitFor();
  assert.match((await clippedOn(page)).join(), /"Roll back to 0.0.1" is cut off at 1280 px/);
});
