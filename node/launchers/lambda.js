// Runs a Node.js app of the form `lambda`: a handler for AWS Lambda function URLs.
//
// Usage: node lambda.js FILE.FUNCTION
const { EntryError, fail, importEntry, refuse, serve } = require('./app-server.js');
const { patchConsole, withRequestId } = require('./lambda-console.js');
const { toEvent, toResponse } = require('./lambda-event.js');

/** @typedef {(error?: unknown, result?: unknown) => void} Callback */
/** @typedef {(event: object, context: object, callback: Callback) => any} Handler */

const MAX_BODY = 6 << 20;

const { AWS_LAMBDA_FUNCTION_NAME: functionName, AWS_LAMBDA_FUNCTION_MEMORY_SIZE: memoryLimitInMB } = process.env;
const FUNCTION = {
    functionName,
    functionVersion: process.env.AWS_LAMBDA_FUNCTION_VERSION,
    invokedFunctionArn: `arn:aws:lambda:whisp:000000000000:function:${functionName}`,
    memoryLimitInMB,
    logGroupName: process.env.AWS_LAMBDA_LOG_GROUP_NAME,
    logStreamName: process.env.AWS_LAMBDA_LOG_STREAM_NAME,
    callbackWaitsForEmptyEventLoop: false,
};

void serve(async (entry) => {
    patchConsole();
    const handler = await load(entry);
    return (request, response) => {
        /** @type {Buffer[]} */
        const chunks = [];
        let length = 0;
        if (Number(request.headers['content-length']) > MAX_BODY) return refuse(response, 413);
        request.on('data', (chunk) => {
            length += chunk.length;
            if (length <= MAX_BODY) chunks.push(chunk);
            else if (!response.headersSent) refuse(response, 413);
        });
        request.on('end', () => {
            if (length > MAX_BODY) return;
            respond(handler, Buffer.concat(chunks.splice(0)), response).catch((error) => fail(response, error));
        });
    };
});

/**
 * @param {string} entry as on AWS, the file's name ends at its first dot; it may also have its extension
 * @returns {Promise<Handler>}
 */
async function load(entry) {
    const [, file, name] = /^((?:.*\/)?[^./]+(?:\.[cm]?[jt]s(?=\.))?)\.([^/]+)$/.exec(entry) ?? [];
    if (name === undefined) throw new EntryError(`the entry '${entry}' must be FILE.FUNCTION, such as index.handler.`);
    const lookUp = (/** @type {any} */ exported) => name.split('.').reduce((found, key) => found?.[key], exported);
    const handler = (await importEntry(file)).reverse().map(lookUp).find((found) => typeof found === 'function');
    if (handler === undefined) throw new EntryError(`'${file}' exports no function '${name}'.`);
    return handler;
}

/**
 * @param {Handler} handler
 * @param {Buffer} received
 * @param {import('http').ServerResponse} response
 */
async function respond(handler, received, response) {
    const { event, deadline } = toEvent(response.req, received);
    const context = {
        ...FUNCTION,
        awsRequestId: event.requestContext.requestId,
        getRemainingTimeInMillis: () => Math.max(0, deadline - Date.now()),
    };
    const result = await withRequestId(context.awsRequestId, () => call(handler, event, context));
    const { status, headers, body } = toResponse(result);
    if (status !== 204 && status !== 304) headers['content-length'] = String(body.length);
    response.writeHead(status, headers).end(body);
}

/**
 * Takes the first outcome: of the promise, the callback, or the context's older methods.
 *
 * @param {Handler} handler
 * @param {object} event
 * @param {object} context
 * @returns {Promise<unknown>}
 */
function call(handler, event, context) {
    return new Promise((succeed, fail) => {
        /** @type {Callback} */
        const done = (error, result) => (error === undefined || error === null ? succeed(result) : fail(error));
        const returned = handler(event, { ...context, succeed, fail, done }, done);
        if (typeof returned?.then === 'function') returned.then(succeed, fail);
        // A handler with a callback may return anything, such as its timer.
        else if (handler.length === 1 || (handler.length < 3 && returned !== undefined)) succeed(returned);
    });
}
