// An in-memory `@whisp/state` for unit tests. Once this file is loaded, `require` and `import` of that name get it.
// `reset()` empties the store. Keys expire by `Date.now()`, so fake timers apply.
'use strict';

const Module = /** @type {any} */ (require('node:module'));
const { pathToFileURL } = require('node:url');

if (process.env.__OW_STATE_URL) throw new Error('The in-memory state client is for tests, but deployed code has loaded it.');

const KEY = /^(?!\.\.?$)[\w.-]{1,1024}$/;
const MAX_VALUE_BYTES = 1 << 20;
const MAX_OPERATIONS = 32;
const MAX_TTL_SECONDS = 365 * 24 * 3600;
const UPDATE_ATTEMPTS = 50;

/**
 * @typedef {import('@whisp/state').Operation} Operation
 * @typedef {{ bytes: Buffer, revision: number, expiresMs: number }} Stored
 */

class StateError extends Error {
  /**
   * @param {string} message
   * @param {number} status
   */
  constructor(message, status, inDoubt = false) {
    super(message);
    this.name = this.constructor.name;
    this.status = status;
    this.inDoubt = inDoubt;
  }
}

class ConditionFailedError extends StateError {}

/** @type {Map<string, Stored>} */
const store = new Map();
let revision = 0;

function reset() {
  store.clear();
}

/** @type {import('@whisp/state').State} */
const state = {
  get: async (key) => (await state.getEntry(key))?.text,
  getBytes: async (key) => (await state.getEntry(key))?.bytes,
  put: async (key, value, options) => write({ op: 'put', key, value }, options).etag,
  putJson: async (key, value, options) => state.put(key, JSON.stringify(value), options),
  delete: async (key, options) => write({ op: 'delete', key }, options).deleted === 1,
  increment: async (key, by, options) => write({ op: 'increment', key, by }, options).values[0],
  batch: async (operations) => commit(operations),

  async getJson(key) {
    const entry = await state.getEntry(key);
    return entry && JSON.parse(entry.text);
  },

  async getEntry(key) {
    const stored = find(key);
    return stored && {
      bytes: Buffer.from(stored.bytes),
      get text() {
        return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(stored.bytes);
      },
      etag: `"${stored.revision}"`,
      expires: Number.isFinite(stored.expiresMs) ? new Date(stored.expiresMs) : undefined,
    };
  },

  async update(key, change, options) {
    for (let attempt = 1; ; attempt += 1) {
      const entry = await state.getEntry(key);
      const value = await change(entry && JSON.parse(entry.text));
      try {
        const condition = entry ? { ifMatch: entry.etag } : { ifNoneMatch: '*' };
        write({ op: 'put', key, value: JSON.stringify(value) }, { ...options, ...condition });
        const stored = store.get(key);
        if (stored && entry?.expires && options?.ttl === undefined) stored.expiresMs = entry.expires.getTime();
        return value;
      } catch (error) {
        if (!(error instanceof ConditionFailedError) || attempt === UPDATE_ATTEMPTS) throw error;
      }
    }
  },

  async *list(prefix = '') {
    if (!/^[\w.-]{0,1024}$/.test(prefix)) throw new StateError("A prefix has only letters, digits, '-', '_' or '.'.", 400);
    yield* [...store.keys()].filter((key) => key.startsWith(prefix) && find(key)).sort();
  },
};

/** @param {string} key */
function find(key) {
  if (typeof key !== 'string') throw new TypeError('A key must be a string.');
  if (!KEY.test(key)) throw new StateError("A key must have 1 to 1024 letters, digits, '-', '_' or '.'.", 400);
  const stored = store.get(key);
  return stored && stored.expiresMs > Date.now() ? stored : undefined;
}

/**
 * @param {Operation} operation
 * @param {object} options
 */
function write(operation, options = {}) {
  if (typeof options !== 'object') throw new TypeError('The options must be an object.');
  const unknown = Object.keys(options).find((name) => !['ttl', 'ifMatch', 'ifNoneMatch'].includes(name));
  if (unknown !== undefined) throw new TypeError(`There is no option '${unknown}'.`);
  return commit([{ ...operation, ...options }]);
}

/** @param {readonly Operation[]} operations applied all or none */
function commit(operations) {
  const keys = new Set(operations.map(({ key }) => key));
  if (keys.size === 0 || keys.size > MAX_OPERATIONS || keys.size < operations.length) {
    throw new StateError(`A batch has 1 to ${MAX_OPERATIONS} operations, on distinct keys.`, 400);
  }
  operations.forEach(checkCondition);
  revision += 1;
  const changes = operations.map((operation) => ({ ...operation, before: find(operation.key), after: outcome(operation) }));
  const size = changes.reduce((sum, { op, after }) => sum + (op === 'put' && after ? after.bytes.length : 0), 0);
  if (size > MAX_VALUE_BYTES) throw new StateError('Values are limited to 1 MB.', 413);
  for (const { key, after } of changes) {
    if (after) store.set(key, after);
    else store.delete(key);
  }
  return {
    etag: `"${revision}"`,
    deleted: changes.filter(({ before, after }) => before && !after).length,
    values: changes.filter(({ op }) => op === 'increment').map(({ after }) => Number(after?.bytes.toString())),
  };
}

/** @param {Operation} operation */
function checkCondition(operation) {
  const stored = find(operation.key);
  for (const name of /** @type {const} */ (['ifMatch', 'ifNoneMatch'])) {
    if (!(name in operation)) continue;
    const etag = operation[name];
    if (typeof etag !== 'string') throw new TypeError(`${name} must be an ETag or '*'.`);
    const matches = stored !== undefined && ['*', String(stored.revision)].includes(etag.replaceAll('"', ''));
    if (matches !== (name === 'ifMatch')) throw new ConditionFailedError(`The condition on '${operation.key}' failed.`, 412);
  }
}

/**
 * @param {Operation} operation
 * @returns {Stored | undefined} what the key holds afterwards
 */
function outcome(operation) {
  const stored = find(operation.key);
  switch (operation.op) {
    case 'check':
      return stored;
    case 'delete':
      return undefined;
    case 'put': {
      const { value, ttl } = operation;
      if (typeof value !== 'string' && !ArrayBuffer.isView(value)) throw new TypeError('A value must be a string or bytes.');
      return { bytes: Buffer.from(value), revision, expiresMs: expiry(ttl) };
    }
    case 'increment': {
      const { by = 1, ttl } = operation;
      if (!Number.isSafeInteger(by)) throw new TypeError('An increment must be an integer.');
      const text = stored?.bytes.toString() ?? '0';
      if (!/^-?\d+$/.test(text)) throw new StateError(`The value of '${operation.key}' is not an integer.`, 409);
      return { bytes: Buffer.from(String(Number(text) + by)), revision, expiresMs: stored?.expiresMs ?? expiry(ttl) };
    }
    default:
      throw new StateError('An operation is one of put, increment, delete and check.', 400);
  }
}

/** @param {number | undefined} ttl */
function expiry(ttl) {
  if (ttl === undefined) return Infinity;
  if (!Number.isSafeInteger(ttl) || ttl < 1) throw new TypeError('The ttl must be a whole number of seconds, at least 1.');
  if (ttl > MAX_TTL_SECONDS) throw new StateError('The ttl is limited to 365 days.', 400);
  return Date.now() + ttl * 1000;
}

/** @param {string} name that `require` and `import` resolve to this file from now on */
function provideAs(name) {
  const resolveFilename = Module._resolveFilename;
  Module._resolveFilename = (/** @type {string} */ request, /** @type {unknown[]} */ ...rest) =>
    resolveFilename.call(Module, request === name ? __filename : request, ...rest);
  const [from, to] = [name, pathToFileURL(__filename).href].map((text) => JSON.stringify(text));
  const hook = `export const resolve = (name, context, next) => next(name === ${from} ? ${to} : name, context);`;
  Module.register?.(`data:text/javascript,${encodeURIComponent(hook)}`);
}

// `--require` would also load this file in the thread that runs the hook.
if (require('node:worker_threads').isMainThread) provideAs('@whisp/state');

module.exports = { state, reset, StateError, ConditionFailedError };
