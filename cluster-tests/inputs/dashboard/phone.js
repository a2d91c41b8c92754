/* global document */
const assert = require('node:assert/strict');

const PHONE = { width: 390, height: 800 };

/** Runs `check` at a phone's width, after asserting that the page and all its tabs fit. */
exports.onPhone = async ({ page, until }, check) => {
  const desktop = page.viewportSize();
  await page.setViewportSize(PHONE);
  await until(async () => {
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), PHONE.width, page.url());
    assert.deepEqual(await cutOff(page.getByRole('tab')), [], page.url());
  });
  await check();
  await page.setViewportSize(desktop);
};

/** The text of those `elements` that are hidden, clipped or beyond the screen's edge. */
function cutOff(elements) {
  return elements.evaluateAll((all) =>
    all
      .filter((element) => {
        const { width, right } = element.getBoundingClientRect();
        return !width || right > document.documentElement.clientWidth || element.scrollWidth > element.clientWidth;
      })
      .map((element) => element.textContent),
  );
}
exports.cutOff = cutOff;
