// Gives `console` the levels and formats of AWS Lambda. Lines stay as they are written unless the app names a format.
const { AsyncLocalStorage } = require('async_hooks');
const { format } = require('util');
const { EntryError } = require('./app-server.js');

const LEVELS = ['TRACE', 'DEBUG', 'INFO', 'WARN', 'ERROR', 'FATAL'];

/** @type {AsyncLocalStorage<string> | undefined} set only if lines show the ID, because it slows every promise */
let requestIds;

/** Call it before the app is imported. */
function patchConsole() {
    const lowest = LEVELS.indexOf(setting('AWS_LAMBDA_LOG_LEVEL', LEVELS));
    const formatName = setting('AWS_LAMBDA_LOG_FORMAT', ['TEXT', 'JSON']);
    const toLine = formatName === 'JSON' ? jsonLine : textLine;
    if (formatName) requestIds = new AsyncLocalStorage();
    /** @type {Record<string, (...values: unknown[]) => unknown>} */
    const methods = { fatal: console.error };
    for (const name of ['log', ...LEVELS.map((level) => level.toLowerCase())]) {
        const level = name === 'log' ? 'INFO' : name.toUpperCase();
        if (LEVELS.indexOf(level) < lowest) methods[name] = () => {};
        else if (formatName) methods[name] = (...values) => void process.stdout.write(`${toLine(level, values)}\n`);
    }
    Object.assign(console, methods);
}

/**
 * @template T
 * @param {string} id
 * @param {() => T} run its lines show `id`, also while other requests run
 * @returns {T}
 */
function withRequestId(id, run) {
    return requestIds ? requestIds.run(id, run) : run();
}

/**
 * @param {string} name
 * @param {string[]} choices
 * @returns {string}
 */
function setting(name, choices) {
    const value = (process.env[name] ?? '').toUpperCase();
    if (value && !choices.includes(value)) throw new EntryError(`${name} must be one of ${choices.join(', ')}.`);
    return value;
}

/**
 * @param {string} level
 * @param {unknown[]} values
 * @returns {string}
 */
function textLine(level, values) {
    return [new Date().toISOString(), requestIds?.getStore(), level, format(...values)].join('\t');
}

/**
 * @param {string} level
 * @param {unknown[]} values a single one keeps its structure
 * @returns {string}
 */
function jsonLine(level, values) {
    const head = { timestamp: new Date().toISOString(), level, requestId: requestIds?.getStore() };
    if (values.length === 1) {
        try {
            const line = { ...head, message: values[0] };
            return JSON.stringify(line, (_, value) => (value instanceof Error ? { ...describe(value), ...value } : value));
        } catch {
            // A cycle or a BigInt is logged as text.
        }
    }
    const error = values.find((value) => value instanceof Error);
    return JSON.stringify({ ...head, message: format(...values), ...(error && describe(error)) });
}

/**
 * @param {Error} error
 * @returns {object}
 */
function describe({ constructor, message, stack }) {
    return { errorType: constructor.name, errorMessage: message, stackTrace: String(stack).split('\n') };
}

module.exports = { patchConsole, withRequestId };
