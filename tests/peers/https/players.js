// hls.js, Shaka Player, video.js and dash.js play a live stream in a real browser and fail over to another cluster: `node players.js PROGRAM CHROMIUM DIR`.
// DIR must be empty. Prints each player's time from the failure to the first segment from the other cluster, and its longest stall.
"use strict";
const assert = require("node:assert/strict");
const { playbackTime, startPlayer, launchBrowser, startCluster, players, startServer, createStream, waitUntil } = require("./players_fixture.js");

// Browser activity, printed after a failure.
const browserLog = [];

async function main() {
  const clusters = { sin: await startCluster(), fra: await startCluster() };
  const server = await startServer(clusters);
  // The cluster that the playlist's hostname resolves to, even after that cluster fails.
  const originCluster = await startCluster();
  const browser = await launchBrowser(clusters, `127.0.0.1:${originCluster.port}`);
  try {
    await waitUntil("both clusters are up", async () => (await (await fetch(server.steering)).json())["PATHWAY-PRIORITY"].length === 3);
    let startTime = Date.now();
    createStream(server.steering, () => startTime);
    for (const name of players) {
      for (const failureMode of ["dies", "freezes"]) {
        const page = await browser.newPage();
        const errors = [];
        page.on("pageerror", (error) => errors.push(String(error)));
        page.on("console", (message) => browserLog.push(message.text()));
        page.on("requestfinished", (request) => browserLog.push(request.url()));
        page.on("requestfailed", (request) => browserLog.push(`${request.url()}: ${request.failure().errorText}`));
        const start = () => ((startTime = Date.now()), startPlayer(page, name));
        await start();
        // Wait until one of the clusters has filled the player's buffer.
        const requestsSince = (candidate, time) => candidate.requestTimes.filter((requestTime) => requestTime > time);
        const [used, other] = await waitUntil(`${name} plays from a cluster`, async () => {
          // In Chromium 156, about one in thirty new MediaSources never opens.
          if (Date.now() - startTime > 10000 && (await playbackTime(page)) === 0) await start();
          const candidate = Object.values(clusters).find((candidate) => requestsSince(candidate, startTime).length > 4);
          return (await playbackTime(page)) > 8 && candidate && [candidate, Object.values(clusters).find((one) => one !== candidate)];
        });
        await page.evaluate(() => {
          const video = document.querySelector("video");
          let [last, moved] = [video.currentTime, performance.now()];
          [window.still, window.late] = [0, 0];
          let lastTick = performance.now();
          setInterval(() => {
            // Pauses of the whole machine do not count as player stalls.
            if (performance.now() - lastTick > 250) window.late += performance.now() - lastTick;
            lastTick = performance.now();
            if (video.currentTime !== last) [last, moved] = [video.currentTime, performance.now()];
            window.still = Math.max(window.still, performance.now() - moved);
          }, 50);
        });
        // Fail at a random point within a segment.
        await new Promise((resolve) => setTimeout(resolve, Math.random() * 2000));
        const failedAt = Date.now();
        await Promise.all([used[failureMode](), originCluster[failureMode]()]);
        const switchedAt = await waitUntil(`${name} plays from the other cluster`, () => requestsSince(other, failedAt)[0]);
        const played = await playbackTime(page);
        await waitUntil(`${name} keeps playing`, async () => (await playbackTime(page)) > played + 10);
        const [stallMs, pauseMs] = await page.evaluate(() => [window.still, window.late]);
        console.log(`${name}, cluster ${failureMode}: first segment from the other cluster after ${((switchedAt - failedAt) / 1000).toFixed(1)} s; longest stall ${stallMs.toFixed(0)} ms`);
        assert.ok(stallMs < 1000 + pauseMs, `${name} stalled for ${stallMs} ms`);
        assert.deepEqual(errors, []);
        await page.close();
        await Promise.all([used.revive(), originCluster.revive()]);
        await waitUntil("both clusters are up", async () => (await (await fetch(server.steering)).json())["PATHWAY-PRIORITY"].length === 3);
      }
    }
  } finally {
    await browser.close();
    server.end();
  }
}

main().then(() => process.exit(0), (error) => (console.error(error, browserLog.slice(-40)), process.exit(1)));
