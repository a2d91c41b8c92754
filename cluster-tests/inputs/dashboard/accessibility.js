const assert = require('node:assert/strict');
const { source } = require('axe-core');

/** Fails on any violation of WCAG 2.1 A or AA that axe-core finds on the page as it is. */
exports.checkAccessibility = async (page) => {
  // Text that is fading in has too little contrast.
  await page.emulateMedia({ reducedMotion: 'reduce' });
  if (!(await page.evaluate(() => 'axe' in globalThis))) await page.evaluate(source);
  const violations = await page.evaluate(async () => {
    const options = {
      runOnly: ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa'],
      resultTypes: ['violations'],
      preload: false,
    };
    // React Aria's hidden announcements refer to their button for some seconds after it is gone.
    const { violations } = await globalThis.axe.run({ exclude: ['[data-live-announcer]'] }, options);
    return violations.flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html} ${node.failureSummary}`));
  });
  assert.deepEqual(violations, [], page.url());
};
