// Usage, in a directory with the installed npm project: node licenses.mjs OUT_DIR
// Writes OUT_DIR/licenses.txt, with the licence of every package that the bundle may contain.
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

/** @typedef {{ version?: string, license?: string, dev?: boolean, optional?: boolean, devOptional?: boolean }} LockedPackage */

const BUILD_TOOLS = /node_modules\/(esbuild$|@types\/)/;
const NOTICE_FILE = /^(licen[cs]e|copying|notice)/i;

/**
 * @param {string} directory
 * @param {LockedPackage} locked
 * @returns {string}
 */
function notice(directory, { version, license }) {
  const name = directory.split('node_modules/').at(-1);
  const files = readdirSync(directory, { withFileTypes: true }).filter(
    (file) => file.isFile() && NOTICE_FILE.test(file.name),
  );
  const texts = files.map((file) => readFileSync(join(directory, file.name), 'utf8').trim()).sort();
  if (!license && texts.length === 0) throw new Error(`${name} states no licence`);
  return [`${'='.repeat(80)}\n${name} ${version} (${license ?? 'see below'})`, ...texts].join('\n\n');
}

/** @type {Record<string, LockedPackage>} */
const packages = JSON.parse(readFileSync('package-lock.json', 'utf8')).packages;
const notices = Object.entries(packages)
  .filter(([directory, { dev, optional, devOptional }]) => directory && !dev && !optional && !devOptional)
  .filter(([directory]) => !BUILD_TOOLS.test(directory))
  .map(([directory, locked]) => notice(directory, locked));
const introduction = 'The Whisp dashboard is licensed under Apache-2.0. It is built from the following packages.';
writeFileSync(join(process.argv[2] ?? '.', 'licenses.txt'), `${[introduction, ...notices].join('\n\n')}\n`);
