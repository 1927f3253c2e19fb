// Tests draining and clearing in a real browser: `node dashboard_actions.js ADMIN_PORT TOKEN CHROMIUM SCREENSHOT_DIR`.
// The server on loopback has the clusters `sin` and `fra`, and accepts the hostname `dashboard.test`.
"use strict";
const assert = require("node:assert/strict");
const { once } = require("node:events");
const { createServer } = require("node:http");
const { chromium } = require("playwright-core");
const axe = require("axe-core");

const [port, token, executablePath, screenshotDir] = process.argv.slice(2);
const TIMEOUT_MS = 30000;
const address = `http://127.0.0.1:${port}`;
// Browsers do not treat this origin as secure, so they omit the Sec-Fetch headers, as on a private network.
const insecureAddress = `http://dashboard.test:${port}`;

// Fails on any axe-core violation, and reports its element and reason.
async function assertAccessible(page, description) {
  await page.evaluate(axe.source);
  const { violations } = await page.evaluate(() => axe.run());
  const messages = violations.map(({ id, nodes }) => `${id}: ${nodes.map((node) => `${node.target} ${node.failureSummary}`).join("\n  ")}`);
  assert.deepEqual(messages, [], description);
}

// Presses Tab until the element that matches `selector` has the focus.
async function tabTo(page, selector) {
  for (let stops = 0; !(await page.evaluate((selector) => document.activeElement.matches(selector), selector)); stops += 1) {
    assert.ok(stops < 200, `${selector} is reachable with Tab`);
    await page.keyboard.press("Tab");
  }
}

// Waits until the element that matches `selector` has the focus.
const waitForFocus = (page, selector) => page.locator(`${selector}:focus`).waitFor();

// Returns the targets of the server's overrides.
const fetchOverrides = async () => (await (await fetch(`${address}/overrides`)).json()).map(({ target }) => target);

// Drains a cluster with only the keyboard, and clears it with the remembered token.
async function testDialog(page) {
  const dialog = page.getByRole("dialog"), drainLink = 'a[aria-label="Drain sin"]';
  await page.evaluate(() => { window.stayed = true; });
  await tabTo(page, drainLink);
  await page.keyboard.press("Enter");
  await dialog.getByText(/% of address space will move to another cluster/).waitFor();
  await page.keyboard.press("Escape");
  await waitForFocus(page, drainLink);
  await page.keyboard.press("Enter");
  await waitForFocus(page, "dialog [name=why]");
  assert.ok(await dialog.locator("[name=why]").evaluate((reason) => reason.validity.valueMissing), "a reason is required");
  await page.keyboard.type("new kernel");
  await page.keyboard.press("Tab");
  await page.keyboard.press("ArrowDown");
  await page.keyboard.press("Tab");
  await page.keyboard.type("guessed");
  await page.evaluate(() => new Promise((resolve) => {
    document.addEventListener("dashboard:refreshed", () => resolve(), { once: true });
    dashboard.refresh();
  }));
  await page.keyboard.press("Enter");
  await dialog.getByRole("alert").getByText("invalid token").waitFor();
  assert.equal(await dialog.getByLabel("Reason").inputValue(), "new kernel", "the input survives a refresh and an error");
  assert.deepEqual(await fetchOverrides(), []);
  await assertAccessible(page, "the form with an error");
  await page.screenshot({ path: `${screenshotDir}/drain.png` });

  await waitForFocus(page, "dialog [type=password]");
  await page.keyboard.type(token);
  await page.keyboard.press("Tab");
  await page.keyboard.press("Space");
  await page.keyboard.press("Tab");
  await page.keyboard.press("Enter");
  await dialog.getByText("sin (2 nodes): drain for 15m").waitFor();
  assert.deepEqual(await fetchOverrides(), ["sin"]);
  await assertAccessible(page, "the result");
  const clearLink = page.locator('a[aria-label="Clear sin"]').first();
  await clearLink.waitFor({ state: "attached" });
  await page.keyboard.press("Enter");
  await waitForFocus(page, 'a[data-action="sin"]');

  const stored = await page.evaluate(() => JSON.stringify([document.documentElement.outerHTML, { ...localStorage }, { ...sessionStorage }]));
  assert.ok(!stored.includes(token), "the token is not in the page or in its storage");
  assert.deepEqual(await page.context().cookies(), []);
  await clearLink.press("Enter");
  await waitForFocus(page, "dialog [name=why]");
  assert.ok(await dialog.locator("[type=password]").isHidden(), "the token is remembered");
  await page.keyboard.type("done");
  await page.keyboard.press("Enter");
  await dialog.getByRole("heading", { name: "Cleared sin" }).waitFor();
  await page.keyboard.press("Escape");
  await page.getByRole("button", { name: "Forget token" }).click();
  await page.locator(drainLink).click();
  await dialog.locator("[type=password]").waitFor();
  assert.ok(await page.evaluate(() => window.stayed), "the page is never reloaded");
}

// Serves a page on another origin that frames the form and submits a copy of it, even with the right token.
async function testOtherSite(page) {
  const fields = Object.entries({ action: "drain", target: "sin", why: "from another site", token });
  const inputs = fields.map(([name, value]) => `<input type="hidden" name="${name}" value="${value}">`).join("");
  const forms = [address, insecureAddress].map((origin) => `<form method="post" action="${origin}/action">${inputs}<button>Submit</button></form>`);
  const site = createServer((_, response) => {
    response.setHeader("Content-Type", "text/html");
    response.end(`${forms.join("")}<iframe src="${insecureAddress}/action?action=drain&target=sin"></iframe>`);
  });
  await once(site.listen(0, "127.0.0.1").unref(), "listening");
  for (const index of forms.keys()) {
    await page.goto(`http://127.0.0.1:${site.address().port}/`);
    assert.ok(!page.frames().some((frame) => frame.url().startsWith(insecureAddress)), "the form cannot be framed");
    const [response] = await Promise.all([page.waitForNavigation(), page.getByRole("button").nth(index).click()]);
    assert.equal(response.status(), 403);
  }
  assert.deepEqual(await fetchOverrides(), []);
}

// Drains a cluster without JavaScript. Reloading the result must not repeat the change.
async function testWithoutScript(page) {
  await page.getByRole("link", { name: "Drain fra" }).click();
  await page.getByText(/will move to another cluster/).waitFor();
  await page.getByLabel("Reason").fill("without a script");
  await page.getByLabel("Token with the operate role").fill(token);
  await page.getByRole("button", { name: "Drain fra" }).click();
  await page.getByRole("heading", { name: "Drained fra" }).waitFor();
  await page.reload();
  await page.getByRole("link", { name: "Done" }).click();
  await page.getByRole("link", { name: "Clear fra" }).first().waitFor();
}

// Checks the dialog and the form's own page on a phone in dark mode, with a warning because the other cluster is drained.
async function testPhone(page) {
  await page.getByRole("link", { name: "Drain sin" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.locator(".warning").first().waitFor();
  await assertAccessible(page, "the dialog on a phone");
  assert.ok(await dialog.evaluate((element) => element.scrollWidth <= element.clientWidth), "the dialog fits the screen");
  await page.screenshot({ path: `${screenshotDir}/drain-phone-dark.png` });
  await page.goto(`${address}/action?action=clear&target=fra`);
  await assertAccessible(page, "the form's own page");
}

async function main() {
  const args = ["--no-sandbox", "--no-proxy-server", "--host-resolver-rules=MAP dashboard.test 127.0.0.1"];
  const browser = await chromium.launch({ executablePath, args });
  const errors = [];
  const run = async (test, start, options) => {
    const context = await browser.newContext({ viewport: { width: 1280, height: 900 }, ...options });
    const page = await context.newPage();
    page.setDefaultTimeout(TIMEOUT_MS);
    page.on("request", (request) => request.url().includes(token) && errors.push("the token is in a URL"));
    page.on("pageerror", (error) => errors.push(String(error)));
    await page.goto(start);
    await test(page);
    await context.close();
  };
  try {
    await run(testDialog, address);
    await run(testOtherSite, "about:blank");
    await run(testWithoutScript, insecureAddress, { javaScriptEnabled: false });
    await run(testPhone, address, { viewport: { width: 390, height: 844 }, isMobile: true, hasTouch: true, colorScheme: "dark" });
    assert.deepEqual(errors, []);
  } finally {
    await browser.close();
  }
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
