/**
 * A deployment uploads the files and installs the packages that a function imports.
 * @param {string} [name]
 * @returns {string}
 */
exports.displayName = (name) => String(name ?? '').trim() || 'world';
