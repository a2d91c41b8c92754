// Loads Node.js actions that are ES modules or use top-level await. `launcher.js` requires this file only for those.
const fs = require('fs');
const path = require('path');
const { pathToFileURL } = require('url');

// The errors that V8 reports for module syntax in a script.
const MODULE_SYNTAX = /Cannot use import statement|Unexpected token 'export'|Cannot use 'import\.meta'/;

// The subpath and the conditions in an `exports` field that apply to an `import` of the package itself.
const EXPORT_KEYS = ['.', 'node', 'import', 'default'];

/**
 * Imports single-file source. As in a script, its entry function need not be exported.
 *
 * @param {import('./init-errors.js').Source} source
 * @param {string} main
 * @param {string} urlComment names the source in stack traces
 * @returns {Promise<{ declared: unknown, exported: unknown }>} the value of `main` in the module's scope, and the exports
 */
async function importText(source, main, urlComment) {
    const file = path.resolve('index.mjs');
    fs.writeFileSync(file, `${source.code}\n;export const __whispEntry = () => ${main};${urlComment}\n`);
    const exported = await importFile(file).catch((error) => {
        throw require('./init-errors.js').locate(error, pathToFileURL(file).href, source);
    });
    try {
        return { declared: exported.__whispEntry(), exported };
    } catch (error) {
        if (!(error instanceof ReferenceError)) throw error;
        return { declared: undefined, exported };
    }
}

/**
 * @param {string} file an absolute path
 * @returns {Promise<any>} the module's exports
 */
function importFile(file) {
    return import(pathToFileURL(file).href);
}

/**
 * Finds an entry module that `require` does not resolve: one named by `exports`, or one with a newer extension.
 *
 * @param {string | undefined} name the module that the action's `main` names, if any
 * @param {unknown} exported the `exports` field of `package.json`
 * @returns {string | undefined}
 */
function findFile(name, exported) {
    const stems = name === undefined ? ['index'] : [name, `${name}/index`];
    const candidates = stems.flatMap((stem) => [`${stem}.mjs`, `${stem}.cjs`]);
    if (name === undefined) candidates.unshift(...targets(exported));
    return candidates.map((candidate) => path.resolve(candidate)).find((file) => fs.existsSync(file));
}

/**
 * @param {unknown} exported an `exports` field, or a part of one
 * @returns {string[]} the files that it offers for an import of the package itself, best first
 */
function targets(exported) {
    if (typeof exported === 'string') return [exported];
    if (Array.isArray(exported)) return exported.flatMap(targets);
    if (typeof exported !== 'object' || exported === null) return [];
    return Object.entries(exported).flatMap(([key, value]) => (EXPORT_KEYS.includes(key) ? targets(value) : []));
}

module.exports = { MODULE_SYNTAX, importText, importFile, findFile };
