// `@whisp/state`: the key-value store of the namespace in which an action or app runs. `whisp-state.d.ts` describes it.
//
// It needs only `whisp-connections.cjs`, so that both can be copied into an image or an archive. Must run on Node.js 18.
'use strict';

const { Pool, RETRY_WINDOW_MS, checkOptions, errorText, header, sleep, waitForRetry } = require('./whisp-connections.cjs');

const KEY = /^(?!\.\.?$)[\w.-]{1,1024}$/;
const PREFIX = /^[\w.-]{0,1024}$/;
const MAX_KEY_LENGTH = 1024;
const ETAG = /^(?:\*|\d+|"\d+")$/;
// What the node reports as the expiry of a permanent key is in the year 9999.
const NEVER_MS = Date.UTC(9999, 0);
// The node would close the connection during a longer upload, which could hide its response.
const MAX_BODY_BYTES = 2 << 20;

const POOL_LIMITS = { timeoutMs: 10_000, maxIdleMs: Infinity, maxResponseBytes: MAX_BODY_BYTES };
const UPDATE_ATTEMPTS = 50;
const MAX_UPDATE_DELAY_MS = 250;

const NO_ACCESS = 'This code has no access to state, because __OW_STATE_URL or __OW_STATE_TOKEN is not set. Either the '
    + 'action has `-a provide-state false`, or it is in another namespace\'s package and needs a binding with '
    + '`-a provide-state true`.';

const CONDITIONS = /** @type {const} */ ([['ifMatch', 'if-match'], ['ifNoneMatch', 'if-none-match']]);
const WRITE_OPTIONS = ['ttl', 'ifMatch', 'ifNoneMatch'];

const utf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/**
 * @typedef {import('@whisp/state').Expiry & import('@whisp/state').Condition} Options
 * @typedef {import('./whisp-connections.cjs').Reply} Reply
 * @typedef {{ name: string, writes: number }} Writer sends one write at a time, so the node keeps only its last outcome
 */

class StateError extends Error {
    /**
     * @param {string} message
     * @param {number} status
     */
    constructor(message, status, inDoubt = false) {
        super(inDoubt ? `${message} The write may have been applied.` : message);
        this.name = this.constructor.name;
        this.status = status;
        this.inDoubt = inDoubt;
    }
}

class ConditionFailedError extends StateError {}

/** @type {import('@whisp/state').State} */
const state = {
    async get(key) {
        const reply = await read(key);
        return reply && utf8.decode(reply.body);
    },

    async getBytes(key) {
        return (await read(key))?.body;
    },

    async getJson(key) {
        const reply = await read(key);
        return reply && JSON.parse(utf8.decode(reply.body));
    },

    async getEntry(key) {
        const reply = await read(key);
        if (reply === undefined) return undefined;
        const expiresMs = Number(header(reply.head, 'x-key-expires-ms'));
        return {
            bytes: reply.body,
            get text() {
                return utf8.decode(reply.body);
            },
            etag: header(reply.head, 'etag'),
            expires: expiresMs < NEVER_MS ? new Date(expiresMs) : undefined,
        };
    },

    async put(key, value, options = {}) {
        checkOptions(options, WRITE_OPTIONS);
        const target = `${pathOf(key)}?ttl=${ttlOf(options)}`;
        return header((await request('PUT', target, conditionOf(options), checkValue(value))).head, 'etag');
    },

    async putJson(key, value, options) {
        return state.put(key, jsonOf(value), options);
    },

    async delete(key, options = {}) {
        checkOptions(options, ['ifMatch', 'ifNoneMatch']);
        return (await request('DELETE', pathOf(key), conditionOf(options))).status !== 404;
    },

    async increment(key, by = 1, options = {}) {
        checkOptions(options, WRITE_OPTIONS);
        const target = `${pathOf(key)}?increment=${checkAddend(by)}&ttl=${ttlOf(options)}`;
        return checkSum(parse(await request('POST', target, conditionOf(options))).value);
    },

    async update(key, change, options = {}) {
        checkOptions(options, ['ttl']);
        for (let attempt = 1; ; attempt += 1) {
            const entry = await state.getEntry(key);
            const value = await change(entry && JSON.parse(entry.text));
            try {
                if (entry?.expires && options.ttl === undefined) await replace(key, jsonOf(value), entry.etag, entry.expires);
                else await state.putJson(key, value, { ...options, ...(entry ? { ifMatch: entry.etag } : { ifNoneMatch: '*' }) });
                return value;
            } catch (error) {
                if (!(error instanceof ConditionFailedError) || attempt === UPDATE_ATTEMPTS) throw error;
            }
            await sleep(Math.random() * Math.min(2 ** attempt, MAX_UPDATE_DELAY_MS));
        }
    },

    async *list(prefix = '') {
        if (typeof prefix !== 'string') throw new TypeError('A prefix must be a string.');
        if (!PREFIX.test(prefix)) throw new StateError("A prefix must have up to 1024 letters, digits, '-', '_' or '.'.", 400);
        const pattern = prefix.length < MAX_KEY_LENGTH ? `${prefix}*` : prefix;
        let cursor = 0;
        do {
            const page = parse(await request('GET', `/data?match=${pattern}&cursor=${encodeURIComponent(cursor)}`));
            yield* page.keys;
            cursor = page.cursor;
        } while (cursor !== 0);
    },

    async batch(operations) {
        const body = JSON.stringify({ operations: operations.map(encodeOperation) });
        const result = parse(await request('POST', '/batch', 'content-type: application/json\r\n', body));
        result.values.forEach(checkSum);
        return result;
    },
};

/**
 * Writes a key that has `etag`, and keeps its expiry.
 *
 * @param {string} key
 * @param {string} text
 * @param {string} etag
 * @param {Date} expires
 */
async function replace(key, text, etag, expires) {
    try {
        await request('PUT', `${pathOf(key)}?ttl=keep`, conditionOf({ ifMatch: etag }), text);
    } catch (error) {
        // Below feature level 8, a cluster takes only whole seconds from now.
        if (!(error instanceof StateError) || error.status !== 400 || error.inDoubt) throw error;
        await state.put(key, text, { ifMatch: etag, ttl: Math.max(1, Math.round((expires.getTime() - Date.now()) / 1000)) });
    }
}

// ---- arguments and results --------------------------------------------------------------------------------------

/** @param {string} key */
function pathOf(key) {
    if (typeof key !== 'string') throw new TypeError('A key must be a string.');
    if (KEY.test(key)) return `/data/${key}`;
    throw new StateError("A key must have 1 to 1024 letters, digits, '-', '_' or '.', and not be '.' or '..'.", 400);
}

/** @param {Options} options */
function ttlOf({ ttl }) {
    if (ttl === undefined) return 'never';
    if (!Number.isSafeInteger(ttl) || ttl < 1) throw new TypeError('The ttl must be a whole number of seconds, at least 1.');
    return ttl;
}

/**
 * @param {Options} options
 * @returns {string} header lines
 */
function conditionOf(options) {
    let lines = '';
    for (const [name, field] of CONDITIONS) {
        if (!(name in options)) continue;
        const etag = options[name];
        if (typeof etag !== 'string' || !ETAG.test(etag)) {
            throw new TypeError(`${name} must be an ETag or '*'. To require an absent key, pass ifNoneMatch: '*'.`);
        }
        lines += `${field}: ${etag}\r\n`;
    }
    return lines;
}

/**
 * @param {string | Uint8Array} value
 * @returns {string | Buffer} bytes are copied, because a retry must send the same ones
 */
function checkValue(value) {
    if (typeof value === 'string') return value;
    if (value instanceof Uint8Array) return Buffer.from(value);
    throw new TypeError('A value must be a string or a Uint8Array. Store anything else as JSON.');
}

/** @param {unknown} value */
function jsonOf(value) {
    const text = JSON.stringify(value);
    if (text === undefined) throw new TypeError(`A value of the type ${typeof value} cannot be stored as JSON.`);
    return text;
}

/** @param {number} by */
function checkAddend(by) {
    if (!Number.isSafeInteger(by)) throw new TypeError('An increment must be an integer.');
    return by;
}

/** @param {number} sum */
function checkSum(sum) {
    if (Number.isSafeInteger(sum)) return sum;
    throw new RangeError('The write was applied, but a number cannot hold its sum exactly. Read the key as text.');
}

/** @param {import('@whisp/state').Operation} operation */
function encodeOperation(operation) {
    // JSON would drop `undefined` and turn NaN into null, and the node would apply its defaults.
    conditionOf(operation);
    if ('ttl' in operation) ttlOf(operation);
    if ('by' in operation && operation.by !== undefined) checkAddend(operation.by);
    if (operation.op !== 'put') return operation;
    const value = checkValue(operation.value);
    return typeof value === 'string' ? operation : { ...operation, value: undefined, valueBase64: value.toString('base64') };
}

/** @param {string} key */
async function read(key) {
    const reply = await request('GET', pathOf(key));
    return reply.status === 404 ? undefined : reply;
}

/** @param {Reply} reply */
function parse(reply) {
    if (reply.status !== 200) throw refusal(reply, false);
    return JSON.parse(reply.body.toString());
}

/**
 * @param {Reply} reply
 * @param {boolean} inDoubt
 */
function refusal(reply, inDoubt) {
    const [message, status] = [errorText(reply), reply.status];
    return status === 412 ? new ConditionFailedError(message, status) : new StateError(message, status, inDoubt);
}

// ---- requests ---------------------------------------------------------------------------------------------------

// Whisp's launcher offers the environment under this symbol: after a look at `process.env`, it has to update the
// variables for every activation.
const ENVIRONMENT = Symbol.for('whisp.env');

/** @type {InstanceType<typeof Pool> | undefined} */
let pool;
/** @type {Writer[]} */
const idleWriters = [];

/**
 * Retries after a 503 or a lost connection. All attempts of a write have the same idempotency key.
 *
 * @param {'GET' | 'PUT' | 'POST' | 'DELETE'} method
 * @param {string} target
 * @param {string} headers complete lines
 * @param {string | Buffer} body
 * @returns {Promise<Reply>} a success, or a 404 to `GET` or `DELETE`
 */
async function request(method, target, headers = '', body = '') {
    const { __OW_STATE_URL: url, __OW_STATE_TOKEN: token } = Reflect.get(process, ENVIRONMENT) ?? process.env;
    if (!url || !token) throw new StateError(NO_ACCESS, 0);
    if (!url.startsWith('http://')) throw new StateError(`__OW_STATE_URL must begin with http://, but is '${url}'.`, 0);
    if (!pool || pool.url !== url) pool = new Pool(url, POOL_LIMITS);
    const connections = pool;
    const isWrite = method !== 'GET';
    let head = `${method} ${connections.path}${target} HTTP/1.1\r\nhost: ${connections.host}\r\n`;
    head += `authorization: Bearer ${token}\r\n${headers}`;
    if (isWrite) {
        const length = Buffer.byteLength(body);
        if (length > MAX_BODY_BYTES) throw new StateError(`The write has ${length} bytes, and values are limited to 1 MB.`, 413);
        head += `content-length: ${length}\r\n`;
    }
    /** @type {Writer | undefined} */
    let writer;
    // Runs once a connection is free, so that the writes which wait for one need no writers.
    const encode = () => {
        if (!isWrite) return `${head}\r\n`;
        writer ??= takeWriter();
        const keyed = `${head}x-whisp-idempotency: sequential\r\nidempotency-key: ${writer.name}.${writer.writes}\r\n\r\n`;
        return typeof body === 'string' ? keyed + body : Buffer.concat([Buffer.from(keyed), body]);
    };

    const deadline = Date.now() + RETRY_WINDOW_MS;
    for (let attempt = 0; ; attempt += 1) {
        const reply = await connections.send(encode, deadline);
        let failure;
        if (reply instanceof Error) {
            failure = new StateError(`The state request got no response: ${reply.message}.`, 0, isWrite);
        } else {
            const { status } = reply;
            // A writer is not used again if one of its attempts may still be on its way.
            if (writer && attempt === 0 && status < 500 && status !== 408) idleWriters.push(writer);
            if (status < 300 || (status === 404 && (method === 'GET' || method === 'DELETE'))) return reply;
            // A refusal says nothing about an earlier attempt. 508 is the depth limit of triggers, which applies nothing.
            failure = refusal(reply, isWrite && (attempt > 0 || (status >= 500 && status !== 508)));
            // 408 precedes the close of a connection that was idle.
            if (status !== 503 && status !== 408) throw failure;
        }
        if (!(await waitForRetry(attempt, deadline))) throw failure;
    }
}

/** @returns {Writer} whose `writes` is the number of its next write */
function takeWriter() {
    const writer = idleWriters.pop() ?? { name: require('crypto').randomBytes(16).toString('hex'), writes: 0 };
    writer.writes += 1;
    return writer;
}

module.exports = { state, StateError, ConditionFailedError };
