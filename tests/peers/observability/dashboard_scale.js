// Tests the dashboard in a real browser with 500 clusters and 5,000 nodes: `node dashboard_scale.js PROGRAM CHROMIUM SCREENSHOT_DIR`.
"use strict";
const assert = require("node:assert/strict");
const { spawn } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const { createServer } = require("node:http");
const { tmpdir } = require("node:os");
const { createInterface } = require("node:readline");
const { PHONE, launchBrowser, listRows, openPage, program, reviewPage, runTest, waitForLine, waitForRows } = require("./dashboard_support.js");

const CLUSTERS = 500, NODES_PER_CLUSTER = 10;
// These clusters are down. They are at the end of the configuration, far from its first page.
const DOWN = [492, 493, 494, 495, 496, 497, 498, 499].map((index) => `c${index}`);
const MAX_ELEMENTS = 6000;

// Starts a mock node that responds with `status`, and returns its address.
async function startNode(status) {
  const server = createServer((_, response) => response.writeHead(status).end()).listen(0, "127.0.0.1").unref();
  await once(server, "listening");
  return `127.0.0.1:${server.address().port}`;
}

// Writes the configuration into `dir`. All probes go to the mock nodes at `healthy` and `failing`.
function writeConfiguration(dir, healthy, failing) {
  let clusters = '[check.edge]\nkind = "http"\nport = 80\ninterval = "60s"\ntimeout = "10s"\nfall = 2\n[policy.everywhere]\n';
  for (let index = 0; index < CLUSTERS; index += 1) {
    const name = `c${index}`, place = [-40 + (index * 7) % 100, -170 + (index * 37) % 340];
    clusters += `[cluster.${name}]\nplace = [${place}]\nregion = "region-${index % 20}"\n[cluster.${name}.node]\n`;
    for (let node = 0; node < NODES_PER_CLUSTER; node += 1) {
      const address = `2001:db8:${index}::${node + 1}`;
      clusters += `${name}-${node} = { addresses = ["${address}"], probe = ["${DOWN.includes(name) ? failing : healthy}"] }\n`;
    }
  }
  fs.mkdirSync(`${dir}/zones`);
  for (const [path, text] of Object.entries({
    "steerdns.toml": 'listen = ["127.0.0.1:0"]\nnsid = "large"\n[admin]\nlisten = "127.0.0.1:0"\n',
    "zones/clusters.toml": clusters,
    "zones/live.example.com.zone": "$TTL 1h\n@ SOA ns1 hostmaster.example.com. 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n",
    "zones/live.example.com.toml": '[service.play]\npolicy = "everywhere"\ncheck = "edge"\nttl = "5m"\n',
  })) fs.writeFileSync(`${dir}/${path}`, text);
}

runTest(async () => {
  const dir = fs.mkdtempSync(`${tmpdir()}/steerdns-dashboard-`);
  writeConfiguration(dir, await startNode(200), await startNode(503));
  const server = spawn(program, ["serve", "--config", `${dir}/steerdns.toml`], { stdio: ["ignore", "ignore", "pipe"] });
  process.on("exit", () => {
    server.kill("SIGKILL");
    fs.rmSync(dir, { recursive: true, force: true, maxRetries: 5 });
  });
  const [address] = await waitForLine(createInterface({ input: server.stderr }), /http:\/\/127\.0\.0\.1:\d+/);
  const browser = await launchBrowser();
  try {
    const { page, errors } = await openPage(browser, `${address}/?map=play.live.example.com.+AAAA`);
    await page.getByRole("link", { name: `${DOWN.length} down`, exact: true }).waitFor();
    const firstPage = await listRows(page, "cluster-table");
    assert.equal(firstPage.length, 25);
    assert.deepEqual(firstPage.slice(0, DOWN.length).sort(), DOWN, "problems come first");
    const elements = await page.locator("*").count();
    assert.ok(elements < MAX_ELEMENTS, `the page has ${elements} elements`);
    await reviewPage(page, "largest");

    await page.getByRole("navigation", { name: "Pages of clusters" }).getByRole("link", { name: "Last" }).click();
    await page.getByText("476–500 of 500 clusters").waitFor();
    // A search starts at its first page, and finds a single node by its address.
    await page.locator("#clusters [name=q]").fill("2001:db8:321::7");
    await waitForRows(page, "cluster-table", ["c321"]);
    assert.equal(new URL(page.url()).searchParams.get("page"), null);
    await page.getByRole("link", { name: "1 matching node" }).click();
    await waitForRows(page, "node-table", ["c321-6"]);
    assert.deepEqual(errors, []);
    await page.close();

    const phone = await openPage(browser, `${address}/?map=play.live.example.com.+AAAA`, PHONE);
    await reviewPage(phone.page, "largest-phone");
    assert.deepEqual(phone.errors, []);
  } finally {
    await browser.close();
    server.kill("SIGKILL");
  }
});
