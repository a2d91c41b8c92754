const { displayName } = require('../lib/names.js');

/**
 * Gets the inputs from manifest.yaml and the caller's arguments. Over HTTP, `body` becomes the response.
 * @param {{salutation: string, name?: string}} params
 * @returns {{body: {greeting: string}}}
 */
function main({ salutation, name: given }) {
  const name = displayName(given);
  console.log(`greeting ${name}`);
  return { body: { greeting: `${salutation}, ${name}!` } };
}

exports.main = main;
