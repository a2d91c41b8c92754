// An esbuild plugin that leaves installed packages out of a bundle, and takes the project's own code in.
//
// A member of a workspace looks like an installed package, but Node.js cannot load its TypeScript. The packages that such a
// member imports may be installed only beside it, where the bundle would not find them by name.
'use strict';

const fs = require('fs');
const path = require('path');

const COMPILED = /\.(?:[cm]?ts|[jt]sx)$/;
const IS_NESTED = 'whisp';

/**
 * @typedef {{ path: string, importer: string, resolveDir: string, kind: string, pluginData?: unknown }} Request
 * @typedef {{ path: string, external: boolean, errors: unknown[] }} Resolved
 * @typedef {object} Build
 * @property {(specifier: string, options: object) => Promise<Resolved>} resolve
 * @property {(options: object, callback: (request: Request) => Promise<object | undefined>) => void} onResolve
 */

/**
 * @param {{ outfile: string, format: string, bundlesMembers: boolean }} options `bundlesMembers` includes those in JavaScript
 * @returns {{ name: string, setup: (build: Build) => void }}
 */
function externalPackages({ outfile, format, bundlesMembers }) {
    const outputDirectory = path.dirname(path.resolve(outfile));

    /**
     * @param {Build} build
     * @param {Request} request
     * @returns {Promise<object | undefined>} nothing, if esbuild is to bundle the file
     */
    async function decide(build, { path: specifier, importer, resolveDir, kind, pluginData }) {
        if (pluginData === IS_NESTED) return undefined;
        const find = async (/** @type {string} */ how) => {
            const found = await build.resolve(specifier, { importer, resolveDir, kind: how, pluginData: IS_NESTED });
            return found.errors.length > 0 || found.external ? undefined : found.path;
        };
        const external = { path: specifier, external: true };
        const file = await find(kind);
        // It may be built in, or a stock library.
        if (file === undefined) return specifier.startsWith('#') ? undefined : external;
        const name = specifier.split('/', specifier.startsWith('@') ? 2 : 1).join('/');
        const installed = findPackage(resolveDir, name);
        const isOwn = !file.includes('/node_modules/');
        const isAlias = installed === undefined || !file.startsWith(`${installed}/`);
        if (COMPILED.test(file) || (isOwn ? bundlesMembers || isAlias : installed === undefined)) return undefined;
        if (installed === findPackage(outputDirectory, name)) return external;
        const loaded = format === 'cjs' && kind === 'import-statement' ? await find('require-call') : file;
        return { path: `./${path.relative(outputDirectory, loaded ?? file)}`, external: true };
    }

    return { name: 'packages', setup: (build) => build.onResolve({ filter: /^[^./]/ }, (request) => decide(build, request)) };
}

/**
 * @param {string} directory
 * @param {string} name
 * @returns {string | undefined} the real directory of the package that a module in `directory` gets
 */
function findPackage(directory, name) {
    const candidate = path.join(directory, 'node_modules', name);
    if (fs.existsSync(candidate)) return fs.realpathSync(candidate);
    return directory === path.dirname(directory) ? undefined : findPackage(path.dirname(directory), name);
}

module.exports = { externalPackages };
