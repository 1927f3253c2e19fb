// Opens a page with the web player snippet: `node learn.js CHROMIUM PORT`. All its hostnames resolve to that local port.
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
    // Records the promises of the page's requests. A request that CORS blocks is rejected.
    await page.addInitScript(() => {
      const originalFetch = window.fetch;
      window.asked = [];
      window.fetch = (...request) => (window.asked.push(originalFetch(...request)), window.asked.at(-1));
    });
    await page.goto("https://www.example.com/watch");
    const statuses = await page.evaluate(() => Promise.all(window.asked.map(async (response) => (await response).status)));
    assert.deepEqual(statuses, [204, 204]);
  } finally {
    await browser.close();
  }
})();
