// `@whisp/functions`: calls, starts, delays and cancels other functions. `whisp-functions.d.ts` describes it.
//
// It needs only `whisp-connections.cjs`, so that both can be copied into an image or an archive. Must run on Node.js 18.
'use strict';

const { Pool, RETRY_WINDOW_MS, checkOptions, errorText, header, sleep, waitForRetry } = require('./whisp-connections.cjs');

const NAME = /^(?:\/(\w[\w@ .&-]*)\/)?((?:\w[\w@ .&-]*\/)?\w[\w@ .&-]*)$/;
const ACTIVATION_ID = /^[\da-f]{32}$/;
// What a header carries unchanged.
const HEADER_VALUE = /^(?! )\P{Cc}+(?<! )$/u;
const KEY_HEADERS = /** @type {const} */ ([['orderingKey', 'x-whisp-ordering-key'], ['idempotencyKey', 'idempotency-key']]);
// They link the call to this activation, for lookups, deadlock detection and traces.
const CONTEXT_HEADERS = [
    ['x-whisp-caller', '__OW_ACTIVATION_ID'],
    ['x-request-id', '__OW_TRANSACTION_ID'],
    ['traceparent', '__OW_TRACEPARENT'],
    ['tracestate', '__OW_TRACESTATE'],
];

// The node answers a blocking call after a minute at the latest. Most requests cannot be repeated, so none is sent on a
// connection that the node may be closing.
const POOL_LIMITS = { timeoutMs: 90_000, maxIdleMs: 500, maxResponseBytes: 1 << 30 };
const POLL_INTERVAL_MS = 500;
// How many polls in a row may find neither the call nor its record, which is stored shortly after its end.
const MAX_EMPTY_POLLS = 10;

const NO_ACCESS = 'This code cannot call functions, because __OW_FUNCTIONS_URL or __OW_API_KEY is not set. Give it '
    + '`-a provide-api-key true`. If it is in another namespace\'s package, its binding needs that too.';

/**
 * @typedef {import('./whisp-connections.cjs').Reply} Reply
 * @typedef {import('@whisp/functions').CallOptions} CallOptions
 */

class CallError extends Error {
    /**
     * @param {string} message
     * @param {number} status
     * @param {{ activationId?: string, inDoubt?: boolean }} details
     */
    constructor(message, status, { activationId, inDoubt = false } = {}) {
        super(inDoubt ? `${message} The request may have taken effect.` : message);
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

/** @type {import('@whisp/functions').Functions} */
const functions = {
    async call(name, args = {}, options = {}) {
        checkOptions(options, ['orderingKey', 'idempotencyKey']);
        const reply = await post(name, `${pathOf('actions', name)}?blocking=true&result=true`, args, options);
        if (reply.status === 202) return awaitResult(name, activationOf(reply));
        if (reply.status === 200) return parse(reply);
        throw failure(name, reply.status, activationOf(reply), parse(reply));
    },

    async start(name, args = {}, options = {}) {
        checkOptions(options, ['orderingKey', 'idempotencyKey']);
        return activationOf(await post(name, pathOf('actions', name), args, options));
    },

    async delay(name, args, options) {
        checkOptions(options, ['seconds', 'at', 'key', 'idempotencyKey']);
        const key = options.key === undefined ? '' : `&${keyOf(options.key)}`;
        return activationOf(await post(name, `${pathOf('delayed-calls', name)}?${timeOf(options)}${key}`, args, options));
    },

    async cancel(activationId) {
        if (typeof activationId !== 'string' || !ACTIVATION_ID.test(activationId)) {
            throw new TypeError('An activation ID has 32 hexadecimal digits. To cancel by a key, use cancelDelayed.');
        }
        const target = `/_/activations/${activationId}/cancel`;
        return (await request(activationId, 'POST', target, { isRepeatable: true, expected: [404, 409] })).status < 300;
    },

    async cancelDelayed(name, key) {
        // A repeat could cancel a newer call with the key.
        const target = `${pathOf('delayed-calls', name)}?${keyOf(key)}`;
        return parse(await request(name, 'DELETE', target, { isRepeatable: false })).cancelled > 0;
    },
};

/**
 * Polls for the result of a call that has outlasted the node's wait.
 *
 * @param {string} name
 * @param {string} activationId
 */
async function awaitResult(name, activationId) {
    for (let emptyPolls = 0; emptyPolls < MAX_EMPTY_POLLS; ) {
        await sleep(POLL_INTERVAL_MS);
        const target = `/_/activations/${activationId}/result`;
        const reply = await request(name, 'GET', target, { isRepeatable: true, expected: [404] }).catch((error) => {
            throw new CallError(error.message, error.status, { activationId, inDoubt: true });
        });
        if (reply.status === 200) {
            const { success, status, result = {} } = parse(reply);
            if (success) return result;
            throw failure(name, status === 'whisk internal error' ? 500 : 502, activationId, result);
        }
        emptyPolls = header(reply.head, 'x-whisp-activation-state') ? 0 : emptyPolls + 1;
    }
    throw new CallError(`${name}: The activation ${activationId} has left no record.`, 404, { activationId, inDoubt: true });
}

// ---- arguments and results --------------------------------------------------------------------------------------

/**
 * @param {string} collection
 * @param {string} name
 */
function pathOf(collection, name) {
    const parts = typeof name === 'string' ? NAME.exec(name) : null;
    if (parts === null) throw new TypeError("A function's name is ACTION, PACKAGE/ACTION or /NAMESPACE/[PACKAGE/]ACTION.");
    return encodeURI(`/${parts[1] ?? '_'}/${collection}/${parts[2]}`);
}

/** @param {{ seconds?: number, at?: Date }} options */
function timeOf({ seconds, at }) {
    if (at === undefined && Number.isFinite(seconds) && Number(seconds) >= 0) return `delay=${Math.ceil(Number(seconds) * 1000)}ms`;
    if (seconds === undefined && typeof at?.getTime === 'function' && !Number.isNaN(at.getTime())) return `at=${at.toISOString()}`;
    throw new TypeError('A delayed call needs either `seconds`, a number of at least 0, or `at`, a Date.');
}

/** @param {string} key of a delayed call */
function keyOf(key) {
    if (typeof key !== 'string' || key === '') throw new TypeError('A key must be a string that is not empty.');
    return `key=${encodeURIComponent(key)}`;
}

/**
 * @param {string} name
 * @param {number} status
 * @param {string} activationId
 * @param {{ error?: any }} result
 */
function failure(name, status, activationId, result) {
    const reason = result.error?.message ?? result.error ?? result;
    const text = typeof reason === 'string' ? reason : JSON.stringify(reason);
    return new FunctionError(`${name} failed in the activation ${activationId}: ${text}`, status, { activationId, result });
}

/** @param {Reply} reply */
function parse(reply) {
    return JSON.parse(reply.body.toString());
}

/** @param {Reply} reply */
function activationOf(reply) {
    return header(reply.head, 'x-openwhisk-activation-id');
}

// ---- requests ---------------------------------------------------------------------------------------------------

/** @type {InstanceType<typeof Pool> | undefined} */
let pool;

/**
 * @param {string} name
 * @param {string} target
 * @param {object} args
 * @param {CallOptions} options
 */
function post(name, target, args, options) {
    const body = JSON.stringify(args);
    if (!body?.startsWith('{')) throw new TypeError('The arguments must be an object.');
    let headers = 'content-type: application/json\r\n';
    for (const [option, field] of KEY_HEADERS) {
        const key = options[option];
        if (key === undefined) continue;
        if (typeof key !== 'string' || !HEADER_VALUE.test(key)) {
            throw new TypeError(`${option} must be a string that is not empty, without control characters or outer spaces.`);
        }
        headers += `${field}: ${key}\r\n`;
    }
    return request(name, 'POST', target, { isRepeatable: options.idempotencyKey !== undefined, headers, body });
}

/**
 * @param {string} subject what an error names
 * @param {'GET' | 'POST' | 'DELETE'} method
 * @param {string} target
 * @param {object} details
 * @param {boolean} details.isRepeatable whether to retry after a 503 or a lost connection
 * @param {number[]} [details.expected] statuses that are no error
 * @param {string} [details.headers] complete lines
 * @param {string} [details.body]
 * @returns {Promise<Reply>} a success, an expected status, or the result of a function that has failed
 */
async function request(subject, method, target, { isRepeatable, expected = [], headers = '', body = '' }) {
    // In a shared container, only `process.env` has the values of the activation that runs this code.
    const { __OW_FUNCTIONS_URL: url, __OW_API_KEY: key } = process.env;
    if (!url || !key) throw new CallError(NO_ACCESS, 0);
    if (!pool || pool.url !== url) pool = new Pool(url, POOL_LIMITS);
    const connections = pool;
    let head = `${method} ${connections.path}${target} HTTP/1.1\r\nhost: ${connections.host}\r\n`;
    head += `authorization: Basic ${Buffer.from(key).toString('base64')}\r\n${headers}`;
    for (const [field, variable] of CONTEXT_HEADERS) {
        if (process.env[variable]) head += `${field}: ${process.env[variable]}\r\n`;
    }
    const message = `${head}content-length: ${Buffer.byteLength(body)}\r\n\r\n${body}`;

    const deadline = Date.now() + RETRY_WINDOW_MS;
    let inDoubt = false;
    for (let attempt = 0; ; attempt += 1) {
        const reply = await connections.send(() => message, Infinity);
        const status = reply instanceof Error ? 0 : reply.status;
        const activationId = reply instanceof Error ? undefined : activationOf(reply) || undefined;
        const hasFailed = activationId !== undefined && (status === 500 || status === 502);
        if (!(reply instanceof Error) && (status < 300 || hasFailed || expected.includes(status))) return reply;
        // A refusal says nothing about an earlier attempt. 508 refuses a runaway recursion.
        inDoubt ||= method !== 'GET' && (status === 0 || (status >= 500 && status !== 508));
        // With 408, the node has not read the request.
        const mayRetry = status === 408 || (isRepeatable && (status === 0 || status === 503));
        if (mayRetry && (await waitForRetry(attempt, deadline))) continue;
        const reason = reply instanceof Error ? `The request got no response: ${reply.message}.` : errorText(reply);
        throw new CallError(`${subject}: ${reason}`, status, { activationId, inDoubt });
    }
}

module.exports = { functions, CallError, FunctionError };
