// Bundles the dashboard: `node build.mjs OUT_DIR` writes index.html and assets/, whose file names carry content hashes.
import { mkdir, readFile, rm, writeFile } from 'node:fs/promises';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

import { build } from 'esbuild';

const root = path.dirname(fileURLToPath(import.meta.url));
if (process.argv.length !== 3) {
  console.error('usage: node build.mjs OUT_DIR');
  process.exit(2);
}
const out = path.resolve(process.argv[2]);

/**
 * Leaves out React Aria's translations, since the dashboard is in English.
 * @type {import('esbuild').Plugin}
 */
const englishOnly = {
  name: 'english-only',
  setup(bundler) {
    bundler.onLoad({ filter: /[\\/]intl[\\/](.*[\\/])?[a-z]{2}-[A-Z]{2}\.mjs$/ }, (file) =>
      file.path.endsWith('en-US.mjs') ? undefined : { contents: 'export default undefined' },
    );
  },
};

await rm(path.join(out, 'assets'), { recursive: true, force: true });
await mkdir(out, { recursive: true });
const { metafile } = await build({
  absWorkingDir: root,
  entryPoints: ['src/main.tsx', 'src/icon.svg'],
  outdir: path.join(out, 'assets'),
  entryNames: '[name]-[hash]',
  loader: { '.svg': 'copy', '.woff2': 'file' },
  bundle: true,
  splitting: true,
  minify: true,
  metafile: true,
  format: 'esm',
  target: ['chrome123', 'firefox124', 'safari17.5'],
  define: { 'process.env.NODE_ENV': '"production"' },
  plugins: [englishOnly],
  logLevel: 'warning',
});

const outputs = Object.keys(metafile.outputs).map((file) => path.basename(file));
const template = await readFile(path.join(root, 'src/index.html'), 'utf8');
const page = template.replace(/\{\{(\w+)\.(\w+)\}\}/g, (placeholder, name, extension) => {
  const file = outputs.find((output) => output.startsWith(`${name}-`) && output.endsWith(`.${extension}`));
  if (!file) throw new Error(`the bundle has no file for ${placeholder}`);
  return `assets/${file}`;
});
await writeFile(path.join(out, 'index.html'), page);
