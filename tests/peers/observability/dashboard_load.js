// Tests the dashboard in a fleet of three during a live event: `node dashboard_load.js PROGRAM CHROMIUM SCREENSHOT_DIR`.
"use strict";
const assert = require("node:assert/strict");
const { children, cli, findFreePort, nodes, start, startNode, waitForServer, write } = require("./dashboard_servers.js");
const { PHONE, launchBrowser, openPage, program, reviewPage, runTest, waitForRows } = require("./dashboard_support.js");

const TOKENS = { operate: "0123456789abcdef-operate", push: "0123456789abcdef-push" };
const MEMBERS = ["ns1", "ns2", "ns3"];
const CLUSTERS = { sin: [1.35, 103.82], jkt: [-6.21, 106.85], fra: [50.11, 8.68] };
const REPORT_INTERVAL_MS = 500;
// The load that each node reports.
const loads = {};

function writeZones(member, firstAddress = "192.0.2.11") {
  let clusters = '[check.edge]\nkind = "tcp"\nport = 1\n';
  for (const [index, [cluster, place]] of Object.entries(CLUSTERS).entries()) {
    clusters += `[cluster.${cluster}]\nplace = [${place}]\ncapacity = ${cluster === "sin" ? 100 : 1000}\n`;
    for (const number of [1, 2, 3]) {
      clusters += `node.${cluster}-${number} = { addresses = ["192.0.2.${index + 1}${number}"], probe = ["127.0.0.1:${nodes.get("all").port}"] }\n`;
      loads[`${cluster}/${cluster}-${number}`] ??= 0.3;
    }
  }
  write(`${member}/zones/clusters.toml`, clusters.replace("192.0.2.11", firstAddress));
  write(`${member}/zones/live.example.com.toml`, '[service.play]\ncheck = "edge"\n');
  write(`${member}/zones/live.example.com.zone`, "$TTL 1h\n@ SOA ns1 hostmaster 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n");
}

// Starts the members, each with its own zones. Returns their processes, and the URL of the last one's dashboard.
async function startFleet() {
  await startNode("all");
  const [admin, seed] = [await findFreePort(), await findFreePort()];
  let access = `[admin]\nlisten = "127.0.0.1:${admin}"\n`;
  for (const [role, token] of Object.entries(TOKENS)) {
    write(`${role}.token`, token);
    access += `[admin.token.${role}]\nfile = "../${role}.token"\nrole = "${role}"\n`;
  }

  for (const member of MEMBERS) {
    const fleet = member === "ns1" ? `listen = "127.0.0.1:${seed}"` : `listen = "127.0.0.1:${await findFreePort()}"\npeers = ["127.0.0.1:${seed}"]`;
    const common = `listen = ["127.0.0.1:0"]\n[geoip]\nbuiltin = "countries"\n[fleet]\nname = "${member}"\n${fleet}\n`;
    write(`${member}/steerdns.toml`, common + (member === "ns3" ? access : ""));
    writeZones(member);
    if (member === "ns1") cli(member, "fleet", "init");
    else cli(member, "fleet", "join", cli("ns1", "fleet", "add", member).trim());
  }

  const servers = MEMBERS.map((member) => start(program, ["serve"], member));
  const url = `http://127.0.0.1:${admin}`;
  await waitForServer(url);
  return { servers, url };
}

function reportLoads(url) {
  for (const [node, load] of Object.entries(loads)) {
    const headers = { Authorization: `Bearer ${TOKENS.push}` };
    fetch(`${url}/load/${node}`, { method: "PUT", headers, body: JSON.stringify({ load }) }).catch(() => {});
  }
}

// One node is above its capacity, although the mean of its cluster is below the thresholds.
async function testOverloadedNode(page) {
  loads["fra/fra-1"] = 1.5;
  await page.locator("#clusters [name=state]").selectOption("overloaded");
  await waitForRows(page, "cluster-table", ["fra"]);
  await page.locator("#cluster-fra").getByText("fra-1 overloaded").waitFor();
  loads["fra/fra-1"] = 0.3;
}

// A full cluster sheds clients. Its row names their destinations, and the graphs keep the peaks.
async function testSurge(browser, url, page) {
  for (const number of [1, 2, 3]) loads[`sin/sin-${number}`] = 1;
  await page.locator("#cluster-sin").getByText(/Its shed clients go to \w+ \(\d+%\)/).waitFor();
  await page.locator("#clusters [name=state]").selectOption("problems");
  await waitForRows(page, "cluster-table", ["sin"]);
  await page.getByRole("img", { name: "Load of sin: up to 100%" }).waitFor();
  assert.match(await page.locator("#graph-load .graph-legend").textContent(), /sin 100.*low threshold 80%.*high threshold 95%/);
  await reviewPage(page, "surge");

  const destination = await page.locator("#cluster-sin .notes a").first().textContent();
  const { page: phone, errors } = await openPage(browser, `${url}/?cluster=${destination}`, { ...PHONE, colorScheme: "dark" });
  await phone.locator("dt:text('Took over from') + dd").getByText(/sin \(\d+% of its shed clients\)/).waitFor();
  await phone.goto(`${url}/?cluster=fra`);
  assert.match(await phone.locator("#graph-load li", { hasText: "fullest node" }).getAttribute("data-values"), /\b150\b/);
  await reviewPage(phone, "surge-phone-dark");
  assert.deepEqual(errors, []);
  await phone.close();
}

// The drain ends while the dialog of its row's Clear is open. Confirming must not cancel the window instead.
async function testLateClear(url, page) {
  cli("ns3", "drain", "fra", "--at", new Date(Date.now() + 86400000).toISOString(), "--duration", "1h", "--reason", "window");
  cli("ns3", "drain", "fra", "--reason", "new disk");
  await page.goto(url);
  await page.locator("#cluster-fra").getByRole("link", { name: "Clear" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByText(/This keeps the scheduled .*window/).waitFor();
  cli("ns3", "clear", "fra");

  await dialog.getByLabel("Reason").fill("done");
  await dialog.locator("[type=password]").fill(TOKENS.operate);
  await page.keyboard.press("Enter");
  await dialog.getByText(/has already ended/).waitFor();
  await page.keyboard.press("Escape");
  assert.deepEqual(JSON.parse(cli("ns3", "overrides", "--format", "json")).map(({ why }) => why), ["window"]);
}

// Clear predicts a plausible load, and does not end the override that a colleague has set since the dialog opened.
async function testReplacedOverride(url, page) {
  cli("ns3", "drain", "jkt", "--reason", "new disk");
  await page.goto(url);
  await page.locator("#cluster-jkt").getByRole("link", { name: "Clear" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByText("Projected load").waitFor();
  const projected = await dialog.locator("tbody td:last-child").allTextContents();
  assert.ok(projected.every((text) => Number.parseFloat(text) < 100), String(projected));

  cli("ns3", "down", "jkt", "--reason", "corrupt streams");
  await dialog.getByLabel("Reason").fill("done");
  await dialog.locator("[type=password]").fill(TOKENS.operate);
  await page.keyboard.press("Enter");
  await dialog.getByText(/nothing was cleared/).waitFor();
  await page.keyboard.press("Escape");
  assert.match(cli("ns3", "clear", "jkt"), /override cleared/);
}

// The member whose dashboard is open is the odd one. Another member then stops.
async function testOddMember(page, servers) {
  writeZones("ns3", "192.0.2.19");
  cli("ns3", "reload");
  await page.locator("#totals").getByText(/ns3: .*different configuration/).waitFor();
  assert.deepEqual(await page.locator("#fleet tbody", { hasText: "different configuration" }).locator("th").allTextContents(), ["ns3"]);
  servers[1].kill("SIGKILL");
  await page.locator("#totals").getByText("ns2: unreachable").waitFor();

  // Neither of the two that remain is a majority.
  await page.locator("#totals").getByText(/ns1: .*different configuration/).waitFor();
  await page.locator("#totals").getByText(/ns3: .*different configuration/).waitFor();
}

// A token that is no longer valid is not a lost connection, and a tab notices a lost server without its timer.
async function testLostContact(page, servers) {
  await page.route(({ pathname }) => pathname === "/", (route) => route.fulfill({ status: 403 }));
  await page.evaluate(() => dashboard.refresh());
  await page.locator("#contact").getByText("Token rejected").waitFor();
  await page.unrouteAll();

  await page.addInitScript(() => { window.setTimeout = () => 0; });
  await Promise.all([page.waitForResponse((response) => response.url().includes("/events")), page.reload()]);
  servers[2].kill("SIGKILL");
  await page.locator("#contact").getByText("Disconnected").waitFor();
}

runTest(async () => {
  const { servers, url } = await startFleet();
  const reports = setInterval(reportLoads, REPORT_INTERVAL_MS, url);
  const browser = await launchBrowser();
  try {
    const { page, errors } = await openPage(browser, url);
    await page.locator("#totals").getByText("3 of 3").nth(1).waitFor();
    await testOverloadedNode(page);
    await testSurge(browser, url, page);
    assert.deepEqual(errors, []);
    await testLateClear(url, page);
    await testReplacedOverride(url, page);
    await testOddMember(page, servers);
    await testLostContact(page, servers);
  } finally {
    clearInterval(reports);
    await browser.close();
    for (const child of children) child.kill("SIGKILL");
  }
});
