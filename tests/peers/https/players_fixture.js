// Fixture for the player tests: clusters with a live stream, a steerdns server and the players. The snippets come from the manual.
"use strict";
const { execFileSync, spawn } = require("node:child_process");
const fs = require("node:fs");
const http = require("node:http");
const path = require("node:path");
const { createInterface } = require("node:readline");
const { text: readText } = require("node:stream/consumers");
const { chromium } = require("playwright-core");

const [program, executablePath, directory] = process.argv.slice(2);
const TIMEOUT_MS = 120000;
// The simulated round-trip time between the browser and every server.
const RTT_MS = 60;
const ZONE = "live.example.com";
const PLAYER_SCRIPT = path.join(__dirname, "../../../packaging/player/steerdns-player.js");
const CONCURRENT_SCENARIOS = 3;
const TYPES = { ".html": "text/html", ".js": "text/javascript", ".m3u8": "application/vnd.apple.mpegurl", ".mpd": "application/dash+xml" };
const scripts = {
  "hls.js": "hls.js/dist/hls.js",
  "Shaka Player": "shaka-player/dist/shaka-player.compiled.js",
  "video.js": "video.js/dist/video.js",
  "dash.js": "dashjs/dist/modern/umd/dash.all.min.js",
};
// All players, or only the one named in PLAYER.
const players = process.env.PLAYER ? [process.env.PLAYER] : Object.keys(scripts);

const workPath = (name) => path.join(directory, name);
const manual = ["players.md", "streaming.md"].map((page) => fs.readFileSync(path.join(__dirname, "../../../docs", page), "utf8")).join("");
const docsSnippet = (prefix) => manual.match(new RegExp("```\\w+\n(" + prefix + "[^`]*)```"))[1];
const waitUntil = async (description, condition) => {
  for (const started = Date.now(); Date.now() - started < TIMEOUT_MS; await new Promise((resolve) => setTimeout(resolve, 50))) {
    const result = await condition();
    if (result) return result;
  }
  throw new Error(`not yet: ${description}`);
};

// Waits as long as `request` would take on a real network. A new connection needs three more round trips, for DNS, TCP and TLS.
const usedSockets = new WeakSet();
const simulateLatency = ({ socket }, extraMs = 0) => {
  const roundTrips = usedSockets.has(socket) ? 1 : 4;
  usedSockets.add(socket);
  return new Promise((resolve) => setTimeout(resolve, roundTrips * RTT_MS + extraMs));
};

// Generators of the live manifests, by path. Each takes the requesting player's token and the time of the cluster's newest content.
const liveManifests = {};
// Whether a file of the stream existed at a given time.
let isPublished = () => true;

// Starts a cluster: a web server that serves the stream under /show/ and records the time of each segment request. A segment takes
// `segmentDelayMs()` longer than other files.
async function startCluster(segmentDelayMs = () => 0) {
  const requestTimes = [];
  let isFrozen = false;
  let stoppedAt = null;
  const server = http.createServer(async (request, response) => {
    if (request.url !== "/healthz") await simulateLatency(request, request.url.includes(".m4s") ? segmentDelayMs() : 0);
    if (isFrozen || request.socket.destroyed) return;
    const { pathname, searchParams } = new URL(request.url, "http://any");
    const name = pathname.slice(1);
    const file = workPath(name || "none");
    response.setHeader("Access-Control-Allow-Origin", "*");
    if (name === "healthz") return response.end("ok");
    response.setHeader("Content-Type", TYPES[path.extname(name)] ?? "video/mp4");
    if (liveManifests[name]) return response.end(liveManifests[name](searchParams.get("token"), stoppedAt ?? Date.now()));
    if (!fs.existsSync(file) || (stoppedAt && !isPublished(name, stoppedAt))) return response.writeHead(404).end();
    if (name.endsWith(".m4s")) requestTimes.push(Date.now());
    fs.createReadStream(file).pipe(response);
  });
  const listen = (port) => new Promise((resolve) => server.listen(port, "127.0.0.1", resolve));
  await listen(0);
  const { port } = server.address();
  const dies = () => new Promise((resolve) => (server.close(resolve), server.closeAllConnections()));
  const freezes = async () => void (isFrozen = true);
  const revive = () => (isFrozen ? ((isFrozen = false), server.closeAllConnections()) : listen(port));
  // The stream stops advancing, but the cluster keeps responding and passes its health check.
  const stopStream = () => void (stoppedAt = Date.now());
  return { requestTimes, port, dies, freezes, revive, stopStream };
}

// Serves five minutes of a test pattern as live HLS and DASH in two-second segments. At `startTime()`, the first 20 s are
// already available.
function createStream(steering, startTime) {
  fs.mkdirSync(workPath("show"));
  const inputArgs = ["-f", "lavfi", "-i", "testsrc=size=160x90:rate=10", "-t", "300", "-c:v", "libx264", "-preset", "ultrafast", "-g", "20", "-pix_fmt", "yuv420p"];
  const runFfmpeg = (outputArgs) => execFileSync("ffmpeg", ["-loglevel", "error", ...inputArgs, ...outputArgs], { cwd: workPath("show") });
  runFfmpeg(["-hls_time", "2", "-hls_playlist_type", "vod", "-hls_segment_type", "fmp4", "-hls_fmp4_init_filename", "hls.mp4", "-hls_segment_filename", "hls%d.m4s", "media.m3u8"]);
  runFfmpeg(["-seg_duration", "2", "-use_template", "1", "-use_timeline", "0", "-init_seg_name", "dash.mp4", "-media_seg_name", "dash$Number$.m4s", "-f", "dash", "media.mpd"]);
  const localize = (text) => text.replaceAll(`https://dns.${ZONE}/steering/play.${ZONE}`, steering).replaceAll("https://", "http://");
  const withToken = (text, token, separator) => (token ? text.replace("?base=dns", `?base=dns${separator}token=${token}`) : text);
  liveManifests["show/all.m3u8"] = (token) => withToken(localize(docsSnippet("#EXTM3U\n#EXT-X-CONTENT-STEERING")), token, "&").replace(/CODECS="[^"]*"/, 'CODECS="avc1.42c00b"');
  const segmentCount = (time) => Math.floor((time - startTime()) / 2000) + 10;
  isPublished = (name, time) => Number(name.match(/(\d+)\.m4s$/)?.[1] ?? 0) <= segmentCount(time);
  liveManifests["show/720p.m3u8"] = (token, time) => {
    const next = segmentCount(time);
    const segments = [8, 7, 6, 5, 4, 3, 2, 1].map((back) => `#EXTINF:2.0,\nhls${next - back}.m4s\n`);
    return `#EXTM3U\n#EXT-X-VERSION:7\n#EXT-X-TARGETDURATION:2\n#EXT-X-SERVER-CONTROL:HOLD-BACK=8.0\n#EXT-X-MEDIA-SEQUENCE:${next - 8}\n#EXT-X-MAP:URI="hls.mp4"\n${segments.join("")}`;
  };
  const mpd = (elements) => (token) => {
    const from = new Date(startTime() - 20000).toISOString();
    const attributes = `type="dynamic" availabilityStartTime="${from}" publishTime="${from}" minimumUpdatePeriod="PT2S" timeShiftBufferDepth="PT16S" suggestedPresentationDelay="PT8S"`;
    const manifest = fs.readFileSync(workPath("show/media.mpd"), "utf8").replace(/type="static"/, attributes).replace(/mediaPresentationDuration="[^"]*"/, "");
    return manifest.replace("<Period", `${withToken(elements, token, "&amp;")}<Period`);
  };
  const [unnamed, named] = ["dns", "sin"].map((first) => localize(docsSnippet(`<BaseURL serviceLocation="${first}"`)));
  liveManifests["show/live.mpd"] = mpd(unnamed);
  liveManifests["show/named.mpd"] = mpd(named + unnamed);
}

// Starts a proxy that adds latency to the server at `address`, and passes each response body through `editBody`. Returns its address.
async function startLatencyProxy(address, editBody) {
  const server = http.createServer(async (request, response) => {
    await simulateLatency(request);
    const forwarded = http.get(`http://${address}${request.url}`, { headers: request.headers, agent: false }, async (upstream) => {
      const body = editBody(await readText(upstream).catch(() => ""), request.url);
      response.writeHead(upstream.statusCode, { ...upstream.headers, "content-length": Buffer.byteLength(body) }).end(body);
    });
    forwarded.on("error", () => response.destroy());
  });
  // With the default of 5 s, which is also the manifest's TTL, the proxy would close connections just as players reuse them.
  server.keepAliveTimeout = TIMEOUT_MS;
  await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
  return `127.0.0.1:${server.address().port}`;
}

// Starts steerdns with these clusters. Returns its steering URL and a function that stops it. `editBody(body, url)` can change its responses.
async function startServer(clusters, editBody = (body) => body) {
  fs.mkdirSync(workPath("zones"));
  fs.writeFileSync(workPath("steerdns.toml"), 'listen = ["127.0.0.1:0"]\n[https]\nlisten = ["127.0.0.1:0"]\nproxies = ["127.0.0.1"]\nttl = "5s"\n');
  const nodes = Object.entries(clusters).map(([key, { port }], number) =>
    `[cluster.${key}]\nplace = [${number}, 0]\n[cluster.${key}.node]\n${key}-1 = { addresses = ["192.0.2.${number + 1}"], probe = ["127.0.0.1:${port}"] }\n`);
  fs.writeFileSync(workPath("zones/clusters.toml"), `[check.edge]\nkind = "http"\nport = 80\npath = "/healthz"\ntimeout = "1s"\n${nodes.join("")}`);
  fs.writeFileSync(workPath(`zones/${ZONE}.toml`), 'expose = { names = "clusters", check = "edge" }\n[service.play]\nclusters = ["sin", "fra"]\ncheck = "edge"\n');
  fs.writeFileSync(workPath(`zones/${ZONE}.zone`), "@ SOA ns1 ops 1 1h 15m 1w 5m\n@ NS ns1\nns1 A 192.0.2.53\n");
  const child = spawn(program, ["serve", "--config", workPath("steerdns.toml")], { stdio: ["ignore", "ignore", "pipe"] });
  const address = await new Promise((resolve, reject) => {
    const logLines = [];
    createInterface({ input: child.stderr }).on("line", (line) => (logLines.push(line), line.match(/HTTPS on ([0-9.:]+)/) && resolve(RegExp.$1)));
    child.on("exit", () => reject(new Error(logLines.join("\n"))));
  });
  return { steering: `http://${await startLatencyProxy(address, editBody)}/steering/play.${ZONE}`, end: () => child.kill() };
}

// Functions that start each player, with these options for the player script. They are serialized and run in the browser.
const launchers = {
  "hls.js": (video, options) => {
    const hls = new window.Hls();
    if (options) window.steerdnsPlayer.hls(hls, options);
    hls.loadSource(`/show/all.m3u8${location.search}`);
    hls.attachMedia(video);
  },
  "Shaka Player": async (video, options) => {
    window.shaka.polyfill.installAll();
    const player = new window.shaka.Player();
    if (options) window.steerdnsPlayer.shaka(player, options);
    await player.attach(video);
    await player.load(`/show/named.mpd${location.search}`).catch((error) => console.log(`load failed with code ${error.code}`));
  },
  "video.js": (video, options) => {
    const player = window.videojs(video, { html5: { vhs: { overrideNative: true } } });
    if (options) window.steerdnsPlayer.videojs(player, options);
    player.src({ src: `/show/all.m3u8${location.search}`, type: "application/x-mpegURL" });
    // A reload interrupts this.
    player.play().catch(() => {});
  },
  "dash.js": (video, options) => {
    const player = window.dashjs.MediaPlayer().create();
    player.updateSettings({ streaming: { utcSynchronization: { enabled: false } } });
    if (options) window.steerdnsPlayer.dash(player, options);
    player.initialize(video, `/show/live.mpd${location.search}`, true);
  },
};

// Launches a browser that resolves the cluster hostnames, and maps the stream's hostname to `originAddress`.
const launchBrowser = (clusters, originAddress) => {
  const hosts = [["play", originAddress], ...Object.entries(clusters).map(([key, { port }]) => [key, `127.0.0.1:${port}`])];
  const rules = hosts.map(([name, address]) => `MAP ${name}.${ZONE} ${address}`).join(",");
  return chromium.launch({ executablePath, args: ["--no-sandbox", "--autoplay-policy=no-user-gesture-required", `--host-resolver-rules=${rules}`] });
};

// Runs in the browser. Records when the player attached a MediaSource, and whether it opened.
function observeMediaSource() {
  const { createObjectURL } = URL;
  URL.createObjectURL = (object) => {
    if (object instanceof MediaSource) {
      const attachment = (window.attachment = { time: performance.now(), hasOpened: false });
      object.addEventListener("sourceopen", () => (attachment.hasOpened = true));
    }
    return createObjectURL(object);
  };
}

// In Chromium 156, about one in thirty new MediaSources never opens. Returns whether that has happened on `page`.
const isMediaSourceUnopened = (page) => page.evaluate(() => window.attachment?.hasOpened === false && performance.now() - window.attachment.time > 8000);

// Starts a player on a page, with `token` in its manifest URLs. If `options` is null, the player does not use the player script.
async function startPlayer(page, name, token = "", options = { segmentSeconds: 2 }) {
  fs.copyFileSync(path.join(process.env.NODE_PATH, scripts[name]), workPath(`player${token}.js`));
  fs.copyFileSync(PLAYER_SCRIPT, workPath(`failover${token}.js`));
  const scriptTags = `<script>(${observeMediaSource})()</script><script src="/player${token}.js"></script><script src="/failover${token}.js"></script>`;
  fs.writeFileSync(workPath(`page${token}.html`), `<!doctype html>${scriptTags}<video muted autoplay></video>`);
  await page.goto(`http://play.${ZONE}/page${token}.html?token=${token}`, { timeout: TIMEOUT_MS });
  await page.evaluate(`void (${launchers[name]})(document.querySelector("video"), ${JSON.stringify(options)})`);
}

const playbackTime = (page) => page.evaluate(() => document.querySelector("video").currentTime);

/**
 * Returns a page on which the path `/` of any host loads the named player and the player script, and runs `code`. The global
 * `scriptClockOffsetMs` advances only the player script's clock. An exception in the page fails the test.
 * @param {import("playwright-core").Browser} browser
 * @param {string} name
 * @param {string} code
 */
async function createPage(browser, name, code) {
  const library = { ...scripts, "mpegts.js": "mpegts.js/dist/mpegts.js" }[name];
  const source = [
    `(${observeMediaSource})(); window.scriptClockOffsetMs = 0`,
    library ? fs.readFileSync(path.join(process.env.NODE_PATH, library), "utf8") : "",
    `((performance) => { ${fs.readFileSync(PLAYER_SCRIPT, "utf8")} })({ now: () => performance.now() + scriptClockOffsetMs })`,
    `{ ${code} }`,
  ].join("\n;");
  const html = '<!doctype html><meta charset="utf-8"><video id="video" muted autoplay></video><script src="page.js"></script>';
  const page = await browser.newPage({ viewport: { width: 320, height: 240 } });
  page.on("pageerror", (error) => (console.error(error), process.exit(1)));
  await page.route(/\/$/, (route) => route.fulfill({ contentType: "text/html", body: html }));
  await page.route(/page\.js$/, (route) => route.fulfill({ contentType: "text/javascript", body: source }));
  return page;
}

/**
 * Waits until the video has played `seconds` more of one source. Seeks do not count.
 * @param {import("playwright-core").Page} page
 * @param {number} seconds
 */
async function waitForPlayback(page, seconds) {
  await page.waitForFunction((state) => {
    const { played } = document.querySelector("video");
    const total = Array.from(played, (_, index) => played.end(index) - played.start(index)).reduce((sum, length) => sum + length, 0);
    state.start = Math.min(state.start, total);
    return total - state.start >= state.seconds;
  }, { seconds, start: Infinity }, { polling: 100, timeout: TIMEOUT_MS });
}

/**
 * Runs all scenarios, or those whose name contains SCENARIO, and closes the browser.
 * @param {import("playwright-core").Browser} browser
 * @param {Record<string, (browser: Pick<import("playwright-core").Browser, "newPage">) => Promise<void>>} scenarios
 */
async function runScenarios(browser, scenarios) {
  const queue = Object.entries(scenarios).filter(([name]) => name.includes(process.env.SCENARIO ?? "")).values();
  const runQueue = async () => {
    for (const [name, scenario] of queue) {
      const pages = [];
      const newPage = async (options) => (pages.push(await browser.newPage(options)), pages.at(-1));
      await scenario({ newPage }).catch((cause) => Promise.reject(new Error(`failed: ${name}`, { cause })));
      await Promise.all(pages.map((page) => page.close()));
      console.log(`passed: ${name}`);
    }
  };
  await Promise.all(Array.from({ length: CONCURRENT_SCENARIOS }, runQueue)).finally(() => browser.close());
}

module.exports = {
  ZONE, createPage, createStream, docsSnippet, isMediaSourceUnopened, launchBrowser, playbackTime, players, runScenarios, startCluster, startPlayer,
  startServer, waitForPlayback, waitUntil,
};
