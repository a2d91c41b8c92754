import assert from 'node:assert/strict';
import { existsSync, readFileSync } from 'node:fs';
import { test } from 'node:test';

const site = new URL('../public/', import.meta.url);

test('the files that the home page links to exist', () => {
  const page = readFileSync(new URL('index.html', site), 'utf8');
  for (const [, path] of page.matchAll(/(?:href|src)="\/(?!\/)([^"]*)"/g)) {
    assert.ok(existsSync(new URL(path, site)), `public/${path} is missing`);
  }
});
