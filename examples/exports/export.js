const { setTimeout: sleep } = require('node:timers/promises');

/**
 * Stands in for an expensive export, which takes a tenth of a second per page.
 * @param {{pages: number}} params
 * @returns {Promise<{exported: number}>}
 */
async function main({ pages }) {
  await sleep(pages * 100);
  return { exported: pages };
}
