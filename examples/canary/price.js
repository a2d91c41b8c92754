/**
 * @param {{ quantity: number }} order
 * @returns {{ total: number }}
 */
function main({ quantity }) {
  return { total: quantity * 20 };
}
