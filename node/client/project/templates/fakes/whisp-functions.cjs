// A fake `@whisp/functions` for unit tests. Once this file is loaded, `require` and `import` of that name get it.
// `calls` lists what the code has called. `define(name, main)` says what `call` runs, and `reset()` forgets both.
// Started and delayed calls wait, and never run.
'use strict';

const Module = /** @type {any} */ (require('node:module'));
const { randomBytes } = require('node:crypto');
const { pathToFileURL } = require('node:url');

if (process.env.__OW_FUNCTIONS_URL || process.env.__OW_STATE_URL) {
  throw new Error('The fake functions client is for tests, but deployed code has loaded it.');
}

const NAME = /^(?:\/\w[\w@ .&-]*\/)?(?:\w[\w@ .&-]*\/)?\w[\w@ .&-]*$/;

/**
 * @typedef {{ orderingKey?: string, idempotencyKey?: string, key?: string, seconds?: number, at?: Date }} Options
 * @typedef {object} Call
 * @property {string} activationId
 * @property {'call' | 'start' | 'delay'} method
 * @property {string} name
 * @property {any} args
 * @property {Options} options
 * @property {boolean} cancelled also if a later call with its `key` has replaced it
 */

class CallError extends Error {
  /**
   * @param {string} message
   * @param {number} status
   * @param {{ activationId?: string, inDoubt?: boolean }} details
   */
  constructor(message, status, { activationId, inDoubt = false } = {}) {
    super(message);
    this.name = this.constructor.name;
    this.status = status;
    this.activationId = activationId;
    this.inDoubt = inDoubt;
  }
}

class FunctionError extends CallError {
  /**
   * @param {string} message
   * @param {number} status
   * @param {{ activationId: string, result: object }} details
   */
  constructor(message, status, { activationId, result }) {
    super(message, status, { activationId });
    this.result = result;
  }
}

/** @type {Call[]} */
const calls = [];
/** @type {Map<string, (args: any) => unknown>} */
const definitions = new Map();
/** @type {Map<Call, Promise<any>>} */
const results = new Map();

/**
 * @param {string} name
 * @param {(args: any) => unknown} main
 */
function define(name, main) {
  definitions.set(name, main);
}

function reset() {
  calls.length = 0;
  definitions.clear();
  results.clear();
}

/** @type {import('@whisp/functions').Functions} */
const functions = {
  async call(name, args = {}, options = {}) {
    const main = definitions.get(name);
    if (!main) throw new CallError(`${name}: The test has not defined this function.`, 404);
    const call = accept('call', name, args, options);
    if (!results.has(call)) results.set(call, run(main, call));
    return copy(await results.get(call));
  },

  start: async (name, args = {}, options = {}) => accept('start', name, args, options).activationId,

  async delay(name, args, options) {
    const { seconds, at } = options;
    const hasTime = at === undefined ? Number.isFinite(seconds) && Number(seconds) >= 0 : seconds === undefined && at.getTime() > 0;
    if (!hasTime) throw new TypeError('A delayed call needs either `seconds`, a number of at least 0, or `at`, a Date.');
    return accept('delay', name, args, options).activationId;
  },

  async cancel(activationId) {
    if (!/^[\da-f]{32}$/.test(activationId)) throw new TypeError('An activation ID has 32 hexadecimal digits.');
    return cancel(calls.find((call) => call.method !== 'call' && call.activationId === activationId));
  },

  async cancelDelayed(name, key) {
    checkKey(key);
    return cancelWaiting(name, key);
  },
};

/**
 * @param {Call['method']} method
 * @param {string} name
 * @param {object} args
 * @param {Options} options
 * @returns {Call} the first one, for a repeat
 */
function accept(method, name, args, options) {
  if (typeof name !== 'string' || !NAME.test(name)) throw new TypeError(`'${name}' is not the name of a function.`);
  if (!JSON.stringify(args)?.startsWith('{')) throw new TypeError('The arguments must be an object.');
  const known = ['idempotencyKey', ...(method === 'delay' ? ['seconds', 'at', 'key'] : ['orderingKey'])];
  const unknown = Object.keys(options).find((option) => !known.includes(option));
  if (unknown !== undefined) throw new TypeError(`There is no option '${unknown}'.`);
  const { idempotencyKey, orderingKey, key } = options;
  [idempotencyKey, orderingKey, key].filter((each) => each !== undefined).forEach(checkKey);

  const call = { activationId: randomBytes(16).toString('hex'), method, name, args: copy(args), options: { ...options }, cancelled: false };
  const first = idempotencyKey && calls.find((each) => each.name === name && each.options.idempotencyKey === idempotencyKey);
  if (first) {
    const terms = (/** @type {Call} */ { args, options }) =>
      JSON.stringify([args, options.orderingKey, options.seconds, options.at, options.key]);
    if (terms(first) === terms(call)) return first;
    throw new CallError(`${name}: The idempotency key was used for another request.`, 422, { activationId: first.activationId });
  }
  if (key !== undefined) cancelWaiting(name, key);
  calls.push(call);
  return call;
}

/**
 * @param {(args: any) => unknown} main
 * @param {Call} call
 */
async function run(main, { name, args, activationId }) {
  let result;
  try {
    result = copy((await main(copy(args))) ?? {});
  } catch (error) {
    result = { error: error instanceof Error ? { name: error.name, message: error.message } : error };
  }
  if (!('error' in result)) return result;
  throw new FunctionError(`${name} failed: ${JSON.stringify(result.error)}`, 502, { activationId, result });
}

/**
 * @param {string} name
 * @param {string} key
 */
function cancelWaiting(name, key) {
  return cancel(calls.find((call) => call.name === name && call.options.key === key && !call.cancelled));
}

/** @param {Call | undefined} call */
function cancel(call) {
  if (call) call.cancelled = true;
  return call !== undefined;
}

/** @param {unknown} key */
function checkKey(key) {
  if (typeof key !== 'string' || key === '') throw new TypeError('A key must be a string that is not empty.');
}

/** @param {unknown} value */
function copy(value) {
  return JSON.parse(JSON.stringify(value));
}

// `--require` would also load this file in the thread that runs the hook.
if (require('node:worker_threads').isMainThread) {
  const resolveFilename = Module._resolveFilename;
  Module._resolveFilename = (/** @type {string} */ request, /** @type {unknown[]} */ ...rest) =>
    resolveFilename.call(Module, request === '@whisp/functions' ? __filename : request, ...rest);
  const url = JSON.stringify(pathToFileURL(__filename).href);
  const hook = `export const resolve = (name, context, next) => next(name === '@whisp/functions' ? ${url} : name, context);`;
  Module.register?.(`data:text/javascript,${encodeURIComponent(hook)}`);
}

module.exports = { functions, calls, define, reset, CallError, FunctionError };
