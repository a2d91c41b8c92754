import assert from 'node:assert/strict';
import { beforeEach, test } from 'node:test';

import app from '../src/index.js';
// `npm test` loads this file first, so the code gets an in-memory `@whisp/state`.
import { reset } from './whisp-state.cjs';

beforeEach(reset);

test('greets the caller by name', async () => {
  const response = await app.request('/?name=Ada', {}, { SALUTATION: 'Hello' });
  assert.deepEqual(await response.json(), { greeting: 'Hello, Ada!' });
});
