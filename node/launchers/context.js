// The second parameter of DigitalOcean Functions: `main(event, context)`.

const MEMBERS = 'activationId|apiHost|apiKey|deadline|functionName|functionVersion|namespace|requestId|getRemainingTimeInMillis';
const COMMENT_OR_STRING = /\/\/.*|\/\*[^]*?\*\/|"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*'/g;

/**
 * Every parameter is optional in JavaScript, so only the source tells a context from the `options` or `callback` of a
 * function that relies on getting one argument.
 *
 * @param {string} source of the function
 * @returns {boolean}
 */
function needsContext(source) {
    const code = source.replace(COMMENT_OR_STRING, ' ');
    const name = parameters(code)[1] ?? '';
    if (name === '{}') return true;
    if (!/^[\w$]+$/.test(name)) return false;
    const variable = `(?<![\\w$.])${name.replaceAll('$', '\\$')}(?![\\w$])`;
    const has = (/** @type {string} */ pattern) => new RegExp(pattern).test(code);
    const isTested =
        has(`${variable}\\s*(?:[?=]|!=|&&|\\|\\||instanceof)`) ||
        has(`(?:!|==|!=|&&|\\|\\||typeof\\s*\\(?|if\\s*\\()\\s*${variable}(?!\\s*[.[])`);
    const isRead = has(`${variable}\\.(?:${MEMBERS})\\b`) || has(`\\}\\s*=\\s*${variable}`);
    return !isTested && (isRead || name === 'context' || name === 'ctx');
}

/**
 * @param {string} code a function without comments and strings
 * @returns {string[]} its parameters, without the contents of their brackets
 */
function parameters(code) {
    const head = /^[^(=]*\(/.exec(code);
    if (head === null) return [];
    let list = '';
    let depth = 0;
    for (const character of code.slice(head[0].length)) {
        if (')]}'.includes(character)) depth -= 1;
        if (depth < 0) break;
        if (depth === 0) list += character;
        if ('([{'.includes(character)) depth += 1;
    }
    return list.split(',').map((parameter) => parameter.trim());
}

/**
 * @param {Record<string, string | undefined>} request the body of `/run`
 * @param {string | undefined} apiHost
 * @returns {object}
 */
function createContext(request, apiHost) {
    const deadline = Number(request.deadline);
    return {
        activationId: request.activation_id,
        apiHost,
        apiKey: request.api_key ?? '',
        deadline,
        functionName: request.action_name,
        functionVersion: request.action_version,
        namespace: request.namespace,
        requestId: request.transaction_id,
        getRemainingTimeInMillis: () => Math.max(0, deadline - Date.now()),
    };
}

module.exports = { needsContext, createContext };
