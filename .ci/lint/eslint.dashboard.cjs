// The common rules, plus React's and a ban on rendering strings as HTML.
const hooks = require('eslint-plugin-react-hooks');

const common = require('./eslint.config.cjs');

const HTML_SINK = '/^(dangerouslySetInnerHTML|innerHTML|outerHTML|insertAdjacentHTML)$/';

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
];
