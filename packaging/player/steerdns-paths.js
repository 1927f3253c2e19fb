// Measures a viewer's network paths to your clusters, for `steerdns learn`. Part of steerdns (MIT OR Apache-2.0); see docs/geoip.md.
//
// Load this file with a <script> tag or import it, and call it once for each view:
//
//   steerdnsPaths.measure({ domain: "live.example.com", service: "play", clusters: ["sin", "fra", "iad"] });
//
// Call it before the player starts. Otherwise `/rtt` shares the video's connection, whose queue looks like a slow path. Access logs have
// the same error, so give `steerdns learn` the logs of `/rtt` instead.

/**
 * @typedef {object} PathOptions
 * @property {string} domain The zone of the service and of the clusters' hostnames.
 * @property {string} service
 * @property {string[]} clusters
 */

/**
 * An "error" says nothing about the path: its cause may be a wrong certificate, a content security policy or an ad blocker.
 * @typedef {"ok" | "timeout" | "error"} PathResult
 */

(function () {
  "use strict";

  /** Long enough for a TLS handshake with a lost packet on another continent. `steerdns learn` expects a report within three timeouts. */
  const TIMEOUT_MS = 5000;
  /** The number of clusters that one view tries if its service is unreachable. */
  const CLUSTERS_MAX = 10;

  /**
   * @param {string} url
   * @returns {Promise<PathResult>}
   */
  async function request(url) {
    const controller = new AbortController();
    const { signal } = controller;
    const started = Date.now();
    const timer = setTimeout(() => controller.abort(), TIMEOUT_MS);

    try {
      await fetch(url, { mode: "no-cors", cache: "no-store", credentials: "omit", referrerPolicy: "no-referrer", signal });
      return "ok";
    } catch {
      // A timer that fires much too late means that the page or the device was suspended.
      return signal.aborted && Date.now() - started < 1.5 * TIMEOUT_MS ? "timeout" : "error";
    } finally {
      clearTimeout(timer);
    }
  }

  /**
   * @param {string[]} clusters
   * @returns {string[]} Up to `CLUSTERS_MAX` of them, in random order.
   */
  function sample(clusters) {
    const remaining = [...new Set(clusters)];
    const chosen = [];
    while (remaining.length > 0 && chosen.length < CLUSTERS_MAX) {
      chosen.push(...remaining.splice(Math.floor(Math.random() * remaining.length), 1));
    }
    return chosen;
  }

  /** @param {PathOptions} options */
  async function measureAndReport({ domain, service, clusters }) {
    const url = (/** @type {string} */ host) => `https://${host}.${domain}/rtt`;
    const hosts = sample(clusters);
    const [serviceResult, ...results] = await Promise.all([service, ...hosts.slice(0, 1)].map((host) => request(url(host))));

    // The page cannot see which cluster the service's name resolved to.
    if (serviceResult === "timeout") results.push(...(await Promise.all(hosts.slice(1).map((host) => request(url(host))))));

    const receiver = serviceResult === "ok" ? service : hosts[results.indexOf("ok")];
    if (!receiver) return;

    const failed = hosts.filter((_, index) => results[index] === "timeout");
    await Promise.all(failed.map((cluster) => request(`${url(receiver)}?timeout=${encodeURIComponent(cluster)}`)));
  }

  /**
   * Requests `/rtt` from the viewer's cluster and from a random one, and reports timeouts to a cluster that responds.
   * @param {PathOptions} options
   * @returns {Promise<void>} Never rejects. There is no need to wait for it.
   */
  async function measure(options) {
    try {
      await measureAndReport(options);
    } catch (error) {
      console.warn("steerdns: cannot measure network paths", error);
    }
  }

  const steerdnsPaths = { measure };
  // The global also serves bundlers that load this file as an ES module.
  Object.assign(globalThis, { steerdnsPaths });
  if (typeof module === "object") module.exports = steerdnsPaths;
})();
