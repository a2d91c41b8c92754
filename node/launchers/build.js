// Installs and builds the Node.js project in the working directory. What it leaves there becomes the action's code.
//
// Usage: node build.js PLAN       PLAN: a JSON file, `Plan` in `builds.rs`
//
// `whisp run-build` starts it in a sandbox of its own.
const fs = require('fs');
const path = require('path');
const { BuildError, Shell, install, installMissing } = require('./build-packages.js');
const { compileEntry } = require('./build-typescript.js');

/**
 * @typedef {{ form: string, command?: string, entry?: string, static?: { dir: string } }} App
 * @typedef {object} Plan
 * @property {string} [installOnly] the directory of a project that was not built and is about to start
 * @property {boolean} [binary] false for a single file, which is `index.ts`
 * @property {string} [main]
 * @property {string} [command]
 * @property {App} [app]
 * @property {[string, string][]} [env]
 * @property {string} [npmRegistry]
 */

const CACHES = ['node_modules/.cache', 'node_modules/.vite', '.next/cache', '.parcel-cache', '.turbo', '.yarn/cache'];
const ENTRY_FILES = ['package.json', 'index.js', 'index.mjs', 'index.cjs', 'index.ts', 'index.mts', 'index.cts'];

/** @param {Plan} plan */
async function build(plan) {
    const { app } = plan;
    if (!app) process.chdir(path.resolve(plan.installOnly ?? findProject()));
    const shell = new Shell(plan.env ?? [], plan.npmRegistry);
    if (plan.installOnly !== undefined) return installMissing(shell);

    const manifest = readManifest();
    const command = plan.command ?? (app && manifest.scripts?.build ? 'npm run build' : undefined);
    const prune = install(shell, manifest, { withDev: command !== undefined || needsDevPackage(app, manifest) });
    if (command !== undefined) shell.script(command);
    await compileEntry(shell, plan, manifest);

    const served = app?.static?.dir;
    if (served !== undefined && !fs.statSync(served, { throwIfNoEntry: false })?.isDirectory()) {
        throw new BuildError(`the build did not create the directory '${served}'; set the app's static directory to its output`);
    }
    if (app?.form === 'static') return keepOnly(served ?? '.');
    if (needsDevPackage(app, manifest)) console.log('Keeping devDependencies, because the start command uses one.');
    else prune();
    for (const cache of CACHES) fs.rmSync(cache, { recursive: true, force: true });
}

// The working directory, or its only subdirectory if the archive was made from a folder instead of the folder's files.
function findProject() {
    const isProject = (/** @type {string} */ folder) => ENTRY_FILES.some((name) => fs.existsSync(path.join(folder, name)));
    const folders = fs.readdirSync('.', { withFileTypes: true })
        .filter((entry) => entry.isDirectory() && entry.name !== '__MACOSX' && !entry.name.startsWith('.'));
    // `src/index.ts` is the entry of the directory above.
    const only = folders.length === 1 && folders[0].name;
    const isWrapper = only && (only !== 'src' || fs.existsSync('src/package.json') || fs.existsSync('src/index.js'));
    return isWrapper && !isProject('.') && isProject(only) ? only : '.';
}

/** @returns {import('./build-packages.js').Manifest} */
function readManifest() {
    if (!fs.existsSync('package.json')) return {};
    try {
        return JSON.parse(fs.readFileSync('package.json', 'utf8').replace(/^\uFEFF/, '')) ?? {};
    } catch (error) {
        throw new BuildError(`package.json is not valid: ${/** @type {Error} */ (error).message}`);
    }
}

/**
 * Whether a server's command, or a script that it runs, names a development dependency, as `tsx src/index.ts` does.
 *
 * @param {App | undefined} app
 * @param {import('./build-packages.js').Manifest} manifest
 */
function needsDevPackage(app, { scripts = {}, dependencies = {}, devDependencies = {} }) {
    const split = (/** @type {unknown} */ command) => String(command ?? '').split(/[\s;&|='"]+/);
    const words = new Set(split(app?.command));
    // A set also visits what is added during the loop.
    for (const word of words) {
        const run = [word, `pre${word}`].filter((name) => Object.hasOwn(scripts, name));
        run.flatMap((name) => split(scripts[name])).forEach((found) => words.add(found));
    }
    const isDev = (/** @type {string} */ name) => Object.hasOwn(devDependencies, name) && !Object.hasOwn(dependencies, name);
    return [...words].some((word) => [word, word.split('/')[0], providerOf(word)].some(isDev));
}

/**
 * @param {string} program
 * @returns {string} the installed package that has the program, or the empty string
 */
function providerOf(program) {
    try {
        return /^\.\.\/((?:@[^/]+\/)?[^/]+)/.exec(fs.readlinkSync(path.join('node_modules/.bin', program)))?.[1] ?? '';
    } catch {
        return '';
    }
}

/**
 * Removes everything but the directory that a static site serves.
 *
 * @param {string} served
 */
function keepOnly(served) {
    fs.rmSync('node_modules', { recursive: true, force: true });
    let folder = '.';
    for (const kept of served.split('/').filter((part) => part !== '' && part !== '.')) {
        for (const name of fs.readdirSync(folder).filter((name) => name !== kept)) {
            fs.rmSync(path.join(folder, name), { recursive: true, force: true });
        }
        folder = path.join(folder, kept);
    }
}

build(JSON.parse(fs.readFileSync(process.argv[2], 'utf8'))).catch((error) => {
    console.error(error instanceof BuildError ? error.message : String(error));
    process.exitCode = 1;
});
