// Debugger support for `whisp dev --inspect`. `launcher.js` requires this file only on a node that allows inspection,
// and only for the action that carries the init parameter `__WHISP_INSPECT`, the path of its source.
const inspector = require('inspector');

// `whisp dev` invokes the action with this argument, so that a debugger can attach before the first real activation.
// Its value is a secret, because the answer lets whoever reads it run code and anybody can call a web action.
const OPEN_ARGUMENT = '__whisp_open_inspector';

// `container.rs` discards a container that logs this line, so that later activations reach the one with the debugger.
const NO_DEBUGGER = 'whisp: this activation ran in a container without the debugger';

/**
 * Wraps an action's entry function, which is not called for a request to open the inspector.
 *
 * @param {(args: Record<string, unknown>) => unknown} handler
 * @param {string | undefined} secret
 * @returns {(args: Record<string, unknown>) => unknown}
 */
function wrap(handler, secret) {
    return (args) => {
        if (secret && args[OPEN_ARGUMENT] === secret) {
            if (inspector.url() === undefined) inspector.open(0, '127.0.0.1');
            return { [OPEN_ARGUMENT]: inspector.url() };
        }
        if (inspector.url() === undefined) console.error(NO_DEBUGGER);
        return handler(args);
    };
}

/**
 * @param {string} file the action's source on the developer's machine
 * @returns {string}
 */
function sourceUrl(file) {
    return require('url').pathToFileURL(file).href;
}

module.exports = { wrap, sourceUrl };
