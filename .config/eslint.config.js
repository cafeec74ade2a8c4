// For all JavaScript in the repository. `cargo xtask test` runs it, with the packages of examples/node/package.json.
'use strict';

const js = require('@eslint/js');
const globals = require('globals');

module.exports = [
  js.configs.recommended,
  { languageOptions: { globals: globals.node }, rules: { 'no-unused-vars': ['error', { varsIgnorePattern: '^_$' }] } },
  { files: ['**/*.js'], languageOptions: { sourceType: 'commonjs' } },
  { files: ['crates/**/*.js'], languageOptions: { sourceType: 'module', globals: globals.browser } },
];
