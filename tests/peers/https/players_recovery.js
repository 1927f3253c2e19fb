// With the player script, players recover from faults that steerdns does not detect: `node players_recovery.js PROGRAM CHROMIUM DIR`.
// DIR must be empty. First the manifest is unavailable, and then the stream freezes on a healthy cluster. Prints each player's longest stall.
"use strict";
const assert = require("node:assert/strict");
const steerdnsPlayer = require("../../../packaging/player/steerdns-player.js");
const { isMediaSourceUnopened, playbackTime, startPlayer, launchBrowser, startCluster, players, startServer, createStream, waitUntil } = require("./players_fixture.js");

// More failures than any of the players tolerates by default.
const MANIFEST_FAILURES = 5;

// Runs in the browser. Records the longest time for which the picture did not move.
function observeStalls() {
  const video = document.querySelector("video");
  let [position, movedAt] = [video.currentTime, performance.now()];
  window.longestStallMs = 0;
  setInterval(() => {
    if (video.currentTime !== position) [position, movedAt] = [video.currentTime, performance.now()];
    window.longestStallMs = Math.max(window.longestStallMs, performance.now() - movedAt);
  }, 50);
}

// Runs in the browser. Returns a new player's settings before the player script, with it, and after undoing it.
function applyAndUndo(name) {
  const [apply, player, getSettings] = {
    "hls.js": () => ["hls", new window.Hls(), (hls) => hls.config],
    "dash.js": () => ["dash", window.dashjs.MediaPlayer().create(), (dash) => dash.getSettings()],
    "Shaka Player": () => ["shaka", new window.shaka.Player(), (shaka) => shaka.getConfiguration()],
  }[name]();
  const snapshot = () => JSON.stringify(getSettings(player));
  const before = snapshot();
  const undo = window.steerdnsPlayer[apply](player);
  const applied = snapshot();
  undo();
  return { before, applied, undone: snapshot() };
}

// Starts a player whose first manifest requests fail. Its `cluster` is the source of its latest segment.
async function startWithoutManifest(browser, name, token) {
  const player = { name, page: await browser.newPage(), cluster: null, errors: [] };
  let failures = 0;
  await player.page.route(/\/(all\.m3u8|\w+\.mpd)/, (route) => (failures++ < MANIFEST_FAILURES ? route.abort() : route.continue()));
  player.page.on("pageerror", (error) => player.errors.push(String(error)));
  player.page.on("response", (response) => {
    if (response.ok() && response.url().includes(".m4s")) [player.cluster] = new URL(response.url()).hostname.split(".");
  });
  await startPlayer(player.page, name, token);
  await waitUntil(`${name} starts after its manifest was unavailable`, async () => {
    if (await isMediaSourceUnopened(player.page)) await startPlayer(player.page, name, token);
    return (await playbackTime(player.page)) > 0;
  });
  assert.ok(failures > MANIFEST_FAILURES);
  return player;
}

async function main() {
  assert.throws(() => steerdnsPlayer.hls(null, { segmentSeconds: "2s" }), /invalid `segmentSeconds`/);
  const clusters = { sin: await startCluster(), fra: await startCluster() };
  const server = await startServer(clusters);
  const originCluster = await startCluster();
  const browser = await launchBrowser(clusters, `127.0.0.1:${originCluster.port}`);
  const ranking = async () => (await (await fetch(server.steering)).json())["PATHWAY-PRIORITY"].filter((pathway) => pathway in clusters);
  try {
    await waitUntil("both clusters are up", async () => (await ranking()).length === 2);
    let startTime = Date.now();
    createStream(server.steering, () => startTime);
    startTime = Date.now();
    const started = await Promise.all(players.map((name, token) => startWithoutManifest(browser, name, token)));
    // On a busy machine, a timeout may have moved a player to the second cluster. Start that player again.
    const [first, second] = await ranking();
    await Promise.all(started.map((player, token) => waitUntil(`${player.name} plays from ${first}`, async () => {
      if (player.cluster === second || (await isMediaSourceUnopened(player.page))) {
        player.cluster = null;
        await startPlayer(player.page, player.name, token);
      }
      return player.cluster === first && (await player.page.evaluate(() => document.querySelector("video").played.length > 0));
    })));

    await Promise.all(started.map(({ page }) => page.evaluate(observeStalls)));
    clusters[first].stopStream();
    originCluster.stopStream();
    await Promise.all(started.map(async (player) => {
      const { name, page, errors } = player;
      await waitUntil(`${name} leaves the frozen stream`, () => player.cluster === second);
      // This is beyond the frozen stream's end, and takes longer than the steering manifest's TTL.
      const position = await playbackTime(page);
      await waitUntil(`${name} keeps playing`, async () => (await playbackTime(page)) > position + 14);
      console.log(`${name}, stream frozen: longest stall ${(await page.evaluate(() => window.longestStallMs)).toFixed(0)} ms`);
      // For video.js, the script changes no settings.
      if (name !== "video.js") {
        const { before, applied, undone } = await page.evaluate(applyAndUndo, name);
        assert.notEqual(applied, before);
        assert.equal(undone, before);
      }
      assert.deepEqual(errors, []);
    }));
  } finally {
    await browser.close();
    server.end();
  }
}

main().then(() => process.exit(0), (error) => (console.error(error), process.exit(1)));
