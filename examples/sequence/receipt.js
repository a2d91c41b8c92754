/**
 * Formats the result of the pricing step.
 * @param {{count: number, cents: number}} params
 * @returns {{receipt: string}}
 */
function main({ count, cents }) {
  return { receipt: `${count} ${count === 1 ? 'item' : 'items'}, $${(cents / 100).toFixed(2)}` };
}
