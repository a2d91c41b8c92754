// The npm client's `routes`, managed through one node and called on another. Actions must return their arguments.
// Environment: API_HOST, OTHER_HOST, API_KEY, NAMESPACE, and NODE_PATH for the client.
'use strict';

const assert = require('node:assert/strict');
const openwhisk = require('openwhisk');
const { fails, run } = require('./client-support');

const { API_HOST: apihost, OTHER_HOST: other, API_KEY: key, NAMESPACE: namespace } = process.env;
const ow = openwhisk({ apihost, api_key: key });
const withToken = openwhisk({ apihost, api_key: key, apigw_token: 'ignored' });

const call = (path, method = 'GET') => fetch(`https://${other}/api/${namespace}${path}`, { method });
const basePaths = (list) => list.apis.map((api) => api.value.apidoc.basePath);

async function create() {
  await ow.packages.create({ name: 'shop' });
  const annotations = { 'web-export': true, 'require-whisk-auth': 'secret' };
  await ow.actions.create({ name: 'shop/books', kind: 'nodejs:20', action: 'echo', annotations });
  const route = { basepath: '/shop', action: 'shop/books', secure_key: 'secret' };
  const created = await ow.routes.create({ ...route, name: 'Shop', relpath: '/books', operation: 'GET' });
  assert.equal(created.gwApiUrl, `https://${apihost}/api/${namespace}/shop`);
  await withToken.routes.create({ ...route, relpath: '/books/{id}', operation: 'PUT', responsetype: 'http' });
  await ow.routes.create({ relpath: '/open', operation: 'GET', action: `/${namespace}/shop/books` });

  assert.equal((await (await call('/shop/books?page=2')).json()).page, '2');
  assert.equal(await (await call('/shop/books/7?body=stored', 'PUT')).text(), 'stored');
  assert.equal((await call('/open')).status, 401);
  await fails(ow.routes.create({ ...route, relpath: '/{id}', operation: 'GET' }), 502, /response type of '.http'/);
}

async function list() {
  assert.deepEqual(basePaths(await ow.routes.list()), ['/', '/shop']);
  assert.deepEqual(basePaths(await withToken.routes.list({ skip: 1, limit: 5 })), ['/shop']);
  assert.deepEqual(basePaths(await ow.routes.get({ name: 'Shop' })), ['/shop']);
  assert.deepEqual(basePaths(await ow.routes.get({ basepath: '/none' })), []);
}

async function swagger() {
  const { apidoc } = (await ow.routes.get({ basepath: '/shop' })).apis[0].value;
  await ow.routes.create({ swagger: { ...apidoc, basePath: '/copy', info: { title: 'Copy' } } });
  assert.equal((await call('/copy/books')).status, 200);
}

async function removal() {
  await ow.routes.delete({ basepath: '/shop', relpath: '/books', operation: 'GET' });
  assert.equal((await call('/shop/books')).status, 404);
  for (const api of [{ name: 'Copy' }, { basepath: '/shop' }, { basepath: '/' }]) await ow.routes.delete(api);
  await fails(ow.routes.delete({ basepath: '/shop' }), 502, /API '\/shop' does not exist/);
}

run(create, list, swagger, removal);
