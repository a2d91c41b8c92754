// Reads the head of a Fetch API `Response`. Shared by `launcher.js`, which requires this file only for results that
// hold one, and `fetch.js`.

// The codings that `fetch` decodes. It leaves their header in place.
const DECODED = /^(?:(?:x-gzip|gzip|deflate|br)(?:\s*,\s*|$))+$/i;

/**
 * @param {Response} response
 * @returns {Record<string, string | string[]>} its headers; `set-cookie` is a list
 */
function headersOf(response) {
    /** @type {Record<string, string | string[]>} */
    const headers = {};
    /** @type {string[]} */
    const cookies = [];
    for (const [name, value] of response.headers) {
        if (name === 'set-cookie') cookies.push(value);
        else headers[name] = value;
    }
    if (cookies.length > 0) headers['set-cookie'] = cookies;
    // Only a response that `fetch` has received has a URL.
    if (response.url && DECODED.test(String(headers['content-encoding']))) {
        delete headers['content-encoding'];
        delete headers['content-length'];
    }
    return headers;
}

/**
 * @param {Response} response
 * @returns {object} the result of a web action that sends it
 */
function toResult(response) {
    const { status: statusCode, body } = response;
    const headers = headersOf(response);
    return body ? { statusCode, headers: withType(headers), body } : { statusCode, headers };
}

/**
 * @param {{ headers?: object, body: ArrayBuffer | ArrayBufferView }} result
 * @returns {object} the result with its bytes as a stream, which needs no base64
 */
function streamBytes({ headers, body, ...rest }) {
    return { ...rest, headers: withType(headers ?? {}), body: (function* () { yield body; })() };
}

/**
 * Keeps bytes of no named type from being served as HTML, the default of web actions.
 *
 * @param {object} headers
 */
function withType(headers) {
    const hasType = Object.keys(headers).some((name) => name.toLowerCase() === 'content-type');
    return hasType ? headers : { ...headers, 'content-type': 'application/octet-stream' };
}

module.exports = { headersOf, toResult, streamBytes };
