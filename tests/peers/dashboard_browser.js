// Tests the dashboard in a real browser while the demo fails: `node dashboard_browser.js PROGRAM CHROMIUM SCREENSHOT_DIR`.
"use strict";
const assert = require("node:assert/strict");
const { spawn } = require("node:child_process");
const { createInterface } = require("node:readline");
const { chromium } = require("playwright-core");
const axe = require("axe-core");

const [program, executablePath, screenshotDir] = process.argv.slice(2);
const TIMEOUT_MS = 30000;

// Starts `steerdns demo` on ephemeral ports.
async function startDemo() {
  const child = spawn(program, ["demo", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"], { stdio: ["pipe", "pipe", "inherit"] });
  const lines = createInterface({ input: child.stdout });
  const waitForLine = (pattern) => new Promise((resolve, reject) => {
    const onLine = (line) => pattern.test(line) && (lines.off("line", onLine), resolve(line.match(pattern)));
    lines.on("line", onLine);
    setTimeout(() => reject(new Error(`the demo did not print ${pattern}`)), TIMEOUT_MS).unref();
  });
  const [, address] = await waitForLine(/(http:\/\/[^ ]+)\/ /);
  const type = async (line, expected) => {
    const reply = waitForLine(expected);
    child.stdin.write(`${line}\n`);
    await reply;
  };
  return { address, type, end: () => child.kill() };
}

// Fails on any axe-core violation, and reports its element and reason.
async function assertAccessible(page, description) {
  await page.evaluate(axe.source);
  const { violations } = await page.evaluate(() => axe.run());
  const messages = violations.map(({ id, nodes }) => `${id}: ${nodes.map((node) => `${node.target} ${node.failureSummary}`).join("\n  ")}`);
  assert.deepEqual(messages, [], description);
}

// Waits until the dashboard shows a newer timestamp.
async function waitForRefresh(page) {
  const timestamp = () => document.querySelector("#fresh time").dateTime;
  const before = await page.evaluate(timestamp);
  await page.waitForFunction((before) => document.querySelector("#fresh time").dateTime > before, before);
}

async function main() {
  const demo = await startDemo();
  const browser = await chromium.launch({ executablePath, args: ["--no-sandbox"] });
  const openPage = async (options, address = demo.address) => {
    const context = await browser.newContext({ viewport: { width: 1440, height: 1000 }, ...options });
    const page = await context.newPage();
    page.setDefaultTimeout(TIMEOUT_MS);
    const errors = [];
    page.on("request", (request) => [new URL(demo.address).host, ""].includes(new URL(request.url()).host) || errors.push(`external request: ${request.url()}`));
    page.on("console", (message) => message.type() === "error" && errors.push(message.text()));
    page.on("pageerror", (error) => errors.push(String(error)));
    await page.goto(address);
    return { page, errors };
  };
  const screenshot = (page, name) => page.screenshot({ path: `${screenshotDir}/${name}.png`, fullPage: true });
  try {
    const { page, errors } = await openPage({ colorScheme: "light" });
    // A section that is expanded right after loading stays expanded across refreshes.
    await page.locator("#map details > summary").evaluate((summary) => summary.click());
    await waitForRefresh(page);
    assert.ok(await page.locator("#map details").evaluate((details) => details.open), "a section expanded right after loading stays expanded");
    await page.locator("#map details > summary").evaluate((summary) => summary.click());
    await page.getByRole("heading", { name: /^No problems/ }).waitFor();
    await assertAccessible(page, "light, no problems");
    await screenshot(page, "light");

    // The query lookup works with only the keyboard, and without a page load.
    await page.evaluate(() => { window.stayed = true; });
    await page.keyboard.press("Tab");
    assert.equal(await page.evaluate(() => document.activeElement.className), "skip", "the first tab stop is the skip link");
    for (let stops = 0; await page.evaluate(() => document.activeElement.name !== "name"); stops += 1) {
      assert.ok(stops < 100, "the query lookup is reachable with Tab");
      await page.keyboard.press("Tab");
      assert.notEqual(await page.evaluate(() => document.activeElement.tagName), "BODY", "the focus is never lost");
    }
    await page.keyboard.type("play.live.example.com");
    await page.keyboard.press("Tab");
    await page.keyboard.type("175.139.142.7");
    await page.keyboard.press("Enter");
    await page.getByText("sin serves play.live.example.com A").waitFor();
    assert.ok(await page.evaluate(() => window.stayed), "the lookup does not reload the page");

    // A cluster fails: the dashboard updates itself, shows the health check's error, and keeps expanded sections open.
    await page.locator("#cluster-fra > summary").click();
    await demo.type("kill sin", /sin was removed from rotation/);
    await page.getByRole("heading", { name: /^Cluster sin is down: 0\// }).waitFor();
    await page.locator("#cluster-sin").getByText("connect: refused").first().waitFor();
    await page.getByText(/^(next|load)$/).waitFor();
    assert.ok(await page.locator("#cluster-fra").evaluate((cluster) => cluster.open), "an expanded section stays expanded");
    assert.match(await page.title(), /^\d+ problem/);
    await assertAccessible(page, "light, a cluster is down");
    await screenshot(page, "light-dead");
    assert.deepEqual(errors, []);

    for (const [name, options] of Object.entries({
      dark: { colorScheme: "dark" },
      phone: { viewport: { width: 390, height: 844 }, deviceScaleFactor: 2, isMobile: true, hasTouch: true },
      "phone-dark": { viewport: { width: 390, height: 844 }, deviceScaleFactor: 2, isMobile: true, hasTouch: true, colorScheme: "dark" },
    })) {
      const { page, errors } = await openPage(options);
      await page.getByRole("heading", { name: /^Cluster sin is down: 0\// }).waitFor();
      await assertAccessible(page, name);
      const [contentWidth, viewportWidth] = await page.evaluate(() => [document.documentElement.scrollWidth, innerWidth]);
      assert.ok(contentWidth <= viewportWidth, `${name}: ${contentWidth} px do not fit into ${viewportWidth}`);
      await screenshot(page, name);
      assert.deepEqual(errors, []);
    }

    // With a token in the URL and a link to a cluster, the dashboard still refreshes and expands the cluster.
    const { page: linked, errors: linkedErrors } = await openPage({}, `${demo.address.replace("//", "//any:token@")}/#cluster-jkt`);
    assert.ok(await linked.locator("#cluster-jkt").evaluate((cluster) => cluster.open), "a link to a cluster opens it");
    await waitForRefresh(linked);
    assert.deepEqual(linkedErrors, []);

    const { page: noScriptPage } = await openPage({ javaScriptEnabled: false });
    await noScriptPage.getByRole("heading", { name: /^Cluster sin is down: 0\// }).waitFor();
    await noScriptPage.getByLabel("Name").fill("play.live.example.com");
    await noScriptPage.getByLabel("Client address").fill("175.139.142.7");
    await noScriptPage.getByRole("button", { name: "Explain" }).click();
    await noScriptPage.getByText(/^(next|load)$/).waitFor();
    await screenshot(noScriptPage, "no-javascript");

    // The server exits: the dashboard must mark its data as stale.
    demo.end();
    await page.locator("#contact").getByText("Disconnected").waitFor();
    await screenshot(page, "no-contact");
  } finally {
    await browser.close();
    demo.end();
  }
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
