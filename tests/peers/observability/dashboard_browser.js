// Tests the dashboard in a real browser while the demo fails: `node dashboard_browser.js PROGRAM CHROMIUM SCREENSHOT_DIR`.
"use strict";
const assert = require("node:assert/strict");
const { spawn } = require("node:child_process");
const { createInterface } = require("node:readline");
const { PHONE, launchBrowser, listRows, openPage, program, reviewPage, runTest, screenshot, waitForLine, waitForRows } = require("./dashboard_support.js");

// Starts `steerdns demo` on ephemeral ports.
async function startDemo() {
  const child = spawn(program, ["demo", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"], { stdio: ["pipe", "pipe", "inherit"] });
  process.on("exit", () => child.kill());
  const lines = createInterface({ input: child.stdout });
  const [, address] = await waitForLine(lines, /Dashboard: (http:\/\/[^ ]+)\/ /);
  const type = async (line, expected) => {
    const reply = waitForLine(lines, expected);
    child.stdin.write(`${line}\n`);
    await reply;
  };
  return { address, type, end: () => child.kill() };
}

// Refreshes the dashboard as an event would, and waits for the result.
function waitForRefresh(page) {
  return page.evaluate(() => new Promise((resolve) => {
    document.addEventListener("dashboard:refreshed", () => resolve(), { once: true });
    dashboard.refresh();
  }));
}

// The query lookup works with only the keyboard.
async function testKeyboardLookup(page) {
  await page.keyboard.press("Tab");
  assert.equal(await page.evaluate(() => document.activeElement.className), "skip", "the first tab stop is the skip link");
  for (let stops = 0; await page.evaluate(() => document.activeElement.name !== "name"); stops += 1) {
    assert.ok(stops < 150, "the query lookup is reachable with Tab");
    await page.keyboard.press("Tab");
    assert.notEqual(await page.evaluate(() => document.activeElement.tagName), "BODY", "the focus is never lost");
  }
  await page.keyboard.type("play.live.example.com");
  await page.keyboard.press("Tab");
  await page.keyboard.type("175.139.142.7");
  await page.keyboard.press("Enter");
  await page.getByText("sin serves play.live.example.com A").waitFor();
}

// Search and filters apply immediately, are kept in the URL, and survive a refresh and the Back button.
async function testFilters(page) {
  const [search, state] = ["q", "state"].map((name) => page.locator(`#clusters [name=${name}]`));
  const all = await listRows(page, "cluster-table");
  await search.fill("203.0.113.12");
  await waitForRows(page, "cluster-table", ["fra"]);
  await page.locator("#cluster-fra").getByText("1 matching node: fra-2 up").waitFor();
  await waitForRefresh(page);
  assert.deepEqual(await page.evaluate(() => [document.activeElement.name, document.activeElement.value]), ["q", "203.0.113.12"]);
  const params = new URL(page.url()).searchParams;
  assert.deepEqual([params.get("q"), params.get("client")], ["203.0.113.12", "175.139.142.7"], "a filter keeps the lookup");

  await page.getByRole("link", { name: "Clear filters" }).click();
  await page.waitForFunction((count) => document.querySelectorAll("#cluster-table tbody").length === count, all.length);
  assert.equal(await search.inputValue(), "");
  await page.getByRole("link", { name: "1 down", exact: true }).click();
  await waitForRows(page, "cluster-table", ["sin"]);
  assert.equal(await state.inputValue(), "down");
  await state.selectOption("degraded");
  await waitForRows(page, "cluster-table", ["fra"]);
  await page.goBack();
  await waitForRows(page, "cluster-table", ["sin"]);
  assert.equal(await state.inputValue(), "down");
}

// The filters, the query lookup and a cluster's detail view work as plain forms and links.
async function testWithoutJavaScript(page) {
  await page.getByRole("heading", { name: /^Cluster sin is down: 0\// }).waitFor();
  await page.locator("#clusters [name=region]").selectOption("europe");
  await page.locator("#clusters [name=sort]").selectOption("name");
  await page.getByRole("button", { name: "Filter" }).click();
  await page.waitForURL(/region=europe/);
  assert.deepEqual(await listRows(page, "cluster-table"), ["cdg", "fra", "lhr"]);
  await page.locator("#explain [name=name]").fill("play.live.example.com");
  await page.getByLabel("Client address").fill("175.139.142.7");
  await page.getByRole("button", { name: "Explain" }).click();
  await page.locator("#reason").getByText(/^(next|load)$/).waitFor();
  assert.deepEqual(await listRows(page, "cluster-table"), ["cdg", "fra", "lhr"], "a lookup keeps the filters");
  await screenshot(page, "no-javascript");
  await page.locator("#cluster-fra th a").click();
  await page.locator("#nodes [name=state]").selectOption("down");
  await page.getByRole("button", { name: "Filter" }).click();
  await page.waitForURL(/state=down/);
  assert.deepEqual(await listRows(page, "node-table"), ["fra-3"]);
}

runTest(async () => {
  const demo = await startDemo();
  const browser = await launchBrowser();
  try {
    const { page, errors } = await openPage(browser, demo.address, { colorScheme: "light" });
    await page.evaluate(() => { window.stayed = true; });
    await page.locator("#map details > summary").evaluate((summary) => summary.click());
    await waitForRefresh(page);
    assert.ok(await page.locator("#map details").evaluate((details) => details.open), "a section expanded right after loading stays expanded");
    await page.locator("#map details > summary").evaluate((summary) => summary.click());
    // On a busy machine, ProbesBehind may fire.
    await page.getByRole("heading", { name: /^(No problems|1 problem: health checks are running)/ }).waitFor();
    await page.locator("#cluster-sin").getByText("of queries").first().waitFor();
    await reviewPage(page, "light");
    await testKeyboardLookup(page);

    // A cluster and a node fail: the dashboard updates itself, and moves them to the top without losing the focus.
    await page.locator("#cluster-fra th a").focus();
    await demo.type("kill sin", /sin was removed from rotation/);
    await demo.type("kill fra-3", /fra-3 was removed from rotation/);
    await page.getByRole("heading", { name: /^Cluster sin is down: 0\// }).waitFor();
    await page.locator("#cluster-sin").getByText("connect: refused").first().waitFor();
    await page.locator("#cluster-sin").getByText(/now (go to|served by) \w+ \(/).waitFor();
    await page.locator("#cluster-fra .health").getByText("partially down").waitFor();
    await page.locator("#reason").getByText(/^(next|load)$/).waitFor();
    await page.locator("#cluster-table > thead + #cluster-sin + #cluster-fra").waitFor();
    assert.equal(await page.evaluate(() => document.activeElement.textContent), "fra");
    assert.match(await page.title(), /^\d+ problem/);
    await reviewPage(page, "light-dead");
    await testFilters(page);
    assert.ok(await page.evaluate(() => window.stayed), "the lookup and the filters do not reload the page");
    assert.deepEqual(errors, []);

    for (const [name, path, options] of [
      ["dark", "/", { colorScheme: "dark" }],
      ["phone", "/", PHONE],
      ["detail", "/?cluster=sin", {}],
      ["detail-phone-dark", "/?cluster=fra", { ...PHONE, colorScheme: "dark" }],
    ]) {
      const { page, errors } = await openPage(browser, demo.address + path, options);
      await page.locator("#wrong").getByText("connect: refused").first().waitFor();
      await reviewPage(page, name);
      assert.deepEqual(errors, []);
      await page.close();
    }

    // With a token in the URL, a cluster's detail view still refreshes and filters.
    const linked = await openPage(browser, `${demo.address.replace("//", "//any:token@")}/?cluster=jkt`);
    await linked.page.locator("#nodes [name=q]").fill("jkt-2");
    await waitForRows(linked.page, "node-table", ["jkt-2"]);
    assert.deepEqual(linked.errors, []);

    await testWithoutJavaScript((await openPage(browser, demo.address, { javaScriptEnabled: false })).page);

    // The server exits: the dashboard must mark its data as stale.
    demo.end();
    await page.locator("#contact").getByText("Disconnected").waitFor();
    await screenshot(page, "no-contact");
  } finally {
    await browser.close();
    demo.end();
  }
});
