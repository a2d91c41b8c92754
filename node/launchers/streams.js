// Sends a result whose `body` is an iterable or a stream, chunk by chunk. `launcher.js` requires this file only for those,
// and `fetch.js` reads bodies with it.
//
// The protocol is described in `node/runtime/containers/src/runtime/proxy_client/stream.rs`.
const { AsyncResource } = require('async_hooks');
const { finished } = require('stream');
const { clearImmediate, setImmediate } = require('timers');
const { isAnyArrayBuffer } = require('util').types;

const DATA = 0x44;
const END = 0x45;
const FRAME_HEADER = 5;
// Longer payloads are written in place instead of being copied behind their header.
const MAX_COPIED = 16 << 10;
// A source that never waits would starve the event loop, which delivers the cancellation and other activations.
const MAX_TURN_MS = 2;

const { now } = Date;

/**
 * @typedef {object} Source
 * @property {() => Promise<{ done?: boolean, value?: unknown }> | { done?: boolean, value?: unknown }} next
 * @property {() => void} interrupt ends a pending `next`, if this kind of source can
 * @property {() => unknown} close releases the source, and settles when its cleanup has run
 */

/** One streamed response on the connection to the node. */
class ResponseStream {
    #socket;
    /** @type {string} the HTTP response that opens the stream, until it is written */
    #opening;
    #cancelled = false;
    /** @type {Source | undefined} */
    #source;
    /** The activation's context, so that what a cancelled source logs is attributed to it. */
    #context = new AsyncResource('ResponseStream');

    /**
     * @param {import('net').Socket} socket
     * @param {string} head the result without its body, as JSON
     */
    constructor(socket, head) {
        this.#socket = socket;
        this.#opening = `HTTP/1.1 299 Stream\r\nContent-Length: ${Buffer.byteLength(head)}\r\n\r\n${head}`;
    }

    /**
     * Sends `body` until it ends or the node cancels. A chunk is requested only when the socket has taken the last one.
     *
     * @param {any} body
     * @returns {Promise<void>} rejects with the source's error
     */
    async send(body) {
        // A first chunk that is ready at once shares a write with the opening.
        const opening = setImmediate(() => this.#write(Buffer.alloc(0)));
        try {
            this.#source = toSource(body);
            await this.#pump(this.#source);
        } catch (error) {
            // An interrupted source reports just that.
            if (!this.#cancelled || /** @type {any} */ (error)?.code !== 'ERR_STREAM_PREMATURE_CLOSE') throw error;
        } finally {
            clearImmediate(opening);
            await this.#source?.close();
        }
    }

    /** The reader has gone. */
    cancel() {
        this.#cancelled = true;
        this.#context.runInAsyncScope(() => this.#source?.interrupt());
    }

    /** @param {string} outcome `{}`, or an object with the member `error`, as JSON */
    end(outcome) {
        void this.#writeFrame(END, Buffer.from(outcome));
    }

    /** @param {Source} source */
    async #pump(source) {
        let turnBegan = now();
        while (!this.#cancelled) {
            const { done, value } = await source.next();
            if (done) return;
            const chunk = toBytes(value);
            if (chunk.length > 0) await this.#writeFrame(DATA, chunk);
            if (Math.abs(now() - turnBegan) >= MAX_TURN_MS) {
                await new Promise((resolve) => setImmediate(resolve));
                turnBegan = now();
            }
        }
    }

    /**
     * @param {number} kind
     * @param {Uint8Array} payload
     * @returns {Promise<unknown>} resolves when the kernel has the frame
     */
    #writeFrame(kind, payload) {
        const isCopied = payload.length <= MAX_COPIED;
        const frame = Buffer.allocUnsafe(FRAME_HEADER + (isCopied ? payload.length : 0));
        frame[0] = kind;
        frame.writeUInt32BE(payload.length, 1);
        if (isCopied) {
            frame.set(payload, FRAME_HEADER);
            return this.#write(frame);
        }
        this.#socket.cork();
        void this.#write(frame);
        const written = this.#write(payload);
        this.#socket.uncork();
        return written;
    }

    /**
     * @param {Uint8Array} bytes
     * @returns {Promise<unknown>}
     */
    #write(bytes) {
        const all = this.#opening ? Buffer.concat([Buffer.from(this.#opening), bytes]) : bytes;
        this.#opening = '';
        return new Promise((resolve) => {
            if (all.length === 0) return resolve(undefined);
            this.#socket.write(all, (error) => resolve(error && this.cancel()));
        });
    }
}

/**
 * @param {any} body a `ReadableStream`, a `Readable`, an async iterable or a generator
 * @returns {Source}
 */
function toSource(body) {
    if (typeof body.getReader === 'function') {
        const reader = body.getReader();
        /** @type {Promise<void> | undefined} */
        let cancelled;
        // This rejects if the stream has failed, which `read` reports.
        const cancel = () => (cancelled ??= reader.cancel().catch(() => {}));
        return { next: () => reader.read(), interrupt: cancel, close: cancel };
    }
    const iterator = body[Symbol.asyncIterator]?.() ?? body;
    const next = () => iterator.next();
    if (typeof body.pipe === 'function' && typeof body.destroy === 'function') {
        const close = () => new Promise((resolve) => {
            body.destroy();
            finished(body, resolve);
        });
        return { next, interrupt: () => body.destroy(), close };
    }
    // A generator can be closed only where it yields.
    return { next, interrupt() {}, close: () => iterator.return?.() };
}

/**
 * @param {unknown} chunk
 * @returns {Uint8Array}
 */
function toBytes(chunk) {
    if (typeof chunk === 'string') return Buffer.from(chunk);
    if (chunk instanceof Uint8Array) return chunk;
    if (ArrayBuffer.isView(chunk)) return new Uint8Array(chunk.buffer, chunk.byteOffset, chunk.byteLength);
    if (isAnyArrayBuffer(chunk)) return new Uint8Array(chunk);
    const type = chunk === null ? 'null' : typeof chunk;
    throw new TypeError(`A chunk of a streamed body must be a string or bytes, but has type '${type}'.`);
}

module.exports = { ResponseStream, toBytes, toSource };
