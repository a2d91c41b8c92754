// Long lists and logs stay searchable while the page holds only a small part of them.
const assert = require('node:assert/strict');

const { signIn } = require('./sign-in');

const ACTIONS = 10_000;
const WRITERS = 50;
const MAX_ELEMENTS = 1000;
const LOG_LINES = 5000;

require('./harness').run(async ({ page, open, url, key, api, until }) => {
  const nameOf = (index) => `action-${String(index).padStart(5, '0')}`;
  const put = (name, code = '// empty') => api('PUT', `actions/${name}`, { exec: { kind: 'nodejs:default', code } });
  const link = (name) => page.getByRole('link', { name, exact: true });
  async function assertSmall() {
    const elements = await page.locator('*').count();
    assert.ok(elements < MAX_ELEMENTS, `${elements} elements`);
  }

  // The oldest action comes last in the API's order.
  await put(nameOf(0));
  let next = 1;
  const writers = Array.from({ length: WRITERS }, async () => {
    while (next < ACTIONS) await put(nameOf(next++));
  });
  await Promise.all(writers);

  await open('/actions');
  await signIn(page, key);
  await page.getByText('10,000 actions').waitFor();
  await assertSmall();
  assert.equal(await link(nameOf(0)).count(), 0);

  await page.locator('.row-link').first().press('End');
  await until(async () => assert.equal(await page.locator(':focus').innerText(), nameOf(0)));
  await assertSmall();

  await page.getByRole('searchbox').fill('action-0000');
  await page.getByText('10 of 10,000 actions').waitFor();
  await link(nameOf(0)).waitFor();
  await page.getByRole('searchbox').fill('');
  await page.getByRole('button', { name: 'Name' }).click();
  await page.getByRole('button', { name: 'Name' }).click();
  await link(nameOf(ACTIONS - 1)).waitFor();
  await assertSmall();

  // The node passes a 64-bit integer through unchanged, and so must the page.
  await api('PUT', 'triggers/exact', {});
  await put('chatty', `function main() { for (let i = 1; i <= ${LOG_LINES}; i++) console.log('line', i); return {}; }`);
  await put('quiet', 'const main = () => ({});');
  await api('PUT', 'rules/exact-rule', { trigger: '/_/exact', action: '/_/quiet' });
  const headers = { Authorization: `Basic ${btoa(key)}`, 'Content-Type': 'application/json' };
  const request = { method: 'POST', headers, body: '{"id": 9007199254740993}' };
  const fire = await (await fetch(new URL('/api/v1/namespaces/_/triggers/exact', url), request)).json();
  await open(`/activations/${fire.activationId}`);
  await page.getByText('"id": 9007199254740993').waitFor();

  const { activationId } = await api('POST', 'actions/chatty?blocking=true', {});
  await open(`/activations/${activationId}`);
  await page.getByText('Showing 1,000 of 5,000 lines').waitFor();
  await page.getByRole('searchbox').fill(`line ${LOG_LINES}`);
  await page.getByText(`line ${LOG_LINES}`, { exact: true }).waitFor();

  // Paging back stops the live updates, and neither repeats nor skips a record.
  for (let count = 0; count < 120; count++) await api('POST', 'actions/quiet?blocking=true', {});
  await until(async () =>
    assert.deepEqual(await api('GET', 'activations?count=true&name=quiet'), { activations: 121 }),
  );
  await open('/activations?name=quiet');
  await page.getByRole('button', { name: 'Load older' }).click();
  await until(async () => assert.equal(await page.getByRole('table').getAttribute('aria-rowcount'), '122'));
  assert.equal(await page.getByRole('switch', { name: 'Live' }).isChecked(), false);
});
