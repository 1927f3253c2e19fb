// On a day without failures, every steered player shows a picture: `node players_start.js PROGRAM CHROMIUM DIR`.
// DIR must be empty. Starts 20 players, or 200 with STEERDNS_LONG, and prints how many of each kind started.
"use strict";
const assert = require("node:assert/strict");
const { isMediaSourceUnopened, startPlayer, launchBrowser, startCluster, players, startServer, createStream, waitUntil } = require("./players_fixture.js");

const PLAYER_COUNT = process.env.STEERDNS_LONG ? 200 : 20;
const CONCURRENT_PLAYERS = 4;
// An attempt in which the browser does not open the MediaSource says nothing about steering, and is repeated.
const MAX_ATTEMPTS = 5;
// Long timeouts keep the player script from reloading a stuck player, which would hide the failure.
const options = { segmentSeconds: 60 };
const kinds = [
  ...players.map((name) => ({ label: name, name, options })),
  { label: "hls.js without the script", name: "hls.js", options: null },
  { label: "hls.js, moved while it starts", name: "hls.js", options, isMoved: true },
  { label: "hls.js without the script", name: "hls.js", options: null },
].filter(({ name }) => players.includes(name));

// Lists the playlist's own pathway last for players with the token `moved`, so that they switch during their first segment.
function moveOwnPathwayLast(body, url) {
  if (!url.includes("token=moved")) return body;
  const manifest = JSON.parse(body);
  manifest["PATHWAY-PRIORITY"].sort((a, b) => (a === "dns") - (b === "dns"));
  return JSON.stringify(manifest);
}

// Runs in the browser. Returns whether the player has decoded and played some video.
function hasPicture() {
  const { played, videoWidth } = document.querySelector("video");
  return videoWidth > 0 && played.length > 0 && played.end(0) > played.start(0);
}

// Starts one player until it shows a picture, and returns the number of unopened MediaSources. Each attempt has new connections.
async function startUntilPicture(browser, { label, name, options, isMoved }, slot) {
  for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
    const page = await browser.newPage();
    const requests = [];
    page.on("request", (request) => requests.push(request.url()));
    await startPlayer(page, name, `${isMoved ? "moved" : ""}${slot}`, options);
    const readOutcome = async () => ((await page.evaluate(hasPicture)) ? "picture" : (await isMediaSourceUnopened(page)) && "unopened");
    const outcome = await waitUntil(`${label} shows a picture`, readOutcome).catch((error) => {
      throw new Error(`${error.message}; its first requests:\n${requests.slice(0, 20).join("\n")}`);
    });
    if (outcome === "picture") await waitUntil(`${label} is steered`, () => requests.some((url) => url.includes("/steering/")));
    await page.close();
    if (outcome === "picture") return attempt;
  }
  assert.fail(`the browser opened no MediaSource for ${label} in ${MAX_ATTEMPTS} attempts`);
}

async function main() {
  // Segments take a while, so that steering manifests arrive during the first one.
  const startSlowCluster = () => startCluster(() => 100 + Math.random() * 700);
  const clusters = { sin: await startSlowCluster(), fra: await startSlowCluster() };
  const server = await startServer(clusters, moveOwnPathwayLast);
  const browser = await launchBrowser(clusters, `127.0.0.1:${(await startSlowCluster()).port}`);
  try {
    await waitUntil("both clusters are up", async () => (await (await fetch(server.steering)).json())["PATHWAY-PRIORITY"].length === 3);
    let startTime;
    createStream(server.steering, () => startTime);
    const queue = Array.from({ length: PLAYER_COUNT }, (_, index) => kinds[index % kinds.length]);
    const started = {};
    let unopened = 0;
    while (queue.length > 0) {
      // The stream is only five minutes long.
      startTime = Date.now();
      await Promise.all(queue.splice(0, CONCURRENT_PLAYERS).map(async (kind, slot) => {
        const retries = await startUntilPicture(browser, kind, slot);
        unopened += retries;
        started[kind.label] = (started[kind.label] ?? 0) + 1;
      }));
    }
    for (const [label, count] of Object.entries(started)) console.log(`${label}: ${count} showed a picture`);
    console.log(`attempts repeated because the MediaSource did not open: ${unopened}`);
  } finally {
    await browser.close();
    server.end();
  }
}

main().then(() => process.exit(0), (error) => (console.error(error), process.exit(1)));
