// Queries steerdns with client libraries for the JSON API of public resolvers, and prints the results: `node httpdns.mjs ADDRESS`.
import path from "node:path";
import { pathToFileURL } from "node:url";

const [server] = process.argv.slice(2);
const importModule = (file) => import(pathToFileURL(path.join(process.env.NODE_PATH, file)));
const { DNSoverHTTPS } = await importModule("dohdec/lib/index.js");
const { default: Resolver } = await importModule("dns-over-http-resolver/dist/src/index.js");

const doh = new DNSoverHTTPS({ url: `${server}/dns-query` });
for (const json of [true, false]) {
  const { Answer, answers } = await doh.lookup("play.live.example.com", { rrtype: "A", json });
  console.log((Answer ?? answers).map(({ data }) => data).join());
}
const resolver = new Resolver();
resolver.setServers([`${server}/dns-query`]);
console.log((await resolver.resolve("play.live.example.com", "A")).join());
