// Tests the dashboard of a fleet member behind nginx during incidents: `node dashboard_incident.js PROGRAM CHROMIUM SCREENSHOT_DIR`.
"use strict";
const assert = require("node:assert/strict");
const { children, cli, findFreePort, nodes, root, start, startNode, stopNode, waitForServer, write } = require("./dashboard_servers.js");
const { PHONE, launchBrowser, listRows, openPage, program, reviewPage, runTest, screenshotDir } = require("./dashboard_support.js");

const TOKEN = "0123456789abcdef-operate";
const LOOKUP = "/?name=play.live.example.com&client=175.139.142.7";
const CLUSTERS = { sin: [1.35, 103.82], fra: [50.11, 8.68], iad: [38.95, -77.45] };

// Writes the files of two members without an `nsid`, and of nginx in front of the first. Returns the proxy's URL.
async function createFleet() {
  let clusters = '[check.edge]\nkind = "tcp"\nport = 1\n';
  for (const [index, [cluster, place]] of Object.entries(CLUSTERS).entries()) {
    clusters += `[cluster.${cluster}]\nplace = [${place}]\nramp = "8s"\nmin_nodes = ${cluster === "sin" ? 2 : 1}\n`;
    for (const number of [1, 2]) {
      const name = `${cluster}-${number}`;
      await startNode(name);
      clusters += `node.${name} = { addresses = ["192.0.2.${index + 1}${number}"], probe = ["127.0.0.1:${nodes.get(name).port}"] }\n`;
    }
  }
  write("zones/clusters.toml", clusters);
  write("zones/live.example.com.toml", '[service.play]\ncheck = "edge"\n');
  write("zones/live.example.com.zone", "$TTL 1h\n@ SOA ns1 hostmaster 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n");
  write("ana.token", TOKEN);

  const [proxy, admin, first, second] = [await findFreePort(), await findFreePort(), await findFreePort(), await findFreePort()];
  const common = 'listen = ["127.0.0.1:0"]\nzones = "../zones"\n[geoip]\nbuiltin = "countries"\n';
  write("ns1/steerdns.toml", `${common}[fleet]\nname = "ns1"\nlisten = "127.0.0.1:${first}"\n`
    + `[admin]\nlisten = "127.0.0.1:${admin}"\n[admin.token.ana]\nfile = "../ana.token"\nrole = "operate"\n`);
  write("ns2/steerdns.toml", `${common}[fleet]\nname = "ns2"\nlisten = "127.0.0.1:${second}"\npeers = ["127.0.0.1:${first}"]\n`);
  cli("ns1", "fleet", "init");
  cli("ns2", "fleet", "join", cli("ns1", "fleet", "add", "ns2").trim());

  const tempPaths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((kind) => `${kind}_temp_path ${root}/temp;`);
  write("nginx.conf", `daemon off; master_process off; pid nginx.pid; error_log error.log; events {}
    http { access_log off; ${tempPaths.join(" ")} server { listen 127.0.0.1:${proxy};
      location / { proxy_pass http://127.0.0.1:${admin}; proxy_set_header Host $http_host; } } }`);
  start("/usr/sbin/nginx", ["-p", root, "-c", "nginx.conf", "-e", "error.log"], ".");
  return `http://127.0.0.1:${proxy}`;
}

// A cluster below `min_nodes` comes first. After its recovery, the lookup follows the slow start to its end, which is no event.
async function testFailover(browser, url, page) {
  ["sin-1", "iad-1"].forEach(stopNode);
  await page.locator("#cluster-sin .health").getByText("out of rotation").waitFor();
  await page.locator("#cluster-iad .health").getByText("partially down").waitFor();
  assert.deepEqual(await listRows(page, "cluster-table"), ["sin", "iad", "fra"]);
  await page.getByText("fra serves play.live.example.com A").waitFor();
  await reviewPage(page, "below-min-nodes");
  const phone = await openPage(browser, url, PHONE);
  await reviewPage(phone.page, "below-min-nodes-phone");
  await phone.page.close();

  await Promise.all(["sin-1", "iad-1"].map(startNode));
  await page.locator("#explained").getByText(/slow start/).first().waitFor();
  await page.locator("#explained").getByText(/slow start/).first().waitFor({ state: "detached" });
  await page.getByText("sin serves play.live.example.com A").waitFor();
}

// Clear ends only its own row, on both members. The events name both operators, and a rejected token keeps the reason.
async function testClear(page) {
  const listOverrides = (member) => JSON.parse(cli(member, "overrides", "--format", "json")).map(({ why }) => why).sort();
  for (const [days, reason] of [[1, "first window"], [2, "second window"]]) {
    const time = new Date(Date.now() + days * 86400000).toISOString();
    cli("ns1", "drain", "fra-1", "--at", time, "--duration", "1h", "--reason", reason);
  }
  cli("ns1", "drain", "fra-1", "--reason", "new disk", "--user", "bob");

  const dialog = page.getByRole("dialog"), reason = "see https://tickets.example.com/OPS-1234 and OPS-2027-0001-frankfurt";
  for (const [row, remaining] of [["second window", ["first window", "new disk"]], ["new disk", ["first window"]]]) {
    await page.locator("#overrides tbody", { hasText: row }).getByRole("link", { name: row === "new disk" ? "Clear" : "Cancel window" }).click();
    await dialog.getByText(/This keeps the scheduled .*first window/).waitFor();
    await dialog.getByLabel("Reason").fill(reason);
    await dialog.locator("[type=password]").fill("guessed");
    await page.keyboard.press("Enter");
    await dialog.getByRole("alert").getByText("invalid token").waitFor();
    assert.equal(await dialog.getByLabel("Reason").inputValue(), reason);

    await dialog.locator("[type=password]").fill(TOKEN);
    await page.keyboard.press("Enter");
    await dialog.getByRole("link", { name: "Done" }).click();
    assert.deepEqual([listOverrides("ns1"), listOverrides("ns2")], [remaining, remaining]);
  }
  await page.locator("#events li", { hasText: /drain until cleared.*by bob/s }).waitFor();
  await page.locator("#events li", { hasText: /override cleared.*by ana/s }).waitFor();

  cli("ns2", "drain", "iad-2", "--reason", "on the peer", "--user", "eve");
  cli("ns2", "clear", "iad-2", "--user", "dan");
  await page.locator("#events li", { hasText: /iad-2: drain override set on ns2 \(by eve: on the peer/ }).waitFor();
  await page.locator("#events li", { hasText: /iad-2: override cleared on ns2 \(by dan/ }).waitFor();
}

// The title, icon, headline and a banner that does not scroll away say that the data is old. Drain explains itself.
async function assertOutOfDate(page, name, drainMessage) {
  await page.getByRole("heading", { name: /^Out of date/ }).waitFor();
  assert.equal(await page.title(), "Out of date · ns1");
  assert.match(await page.locator("link[rel=icon]").getAttribute("href"), /dasharray/);
  await page.evaluate(() => scrollTo(0, 0));
  await page.screenshot({ path: `${screenshotDir}/${name}.png` });
  await page.locator("#events").scrollIntoViewIfNeeded();
  assert.equal((await page.locator("#fresh").boundingBox()).y, 0);
  await page.screenshot({ path: `${screenshotDir}/${name}-scrolled.png` });

  await page.getByRole("link", { name: "Drain sin" }).click();
  await page.getByRole("dialog").getByText(drainMessage).waitFor();
  await page.keyboard.press("Escape");
}

runTest(async () => {
  const url = await createFleet();
  let server = start(program, ["serve"], "ns1");
  const peer = start(program, ["serve"], "ns2");
  await waitForServer(url);
  const browser = await launchBrowser();
  try {
    const { page } = await openPage(browser, url + LOOKUP);
    await page.locator("#fleet tbody", { hasText: "ns2" }).getByText("in sync").waitFor();
    assert.deepEqual(await page.locator("#map option").allTextContents(), ["play.live.example.com A"]);
    await testFailover(browser, url, page);
    await testClear(page);

    const phone = await openPage(browser, url, PHONE);
    server.kill("SIGSTOP");
    await assertOutOfDate(phone.page, "hanging-phone", /Waiting for the server/);
    await phone.page.close();

    // The browser gives up on the event stream when it gets a 502.
    const rejection = page.waitForResponse((response) => response.url().includes("/events") && response.status() === 502);
    server.kill("SIGKILL");
    await rejection;
    await assertOutOfDate(page, "stopped", /status 502.*Nothing was changed/);
    const stream = page.waitForResponse((response) => response.url().includes("/events") && response.ok());
    server = start(program, ["serve"], "ns1");
    await stream;
    assert.doesNotMatch(await page.title() + await page.locator("main").innerText(), /Out of date/);

    ["sin-1", "sin-2"].forEach(stopNode);
    await page.getByText("fra serves play.live.example.com A").waitFor();
    peer.kill("SIGKILL");
    await page.locator("#fleet tbody", { hasText: "ns2" }).getByText("unreachable").waitFor();
  } finally {
    await browser.close();
    for (const child of children) child.kill("SIGKILL");
  }
});
