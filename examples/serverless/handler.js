/**
 * @param {{text?: string}} params
 * @returns {{words: number}}
 */
exports.count = ({ text = '' }) => ({ words: text.split(/\s+/).filter(Boolean).length });

/**
 * @param {{words: number, wordsPerMinute: number}} params
 * @returns {{words: number, seconds: number}}
 */
exports.estimate = ({ words, wordsPerMinute }) => ({ words, seconds: Math.ceil((words * 60) / wordsPerMinute) });

/**
 * @param {{title?: string}} params
 * @returns {{slug: string}}
 */
exports.slug = ({ title = '' }) => ({ slug: (title.toLowerCase().match(/[a-z0-9]+/g) ?? []).join('-') });
