// Finds the user's file and line for an error during `/init`. `launcher.js` requires this file only after a failure.
const vm = require('vm');

// What Node.js puts before the stack of a syntax error: `FILE:LINE`, that line's text, and carets below the mistake.
const EXCERPT = /^(.+):(\d+)\n(.*)\n(?:([ \t]*)(\^*)\n)?\n?(?=SyntaxError)/;
const LINE_END = /\r\n|[\n\r\u2028\u2029]/;

/** @typedef {{ name: string, code: string }} Source a single file, as its author knows it */

/**
 * Compiles a script that `eval` has refused once more, because the errors of `eval` have no location.
 *
 * @param {Source} source
 * @returns {Error | undefined} `undefined` if the mistake is not in the script
 */
function findSyntaxError(source) {
    const options = { filename: source.name };
    let error = thrownBy(() => vm.compileFunction(source.code, [], options));
    if (/\bawait\b/.test(EXCERPT.exec(error?.stack ?? '')?.[3] ?? '')) {
        error = thrownBy(() => new vm.Script(`(async () => {\n${source.code}\n})`, { ...options, lineOffset: -1 }));
    }
    return error && locate(error, source.name, source);
}

/**
 * Makes the location of a syntax error the first frame of its stack.
 *
 * @template T
 * @param {T} error
 * @param {string} [loadedAs] the name under which `source` was compiled, with some lines appended
 * @param {Source} [source]
 * @returns {T}
 */
function locate(error, loadedAs, source) {
    if (!(error instanceof SyntaxError)) return error;
    const original = error.stack;
    // Node.js reveals the location in an ES module only when the error passes through a script.
    thrownBy(() => vm.runInNewContext('throw error', { error }, { filename: __filename }));
    const [excerpt, file, line, , indentation, carets] = EXCERPT.exec(error.stack ?? '') ?? [];
    if (excerpt === undefined || file === __filename) {
        error.stack = original;
        return error;
    }
    const frames = String(error.stack).slice(excerpt.length).split('\n').filter(isFrame);
    let position = carets ? `${line}:${indentation.length + 1}` : line;
    const own = file === loadedAs ? source : undefined;
    const lastLine = own?.code.trimEnd().split(LINE_END).length ?? Infinity;
    if (Number(line) > lastLine) {
        error.message = 'Unexpected end of input';
        position = String(lastLine);
    }
    error.stack = [`SyntaxError: ${error.message}`, `    at ${own?.name ?? file}:${position}`, ...frames].join('\n');
    return error;
}

/**
 * @param {string} stack
 * @returns {string} `stack` without the frames of Node.js and of the launcher
 */
function userStack(stack) {
    const isForeign = (/** @type {string} */ line) => /[ (]node:/.test(line) || line.includes(`${__dirname}/`);
    return stack.split('\n').filter((line) => !(isFrame(line) && isForeign(line))).join('\n');
}

/** @param {string} line */
function isFrame(line) {
    return line.startsWith('    at ');
}

/**
 * @param {() => unknown} work
 * @returns {Error | undefined}
 */
function thrownBy(work) {
    try {
        work();
        return undefined;
    } catch (error) {
        return /** @type {Error} */ (error);
    }
}

module.exports = { findSyntaxError, locate, userStack };
