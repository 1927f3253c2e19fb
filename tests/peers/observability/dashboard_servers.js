// Runs nameservers and mock nodes on loopback for the browser tests of the dashboard, and removes them at exit.
"use strict";
const assert = require("node:assert/strict");
const { execFileSync, spawn } = require("node:child_process");
const { once } = require("node:events");
const { mkdirSync, mkdtempSync, rmSync, writeFileSync } = require("node:fs");
const { createServer } = require("node:net");
const { tmpdir } = require("node:os");
const { dirname, join } = require("node:path");
const { setTimeout: sleep } = require("node:timers/promises");
const { program } = require("./dashboard_support.js");

const root = mkdtempSync(join(tmpdir(), "dashboard-"));
const children = new Set();
const nodes = new Map();
process.on("exit", () => {
  for (const child of children) child.kill("SIGKILL");
  rmSync(root, { recursive: true, force: true, maxRetries: 5 });
});

function write(path, text) {
  mkdirSync(dirname(join(root, path)), { recursive: true });
  writeFileSync(join(root, path), text, { mode: 0o600 });
}

function start(command, args, directory) {
  const child = spawn(command, args, { cwd: join(root, directory), stdio: "ignore" });
  children.add(child);
  return child;
}

const cli = (member, ...args) => execFileSync(program, args, { cwd: join(root, member), encoding: "utf8" });

async function listen(port) {
  const server = createServer((socket) => socket.destroy()).listen(port, "127.0.0.1").unref();
  await once(server, "listening");
  return { server, port: server.address().port };
}

async function findFreePort() {
  const { server, port } = await listen(0);
  await once(server.close(), "close");
  return port;
}

const stopNode = (name) => nodes.get(name).server.close();
const startNode = async (name) => nodes.set(name, await listen(nodes.get(name)?.port ?? 0));

async function waitForServer(url) {
  for (let attempts = 0; !(await fetch(url).then(({ ok }) => ok, () => false)); attempts += 1) {
    assert.ok(attempts < 300, `${url} responds`);
    await sleep(200);
  }
}

module.exports = { children, cli, findFreePort, nodes, root, start, startNode, stopNode, waitForServer, write };
