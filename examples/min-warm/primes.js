const LIMIT = 5_000_000;

// The top level runs once per container. With `min-warm`, that happens before the first call.
const isComposite = new Uint8Array(LIMIT);
for (let factor = 2; factor * factor < LIMIT; factor++) {
  if (isComposite[factor]) continue;
  for (let multiple = factor * factor; multiple < LIMIT; multiple += factor) isComposite[multiple] = 1;
}

/**
 * @param {{number?: number}} params
 * @returns {{prime: boolean} | {error: string}}
 */
function main({ number = NaN }) {
  if (!Number.isInteger(number) || number < 2 || number >= LIMIT) {
    return { error: `number must be an integer from 2 to ${LIMIT - 1}` };
  }
  return { prime: !isComposite[number] };
}
