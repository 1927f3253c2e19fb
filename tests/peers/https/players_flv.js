// mpegts.js plays HTTP-FLV from node-media-server with the manual's snippet: `node players_flv.js PROGRAM CHROMIUM DIR`. DIR must be empty.
// Prints the time from each fault until the video plays from the other cluster.
"use strict";
const assert = require("node:assert/strict");
const { execFileSync, spawn } = require("node:child_process");
const { once } = require("node:events");
const http = require("node:http");
const net = require("node:net");
const { setTimeout: sleep } = require("node:timers/promises");
const steerdnsPlayer = require("../../../packaging/player/steerdns-player.js");
const { createPage, docsSnippet, launchBrowser, runScenarios, waitForPlayback, waitUntil } = require("./players_fixture.js");

/** @typedef {import("playwright-core").Browser} Browser */

const directory = process.argv[4];
// Longer than the script needs to consider a connection stable.
const STABLE_SECONDS = 12;
// Longer than any of the script's timeouts.
const QUIET_MS = 6000;
let mediaPort = 0;

/** @type {(server: net.Server) => Promise<number>} */
const listen = async (server) => (await once(server.listen(0, "127.0.0.1"), "listening"), server.address().port);

/** @type {(command: string, args: string[]) => void} */
function startProcess(command, args) {
  const child = spawn(command, args, { cwd: directory, stdio: ["ignore", "ignore", "inherit"] });
  process.on("exit", () => child.kill("SIGKILL"));
}

async function startMediaServer() {
  const placeholders = [net.createServer(), net.createServer()];
  const [rtmpPort, httpPort] = await Promise.all(placeholders.map(listen));
  await Promise.all(placeholders.map((server) => once(server.close(), "close")));
  const config = { bind: "127.0.0.1", rtmp: { port: rtmpPort }, http: { port: httpPort }, auth: { play: false, publish: false }, record: { path: "" } };
  startProcess(process.execPath, ["-e", `new (require("node-media-server"))(${JSON.stringify(config)}).run()`]);
  const input = "-v error -f lavfi -i testsrc=size=160x90:rate=25 -f lavfi -i anullsrc=r=32000:cl=mono -t 20";
  execFileSync("ffmpeg", `${input} -pix_fmt yuv420p -c:v libx264 -preset ultrafast -g 25 -c:a aac clip.flv`.split(" "), { cwd: directory });
  await waitUntil("node-media-server listens", () => fetch(`http://127.0.0.1:${httpPort}/`).catch(() => null));
  startProcess("ffmpeg", `-v error -re -stream_loop -1 -i clip.flv -c copy -f flv rtmp://127.0.0.1:${rtmpPort}/live/show`.split(" "));
  await (await fetch(`http://127.0.0.1:${httpPort}/live/show.flv`, { signal: AbortSignal.timeout(60000) })).body.cancel();
  mediaPort = httpPort;
}

// A cluster: a proxy for the media server that can fail.
class Cluster {
  /** @type {"healthy" | "killed" | "blackholed" | "ended" | "unpublished"} Without a stream, some servers send 404, and others wait. */
  state = "healthy";
  /** @type {Map<http.ServerResponse, http.IncomingMessage>} */
  streams = new Map();
  /** @type {number[]} */
  requestTimes = [];
  server = http.createServer((request, response) => {
    this.requestTimes.push(Date.now());
    if (this.state === "blackholed") return;
    if (this.state === "killed") return response.destroy();
    if (this.state === "ended") return response.writeHead(404, { "Access-Control-Allow-Origin": "*" }).end();
    const path = this.state === "unpublished" ? "/live/none.flv" : request.url;
    const forwarded = http.get({ host: "127.0.0.1", port: mediaPort, path, headers: request.headers, agent: false }, (upstream) => {
      this.streams.set(response, upstream);
      upstream.pipe(response.writeHead(upstream.statusCode, upstream.headers));
    });
    forwarded.on("error", () => response.destroy());
    response.on("close", () => (this.streams.delete(response), forwarded.destroy()));
  });

  /** @param {Cluster["state"]} state */
  interrupt(state) {
    this.state = state;
    for (const [response, upstream] of this.streams) {
      upstream.unpipe();
      if (state === "killed") response.destroy();
      else if (state !== "blackholed") response.end();
    }
    this.streams.clear();
  }
}

/**
 * Opens a page with its own clusters, and waits until it has played from the primary for `seconds`.
 * @param {Browser} browser
 * @param {number} seconds
 */
async function startViewer(browser, seconds) {
  const [primary, backup] = [new Cluster(), new Cluster()];
  const ports = [await listen(primary.server), await listen(backup.server)];
  const snippet = docsSnippet("const urls").replace(/https:\/\/[^/]+/g, () => `http://127.0.0.1:${ports.shift()}`);
  const page = await createPage(browser, "mpegts.js", `${snippet}; window.cleanup = cleanup`);
  await page.context().grantPermissions(["local-network-access"]);
  // A busy machine or an unopened MediaSource can move the player.
  await waitUntil("the viewer plays from the primary", async () => {
    backup.requestTimes = [];
    await page.goto("http://localhost/");
    await waitForPlayback(page, seconds);
    return backup.requestTimes.length === 0;
  });
  primary.requestTimes = [];
  await page.evaluate(() => {
    const { createPlayer } = window.mpegts;
    window.attempts = [];
    window.mpegts.createPlayer = (source, config) => (window.attempts.push(Number(new URL(source.url).port)), createPlayer(source, config));
  });
  const attempts = async () => (await page.evaluate("attempts")).map((port) => (port === primary.server.address().port ? "primary" : "backup"));
  /** @type {(...clusters: Cluster[]) => Promise<void>} */
  const playsFrom = async (...clusters) => {
    await waitUntil("the viewer reconnects", () => clusters.some(({ streams }) => streams.size > 0));
    await waitForPlayback(page, 0.1);
  };
  return { page, primary, backup, attempts, playsFrom };
}

/** @type {(fault: "killed" | "blackholed") => (browser: Browser) => Promise<void>} */
const failOverAndBack = (fault) => async (browser) => {
  const { page, primary, backup, attempts, playsFrom } = await startViewer(browser, STABLE_SECONDS);
  const failedAt = Date.now();
  primary.interrupt(fault);
  await playsFrom(backup);
  console.log(`cluster ${fault}: playing from the backup after ${Date.now() - failedAt} ms`);
  assert.equal((await attempts())[0], "backup");
  await waitForPlayback(page, STABLE_SECONDS);
  await page.evaluate("attempts = []; scriptClockOffsetMs += 20000");
  primary.state = "healthy";
  backup.interrupt("healthy");
  await playsFrom(primary, backup);
  assert.equal((await attempts())[0], "primary");
};

/** @type {Record<string, (browser: Browser) => Promise<void>>} */
const scenarios = {
  "a viewer leaves a killed cluster, and returns with the next connection": failOverAndBack("killed"),
  "a viewer leaves a blackholed cluster, and returns with the next connection": failOverAndBack("blackholed"),

  async "a viewer backs off after the stream has ended, and resumes when it returns"(browser) {
    const { primary, backup, attempts, playsFrom } = await startViewer(browser, STABLE_SECONDS);
    for (const cluster of [primary, backup]) cluster.interrupt("ended");
    await waitUntil("five rounds have failed", () => primary.requestTimes.length >= 5);
    assert.deepEqual((await attempts()).slice(0, 3), ["primary", "backup", "primary"]);
    assert.ok(primary.requestTimes[4] - primary.requestTimes[3] >= 4000, String(primary.requestTimes));
    primary.state = "healthy";
    await playsFrom(primary);
  },

  async "a viewer skips a server that waits for the stream, and cleanup disconnects it"(browser) {
    const { page, primary, backup, attempts, playsFrom } = await startViewer(browser, STABLE_SECONDS);
    primary.interrupt("unpublished");
    await playsFrom(backup);
    await page.evaluate("cleanup(); cleanup(); attempts = []");
    await waitUntil("the connections are closed", () => primary.streams.size + backup.streams.size === 0);
    await sleep(QUIET_MS);
    assert.deepEqual(await attempts(), []);
  },

  async "a viewer keeps trying after `createPlayer` has thrown"(browser) {
    const { page, primary, backup, playsFrom } = await startViewer(browser, 1);
    await page.evaluate(() => {
      const { createPlayer } = window.mpegts;
      let calls = 0;
      window.mpegts.createPlayer = (source, config) => {
        if (++calls <= 3) throw new Error("no token yet");
        return createPlayer(source, config);
      };
    });
    primary.interrupt("killed");
    await playsFrom(backup);
  },

  async "a paused viewer reconnects only after resuming"(browser) {
    const { page, primary, backup, attempts, playsFrom } = await startViewer(browser, 1);
    await page.evaluate("video.pause()");
    primary.interrupt("killed");
    await sleep(QUIET_MS);
    assert.deepEqual(await attempts(), []);
    await page.evaluate("void video.play().catch(() => {})");
    await playsFrom(backup);
  },

  async "a hidden tab reconnects only if its cluster fails"(browser) {
    const { page, primary, backup, attempts, playsFrom } = await startViewer(browser, 1);
    // A headless tab is always visible, so simulate a browser that stops a hidden video without pausing it.
    await page.evaluate("Object.defineProperty(document, 'hidden', { value: true }); video.playbackRate = 0");
    await sleep(QUIET_MS);
    assert.deepEqual(await attempts(), []);
    await page.evaluate("video.playbackRate = 1");
    primary.interrupt("blackholed");
    await playsFrom(backup);
  },
};

async function main() {
  for (const urls of [[], "show.flv", ["show.flv", undefined]]) assert.throws(() => steerdnsPlayer.flv(null, urls, null), /invalid `urls`/);
  await startMediaServer();
  await runScenarios(await launchBrowser({}, "~NOTFOUND"), scenarios);
}

main().then(() => process.exit(0), (error) => (console.error(error), process.exit(1)));
