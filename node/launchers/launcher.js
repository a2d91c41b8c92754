// Runs one Node.js action: the OpenWhisk action-proxy contract over the socket that is inherited as descriptor 3.
//
// Usage: node launcher.js WHISP [listen]       WHISP: the program whose `unpack` extracts archives
//                                              listen: the socket is no connection but takes them, for runs that overlap
//
// Behaviour and texts follow apache/openwhisk-runtime-nodejs (`service.js`, `runner.js`). What is kept here before user
// code loads cannot be replaced by it.
require('./v8-flags.js').setFlags('--no-expose-gc');

const fs = require('fs');
const net = require('net');
const path = require('path');
const Module = require('module');

const { writeSync } = fs;
const { env } = process;
const { parse, stringify } = JSON;
const { byteLength } = Buffer;
const { defineProperty } = Object;
const report = console.error;

const LONGEST_BODY = 48 << 20;
const MAX_REUSED_BODY = 2 << 20;
const SHORT_ANSWER = 32 << 10;
const SOCKET = 3;
// An ordinary, an empty and a split zip.
const ZIP_MAGIC = ['504b0304', '504b0506', '504b0708'];

const STOCK = env.__WHISP_STOCK ? env.__WHISP_STOCK.split(',') : [];
const LIBRARIES = env.__WHISP_LIBRARIES ?? '';
// Read before `/init` sets the action's own variables, so that only the node decides.
const MAY_INSPECT = env.__WHISP_MAY_INSPECT === 'true';

const unpacker = process.argv[2];
const listens = process.argv[3] === 'listen';
const allowConcurrent = String(env.__OW_ALLOW_CONCURRENT).toLowerCase() === 'true';

let status = 'ready';
let handler;
// What `/run` brings reaches the environment once somebody has looked there: to set it takes a fifth of the time of a call.
let environmentSeen = false;
let latest;
// What was set last. Most of it stays the same; an action that overwrites one of these variables itself keeps its own value
// until `/run` brings another.
const context = { __proto__: null };

class Refusal {
    constructor(code, error) {
        this.code = code;
        this.error = error;
    }
}

function refuse(code, error) {
    report('Internal system error:', error);
    return new Refusal(code, error);
}

// ---- /init ------------------------------------------------------------------------------------------------------

async function init(message) {
    if (handler !== undefined) return refuse(403, 'Cannot initialize the action more than once.');
    if (status !== 'ready') return refuse(403, `System not ready, status is ${status}.`);
    const { main, code, binary, env: variables } = message.value || {};
    const prepared = message.prepared?.directory;
    if (typeof main !== 'string' || typeof code !== 'string' || !main || !(code || prepared)) {
        return new Refusal(403, 'Missing main/no code to execute.');
    }
    status = 'starting';
    try {
        setInitEnvironment(variables);
        if (binary && !prepared) await unpackArchive(code);
        const inspect = MAY_INSPECT && env.__WHISP_INSPECT ? require('./inspect.js') : undefined;
        const loaded = await (binary ? loadDirectory(prepared || process.cwd(), main) : loadText(code, main, inspect));
        if (typeof loaded !== 'function') throw `Action entrypoint '${main}' is not a function.`;
        handler = inspect ? inspect.wrap(loaded, env.__WHISP_INSPECT_SECRET) : loaded;
        status = 'ready';
        return { OK: true };
    } catch (error) {
        status = 'stopped';
        explainMissingLibrary(error);
        const { locate, userStack } = require('./init-errors.js');
        report('Error during initialization:', locate(error));
        await flushOutput();
        const text = error && error.stack ? userStack(String(error.stack)) : error;
        return new Refusal(502, `Initialization has failed due to: ${text}`);
    }
}

function setInitEnvironment(variables) {
    if (!variables || typeof variables !== 'object') return;
    for (const [name, value] of Object.entries(variables)) {
        if (value && typeof value === 'object') env[name] = stringify(value);
        else env[name] = value ? value.toString() : '';
    }
}

// A single file is evaluated as text. Its entry is looked up as a symbol of its own top level (or a global one) first,
// then among its exports. `inspect` is `inspect.js` if the action is being debugged.
function loadText(source, main, inspect) {
    const code = source.replace(/^\uFEFF?#!/, '//');
    const file = path.join(process.cwd(), 'index.js');
    // It has no parent, but is not `require.main` either, so code under `if (require.main === module)` does not run.
    const module = new Module(file);
    Object.assign(module, { id: '.', filename: file, paths: Module._nodeModulePaths(process.cwd()) });
    // Unlike one from `createRequire`, the module's own `require` follows `module.paths` and fills `module.children`.
    const ownRequire = module._compile('return require', file);
    // The names that OpenWhisk's `eval` leaves in scope. The code has a function of its own, so it may declare them too.
    const scope = { require: ownRequire, module, exports: module.exports, fs, path };
    const parameters = [...Object.keys(scope), '__filename', '__dirname'];
    const name = env.__WHISP_SOURCE?.endsWith('js') ? env.__WHISP_SOURCE : 'index.js';
    // V8 ignores a source URL that contains a space or a quote. A regular expression would delay the cold start.
    const url = (inspect?.sourceUrl(env.__WHISP_INSPECT) ?? encodeURI(name)).replaceAll("'", '%27');
    const urlComment = `\n//# sourceURL=${url}`;
    // The header of `new Function` would shift every line number by two.
    const toFunction = (body) => (0, eval)(`(function (${parameters.join(', ')}) { ${body}\n})${urlComment}`);
    const compile = (keyword) => toFunction(`return (${keyword} () { ${code}
;try {
    return ${toSymbol(main, '')};
} catch (e) {
    if (e.name === 'ReferenceError') return module.exports.${main} || exports.${main};
    throw e;
}})`);
    let evaluate;
    try {
        evaluate = compile('function');
    } catch {
        try {
            // A script with top-level await.
            evaluate = compile('async function');
        } catch (error) {
            const { MODULE_SYNTAX, importText } = require('./es-modules.js');
            if (!MODULE_SYNTAX.test(error.message)) throw require('./init-errors.js').findSyntaxError({ name, code }) ?? error;
            const imported = importText({ name, code }, toSymbol(main, '"use strict";'), urlComment);
            return imported.then(({ declared, exported }) => declared ?? findExport(exported, main));
        }
    }
    const entry = evaluate(...Object.values(scope), file, process.cwd())();
    module.loaded = true;
    return entry;
}

// A reserved word, such as `default` or `delete`, can only name an export, so an undeclared symbol stands in for it.
function toSymbol(main, directive) {
    try {
        if (main !== 'main') new Function(`${directive} return ${main};`);
        return main;
    } catch {
        return '__whispUndeclared';
    }
}

async function unpackArchive(code) {
    const archive = Buffer.from(code, 'base64');
    const magic = archive.toString('hex', 0, 4);
    if (ZIP_MAGIC.includes(magic)) await unpack(archive, 'zip', 'Zip');
    else if (magic.startsWith('1f8b08')) await unpack(archive, 'tar.gz', 'Tar GZ');
    else throw 'There was an error uncompressing the action archive. The file type is unsupported';
}

async function loadDirectory(root, main) {
    // `fn`, `module.fn` or `module.a.b`.
    const parts = main.match(/^([^.]+)$|^([^.]+)\.(.+)$/);
    if (!parts) throw 'Name of main function is not valid.';
    const [, simple, index, inModule] = parts;
    const entry = simple || inModule;
    const folder = findDirectory(root, index);
    if (index === undefined && !hasEntry(folder, index)) {
        throw 'Zipped actions must contain either package.json or index.js at the root.';
    }
    process.chdir(folder);
    env.PWD = folder;
    const manifest = readManifest();
    await installDependencies(manifest);

    const load = Module.createRequire(path.join(folder, 'index.js'));
    let file;
    try {
        // The slash keeps a file beside the directory from being taken for it.
        file = load.resolve(index === undefined ? `${folder}/` : path.join(folder, index));
    } catch (error) {
        file = require('./es-modules.js').findFile(index, manifest.exports);
        if (file === undefined) throw error;
    }
    const isModule = file.endsWith('.mjs') || (manifest.type === 'module' && file.endsWith('.js'));
    if (!isModule) {
        try {
            return findExport(load(file), entry);
        } catch (error) {
            // A nested `package.json` or the syntax made it a module, which this Node.js cannot `require`.
            if (error?.code !== 'ERR_REQUIRE_ESM' && error?.code !== 'ERR_REQUIRE_ASYNC_MODULE') throw error;
        }
    }
    return findExport(await require('./es-modules.js').importFile(file), entry);
}

// Looks among the named exports, then in the default export, which is also where `import` puts CommonJS exports.
function findExport(exported, entry) {
    const lookUp = (object) => entry.split('.').reduce((found, name) => found?.[name], object);
    return lookUp(exported) ?? lookUp(exported?.default);
}

// `root`, or its only subdirectory if the archive was made from a folder instead of the folder's files.
function findDirectory(root, index) {
    if (hasEntry(root, index)) return root;
    const folders = fs.readdirSync(root, { withFileTypes: true })
        .filter((entry) => entry.isDirectory() && entry.name !== '__MACOSX' && !entry.name.startsWith('.'));
    const only = folders.length === 1 ? path.join(root, folders[0].name) : root;
    return hasEntry(only, index) ? only : root;
}

function hasEntry(folder, index) {
    const inDirectory = ['index.js', 'package.json', 'index.mjs', 'index.cjs'];
    const names = index === undefined
        ? inDirectory
        : [...['.js', '.mjs', '.cjs', '.node', ''].map((suffix) => index + suffix), ...inDirectory.map((name) => `${index}/${name}`)];
    return names.some((name) => {
        const file = path.join(folder, name);
        return fs.existsSync(file) && fs.statSync(file).isFile();
    });
}

function readManifest() {
    if (!fs.existsSync('package.json')) return {};
    try {
        return parse(fs.readFileSync('package.json', 'utf8').replace(/^\uFEFF/, '')) ?? {};
    } catch {
        return {}; // Node.js reports this with the file's name when it resolves the entry.
    }
}

// Adds the remedy to `error` if it is the failed import of a stock library. Returns whether it did.
function explainMissingLibrary(error) {
    if (error?.code !== 'MODULE_NOT_FOUND' && error?.code !== 'ERR_MODULE_NOT_FOUND') return false;
    const name = /^Cannot find (?:module|package) '((?:@[^/']+\/)?[^/']+)/.exec(error.message)?.[1];
    if (!STOCK.includes(name) || fs.existsSync(path.join(LIBRARIES, name))) return false;
    const remedy = `The stock library '${name}' is not installed: run \`whisp runtimes install\` on the node.`;
    const { message, stack } = error;
    // An action may keep the error and throw it again.
    if (message.includes(remedy)) return true;
    error.message = `${message}\n${remedy}`;
    error.stack = String(stack).replace(message, () => error.message);
    return true;
}

// Extraction is the node's own code, for all runtimes; it refuses what would leave the folder.
async function unpack(archive, format, shown) {
    const { spawn } = require('child_process');
    await new Promise((resolve, reject) => {
        const child = spawn(unpacker, ['unpack', format, process.cwd()], { env, stdio: ['pipe', 'ignore', 'inherit'] });
        const failed = () => reject(`There was an error uncompressing the action ${shown} archive.`);
        child.on('error', failed);
        child.on('exit', (code) => (code === 0 ? resolve() : failed()));
        child.stdin.on('error', () => {}); // told by its exit code
        child.stdin.end(archive);
    });
}

async function installDependencies({ dependencies }) {
    if (env.OW_ENABLE_INIT_INSTALL !== 'true' || fs.existsSync('node_modules')) return;
    if (!dependencies || Object.keys(dependencies).length === 0) return;
    const { exec } = require('child_process');
    await new Promise((resolve, reject) => {
        exec('npm install', { env }, (error, _, stderr) => (error ? reject(stderr.trim()) : resolve()));
    });
}

// ---- /run -------------------------------------------------------------------------------------------------------

async function run(message, connection) {
    if (handler === undefined) return refuse(403, 'System not initialized.');
    if (status !== 'ready') return refuse(403, `System not ready, status is ${status}.`);
    let args = message.value;
    if (args === null || args === undefined) args = {};
    if (typeof args !== 'object') {
        return refuse(403, `Internal system error: the argument must be a dictionary but has type '${typeof args}'.`);
    }
    if (!allowConcurrent) status = 'running';
    message.value = undefined;
    latest = message;
    if (environmentSeen) setContext();

    let pending;
    try {
        pending = handler(args);
    } catch (error) {
        explainMissingLibrary(error);
        report(error);
        // Other activations may be on their way to this container.
        if (!allowConcurrent) status = 'stopped';
        await flushOutput();
        return new Refusal(502, `An error has occurred: ${error}`);
    }
    let result;
    try {
        result = toWebResult(await pending);
        if (result === undefined) result = {};
        else if (isStream(result?.body)) result = await stream(result, connection);
    } catch (error) {
        if (explainMissingLibrary(error)) report(error.message);
        // A rejection is an answer of the application.
        result = { error: error ? serializeError(error) : {} };
    }
    let answer = new Refusal(502, 'The action did not return a dictionary.');
    if (typeof result !== 'object') {
        report(`Result must be of type object but has type "${typeof result}":`, result);
    } else {
        try {
            answer = stringify(result);
            // `toJSON` may leave nothing.
            if (answer === undefined) answer = '{}';
        } catch (error) {
            report(error);
            answer = new Refusal(500, 'Internal error.');
        }
    }
    if (!allowConcurrent && status === 'running') status = 'ready';
    await flushOutput();
    return answer;
}

// Without `web-strict`, bytes are serialized as under OpenWhisk. `instanceof Response` would load all of `fetch`.
function toWebResult(result) {
    if (result?.[Symbol.toStringTag] === 'Response') return require('./responses.js').toResult(result);
    const isBytes = ArrayBuffer.isView(result?.body) || result?.body instanceof ArrayBuffer;
    return isBytes && env.__WHISP_WEB_STRICT ? require('./responses.js').streamBytes(result) : result;
}

function isStream(body) {
    if (typeof body !== 'object' || body === null) return false;
    return typeof body[Symbol.asyncIterator] === 'function' || body[Symbol.toStringTag] === 'Generator';
}

// Sends the result ahead of its body, then the body. What `run` answers afterwards ends the stream.
async function stream({ body, ...head }, connection) {
    const { ResponseStream } = require('./streams.js');
    connection.stream = new ResponseStream(connection.socket, stringify(head));
    await connection.stream.send(body);
    return {};
}

function setContext() {
    for (const key in latest) {
        const value = latest[key];
        if (typeof value !== 'string' || context[key] === value) continue;
        context[key] = value;
        env['__OW_' + key.toUpperCase()] = value;
    }
}

// From the first look on the environment is as Node.js has it, since who looks may keep it.
function showEnvironment() {
    environmentSeen = true;
    setContext();
    defineProperty(process, 'env', { value: env, writable: true, enumerable: true, configurable: true });
}

// As the package `serialize-error` does: an error's name, message and stack besides its own fields, without cycles.
function serializeError(error, above = []) {
    if (typeof error === 'function') return `[Function: ${error.name || 'anonymous'}]`;
    if (typeof error !== 'object' || error === null) return error;
    if (typeof error.toJSON === 'function') return error.toJSON();
    const seen = [...above, error];
    const serialized = Array.isArray(error) ? [] : {};
    const add = (key, value) => {
        if (typeof value === 'function') return;
        if (typeof value !== 'object' || value === null) serialized[key] = value;
        else if (Buffer.isBuffer(value)) serialized[key] = '[object Buffer]';
        else if (typeof value.pipe === 'function') serialized[key] = '[object Stream]';
        else serialized[key] = seen.includes(value) ? '[Circular]' : serializeError(value, seen);
    };
    for (const [key, value] of Object.entries(error)) add(key, value);
    for (const key of ['name', 'message', 'stack', 'code', 'cause']) {
        if (error[key] !== undefined && error[key] !== null) add(key, error[key]);
    }
    return serialized;
}

// ---- logs -------------------------------------------------------------------------------------------------------

// Called before each response, so that the node finds all of the activation's output in the pipes and needs no sentinel.
// Returns a promise if output is still queued.
function flushOutput() {
    // Concurrent activations tag their output instead.
    if (listens) return undefined;
    const { stdout, stderr } = process;
    if (stdout.writableLength === 0 && stderr.writableLength === 0) return undefined;
    const queued = [stdout, stderr].filter((output) => output.writableLength > 0);
    return Promise.all(queued.map((output) => new Promise((resolve) => output.write('', resolve))));
}

// ---- the connection ---------------------------------------------------------------------------------------------

// HTTP/1.1 by hand, for one peer that sends a Content-Length and waits for each answer: `http.createServer` takes half
// as long again for a warm call.

// Captures the target of a POST and the Content-Length. A cancellation that crossed the end of its stream leaves an
// empty line before the request.
const HEAD = /^\s*(?:POST (\S+))?(?:.*?\r\ncontent-length: *(\d+))?/is;

const routes = { __proto__: null, '/init': init, '/run': run };

// The buffer of an earlier `/run` body. A new one would take a page fault for every 4 KiB.
let spareBody;

function allocateBody(length) {
    const spare = spareBody;
    spareBody = undefined;
    return spare !== undefined && spare.length >= length ? spare : Buffer.allocUnsafe(length);
}

// Takes what arrives on `socket` and answers through `send`; returns who takes it.
function attach(socket, send) {
    const connection = { socket, send, stream: undefined };
    socket.on('close', () => connection.stream?.cancel());
    // The start of a head that arrives in parts.
    let partialHead = '';
    // The latest request. Once `length` bytes of its body have arrived, what follows is the next head.
    let route;
    let length = 0;
    let arrived = 0;
    let body;

    // Takes the first `size` bytes of `buffer`, which the caller may then reuse.
    return function receive(buffer, size) {
        if (connection.stream !== undefined) return connection.stream.cancel();
        let start = 0;
        if (arrived >= length) {
            const text = partialHead + buffer.latin1Slice(0, size);
            const end = text.indexOf('\r\n\r\n');
            if (end < 0) {
                partialHead = text;
                return;
            }
            start = end + 4 - partialHead.length;
            partialHead = '';
            const head = HEAD.exec(text.slice(0, end));
            route = routes[head[1]];
            length = +(head[2] ?? 0);
            if (size - start >= length) {
                // Most requests arrive in one read and are decoded in place.
                arrived = length;
                return serve(route, buffer.utf8Slice(start, size), connection);
            }
            arrived = 0;
            // A body that is too long is read to its end, but not kept.
            body = length > LONGEST_BODY ? undefined : allocateBody(length);
        }
        if (body !== undefined) buffer.copy(body, arrived, start, size);
        arrived += size - start;
        if (arrived < length) return;
        const text = body?.utf8Slice(0, length);
        if (route === routes['/run'] && length <= MAX_REUSED_BODY) spareBody = body;
        body = undefined;
        serve(route, text, connection);
    };
}

function serve(route, body, connection) {
    let work;
    try {
        if (!route || body === undefined) throw new SyntaxError('no such request');
        const message = body.length === 0 ? {} : parse(body);
        if (typeof message !== 'object' || message === null) throw new SyntaxError('neither object nor array');
        work = route(message, connection);
    } catch {
        return answer(new Refusal(500, 'Bad request.'), connection);
    }
    work.then((result) => answer(result, connection));
}

function answer(result, connection) {
    const failed = result instanceof Refusal;
    const body = failed ? stringify({ error: result.error }) : typeof result === 'string' ? result : stringify(result);
    if (connection.stream !== undefined) {
        connection.stream.end(body);
        connection.stream = undefined;
        return;
    }
    const code = failed ? result.code : 200;
    if (body.length <= SHORT_ANSWER) {
        const length = byteLength(body);
        const head = responseHead(code, length);
        return connection.send(head + body, head.length + length);
    }
    // Joining a long body to its head would copy it and measure it again.
    const bytes = Buffer.from(body);
    const { socket } = connection;
    socket.cork();
    socket.write(responseHead(code, bytes.length));
    socket.write(bytes);
    socket.uncork();
}

function responseHead(code, length) {
    return `HTTP/1.1 ${code} X\r\nContent-Type: application/json\r\nContent-Length: ${length}\r\n\r\n`;
}

// As under OpenWhisk, the script is the runtime's and has no arguments.
process.argv.length = 2;
// Node.js queues what a pipe does not take at once, and a timeout, a busy loop or `process.exit` would lose the queue.
for (const output of [process.stdout, process.stderr]) output._handle?.setBlocking?.(true);
// The state client reads its variables here, which does not count as a look at the environment.
defineProperty(process, Symbol.for('whisp.env'), { value: env });
defineProperty(process, 'env', {
    get() {
        showEnvironment();
        return env;
    },
    set(value) {
        showEnvironment();
        process.env = value;
    },
    enumerable: true,
    configurable: true,
});
if (listens) listen();
else converse();

// Sends a short answer in one call, past the stream, which gets only what the socket does not take at once.
function sendDirectly(socket, descriptor, text, length) {
    let rest = text;
    try {
        const sent = writeSync(descriptor, text);
        if (sent === length) return;
        rest = Buffer.from(text).subarray(sent);
    } catch (error) {
        if (error.code !== 'EAGAIN') return socket.destroy(error);
    }
    socket.write(rest);
}

// The one connection there is.
function converse() {
    // Requests arrive in one reused buffer, without a stream's bookkeeping.
    const arrivals = Buffer.allocUnsafeSlow(64 << 10);
    const onread = {
        buffer: arrivals,
        callback(length) {
            receive(arrivals, length);
            return true;
        },
    };
    const socket = new net.Socket({ fd: SOCKET, readable: true, writable: true, onread });
    const receive = attach(socket, (text, length) => sendDirectly(socket, SOCKET, text, length));
    socket.resume();
    socket.on('error', () => process.exit(1));
    // The node is gone, and with it all who could ask.
    socket.on('close', () => process.exit(0));
}

// A connection for each run that is under way.
function listen() {
    routes['/run'] = require('./concurrent.js').withTaggedOutput(routes['/run']);
    let lifeline;
    const server = net.createServer((socket) => {
        // Whoever asked has given up; it may be the action's doing that nothing was answered.
        socket.on('error', () => socket.destroy());
        if (lifeline === undefined) {
            // The first asks nothing: it ends with the node.
            lifeline = socket;
            socket.on('close', () => process.exit(0));
            socket.resume();
            return;
        }
        const receive = attach(socket, (text, length) => {
            if (!socket.destroyed) sendDirectly(socket, socket._handle.fd, text, length);
        });
        socket.on('data', (piece) => receive(piece, piece.length));
    });
    server.on('error', () => process.exit(1));
    server.listen({ fd: SOCKET });
}
