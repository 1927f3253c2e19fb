#!/usr/bin/env python3
"""Frozen picture when a failover overloads a small cluster: `benches/overload.py target/release/steerdns`.

Runs the reference scenario of tests/core/steering/overload in real time, with the binary and the files from `steerdns init`.
The nodes are HTTP servers on loopback whose response time depends on their load. Viewers and resolver caches are models.
"""
import argparse
import asyncio
import contextlib
import functools
import random
import re
import socket
import struct
import subprocess
import tempfile
import time
from dataclasses import dataclass, field
from pathlib import Path

from loopback import free_ports

# City, geofeed location, capacity of each of its two nodes, and viewers.
CLUSTERS = [("Singapore", "SG,,", 200, 180), ("Jakarta", "ID,ID-JK,Jakarta", 50, 40), ("Mumbai", "IN,IN-MH,Mumbai", 400, 100)]
TICK_S = 0.1
RECONNECT_TICKS, RETRY_TICKS = 100, 20
# Overloads of a cluster that are closer together than this count as one.
OVERLOAD_GAP_S = 2
WARM_UP_S = 15


@dataclass
class Node:
    cluster: str
    address: str
    port: int
    capacity: int
    viewers: int = 0
    is_running: bool = True

    def is_overloaded(self) -> bool:
        return self.viewers > self.capacity


@dataclass
class Viewer:
    subnet: tuple[int, int]
    node: Node | None = None
    phase: int = field(default_factory=lambda: random.randrange(RECONNECT_TICKS))
    cached: list[str] = field(default_factory=list)
    expires_at: float = field(default_factory=lambda: time.monotonic() + random.uniform(0, 5))
    frozen_s: float = 0

    def connect(self, nodes: dict[str, Node]) -> None:
        """Moves to a random cached address. A crashed node refuses the connection, and the viewer tries the next."""
        if self.node:
            self.node.viewers -= 1
        running = [nodes[address] for address in self.cached if nodes[address].is_running]
        self.node = random.choice(running) if running else None
        if self.node:
            self.node.viewers += 1


async def answer_probe(node: Node, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Responds in 3 ms up to 60% load, rising linearly to 2 s at 100% and on from there."""
    with contextlib.closing(writer), contextlib.suppress(OSError, asyncio.CancelledError):
        await reader.read(4096)
        await asyncio.sleep(0.003 + max(0, node.viewers / node.capacity - 0.6) / 0.4 * 1.997)
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")


def resolve(client: socket.socket, subnet: tuple[int, int]) -> tuple[list[str], int]:
    """Returns the addresses and the TTL for a client in this /16."""
    question = b"\x04play\x04live\x07example\x03com\0\0\1\0\1"
    option = struct.pack("!BHHIHHHHBB3B", 0, 41, 1232, 0, 11, 8, 7, 1, 24, 0, *subnet, 0)
    client.send(struct.pack("!6H", 1, 0, 1, 0, 0, 1) + question + option)
    records = re.findall(b"\0\1\0\1(....)\0\4(....)", client.recv(1500)[12 + len(question):], re.S)
    return [socket.inet_ntoa(address) for _, address in records], int.from_bytes(records[0][0])


async def watch(client: socket.socket, viewers: list[Viewer], nodes: dict[str, Node], seconds: float) -> int:
    """Moves the viewers for this long, and returns the number of overloads."""
    start, overloads = time.monotonic(), 0
    overloaded_at: dict[str, float] = {}
    for tick in range(round(seconds / TICK_S)):
        await asyncio.sleep(start + tick * TICK_S - time.monotonic())
        now = time.monotonic()
        working = {address for address, node in nodes.items() if node.is_running and not node.is_overloaded()}
        for cluster in {node.cluster for node in nodes.values() if node.is_running and node.is_overloaded()}:
            overloads += now - overloaded_at.get(cluster, 0) > OVERLOAD_GAP_S
            overloaded_at[cluster] = now
        for viewer in viewers:
            if viewer.expires_at <= now:
                viewer.cached, ttl = resolve(client, viewer.subnet)
                viewer.expires_at = now + ttl
            is_frozen = viewer.node is None or viewer.node.address not in working
            viewer.frozen_s += TICK_S * is_frozen
            if (tick + viewer.phase) % (RETRY_TICKS if is_frozen else RECONNECT_TICKS) == 0:
                viewer.connect(nodes)
    return overloads


def write_configuration(steerdns: Path, home: Path, nodes: dict[str, Node], dns_port: int, admin_port: int) -> None:
    command = [str(steerdns), "init", "--zone", "live.example.com", "--service", "play=http", "--listen", f"127.0.0.1:{dns_port}"]
    for city, *_ in CLUSTERS:
        addresses = [f"{node.address}@127.0.0.1:{node.port}" for node in nodes.values() if node.cluster == city]
        command += ["--cluster", f"{city}={','.join(addresses)}"]
    subprocess.run(command, cwd=home, check=True, stdin=subprocess.DEVNULL, capture_output=True)
    (home / "own.csv").write_text("".join(f"{11 + index}.0.0.0/8,{location},\n" for index, (_, location, *_) in enumerate(CLUSTERS)))
    server = home / "steerdns.toml"
    server.write_text(server.read_text().replace(":9353", f":{admin_port}").replace("[geoip]\n", '[geoip]\ngeofeeds = ["own.csv"]\n'))


async def run(steerdns: Path, seconds: float, home: Path, cleanup: contextlib.ExitStack) -> None:
    dns_port, admin_port, *ports = free_ports(2 + 2 * len(CLUSTERS))
    nodes: dict[str, Node] = {}
    viewers: list[Viewer] = []
    for index, (city, _, capacity, viewer_count) in enumerate(CLUSTERS):
        for address in (f"192.0.2.{10 * index + 11}", f"192.0.2.{10 * index + 12}"):
            nodes[address] = Node(city, address, ports.pop(), capacity)
        viewers += [Viewer((11 + index, random.randrange(256))) for _ in range(viewer_count)]
    servers = {
        address: await asyncio.start_server(functools.partial(answer_probe, node), "127.0.0.1", node.port) for address, node in nodes.items()
    }
    write_configuration(steerdns, home, nodes, dns_port, admin_port)
    process = cleanup.enter_context(subprocess.Popen([steerdns, "serve"], cwd=home, stderr=subprocess.DEVNULL))
    cleanup.callback(process.kill)
    client = cleanup.enter_context(socket.socket(type=socket.SOCK_DGRAM))
    client.connect(("127.0.0.1", dns_port))
    client.settimeout(5)
    await asyncio.sleep(WARM_UP_S)
    for viewer in viewers:
        viewer.expires_at += WARM_UP_S
    await watch(client, viewers, nodes, WARM_UP_S)
    for viewer in viewers:
        viewer.frozen_s = 0
    for address, node in nodes.items():
        if node.cluster == "Singapore":
            node.is_running = False
            servers[address].close()
    overloads = await watch(client, viewers, nodes, seconds)
    frozen = [viewer.frozen_s for viewer in viewers if viewer.frozen_s]
    print(f"Singapore dies: {sum(frozen) / len(frozen):.1f} s frozen for {len(frozen)} viewers, {overloads} overloads")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("steerdns", type=Path)
    parser.add_argument("--seconds", type=float, default=240, help="the length of the outage")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        asyncio.run(run(arguments.steerdns.resolve(), arguments.seconds, Path(directory), stack))
