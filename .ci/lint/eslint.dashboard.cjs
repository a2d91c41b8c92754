// The common rules, plus React's, a ban on rendering strings as HTML, and one on dialogs that skip the check of dependents.
const hooks = require('eslint-plugin-react-hooks');

const common = require('./eslint.config.cjs');

const HTML_SINK = '/^(dangerouslySetInnerHTML|innerHTML|outerHTML|insertAdjacentHTML)$/';
const USE_DIALOGS = 'Use ConfirmDialog or FormDialog, which ask what depends on the thing that they change.';

module.exports = [
  ...common,
  {
    files: ['**/*.{ts,tsx}'],
    plugins: { 'react-hooks': hooks },
    rules: {
      'react-hooks/rules-of-hooks': 'error',
      'react-hooks/exhaustive-deps': 'error',
      'no-restricted-syntax': [
        'error',
        { selector: `:matches(Identifier, JSXIdentifier)[name=${HTML_SINK}]`, message: "Render users' text as text." },
      ],
    },
  },
  {
    files: ['**/*.{ts,tsx}'],
    ignores: ['**/components/Dialog.tsx'],
    rules: {
      'no-restricted-globals': ['error', { name: 'confirm', message: USE_DIALOGS }],
      'no-restricted-imports': [
        'error',
        { name: 'react-aria-components/Modal', message: USE_DIALOGS },
        { name: 'react-aria-components', importNames: ['Modal', 'ModalOverlay'], message: USE_DIALOGS },
      ],
    },
  },
];
