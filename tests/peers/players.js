// hls.js, Shaka Player, video.js and dash.js in a real browser play a live stream from one cluster, lose it, and play on from another: `node players.js PROGRAM CHROMIUM DIR`.
// DIR is empty. Prints for each player how long after the death its first segment came from elsewhere, and how long playing stood still.
"use strict";
const assert = require("node:assert/strict");
const { at, begin, browse, cluster, players, serve, stream, until } = require("./players_fixture.js");

// What the browser did last, for a failure.
const done = [];

async function main() {
  const clusters = { sin: await cluster(), fra: await cluster() };
  const server = await serve(clusters);
  // The cluster to which DNS leads for the playlist's own host, and still does when that is dead.
  const own = await cluster();
  const browser = await browse(clusters, `127.0.0.1:${own.port}`);
  try {
    await until("both clusters are up", async () => (await (await fetch(server.steering)).json())["PATHWAY-PRIORITY"].length === 3);
    let begun = Date.now();
    stream(server.steering, () => begun);
    for (const name of players) {
      for (const way of ["dies", "freezes"]) {
        const page = await browser.newPage();
        const wrong = [];
        page.on("pageerror", (error) => wrong.push(String(error)));
        page.on("console", (message) => done.push(message.text()));
        page.on("requestfinished", (request) => done.push(request.url()));
        page.on("requestfailed", (request) => done.push(`${request.url()}: ${request.failure().errorText}`));
        const start = () => ((begun = Date.now()), begin(page, name));
        await start();
        // Its buffer is full, and one of the clusters has filled it.
        const since = (of, time) => of.asked.filter((asked) => asked > time);
        const [used, other] = await until(`${name} plays from a cluster`, async () => {
          // Chromium 156 never opens some of its new MediaSources, about one in thirty.
          if (Date.now() - begun > 10000 && (await at(page)) === 0) await start();
          const of = Object.values(clusters).find((of) => since(of, begun).length > 4);
          return (await at(page)) > 8 && of && [of, Object.values(clusters).find((one) => one !== of)];
        });
        await page.evaluate(() => {
          const video = document.querySelector("video");
          let [last, moved] = [video.currentTime, performance.now()];
          [window.still, window.late] = [0, 0];
          let woken = performance.now();
          setInterval(() => {
            // While this machine stands still, no player plays.
            if (performance.now() - woken > 250) window.late += performance.now() - woken;
            woken = performance.now();
            if (video.currentTime !== last) [last, moved] = [video.currentTime, performance.now()];
            window.still = Math.max(window.still, performance.now() - moved);
          }, 50);
        });
        // At any moment of a segment.
        await new Promise((wake) => setTimeout(wake, Math.random() * 2000));
        const died = Date.now();
        await Promise.all([used[way](), own[way]()]);
        const changed = await until(`${name} plays from the other cluster`, () => since(other, died)[0]);
        const played = await at(page);
        await until(`${name} plays on`, async () => (await at(page)) > played + 10);
        const [still, late] = await page.evaluate(() => [window.still, window.late]);
        console.log(`${name}, whose cluster ${way}: first segment from elsewhere after ${((changed - died) / 1000).toFixed(1)} s; longest stop of the picture ${still.toFixed(0)} ms`);
        assert.ok(still < 1000 + late, `${name} stalled for ${still} ms`);
        assert.deepEqual(wrong, []);
        await page.close();
        await Promise.all([used.revive(), own.revive()]);
        await until("both clusters are up", async () => (await (await fetch(server.steering)).json())["PATHWAY-PRIORITY"].length === 3);
      }
    }
  } finally {
    await browser.close();
    server.end();
  }
}

main().then(() => process.exit(0), (error) => (console.error(error, done.slice(-40)), process.exit(1)));
