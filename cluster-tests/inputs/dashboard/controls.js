const assert = require('node:assert/strict');
const { checkAccessibility } = require('./accessibility');

/** Shorthands for the dashboard's dialogs, selects and tables. */
exports.controlsOf = ({ page, until, screenshot }) => {
  const dialog = page
    .getByRole('dialog')
    .or(page.getByRole('alertdialog'))
    .filter({ has: page.locator('form') });
  return {
    dialog,
    press: (name) => page.getByRole('button', { name, exact: true }).click(),
    async review(name) {
      await checkAccessibility(page);
      await screenshot(name);
    },
    /** Fills the open dialog's fields, by label. */
    async fill(values) {
      for (const [label, value] of Object.entries(values)) await dialog.getByLabel(label, { exact: true }).fill(value);
    },
    async choose(label, option) {
      const select = page.getByRole('button', { name: new RegExp(`${label}$`) });
      await select.and(page.locator('[aria-haspopup]')).click();
      await page.getByRole('option', { name: option, exact: true }).click();
      await page.getByRole('listbox').waitFor({ state: 'detached' });
    },
    /** Submits the open dialog and waits until it has closed. */
    async submit() {
      await dialog.locator('[type=submit]').click();
      await dialog.waitFor({ state: 'detached' });
    },
    /** Submits the open dialog and waits for its error. */
    async submitAndFail(error) {
      await dialog.locator('[type=submit]').click();
      await dialog.getByText(error).waitFor();
    },
    /** Waits until the list `name` has exactly one item for each of the `patterns`, in their order. */
    listed: (name, ...patterns) =>
      until(async () => {
        const items = await page.getByRole('list', { name }).getByRole('listitem').allInnerTexts();
        assert.equal(items.length, patterns.length, items.join('\n\n'));
        patterns.forEach((pattern, index) => assert.match(items[index].replace(/\s+/g, ' '), pattern));
      }),
    /** The text of each cell in a table's body. */
    cells: (name) =>
      page
        .getByRole('table', { name, exact: true })
        .locator('tbody tr')
        .evaluateAll((rows) => rows.map((row) => [...row.cells].map((cell) => cell.textContent.trim()))),
  };
};
