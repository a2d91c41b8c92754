// Calls whose outcomes must be the same on a node and with the templates' in-memory client.
import { state, StateError } from '@whisp/state';

const shape = (/** @type {string} */ etag) => etag.replace(/\d+/, 'N');
const remove = /** @type {const} */ ({ op: 'delete', key: 'js.a' });

/** @type {(() => Promise<unknown>)[]} */
const STEPS = [
  () => state.get('js.a'),
  () => state.put('js.a', 'é', { ifNoneMatch: '*' }).then(shape),
  () => state.put('js.a', 'b', { ifNoneMatch: '*' }),
  () => state.put('js.a', 'b', { ifMatch: '"999999"' }),
  () => state.put('js.a', 'b', { ifMatch: undefined }),
  () => state.put('js.a', 'b', { ttl: 0 }),
  () => state.put('js.a', 'b', { ttl: 366 * 86400 }),
  () => state.put('js.a', 'b'.repeat((1 << 20) + 1)),
  () => state.put('user:1', 'b'),
  () => state.putJson('js.a', undefined),
  () => state.increment('js.a'),
  () => state.increment('js.n', -2, { ttl: 3600 }),
  () => state.increment('js.n'),
  () => state.getEntry('js.n').then((entry) => [entry?.text, Boolean(entry?.expires)]),
  () => state.update('js.n', (value) => [value]),
  () => state.getEntry('js.n').then((entry) => [entry?.text, Boolean(entry?.expires)]),
  () => state.batch([]),
  () => state.batch([remove, remove]),
  () => state.batch([remove, { op: 'check', key: 'js.none', ifMatch: '*' }]),
  () => state.get('js.a'),
  () => state.batch([remove, { op: 'increment', key: 'js.c' }]).then((it) => ({ ...it, etag: shape(it.etag) })),
  () => state.list('js.').next().then(({ value }) => value),
  () => state.list('js*').next(),
  () => state.getJson('js.n'),
  () => state.delete('js.n'),
  () => state.delete('js.n'),
  () => state.delete('js.n', { ifMatch: '*' }),
];

export async function main() {
  const outcomes = [];
  for (const step of STEPS) {
    outcomes.push(await step().catch((error) => (error instanceof StateError ? [error.name, error.status] : error.name)));
  }
  return { outcomes };
}
