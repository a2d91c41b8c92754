// An executable is uploaded for a kind that the node cannot compile. Its logs have colors, and its pages fit a phone.
/* global getComputedStyle */
const assert = require('node:assert/strict');
const { execFileSync } = require('node:child_process');
const fs = require('node:fs');

const { checkAccessibility } = require('./accessibility');
const { controlsOf } = require('./controls');
const { cutOff, onPhone } = require('./phone');
const { signIn } = require('./sign-in');

const COLORS = ['gray', 'red', 'green', 'yellow', 'blue', 'magenta', 'cyan', 'white'];
/** What the action prints, with `^` for the escape character, and the classes and text that are shown for it. */
const LINES = [
  [COLORS.map((name, code) => `^[3${code}m${name}`).join('') + '^[m', COLORS.map((name) => `ansi-${name}:${name}`)],
  ['^[1;91m<b>two', ['ansi-red ansi-bold:<b>two']],
  ['lines^[22m end^[39m.', ['ansi-red ansi-bold:lines', 'ansi-red: end', ':.']],
  ['^[38;5;46ma^[38;2;0;0;90mb^[38:2::250:0:250mc^[0m', ['ansi-green:a', 'ansi-blue:b', 'ansi-magenta:c']],
  ['^[48;2;31;1;4;47mno background^[0m', [':no background']],
  ['^[2K^[?25l^(B^]8;;file:///target^\\link^]8;;^\\^[3', [':link']],
];
const SCRIPT = `#!/bin/sh
while read -r request; do
${LINES.map(([line]) => `  printf '%s\\n' '${line.replaceAll('^', '\x1b')}'`).join('\n')}
  echo '{"error":"out of stock"}' >&3
done
`;

/** A zip file whose executable `exec` is the script `text`. */
function zipOf(text) {
  const program = `import io, sys, zipfile
entry, buffer = zipfile.ZipInfo('exec'), io.BytesIO()
entry.external_attr = 0o100755 << 16
with zipfile.ZipFile(buffer, 'w') as archive: archive.writestr(entry, sys.stdin.read())
sys.stdout.buffer.write(buffer.getvalue())`;
  return execFileSync('python3', ['-c', program], { input: text });
}

require('./harness').run(async (tools) => {
  const { page, open, key, api, until, screenshot } = tools;
  const { press, choose, review } = controlsOf(tools);
  const sees = (text) => page.getByText(text).first().waitFor();
  const editor = page.getByRole('textbox', { name: 'Source code' });
  async function begin(name) {
    await open('/new-action');
    await editor.waitFor();
    await page.getByRole('textbox', { name: 'Name' }).fill(name);
    await choose('Kind', 'rust:1.34');
    await sees('cannot compile source code for rust:1.34');
    assert.equal(await editor.count(), 0);
  }
  async function upload(name, content) {
    const [chooser] = await Promise.all([page.waitForEvent('filechooser'), press('Choose file')]);
    await chooser.setFiles({ name, mimeType: 'application/octet-stream', buffer: Buffer.from(content) });
    await press('Create action');
  }

  await open('/');
  await signIn(page, key);
  await begin('binary');
  await press('Create action');
  await sees('Choose the file to upload.');
  await upload('main.go', 'package main\n');
  await sees('main.go is not a Linux executable');
  await review('new-executable');
  assert.deepEqual(await api('GET', 'actions'), []);
  const binary = fs.readFileSync('/bin/true');
  await upload('true', binary);
  await sees('deployed as an archive or a binary');
  assert.equal((await api('GET', 'actions/binary')).exec.code, binary.toString('base64'));

  await begin('zipped');
  await upload('action.zip', zipOf(`#!/bin/sh\nwhile read -r request; do echo '{"from":"the zip"}' >&3; done\n`));
  await sees('Created zipped');
  await press('Invoke');
  await sees('the zip');

  await begin('colors');
  await upload('colors.sh', SCRIPT);
  await sees('Created colors');
  await press('Invoke');
  const lines = page.locator('.log-text');
  await lines.first().waitFor();
  assert.deepEqual(
    await lines.evaluateAll((all) =>
      all.map((line) => [...line.children].map((span) => `${span.className}:${span.textContent}`)),
    ),
    LINES.map(([, shown]) => shown),
  );
  for (const colorScheme of ['dark', 'light']) {
    await page.emulateMedia({ colorScheme });
    await checkAccessibility(page);
    const colors = await lines.first().evaluate((line) => [...line.children].map((it) => getComputedStyle(it).color));
    assert.equal(new Set(colors).size, COLORS.length);
  }
  await screenshot('log-colors');

  for (const route of ['/activations', '/actions/colors?tab=activations']) {
    await open(route);
    const cells = page.getByRole('table', { name: 'Activations' }).locator('td');
    await cells.first().waitFor();
    await onPhone(tools, async () => {
      const statusAndTime = cells.filter({ hasText: /Application error|\d\d:\d\d:\d\d/ });
      assert.equal(await statusAndTime.count(), route === '/activations' ? 3 : 2);
      await until(async () => assert.deepEqual(await cutOff(statusAndTime), []));
    });
  }

  // Go takes source code too.
  await begin('compiled');
  const kinds = await page.locator('select option').allTextContents();
  const go = kinds.find((kind) => kind.startsWith('go:'));
  await choose('Kind', go);
  await page.getByText('Upload an executable').click();
  await sees('No file chosen');
  await page.getByText('Upload an executable').click();
  await sees('package main');
  await press('Create action');
  await page.getByText('Created compiled').waitFor({ timeout: 300_000 });
  assert.deepEqual(await api('POST', 'actions/compiled?blocking=true&result=true', {}), { body: 'Hello, world!' });
});
