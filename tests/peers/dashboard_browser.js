// The operator's page in a real browser, over a demo that is killed and revived: `node dashboard_browser.js PROGRAM CHROMIUM PICTURES`.
"use strict";
const assert = require("node:assert/strict");
const { spawn } = require("node:child_process");
const { createInterface } = require("node:readline");
const { chromium } = require("playwright-core");
const axe = require("axe-core");

const [program, executablePath, pictures] = process.argv.slice(2);
const PATIENCE = 30000;

// `steerdns demo` on ports of its own.
async function demo() {
  const child = spawn(program, ["demo", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"], { stdio: ["pipe", "pipe", "inherit"] });
  const lines = createInterface({ input: child.stdout });
  const until = (wanted) => new Promise((found, lost) => {
    const look = (line) => wanted.test(line) && (lines.off("line", look), found(line.match(wanted)));
    lines.on("line", look);
    setTimeout(() => lost(new Error(`the demo never said ${wanted}`)), PATIENCE).unref();
  });
  const [, address] = await until(/(http:\/\/[^ ]+)\/ /);
  const type = async (line, answer) => {
    const said = until(answer);
    child.stdin.write(`${line}\n`);
    await said;
  };
  return { address, type, end: () => child.kill() };
}

// Whatever a rule of axe-core finds, with where and why.
async function accessible(page, what) {
  await page.evaluate(axe.source);
  const { violations } = await page.evaluate(() => axe.run());
  const told = violations.map(({ id, nodes }) => `${id}: ${nodes.map((node) => `${node.target} ${node.failureSummary}`).join("\n  ")}`);
  assert.deepEqual(told, [], what);
}

// Waits until the page shows what was so later than now.
async function renewed(page) {
  const at = () => document.querySelector("#fresh time").dateTime;
  const before = await page.evaluate(at);
  await page.waitForFunction((before) => document.querySelector("#fresh time").dateTime > before, before);
}

async function main() {
  const world = await demo();
  const browser = await chromium.launch({ executablePath, args: ["--no-sandbox"] });
  const opened = async (options, address = world.address) => {
    const context = await browser.newContext({ viewport: { width: 1440, height: 1000 }, ...options });
    const page = await context.newPage();
    page.setDefaultTimeout(PATIENCE);
    const wrong = [];
    page.on("request", (request) => [new URL(world.address).host, ""].includes(new URL(request.url()).host) || wrong.push(`asked ${request.url()}`));
    page.on("console", (message) => message.type() === "error" && wrong.push(message.text()));
    page.on("pageerror", (error) => wrong.push(String(error)));
    await page.goto(address);
    return { page, wrong };
  };
  const picture = (page, name) => page.screenshot({ path: `${pictures}/${name}.png`, fullPage: true });
  try {
    const { page, wrong } = await opened({ colorScheme: "light" });
    // What somebody opens at once stays so, whatever the server says of it after that.
    await page.locator("#map details > summary").evaluate((summary) => summary.click());
    await renewed(page);
    assert.ok(await page.locator("#map details").evaluate((words) => words.open), "what was opened at once stays so");
    await page.locator("#map details > summary").evaluate((summary) => summary.click());
    await page.getByRole("heading", { name: /^All is well/ }).waitFor();
    await accessible(page, "light, all well");
    await picture(page, "light");

    // By keyboard alone, and without leaving the page: who gets what.
    await page.evaluate(() => { window.stayed = true; });
    await page.keyboard.press("Tab");
    assert.equal(await page.evaluate(() => document.activeElement.className), "skip", "the first stop leads past the head");
    for (let stops = 0; await page.evaluate(() => document.activeElement.name !== "name"); stops += 1) {
      assert.ok(stops < 100, "the explain box is reached by Tab");
      await page.keyboard.press("Tab");
      assert.notEqual(await page.evaluate(() => document.activeElement.tagName), "BODY", "no stop is lost");
    }
    await page.keyboard.type("play.live.example.com");
    await page.keyboard.press("Tab");
    await page.keyboard.type("175.139.142.7");
    await page.keyboard.press("Enter");
    await page.getByText("sin answers play.live.example.com A").waitFor();
    assert.ok(await page.evaluate(() => window.stayed), "without leaving the page");

    // A node dies: the page says so by itself, in the check's own words, and what is open stays open.
    await page.locator("#cluster-fra > summary").click();
    await world.type("kill sin", /sin left the answers/);
    await page.getByRole("heading", { name: /^sin is down: 0 of/ }).waitFor();
    await page.locator("#cluster-sin").getByText("connect: refused").first().waitFor();
    await page.getByText(/^(next|load)$/).waitFor();
    assert.ok(await page.locator("#cluster-fra").evaluate((cluster) => cluster.open), "what was opened stays so");
    assert.match(await page.title(), /wrong/);
    await accessible(page, "light, a cluster is dead");
    await picture(page, "light-dead");
    assert.deepEqual(wrong, []);

    for (const [name, options] of Object.entries({
      dark: { colorScheme: "dark" },
      phone: { viewport: { width: 390, height: 844 }, deviceScaleFactor: 2, isMobile: true, hasTouch: true },
      "phone-dark": { viewport: { width: 390, height: 844 }, deviceScaleFactor: 2, isMobile: true, hasTouch: true, colorScheme: "dark" },
    })) {
      const { page, wrong } = await opened(options);
      await page.getByRole("heading", { name: /^sin is down: 0 of/ }).waitFor();
      await accessible(page, name);
      const [wide, room] = await page.evaluate(() => [document.documentElement.scrollWidth, innerWidth]);
      assert.ok(wide <= room, `${name}: ${wide} px do not fit into ${room}`);
      await picture(page, name);
      assert.deepEqual(wrong, []);
    }

    // The token in the address, and a link to a cluster: the page is kept fresh all the same, and the cluster open.
    const { page: linked, wrong: unlike } = await opened({}, `${world.address.replace("//", "//any:token@")}/#cluster-jkt`);
    assert.ok(await linked.locator("#cluster-jkt").evaluate((cluster) => cluster.open), "a link to a cluster opens it");
    await renewed(linked);
    assert.deepEqual(unlike, []);

    const { page: bare } = await opened({ javaScriptEnabled: false });
    await bare.getByRole("heading", { name: /^sin is down: 0 of/ }).waitFor();
    await bare.getByLabel("Name").fill("play.live.example.com");
    await bare.getByLabel("Client’s address").fill("175.139.142.7");
    await bare.getByRole("button", { name: "Explain" }).click();
    await bare.getByText(/^(next|load)$/).waitFor();
    await picture(bare, "no-javascript");

    // The server ends: nobody takes what is shown for the state of now.
    world.end();
    await page.getByText("No contact").waitFor();
    await picture(page, "no-contact");
  } finally {
    await browser.close();
    world.end();
  }
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
