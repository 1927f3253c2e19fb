// Helpers for the browser tests of the dashboard, which take the arguments `PROGRAM CHROMIUM SCREENSHOT_DIR`.
"use strict";
const assert = require("node:assert/strict");
const { chromium } = require("playwright-core");
const axe = require("axe-core");

const [program, executablePath, screenshotDir] = process.argv.slice(2);
const TIMEOUT_MS = 60000;
const PHONE = { viewport: { width: 390, height: 844 }, deviceScaleFactor: 2, isMobile: true, hasTouch: true };

// Resolves to the match of the next line from `lines`, a readline interface, that matches `pattern`.
function waitForLine(lines, pattern) {
  return new Promise((resolve, reject) => {
    const onLine = (line) => pattern.test(line) && (lines.off("line", onLine), resolve(line.match(pattern)));
    lines.on("line", onLine);
    setTimeout(() => reject(new Error(`steerdns did not print ${pattern}`)), TIMEOUT_MS).unref();
  });
}

// Starts Chromium.
const launchBrowser = () => chromium.launch({ executablePath, args: ["--no-sandbox", "--disable-background-networking"] });

// Opens `url` in a new browser context. `errors` collects script errors and requests to other hosts.
async function openPage(browser, url, options = {}) {
  const context = await browser.newContext({ viewport: { width: 1280, height: 1000 }, ...options });
  const page = await context.newPage();
  page.setDefaultTimeout(TIMEOUT_MS);
  const errors = [];
  page.on("request", (request) => [new URL(url).host, ""].includes(new URL(request.url()).host) || errors.push(`external request: ${request.url()}`));
  page.on("console", (message) => message.type() === "error" && errors.push(message.text()));
  page.on("pageerror", (error) => errors.push(String(error)));
  await page.goto(url);
  return { page, errors };
}

// Fails on any axe-core violation, and reports its element and reason.
async function assertAccessible(page, description) {
  await page.evaluate(axe.source);
  const { violations } = await page.evaluate(() => axe.run());
  const messages = violations.map(({ id, nodes }) => `${id}: ${nodes.map((node) => `${node.target} ${node.failureSummary}`).join("\n  ")}`);
  assert.deepEqual(messages, [], description);
}

// Fails if the page scrolls sideways, a state label sticks out of its table cell, or a backtick is visible.
async function assertReadable(page, description) {
  const [contentWidth, overflowing, text] = await page.evaluate(() => [
    document.documentElement.scrollWidth,
    [...document.querySelectorAll("td .state")]
      .filter((label) => label.getBoundingClientRect().right > label.closest("td").getBoundingClientRect().right + 1)
      .map((label) => label.textContent),
    document.body.innerText,
  ]);
  assert.ok(contentWidth <= page.viewportSize().width, `${description}: the page is ${contentWidth} px wide`);
  assert.deepEqual(overflowing, [], description);
  assert.doesNotMatch(text, /`/, description);
}

// Checks the accessibility and readability of the page, and saves a screenshot named `name` for review.
async function reviewPage(page, name) {
  await screenshot(page, name);
  await assertAccessible(page, name);
  await assertReadable(page, name);
}

// Saves a screenshot of the whole page.
const screenshot = (page, name) => page.screenshot({ path: `${screenshotDir}/${name}.png`, fullPage: true });

// Returns the names in the first column of the table with the ID `table`.
const listRows = (page, table) => page.locator(`#${table} tbody th`).allTextContents();

// Waits until the table with the ID `table` lists exactly `names`.
function waitForRows(page, table, names) {
  const isListed = ([table, names]) => `${[...document.querySelectorAll(`#${table} tbody th`)].map((cell) => cell.textContent)}` === `${names}`;
  return page.waitForFunction(isListed, [table, names]);
}

// Runs the test `main`, and exits with status 1 if it fails.
function runTest(main) {
  main().catch((error) => {
    console.error(error);
    process.exit(1);
  });
}

module.exports = { PHONE, launchBrowser, listRows, openPage, program, reviewPage, runTest, screenshot, screenshotDir, waitForLine, waitForRows };
