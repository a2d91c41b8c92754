// An action that checks `@whisp/state` against its node. `checks.py` does the same in Python.
const assert = require('assert/strict');
const { once } = require('events');
const http = require('http');
const { state, StateError, ConditionFailedError } = require('@whisp/state');

async function collect(/** @type {AsyncIterable<string>} */ keys) {
    const all = [];
    for await (const key of keys) all.push(key);
    return all;
}

async function values() {
    assert.equal(await state.get('js.absent'), undefined);
    const etag = await state.put('js.text', 'grüezi', { ifNoneMatch: '*' });
    const entry = await state.getEntry('js.text');
    assert.deepEqual([entry.text, entry.etag, entry.expires], ['grüezi', etag, undefined]);
    await state.putJson('js.json', { a: [1] }, { ttl: 600 });
    assert.deepEqual(await state.getJson('js.json'), { a: [1] });
    assert.ok(Math.abs((await state.getEntry('js.json')).expires - Date.now() - 600_000) < 120_000);
    const expiry = async () => (await state.getEntry('js.window')).expires.getTime();
    await state.update('js.window', () => 1, { ttl: 600 });
    const first = await expiry();
    assert.deepEqual([await state.update('js.window', (count) => count + 1), await expiry()], [2, first]);
    await state.update('js.window', (count) => count + 1, { ttl: 6000 });
    assert.ok(await expiry() > first + 5_000_000);
    for (const bytes of [Buffer.alloc(0), Buffer.alloc(1 << 20, Buffer.from([255, 0, 13, 10, 13, 10, 7]))]) {
        await state.put('js.bytes', bytes);
        assert.ok(bytes.equals(await state.getBytes('js.bytes')));
    }
    await assert.rejects(state.get('js.bytes'), /utf-8/);
    assert.deepEqual([await state.delete('js.bytes'), await state.delete('js.bytes')], [true, false]);

    await assert.rejects(state.put('js.text', 'x', { ifNoneMatch: '*' }), ConditionFailedError);
    await assert.rejects(state.delete('js.text', { ifMatch: '"999999999"' }), { status: 412, message: /'js.text'/ });
    await assert.rejects(state.increment('js.text'), { name: 'StateError', status: 409, inDoubt: false });
    await assert.rejects(state.put('js.text', 'x'.repeat(3 << 19)), { status: 413 });
    await assert.rejects(state.put('js.text', 'x'.repeat(20 << 20)), { status: 413 });
    const { deleted, values } = await state.batch([
        { op: 'delete', key: 'js.text', ifMatch: etag },
        { op: 'put', key: 'js.bytes', value: Uint8Array.of(255) },
        { op: 'increment', key: 'js.sum', by: -3 },
    ]);
    assert.deepEqual([deleted, values, [...await state.getBytes('js.bytes')]], [1, [-3], [255]]);
    await state.put('js.sum', String(2 ** 53));
    await assert.rejects(state.increment('js.sum'), RangeError);
}

async function badInput() {
    for (const key of ['', '..', 'js.json?ttl=1', 'js.json#', '../batch', 'js%2Ejson', 'js.json\n', 'a b', 'é']) {
        await assert.rejects(state.put(key, 'x'), { status: 400, message: /A key must/ }, key);
    }
    for (const prefix of ['js.*', 'js&cursor=0']) await assert.rejects(collect(state.list(prefix)), { status: 400 });
    for (const options of [{ ttl: 0 }, { tll: 5 }, { ifMatch: undefined }, { ifMatch: '1\r\na: b' }, 60]) {
        await assert.rejects(state.put('js.json', 'x', options), TypeError);
    }
    await assert.rejects(state.batch([{ op: 'delete', key: 'js.json', ifMatch: undefined }]), TypeError);
    await assert.rejects(state.batch([{ op: 'put', key: 'js.json', value: 'x', ttl: NaN }]), TypeError);
    await assert.rejects(state.put('js.json', {}), TypeError);
    await assert.rejects(state.update('js.json', () => {}), TypeError);
    assert.deepEqual(await state.getJson('js.json'), { a: [1] });
}

async function concurrency() {
    // More requests than connections, and more long keys than a page holds.
    const keys = Array.from({ length: 100 }, (_, n) => `js.page.${100 + n}`.padEnd(1024, 'x'));
    await Promise.all(keys.map((key, n) => state.put(key, String(n))));
    assert.deepEqual(await Promise.all(keys.map((key) => state.getJson(key))), keys.map((_, n) => n));
    assert.deepEqual(await collect(state.list('js.page.')), keys);
    assert.deepEqual(await collect(state.list(keys[0])), [keys[0]]);
    await Promise.all(keys.slice(0, 16).map(() => state.update('js.updated', (count = 0) => count + 1)));
    assert.equal(await state.get('js.updated'), '16');
}

async function faults() {
    const direct = process.env.__OW_STATE_URL;
    const { origin, pathname } = new URL(direct);
    /** @type {(string | number)[]} what the proxy does to the next requests */
    let plan = [];
    let connections = 0;
    /** @type {Set<string>} */
    const writers = new Set();
    const proxy = http.createServer((request, response) => {
        const fault = plan.shift();
        const answer = (status, body) => response.writeHead(status, { 'content-length': body.length }).end(body);
        if (fault === 429 || fault === 508) return answer(fault, '{"error": "Refused."}');
        const { method, headers, socket } = request;
        if (headers['x-whisp-idempotency'] === 'sequential') writers.add(headers['idempotency-key'].split('.')[0]);
        request.pipe(http.request(origin + request.url, { method, headers, agent: false }, async (reply) => {
            const body = Buffer.concat(await reply.toArray());
            if (fault === 'drop') socket.destroy();
            else if (fault === 'truncate') socket.end('HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n{');
            else answer(fault ?? reply.statusCode, body);
        }));
    });
    proxy.keepAliveTimeout = 0;
    await once(proxy.on('connection', () => connections++).listen(0, '127.0.0.1'), 'listening');
    process.env.__OW_STATE_URL = `http://127.0.0.1:${proxy.address().port}${pathname}`;
    try {
        assert.deepEqual([await state.increment('js.once'), await state.increment('js.once'), connections], [1, 2, 1]);
        proxy.closeAllConnections();
        assert.equal(await state.increment('js.once'), 3);
        // The node applies each of these attempts, unless it recognizes it.
        plan = ['drop', 503, 'truncate'];
        assert.equal(await state.increment('js.once'), 4);
        for (const status of [429, 508]) {
            plan = [status];
            await assert.rejects(state.increment('js.once'), { status, message: 'Refused.', inDoubt: false });
        }
        plan = Array(7).fill('drop');
        await assert.rejects(state.increment('js.once'), (error) => error instanceof StateError && error.inDoubt);
        assert.deepEqual([plan.length, await state.get('js.once')], [1, '5']);

        // A writer lasts until it has to retry, and writes that wait for a connection share the writers.
        writers.clear();
        plan = [200, 503];
        for (const count of [1, 1, 2, 2]) {
            await state.increment('js.shared');
            assert.equal(writers.size, count);
        }
        await Promise.all(Array.from({ length: 200 }, () => state.increment('js.shared')));
        assert.equal(await state.get('js.shared'), '204');
        assert.ok(writers.size <= 130, `${writers.size} writers`);
    } finally {
        process.env.__OW_STATE_URL = direct;
        proxy.close();
        proxy.closeAllConnections();
    }
}

async function main() {
    for (const check of [values, badInput, concurrency, faults]) await check();
    return { passed: true };
}
