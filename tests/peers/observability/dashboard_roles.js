// Drains a machine with two roles from the dashboard: `node dashboard_roles.js PROGRAM CHROMIUM SCREENSHOT_DIR`.
"use strict";
const assert = require("node:assert/strict");
const { children, cli, findFreePort, nodes, start, startNode, waitForServer, write } = require("./dashboard_servers.js");
const { PHONE, launchBrowser, openPage, program, reviewPage, runTest, waitForRows } = require("./dashboard_support.js");

const TOKEN = "0123456789abcdef-operate";

// Browsers cannot use a service that is checked on the RTMP port, so a drain ends after the TTL.
async function startServer() {
  await startNode("all");
  const node = (name, host, roles) =>
    `node.${name} = { addresses = ["192.0.2.${host}"], roles = ${JSON.stringify(roles)}, probe = ["127.0.0.1:${nodes.get("all").port}"] }\n`;
  const both = ["edge", "ingest"];
  const site = `[cluster.fra]\nplace = "fra"\nroles = ${JSON.stringify(both)}\n`;
  const machines = node("fra-1", 11, both) + node("fra-2", 12, both) + node("fra-ingest", 13, ["edge"]);
  write("ns/zones/clusters.toml", `check.rtmp = { kind = "tcp", port = 1935 }\n${site}${machines}`);
  write("ns/zones/live.example.com.toml", both.map((role) => `service.${role} = { role = "${role}", check = "rtmp" }\n`).join(""));
  write("ns/zones/live.example.com.zone", "$TTL 1h\n@ SOA ns1 hostmaster 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n");

  const admin = `127.0.0.1:${await findFreePort()}`;
  const access = `[admin]\nlisten = "${admin}"\n[admin.token.ana]\nfile = "ana.token"\nrole = "operate"\n`;
  write("ns/ana.token", TOKEN);
  write("ns/steerdns.toml", `listen = ["127.0.0.1:0"]\n[geoip]\nbuiltin = "countries"\n${access}`);
  start(program, ["serve"], "ns");
  await waitForServer(`http://${admin}`);
  return `http://${admin}`;
}

async function testMachineDrain(url, page) {
  await page.goto(`${url}/?cluster=fra-edge`);
  await page.locator("#node-fra-1").getByRole("link", { name: "Drain" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByLabel("Reason").fill("new kernel");
  await dialog.locator("[type=password]").fill(TOKEN);
  await page.keyboard.press("Enter");
  await page.locator("#overrides").getByText(/safe to stop/).waitFor();
  const [entry] = JSON.parse(cli("ns", "overrides", "--format", "json"));
  assert.deepEqual(entry.nodes, ["fra-edge/fra-1", "fra-ingest/fra-1"]);

  await page.goto(`${url}/?cluster=fra`);
  await waitForRows(page, "machine-table", ["fra-1", "fra-2", "fra-ingest"]);
  assert.equal(await page.locator("#machine-fra-1").getByText("drained").count(), 2);
  await page.locator("#machine-fra-1").getByRole("link", { name: "Clear" }).waitFor();
  assert.match(await page.locator("#overrides").textContent(), /new kernel.*by .*ana/);
  cli("ns", "clear", "fra-1");
}

async function testRoleDrain(browser, url) {
  cli("ns", "drain", "fra-ingest/fra-1", "--reason", "new encoder", "--wait", "--timeout", "1m");
  const { page, errors } = await openPage(browser, `${url}/?cluster=fra`, PHONE);
  const text = await page.locator("#overrides").textContent();
  assert.match(text, /still serve other roles: fra-edge\/fra-1/);
  assert.doesNotMatch(text, /safe to stop/);
  await page.locator("#machine-fra-1").getByRole("link", { name: "Drain fra/fra-1" }).waitFor();
  await reviewPage(page, "site-phone");

  // A machine has the name of this role.
  await page.locator("#cluster-fra-ingest").getByRole("link", { name: "Drain" }).click();
  await page.getByRole("dialog").getByLabel("Reason").waitFor();
  assert.deepEqual(errors, []);
}

runTest(async () => {
  const url = await startServer();
  const browser = await launchBrowser();
  try {
    const { page, errors } = await openPage(browser, url);
    await testMachineDrain(url, page);
    await reviewPage(page, "site");
    assert.deepEqual(errors, []);
    await testRoleDrain(browser, url);
  } finally {
    await browser.close();
    for (const child of children) child.kill("SIGKILL");
  }
});
