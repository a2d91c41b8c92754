/**
 * @param {{name?: string}} params
 * @returns {{greeting: string}}
 */
function main({ name = 'world' }) {
  return { greeting: `Hello, ${name}!` };
}
