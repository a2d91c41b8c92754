// Converts between HTTP and the events and results of AWS Lambda function URLs (payload format 2.0).
// `whisp_lambda_event.py` does the same for Python.
const { FRAMING } = require('./app-server.js');

const DEADLINE = 'x-whisp-deadline';
// The node's probe of a new version has no deadline.
const PROBE_TIMEOUT_MS = 60_000;
// Bodies of other types, forms included, arrive in base64.
const TEXT_TYPE = /^\s*(?:text\/|application\/(?:[^;]*\+)?(?:json|xml|javascript|yaml)\s*(?:;|$))/i;
// The node would take the last one for the signal of a fetch app.
const DROPPED = [...FRAMING, 'content-length', 'x-whisp-wait-until'];

/**
 * @param {import('http').IncomingMessage} request
 * @param {Buffer} body
 */
function toEvent(request, body) {
    const { cookie, [DEADLINE]: deadline, ...others } = request.headersDistinct;
    const pairs = Object.entries(others).filter(([name]) => !FRAMING.includes(name));
    const headers = Object.fromEntries(pairs.map(([name, values = []]) => [name, values.join(',')]));
    if (cookie) headers.cookie = cookie.join('; ');
    const [rawPath, ...rest] = String(request.url).split('?');
    const rawQueryString = rest.join('?');
    const domainName = (headers.host ?? '').replace(/:\d+$/, '');
    const domainPrefix = domainName.split('.')[0];
    const now = new Date();
    const [, day, month, year, time] = now.toUTCString().split(' ');
    const event = {
        version: '2.0',
        routeKey: '$default',
        rawPath,
        rawQueryString,
        ...(cookie && { cookies: headers.cookie.split(';').map((pair) => pair.trim()).filter(Boolean) }),
        headers,
        ...(rawQueryString && { queryStringParameters: parseQuery(rawQueryString) }),
        requestContext: {
            accountId: 'anonymous',
            apiId: domainPrefix,
            domainName,
            domainPrefix,
            http: {
                method: request.method,
                path: rawPath,
                protocol: 'HTTP/1.1',
                sourceIp: headers['x-forwarded-for']?.split(',').at(-1)?.trim() ?? '',
                userAgent: headers['user-agent'] ?? '',
            },
            requestId: headers['x-request-id'] ?? '',
            routeKey: '$default',
            stage: '$default',
            time: `${day}/${month}/${year}:${time} +0000`,
            timeEpoch: now.getTime(),
        },
        ...encodeBody(body, headers['content-type'] ?? ''),
    };
    return { event, deadline: deadline ? Number(deadline[0]) : now.getTime() + PROBE_TIMEOUT_MS };
}

/** @param {string} query */
function parseQuery(query) {
    /** @type {Map<string, string>} */
    const joined = new Map();
    for (const [name, value] of new URLSearchParams(`?${query}`)) {
        joined.set(name, joined.has(name) ? `${joined.get(name)},${value}` : value);
    }
    return Object.fromEntries(joined);
}

/**
 * @param {Buffer} body
 * @param {string} type
 */
function encodeBody(body, type) {
    if (body.length === 0) return { isBase64Encoded: false };
    const text = TEXT_TYPE.test(type) ? body.toString() : undefined;
    // Decoding replaces what is not UTF-8.
    if (text !== undefined && Buffer.from(text).equals(body)) return { body: text, isBase64Encoded: false };
    return { body: body.toString('base64'), isBase64Encoded: true };
}

/**
 * @param {any} result
 * @returns {{ status: number, headers: Record<string, string | string[]>, body: Buffer }}
 */
function toResponse(result) {
    /** @type {Record<string, string | string[]>} */
    const headers = { 'content-type': 'application/json' };
    if (result?.statusCode === undefined) {
        return { status: 200, headers, body: Buffer.from(JSON.stringify(result) ?? 'null') };
    }
    const status = Number(result.statusCode);
    if (!Number.isInteger(status) || status < 200 || status > 599) {
        throw new TypeError('`statusCode` must be a whole number from 200 to 599.');
    }
    const [given, cookies] = [result.headers ?? {}, result.cookies ?? []];
    if (typeof given !== 'object' || Array.isArray(given) || !Array.isArray(cookies)) {
        throw new TypeError('`headers` must be an object, and `cookies` an array.');
    }
    for (const [name, value] of Object.entries(given)) {
        if (value === undefined || value === null || DROPPED.includes(name.toLowerCase())) continue;
        headers[name.toLowerCase()] = [value].flat().map(String);
    }
    headers['set-cookie'] = [headers['set-cookie'] ?? [], cookies].flat().map(String);
    return { status, headers, body: decodeBody(result.body ?? '', result.isBase64Encoded === true) };
}

/**
 * @param {unknown} body
 * @param {boolean} isBase64
 */
function decodeBody(body, isBase64) {
    if (!isBase64) return Buffer.from(typeof body === 'string' ? body : JSON.stringify(body));
    // Node.js would skip other characters.
    if (typeof body !== 'string' || /[^A-Za-z0-9+/=\s]/.test(body)) {
        throw new TypeError('`isBase64Encoded` is true, but `body` is not base64.');
    }
    return Buffer.from(body, 'base64');
}

module.exports = { toEvent, toResponse };
