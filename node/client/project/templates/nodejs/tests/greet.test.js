const assert = require('node:assert/strict');
const { beforeEach, test } = require('node:test');

// Code that is loaded after this line gets an in-memory `@whisp/state`.
const { reset } = require('./whisp-state.cjs');
const { main } = require('../actions/greet.js');

beforeEach(reset);

test('greets the caller by name', async () => {
  const { body } = await main({ salutation: 'Hello', name: 'Ada' });
  assert.match(body.greeting, /^Hello, Ada!/);
});
