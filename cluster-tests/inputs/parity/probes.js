// The Node.js function of the parity test.
'use strict';

const { spawnSync } = require('node:child_process');
const crypto = require('node:crypto');
const { once } = require('node:events');
const fs = require('node:fs');
const http = require('node:http');
const os = require('node:os');
const path = require('node:path');
const { json } = require('node:stream/consumers');
const { setTimeout: sleep } = require('node:timers/promises');
const { Worker } = require('node:worker_threads');

const GREETING = process.env.GREETING;
const agent = new http.Agent({ keepAlive: true, maxSockets: 1 });
let calls = 0;

async function api(method, resource, body) {
    const url = `${process.env.__OW_API_HOST}/api/v1/namespaces/_/${resource}`;
    const headers = { 'content-type': 'application/json' };
    const request = http.request(url, { method, agent, headers, auth: process.env.__OW_API_KEY });
    const [response] = await once(request.end(JSON.stringify(body)), 'response');
    return json(response);
}

async function meet(token, callers) {
    await api('PUT', `triggers/${token}`, {});
    for (const caller of callers) {
        while ((await api('GET', `triggers/${caller}`)).error) await sleep(50);
    }
}

async function thread(token) {
    const code = "const { parentPort, workerData } = require('node:worker_threads'); parentPort.postMessage([workerData, process.env.GREETING]);";
    const worker = new Worker(code, { eval: true, workerData: token });
    const [[message]] = await Promise.all([once(worker, 'message'), once(worker, 'exit')]);
    return message;
}

function childProcess(token) {
    const child = spawnSync('sh', ['-c', 'cat; echo " $GREETING"; exit 3'], { input: token, encoding: 'utf8' });
    return [child.status, child.stdout];
}

function stackTrace(token) {
    return new Error(token).stack.split('\n').filter((line) => line.includes(token) || line.includes(__filename));
}

exports.main = async ({ token, callers, megabytes }) => {
    calls += 1;
    const scratch = path.join(fs.mkdtempSync(path.join(os.tmpdir(), 'call-')), 'token');
    const lock = path.join(os.tmpdir(), 'lock');
    fs.writeFileSync(scratch, token);
    fs.writeFileSync(lock, token, { flag: 'wx' });
    await meet(token, callers);
    const plugins = path.join(__dirname, 'plugins');
    const probes = {
        connection: () => Promise.all([1, 2, 3, 4, 5].map(async () => (await api('GET', `triggers/${token}`)).name)),
        api: () => api('POST', 'actions/echo?blocking=true&result=true', { token }),
        'temporary file': () => fs.readFileSync(scratch, 'utf8'),
        locks: () => fs.readFileSync(lock, 'utf8'),
        threads: () => thread(token),
        'child process': () => childProcess(token),
        resources: () => [fs.readFileSync(path.join(__dirname, 'data.txt'), 'utf8'), process.cwd()],
        'plug-ins': () => fs.readdirSync(plugins).map((name) => require(path.join(plugins, name)).name),
        'stack trace': () => stackTrace(token),
        'top level': () => [GREETING, calls],
        memory: () => Buffer.alloc(megabytes << 20, 'x').length,
    };
    const answers = {};
    for (const [name, probe] of Object.entries(probes)) {
        try {
            answers[name] = await probe();
        } catch (error) {
            answers[name] = { failed: String(error) };
        }
    }
    fs.rmSync(lock);
    return { probes: answers, random: [Math.random(), crypto.randomUUID()] };
};
