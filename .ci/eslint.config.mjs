import js from '@eslint/js';
import globals from 'globals';

export default [
  { ignores: ['**/node_modules/', '**/.venv/'] },
  js.configs.recommended,
  {
    languageOptions: { globals: globals.node },
    linterOptions: { reportUnusedDisableDirectives: 'error' },
    rules: { eqeqeq: 'error', 'no-var': 'error', 'prefer-const': 'error' },
  },
  // The chat's page, and functions that puppeteer runs in the page.
  { files: ['src/simulator/chat/page/*.js', 'tests/dashboard/*.test.mjs'], languageOptions: { globals: globals.browser } },
];
