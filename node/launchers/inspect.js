// Debugger support for `whisp dev --inspect`. `launcher.js` requires this file only on a node that allows inspection,
// and only for the action that carries the init parameter `__WHISP_INSPECT`, the path of its source.
const fs = require('fs');
const inspector = require('inspector');
const path = require('path');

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

/**
 * Gives the files of an upload with a layout the addresses that they have on the developer's machine.
 *
 * @param {string} root the upload's directory
 * @param {string} source the function's file or folder on that machine
 * @returns {void}
 */
function mapSources(root, source) {
    const file = path.join(root, '.whisp-function.json');
    if (!fs.existsSync(file)) return;
    const { entry, folder } = JSON.parse(fs.readFileSync(file, 'utf8'));
    const top = path.resolve(source, path.relative(folder ?? entry, '.'));
    const [from, to] = [fs.realpathSync(root), top].map((directory) => sourceUrl(`${directory}/`));
    // A single file may have been uploaded with another extension.
    const renamed = folder === undefined ? [new URL(entry.replace(/\.js$/, '.mjs'), from).href, sourceUrl(source)] : [];
    const comment = (/** @type {string} */ url, [before, after, own, original] = [from, to, ...renamed]) =>
        (url.startsWith(before) && !url.includes('/node_modules/') ? `\n//# sourceURL=${url === own ? original : url.replace(before, after)}` : '');
    const modules = /** @type {any} */ (require('module'));
    const compile = modules.prototype._compile;
    modules.prototype._compile = function withUrl(/** @type {string} */ code, /** @type {string} */ name, /** @type {unknown[]} */ ...rest) {
        return compile.call(this, code + comment(sourceUrl(name)), name, ...rest);
    };
    const hooks = `export async function load(url, context, next) {
        const loaded = await next(url, context);
        const comment = (${comment})(url, ${JSON.stringify([from, to, ...renamed])});
        return loaded.format === 'module' ? { ...loaded, source: loaded.source + comment } : loaded;
    }`;
    modules.register?.(`data:text/javascript,${encodeURIComponent(hooks)}`);
}

module.exports = { wrap, sourceUrl, mapSources };
