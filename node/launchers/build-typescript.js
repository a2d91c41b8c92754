// Compiles a TypeScript entry with esbuild, for `build.js`.
//
// `NAME.ts` and its relative imports become one file with a source map. A second file, `NAME.mjs`, turns source maps on,
// which must happen before the first is loaded, and exports the entry function.
const fs = require('fs');
const { createRequire } = require('module');
const path = require('path');
const { BuildError } = require('./build-packages.js');

// For projects without their own.
const ESBUILD_VERSION = '0.28.2';

const TYPESCRIPT = ['.ts', '.mts', '.cts', '.tsx'];
const JAVASCRIPT = ['.js', '.mjs', '.cjs'];
const EXTENSION = /\.(?:[cm]?[jt]s|tsx)$/;
const IDENTIFIER = /^[\p{ID_Start}$_][\p{ID_Continue}$]*$/u;

// Bundled CommonJS files call `require`, which an ES module lacks.
const REQUIRE = "import { createRequire as __whispCreateRequire } from 'module'; const require = __whispCreateRequire(import.meta.url);";

/**
 * @typedef {import('./build.js').Plan} Plan
 * @typedef {import('./build-packages.js').Manifest} Manifest
 * @typedef {import('./build-packages.js').Shell} Shell
 * @typedef {{ file: string, name: string, isPackageMain?: boolean }} Entry a TypeScript file, and the export that is called
 * @typedef {{ build(options: object): Promise<unknown>, formatMessages(messages: object[], options: object): Promise<string[]> }} Esbuild
 */

/**
 * Does nothing if the entry is JavaScript.
 *
 * @param {Shell} shell
 * @param {Plan} plan
 * @param {Manifest} manifest
 */
async function compileEntry(shell, plan, manifest) {
    const entry = findEntry(plan, manifest);
    if (entry === undefined) return;
    const { file, name } = entry;
    if (plan.binary === false && name !== 'default') {
        // As in a single JavaScript file, the entry function need not be exported.
        fs.appendFileSync(file, `\n;if (typeof ${name} === 'function') (globalThis as any).__whispEntry = ${name};\n`);
    }
    const stem = file.replace(EXTENSION, '');
    const isModule = file.endsWith('.mts') || (manifest.type === 'module' && !file.endsWith('.cts'));
    const compiled = await bundle(await loadEsbuild(shell), file, stem, isModule ? ['esm'] : ['cjs', 'esm']);
    // Launchers would prefer the leftovers of an earlier compilation.
    for (const extension of JAVASCRIPT) fs.rmSync(stem + extension, { force: true });
    fs.writeFileSync(`${stem}.mjs`, loader(compiled, name));
    if (entry.isPackageMain) fs.writeFileSync('package.json', JSON.stringify({ ...manifest, main: `${stem}.mjs` }, null, 2));
}

/**
 * @param {Plan} plan
 * @param {Manifest} manifest
 * @returns {Entry | undefined}
 */
function findEntry({ app, binary, main = 'main' }, manifest) {
    const entry = (/** @type {string[]} */ modules, /** @type {string} */ name, isPackageMain = false) => {
        const file = modules.map(resolve).find((found) => found !== undefined);
        return file !== undefined && TYPESCRIPT.includes(path.extname(file)) ? { file, name, isPackageMain } : undefined;
    };
    if (app?.form === 'fetch') return entry([app.entry ?? ''], 'default');
    if (app?.form === 'lambda') {
        const [, module = '', name = ''] = /^((?:.*\/)?[^.]+(?:\.[cm]?[jt]s(?=\.))?)\.(.+)$/.exec(app.entry ?? '') ?? [];
        return entry([module], name.split('.')[0]);
    }
    if (app) return undefined;
    if (binary === false && !IDENTIFIER.test(main)) {
        throw new BuildError(`the main function of a single TypeScript file must be a plain name, not '${main}'`);
    }
    const [first, second] = main.split('.');
    if (second !== undefined) return entry([first], second);
    return entry([...(typeof manifest.main === 'string' ? [manifest.main] : []), 'index', 'src/index'], first, true);
}

/**
 * @param {string} module a path, with or without an extension
 * @returns {string | undefined} the file of that name, or else JavaScript before TypeScript
 */
function resolve(module) {
    const stems = [module.replace(EXTENSION, ''), path.join(module, 'index')];
    const candidates = stems.flatMap((stem) => [...JAVASCRIPT, ...TYPESCRIPT].map((extension) => stem + extension));
    return [module, ...candidates].find((file) => fs.existsSync(file) && fs.statSync(file).isFile());
}

/**
 * @param {Shell} shell
 * @returns {Promise<Esbuild>}
 */
async function loadEsbuild(shell) {
    const load = createRequire(__filename);
    try {
        const own = load(path.resolve('node_modules/esbuild'));
        await own.transform('');
        return own;
    } catch {
        // The project has none, or one that was installed for another platform.
        return load(shell.tool('esbuild', ESBUILD_VERSION));
    }
}

/**
 * Compiles to the first of `formats` that can express the code: CommonJS has no top-level `await` or `import.meta`.
 *
 * @param {Esbuild} esbuild
 * @param {string} file
 * @param {string} stem
 * @param {string[]} formats
 * @returns {Promise<string>} the compiled file
 */
async function bundle(esbuild, file, stem, [format, ...others]) {
    const outfile = `${stem}.compiled.${format === 'esm' ? 'mjs' : 'cjs'}`;
    try {
        await esbuild.build({
            entryPoints: [path.resolve(file)],
            absWorkingDir: process.cwd(),
            outfile,
            format,
            bundle: true,
            packages: 'external',
            platform: 'node',
            target: `node${process.versions.node}`,
            sourcemap: 'linked',
            sourcesContent: false,
            banner: format === 'esm' ? { js: REQUIRE } : {},
            logLevel: 'silent',
            logOverride: { 'empty-import-meta': 'error' },
        });
        return outfile;
    } catch (error) {
        const { errors } = /** @type {{ errors?: object[] }} */ (error);
        if (errors === undefined) throw error;
        if (others.length > 0) return bundle(esbuild, file, stem, others);
        console.error((await esbuild.formatMessages(errors.slice(0, 10), { kind: 'error' })).join('').trimEnd());
        throw new BuildError(`esbuild cannot compile ${file}`);
    }
}

/**
 * @param {string} compiled
 * @param {string} name
 * @returns {string} an ES module that exports `name` of `compiled`
 */
function loader(compiled, name) {
    const [specifier, key] = [`./${encodeURIComponent(path.basename(compiled))}`, name].map((text) => JSON.stringify(text));
    const isCommonJs = compiled.endsWith('.cjs');
    const fallback = name === 'default' ? 'loaded' : `loaded.default?.[${key}]`;
    return `process.setSourceMapsEnabled(true);
const loaded = (await import(${specifier}))${isCommonJs ? '.default' : ''};
const entry = loaded[${key}] ?? globalThis.__whispEntry ?? ${fallback};
export { entry as ${key} };
`;
}

module.exports = { compileEntry };
