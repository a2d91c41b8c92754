// Tags each write to stdout and stderr with the activation that made it, so that activations can share a container and
// keep their own logs. `launcher.js` requires this file only for such containers; `logs/frames.rs` is the decoder.
const { AsyncLocalStorage } = require('async_hooks');

const MARKER = '\x1ewhisp:';
// With its header, a frame fits in one atomic pipe write.
const MAX_PAYLOAD = 4000;

/** @type {AsyncLocalStorage<string | undefined>} */
const activationId = new AsyncLocalStorage();

/**
 * Wraps `run`, so that all output that it causes, also in later callbacks, is tagged with the request's activation.
 *
 * @template {{ activation_id?: string }} Message
 * @template {unknown[]} Rest
 * @template Result
 * @param {(message: Message, ...rest: Rest) => Result} run
 * @returns {(message: Message, ...rest: Rest) => Result}
 */
function withTaggedOutput(run) {
    tagWrites(process.stdout);
    tagWrites(process.stderr);
    return (message, ...rest) => activationId.run(message.activation_id, () => run(message, ...rest));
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
        const id = activationId.getStore();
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

module.exports = { withTaggedOutput };
