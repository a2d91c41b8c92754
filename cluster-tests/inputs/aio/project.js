// Builds, deploys, syncs and undeploys a project with @adobe/aio-lib-runtime, in the current directory.
// Environment: API_HOST, API_KEY, NAMESPACE, and NODE_PATH for the library.
'use strict';

const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const runtime = require('@adobe/aio-lib-runtime');
const { annotation, names, ruleOutcomes, run } = require('../client-support');

const { API_HOST: apihost, API_KEY: auth, NAMESPACE: namespace } = process.env;
const root = process.cwd();
const quiet = () => {};
const connect = () => runtime.init({ apihost, api_key: auth, namespace });
const web = (route, options) => fetch(`${apihost}/api/v1/web/${namespace}/site/${route}`, options);

// The library refuses `nodejs:default`.
const kind = `nodejs:${parseInt(process.versions.node)}`;
const site = {
  inputs: { greeting: 'hello' },
  actions: {
    greet: { function: 'actions/greet.js', runtime: kind, web: 'yes', annotations: { 'require-whisk-auth': 'secret' } },
    respond: { function: 'actions/respond.js', runtime: kind, limits: { memorySize: 128 } },
  },
  sequences: { welcome: { actions: 'greet, respond', web: 'yes' } },
  triggers: { visit: { inputs: { name: 'stranger' } } },
  rules: { greeting: { trigger: 'visit', action: 'greet' } },
};
const config = {
  root,
  app: { hasBackend: true, version: '1.0.0', hostname: 'localhost', defaultHostname: 'localhost' },
  ow: { apihost, apiversion: 'v1', auth, namespace, package: 'site' },
  actions: { src: path.join(root, 'actions'), dist: path.join(root, 'dist/actions') },
  manifest: { src: 'manifest.yml', packagePlaceholder: '__APP_PACKAGE__', full: { packages: { site } } },
};

async function deploy() {
  fs.cpSync(path.join(__dirname, 'actions'), config.actions.src, { recursive: true });
  const archives = await runtime.buildActions(config);
  assert.deepEqual(archives.map((file) => path.basename(file)), ['greet.zip', 'respond.zip']);
  await runtime.deployActions(config, {}, quiet);

  const ow = await connect();
  const actions = await ow.actions.list();
  assert.deepEqual(names(actions), ['greet', 'respond', 'welcome']);
  for (const entity of [...actions, ...(await ow.triggers.list())]) {
    assert.equal(annotation(entity, 'whisk-managed').projectName, 'site', entity.name);
  }
  assert.equal((await ow.actions.get('site/respond')).limits.memory, 128);
}

async function use() {
  assert.equal((await web('greet.json?name=ada')).status, 401);
  const greeting = await web('greet.json?name=ada', { headers: { 'X-Require-Whisk-Auth': 'secret' } });
  assert.deepEqual(await greeting.json(), { text: 'Hello, Ada' });

  const welcome = await web('welcome', { method: 'POST', body: new URLSearchParams({ name: 'grace' }) });
  assert.deepEqual([welcome.status, welcome.headers.get('X-Length')], [201, '12']);
  assert.deepEqual(await welcome.json(), { text: 'Hello, Grace' });

  assert.deepEqual(await visit(), [{ text: 'Hello, Stranger' }]);
}

// A sync deploys the new manifest, then lists the namespace and deletes what still has the previous manifest's hash.
async function sync() {
  const ow = await connect();
  await ow.triggers.create({ name: 'unmanaged' });
  delete site.sequences;
  delete site.actions.respond;
  site.inputs.greeting = 'welcome';
  site.actions.greet.function = 'dist/actions/site/greet.zip';
  const entities = runtime.utils.processPackage({ site }, {}, {}, {});
  await runtime.utils.syncProject('site', 'manifest.yml', JSON.stringify(site), entities, ow, quiet);

  assert.deepEqual(names(await ow.actions.list()), ['greet']);
  assert.equal((await web('welcome')).status, 404);
  assert.deepEqual(await visit(), [{ text: 'Welcome, Stranger' }]);
  assert.deepEqual(names(await ow.triggers.list()), ['unmanaged', 'visit']);
  await ow.triggers.delete({ name: 'unmanaged' });
}

async function undeploy() {
  await runtime.undeployActions(config, quiet);
  assert.equal((await web('greet.json')).status, 404);
}

/** Fires the trigger and returns the results of its rules' actions. */
async function visit() {
  const ow = await connect();
  const { activationId } = await ow.triggers.invoke({ name: 'visit' });
  return (await ruleOutcomes(ow, activationId)).map((outcome) => outcome.result);
}

run(deploy, use, sync, undeploy);
