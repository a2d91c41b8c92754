// From signing in to deleting an action and revoking a key, without a pointer.
/* global document */
const assert = require('node:assert/strict');

const MAX_TABS = 40;

require('./harness').run(async ({ page, open, key, api, until }) => {
  const { keyboard } = page;
  const hasFocus = (locator) => locator.evaluate((element) => element.getRootNode().activeElement === element);
  const describeFocus = () => page.evaluate(() => document.activeElement.outerHTML.slice(0, 200));
  const focused = (locator) =>
    until(async () => assert.ok(await hasFocus(locator), `the focus is on ${await describeFocus()}, not ${locator}`));
  const role = (name, text) => page.getByRole(name, { name: text, exact: true });
  async function tabTo(locator, keyName = 'Tab') {
    await locator.waitFor();
    for (let presses = 0; !(await hasFocus(locator)); presses++) {
      assert.ok(presses < MAX_TABS, `${keyName} does not reach ${locator}`);
      await keyboard.press(keyName);
    }
  }
  async function activate(locator, keyName) {
    await tabTo(locator, keyName);
    await keyboard.press('Enter');
  }
  for (const name of ['greet-a', 'greet-b', 'other']) {
    await api('PUT', `actions/${name}`, { exec: { kind: 'nodejs:default', code: '// empty' } });
  }

  await open('/');
  await focused(page.getByLabel('Namespace key or admin token'));
  await keyboard.insertText(key);
  await keyboard.press('Enter');
  await activate(role('link', 'Actions'), 'Shift+Tab');

  await role('link', 'other').waitFor();
  await keyboard.press('/');
  await keyboard.type('greet');
  await role('link', 'other').waitFor({ state: 'detached' });
  await tabTo(role('link', 'greet-b'));
  await keyboard.press('ArrowDown');
  await focused(role('link', 'greet-a'));
  await keyboard.press('Enter');
  await activate(role('link', 'View and test it'));

  // Tab indents in the editor, `/` is a character there, and Escape then Tab leaves it.
  await tabTo(role('textbox', 'Source code'));
  await keyboard.press('Control+a');
  await keyboard.type('const main = (p) => ({ half: p.n / 2 });');
  await keyboard.press('Tab');
  await keyboard.press('Control+s');
  await page.getByText('Version 0.0.2', { exact: true }).waitFor();
  assert.equal((await api('GET', 'actions/greet-a')).exec.code, '  const main = (p) => ({ half: p.n / 2 });');
  await keyboard.press('Escape');
  await keyboard.press('Tab');
  await focused(role('textbox', 'Parameters'));
  await keyboard.type('{"n": 42}');
  await keyboard.press('Control+Enter');
  await page.getByText('"half": 21').waitFor();
  await page.getByText('The action wrote no logs').waitFor();
  await activate(role('link', 'View activation'));
  await activate(role('link', 'Open action'));

  await tabTo(role('tab', 'Metrics'));
  await keyboard.press('ArrowRight');
  await focused(role('tab', 'Code'));
  await keyboard.press('ArrowRight');
  await activate(page.getByRole('button', { name: /Status$/ }));
  await focused(role('option', 'Any status'));
  await keyboard.press('ArrowDown');
  await keyboard.press('Enter');
  await page.getByText('No activations match').waitFor();
  await focused(page.getByRole('button', { name: /Status$/ }));

  // A plot tells its values.
  await tabTo(role('tab', 'Activations'), 'Shift+Tab');
  await keyboard.press('Home');
  const plot = page.getByRole('figure', { name: /^Rate/ });
  await tabTo(plot);
  await keyboard.press('Home');
  await until(async () => assert.deepEqual(await plot.locator('strong').allInnerTexts(), ['0', '0']));
  await keyboard.press('Enter');
  await page.getByRole('dialog').getByText('0 calls, 0 errors').waitFor();
  await keyboard.press('Escape');
  await focused(plot);

  // A dialog starts on its safe choice and returns the focus.
  await activate(role('button', 'Delete'), 'Shift+Tab');
  await focused(role('button', 'Cancel'));
  await keyboard.press('Escape');
  await focused(role('button', 'Delete'));
  await keyboard.press('Enter');
  await activate(role('button', 'Delete action'));
  await role('link', 'greet-b').waitFor();
  assert.deepEqual(await api('GET', 'actions?count=true'), { actions: 2 });

  /** Types into the fields of the dialog that `button` opens. The focus then returns to the button. */
  async function complete(button, values, submit) {
    await activate(role('button', button));
    await focused(role('textbox', 'Name'));
    for (const value of values) {
      await keyboard.type(value);
      await keyboard.press('Tab');
    }
    await activate(role('button', submit));
    await focused(role('button', button));
  }
  await activate(page.locator('summary', { hasText: 'Resources' }), 'Shift+Tab');
  await activate(role('link', 'Secrets'));
  await complete('New secret', ['TOKEN', 'two\nlines'], 'Save secret');
  await open('/actions/other?tab=settings');
  await complete('Add parameter', ['region', 'eu'], 'Save');
  await activate(role('button', 'Choose secrets'));
  await tabTo(role('switch', 'TOKEN'));
  await keyboard.press('Space');
  await activate(role('button', 'Save'));
  await focused(role('button', 'Choose secrets'));
  await role('region', 'Secrets').getByText('TOKEN').waitFor();
  assert.deepEqual((await api('GET', 'actions/other')).parameters, [{ key: 'region', value: 'eu' }]);
  await activate(page.locator('summary', { hasText: 'Access' }), 'Shift+Tab');
  await activate(role('link', 'Keys'));
  await complete('New key', ['ci'], 'Create key');
  await tabTo(role('button', 'Copy key'));
  await activate(role('button', 'Revoke ci'));
  await activate(role('button', 'Revoke key'));
  await page.getByText('No named keys yet').waitFor();
  await activate(role('link', 'Audit trail'), 'Shift+Tab');
  await page.getByText('DELETE keys/ci').waitFor();
  await activate(role('link', 'Actions'), 'Shift+Tab');
  await role('link', 'greet-b').waitFor();

  await tabTo(role('radio', 'System theme'), 'Shift+Tab');
  await keyboard.press('ArrowLeft');
  await page.reload();
  await role('link', 'greet-b').waitFor();
  assert.equal(await page.evaluate(() => globalThis.getComputedStyle(document.documentElement).colorScheme), 'dark');
});
