// Signing in and out, and what the pages do when the node rejects a key or cannot be reached.
const assert = require('node:assert/strict');

const { signIn } = require('./sign-in');

require('./harness').run(async ({ page, open, url, key, api, input }) => {
  const field = page.getByLabel('Namespace key or admin token');
  const sees = (text) => page.getByText(text).first().waitFor();
  const stored = (area) => page.evaluate((name) => JSON.stringify({ ...globalThis[name] }), area);
  await api('PUT', 'actions/mine', { exec: { kind: 'nodejs:default', code: '// mine' } });

  await open('/actions');
  for (const [text, message] of [
    [`${key}x`, 'does not accept'],
    ['pässword', 'looks like UUID:SECRET'],
    [`${input.token}x`, 'does not accept'],
  ]) {
    await field.fill(text);
    await field.press('Enter');
    await sees(message);
  }
  assert.equal(await stored('sessionStorage'), '{}');

  // A token alone opens only the cluster's pages.
  await signIn(page, input.token);
  await sees('This page needs a namespace key');
  await signIn(page, `  ${key} `);
  await sees('mine');
  await page.reload();
  await sees('mine');
  assert.equal(await stored('localStorage'), '{}');
  const otherTab = await page.context().newPage();
  await otherTab.goto(url);
  await otherTab.getByRole('heading', { name: 'Sign in' }).waitFor();
  await otherTab.close();

  // Nothing that one key has read is shown under another.
  await page.getByRole('link', { name: /^Namespace/ }).click();
  await signIn(page, input.otherKey);
  await sees('neighbor');
  await page.route('**/api/v1/**', (route) => route.abort());
  await open('/actions');
  await sees('cannot be reached');
  assert.equal(await page.getByText('mine').count(), 0);
  await page.unroute('**/api/v1/**');
  await page.getByRole('button', { name: 'Try again' }).click();
  await sees('No actions yet');

  await page.getByRole('button', { name: 'Sign out' }).click();
  await field.waitFor();
  assert.equal(await stored('sessionStorage'), '{}');

  // A stored key that the node no longer accepts leads back to the form.
  await signIn(page, key);
  await page.evaluate((revoked) => globalThis.sessionStorage.setItem('whisp.key', revoked), `${key}x`);
  await page.reload();
  await sees('The namespace key is no longer valid');
  await signIn(page, key);

  // Unsaved code outlives the action.
  await open('/actions/mine?tab=code');
  await page.getByRole('textbox', { name: 'Source code' }).press('Control+a');
  await page.keyboard.insertText('// precious');
  await api('DELETE', 'actions/mine');
  await sees('This action does not exist');
  await page.getByRole('region', { name: 'Your unsaved code' }).getByText('// precious').waitFor();

  await open('/%zz/nowhere');
  await sees('There is no page at this address');
});
