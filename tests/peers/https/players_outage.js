// hls.js, Shaka Player, video.js and dash.js lose all clusters, and resume when the first one recovers: `node players_outage.js PROGRAM CHROMIUM DIR`.
// DIR must be empty. Steering manifests pass through a proxy that adds a path prefix and requires a token. Prints how long each player took to resume.
"use strict";
const assert = require("node:assert/strict");
const http = require("node:http");
const { ZONE, isMediaSourceUnopened, playbackTime, startPlayer, launchBrowser, startCluster, players, startServer, createStream, waitUntil } = require("./players_fixture.js");

// The steering manifests that each player received, and the requests that the proxy rejected.
const manifestLog = players.map(() => []);
const rejected = [];
// During the outage, a steering manifest takes longer than the player script's pause between two pathways.
const OUTAGE_DELAY_MS = 1100;
// Slightly less than the player script's timeout.
const TIMED_OUT_MS = 1500;
let manifestDelayMs = 0;

const listen = async (handler) => {
  const server = http.createServer((request, response) => handler(request, response).catch(() => response.destroy()));
  await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
  return `127.0.0.1:${server.address().port}`;
};

// `location /dns/ { proxy_pass http://STEERDNS/; }`, for players with a token.
const startProxy = (steerdns) => listen(async (request, response) => {
  const { pathname, searchParams } = new URL(request.url, "http://any");
  const received = manifestLog[searchParams.get("token")];
  if (!received || !pathname.startsWith("/dns/")) {
    rejected.push(request.url);
    return response.writeHead(403).end();
  }
  const receivedAt = Date.now();
  await new Promise((resolve) => setTimeout(resolve, manifestDelayMs));
  const upstream = await fetch(steerdns + request.url.slice("/dns".length), { headers: { "X-Forwarded-For": "192.0.2.9" } });
  const manifest = await upstream.json();
  // A player may repeat a request that timed out on a busy machine.
  if (response.destroyed && Date.now() - receivedAt > TIMED_OUT_MS) return;
  received.push({ receivedAt, sentAt: Date.now(), ttl: manifest.TTL * 1000 });
  response.writeHead(upstream.status, { "Access-Control-Allow-Origin": "*" }).end(JSON.stringify(manifest));
});

// Serves the stream's hostname as if browsers resolved it for every request.
const startOrigin = (steerdns, clusters) => listen(async (request, response) => {
  const { Answer } = await (await fetch(`${steerdns}/resolve?name=play.${ZONE}`)).json();
  const { port } = Object.values(clusters)[Answer[0].data.split(".")[3] - 1];
  const upstream = await fetch(`http://127.0.0.1:${port}${request.url}`);
  response.writeHead(upstream.status, Object.fromEntries(["content-type", "access-control-allow-origin"].map((name) => [name, upstream.headers.get(name)])));
  response.end(Buffer.from(await upstream.arrayBuffer()));
});

// Runs in the browser. Records when a request for a steering manifest timed out. A busy browser can time out after the proxy has responded.
function observeTimeouts(timedOutMs) {
  const { open } = XMLHttpRequest.prototype;
  window.timeoutTimes = [];
  XMLHttpRequest.prototype.open = function (method, url, ...rest) {
    const openedAt = Date.now();
    const record = () => Date.now() - openedAt > timedOutMs && window.timeoutTimes.push(Date.now());
    if (String(url).includes("/steering/")) for (const event of ["abort", "timeout"]) this.addEventListener(event, record);
    open.call(this, method, url, ...rest);
  };
}

async function main() {
  const clusters = { sin: await startCluster(), fra: await startCluster() };
  const server = await startServer(clusters);
  const steerdns = new URL(server.steering).origin;
  const priority = async () => (await (await fetch(server.steering)).json())["PATHWAY-PRIORITY"];
  const startTime = Date.now();
  createStream(`http://${await startProxy(steerdns)}/dns/steering/play.${ZONE}`, () => startTime);
  const browser = await launchBrowser(clusters, await startOrigin(steerdns, clusters));
  try {
    await waitUntil("both clusters are up", async () => (await priority()).length === 3);
    const pages = await Promise.all(players.map(async (name, token) => {
      const page = await browser.newPage();
      await page.addInitScript(observeTimeouts, TIMED_OUT_MS);
      const start = async () => {
        manifestLog[token].length = 0;
        await startPlayer(page, name, token);
      };
      await start();
      await waitUntil(`${name} plays`, async () => {
        if (await isMediaSourceUnopened(page)) await start();
        // The first manifest leaves an HLS player on the playlist's pathway, and the second moves it to a cluster.
        return manifestLog[token].length > 1 && (await playbackTime(page)) > 0;
      });
      return page;
    }));
    manifestDelayMs = OUTAGE_DELAY_MS;
    await Promise.all(Object.values(clusters).map((one) => one.dies()));
    await Promise.all(pages.map(async (page, token) => {
      let [last, moved] = [0, Date.now()];
      await waitUntil(`${players[token]} stalls`, async () => {
        const now = await playbackTime(page);
        if (now !== last) [last, moved] = [now, Date.now()];
        return Date.now() - moved > 3000;
      });
    }));
    manifestDelayMs = 0;
    await clusters.fra.revive();
    await waitUntil("the first cluster is back", async () => (await priority())[0] === "fra");
    const recoveredAt = Date.now();
    await Promise.all(pages.map(async (page, token) => {
      const from = await playbackTime(page);
      await waitUntil(`${players[token]} plays again`, async () => (await playbackTime(page)) > from);
      const [after, since] = [Date.now() - recoveredAt, manifestLog[token].filter(({ receivedAt }) => receivedAt > recoveredAt)];
      console.log(`${players[token]} plays again ${after} ms after the first cluster is back`);
      // The player script's timeouts expire on a busy machine, so this limit applies only to the long run, in which tests run one at a time.
      if (process.env.STEERDNS_LONG) assert.ok(since.length < 2, `${players[token]} plays within one TTL`);
      // The position also changes when the player script seeks to the live edge.
      const playedSeconds = () => page.evaluate(() => {
        const { played } = document.querySelector("video");
        return played.length > 0 ? played.end(played.length - 1) : 0;
      });
      const resumedAt = await playbackTime(page);
      await waitUntil(`${players[token]} keeps playing`, async () => (await playedSeconds()) > resumedAt + 2);
    }));
    assert.deepEqual(rejected, []);
    for (const [token, received] of manifestLog.entries()) {
      assert.ok(received.length > 2, `${players[token]} keeps reloading the steering manifest`);
      const timeoutTimes = await pages[token].evaluate(() => window.timeoutTimes);
      const early = received.slice(1).map((next, index) => {
        const { receivedAt, sentAt, ttl } = received[index];
        const isRetry = timeoutTimes.some((time) => receivedAt < time && time <= next.receivedAt);
        return !isRetry && next.receivedAt - sentAt < ttl - 20;
      });
      // The player script can abort a request in flight and repeat it, or reload the stream. The proxy cannot see either,
      // so only consecutive early requests show that a player ignores the TTL.
      const ignoresTtl = early.some((isEarly, index) => isEarly && early[index + 1]);
      assert.ok(!ignoresTtl, `${players[token]} waits for the TTL of the steering manifest`);
    }
  } finally {
    await browser.close();
    server.end();
  }
}

main().then(() => process.exit(0), (error) => (console.error(manifestLog, error), process.exit(1)));
