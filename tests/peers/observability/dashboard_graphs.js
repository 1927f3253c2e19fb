// Tests the dashboard's graphs and timelines while the demo fails: `node dashboard_graphs.js PROGRAM CHROMIUM SCREENSHOT_DIR`.
"use strict";
const assert = require("node:assert/strict");
const { execFileSync, spawn } = require("node:child_process");
const { Resolver } = require("node:dns/promises");
const { join } = require("node:path");
const { createInterface } = require("node:readline");
const { launchBrowser, openPage, program, reviewPage, runTest, screenshot, waitForLine } = require("./dashboard_support.js");

const QUERY_INTERVAL_MS = 50;

// Returns the labels of the graphs' axes that are too small to read, overlap, or are outside the window.
function findUnreadableLabels() {
  const labels = [...document.querySelectorAll(".graph-plot text")].map((text) => [text.textContent, text.getBoundingClientRect()]).filter(([, box]) => box.width);
  const overlaps = (a, b) => a !== b && a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom;
  return labels.filter(([, box]) => box.height < 10 || box.left < 0 || box.right > innerWidth || labels.some(([, other]) => overlaps(box, other))).map(([text]) => text);
}

async function main() {
  const demo = spawn(program, ["demo", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"], { stdio: ["pipe", "pipe", "inherit"] });
  const lines = createInterface({ input: demo.stdout });
  const resolver = new Resolver();
  let browser, traffic;
  try {
    const [[, dns], [, configDir], [, address]] = await Promise.all(
      [/answering on (\S+)/, /^Configuration .*: (\S+)$/, /^Dashboard: (\S+)\/ /].map((pattern) => waitForLine(lines, pattern)));
    const run = (...args) => execFileSync(program, [...args, "--config", join(configDir, "steerdns.toml")]);
    resolver.setServers([dns]);
    traffic = setInterval(() => ["play", "missing"].forEach((name) => resolver.resolve4(`${name}.live.example.com`).catch(() => {})), QUERY_INTERVAL_MS);

    browser = await launchBrowser();

    // An outage, an override and a reload appear without a page load.
    const { page, errors } = await openPage(browser, address, { colorScheme: "light", viewport: { width: 1280, height: 1400 } });
    await page.evaluate(() => { window.stayed = true; });
    run("drain", "fra/fra-1", "--reason", "new disk");
    run("reload");
    demo.stdin.write("kill sin\n");
    await page.locator("#graphs").getByRole("img", { name: /^Health of sin: down from / }).waitFor();
    await page.locator("#graph-rcodes .graph-legend").getByText("NXDOMAIN").waitFor();
    await page.locator(".graph-mark.graph-reload").first().waitFor({ state: "attached" });
    assert.match(await page.locator(".graph-mark.graph-override > title").first().textContent(), /fra\/fra-1.*new disk/);
    assert.match(await page.locator("#graph-answers .graph-legend").textContent(), /6 other clusters/);

    // The default period fits the data, and a selected one does not.
    assert.ok(await page.locator("#graph-answers .graph-area").first().evaluate((area) => area.getBBox().x < 12));
    assert.deepEqual(await page.evaluate(findUnreadableLabels), []);
    await page.locator("#graphs").getByRole("link", { name: "Hour" }).click();
    await page.getByText("Last hour in steps of 10 s").waitFor();

    // Each cluster has its hue from the map, and the time before the start is a gap.
    const hues = await page.evaluate(() => {
      const hue = (element) => getComputedStyle(element).getPropertyValue("--hue");
      const marks = [...document.querySelectorAll("#map .mark")];
      return [...document.querySelectorAll("#graph-answers a.graph-name")].map((name) => [
        hue(name.previousElementSibling), hue(marks.find((mark) => mark.querySelector("text").textContent === name.textContent)),
      ]);
    });
    assert.equal(hues.length, 8);
    for (const [inGraph, onMap] of hues) assert.equal(inGraph, onMap);
    assert.ok(await page.locator("#graph-answers .graph-area").first().evaluate((area) => area.getBBox().x > 300 && area.getBBox().height > 0));

    // The pointer and the keyboard show the values of a step.
    const plot = page.locator("#graph-nodes .graph-plot"), tip = page.locator(".graph-tip");
    await plot.hover();
    await tip.getByText("No data").waitFor();
    await plot.focus();
    await page.keyboard.press("End");
    // The step in progress is empty for its first second.
    if (await tip.getByText("No data").isVisible()) await page.keyboard.press("ArrowLeft");
    assert.match(await tip.textContent(), /UTC.*total \d+.*healthy \d+/);
    await page.keyboard.press("Escape");
    await tip.waitFor({ state: "hidden" });
    await page.locator("#graph-nodes summary").click();
    await reviewPage(page, "graphs");

    await page.locator("#graphs").getByRole("link", { name: "Week" }).click();
    await page.getByText("Last week in steps of 30 min").waitFor();
    assert.ok(await page.evaluate(() => window.stayed));
    await page.locator("#graph-timelines").getByRole("link", { name: "sin" }).click();
    await page.getByRole("img", { name: /^Health of sin-1: down from / }).waitFor();
    assert.equal(await page.locator(".graph-ranges [aria-current]").textContent(), "Week", "a cluster's view keeps the period");
    assert.equal(await page.evaluate(() => scrollY), 0, "a cluster's view opens at its status");
    assert.deepEqual(errors, []);
    await page.close();

    const { page: phone } = await openPage(browser, address, { viewport: { width: 390, height: 844 }, colorScheme: "dark" });
    for (const range of ["auto", "15m", "hour", "day", "week"]) {
      await phone.goto(`${address}/?range=${range}`);
      assert.deepEqual(await phone.evaluate(findUnreadableLabels), [], range);
      await screenshot(phone, `graphs-phone-${range}`);
    }
    await reviewPage(phone, "graphs-phone-week");
    const [isClipped, offset] = await phone.evaluate(() => {
      const [name, strip] = document.querySelector(".strip-row").children;
      name.textContent = "ap-southeast-1";
      return [name.scrollWidth > name.clientWidth, strip.getBoundingClientRect().left - document.querySelector(".graph-grid").getBoundingClientRect().left];
    });
    assert.ok(!isClipped && Math.abs(offset) < 2, `a long name is readable, and its timeline stays aligned with the graph (${offset} px)`);
    await phone.close();

    // Without JavaScript, the period can be selected, and tooltips and tables have the values.
    const { page: noScript } = await openPage(browser, address, { javaScriptEnabled: false });
    await noScript.locator("#graphs").getByRole("link", { name: "Day" }).click();
    await noScript.getByText("Last day in steps of 5 min").waitFor();
    assert.match(await noScript.locator("#graph-nodes .graph-periods title").last().textContent(), /healthy: \d+/);
    await noScript.locator("#graph-rcodes summary").click();
    await noScript.getByRole("columnheader", { name: "NXDOMAIN" }).waitFor();
  } finally {
    clearInterval(traffic);
    resolver.cancel();
    await browser?.close();
    demo.kill();
  }
}

runTest(main);
