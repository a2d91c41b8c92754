/**
 * @param {{ quantity: number }} order
 * @returns {{ total: number }}
 */
function main({ quantity }) {
  return { total: quantity * (quantity >= 10 ? 18 : 20) };
}
