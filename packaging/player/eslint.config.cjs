// Lints the player script and its tests. `./check` runs ESLint from the repository's root, with target/peers in NODE_PATH.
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
  { files: ["tests/peers/*.js"], languageOptions: { sourceType: "commonjs", globals: { ...globals.node, ...globals.browser } } },
];
