/**
 * The conductor. Whisp runs it first with the caller's input, then after each charge with that result plus `state`.
 * Returning `action` continues the composition; any other result ends it.
 * @param {{amount: number, cards?: string[], charged?: string}} params
 * @returns {{action?: string, params?: object, state?: object, error?: string}}
 */
function main({ amount, cards = [], charged }) {
  if (charged) return { params: { message: `paid ${amount} by ${charged} card` } };
  if (cards.length === 0) return { error: 'every card was declined' };
  const [card, ...remaining] = cards;
  return { action: 'payments/charge', params: { card, amount }, state: { amount, cards: remaining } };
}
