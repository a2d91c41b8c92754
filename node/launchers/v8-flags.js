// V8 rejects the code cache of Node.js's built-in modules unless its flags have their defaults, which slows a cold start
// by a quarter or more. The heap flags of `launch.rs` have done their work by now, so loading this file resets them.
'use strict';

/** @returns {(flags: string) => void} */
function findSetter() {
    // The deprecated binding comes first, because `require('v8')` would compile some twenty modules without the cache.
    const internal = /** @type {any} */ (process);
    const wasSilent = internal.noDeprecation;
    if (!wasSilent) internal.noDeprecation = true;
    try {
        return internal.binding('v8').setFlagsFromString ?? require('node:v8').setFlagsFromString;
    } catch {
        // This version has no such binding.
        return require('node:v8').setFlagsFromString;
    } finally {
        if (!wasSilent) delete internal.noDeprecation;
    }
}

const startOptions = [...process.execArgv];
const setFlags = findSetter();
setFlags('--max-old-space-size=0 --max-semi-space-size=0');

// Child processes get the host's CAs from a variable, because they may lack the flag; see `host_cas.rs`.
if (process.execArgv[0] === '--use-openssl-ca' && process.env.SSL_CERT_FILE) {
    process.execArgv.shift();
    process.env.NODE_EXTRA_CA_CERTS ||= process.env.SSL_CERT_FILE;
}

module.exports = { setFlags, startOptions };
