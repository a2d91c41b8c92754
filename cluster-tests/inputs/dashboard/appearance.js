// The pages and dialogs below pass axe-core in both themes and fit a phone's width.
const { checkAccessibility } = require('./accessibility');
const { signIn } = require('./sign-in');

const CODE = `// Prices an order.
function main({ items = 3, fail }) {
  console.log(\`pricing \${items} items\`);
  console.error('no discount code was given');
  return fail ? { error: 'out of stock' } : { items, total: items * 4.5, currency: 'EUR', paid: false };
}
`;

require('./harness').run(async ({ page, open, key, api, screenshot, input }) => {
  async function check(name, ready) {
    await page.getByText(ready).filter({ visible: true }).first().waitFor();
    for (const colorScheme of ['dark', 'light']) {
      await page.emulateMedia({ colorScheme });
      await checkAccessibility(page);
    }
    await screenshot(name);
  }

  await open('/');
  await check('sign-in', 'Sign in');
  await signIn(page, key);
  await check('welcome', 'Welcome to Whisp');

  await api('PUT', 'packages/shop', { parameters: [{ key: 'region', value: 'eu' }] });
  await api('PUT', 'secrets/DB_PASSWORD', { value: 'hunter2' });
  await api('POST', 'keys', { name: 'ci', role: 'deployer', expiresInMs: 90 * 86_400_000 });
  await api('POST', 'keys', { name: 'contractor', role: 'viewer', expiresInMs: 1 });
  const parameters = [{ key: 'DB_HOST', value: 'db.internal', init: true }];
  const annotations = [
    { key: 'whisp-secrets', value: ['DB_PASSWORD'] },
    { key: 'web-export', value: true },
    { key: 'description', value: 'Computes the total of an order.' },
  ];
  await api('PUT', 'actions/shop/price', { exec: { kind: 'nodejs:default', code: CODE }, annotations, parameters });
  await api('PUT', `actions/${'long-name-'.repeat(12)}`, { exec: { kind: 'nodejs:default', code: CODE } });
  await api('PUT', 'actions/checkout', { exec: { kind: 'sequence', components: ['/_/shop/price', '/_/shop/price'] } });
  await api('PUT', 'triggers/ordered', {});
  await api('PUT', 'rules/price-orders', { trigger: '/_/ordered', action: '/_/shop/price' });
  const sequence = await api('POST', 'actions/checkout?blocking=true', {});
  const failure = await api('POST', 'actions/shop/price?blocking=true', { fail: true });
  const fire = await api('POST', 'triggers/ordered', { items: 2 });

  for (const [name, route, ready] of [
    ['actions', '/actions', 'shop/price'],
    ['new-action', '/new-action', 'Greeting'],
    ['sequence', '/actions/checkout?tab=code', 'Each action receives'],
    ['packages', '/packages', 'private'],
    ['package', '/packages/shop', 'Computes the total'],
    ['activations', '/activations', 'Fired'],
    ['activation', `/activations/${failure.activationId}`, 'no discount code'],
    ['waterfall', `/activations/${sequence.activationId}`, 'shop/price'],
    ['fire', `/activations/${fire.activationId}`, 'Succeeded'],
    ['overview', '/', 'Busiest actions'],
    ['metrics', '/actions/shop/price', 'Calls by version'],
    ['settings', '/actions/shop/price?tab=settings', 'Show values'],
    ['secrets', '/secrets', 'shop/price'],
    ['keys', '/keys', 'Expired'],
    ['audit', '/audit', 'POST keys'],
  ]) {
    await open(route);
    await check(name, ready);
  }
  await open('/cluster-audit');
  await signIn(page, input.token);
  await check('cluster-audit', 'as operator');
  for (const [name, route, button, ready] of [
    ['parameter', '/actions/shop/price?tab=settings', 'Edit DB_HOST', 'not an argument'],
    ['attach', '/actions/shop/price?tab=settings', 'Choose secrets', 'Each becomes'],
    ['new-secret', '/secrets', 'New secret', 'Up to 16 KB'],
    ['new-key', '/keys', 'New key', 'Days until'],
  ]) {
    await open(route);
    await page.getByRole('button', { name: button }).click();
    await check(name, ready);
    await page.getByRole('button', { name: 'Cancel' }).click();
  }
  await page.getByRole('button', { name: 'New key' }).click();
  await page.getByRole('textbox', { name: 'Name' }).fill('ada@example.com');
  await page.keyboard.press('Enter');
  await page.getByRole('dialog').waitFor({ state: 'detached' });
  await check('created-key', 'Copy the key now');
  await open('/actions/shop/price?tab=code');
  await page.getByRole('button', { name: 'Invoke' }).click();
  await check('action', 'pricing 3 items');
  await page.getByRole('button', { name: 'Delete' }).click();
  await check('delete', 'cannot be restored');
});
