// An action's life in the dashboard, with markup in everything that a user controls.
const assert = require('node:assert/strict');

const { controlsOf } = require('./controls');
const { signIn } = require('./sign-in');

const MARKUP = '<img src=x onerror=alert(1)><b id=injected>';
// Names cannot contain `<`, but browsers decode these entities without a semicolon.
const NAME = 'shop/a&lt b&amp';
const ROUTE = `actions/shop/${encodeURIComponent('a&lt b&amp')}`;
const CODE = `function main(p) { console.log(p.text); console.error('warned'); return p.fail ? { error: p.text } : { text: p.text }; }`;

require('./harness').run(async ({ page, open, key, api, until, input }) => {
  const { press, fill, choose, submit, cells } = controlsOf({ page });
  const link = (name) => page.getByRole('link', { name, exact: true });
  const card = (name) => page.getByRole('region', { name, exact: true });
  const editor = page.getByRole('textbox', { name: 'Source code' });
  const sees = (text, scope = page) => scope.getByText(text).first().waitFor();
  const assertNoMarkup = async () => assert.equal(await page.locator('#injected, main img').count(), 0);
  async function replaceCode(code) {
    await editor.press('Control+a');
    await page.keyboard.insertText(code);
  }

  const scripts = [];
  page.on('request', (request) => scripts.push(request.url()));
  const hasLoadedEditor = () => scripts.some((url) => url.includes('CodeMirror'));
  await open('/');
  await signIn(page, key);
  await sees('This namespace has no actions yet');

  await open('/packages');
  await press('New package');
  await fill({ Name: 'shop' });
  await submit();
  await sees('This package has no actions');
  assert.ok(!hasLoadedEditor());

  // Creating.
  await link('New action').click();
  await page.getByRole('textbox', { name: 'Name' }).fill(`shop/${MARKUP}`);
  await press('Create action');
  await sees('Use letters, digits');
  await page.getByRole('textbox', { name: 'Name' }).fill(NAME);
  await page.getByText('Web action').click();
  await press('Create action');
  await page.getByRole('heading', { name: NAME }).waitFor();
  assert.ok(hasLoadedEditor());
  assert.ok((await api('GET', ROUTE)).annotations.some(({ key, value }) => key === 'web-strict' && value === true));
  const webUrl = await page.locator('.web-url a').first().getAttribute('href');
  assert.equal(webUrl, `${input.apiUrl}/api/v1/web/tester/shop/a%26lt%20b%26amp`);
  assert.deepEqual(await (await fetch(`${webUrl}?name=web`)).json(), { greeting: 'Hello, web!' });

  // Saving changes the code and nothing else, and keeps CRLF line endings.
  const before = await api('PUT', `${ROUTE}?overwrite=true`, {
    exec: { kind: 'nodejs:default', code: '// first\r\n', main: 'main' },
    parameters: [{ key: 'secret', value: 'hunter2' }],
    annotations: [{ key: 'description', value: MARKUP }],
    limits: { memory: 128, timeout: 50_000 },
  });
  await page.reload();
  await sees('// first', editor);
  await sees(MARKUP);
  await replaceCode('// second\n');
  await editor.press('Control+s');
  await sees('Version 0.0.3');
  const after = await api('GET', ROUTE);
  assert.deepEqual(after, {
    ...before,
    exec: { ...before.exec, code: '// second\r\n' },
    version: '0.0.3',
    updated: after.updated,
  });

  // A draft survives leaving the editor, and does not silently replace a concurrent change.
  await replaceCode(CODE);
  await page.getByRole('tab', { name: 'Settings' }).click();
  await sees('secret', card('Parameters'));
  assert.equal(await page.getByText('hunter2').count(), 0);
  await press('Edit');
  await fill({ 'Memory (MB)': '256' });
  await submit();
  await page.getByRole('tab', { name: 'Code' }).click();
  await sees('warned', editor);
  await api('PUT', `${ROUTE}?overwrite=true`, { exec: { kind: 'nodejs:default', code: '// theirs' } });
  await editor.press('Control+s');
  await sees('Someone else changed this code');
  assert.equal((await api('GET', ROUTE)).exec.code, '// theirs');
  await press('Overwrite with mine');
  await sees('Version 0.0.6');
  const { exec, limits } = await api('GET', ROUTE);
  assert.deepEqual([exec.code, limits.memory, limits.timeout], [CODE, 256, 50_000]);

  // Invoking.
  await page.getByRole('textbox', { name: 'Parameters' }).fill('[1]');
  await press('Invoke');
  await sees('Enter a JSON object');
  await page.getByRole('textbox', { name: 'Parameters' }).fill(JSON.stringify({ text: MARKUP, fail: true }));
  await press('Invoke');
  await sees('Application error', card('Result'));
  await sees(`"error": "${MARKUP}"`, card('Result'));
  await sees(MARKUP, page.getByRole('group', { name: 'Log lines' }));
  await assertNoMarkup();
  await link('View activation').click();
  await sees('warned', card('Logs').locator('.stderr'));
  await sees(MARKUP, card('Logs'));
  await sees(MARKUP, card('Result'));
  await assertNoMarkup();

  // The list gains new activations without a reload.
  await api('PUT', 'actions/inner', { exec: { kind: 'sequence', components: [`/_/${NAME}`, `/_/${NAME}`] } });
  await api('PUT', 'actions/outer', { exec: { kind: 'sequence', components: ['/_/inner', `/_/${NAME}`] } });
  const listed = (expected) =>
    until(async () =>
      assert.deepEqual(
        (await cells('Activations')).map(([name, status]) => `${name} ${status}`).sort(),
        expected.sort(),
      ),
    );
  await open('/activations');
  await listed([`${NAME} Application error`, `${NAME} Success`]);
  await api('POST', 'actions/outer?blocking=true', { text: 'passed along' });
  await listed([`${NAME} Application error`, ...Array(4).fill(`${NAME} Success`), 'inner Success', 'outer Success']);
  await choose('Status', 'Any error');
  await listed([`${NAME} Application error`]);
  await page.getByRole('searchbox').fill('out');
  await sees('No activations match');
  await choose('Status', 'Any status');
  await listed(['outer Success']);

  // The waterfall has nested steps, one after the other.
  await link('outer').click();
  const steps = page.getByRole('list', { name: 'Steps' }).getByRole('link').locator('.truncate');
  await until(async () =>
    assert.deepEqual(
      (await steps.allInnerTexts()).map((text) => text.trim()),
      ['outer', 'inner', NAME, NAME, NAME],
    ),
  );
  const offsets = await page
    .locator('.step-bar.tone-success:not(.parent)')
    .evaluateAll((bars) => bars.map((bar) => parseFloat(bar.style.left)));
  assert.ok(offsets[0] <= offsets[1] && offsets[1] <= offsets[2] && offsets[0] < offsets[2], `${offsets}`);

  // The overview counts actions, not sequences.
  await until(async () => assert.equal((await api('GET', 'activationstats')).total.activations, 5));
  await open('/');
  const stat = (label) =>
    page
      .locator('.stat', { has: page.getByText(label, { exact: true }) })
      .locator('.stat-value')
      .innerText();
  await until(async () => assert.deepEqual([await stat('Calls'), await stat('Error rate')], ['5', '20%']));
  const { total } = await api('GET', 'activationstats');
  assert.ok(Math.abs(Number(/^(.*) USD$/.exec(await stat('Cost'))[1]) / total.cost - 1) < 0.01);
  for (const title of ['Rate', 'Latency', 'Errors', 'Cold starts', 'Cost'])
    await card(title).locator('canvas').waitFor();

  // Deleting asks first.
  await card('Busiest actions').locator(link(NAME)).click();
  await press('Delete');
  await press('Cancel');
  await api('GET', ROUTE);
  await press('Delete');
  await submit();
  await until(async () =>
    assert.deepEqual(
      (await cells('Actions')).map(([name]) => name),
      ['outer', 'inner'],
    ),
  );
  await open(`/actions/${encodeURIComponent(MARKUP)}`);
  await page.getByRole('heading', { name: MARKUP }).waitFor();
  await sees('illegal characters');
  await assertNoMarkup();
});
