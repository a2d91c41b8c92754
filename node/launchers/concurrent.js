// Lets activations share a container and keep their own logs and `__OW_` variables. Each write to stdout and stderr is tagged
// with the activation that made it, and `logs/frames.rs` is the decoder. `launcher.js` requires this file only for such containers.
const { AsyncLocalStorage } = require('async_hooks');

const MARKER = '\x1ewhisp:';
// With its header, a frame fits in one atomic pipe write.
const MAX_PAYLOAD = 4000;

const PREFIX = '__OW_';

/** @typedef {{ activation_id?: string } & Record<string, unknown>} Request the body of `/run` */

/** @type {AsyncLocalStorage<Request>} */
const currentRequest = new AsyncLocalStorage();

/**
 * Wraps `run`, so that all output that it causes, also in later callbacks, is tagged with the request's activation.
 *
 * @template {Request} Message
 * @template {unknown[]} Rest
 * @template Result
 * @param {(message: Message, ...rest: Rest) => Result} run
 * @returns {(message: Message, ...rest: Rest) => Result}
 */
function withTaggedOutput(run) {
    tagWrites(process.stdout);
    tagWrites(process.stderr);
    return (message, ...rest) => currentRequest.run(message, () => run(message, ...rest));
}

/**
 * A view of `env` in which each activation finds its own key, ID and deadline. A process has only one environment, which
 * holds those of the newest activation.
 *
 * @param {NodeJS.ProcessEnv} env
 * @returns {NodeJS.ProcessEnv}
 */
function withOwnVariables(env) {
    return new Proxy(env, {
        get(_, name) {
            const own = locate(name);
            return own ? own.request[own.member] : Reflect.get(env, name);
        },
        set(_, name, value) {
            const own = locate(name);
            if (!own) return Reflect.set(env, name, value);
            own.request[own.member] = String(value);
            return true;
        },
    });
}

/**
 * @param {string | symbol} name of a variable
 * @returns {{ request: Request, member: string } | undefined} the running activation's request and its member, if they supply the variable
 */
function locate(name) {
    if (typeof name !== 'string' || !name.startsWith(PREFIX)) return undefined;
    const [request, member] = [currentRequest.getStore(), name.slice(PREFIX.length).toLowerCase()];
    return typeof request?.[member] === 'string' ? { request, member } : undefined;
}

/** @typedef {(error?: Error) => void} Callback */

/** @param {NodeJS.WriteStream} stream */
function tagWrites(stream) {
    const write = stream.write.bind(stream);
    /**
     * @param {string | Uint8Array} chunk
     * @param {BufferEncoding | Callback} [encoding]
     * @param {Callback} [callback]
     * @returns {boolean}
     */
    stream.write = (chunk, encoding, callback) => {
        if (typeof encoding === 'function') [encoding, callback] = [undefined, encoding];
        const id = currentRequest.getStore()?.activation_id;
        const bytes = typeof chunk === 'string' ? Buffer.from(chunk, encoding) : chunk;
        // Node.js reports a chunk of the wrong type.
        if (id === undefined || !(bytes instanceof Uint8Array)) return write(chunk, encoding, callback);
        let start = 0;
        for (; bytes.length - start > MAX_PAYLOAD; start += MAX_PAYLOAD) {
            write(frame(id, bytes.subarray(start, start + MAX_PAYLOAD)));
        }
        return write(frame(id, bytes.subarray(start)), callback);
    };
}

/**
 * @param {string} id
 * @param {Uint8Array} payload
 * @returns {Buffer}
 */
function frame(id, payload) {
    return Buffer.concat([Buffer.from(MARKER + id + payload.length.toString(16).padStart(4, '0')), payload]);
}

module.exports = { withTaggedOutput, withOwnVariables };
