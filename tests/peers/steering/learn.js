// Opens a page with the measuring script: `node learn.js CHROMIUM HOST_RULES ROUNDS`. ROUNDS is a JSON array of rounds, each with the
// options of views that run at the same time.
"use strict";
const { chromium } = require("playwright-core");

const [executablePath, hostRules, rounds] = process.argv.slice(2);

(async () => {
  const rules = `--host-resolver-rules=${hostRules}, MAP * ~NOTFOUND`;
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
    await page.evaluate(() => Promise.all(window.asked).then(() => {}));

    for (const round of JSON.parse(rounds)) {
      await page.evaluate((views) => Promise.all(views.map(window.steerdnsPaths.measure)), round);
    }
  } finally {
    await browser.close();
  }
})();
