// Runs an app of the form `fetch`: a module with `export default { fetch(request, env, context) }`.
//
// Usage: node fetch.js FILE
const { EntryError, FRAMING, fail, importEntry, refuse, report, serve } = require('./app-server.js');
const { headersOf } = require('./responses.js');
const { toBytes, toSource } = require('./streams.js');
const { HEADER, Work } = require('./wait-until.js');

/** @typedef {import('http').IncomingMessage} IncomingMessage */
/** @typedef {import('http').ServerResponse} ServerResponse */
/** @typedef {{ fetch: (request: Request, env: object, context: object) => Response | Promise<Response> }} App */

// How far either body is read ahead of its consumer.
const READ_AHEAD = 64 << 10;
// How long the head waits for a body's first chunk, so that a body which fails before it gets 502.
const FIRST_CHUNK_WAIT_MS = 2000;
const BY_BYTES = { highWaterMark: READ_AHEAD, size: (/** @type {Uint8Array} */ chunk) => chunk.length };

/** A request whose `signal` aborts when the client leaves. The option of that name slows every request. */
class IncomingRequest extends Request {
    /** @type {ServerResponse} */
    #outgoing;
    /** @type {AbortController | undefined} */
    #aborter;

    /**
     * @param {string} url
     * @param {RequestInit} options
     * @param {ServerResponse} outgoing
     */
    constructor(url, options, outgoing) {
        super(url, options);
        this.#outgoing = outgoing;
    }

    get signal() {
        // Some versions of Node.js read this in the constructor.
        if (!(#outgoing in this)) return super.signal;
        if (this.#aborter === undefined) {
            const aborter = (this.#aborter = new AbortController());
            const abort = () => this.#outgoing.writableFinished || aborter.abort();
            if (this.#outgoing.destroyed) abort();
            else this.#outgoing.on('close', abort);
        }
        return this.#aborter.signal;
    }
}

void serve(async (entry) => {
    const app = (await importEntry(entry)).find((exported) => typeof exported?.fetch === 'function');
    if (app === undefined) {
        throw new EntryError(`'${entry}' needs \`export default { fetch(request) { ... } }\`. `
            + 'A program that listens on $PORT itself has the form server.');
    }
    return (incoming, outgoing) => {
        const id = incoming.headers[HEADER];
        if (typeof id === 'string') Work.answer(id, outgoing);
        else void handle(app, incoming, outgoing);
    };
});

/**
 * @param {App} app
 * @param {IncomingMessage} incoming
 * @param {ServerResponse} outgoing
 */
async function handle(app, incoming, outgoing) {
    const work = new Work(incoming.socket);
    /** @type {Request | undefined} */
    let request;
    try {
        request = toRequest(incoming, outgoing, work);
        const response = await app.fetch(request, process.env, { waitUntil: work.waitUntil });
        await send(response, outgoing, work);
    } catch (error) {
        // The Fetch API has no TRACE, and not every `Host` makes a URL.
        if (request === undefined) refuse(outgoing, 400);
        else if (!outgoing.destroyed || /** @type {any} */ (error)?.name !== 'AbortError') {
            fail(outgoing, error, work.announce({}, false));
        }
    }
    work.responded();
}

/**
 * @param {IncomingMessage} incoming
 * @param {ServerResponse} outgoing
 * @param {Work} work
 */
function toRequest(incoming, outgoing, work) {
    const { method, headers, rawHeaders } = incoming;
    const url = `${headers['x-forwarded-proto'] ?? 'http'}://${headers.host ?? 'localhost'}${incoming.url}`;
    const isFramed = 'transfer-encoding' in headers || Number(headers['content-length']) > 0;
    const hasBody = isFramed && method !== 'GET' && method !== 'HEAD';
    const options = { method, body: hasBody ? readBody(incoming, work) : null, duplex: 'half' };
    const request = new IncomingRequest(url, options, outgoing);
    for (let at = 0; at < rawHeaders.length; at += 2) {
        // `fetch(url, request)` would refuse these.
        if (!FRAMING.includes(rawHeaders[at].toLowerCase())) request.headers.append(rawHeaders[at], rawHeaders[at + 1]);
    }
    return request;
}

/**
 * Unlike with `Readable.toWeb`, a body that is cancelled or left unread is discarded, so the response still gets out.
 *
 * @param {IncomingMessage} incoming
 * @param {Work} work
 * @returns {ReadableStream<Uint8Array>}
 */
function readBody(incoming, work) {
    const { socket } = incoming;
    /** @type {ReadableStreamDefaultController<Uint8Array> | undefined} until the stream ends */
    let open;
    const discard = () => {
        open = undefined;
        socket.off('close', abort);
        incoming.resume();
    };
    const abort = () => {
        open?.error(new DOMException('The request ended before its body was read.', 'AbortError'));
        discard();
    };
    incoming.on('data', (chunk) => {
        open?.enqueue(chunk);
        if (open !== undefined && Number(open.desiredSize) <= 0) incoming.pause();
    });
    incoming.on('end', () => {
        open?.close();
        discard();
    });
    socket.on('close', abort);
    work.onSettled(() => open && abort());
    return new ReadableStream({
        start: (controller) => void (open = controller),
        pull: () => void incoming.resume(),
        cancel: discard,
    }, BY_BYTES);
}

/**
 * @param {Response} response
 * @param {ServerResponse} outgoing
 * @param {Work} work
 */
async function send(response, outgoing, work) {
    if (typeof response?.headers?.get !== 'function' || !(response.status >= 200)) {
        throw new TypeError('`fetch` must return a Response with a status from 200 to 599.');
    }
    const { status, body } = response;
    const headers = headersOf(response);
    for (const name of [...FRAMING, HEADER]) if (name in headers) delete headers[name];
    const source = body ? toSource(body) : undefined;
    const hasBody = outgoing.req.method !== 'HEAD' && status !== 204 && status !== 304;
    if (source === undefined || !hasBody || outgoing.destroyed) {
        if (hasBody) headers['content-length'] = '0';
        source?.interrupt();
        outgoing.writeHead(status, work.announce(headers, false)).end();
        return;
    }
    outgoing.on('close', () => outgoing.writableFinished || source.interrupt());
    try {
        await pump(source, outgoing, (length) => {
            if (length !== undefined) headers['content-length'] = String(length);
            // A wrong length would shift the next response on this connection.
            outgoing.strictContentLength = true;
            outgoing.writeHead(status, work.announce(headers, length === undefined));
        });
    } catch (error) {
        source.interrupt();
        throw error;
    }
}

/**
 * Sends a body at the pace of the node. One that is complete at once goes out in one write with its length.
 *
 * @param {ReturnType<typeof toSource>} source
 * @param {ServerResponse} outgoing
 * @param {(length?: number) => void} writeHead
 */
async function pump(source, outgoing, writeHead) {
    /** @type {Uint8Array[]} */
    const held = [];
    let length = 0;
    const begin = () => {
        writeHead();
        if (length === 0) outgoing.flushHeaders();
        else outgoing.write(Buffer.concat(held.splice(0)));
    };
    const flush = () => {
        try {
            if (!outgoing.headersSent) begin();
        } catch (error) {
            report(error);
            outgoing.destroy();
        }
    };
    /** @type {NodeJS.Timeout | undefined} set if the first chunk was not ready at once */
    let firstChunkTimer;
    const waited = setImmediate(() => {
        if (length > 0) flush();
        else firstChunkTimer = setTimeout(flush, FIRST_CHUNK_WAIT_MS);
    });
    try {
        for (let next = await source.next(); !next.done && !outgoing.destroyed; next = await source.next()) {
            const chunk = toBytes(next.value);
            if (!outgoing.headersSent && (length >= READ_AHEAD || firstChunkTimer)) begin();
            length += chunk.length;
            if (!outgoing.headersSent) held.push(chunk);
            else if (!outgoing.write(chunk)) await drained(outgoing);
        }
    } finally {
        clearImmediate(waited);
        clearTimeout(firstChunkTimer);
    }
    if (outgoing.destroyed) return;
    if (!outgoing.headersSent) writeHead(length);
    outgoing.end(held.length > 1 ? Buffer.concat(held) : held[0]);
}

/**
 * @param {ServerResponse} outgoing
 * @returns {Promise<unknown>}
 */
function drained(outgoing) {
    return new Promise((resolve) => {
        const done = () => {
            outgoing.off('drain', done).off('close', done);
            // A source that never waits would otherwise starve other requests.
            setImmediate(resolve);
        };
        outgoing.on('drain', done).on('close', done);
    });
}
