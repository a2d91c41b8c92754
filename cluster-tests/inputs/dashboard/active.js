// The list of active activations. `input.id` is a running activation of the sequence `chain`, at its step `held`.
const assert = require('node:assert/strict');
const { controlsOf } = require('./controls');
const { cutOff, onPhone } = require('./phone');
const { signIn } = require('./sign-in');

require('./harness').run(async (tools) => {
  const { page, open, key, until, input } = tools;
  const { press, submit, cells, review } = controlsOf(tools);

  await open('/activations');
  await signIn(page, key);
  await page.getByRole('link', { name: 'Queued and running' }).click();
  await until(async () => {
    const rows = (await cells('Active activations')).map((row) => row.slice(0, 3));
    assert.deepEqual(rows, [['chain', 'Running', 'At held']]);
  });
  await review('activations-active');
  await onPhone(tools, async () => {
    assert.deepEqual(await cutOff(page.locator('.table-scroller, td:has(time, .badge, button)')), []);
  });

  await press('Cancel chain');
  await submit();
  await page.getByText('Nothing is queued or running').waitFor();
  await open(`/activations/${input.id}`);
  await page.locator('header').getByText('Cancelled', { exact: true }).waitFor();
});
