// With the player script, HLS players survive an ingest failover: `node players_ingest.js PROGRAM CHROMIUM DIR`. DIR must be empty.
// The stream stops on all clusters, and resumes with new timestamps after the players have switched to another cluster.
"use strict";
const assert = require("node:assert/strict");
const { execFileSync } = require("node:child_process");
const fs = require("node:fs");
const path = require("node:path");
const { isMediaSourceUnopened, playbackTime, startPlayer, launchBrowser, startCluster, players, startServer, createStream, waitUntil } = require("./players_fixture.js");

const directory = process.argv[4];
const WINDOW_SEGMENTS = 6;
// Long timeouts, so that a busy machine moves no player.
const OPTIONS = { segmentSeconds: 10 };

// A live stream as nginx-rtmp packages it: every connection of the encoder starts with a discontinuity, and the playlist has no
// EXT-X-DISCONTINUITY-SEQUENCE.
class Stream {
  segments = [];

  connect(initialSegments) {
    let index = 0;
    const publish = () => this.segments.push(index++);
    while (index < initialSegments) publish();
    this.timer = setInterval(publish, 2000);
  }

  disconnect() {
    clearInterval(this.timer);
  }

  playlist() {
    const first = Math.max(0, this.segments.length - WINDOW_SEGMENTS);
    const entries = this.segments.slice(first).map((index, offset) => `${index === 0 ? "#EXT-X-DISCONTINUITY\n" : ""}#EXTINF:2.0,\n${first + offset}.ts\n`);
    return `#EXTM3U\n#EXT-X-VERSION:3\n#EXT-X-MEDIA-SEQUENCE:${first}\n#EXT-X-TARGETDURATION:2\n${entries.join("")}`;
  }

  segment(name) {
    return fs.readFileSync(path.join(directory, `camera${this.segments[parseInt(name)]}.ts`));
  }
}

// Runs in the browser. Returns the end of the video's `played` or `buffered` ranges.
function endOf(property) {
  const ranges = document.querySelector("video")[property];
  return ranges.end(ranges.length - 1);
}

async function failOver(browser, name, token, preferred) {
  const [page, stream] = [await browser.newPage(), new Stream()];
  const errors = [];
  let [cluster, manifestLoads] = [null, 0];
  page.on("pageerror", (error) => errors.push(String(error)));
  page.on("request", (request) => (manifestLoads += Number(request.url().includes("all.m3u8"))));
  await page.route(/720p\.m3u8|\.ts/, (route) => {
    const { hostname, pathname } = new URL(route.request().url());
    // The first discontinuity is in the window only when the player joins.
    if (stream.segments.length === 0) stream.connect(WINDOW_SEGMENTS);
    [cluster] = hostname.split(".");
    const body = pathname.endsWith(".ts") ? stream.segment(path.basename(pathname)) : stream.playlist();
    return route.fulfill({ body, headers: { "Access-Control-Allow-Origin": "*" } });
  });
  await startPlayer(page, name, token, OPTIONS);
  await waitUntil(`${name} plays from ${preferred}`, async () => {
    if (await isMediaSourceUnopened(page)) await startPlayer(page, name, token, OPTIONS);
    return cluster === preferred && (await playbackTime(page)) > 0;
  });

  stream.disconnect();
  manifestLoads = 0;
  await waitUntil(`${name} tries another cluster`, () => cluster !== preferred);
  // The player must see that the stream has stopped there too. The first responses may be for requests that it has canceled.
  for (let count = 0; count < 4; count++) await page.waitForResponse(/720p\.m3u8/);
  const gapStart = await page.evaluate(endOf, "buffered");
  stream.connect(1);
  await waitUntil(`${name} resumes`, async () => (await page.evaluate(endOf, "played")) > gapStart + 3);
  assert.equal(manifestLoads, 0, `${name} had to reload the stream`);
  console.log(`${name} resumed without a reload`);

  if (name === "hls.js") {
    // After a longer outage, nginx-rtmp numbers its segments from zero.
    stream.disconnect();
    stream.segments = [];
    stream.connect(1);
    await waitUntil(`${name} reloads the restarted stream`, () => manifestLoads > 0);
    await waitUntil(`${name} plays the restarted stream`, async () => (await isMediaSourceUnopened(page)) || (await playbackTime(page)) > 0);
  }
  assert.deepEqual(errors, []);
}

async function main() {
  const clusters = { sin: await startCluster(), fra: await startCluster() };
  const server = await startServer(clusters);
  const browser = await launchBrowser(clusters, `127.0.0.1:${(await startCluster()).port}`);
  const ranking = async () => (await (await fetch(server.steering)).json())["PATHWAY-PRIORITY"].filter((pathway) => pathway in clusters);
  try {
    await waitUntil("both clusters are up", async () => (await ranking()).length === 2);
    createStream(server.steering, Date.now);
    execFileSync("ffmpeg", "-loglevel error -i show/media.m3u8 -c copy -hls_time 2 camera.m3u8".split(" "), { cwd: directory });
    const [preferred] = await ranking();
    const hlsPlayers = players.filter((name) => ["hls.js", "video.js"].includes(name));
    await Promise.all(hlsPlayers.map((name, token) => failOver(browser, name, token, preferred)));
  } finally {
    await browser.close();
    server.end();
  }
}

main().then(() => process.exit(0), (error) => (console.error(error), process.exit(1)));
