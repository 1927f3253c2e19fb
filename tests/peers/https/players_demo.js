// The demo's player keeps playing after its cluster fails: `node players_demo.js PROGRAM CHROMIUM`.
"use strict";
const assert = require("node:assert/strict");
const { spawn } = require("node:child_process");
const { createInterface } = require("node:readline");
const { chromium } = require("playwright-core");

const [program, executablePath] = process.argv.slice(2);

async function main() {
  const demo = spawn(program, ["demo", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"], { stdio: ["pipe", "pipe", "inherit"] });
  const address = await new Promise((resolve) =>
    createInterface({ input: demo.stdout }).on("line", (line) => line.match(/^Video player.*: (http:\S+)/) && resolve(RegExp.$1)));
  const browser = await chromium.launch({ executablePath, args: ["--no-sandbox"] });
  try {
    const page = await browser.newPage();
    const errors = [];
    page.on("pageerror", (error) => errors.push(String(error)));
    const waitForText = (text, timeout) => page.waitForFunction((text) => document.querySelector("#now").textContent === text, text, { timeout });
    const playbackTime = () => page.evaluate(() => document.querySelector("video").currentTime);
    const waitForPlayback = async () => page.waitForFunction((from) => document.querySelector("video").currentTime > from + 2, await playbackTime());
    // In Chromium 156, about one in thirty new MediaSources never opens.
    const loadPlayer = () => page.goto(address).then(() => waitForText("Playing from sin", 10000));
    await loadPlayer().catch(loadPlayer).catch(loadPlayer);
    await waitForPlayback();
    demo.stdin.write("kill sin\n");
    await waitForText("Playing from jkt");
    await waitForPlayback();
    assert.deepEqual(errors, []);
  } finally {
    await browser.close();
    demo.stdin.write("quit\n");
  }
}

main().then(() => process.exit(0), (error) => (console.error(error), process.exit(1)));
