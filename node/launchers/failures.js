// Describes what an action has thrown, or returned in place of JSON. `launcher.js` requires this file only after a failure.
const { inspect } = require('util');
const { userStack } = require('./init-errors.js');

// The node masks a cause (`error_mask.rs`).
const MAX_MESSAGE = 300;
// A longer line belongs to a message, and would make the patterns slow.
const MAX_FRAME = 1000;
const MAX_NESTED = 8;
const FIRST_LINE = /(?<=[ (])([^ (]+):1:(\d+)(?=\)?$)/;
const PLACE = /^ {4}at (?:.*\()?(?:async )?(?:file:\/\/)?(.+?:\d+:\d+)\)?$/;

/** @typedef {{ url: string, length: number }} Wrapper the text that precedes the first line of a single file */

/** @type {WeakSet<Error>} */
const corrected = new WeakSet();

/**
 * @param {unknown} thrown
 * @returns {unknown[]} `thrown`, followed by its nested causes
 */
function chainOf(thrown) {
    const chain = [thrown];
    for (const link of chain) {
        if (!isError(link)) continue;
        const { cause, errors } = /** @type {Error & { errors?: unknown }} */ (link);
        const nested = [cause, ...(Array.isArray(errors) ? errors.slice(0, MAX_NESTED) : [])];
        for (const next of nested) {
            if (next !== undefined && next !== null && !chain.includes(next) && chain.length <= MAX_NESTED) chain.push(next);
        }
    }
    return chain;
}

/**
 * @param {unknown} value
 * @returns {value is Error} also for an error from another context
 */
function isError(value) {
    return typeof (/** @type {Error | undefined} */ (value)?.stack) === 'string';
}

/**
 * Removes the launcher's frames and the columns of its wrapper from the stacks of `thrown` and of its causes.
 *
 * @param {unknown} thrown
 * @param {Wrapper | undefined} wrapper
 */
function correctStacks(thrown, wrapper) {
    for (const error of chainOf(thrown).filter(isError)) {
        if (corrected.has(error)) continue;
        corrected.add(error);
        const lines = String(error.stack).split('\n');
        const own = lines.filter((line) => !(line.startsWith('    at ') && line.includes(`${__dirname}/`)));
        /** @type {(place: string, file: string, column: string) => string} */
        const shift = (place, file, column) => (file === wrapper?.url ? `${file}:1:${Number(column) - wrapper.length}` : place);
        // This fails quietly for a frozen error.
        Reflect.set(error, 'stack', own.map((line) => (isFrame(line) ? line.replace(FIRST_LINE, shift) : line)).join('\n'));
    }
}

/** @param {string} line */
function isFrame(line) {
    return line.startsWith('    at ') && line.length <= MAX_FRAME;
}

/** @param {string} message */
function shorten(message) {
    return message.length <= MAX_MESSAGE ? message : `${message.slice(0, MAX_MESSAGE).replace(/[\ud800-\udbff]$/, '')}…`;
}

/**
 * @param {unknown} thrown
 * @returns {string} such as `TypeError: fetch failed (index.js:3:9); caused by Error: connect ECONNREFUSED`
 */
function causeOf(thrown) {
    const prefix = isError(thrown) ? '' : 'Rejected with: ';
    return prefix + chainOf(thrown).map((link) => summarize(link, shorten)).join('; caused by ');
}

/**
 * @param {unknown} thrown
 * @param {(message: string) => string} limit only in a cause does the node recognize a secret that has been cut
 */
function summarize(thrown, limit = (message) => message) {
    if (!isError(thrown)) {
        const { message, error } = Object(thrown);
        const text = [thrown, message, error].find((value) => typeof value === 'string');
        return limit(text ?? inspect(thrown, { breakLength: Infinity, compact: true }));
    }
    // A subclass keeps the name of its base unless it sets one.
    const type = (thrown.name === 'Error' && thrown.constructor?.name) || thrown.name;
    const places = userStack(String(thrown.stack)).split('\n').filter(isFrame).flatMap((line) => PLACE.exec(line)?.[1] ?? []);
    const place = places.find((found) => !found.includes('/node_modules/')) ?? places[0];
    const where = place === undefined ? '' : ` (${place.replace(`${process.env.PWD}/`, '')})`;
    return `${type}: ${limit(String(thrown.message))}${where}`;
}

/**
 * Unlike `console.error`, this omits an error's other fields, in which HTTP clients keep whole requests.
 *
 * @param {unknown} thrown
 * @returns {string} the stacks of `thrown` and of its causes
 */
function traceOf(thrown) {
    if (!isError(thrown)) return `Rejected with: ${summarize(thrown)}`;
    return chainOf(thrown).map((link) => (isError(link) ? link.stack : summarize(link))).join('\nCaused by: ');
}

/**
 * @param {unknown} result
 * @param {unknown} error what `JSON.stringify` has thrown for it
 * @returns {string} the error for the caller
 */
function explainUnserializable(result, error) {
    let found;
    try {
        found = findUnserializable(result, 'result', []);
    } catch {
        // A getter or `toJSON` has thrown `error`, or the result is nested too deeply.
    }
    return `The result cannot be sent as JSON: ${found ?? summarize(error)}.`;
}

/**
 * @param {any} original
 * @param {string} path
 * @param {unknown[]} ancestors
 * @returns {string | undefined}
 */
function findUnserializable(original, path, ancestors) {
    const value = typeof original?.toJSON === 'function' ? original.toJSON() : original;
    if (typeof value === 'bigint') return `${path} is a BigInt`;
    if (typeof value !== 'object' || value === null) return undefined;
    if (ancestors.includes(value)) return `${path} is a circular reference`;
    for (const [key, member] of Object.entries(value)) {
        const step = Array.isArray(value) ? `[${key}]` : `.${key}`;
        const found = findUnserializable(member, path + step, [...ancestors, value]);
        if (found !== undefined) return found;
    }
    return undefined;
}

module.exports = { correctStacks, causeOf, traceOf, explainUnserializable };
