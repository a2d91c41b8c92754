// CommonJS, because the packages are installed outside the repository and only `require` searches NODE_PATH.
const js = require('@eslint/js');
const globals = require('globals');
const typescript = require('typescript-eslint');

module.exports = [
  js.configs.recommended,
  { languageOptions: { globals: globals.node } },
  // The launcher calls an action's `main`, so the action itself never refers to it.
  { rules: { 'no-unused-vars': ['error', { varsIgnorePattern: '^main$', argsIgnorePattern: '^_' }] } },
  { files: ['**/*.jsx'], languageOptions: { parserOptions: { ecmaFeatures: { jsx: true } } } },
  ...typescript.configs.recommended.map((config) => ({ ...config, files: ['**/*.{ts,mts,cts,tsx}'] })),
];
