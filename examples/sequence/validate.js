/**
 * Rejects an order that cannot be priced. A result with `error` ends the sequence.
 * @param {{items?: Record<string, number>, prices: Record<string, number>}} params
 * @returns {{items: Record<string, number>} | {error: string}}
 */
function main({ items, prices }) {
  if (!items || Object.keys(items).length === 0) return { error: 'the order is empty' };
  for (const [name, quantity] of Object.entries(items)) {
    if (!Object.hasOwn(prices, name)) return { error: `${name} is not on the menu` };
    if (!Number.isInteger(quantity) || quantity < 1) return { error: `invalid quantity of ${name}` };
  }
  return { items };
}
