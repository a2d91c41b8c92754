// The search leads from any ID to its job or request.
const assert = require('node:assert/strict');
const { appToolsOf } = require('./app-tools');
const { controlsOf } = require('./controls');
const { fixturesOf } = require('./fixtures');
const { onPhone } = require('./phone');
const { signIn } = require('./sign-in');

require('./harness').run(async (tools) => {
  const { page, open, key, api, until, screenshot, input } = tools;
  const { press, submit, cells, listed, review } = controlsOf(tools);
  const { visit } = appToolsOf(tools);
  const { putFunction, deployShop } = fixturesOf(tools);
  async function search(id, text) {
    await open('/activations');
    await page.getByRole('searchbox').fill(id);
    await page.getByText(text).waitFor();
  }
  const openMatch = () => page.getByRole('link', { name: 'Open it' }).click();
  async function reviewBoth(name) {
    await review(name);
    await onPhone(tools, () => screenshot(`${name}-phone`));
  }

  await open('/');
  await signIn(page, key);
  await search('unheard-of', /Nothing in this namespace has this ID/);

  await putFunction('pay', { error: 'declined' }, { 'web-export': true, retry: { max: 1, backoff: '1ms' } });
  const namespace = (await api('GET', '../../namespaces'))[0];
  const url = `http://127.0.0.1:${input.port}/api/v1/web/${namespace}/default/pay.json`;
  const { code } = await (await fetch(`${url}?card=4111`)).json();
  await search(code, 'That is a request');
  await openMatch();
  await page.getByText('pay ran').waitFor();
  await page.getByText(code, { exact: true }).waitFor();
  await reviewBoth('request');

  assert.equal((await fetch(url, { method: 'POST', body: 'x'.repeat(1_100_000) })).status, 413);
  await open('/');
  await page.getByText('pay: 1 too large (413)').waitFor();

  await api('PUT', 'actions/order', { exec: { kind: 'sequence', components: ['/_/pay'] } });
  await open(`/activations/${(await api('POST', 'actions/order', {})).activationId}`);
  await listed('Steps', /^order/, /^pay Application error/, /^pay Application error/);
  await page.getByRole('list', { name: 'Steps' }).getByRole('link').nth(1).click();
  await page.getByText('pay has ended after retries: Application error.').waitFor();
  await reviewBoth('attempt');

  const { activationId } = await api('POST', 'delayed-calls/pay?at=' + (Date.now() + 86_400_000), {});
  await open('/activations/active');
  await until(async () => assert.match((await cells('Delayed calls')).join(), /^pay,.* UTC,/));
  await reviewBoth('delayed-calls');
  await search(activationId, /pay is delayed until .* UTC/);
  await openMatch();
  await reviewBoth('delayed-call');
  await press('Cancel');
  await submit();
  await page.locator('header').getByText('Cancelled', { exact: true }).waitFor();

  await deployShop();
  await visit('/cart/7?token=private');
  const { activationId: request } = await until(async () => {
    const [record] = await api('GET', 'activations?name=shop');
    assert.ok(record);
    return record;
  });
  await open(`/activations/${request}`);
  await page.getByText('/cart/7', { exact: true }).first().waitFor();
  await page.getByRole('heading', { name: 'Output of the app meanwhile' }).waitFor();
  await reviewBoth('app-request');
  await open('/');
  await page.getByText('It has 1 dead letter').waitFor();
  await reviewBoth('merged-problems');
});
