// Removes the installed packages that only devDependencies lead to, and those for another C library.
//
// Usage: node build-prune.js DIRECTORY... [--keep NAME]...       DIRECTORY: one of the project's own packages
//
// Package managers prune by installing again, which needs the registry and undoes patches and generated code. This
// script follows Node.js's resolution instead, so it suits every manager's layout, and changes no package that stays.
const fs = require('fs');
const path = require('path');

const TOP = process.cwd();
const PRODUCTION = ['dependencies', 'optionalDependencies', 'peerDependencies'];
// Many lockfiles do not record it, so managers install native packages for both.
const OTHER_LIBC = fs.readFileSync('/proc/self/maps', 'utf8').includes('ld-musl') ? 'glibc' : 'musl';
// pnpm and Bun give each package a directory with links to all that it may load.
const ISOLATED = /^.*\/node_modules\/\.(?:pnpm|bun)\/[^/]+\/node_modules(?=\/)/;

/** @param {string[]} words */
function main(words) {
    const kept = words.filter((_, index) => words[index - 1] === '--keep');
    const own = words.slice(0, words.length - 2 * kept.length).map((directory) => fs.realpathSync(directory));
    const needed = reachable([...own, ...own.flatMap((directory) => resolve(directory, kept))]);
    const development = reachable(own.flatMap((directory) => resolve(directory, listed(directory, ['devDependencies']))));
    const isInstalled = (/** @type {string} */ directory) => directory.startsWith(`${TOP}/`) && directory.includes('/node_modules/');
    const foreign = [...needed].filter((directory) => String(manifest(directory).libc) === OTHER_LIBC);
    const unused = [...development].filter((directory) => !needed.has(directory)).concat(foreign).filter(isInstalled);
    for (const directory of unused) {
        const isolated = ISOLATED.exec(directory)?.[0];
        fs.rmSync(isolated === undefined ? directory : path.dirname(isolated), { recursive: true, force: true });
    }
    for (const directory of [...needed, 'node_modules/.pnpm', 'node_modules/.bun']) {
        removeBrokenLinks(path.join(directory, 'node_modules'));
    }
    console.log(`Removed ${unused.length} unused packages.`);
}

/**
 * @param {string[]} directories
 * @returns {Set<string>} these packages, and all that they need in production
 */
function reachable(directories) {
    const found = new Set(directories);
    // A set also visits what is added during the loop.
    for (const directory of found) {
        const isolated = ISOLATED.exec(directory)?.[0];
        const names = isolated === undefined ? listed(directory, PRODUCTION) : packagesIn(isolated);
        resolve(directory, names).forEach((dependency) => found.add(dependency));
    }
    return found;
}

/**
 * @param {string} directory
 * @param {string[]} sections
 * @returns {string[]} the names in these sections of the package's manifest
 */
function listed(directory, sections) {
    const content = manifest(directory);
    return sections.flatMap((section) => Object.keys(content[section] ?? {}));
}

/**
 * @param {string} directory
 * @returns {Record<string, unknown>}
 */
function manifest(directory) {
    const file = path.join(directory, 'package.json');
    return fs.existsSync(file) ? JSON.parse(fs.readFileSync(file, 'utf8').replace(/^\uFEFF/, '')) : {};
}

/**
 * @param {string} directory
 * @param {string[]} names
 * @returns {string[]} the real directories of those packages that code in `directory` can load
 */
function resolve(directory, names) {
    return names.flatMap((name) => {
        for (let above = directory; above.startsWith(TOP); above = path.dirname(above)) {
            const candidate = path.join(above, 'node_modules', name);
            if (fs.existsSync(candidate)) return [fs.realpathSync(candidate)];
        }
        return [];
    });
}

/**
 * @param {string} modules
 * @returns {string[]} the names of its entries, with those in scopes and in `.bin`
 */
function packagesIn(modules) {
    const inside = (/** @type {string} */ group) => fs.readdirSync(path.join(modules, group)).map((name) => `${group}/${name}`);
    const names = fs.existsSync(modules) ? fs.readdirSync(modules) : [];
    return names.flatMap((name) => (name.startsWith('@') || name === '.bin' ? inside(name) : [name]));
}

/** @param {string} modules */
function removeBrokenLinks(modules) {
    for (const entry of packagesIn(modules).map((name) => path.join(modules, name))) {
        if (!fs.existsSync(entry)) fs.unlinkSync(entry);
    }
}

main(process.argv.slice(2));
