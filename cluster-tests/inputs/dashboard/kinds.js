// Actions that are not plain source code: sequences, archives and those reached through a binding.
const assert = require('node:assert/strict');

const { controlsOf } = require('./controls');
const { signIn } = require('./sign-in');

require('./harness').run(async ({ page, open, key, api }) => {
  const { press, choose, submit } = controlsOf({ page });
  const sees = (text) => page.getByText(text).first().waitFor();
  const field = (name) => page.getByRole('textbox', { name, exact: true });
  await api('PUT', 'packages/tools', {});
  await api('PUT', 'packages/bound', { binding: { namespace: '_', name: 'tools' } });
  await api('PUT', 'actions/tools/list', { exec: { kind: 'nodejs:default', code: `const main = () => ['only'];` } });
  await api('PUT', 'actions/tools/zipped', {
    exec: { kind: 'nodejs:default', code: 'UEsFBgAAAAAAAAAAAAAAAAAAAAAAAA==' },
  });

  await open('/actions/tools/zipped?tab=code');
  await signIn(page, key);
  await sees('deployed as an archive');
  await press('Invoke');
  await sees('Developer error');

  // The API answers with a bare array in place of the record.
  await open('/actions/bound/list?tab=code');
  await sees('cannot be changed through a binding');
  assert.equal(await field('Source code').getAttribute('aria-readonly'), 'true');
  await press('Invoke');
  await page.getByRole('group', { name: 'Result' }).getByText('"only"').waitFor();

  const streaming = `const main = () => ({ body: (function* () { yield 'one'; yield 'two' })() });`;
  await api('PUT', 'actions/streaming', { exec: { kind: 'nodejs:default', code: streaming } });
  await open(`/activations/${(await api('POST', 'actions/streaming?blocking=true', {})).activationId}`);
  await sees('The action ended its body');
  await sees('6 B');
  await api('DELETE', 'actions/streaming');

  await open('/new-action');
  await choose('Kind', 'sequence');
  await field('Actions').fill('bound/list\n\n /_/tools/list ');
  for (const [name, message] of [
    ['absent/both', 'does not exist. Create it first'],
    ['tools/list', 'already used'],
    ['both', 'Each action receives'],
  ]) {
    await field('Name').fill(name);
    await press('Create action');
    await sees(message);
  }
  assert.deepEqual((await api('GET', 'actions/both')).exec.components, ['/tester/bound/list', '/tester/tools/list']);

  // The node's own limits are explained in the dialog.
  await open('/actions/tools/list?tab=settings');
  await press('Edit');
  await field('Memory (MB)').fill('1');
  await press('Save');
  await sees('below allowed threshold');
  await press('Cancel');

  // An action that becomes a web action gets strict rules.
  await press('Edit');
  await page.getByRole('switch', { name: 'Web action' }).press('Space');
  await submit();
  const { annotations } = await api('GET', 'actions/tools/list');
  assert.equal(annotations.find(({ key }) => key === 'web-strict').value, true);

  await open('/packages/tools');
  await sees('zipped');
  await press('Delete');
  await sees('This also deletes the 2 actions in it');
  await submit();
  assert.deepEqual(await api('GET', 'actions?count=true'), { actions: 1 });

  // The binding is left without its provider, and can still be deleted.
  await page.getByRole('link', { name: 'bound' }).click();
  await sees('Not found');
  await press('Delete');
  await submit();
  await sees('No packages yet');
});
