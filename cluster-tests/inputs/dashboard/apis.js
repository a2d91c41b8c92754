// Gateway APIs: operations, policies, keys, usage and responses. Actions return their arguments.
const assert = require('node:assert/strict');
const { execSync } = require('node:child_process');
const { controlsOf } = require('./controls');
const { cutOff, onPhone } = require('./phone');
const { signIn } = require('./sign-in');

const MARKUP = '<img src=x onerror=alert(1)>';
const WEB_SECRET = 'secret-of-the-web-action';

require('./harness').run(async (tools) => {
  const { page, open, api, until, key } = tools;
  const { press, fill, choose, submit, submitAndFail, cells, review } = controlsOf(tools);
  const tab = (name) => page.getByRole('tab', { name }).click();
  const columns = async (table, ...indexes) => (await cells(table)).map((row) => indexes.map((index) => row[index]));
  const issue = async (name) => {
    await press('Issue key');
    await fill({ 'Name (optional)': name });
    await submit();
    return page.getByRole('region', { name: 'New key' });
  };
  const exec = { kind: 'nodejs:20', code: 'echo' };
  const annotations = [
    { key: 'web-export', value: true },
    { key: 'require-whisk-auth', value: WEB_SECRET },
  ];
  await api('PUT', 'actions/items', { exec, annotations });
  await api('PUT', 'actions/internal', { exec });

  await open('/apis/absent');
  await signIn(page, key);
  await page.getByText('No such API').waitFor();
  await open('/apis');
  await page.getByText('No APIs yet').waitFor();
  await review('apis-empty');

  await press('New API');
  await fill({ 'Base path': '/shop/v2', Path: '/items', 'Web action': 'internal' });
  await submitAndFail('internal is not a web action');
  await review('api-new');
  await fill({ 'Web action': 'items' });
  await submit();
  const url = await page.locator('.page-header code').innerText();
  const call = async (path, options) => (await fetch(url + path, options)).status;
  assert.equal(await call('/items'), 200);
  const { apis } = await api('GET', '/api/v1/web/whisk.system/apimgmt/getApi.http');
  assert.equal(apis[0].value.apidoc['x-whisp-credentials'], 'listed-origins');
  assert.equal(apis[0].value.apidoc['x-whisp-protect-parameters'], true);

  await press('Add operation');
  await fill({ Path: '/items', 'Web action': 'items' });
  await submitAndFail('already exists');
  await fill({ Path: '/items/{id}' });
  await choose('Method', 'PUT');
  await submit();
  const operations = (access) => [
    ['GET /items', 'items', 'json', access],
    ['PUT /items/{id}', 'items', 'http', access],
  ];
  await until(async () => assert.deepEqual(await columns('Operations', 0, 1, 2, 3), operations('Public')));

  // The key in the suggested command works, is shown once, and stops working when it is revoked.
  await tab('Keys');
  await press('Require keys');
  await submit();
  assert.equal(await call('/items'), 401);
  const issued = await issue(MARKUP);
  const secret = await issued.locator('.copyable code').innerText();
  const curl = async (card) =>
    JSON.parse(execSync(`${await card.locator('.command code').innerText()} -sSf --noproxy '*'`));
  assert.equal((await curl(issued)).__ow_headers['x-api-key'], secret);
  await until(async () => assert.deepEqual(await columns('Keys', 0), [[MARKUP]]));
  await review('api-keys');
  await tab('Operations');
  await until(async () => assert.deepEqual(await columns('Operations', 0, 1, 2, 3), operations('Key')));
  await page.getByText('Key in the header x-api-key').waitFor();
  assert.ok(!(await page.content()).includes(WEB_SECRET));
  const closed = async () => (await api('GET', 'apis')).closed.length;
  assert.equal(await closed(), 1);
  await press('Open own URLs');
  await submit();
  assert.equal(await closed(), 0);
  await press('Close own URLs');
  await submit();
  assert.equal(await closed(), 1);
  await tab('Keys');
  await page.getByRole('table', { name: 'Keys' }).waitFor();
  assert.ok(!(await page.content()).includes(secret));

  const headers = { 'x-api-key': secret, 'Content-Type': 'application/json' };
  assert.equal(await call('/items/7', { method: 'PUT', headers, body: '{"statusCode": 500}' }), 500);
  await tab('Usage');
  await until(async () => {
    assert.deepEqual(await columns('By operation', 0, 1, 2, 3), [
      ['GET /items', '3', '1', '0'],
      ['PUT /items/{id}', '1', '0', '1'],
    ]);
    assert.deepEqual((await columns('By key', 0, 1)).sort(), [
      ['(no key)', '2'],
      [MARKUP, '2'],
    ]);
  });
  await review('api-usage');
  await page.getByText('30 d').click();
  await page.getByRole('heading', { name: 'Calls per day' }).waitFor();
  // The calls are in the last bar, or partly in the one before if midnight has just passed.
  const plot = page.getByRole('figure', { name: 'Calls by status' });
  let plotted = 0;
  for (const step of ['End', 'ArrowLeft']) {
    await plot.press(step);
    await until(async () => assert.equal(await plot.locator('strong').count(), 3));
    for (const text of await plot.locator('strong').allInnerTexts()) plotted += Number(text);
  }
  assert.equal(plotted, 4);

  await tab('Responses');
  await until(async () => assert.deepEqual((await columns('Responses', 1)).flat(), ['500', '200', '401', '200']));
  await review('api-responses');
  const table = page.getByRole('table', { name: 'Responses' });
  const times = table.locator('td:nth-child(1)');
  assert.deepEqual(await cutOff(times), []);
  await onPhone(tools, async () => {
    await until(async () => assert.deepEqual(await cutOff(table.locator('td:nth-child(-n + 2)')), []));
  });
  await choose('Status', '5xx');
  await until(async () => assert.deepEqual(await columns('Responses', 1, 4), [['500', MARKUP]]));
  const link = await page.getByRole('link', { name: 'Activation', exact: true }).getAttribute('href');
  await until(async () => assert.equal((await api('GET', link.slice(2))).response.result.statusCode, 500));

  await tab('Keys');
  await press(`Revoke ${MARKUP}`);
  await submit();
  await page.getByText('No keys yet').waitFor();
  assert.equal(await call('/items', { headers }), 401);

  // An imported document at the base path `/`, with policies of single operations.
  const target = { 'x-openwhisk': { url: '/api/v1/web/_/default/open.json' } };
  await api('PUT', 'actions/open', { exec, annotations: annotations.slice(0, 1) });
  const swagger = {
    swagger: '2.0',
    basePath: '/',
    info: { title: MARKUP },
    securityDefinitions: { client_id: { type: 'apiKey', in: 'query', name: 'id' }, client_secret: { type: 'apiKey' } },
    'x-ibm-rate-limit': [{ rate: 1000, unit: 'minute' }],
    paths: {
      '/health': { get: { ...target, security: [] } },
      "/it's": { post: { ...target, 'x-ibm-rate-limit': [{ rate: '5', unit: 'second', units: 10, scope: 'api' }] } },
    },
  };
  await api('POST', '/api/v1/web/whisk.system/apimgmt/createApi.http', { apidoc: { namespace: '_', swagger } });
  await open('/apis');
  await page.reload();
  await until(async () =>
    assert.deepEqual(await columns('APIs', 0, 1, 2, 3, 4), [
      [MARKUP, '/', '2', '0', '0'],
      ['/shop/v2', '/shop/v2', '2', '5', '1'],
    ]),
  );
  await review('apis');
  await page.getByRole('link', { name: MARKUP }).click();
  await page.getByText('1,000 per minute per key').waitFor();
  assert.deepEqual(await columns('Operations', 0, 3, 4), [
    ['GET /health', 'Public', '–'],
    ["POST /it's", 'Key', '5 per 10 seconds'],
  ]);
  await review('api-operations');
  await press('Delete GET /health');
  await submit();
  await until(async () => assert.deepEqual(await columns('Operations', 0), [["POST /it's"]]));
  await tab('Keys');
  assert.equal((await curl(await issue(''))).__ow_method, 'post');

  await press('Delete');
  await submit();
  assert.deepEqual(
    (await api('GET', 'apis')).apis.map(({ basePath }) => basePath),
    ['/shop/v2'],
  );
});
