// hls.js, Shaka Player, video.js and dash.js lose all clusters, and play again when the first one is back: `node players_outage.js PROGRAM CHROMIUM DIR`.
// DIR is empty. They get their manifests through a proxy with another path, which wants a token. Prints for each player how long after the return it played.
"use strict";
const assert = require("node:assert/strict");
const http = require("node:http");
const { ZONE, at, begin, browse, cluster, players, serve, stream, until } = require("./players_fixture.js");

// The manifests that each player got, and requests that the proxy refused.
const got = players.map(() => []);
const refused = [];

const listening = async (answer) => {
  const server = http.createServer((request, response) => answer(request, response).catch(() => response.destroy()));
  await new Promise((done) => server.listen(0, "127.0.0.1", done));
  return `127.0.0.1:${server.address().port}`;
};

// `location /dns/ { proxy_pass http://STEERDNS/; }`, for players with a token.
const proxy = (steerdns) => listening(async (request, response) => {
  const { pathname, searchParams } = new URL(request.url, "http://any");
  const own = got[searchParams.get("token")];
  if (!own || !pathname.startsWith("/dns/")) {
    refused.push(request.url);
    return response.writeHead(403).end();
  }
  const came = Date.now();
  const found = await fetch(steerdns + request.url.slice("/dns".length), { headers: { "X-Forwarded-For": "192.0.2.9" } });
  const manifest = await found.json();
  own.push({ came, went: Date.now(), ttl: manifest.TTL * 1000 });
  response.writeHead(found.status, { "Access-Control-Allow-Origin": "*" }).end(JSON.stringify(manifest));
});

// The stream's own host, as if browsers asked DNS for each request.
const led = (steerdns, clusters) => listening(async (request, response) => {
  const { Answer } = await (await fetch(`${steerdns}/resolve?name=play.${ZONE}`)).json();
  const { port } = Object.values(clusters)[Answer[0].data.split(".")[3] - 1];
  const found = await fetch(`http://127.0.0.1:${port}${request.url}`);
  response.writeHead(found.status, Object.fromEntries(["content-type", "access-control-allow-origin"].map((name) => [name, found.headers.get(name)])));
  response.end(Buffer.from(await found.arrayBuffer()));
});

async function main() {
  const clusters = { sin: await cluster(), fra: await cluster() };
  const server = await serve(clusters);
  const steerdns = new URL(server.steering).origin;
  const order = async () => (await (await fetch(server.steering)).json())["PATHWAY-PRIORITY"];
  const begun = Date.now();
  stream(`http://${await proxy(steerdns)}/dns/steering/play.${ZONE}`, () => begun);
  const browser = await browse(clusters, await led(steerdns, clusters));
  try {
    await until("both clusters are up", async () => (await order()).length === 3);
    const pages = await Promise.all(players.map(async (name, token) => {
      const page = await browser.newPage();
      const start = async () => {
        got[token].length = 0;
        await begin(page, name, token);
        return Date.now();
      };
      let started = await start();
      await until(`${name} plays`, async () => {
        // Chromium 156 never opens some of its new MediaSources, about one in thirty.
        if (Date.now() - started > 10000 && (await at(page)) === 0) started = await start();
        return got[token].length > 0 && (await at(page)) > 0;
      });
      return page;
    }));
    await Promise.all(Object.values(clusters).map((one) => one.dies()));
    await Promise.all(pages.map(async (page, token) => {
      let [last, moved] = [0, Date.now()];
      await until(`${players[token]} stands still`, async () => {
        const now = await at(page);
        if (now !== last) [last, moved] = [now, Date.now()];
        return Date.now() - moved > 3000;
      });
    }));
    await clusters.fra.revive();
    await until("the first cluster is back", async () => (await order())[0] === "fra");
    const back = Date.now();
    await Promise.all(pages.map(async (page, token) => {
      const from = await at(page);
      await until(`${players[token]} plays again`, async () => (await at(page)) > from);
      const [after, since] = [Date.now() - back, got[token].filter(({ came }) => came > back)];
      console.log(`${players[token]} plays again ${after} ms after the first cluster is back`);
      // Counted in manifests, since this machine may be busy.
      assert.ok(since.length < 2, `${players[token]} plays within one TTL`);
    }));
    assert.deepEqual(refused, []);
    for (const [token, own] of got.entries()) {
      assert.ok(own.length > 2, `${players[token]} is led on`);
      own.reduce((before, next) => (assert.ok(next.came - before.went >= before.ttl - 20, `${players[token]} asks too early`), next));
    }
  } finally {
    await browser.close();
    server.end();
  }
}

main().then(() => process.exit(0), (error) => (console.error(error, got), process.exit(1)));
