// `@whisp/state`: the key-value store of the namespace in which an action or app runs. `whisp-state.d.ts` describes it.
//
// This file has no dependencies, so that it can be copied into an image or an archive. Must run on Node.js 18.
'use strict';

const net = require('net');

const KEY = /^(?!\.\.?$)[\w.-]{1,1024}$/;
const PREFIX = /^[\w.-]{0,1024}$/;
const MAX_KEY_LENGTH = 1024;
const ETAG = /^(?:\*|\d+|"\d+")$/;
// What the node reports as the expiry of a permanent key is in the year 9999.
const NEVER_MS = Date.UTC(9999, 0);
// The node would close the connection during a longer upload, which could hide its response.
const MAX_BODY_BYTES = 2 << 20;

const ATTEMPT_TIMEOUT_MS = 10_000;
// The first retry is immediate, because its usual cause is a connection that the node closed while it was idle.
const RETRY_DELAYS_MS = [0, 100, 400, 1000, 2000];
// No retry starts later. A paused container must not repeat a write whose idempotency key the node has forgotten.
const RETRY_WINDOW_MS = 20_000;
const UPDATE_ATTEMPTS = 50;
const MAX_UPDATE_DELAY_MS = 250;
// Further requests wait.
const MAX_CONNECTIONS = 64;

const NO_ACCESS = 'This code has no access to state, because __OW_STATE_URL or __OW_STATE_TOKEN is not set. Either the '
    + 'action has `-a provide-state false`, or it is in another namespace\'s package and needs a binding with '
    + '`-a provide-state true`.';

const CONDITIONS = /** @type {const} */ ([['ifMatch', 'if-match'], ['ifNoneMatch', 'if-none-match']]);
const WRITE_OPTIONS = ['ttl', 'ifMatch', 'ifNoneMatch'];

const utf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/**
 * @typedef {import('@whisp/state').Expiry & import('@whisp/state').Condition} Options
 * @typedef {{ status: number, head: string, body: Buffer }} Reply `head` is in lower case, and each line ends in CRLF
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

/**
 * @param {object} options
 * @param {string[]} known
 */
function checkOptions(options, known) {
    if (typeof options !== 'object' || options === null) throw new TypeError('The options must be an object.');
    const unknown = Object.keys(options).find((name) => !known.includes(name));
    if (unknown !== undefined) throw new TypeError(`The option '${unknown}' is not one of ${known.join(', ')}.`);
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
function refusal({ status, body }, inDoubt) {
    let message;
    try {
        message = JSON.parse(body.toString()).error;
    } catch {
        // The status is all there is.
    }
    message ??= `The state request failed with the status ${status}.`;
    return status === 412 ? new ConditionFailedError(message, status) : new StateError(message, status, inDoubt);
}

// ---- requests ---------------------------------------------------------------------------------------------------

// Whisp's launcher offers the environment under this symbol: after a look at `process.env`, it has to update the
// variables for every activation.
const ENVIRONMENT = Symbol.for('whisp.env');

/** @type {Pool | undefined} */
let pool;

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
    if (pool?.url !== url) pool = new Pool(url);
    const connections = /** @type {Pool} */ (pool);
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
        writer ??= connections.takeWriter();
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
            if (writer && attempt === 0 && status < 500 && status !== 408) connections.releaseWriter(writer);
            if (status < 300 || (status === 404 && (method === 'GET' || method === 'DELETE'))) return reply;
            // A refusal says nothing about an earlier attempt. 508 is the depth limit of triggers, which applies nothing.
            failure = refusal(reply, isWrite && (attempt > 0 || (status >= 500 && status !== 508)));
            // 408 precedes the close of a connection that was idle.
            if (status !== 503 && status !== 408) throw failure;
        }
        if (attempt === RETRY_DELAYS_MS.length) throw failure;
        if (attempt > 0) await sleep(RETRY_DELAYS_MS[attempt] * (0.75 + Math.random() / 2));
        if (Date.now() > deadline) throw failure;
    }
}

/** @param {number} milliseconds */
function sleep(milliseconds) {
    return new Promise((resolve) => setTimeout(resolve, milliseconds));
}

/**
 * @param {string} head
 * @param {string} name in lower case
 * @returns {string} empty if the header is absent
 */
function header(head, name) {
    const start = head.indexOf(`\r\n${name}:`);
    return start < 0 ? '' : head.slice(start + name.length + 3, head.indexOf('\r\n', start + 2)).trim();
}

/** The connections to one node, and the writers that use them. */
class Pool {
    /** @type {Connection[]} */
    #idle = [];
    /** @type {Writer[]} */
    #idleWriters = [];
    /** @type {((value?: unknown) => void)[]} */
    #waiting = [];
    #busy = 0;
    #address;

    /** @param {string} url */
    constructor(url) {
        if (!url.startsWith('http://')) throw new StateError(`__OW_STATE_URL must begin with http://, but is '${url}'.`, 0);
        const { host, hostname, port, pathname } = new URL(url);
        this.url = url;
        this.host = host;
        this.path = pathname.replace(/\/$/, '');
        this.#address = { host: hostname.replace(/^\[|\]$/g, ''), port: Number(port || 80) };
    }

    /** @returns {Writer} whose `writes` is the number of its next write */
    takeWriter() {
        const writer = this.#idleWriters.pop() ?? { name: require('crypto').randomBytes(16).toString('hex'), writes: 0 };
        writer.writes += 1;
        return writer;
    }

    /** @param {Writer} writer */
    releaseWriter(writer) {
        this.#idleWriters.push(writer);
    }

    /**
     * @param {() => string | Buffer} encode returns the request
     * @param {number} deadline for the wait for a connection
     * @returns {Promise<Reply | Error>}
     */
    async send(encode, deadline) {
        if (this.#busy < MAX_CONNECTIONS) this.#busy += 1;
        else await new Promise((resolve) => this.#waiting.push(resolve));
        try {
            if (Date.now() > deadline) return new Error(`all ${MAX_CONNECTIONS} connections stayed busy`);
            let connection = this.#idle.pop();
            while (connection?.isClosed) connection = this.#idle.pop();
            connection ??= new Connection(this.#address);
            const reply = await connection.exchange(encode());
            // The others have been idle for longer, so the node has probably closed them too.
            if (reply instanceof Error || reply.status === 408) this.#idle.splice(0).forEach((other) => other.close());
            if (!connection.isClosed) this.#idle.push(connection);
            return reply;
        } finally {
            const next = this.#waiting.shift();
            if (next === undefined) this.#busy -= 1;
            else next();
        }
    }
}

// Shared by all connections, which copy what they keep.
const arrivals = Buffer.allocUnsafeSlow(64 << 10);

/** HTTP/1.1 by hand, for a node that sends a Content-Length: `http.request` takes several times as long. */
class Connection {
    isClosed = false;
    #socket;
    /** @type {((outcome: Reply | Error) => void) | undefined} set while a request is in progress */
    #settle;
    /** The start of a head that arrives in parts. */
    #partialHead = '';
    /** @type {Reply | undefined} a response whose body is still arriving */
    #reply;
    #filled = 0;

    /** @param {{ host: string, port: number }} address */
    constructor(address) {
        const callback = (/** @type {number} */ size) => {
            this.#receive(size);
            return true;
        };
        this.#socket = net.connect({ ...address, noDelay: true, onread: { buffer: arrivals, callback } });
        this.#socket.on('error', (error) => this.close(error.message)).on('end', () => this.close());
        // Only the timer of a request keeps the process alive.
        this.#socket.unref();
    }

    /**
     * @param {string | Buffer} message
     * @returns {Promise<Reply | Error>}
     */
    exchange(message) {
        return new Promise((resolve) => {
            const timer = setTimeout(() => this.close(`it timed out after ${ATTEMPT_TIMEOUT_MS / 1000} s`), ATTEMPT_TIMEOUT_MS);
            this.#settle = (outcome) => {
                clearTimeout(timer);
                this.#settle = this.#reply = undefined;
                resolve(outcome);
            };
            this.#socket.write(message);
        });
    }

    close(reason = 'the connection was closed') {
        this.isClosed = true;
        this.#socket.destroy();
        this.#settle?.(new Error(reason));
    }

    /** @param {number} size of what is in `arrivals` */
    #receive(size) {
        if (this.#settle === undefined) return this.close();
        let start = 0;
        if (this.#reply === undefined) {
            const text = this.#partialHead + arrivals.toString('latin1', 0, size);
            const end = text.indexOf('\r\n\r\n');
            if (end < 0) {
                this.#partialHead = text;
                return;
            }
            start = end + 4 - this.#partialHead.length;
            const head = text.slice(0, end + 2).toLowerCase();
            const status = head.startsWith('http/1.') ? Number(head.slice(9, 12)) : NaN;
            const length = status === 204 ? 0 : parseInt(header(head, 'content-length'), 10);
            if (!(status >= 200 && length >= 0 && length <= MAX_BODY_BYTES)) return this.close('the response was malformed');
            this.#reply = { status, head, body: Buffer.allocUnsafe(length) };
            this.#partialHead = '';
            this.#filled = 0;
        }
        const reply = this.#reply;
        this.#filled += arrivals.copy(reply.body, this.#filled, start, size);
        if (this.#filled < reply.body.length) return;
        this.#settle(reply);
        if (header(reply.head, 'connection') === 'close') this.close();
    }
}

module.exports = { state, StateError, ConditionFailedError };
