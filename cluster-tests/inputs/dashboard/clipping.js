/* global document, getComputedStyle */

/** A phone, a laptop beside a scroll bar that takes space, and the same laptop without one. */
const WIDTHS = [390, 1265, 1280];

/** Runs in the page. Describes each control that is cut off or needs sideways scrolling, and each table that does. */
function findClipped() {
  const CONTROLS = 'a[href], button, input, textarea, summary, [role=tab], .switch, .segment';
  const root = document.documentElement;

  function isClipped(control) {
    const box = control.getBoundingClientRect();
    const style = getComputedStyle(control);
    // A name may end in an ellipsis, if enough of it is left to press.
    const isName = control.matches('a:not(.button)');
    let right = box.right;
    let isScrolled = false;
    for (let parent = control.parentElement; parent !== root; parent = parent.parentElement) {
      const { overflowX, overflowY, textOverflow, clipPath } = getComputedStyle(parent);
      // Only a screen reader sees it.
      if (clipPath !== 'none') return false;
      if (overflowX === 'visible') continue;
      const edge = parent.getBoundingClientRect();
      if (textOverflow === 'ellipsis' && isName) right = Math.min(right, box.left + 24);
      isScrolled ||= overflowY === 'auto';
      if (box.left < edge.left - 1 || right > edge.right + 1) return true;
      if (!isScrolled && (box.top < edge.top - 1 || box.bottom > edge.bottom + 1)) return true;
    }
    const showsWholeLabel = !control.matches('input, textarea') && style.textOverflow !== 'ellipsis';
    if (showsWholeLabel && control.scrollWidth > control.clientWidth + 1) return true;
    return box.left < 0 || right > root.clientWidth;
  }

  const nameOf = (element) => element.getAttribute('aria-label') ?? element.textContent;
  const visible = (selector) => [...document.querySelectorAll(selector)].filter((it) => it.checkVisibility());
  const excess = (element) => element.scrollWidth - element.clientWidth;
  return [
    ...visible(CONTROLS)
      .filter(isClipped)
      .map((control) => `the control "${nameOf(control)}" is cut off`),
    ...visible('.table-scroller')
      .filter(excess)
      .map((scroller) => `the table "${nameOf(scroller.firstChild)}" is ${excess(scroller)} px too wide`),
    ...(excess(root) ? [`the page is ${excess(root)} px too wide`] : []),
  ];
}

/** Returns what is clipped on `page` at any of the widths, and calls `atWidth` at each. */
exports.clippedOn = async (page, atWidth = async () => {}) => {
  const original = page.viewportSize();
  const found = [];
  for (const width of WIDTHS) {
    await page.setViewportSize({ width, height: original.height });
    // Plots and editors follow a resize in the next frame.
    for (let frame = 0; frame < 2; frame++) await page.evaluate(() => new Promise(globalThis.requestAnimationFrame));
    found.push(...(await page.evaluate(findClipped)).map((text) => `${text} at ${width} px`));
    await atWidth(width);
  }
  await page.setViewportSize(original);
  return found;
};
