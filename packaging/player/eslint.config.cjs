// Lints the player script, the dashboard's scripts and their tests. `./check` runs ESLint from the repository's root, with target/peers in
// NODE_PATH.
"use strict";
const js = require("@eslint/js");
const globals = require("globals");

module.exports = [
  js.configs.recommended,
  { rules: { eqeqeq: "error", "no-var": "error", "prefer-const": "error" } },
  {
    files: ["packaging/player/*.js"],
    languageOptions: { ecmaVersion: 2021, sourceType: "script", globals: { ...globals.browser, module: "readonly" } },
  },
  // The tests run in Node.js, and send some of their functions to the browser.
  { files: ["tests/peers/**/*.js"], languageOptions: { sourceType: "commonjs", globals: { ...globals.node, ...globals.browser } } },
  // page.js defines the global `dashboard` for the other scripts.
  {
    files: ["src/io/admin/dashboard/*.js"],
    languageOptions: { sourceType: "script", globals: globals.browser },
    rules: { "no-unused-vars": ["error", { vars: "local" }] },
  },
  {
    files: ["src/io/admin/dashboard/*.js", "tests/peers/observability/dashboard*.js"],
    ignores: ["**/page.js"],
    languageOptions: { globals: { dashboard: "readonly" } },
  },
];
