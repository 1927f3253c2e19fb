// Players use the manual's redundant playlist, mostly without Content Steering: `node players_redundant.js PROGRAM CHROMIUM DIR`. DIR must be empty.
"use strict";
const assert = require("node:assert/strict");
const { execFileSync } = require("node:child_process");
const fs = require("node:fs");
const path = require("node:path");
const { setTimeout: sleep } = require("node:timers/promises");
const { ZONE, createPage, docsSnippet, isMediaSourceUnopened, launchBrowser, playbackTime, runScenarios, waitForPlayback, waitUntil } = require("./players_fixture.js");

/** @typedef {import("playwright-core").Browser} Browser */

const directory = process.argv[4];
const [PRIMARY, BACKUP] = ["play", "play-backup"];
const WINDOW_SEGMENTS = 6;
// The test clip is tiny, and Chromium skips entries whose bitrate it has not measured.
const PLAYLIST = docsSnippet("#EXTM3U\n#EXT-X-STREAM-INF").replaceAll("https:", "http:").replaceAll("3000000", "15000");
const START_HLS = "hls.loadSource(url); hls.attachMedia(video)";
const STOCK_PLAYERS = {
  "hls.js": `const hls = new Hls(); ${START_HLS}`,
  "Shaka Player": "const player = new shaka.Player(); player.attach(video).then(() => player.load(url))",
  "video.js": "videojs(video, { html5: { vhs: { overrideNative: true } } }).src({ src: url, type: 'application/x-mpegURL' })",
  Chromium: "video.src = url",
};
// A longer timeout than the default, so that a busy machine does not move the player.
const SCRIPTED_PLAYER = `window.hls = new Hls(); steerdnsPlayer.hls(hls, { segmentSeconds: 3 }); ${START_HLS}`;

// A page with its own simulated encoder and clusters.
class Viewer {
  playlist = PLAYLIST;
  isEncoderPaused = false;
  firstSegment = 0;
  /** @type {Record<string, "blackholed" | "refusing" | "missing" | "corrupt" | { frozenAt: number }>} */
  faults = {};
  /** @type {string[]} The host of each request for a playlist or segment. */
  requests = [];
  /** @type {string[]} The host of each delivered segment. */
  segments = [];

  /** @type {(browser: Browser, name?: string, code?: string) => Promise<Viewer>} */
  async start(browser, name = "hls.js", code = SCRIPTED_PLAYER) {
    this.page = await createPage(browser, name, `const url = "http://play.${ZONE}/show/all.m3u8"; ${code}`);
    await this.page.route(/\.(json|m3u8|ts)(\?|$)/, (route) => this.respond(route));
    setInterval(() => (this.firstSegment += Number(!this.isEncoderPaused)), 2000);
    await this.page.goto(`http://play.${ZONE}/`);
    await waitUntil(`${name} starts`, async () => {
      if (await isMediaSourceUnopened(this.page)) await this.page.reload();
      return this.segments.length > 3 && (await playbackTime(this.page)) > 0;
    });
    return this;
  }

  /** @param {import("playwright-core").Route} route */
  respond(route) {
    const { hostname, pathname, searchParams } = new URL(route.request().url());
    const [host] = hostname.split(".");
    const fault = this.faults[host];
    const send = (body, contentType = "application/vnd.apple.mpegurl") => route.fulfill({ body, contentType, headers: { "Access-Control-Allow-Origin": "*" } });
    this.requests.push(host);
    if (fault === "blackholed") return;
    if (fault === "refusing") return route.abort("connectionrefused");
    if (fault === "missing" && pathname.startsWith("/show/")) return route.fulfill({ status: 404 });
    if (pathname.endsWith("all.m3u8")) return send(this.playlist);
    if (pathname.endsWith(".json")) return send(JSON.stringify({ VERSION: 1, TTL: 300, "PATHWAY-PRIORITY": [BACKUP] }), "application/json");
    if (pathname.endsWith(".ts")) {
      if (fault === "corrupt") return send("not a segment", "video/mp2t");
      this.segments.push(host);
      return send(fs.readFileSync(path.join(directory, path.basename(pathname))), "video/mp2t");
    }
    const first = fault?.frozenAt ?? this.firstSegment;
    const base = searchParams.has("segments") ? `http://${searchParams.get("segments")}.${ZONE}/show/` : "";
    const entries = Array.from({ length: WINDOW_SEGMENTS }, (_, index) => `#EXTINF:2.0,\n${base}${first + index}.ts\n`);
    // A longer target duration, so that a busy machine does not make the playlist look frozen.
    return send(`#EXTM3U\n#EXT-X-VERSION:3\n#EXT-X-TARGETDURATION:3\n#EXT-X-MEDIA-SEQUENCE:${first}\n${entries.join("")}`);
  }

  /** @param {string} host */
  async waitForRequest(host) {
    await waitUntil(`the player tries ${host}`, () => this.requests.at(-1) === host);
    this.requests = [];
  }

  /** @type {(count: number, host?: string) => Promise<void>} */
  async waitForSegments(count, host) {
    this.segments = [];
    await waitUntil(`the player loads segments from ${host ?? "any host"}`, () => this.segments.filter((one) => one === (host ?? one)).length >= count);
    await waitForPlayback(this.page, 1);
  }

  /** @param {number} minutes */
  advanceScriptClock(minutes) {
    return this.page.evaluate((ms) => (window.scriptClockOffsetMs += ms), minutes * 60000);
  }
}

/** @type {Record<string, (browser: Browser) => Promise<void>>} */
const scenarios = {
  async "stock players use the primary hostname on a healthy day"(browser) {
    for (const [name, code] of Object.entries(STOCK_PLAYERS)) {
      const viewer = await new Viewer().start(browser, name, code);
      await viewer.waitForSegments(4);
      assert.ok(!viewer.segments.includes(BACKUP), `${name} played from the backup`);
      await viewer.page.close();
    }
  },

  async "the script waits on the backup for the encoder, and returns after the penalty"(browser) {
    const viewer = await new Viewer().start(browser);
    viewer.faults[PRIMARY] = "blackholed";
    viewer.isEncoderPaused = true;
    await viewer.waitForRequest(BACKUP);
    await waitUntil("the backup's playlist counts as frozen", () => viewer.requests.length > 7);
    viewer.faults = {};
    viewer.isEncoderPaused = false;
    await viewer.waitForSegments(1);
    await viewer.advanceScriptClock(3);
    await viewer.waitForSegments(WINDOW_SEGMENTS);
    assert.ok(!viewer.requests.includes(PRIMARY), "the player retried the failed host");

    await viewer.page.evaluate("offsets = []; hls.on(Hls.Events.LEVEL_UPDATED, (_, { details }) => offsets.push(details.fragmentStart - 2 * details.startSN))");
    await viewer.waitForSegments(2);
    await viewer.advanceScriptClock(7);
    await viewer.waitForSegments(3, PRIMARY);
    const offsets = await viewer.page.evaluate("offsets");
    assert.ok(Math.max(...offsets) - Math.min(...offsets) < 1, `the timeline jumped: ${offsets}`);
  },

  async "the script returns to the primary when a paused encoder resumes"(browser) {
    const viewer = await new Viewer().start(browser);
    viewer.isEncoderPaused = true;
    await viewer.waitForRequest(BACKUP);
    await waitUntil("the backup is frozen too", () => viewer.requests.length > 0);
    viewer.isEncoderPaused = false;
    await viewer.waitForSegments(3, PRIMARY);
  },

  async "the script leaves a frozen backup for a primary that has recovered"(browser) {
    const viewer = await new Viewer().start(browser);
    viewer.faults = { [PRIMARY]: "refusing", [BACKUP]: { frozenAt: viewer.firstSegment } };
    await viewer.waitForRequest(BACKUP);
    delete viewer.faults[PRIMARY];
    await viewer.advanceScriptClock(0.5);
    viewer.page.on("request", (request) => assert.ok(!request.url().endsWith("all.m3u8"), "the player had to reload the stream"));
    await viewer.waitForSegments(3, PRIMARY);
  },

  async "the script recovers after the viewer's network fails for 8 seconds"(browser) {
    const viewer = await new Viewer().start(browser);
    for (const fault of ["blackholed", "refusing"]) {
      viewer.faults = { [PRIMARY]: fault, [BACKUP]: fault };
      viewer.requests = [];
      await sleep(8000);
      assert.ok(viewer.requests.length < 40, `${viewer.requests.length} requests during the outage`);
      viewer.faults = {};
      await viewer.waitForSegments(5);
    }
  },

  async "the script tries another path on the same host after an HTTP error, but not after a timeout"(browser) {
    for (const [fault, host] of [["missing", PRIMARY], ["blackholed", BACKUP]]) {
      const viewer = new Viewer();
      viewer.playlist = PLAYLIST.replace(/#EXT-X-STREAM-INF.*\n.*\n/, (entry) => entry + entry.replace("/show/", "/standby/"));
      await viewer.start(browser);
      let hasTriedStandby = false;
      viewer.page.on("request", (request) => (hasTriedStandby ||= request.url().includes("/standby/")));
      viewer.faults[PRIMARY] = fault;
      await viewer.waitForSegments(2, host);
      assert.equal(hasTriedStandby, host === PRIMARY);
      await viewer.page.close();
    }
  },

  async "the script keeps using a playlist's host if only a segment host fails"(browser) {
    const viewer = new Viewer();
    viewer.playlist = PLAYLIST.replace(/(#EXT-X-STREAM-INF.*\n.*)\n/, "$1?segments=cdn-a\n$1?segments=cdn-b\n");
    await viewer.start(browser);
    viewer.faults["cdn-a"] = "refusing";
    await viewer.waitForSegments(2);
    assert.equal(viewer.segments.at(-1), "cdn-b");
  },

  async "the script retries a steering server that was unreachable at the start"(browser) {
    const viewer = new Viewer();
    const entries = [PRIMARY, BACKUP].map((host) => `#EXT-X-STREAM-INF:BANDWIDTH=15000,PATHWAY-ID="${host}"\nhttp://${host}.${ZONE}/show/720p.m3u8\n`);
    viewer.playlist = `#EXTM3U\n#EXT-X-CONTENT-STEERING:SERVER-URI="http://dns.${ZONE}/steering.json",PATHWAY-ID="${PRIMARY}"\n${entries.join("")}`;
    viewer.faults.dns = "refusing";
    await viewer.start(browser);
    // Longer than any retry of stock hls.js.
    await waitForPlayback(viewer.page, 3);
    viewer.faults = {};
    await viewer.waitForSegments(1, BACKUP);
  },

  async "the script returns after hls.js has left a host with corrupt segments"(browser) {
    const viewer = await new Viewer().start(browser);
    viewer.faults[PRIMARY] = "corrupt";
    await viewer.waitForSegments(1, BACKUP);
    viewer.faults = {};
    await viewer.advanceScriptClock(10);
    await viewer.waitForSegments(3, PRIMARY);
  },
};

async function main() {
  const input = "-v error -f lavfi -i testsrc=size=160x90:rate=10 -f lavfi -i anullsrc=r=16000:cl=mono -t 300 -pix_fmt yuv420p -c:v libx264 -preset ultrafast -g 20";
  execFileSync("ffmpeg", `${input} -hls_time 2 -hls_segment_filename %d.ts clip.m3u8`.split(" "), { cwd: directory });
  await runScenarios(await launchBrowser({}, "~NOTFOUND"), scenarios);
}

main().then(() => process.exit(0), (error) => (console.error(error), process.exit(1)));
