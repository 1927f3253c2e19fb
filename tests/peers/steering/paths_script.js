// Tests which requests the measuring script sends for each kind of failure: `node paths_script.js`.
"use strict";
const assert = require("node:assert/strict");
const { measure } = require("../../../packaging/player/steerdns-paths.js");

const CLUSTERS = ["sin", "fra", "iad"];

// A timeout passes at once, and the clock advances only if a test says so.
let now = 0;
Date.now = () => now;
globalThis.setTimeout = (callback) => setImmediate(callback);
globalThis.clearTimeout = clearImmediate;
// Each sample then keeps the order of the clusters.
Math.random = () => 0;

/** Returns the hosts and query strings of one view's requests. `behavior` maps a host to "hangs", "fails" or "works". */
async function view(behavior, clusters = CLUSTERS) {
  const requests = [];
  globalThis.fetch = (url, { signal }) => {
    const { hostname, search } = new URL(url);
    const host = hostname.split(".")[0];
    requests.push(host + search);
    if (behavior(host) === "works") return Promise.resolve();
    if (behavior(host) === "fails") return Promise.reject(new TypeError("Failed to fetch"));
    return new Promise((_, reject) => signal.addEventListener("abort", () => reject(signal.reason)));
  };
  await measure({ domain: "live.example.com", service: "play", clusters });
  return requests;
}

const only = (result, ...hosts) => (host) => (hosts.includes(host) ? result : "works");

(async () => {
  assert.deepEqual(await view(() => "works"), ["play", "sin"]);
  assert.deepEqual(await view(only("hangs", "sin")), ["play", "sin", "play?timeout=sin"]);
  assert.deepEqual(await view(only("hangs", "play", "fra")), ["play", "sin", "fra", "iad", "sin?timeout=fra"]);
  assert.deepEqual(await view(only("fails", "play", "sin")), ["play", "sin"], "a wrong certificate is not reported");
  assert.deepEqual(await view(() => "hangs"), ["play", "sin", "fra", "iad"], "an offline viewer has nobody to report to");

  const suspend = (host) => ((now += 60000), only("hangs", "sin")(host));
  assert.deepEqual(await view(suspend), ["play", "sin"], "a suspended page is not a timeout");

  const many = Array.from({ length: 100 }, (_, index) => `c${index}`);
  assert.equal((await view((host) => (host === "c1" ? "works" : "hangs"), many)).length, 20);

  console.warn = () => {};
  assert.deepEqual(await view(() => "works", []), ["play"]);
  await measure();
  globalThis.fetch = undefined;
  await measure({ domain: "live.example.com", service: "play", clusters: CLUSTERS });
  console.log("all passed");
})();
