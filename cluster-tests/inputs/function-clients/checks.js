// An action that checks `@whisp/functions` against its node. `checks.py` does the same in Python.
// As a program, it checks the fake, which must be preloaded. `echo` returns its arguments.
const assert = require('assert/strict');
const { once } = require('events');
const http = require('http');
const client = require('@whisp/functions');

const { functions, CallError, FunctionError } = client;

async function contract() {
    assert.deepEqual(await functions.call('echo', { text: 'grüezi' }), { text: 'grüezi' });
    assert.deepEqual(await functions.call('echo', { n: 1 }, { orderingKey: 'js é' }), { n: 1 });
    const failure = await functions.call('echo', { error: 'no stock' }).catch((error) => error);
    assert.ok(failure instanceof FunctionError && failure instanceof CallError);
    assert.deepEqual([failure.status, failure.result, failure.activationId.length], [502, { error: 'no stock' }, 32]);
    assert.match(failure.message, /^echo failed.*no stock/);
    await assert.rejects(functions.call('absent'), { name: 'CallError', status: 404, inDoubt: false, message: /^absent: / });

    const activationId = await functions.start('echo', { n: 2 }, { idempotencyKey: 'js' });
    assert.equal(await functions.start('echo', { n: 2 }, { idempotencyKey: 'js' }), activationId);
    await assert.rejects(functions.start('echo', { n: 3 }, { idempotencyKey: 'js' }), { status: 422, activationId });

    for (const time of [{ seconds: 3600.5 }, { at: new Date(Date.now() + 3_600_000) }]) {
        const id = await functions.delay('echo', {}, time);
        assert.deepEqual([await functions.cancel(id), await functions.cancel(id)], [true, true]);
    }
    assert.equal(await functions.cancel(failure.activationId), false);
    for (const name of ['', '..', 'a/b/c', 'echo?blocking=false', 'echo\r\n', '/echo', undefined]) {
        await assert.rejects(functions.start(name), TypeError, name);
    }
    for (const args of [null, [], 'text']) await assert.rejects(functions.start('echo', args), TypeError);
    for (const options of [{ seconds: 5 }, { orderingKey: '' }, { idempotencyKey: 7 }]) {
        await assert.rejects(functions.start('echo', {}, options), TypeError);
    }
    for (const options of [undefined, {}, { seconds: -1 }, { seconds: 1, at: new Date() }, { seconds: 1, orderingKey: 'a' }]) {
        await assert.rejects(functions.delay('echo', {}, options), TypeError);
    }
    await assert.rejects(functions.cancel('echo'), TypeError);
    await assert.rejects(functions.cancelDelayed('echo'), TypeError);
}

async function keyedDelays() {
    const key = 'js &+é';
    await functions.delay('echo', {}, { seconds: 3600, key });
    await functions.delay('echo', {}, { seconds: 3600, key });
    assert.deepEqual([await functions.cancelDelayed('echo', key), await functions.cancelDelayed('echo', key)], [true, false]);
}

async function requests() {
    const text = 'é'.repeat(400_000);
    assert.equal((await functions.call('/_/echo', { text })).text, text);
    await assert.rejects(functions.start('echo', { text: text.repeat(2) }), { status: 413, inDoubt: false });
    await assert.rejects(functions.start('echo', {}, { orderingKey: 'a\r\nb: c' }), TypeError);
    // More calls than connections.
    const numbers = Array.from({ length: 70 }, (_, n) => ({ n }));
    assert.deepEqual(await Promise.all(numbers.map((args) => functions.call('echo', args))), numbers);
}

async function faults() {
    const direct = process.env.__OW_FUNCTIONS_URL;
    const id = 'a'.repeat(32);
    const named = { 'x-openwhisk-activation-id': id };
    /** @type {('drop' | [number, object?, object?])[]} the next responses */
    let plan = [];
    const node = http.createServer((request, response) => {
        const next = plan.shift();
        if (next === 'drop') return request.socket.destroy();
        const [status, headers, body = {}] = next;
        response.writeHead(status, { ...headers, 'content-length': JSON.stringify(body).length }).end(JSON.stringify(body));
    });
    await once(node.listen(0, '127.0.0.1'), 'listening');
    process.env.__OW_FUNCTIONS_URL = `http://127.0.0.1:${node.address().port}`;
    try {
        // Without an idempotency key, a repeat could run the function twice.
        for (const [fault, status, inDoubt] of [['drop', 0, true], [[503], 503, true], [[429], 429, false]]) {
            plan = [fault, [202, named]];
            await assert.rejects(functions.start('echo'), { status, inDoubt });
        }
        plan = ['drop', [503], [202, named]];
        assert.equal(await functions.start('echo', {}, { idempotencyKey: 'k' }), id);

        // The call outlasts the node's wait.
        plan = [[202, named], [404, { 'x-whisp-activation-state': 'running' }], [200, {}, { success: true, result: { n: 1 } }]];
        assert.deepEqual(await functions.call('echo'), { n: 1 });
        plan = [[202, named], [200, {}, { success: false, status: 'application error', result: { error: 'late' } }]];
        await assert.rejects(functions.call('echo'), { name: 'FunctionError', activationId: id, result: { error: 'late' } });
    } finally {
        process.env.__OW_FUNCTIONS_URL = direct;
        node.close();
        node.closeAllConnections();
    }
}

async function main() {
    for (const check of [contract, keyedDelays, requests, faults]) await check();
    return { passed: true };
}

async function checkFake() {
    client.define('echo', (args) => args);
    await contract();
    await keyedDelays();
    client.reset();
    const activationId = await functions.start('mail', { to: 'ada' });
    assert.deepEqual(client.calls, [{ activationId, method: 'start', name: 'mail', args: { to: 'ada' }, options: {}, cancelled: false }]);
    assert.equal((await import('@whisp/functions')).functions, functions);
    console.log('passed');
}

if (client.define) checkFake();
