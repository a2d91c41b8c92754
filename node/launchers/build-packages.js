// Runs package managers and build commands for `build.js`.
const { spawnSync } = require('child_process');
const fs = require('fs');
const os = require('os');
const path = require('path');

/**
 * @typedef {object} Manifest the contents of `package.json`
 * @property {string} [type]
 * @property {unknown} [main]
 * @property {unknown} [packageManager]
 * @property {unknown} [workspaces]
 * @property {Record<string, string>} [scripts]
 * @property {Record<string, string>} [dependencies]
 * @property {Record<string, string>} [devDependencies]
 * @property {Record<string, string>} [optionalDependencies]
 */

// Where Debian, Red Hat, SUSE and Alpine keep the system's CA store, which a private registry needs.
const CA_STORES = ['/etc/ssl/certs/ca-certificates.crt', '/etc/pki/tls/certs/ca-bundle.crt', '/etc/ssl/ca-bundle.pem', '/etc/ssl/cert.pem'];

// One retry, so that a node without access to the registry fails quickly.
const NPM_SETTINGS = ['audit=false', 'fund=false', 'update-notifier=false', 'fetch-retries=1', 'fetch-retry-mintimeout=1000', 'fetch-timeout=60000'];

/** A failure whose message is all that the user needs. */
class BuildError extends Error {}

/** The environment of a build's commands. */
class Shell {
    /**
     * @param {[string, string][]} variables the action's
     * @param {string | undefined} registry the node's, which a project's `.npmrc` overrides
     */
    constructor(variables, registry) {
        this.home = fs.mkdtempSync(path.join(os.tmpdir(), 'build-'));
        this.bin = path.join(this.home, 'bin');
        this.registry = registry;
        fs.mkdirSync(this.bin);
        // Package managers are scripts that find `node` on PATH, and native modules must suit this one.
        fs.symlinkSync(process.execPath, path.join(this.bin, 'node'));
        const settings = registry ? [...NPM_SETTINGS, `registry=${registry}`] : NPM_SETTINGS;
        fs.writeFileSync(path.join(this.home, '.npmrc'), settings.join('\n'));
        const prefix = path.resolve(process.execPath, '../..');
        const given = Object.fromEntries(variables);
        /** @type {Record<string, string | undefined>} */
        this.env = {
            LANG: 'C.UTF-8',
            NO_COLOR: '1',
            NEXT_TELEMETRY_DISABLED: '1',
            NODE_EXTRA_CA_CERTS: CA_STORES.find((file) => fs.existsSync(file)),
            // Saves node-gyp the download of the headers.
            npm_package_config_node_gyp_nodedir: fs.existsSync(path.join(prefix, 'include/node/node.h')) ? prefix : undefined,
            ...given,
            HOME: this.home,
            PATH: [this.bin, given.PATH ?? process.env.PATH].join(':'),
        };
    }

    /**
     * @param {string[]} command a program and its arguments
     * @param {Record<string, string | undefined>} [variables]
     * @param {string} [shown]
     */
    run([program, ...rest], variables = {}, shown = [program, ...rest].join(' ')) {
        console.log(`$ ${shown}`);
        const { error, status, signal } = spawnSync(program, rest, { env: { ...this.env, ...variables }, stdio: 'inherit' });
        if (error && 'code' in error && error.code === 'ENOENT') throw new BuildError(`${program} is not installed on the node`);
        if (error) throw new BuildError(`\`${shown}\` did not start: ${error.message}`);
        if (status !== 0) throw new BuildError(`\`${shown}\` failed with ${signal ?? `exit code ${status}`}`);
    }

    /** @param {string} command */
    script(command) {
        this.run(['/bin/sh', '-c', command], { PATH: `${path.resolve('node_modules/.bin')}:${this.env.PATH}` }, command);
    }

    /**
     * Installs a package outside of the project, and puts its programs on PATH.
     *
     * @param {string} name
     * @param {string} version
     * @returns {string} its directory
     */
    tool(name, version) {
        const prefix = fs.mkdtempSync(path.join(this.home, 'tool-'));
        if (fs.existsSync('.npmrc')) fs.copyFileSync('.npmrc', path.join(prefix, '.npmrc'));
        const options = ['--prefix', prefix, '--ignore-scripts', '--include=optional', '--loglevel=error'];
        this.run(['npm', 'install', ...options, `${name}@${version}`], {}, `npm install ${name}@${version}`);
        this.env.PATH = `${path.join(prefix, 'node_modules/.bin')}:${this.env.PATH}`;
        return path.join(prefix, 'node_modules', name);
    }
}

/**
 * @typedef {object} Manager
 * @property {string[]} all installs all dependencies
 * @property {string[]} production installs all but the development dependencies
 * @property {string[]} prune removes the development dependencies
 * @property {Record<string, string | undefined>} [env]
 */

/**
 * Installs the dependencies with the package manager that wrote the lockfile. An uploaded `node_modules` stays as it is.
 *
 * @param {Shell} shell
 * @param {Manifest} manifest
 * @param {{ withDev: boolean }} options
 * @returns {() => void} removes the development dependencies
 */
function install(shell, manifest, { withDev }) {
    const has = (/** @type {object | undefined} */ listed) => Object.keys(listed ?? {}).length > 0;
    // Installation hooks, such as `prepare`, commonly run development tools.
    const hooks = ['preinstall', 'install', 'postinstall', 'prepare'].some((name) => manifest.scripts?.[name]);
    const dev = (withDev || hooks) && (has(manifest.devDependencies) || manifest.workspaces !== undefined);
    const isNeeded = dev || has(manifest.dependencies) || has(manifest.optionalDependencies) || manifest.workspaces;
    if (!isNeeded || fs.existsSync('node_modules')) return () => {};
    const manager = chooseManager(shell, manifest);
    shell.run(dev ? manager.all : manager.production, manager.env);
    return () => (dev ? shell.run(manager.prune, manager.env) : undefined);
}

/**
 * @param {Shell} shell
 * @param {Manifest} manifest
 * @returns {Manager}
 */
function chooseManager(shell, { packageManager }) {
    const [, named, version] = /^(npm|pnpm|yarn)@(\d+\.\d+\.\d+)/.exec(String(packageManager)) ?? [];
    const lockfiles = { npm: ['npm-shrinkwrap.json', 'package-lock.json'], pnpm: ['pnpm-lock.yaml'], yarn: ['yarn.lock'] };
    const locked = Object.entries(lockfiles).filter(([, files]) => files.some((file) => fs.existsSync(file))).map(([name]) => name);
    const name = locked.includes(named) ? named : locked[0];
    const pinned = name === named ? version : undefined;
    if (name === 'pnpm') return pnpm(shell, pinned);
    if (name === 'yarn') return yarn(shell, pinned);
    if (name === undefined && ['bun.lock', 'bun.lockb'].some((file) => fs.existsSync(file))) {
        throw new BuildError("Bun's lockfile is not supported; add another with `npm install --package-lock-only`");
    }
    const command = ['npm', name === 'npm' ? 'ci' : 'install'];
    return {
        all: [...command, '--include=dev'],
        production: [...command, '--omit=dev'],
        prune: ['npm', 'prune', '--omit=dev', '--ignore-scripts', '--prefer-offline'],
        env: { npm_config_loglevel: 'error' },
    };
}

/**
 * @param {Shell} shell
 * @param {string | undefined} version
 * @returns {Manager}
 */
function pnpm(shell, version) {
    const format = /^lockfileVersion: '?(\d+)/m.exec(fs.readFileSync('pnpm-lock.yaml', 'utf8'))?.[1];
    shell.tool('pnpm', version ?? (format === '5' ? '7' : format === '6' ? '8' : '10'));
    const command = ['pnpm', 'install', '--frozen-lockfile'];
    return { all: [...command, '--prod=false'], production: [...command, '--prod'], prune: ['pnpm', 'prune', '--prod', '--ignore-scripts'], env: { CI: 'true' } };
}

/**
 * @param {Shell} shell
 * @param {string | undefined} version
 * @returns {Manager}
 */
function yarn(shell, version) {
    if (!/^__metadata:/m.test(fs.readFileSync('yarn.lock', 'utf8'))) {
        shell.tool('yarn', version ?? '1');
        const command = ['yarn', 'install', '--frozen-lockfile', '--non-interactive'];
        const production = [...command, '--production'];
        return { all: [...command, '--production=false'], production, prune: [...production, '--ignore-scripts', '--prefer-offline'] };
    }
    shell.tool('@yarnpkg/cli-dist', version ?? '4');
    if (shell.registry) {
        const settings = { npmRegistryServer: shell.registry, unsafeHttpWhitelist: [new URL(shell.registry).hostname] };
        fs.writeFileSync(path.join(shell.home, '.yarnrc.yml'), JSON.stringify(settings));
    }
    // Containers run plain Node.js, which cannot resolve Plug'n'Play. Only a full installation checks the lockfile.
    shell.env.YARN_NODE_LINKER = 'node-modules';
    const all = ['yarn', 'install', '--immutable'];
    const prune = ['yarn', 'workspaces', 'focus', '--all', '--production'];
    return { all, production: ['/bin/sh', '-c', `${all.join(' ')} && ${prune.join(' ')}`], prune, env: { YARN_ENABLE_TELEMETRY: '0' } };
}

/**
 * Installs as OpenWhisk's runtime does, which tolerates an outdated lockfile. An invocation is waiting.
 *
 * @param {Shell} shell
 */
function installMissing(shell) {
    shell.run(['npm', 'install', '--omit=dev'], { npm_config_loglevel: 'error', npm_config_fetch_timeout: '15000' });
}

module.exports = { BuildError, Shell, install, installMissing };
