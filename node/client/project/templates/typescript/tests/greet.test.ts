import assert from 'node:assert/strict';
import { beforeEach, test } from 'node:test';

import { main } from '../actions/greet.js';
// `npm test` loads this file first, so the code gets an in-memory `@whisp/state`.
import { reset, state } from './whisp-state.cjs';

beforeEach(reset);

test('greets the caller by name', async () => {
  const { body } = await main({ salutation: 'Hello', name: 'Ada' });
  assert.deepEqual(body, { greeting: 'Hello, Ada!', visits: 1 });
});

test('counts the visits', async () => {
  await state.put('visits', '41');
  await main({ salutation: 'Hello' });
  assert.equal(await state.get('visits'), '42');
});
