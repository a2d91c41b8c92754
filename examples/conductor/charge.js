/**
 * Simulates a payment provider with fixed balances.
 * @param {{card: string, amount: number, balances: Record<string, number>}} params
 * @returns {{charged: string} | {error: string}}
 */
function main({ card, amount, balances }) {
  return amount <= balances[card] ? { charged: card } : { error: `${card} card declined` };
}
