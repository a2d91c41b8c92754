/** @returns {{ error: string }} */
function main() {
  return { error: 'the price list is missing' };
}
