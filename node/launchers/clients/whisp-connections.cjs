// What Whisp's clients share: pooled connections to their node, and the pace of retries. Must run on Node.js 18.
'use strict';

const net = require('net');

// The first retry is immediate, because its usual cause is a connection that the node closed while it was idle.
const RETRY_DELAYS_MS = [0, 100, 400, 1000, 2000];
// No retry starts later. A paused container must not repeat a write whose idempotency key the node has forgotten.
const RETRY_WINDOW_MS = 20_000;
// Further requests wait.
const MAX_CONNECTIONS = 64;

/**
 * @typedef {{ status: number, head: string, body: Buffer }} Reply `head` is in lower case, and each line ends in CRLF
 * @typedef {object} Limits
 * @property {number} timeoutMs for a response
 * @property {number} maxIdleMs after which a connection is not used again
 * @property {number} maxResponseBytes
 */

/**
 * @param {number} attempt that has failed, counted from 0
 * @param {number} deadline
 * @returns {Promise<boolean>} whether another attempt may follow
 */
async function waitForRetry(attempt, deadline) {
    if (attempt === RETRY_DELAYS_MS.length) return false;
    if (attempt > 0) await sleep(RETRY_DELAYS_MS[attempt] * (0.75 + Math.random() / 2));
    return Date.now() <= deadline;
}

/**
 * @param {Reply} reply a refusal
 * @returns {string}
 */
function errorText({ status, body }) {
    let message;
    try {
        message = JSON.parse(body.toString()).error;
    } catch {
        // The status is all there is.
    }
    return message ?? `The request failed with the status ${status}.`;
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

/** The connections to one node. */
class Pool {
    /** @type {Connection[]} */
    #idle = [];
    /** @type {((value?: unknown) => void)[]} */
    #waiting = [];
    #busy = 0;
    #address;
    #limits;

    /**
     * @param {string} url with the scheme `http`
     * @param {Limits} limits
     */
    constructor(url, limits) {
        const { host, hostname, port, pathname } = new URL(url);
        this.url = url;
        this.host = host;
        this.path = pathname.replace(/\/$/, '');
        this.#address = { host: hostname.replace(/^\[|\]$/g, ''), port: Number(port || 80) };
        this.#limits = limits;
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
            while (connection && (connection.isClosed || Date.now() - connection.idleSince > this.#limits.maxIdleMs)) {
                connection.close();
                connection = this.#idle.pop();
            }
            connection ??= new Connection(this.#address, this.#limits);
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
    idleSince = 0;
    #socket;
    #limits;
    /** @type {((outcome: Reply | Error) => void) | undefined} set while a request is in progress */
    #settle;
    /** The start of a head that arrives in parts. */
    #partialHead = '';
    /** @type {Reply | undefined} a response whose body is still arriving */
    #reply;
    #filled = 0;

    /**
     * @param {{ host: string, port: number }} address
     * @param {Limits} limits
     */
    constructor(address, limits) {
        this.#limits = limits;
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
            const { timeoutMs } = this.#limits;
            const timer = setTimeout(() => this.close(`it timed out after ${timeoutMs / 1000} s`), timeoutMs);
            this.#settle = (outcome) => {
                clearTimeout(timer);
                this.#settle = this.#reply = undefined;
                this.idleSince = Date.now();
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
            const isValid = status >= 200 && length >= 0 && length <= this.#limits.maxResponseBytes;
            if (!isValid) return this.close('the response was malformed');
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

module.exports = { Pool, RETRY_WINDOW_MS, checkOptions, errorText, header, sleep, waitForRetry };
