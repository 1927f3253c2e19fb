// What players need in a real browser: clusters with a live stream, a steerdns, and the players themselves. The lines for steering are those of docs/https.md.
"use strict";
const { execFileSync, spawn } = require("node:child_process");
const fs = require("node:fs");
const http = require("node:http");
const path = require("node:path");
const { createInterface } = require("node:readline");
const { chromium } = require("playwright-core");

const [program, executablePath, directory] = process.argv.slice(2);
const PATIENCE = 120000;
const ZONE = "live.example.com";
const TYPES = { ".html": "text/html", ".js": "text/javascript", ".m3u8": "application/vnd.apple.mpegurl", ".mpd": "application/dash+xml" };
const scripts = {
  "hls.js": "hls.js/dist/hls.js",
  "Shaka Player": "shaka-player/dist/shaka-player.compiled.js",
  "video.js": "video.js/dist/video.js",
  "dash.js": "dashjs/dist/modern/umd/dash.all.min.js",
};
// All of them, or the one that is wanted.
const players = process.env.PLAYER ? [process.env.PLAYER] : Object.keys(scripts);

const here = (name) => path.join(directory, name);
const manual = fs.readFileSync(path.join(__dirname, "../../docs/https.md"), "utf8");
const block = (begin) => manual.match(new RegExp("```\\w+\n(" + begin + "[^`]*)```"))[1];
const until = async (what, holds) => {
  for (const began = Date.now(); Date.now() - began < PATIENCE; await new Promise((wake) => setTimeout(wake, 50))) {
    const found = await holds();
    if (found) return found;
  }
  throw new Error(`not yet: ${what}`);
};

// What is live: texts by their names, made for the player with this token when it asks.
const live = {};

// A cluster: a web server with the stream in /show/, which remembers when it was asked for segments.
async function cluster() {
  const asked = [];
  let isFrozen = false;
  const server = http.createServer((request, response) => {
    if (isFrozen) return;
    const { pathname, searchParams } = new URL(request.url, "http://any");
    const name = pathname.slice(1);
    const file = here(name || "none");
    response.setHeader("Access-Control-Allow-Origin", "*");
    if (name === "healthz") return response.end("ok");
    response.setHeader("Content-Type", TYPES[path.extname(name)] ?? "video/mp4");
    if (live[name]) return response.end(live[name](searchParams.get("token")));
    if (!fs.existsSync(file)) return response.writeHead(404).end();
    if (name.endsWith(".m4s")) asked.push(Date.now());
    fs.createReadStream(file).pipe(response);
  });
  const listen = (port) => new Promise((done) => server.listen(port, "127.0.0.1", done));
  await listen(0);
  const { port } = server.address();
  const dies = () => new Promise((done) => (server.close(done), server.closeAllConnections()));
  const freezes = async () => void (isFrozen = true);
  const revive = () => (isFrozen ? ((isFrozen = false), server.closeAllConnections()) : listen(port));
  return { asked, port, dies, freezes, revive };
}

// Five minutes of a test picture, sent live as HLS and as DASH from the time `begun` on: in segments of two seconds, of which 20 s are there
// already.
function stream(steering, begun) {
  fs.mkdirSync(here("show"));
  const picture = ["-f", "lavfi", "-i", "testsrc=size=160x90:rate=10", "-t", "300", "-c:v", "libx264", "-preset", "ultrafast", "-g", "20", "-pix_fmt", "yuv420p"];
  const make = (rest) => execFileSync("ffmpeg", ["-loglevel", "error", ...picture, ...rest], { cwd: here("show") });
  make(["-hls_time", "2", "-hls_playlist_type", "vod", "-hls_segment_type", "fmp4", "-hls_fmp4_init_filename", "hls.mp4", "-hls_segment_filename", "hls%d.m4s", "media.m3u8"]);
  make(["-seg_duration", "2", "-use_template", "1", "-use_timeline", "0", "-init_seg_name", "dash.mp4", "-media_seg_name", "dash$Number$.m4s", "-f", "dash", "media.mpd"]);
  const own = (text) => text.replaceAll(`https://dns.${ZONE}/steering/play.${ZONE}`, steering).replaceAll("https://", "http://");
  const steered = (text, token, and) => (token ? text.replace("?base=dns", `?base=dns${and}token=${token}`) : text);
  live["show/all.m3u8"] = (token) => steered(own(block("#EXTM3U")), token, "&").replace(/CODECS="[^"]*"/, 'CODECS="avc1.42c00b"');
  live["show/720p.m3u8"] = () => {
    const next = Math.floor((Date.now() - begun()) / 2000) + 10;
    const segments = [8, 7, 6, 5, 4, 3, 2, 1].map((back) => `#EXTINF:2.0,\nhls${next - back}.m4s\n`);
    return `#EXTM3U\n#EXT-X-VERSION:7\n#EXT-X-TARGETDURATION:2\n#EXT-X-SERVER-CONTROL:HOLD-BACK=8.0\n#EXT-X-MEDIA-SEQUENCE:${next - 8}\n#EXT-X-MAP:URI="hls.mp4"\n${segments.join("")}`;
  };
  const mpd = (elements) => (token) => {
    const from = new Date(begun() - 20000).toISOString();
    const about = `type="dynamic" availabilityStartTime="${from}" publishTime="${from}" minimumUpdatePeriod="PT2S" timeShiftBufferDepth="PT16S" suggestedPresentationDelay="PT8S"`;
    const whole = fs.readFileSync(here("show/media.mpd"), "utf8").replace(/type="static"/, about).replace(/mediaPresentationDuration="[^"]*"/, "");
    return whole.replace("<Period", `${steered(elements, token, "&amp;")}<Period`);
  };
  const [unnamed, named] = ["dns", "sin"].map((first) => own(block(`<BaseURL serviceLocation="${first}"`)));
  live["show/live.mpd"] = mpd(unnamed);
  live["show/named.mpd"] = mpd(named + unnamed);
}

// The server, with these clusters, and the address of its HTTP listener.
async function serve(clusters) {
  fs.mkdirSync(here("zones"));
  fs.writeFileSync(here("steerdns.toml"), 'listen = ["127.0.0.1:0"]\n[https]\nlisten = ["127.0.0.1:0"]\nproxies = ["127.0.0.1"]\nttl = "5s"\n');
  const nodes = Object.entries(clusters).map(([key, { port }], number) =>
    `[cluster.${key}]\nplace = [${number}, 0]\n[cluster.${key}.node]\n${key}-1 = { addresses = ["192.0.2.${number + 1}"], probe = ["127.0.0.1:${port}"] }\n`);
  fs.writeFileSync(here("zones/clusters.toml"), `[check.edge]\nkind = "http"\nport = 80\npath = "/healthz"\ntimeout = "1s"\n${nodes.join("")}`);
  fs.writeFileSync(here(`zones/${ZONE}.toml`), 'expose = { names = "clusters", check = "edge" }\n[service.play]\nclusters = ["sin", "fra"]\ncheck = "edge"\n');
  fs.writeFileSync(here(`zones/${ZONE}.zone`), "@ SOA ns1 ops 1 1h 15m 1w 5m\n@ NS ns1\nns1 A 192.0.2.53\n");
  const child = spawn(program, ["serve", "--config", here("steerdns.toml")], { stdio: ["ignore", "ignore", "pipe"] });
  const address = await new Promise((found, lost) => {
    const said = [];
    createInterface({ input: child.stderr }).on("line", (line) => (said.push(line), line.match(/HTTPS on ([0-9.:]+)/) && found(RegExp.$1)));
    child.on("exit", () => lost(new Error(said.join("\n"))));
  });
  return { steering: `http://${address}/steering/play.${ZONE}`, end: () => child.kill() };
}

// What runs in the page: starts a player, and notes for how long the picture stood still.
const play = {
  "hls.js": (video) => {
    const { Hls } = window;
    const [never, often] = [0, 6].map((maxNumRetry) => ({ maxNumRetry, retryDelayMs: 1000, maxRetryDelayMs: 2000 }));
    const policy = { maxTimeToFirstByteMs: 3000, maxLoadTimeMs: 20000, timeoutRetry: never, errorRetry: often };
    const hls = new Hls({ fragLoadPolicy: { default: policy } });
    hls.on(Hls.Events.ERROR, (event, error) => error.fatal && setTimeout(() => hls.startLoad(), 1000));
    hls.loadSource(`/show/all.m3u8${location.search}`);
    hls.attachMedia(video);
  },
  "Shaka Player": async (video) => {
    window.shaka.polyfill.installAll();
    const player = new window.shaka.Player();
    await player.attach(video);
    player.configure({ streaming: { retryParameters: { timeout: 3000 } } });
    await player.load(`/show/named.mpd${location.search}`);
  },
  "video.js": (video) => {
    const player = window.videojs(video, { html5: { vhs: { overrideNative: true } } });
    player.src({ src: `/show/all.m3u8${location.search}`, type: "application/x-mpegURL" });
    player.play();
  },
  "dash.js": (video) => {
    const player = window.dashjs.MediaPlayer().create();
    player.updateSettings({ streaming: { utcSynchronization: { enabled: false }, fragmentRequestTimeout: 3000, retryAttempts: { MediaSegment: 0 } } });
    player.initialize(video, `/show/live.mpd${location.search}`, true);
    // It would wait for segments that the stream has no more.
    setInterval(() => video.currentTime < player.getDvrWindow().start && player.seekToOriginalLive(), 1000);
  },
};

// A browser that finds the clusters, and the stream's own host at this address.
const browse = (clusters, own) => {
  const hosts = [["play", own], ...Object.entries(clusters).map(([key, { port }]) => [key, `127.0.0.1:${port}`])];
  const rules = hosts.map(([name, at]) => `MAP ${name}.${ZONE} ${at}`).join(",");
  return chromium.launch({ executablePath, args: ["--no-sandbox", "--autoplay-policy=no-user-gesture-required", `--host-resolver-rules=${rules}`] });
};

// Lets a player begin on a page, with this token in the URL of its manifests.
async function begin(page, name, token = "") {
  fs.copyFileSync(path.join(process.env.NODE_PATH, scripts[name]), here(`player${token}.js`));
  fs.writeFileSync(here(`page${token}.html`), `<!doctype html><script src="/player${token}.js"></script><video muted autoplay></video>`);
  await page.goto(`http://play.${ZONE}/page${token}.html?token=${token}`);
  await page.evaluate(`(${play[name]})(document.querySelector("video"))`);
}

const at = (page) => page.evaluate(() => document.querySelector("video").currentTime);

module.exports = { ZONE, at, begin, browse, cluster, players, serve, stream, until };
