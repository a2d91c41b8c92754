// What the Node.js forms of apps share: loading the entry, and the HTTP server that only the node connects to.
const fs = require('fs');
const http = require('http');
const path = require('path');
const { importFile } = require('./es-modules.js');

// Longer than the node keeps an idle connection, so that it never sends a request into one that is being closed.
const IDLE_TIMEOUT_MS = 10 * 60_000;
// A client's 64 KiB, and the headers that the node adds.
const MAX_HEAD_BYTES = 80 << 10;
// The server writes these itself.
const FRAMING = ['connection', 'keep-alive', 'transfer-encoding'];
const TYPESCRIPT = /\.(?:[cm]?ts|[jt]sx)$/;

const report = console.error;

/** The entry is missing or has the wrong shape. A stack would add nothing. */
class EntryError extends Error {}

let unfinished = 0;
/** @type {(() => void) | undefined} set by SIGTERM */
let stop;

/**
 * Serves requests on `$PORT` once `load` has returned their listener, or exits with its error.
 *
 * @param {(entry: string) => Promise<http.RequestListener>} load
 */
async function serve(load) {
    // The app is no script with arguments.
    const [entry] = process.argv.splice(2);
    process.setSourceMapsEnabled(true);
    const stalled = () => exit(new EntryError(`'${entry}' awaits a promise that never settles.`));
    process.once('beforeExit', stalled);
    const listener = await load(entry).catch(exit);
    process.off('beforeExit', stalled);
    // One request's forgotten promise must not end the others.
    process.on('unhandledRejection', (error) => report('Unhandled rejection:', error));

    const server = http.createServer({ maxHeaderSize: MAX_HEAD_BYTES }, (request, response) => {
        response.on('close', delayExit());
        listener(request, response);
    });
    // The node enforces the action's limits.
    Object.assign(server, { keepAliveTimeout: IDLE_TIMEOUT_MS, headersTimeout: 0, requestTimeout: 0 });
    server.on('error', exit);
    server.listen(Number(process.env.PORT), '127.0.0.1');
    // The port stays open until then, because the node still asks about `waitUntil`.
    process.on('SIGTERM', () => {
        stop = () => {
            // An app with a listener of its own gets the time to clean up.
            if (process.listenerCount('SIGTERM') === 1) process.exit(0);
            server.close();
            server.closeAllConnections();
        };
        if (unfinished === 0) stop();
    });
}

/** @returns {() => void} SIGTERM takes effect only after this has been called, once */
function delayExit() {
    unfinished += 1;
    return () => {
        unfinished -= 1;
        if (unfinished === 0) stop?.();
    };
}

/**
 * @param {unknown} error
 * @returns {never}
 */
function exit(error) {
    report('The app cannot start:', error instanceof EntryError ? error.message : error);
    process.exit(1);
}

/**
 * Imports an ES or CommonJS module of the app.
 *
 * @param {string} name its path, with or without the extension
 * @returns {Promise<any[]>} the objects that may hold its exports, best first
 */
async function importEntry(name) {
    const isFile = (/** @type {string} */ file) => fs.existsSync(file) && fs.statSync(file).isFile();
    // A build leaves a module beside a TypeScript entry.
    const stem = path.resolve(name.replace(TYPESCRIPT, ''));
    const stems = [stem, path.join(stem, 'index')];
    const file = stems.flatMap((stem) => ['', '.js', '.mjs', '.cjs'].map((extension) => stem + extension)).find(isFile);
    if (file === undefined && [name, `${stem}.ts`].some(isFile)) {
        throw new EntryError(`'${name}' is TypeScript that was not compiled. Deploy with \`whisp app deploy\`.`);
    }
    if (file === undefined) throw new EntryError(`it has no file '${name}', with or without .js, .mjs or .cjs.`);
    const exported = await importFile(file);
    // `import` makes CommonJS exports the default, and compilers put an `export default` inside those.
    return [exported.default, exported.default?.default, exported];
}

/**
 * Answers with a status and its name. A response that has begun is broken off instead.
 *
 * @param {http.ServerResponse} response
 * @param {number} status
 * @param {http.OutgoingHttpHeaders} [headers]
 * @param {string} [detail] further lines of the body
 */
function refuse(response, status, headers, detail = '') {
    if (response.headersSent) {
        // Unlike `destroy`, this sends what has been written.
        response.socket?.destroySoon();
        return;
    }
    const text = `${http.STATUS_CODES[status]}\n${detail}`;
    const all = { ...headers, 'content-type': 'text/plain', 'content-length': Buffer.byteLength(text) };
    response.writeHead(status, http.STATUS_CODES[status], all).end(text);
}

/**
 * Logs the app's `error`, and answers 502 with the code that leads to it.
 *
 * @param {http.ServerResponse} response
 * @param {unknown} error
 * @param {http.OutgoingHttpHeaders} [headers]
 */
function fail(response, error, headers) {
    const { method, url = '' } = response.req;
    // A query may hold secrets.
    report('%s %s failed:', method, url.split('?')[0], error);
    refuse(response, 502, headers, `code: ${response.req.headers['x-request-id'] ?? ''}\n`);
}

module.exports = { EntryError, FRAMING, IDLE_TIMEOUT_MS, delayExit, fail, importEntry, refuse, report, serve };
