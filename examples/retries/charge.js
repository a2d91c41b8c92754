/**
 * Charges an order. An attempt may run after an earlier one has had its effect, so a real payment service should get
 * `order` as its idempotency key.
 *
 * @param {{ order: string, amount: number, limit: number }} args
 * @returns {{ charged: string } | { error: string }}
 */
function main({ order, amount, limit }) {
  if (amount > limit) return { error: `${amount} is above the limit of ${limit}` };
  return { charged: order };
}
