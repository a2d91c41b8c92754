// The state browser. The node allows 1 MB of state.
const assert = require('node:assert/strict');
const fs = require('node:fs');

const { controlsOf } = require('./controls');
const { onPhone } = require('./phone');
const { signIn } = require('./sign-in');

const CONTAINER = '/api/v1/state/containers/_';
const NEVER_MS = 253_402_300_799_999;
const HOUR_MS = 3_600_000;
const HTML = '<img src=x onerror=alert(1)>\n  <b>ü</b>\n';
const BINARY = Buffer.from([0xff, 0, 13, 10, 0xfe]);

async function creating({ page, open, press, fill, choose, submit, submitAndFail, dialog, review, get }) {
  await page.getByText('No keys yet').waitFor();
  await press('New key');
  await fill({ Key: 'a/b', Value: HTML });
  await submitAndFail('Use 1 to 1,024 letters');
  await fill({ Key: 'page' });
  await review('state-new');
  await submit();
  assert.deepEqual(await get('page'), { value: Buffer.from(HTML), expiresMs: NEVER_MS });

  await press('New key');
  await fill({ Key: 'page' });
  await submitAndFail('This key exists');
  await fill({ Key: 'blob' });
  const upload = (buffer) => dialog.locator('[type=file]').setInputFiles({ name: 'f', mimeType: 'text/html', buffer });
  await upload(Buffer.alloc(2 ** 20));
  await submitAndFail('would exceed 1048576 bytes');
  await upload(BINARY);
  await choose('Expires', 'After a time');
  await fill({ 'Seconds from now': '0' });
  await submitAndFail('Enter a whole number');
  await fill({ 'Seconds from now': '7200' });
  await submit();
  assert.equal(Math.round(((await get('blob')).expiresMs - Date.now()) / HOUR_MS), 2);

  await page.getByRole('link', { name: 'page', exact: true }).click();
  assert.equal(await page.getByRole('group', { name: 'Value' }).textContent(), HTML);
  await review('state-key');
  await open('/state/blob');
  await page.getByText('Binary data').waitFor();
  const [download] = await Promise.all([page.waitForEvent('download'), press('Download')]);
  assert.deepEqual(fs.readFileSync(await download.path()), BINARY);
  await press('Edit');
  await choose('Expires', 'Never');
  await submit();
  assert.deepEqual(await get('blob'), { value: BINARY, expiresMs: NEVER_MS });
}

async function editing({ page, open, press, fill, submit, submitAndFail, dialog, get, put }) {
  // The expiry is the node's, whatever the browser's clock says.
  await page.clock.setSystemTime(Date.now() + HOUR_MS / 2);
  for (const [key, ttl, before, added] of [
    ['crlf', 3600, '\ufeffa\r\nb', '\r\nz'],
    ['mixed', 'never', 'a\r\nb\nc\rd ', '\nz'],
  ]) {
    await put(key, before, ttl);
    const { expiresMs } = await get(key);
    await open(`/state/${key}`);
    await press('Edit');
    await dialog.getByLabel('Value').press('Control+End');
    await page.keyboard.type('\nz');
    await submit();
    const after = await get(key);
    assert.equal(after.value.toString(), before + added);
    assert.ok(Math.abs(after.expiresMs - expiresMs) < 30_000, `${after.expiresMs} is not ${expiresMs}`);
  }

  await page.getByRole('group', { name: 'Value' }).getByText('z').waitFor();
  await press('Edit');
  await fill({ Value: 'mine' });
  await put('mixed', 'theirs', 'never');
  await submitAndFail('Nothing was saved');
  await page.locator('pre', { hasText: 'theirs' }).waitFor();
  // The page has reloaded, but the editor still has the old ETag.
  await Promise.all([page.waitForResponse((response) => response.status() === 412), press('Save key')]);
  assert.equal((await get('mixed')).value.toString(), 'theirs');
  await press('Cancel');
  await press('Edit');
  assert.equal(await dialog.getByLabel('Value').inputValue(), 'theirs');
  await submit();

  await press('Delete');
  await submit();
  await page.getByRole('link', { name: 'crlf' }).waitFor();
  await open('/state/mixed');
  await page.getByText('No such key').waitFor();
}

async function listing(tools) {
  const { page, open, api, until, press, cells, review, screenshot, put } = tools;
  const name = (number) => `user.${String(number).padStart(4, '0')}`;
  for (let first = 0; first < 1002; first += 30) {
    const operations = Array.from({ length: 30 }, (_, index) => ({ op: 'increment', key: name(first + index) }));
    await api('POST', `${CONTAINER}/batch`, { operations: operations.slice(0, 1002 - first) });
  }
  const long = 'k'.repeat(1024);
  await put(long, 'v'.repeat(5000), 3600);
  const shows = (keys) => until(async () => assert.deepEqual((await cells('State keys')).flat(), keys));
  const search = page.getByRole('searchbox');

  await open('/state');
  // The page may still have the size from before those writes in its cache.
  await page.reload();
  await page.getByText('1,006', { exact: true }).waitFor();
  await page.getByRole('meter').getByText('% of 1 MiB').waitFor();
  await review('state-list');
  await onPhone(tools, () => screenshot('state-list-phone'));
  await search.fill('user.');
  await page.getByRole('link', { name: 'blob' }).waitFor({ state: 'detached' });
  await press('Next');
  await shows([name(1000), name(1001)]);
  assert.ok(await page.getByRole('button', { name: 'Next' }).isDisabled());
  await press('Previous');
  await page.getByText('Page 1, 1,000 keys').waitFor();
  await press('Next');
  await search.fill('b');
  await shows(['blob']);
  await search.fill('<');
  await page.getByText('Keys have only letters').waitFor();

  await open(`/state/${long}`);
  await page.getByRole('group', { name: 'Value' }).waitFor();
  await onPhone(tools, async () => {
    await screenshot('state-key-phone');
    await press('Edit');
    await screenshot('state-edit-phone');
    await press('Cancel');
  });
}

async function roles({ page, open, api, screenshot }) {
  await open('/sign-in');
  await signIn(page, (await api('POST', 'keys', { name: 'invoker', role: 'invoker' })).key);
  await page.getByText('1,006', { exact: true }).waitFor();
  await screenshot('state-overview');
  for (const [route, button] of [
    ['/state/page', 'Edit'],
    ['/state', 'New key'],
  ]) {
    await open(route);
    await page.locator('.refused').getByRole('button', { name: button, disabled: true }).waitFor();
    await page.getByRole('alert').getByText("needs the role 'deployer'").waitFor();
  }
  await page.getByText('1,006', { exact: true }).waitFor();
}

require('./harness').run(async (tools) => {
  const { page, open, url, key } = tools;
  await open('/state');
  await signIn(page, key);
  async function send(method, path, body) {
    const headers = { Authorization: `Basic ${btoa(key)}` };
    const response = await fetch(new URL(`${CONTAINER}/data/${path}`, url), { method, headers, body });
    assert.equal(response.status, 200, path);
    return response;
  }
  const put = (name, value, ttl) => send('PUT', `${name}?ttl=${ttl}`, value);
  async function get(name) {
    const response = await send('GET', name);
    // This origin holds credentials, so it must never render a value.
    assert.equal(response.headers.get('content-type'), 'application/octet-stream');
    assert.match(response.headers.get('content-security-policy'), /sandbox/);
    const expiresMs = Number(response.headers.get('x-key-expires-ms'));
    return { value: Buffer.from(await response.arrayBuffer()), expiresMs };
  }
  for (const part of [creating, editing, listing, roles]) await part({ ...tools, ...controlsOf(tools), get, put });
});
