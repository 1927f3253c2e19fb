// Opens a page that has the line for web players: `node learn.js CHROMIUM PORT`. All its names lead to that port of this machine.
"use strict";
const assert = require("node:assert/strict");
const { chromium } = require("playwright-core");

const [executablePath, port] = process.argv.slice(2);

(async () => {
  const rules = `--host-resolver-rules=MAP *.example.com 127.0.0.1:${port}, MAP * ~NOTFOUND`;
  const browser = await chromium.launch({ executablePath, args: [rules, "--no-proxy-server"] });
  try {
    const context = await browser.newContext({ ignoreHTTPSErrors: true });
    await context.addCookies([{ name: "viewer", value: "ana", domain: ".example.com", path: "/", sameSite: "None", secure: true }]);
    const page = await context.newPage();
    // Keeps what the page's requests end in: one that CORS refuses is rejected.
    await page.addInitScript(() => {
      const real = window.fetch;
      window.asked = [];
      window.fetch = (...request) => (window.asked.push(real(...request)), window.asked.at(-1));
    });
    await page.goto("https://www.example.com/watch");
    const ended = await page.evaluate(() => Promise.all(window.asked.map(async (asked) => (await asked).status)));
    assert.deepEqual(ended, [204, 204]);
  } finally {
    await browser.close();
  }
})();
