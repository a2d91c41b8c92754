// Removes the scripts from manifests, so that a package manager runs only those of third-party packages.
//
// Usage: node build-hide-hooks.js MANIFEST...
const fs = require('fs');

for (const file of process.argv.slice(2)) {
    const manifest = JSON.parse(fs.readFileSync(file, 'utf8').replace(/^\uFEFF/, ''));
    delete manifest.scripts;
    fs.writeFileSync(file, `${JSON.stringify(manifest, null, 2)}\n`);
}
