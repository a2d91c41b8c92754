// Compiles an entry in TypeScript or JSX with esbuild.
//
// Usage: node build-typescript.js FILE --export NAME --formats cjs,esm --esbuild DIRECTORY [OPTION]...
//   --unless FILE       does nothing if that file exists
//   --install COMMAND   fills the DIRECTORY, if the project has no esbuild of its own
//   --unexported        finds the function even if the file does not export it
//   --shown-as NAME     names the FILE in errors and in the source map
//   --loader STEM       writes the second file as STEM.mjs, and bundles all of the project's own packages
//   --directory PATH    becomes the working directory of the function
//   --set-main          makes the result the `main` of package.json
//
// `NAME.ts` and the project's files that it imports become one file with a source map. A second file, `NAME.mjs`, turns
// source maps on, which must happen before the first is loaded, and exports the entry function.
const { execSync } = require('child_process');
const fs = require('fs');
const { createRequire } = require('module');
const path = require('path');
const { externalPackages } = require('./build-packages.js');

// Bundled CommonJS files call `require`, which an ES module lacks.
const REQUIRE = "import { createRequire as __whispCreateRequire } from 'module'; const require = __whispCreateRequire(import.meta.url);";

/**
 * @typedef {object} Esbuild
 * @property {(options: object) => Promise<unknown>} build
 * @property {(code: string, options: object) => Promise<unknown>} transform
 * @property {(messages: object[], options: object) => Promise<string[]>} formatMessages
 */

const values = (/** @type {string} */ option) => process.argv.filter((_, index) => process.argv[index - 1] === option);

async function main() {
    if (values('--unless').some((built) => fs.existsSync(built))) return;
    const file = process.argv[2];
    const [name] = values('--export');
    const stem = file.slice(0, -path.extname(file).length);
    const esbuild = await loadEsbuild();
    const compile = () => bundle(esbuild, file, stem, values('--formats')[0].split(','));
    if (process.argv.includes('--unexported')) {
        // With the appended line, an unclosed bracket would be reported beyond the end of the file.
        await esbuild.transform(fs.readFileSync(file, 'utf8'), { loader: file.endsWith('x') ? 'tsx' : 'ts' }).catch(compile);
        fs.appendFileSync(file, `\n;if (typeof ${name} === 'function') globalThis.__whispEntry = ${name};\n`);
    }
    const compiled = await compile();
    const [loaderStem = stem] = values('--loader');
    // Launchers would prefer the leftovers of an earlier compilation.
    for (const extension of ['.js', '.mjs', '.cjs']) fs.rmSync(loaderStem + extension, { force: true });
    fs.writeFileSync(`${loaderStem}.mjs`, loader(path.relative(path.dirname(loaderStem), compiled), name));
    if (process.argv.includes('--set-main')) {
        const text = fs.existsSync('package.json') ? fs.readFileSync('package.json', 'utf8').replace(/^\uFEFF/, '') : '{}';
        fs.writeFileSync('package.json', JSON.stringify({ ...JSON.parse(text), main: `${loaderStem}.mjs` }, null, 2));
    }
}

/** @returns {Promise<Esbuild>} */
async function loadEsbuild() {
    const load = createRequire(__filename);
    try {
        const own = load(path.resolve('node_modules/esbuild'));
        await own.transform('');
        return own;
    } catch {
        // The project has none, or one that was installed for another platform.
        values('--install').forEach((command) => execSync(command, { stdio: 'inherit' }));
        return load(path.resolve(values('--esbuild')[0]));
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
            plugins: [externalPackages({ outfile, format, bundlesMembers: values('--loader').length > 0 })],
            // Without any, esbuild would also apply `module`, which Node.js does not.
            conditions: ['node'],
            platform: 'node',
            target: `node${process.versions.node}`,
            sourcemap: 'linked',
            sourcesContent: false,
            banner: format === 'esm' ? { js: REQUIRE } : {},
            logLevel: 'silent',
            logOverride: { 'empty-import-meta': 'error' },
        });
        renameInSourceMap(`${outfile}.map`, file);
        return outfile;
    } catch (error) {
        const { errors } = /** @type {{ errors?: { location: { file: string } | null }[] }} */ (error);
        if (errors === undefined) throw error;
        if (others.length > 0) return bundle(esbuild, file, stem, others);
        const [shown = file] = values('--shown-as');
        for (const { location } of errors) {
            if (location?.file === file) location.file = shown;
        }
        console.error((await esbuild.formatMessages(errors.slice(0, 10), { kind: 'error' })).join('').trimEnd());
        process.exit(1);
    }
}

/**
 * @param {string} mapFile
 * @param {string} file
 */
function renameInSourceMap(mapFile, file) {
    const [shown] = values('--shown-as');
    if (shown === undefined) return;
    const map = JSON.parse(fs.readFileSync(mapFile, 'utf8'));
    map.sources = map.sources.map((/** @type {string} */ source) => (source === file ? encodeURIComponent(shown) : source));
    fs.writeFileSync(mapFile, JSON.stringify(map));
}

/**
 * @param {string} compiled relative to the module
 * @param {string} name
 * @returns {string} an ES module that exports `name` of `compiled`
 */
function loader(compiled, name) {
    const url = compiled.split('/').map(encodeURIComponent).join('/');
    const enter = values('--directory').map((directory) => `process.chdir(${JSON.stringify(directory)});\n`).join('');
    const [specifier, key] = [`./${url}`, name].map((text) => JSON.stringify(text));
    const isCommonJs = compiled.endsWith('.cjs');
    const fallback = name === 'default' ? 'loaded' : `loaded.default?.[${key}]`;
    return `${enter}process.setSourceMapsEnabled(true);
const loaded = (await import(${specifier}))${isCommonJs ? '.default' : ''};
const entry = loaded[${key}] ?? globalThis.__whispEntry ?? ${fallback};
export { entry as ${key} };
`;
}

main().catch((error) => {
    console.error(error.message);
    process.exitCode = 1;
});
