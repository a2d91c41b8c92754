// Runs the action in a second Node.js, because it sets a variable that Node.js reads only when it starts. Most versions
// cannot replace their own process. `launcher.js` requires this file only for such an action.
const { spawnSync } = require('child_process');
const { startOptions } = require('./v8-flags.js');

// Linux starts no program with a variable above 128 KiB, so the new launcher sets such a variable itself.
const MAX_VARIABLE = 120 << 10;

/**
 * Waits for the new launcher, and then exits as that has.
 *
 * @param {string[]} argv the launcher and its arguments
 * @param {{ value: object }} init the body of the `/init` that the new launcher finishes, which it reads from stdin
 * @param {number[]} sockets its descriptors from 3 on
 * @param {NodeJS.ProcessEnv} env
 * @returns {never}
 */
function restart(argv, init, sockets, env) {
    // The command line would override the action's options.
    const declared = (env.NODE_OPTIONS ?? '').replaceAll('_', '-');
    const isOverridden = (/** @type {string} */ option) =>
        declared.includes(option.split('=')[0]) || (option.endsWith('-ca') && /--use-\w+-ca/.test(declared));
    const options = startOptions.filter((option) => !isOverridden(option));
    const large = Object.entries(env).filter(([name, value]) => Buffer.byteLength(name + value) > MAX_VARIABLE);
    const omitted = Object.fromEntries(large.map(([name]) => [name, undefined]));
    const { status, signal, error } = spawnSync(process.execPath, [...options, ...argv], {
        env: { ...env, ...omitted, __WHISP_RESTARTED: 'true' },
        input: JSON.stringify({ ...init, value: { ...init.value, env: Object.fromEntries(large) } }),
        stdio: ['pipe', 1, 2, ...sockets],
    });
    if (status === null && signal === null) console.error('Node.js cannot be restarted with the variables of the action:', error);
    return process.exit(signal === null ? (status ?? 1) : 128 + require('os').constants.signals[signal]);
}

module.exports = { restart };
