// Composer's conductors join the branches of `parallel` and `map` through the callbacks of node_redis 3. This file gives
// them that interface on top of the stock client.
//
// Source: apache/openwhisk-composer `conductor.js`, `createRedisClient`.
const { EventEmitter } = require('events');
const { callbackify } = require('util');

/** @typedef {{ createClient: (options?: object) => any }} Redis */

const COMMANDS = ['brpop', 'del', 'expire', 'lpush', 'lpushx', 'lrange', 'rename'];

/**
 * @param {NodeJS.Require} load the conductor's own `require`
 * @returns {NodeJS.Require}
 */
function adaptRequire(load) {
    const adapted = (/** @type {string} */ name) => {
        if (name === 'redis-commands') return { list: COMMANDS };
        return name === 'redis' ? adaptRedis(load(name)) : load(name);
    };
    return Object.assign(adapted, load);
}

/**
 * Only the old client takes a URL in place of options, so a composition's inline functions still get the stock one.
 *
 * @param {Redis} redis
 * @returns {object}
 */
function adaptRedis(redis) {
    /** @type {(first?: string | object, options?: { tls?: object }) => object} */
    const createClient = (first, options) => {
        if (typeof first !== 'string') return redis.createClient(first);
        const command = (/** @type {string} */ name) =>
            callbackify((/** @type {unknown[]} */ ...values) => send(redis, first, options?.tls, [name, ...values]));
        return Object.assign(new EventEmitter(), Object.fromEntries(COMMANDS.map((name) => [name, command(name)])));
    };
    return { ...redis, createClient };
}

/**
 * Each command has its own connection, because a conductor never replaces a client whose connection has failed.
 *
 * @param {Redis} redis
 * @param {string} url
 * @param {object | undefined} tls
 * @param {unknown[]} command
 * @returns {Promise<unknown>}
 */
async function send(redis, url, tls, command) {
    // An error in place of a delay ends the attempts.
    const reconnectStrategy = () => new Error('cannot connect to Redis');
    const client = redis.createClient({ url, socket: { ...(tls && { tls: true, ...tls }), reconnectStrategy } });
    const broken = new Promise((_, reject) => client.on('error', reject));
    try {
        return await Promise.race([broken, client.connect().then(() => client.sendCommand(command.map(String)))]);
    } finally {
        // It fails only if the connection is closed already.
        await client.disconnect().catch(() => {});
    }
}

module.exports = { adaptRequire };
