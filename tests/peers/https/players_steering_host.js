// Players start although their steering host is down, and are steered once it returns: `node players_steering_host.js PROGRAM CHROMIUM DIR`.
// DIR must be empty.
"use strict";
const assert = require("node:assert/strict");
const http = require("node:http");
const { ZONE, createStream, isMediaSourceUnopened, launchBrowser, players, runScenarios, startCluster, startPlayer, waitForPlayback, waitUntil } = require("./players_fixture.js");

// Slow, but within the player script's timeout.
const RESPONSE_DELAY_MS = 1200;
const MANIFEST = JSON.stringify({
  VERSION: 1,
  TTL: 1,
  "PATHWAY-PRIORITY": ["fra", "dns"],
  "PATHWAY-CLONES": [{ "BASE-ID": "dns", ID: "fra", "URI-REPLACEMENT": { HOST: `fra.${ZONE}`, PARAMS: {} } }],
});
const behaviors = {
  silent: () => {},
  failing: (response) => response.writeHead(502).end(),
  slow: (response) => setTimeout(() => response.end(MANIFEST), RESPONSE_DELAY_MS),
};
// The steering host's behavior and requests, by the player's token.
const hosts = [];

async function playThroughOutages(browser, name, fault) {
  const host = { behavior: fault, urls: [] };
  const token = hosts.push(host) - 1;
  const page = await browser.newPage();
  const errors = [];
  let isSteered = false;
  page.on("pageerror", (error) => errors.push(String(error)));
  page.on("request", (request) => (isSteered ||= request.url().includes(`//fra.${ZONE}/`)));
  const startedAt = Date.now();
  await startPlayer(page, name, token);
  await waitUntil("the player starts without steering", async () => {
    if (await isMediaSourceUnopened(page)) await startPlayer(page, name, token);
    return host.urls.length > 0 && page.evaluate(() => document.querySelector("video").played.length > 0);
  });
  const waitForRequests = (count) => {
    const total = host.urls.length + count;
    return waitUntil("the player repeats its steering request", () => host.urls.length >= total);
  };
  await Promise.all([waitForRequests(1), waitForPlayback(page, 2)]);
  assert.ok(host.urls.length <= 2 + (Date.now() - startedAt) / 1000, `${host.urls.length} steering requests without a pause`);

  host.behavior = "slow";
  await waitUntil("the player is steered", () => isSteered);
  host.behavior = fault;
  await waitForRequests(3);
  await waitUntil("the player keeps the last manifest", () => /_pathway=[^&]*fra/.test(host.urls.at(-1)));
  assert.deepEqual(errors, []);
}

async function main() {
  const server = http.createServer((request, response) => {
    const host = hosts[new URL(request.url, "http://any").searchParams.get("token")];
    host.urls.push(request.url);
    behaviors[host.behavior](response.setHeader("Access-Control-Allow-Origin", "*"));
  });
  await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
  createStream(`http://127.0.0.1:${server.address().port}/steering`, () => startTime);
  const startTime = Date.now();
  const cluster = await startCluster();
  const scenarios = players.flatMap((name) =>
    ["silent", "failing"].map((fault) => [`${name}, ${fault} steering host`, (browser) => playThroughOutages(browser, name, fault)]));
  await runScenarios(await launchBrowser({ sin: cluster, fra: cluster }, `127.0.0.1:${cluster.port}`), Object.fromEntries(scenarios));
}

main().then(() => process.exit(0), (error) => (console.error(error), process.exit(1)));
