#!/usr/bin/env python3
"""CPU time of everything except queries and probes, in a small and a large setup: `benches/control_plane.py target/release/steerdns`.

Four clusters have 100 nodes each, on loopback. They serve either configured services, or the names of a dynamic zone. Each dynamic name
has its own set of addresses, two in each of two clusters. The server is measured with all nodes up, with one node down, and with one
cluster down. dnsperf sends the updates. The figures for requests and changes exclude what the server uses while it is idle.

The `probes` threads are not counted. The `publisher` thread receives the result of every probe, so its idle load has its own column.
"""
import argparse
import contextlib
import functools
import itertools
import json
import random
import selectors
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

from dynamic import PATIENCE_S, SECRET, SOA_AND_NS, ZONE, rate, running
from loopback import free_ports

PLACES = {"sin": [1.35, 103.82], "fra": [50.11, 8.68], "iad": [38.95, -77.45], "gru": [-23.43, -46.47]}
ADDRESSES = {cluster: [f"127.0.{number}.{host}" for host in range(1, 101)] for number, cluster in enumerate(PLACES, 1)}
SIZES = {"sets": [1000, 66_600], "services": [10, 10_000]}
NAMES_PER_UPDATE, REQUESTS, UPDATES = 40, 5, 100
ROW = "{:<9}{:>7}  {:<13}{:>8}{:>11}{:>10}{:>10}{:>11}{:>10}{:>15}"


class MockNodes:
    """Listeners that pass `tcp` health checks, one for each address."""

    def __init__(self) -> None:
        [self.port] = free_ports(1)
        self.selector = selectors.DefaultSelector()
        self.listeners: dict[str, socket.socket] = {}
        threading.Thread(target=self.accept_probes, daemon=True).start()

    def accept_probes(self) -> None:
        """Accepts and closes connections until the program ends."""
        while True:
            for key, _ in self.selector.select():
                with contextlib.suppress(OSError, KeyError):
                    self.listeners[key.data].accept()[0].close()

    def set_down(self, down: list[str]) -> None:
        """Refuses connections at the addresses in `down`, and accepts them at all others."""
        for address in itertools.chain(*ADDRESSES.values()):
            if address in down and address in self.listeners:
                self.selector.unregister(self.listeners[address])
                self.listeners.pop(address).close()
            elif address not in down and address not in self.listeners:
                self.listeners[address] = socket.create_server((address, self.port))
                self.listeners[address].setblocking(False)
                self.selector.register(self.listeners[address], selectors.EVENT_READ, address)


def write_config(directory: Path, services: int, dns_port: int, admin_port: int, probe_port: int) -> Path:
    """Writes a configuration with this many services, or with a dynamic zone if there are none. Returns the path of steerdns.toml."""
    clusters = f'[check.ingress]\nkind = "tcp"\nport = {probe_port}\n'
    for cluster, place in PLACES.items():
        clusters += f"[cluster.{cluster}]\nplace = {place}\n"
        if services:
            clusters += "".join(f'node.n{number} = ["{address}"]\n' for number, address in enumerate(ADDRESSES[cluster]))
    zone = "".join(f'[service.app-{number}]\ncheck = "ingress"\n' for number in range(services))
    keys = ""
    if not services:
        zone = '[dynamic]\nnetworks = ["127.0.0.0/8"]\nservice.check = "ingress"\nmax_records = 1000000\n'
        zone += "".join(f'from.{cluster} = "{cluster}"\n' for cluster in PLACES)
        keys = "".join(f'[key.{cluster}]\nsecret = "{SECRET}"\n' for cluster in PLACES)
    zones = directory / "zones"
    zones.mkdir()
    (zones / "clusters.toml").write_text(clusters)
    (zones / f"{ZONE}.zone").write_text(SOA_AND_NS)
    (zones / f"{ZONE}.toml").write_text(zone)
    config = directory / "steerdns.toml"
    config.write_text(f'listen = ["127.0.0.1:{dns_port}"]\nstate = "state"\n[admin]\nlisten = "127.0.0.1:{admin_port}"\n{keys}')
    return config


class Server:
    """A running steerdns."""

    def __init__(self, directory: Path, pid: int, dns_port: int, admin_port: int) -> None:
        self.directory, self.pid, self.dns_port, self.admin_port = directory, pid, dns_port, admin_port
        self.random = random.Random(1)
        self.idle_share = self.idle_publisher_share = 0.0

    def thread_cpu_s(self, name: str) -> float:
        """Returns the CPU time that the server's threads with this name have used."""
        total_ns = 0
        for thread in Path(f"/proc/{self.pid}/task").iterdir():
            with contextlib.suppress(OSError):
                if (thread / "comm").read_text().strip() == name:
                    total_ns += int((thread / "schedstat").read_text().split()[0])
        return total_ns / 1e9

    def cpu_s(self) -> float:
        """Returns the CPU time that the server has used, except in the threads that run the probes."""
        # Linux's CPU clock of another process, as clock_getcpuclockid(3) returns it. It includes threads that have ended.
        return time.clock_gettime(~self.pid << 3 | 2) - self.thread_cpu_s("probes")

    def measure_idle(self, seconds: float) -> None:
        """Measures and stores the share of a core that the server uses without requests, and its `publisher` thread's part of that."""
        before, publisher_before = self.cpu_s(), self.thread_cpu_s("publisher")
        time.sleep(seconds)
        self.idle_share = (self.cpu_s() - before) / seconds
        self.idle_publisher_share = (self.thread_cpu_s("publisher") - publisher_before) / seconds

    def cost_ms(self, action: Callable[[], object], repeats: int = 1) -> float:
        """Runs `action` repeatedly, and returns the server's CPU time for each run, less what it would have used while idle."""
        before, started = self.cpu_s(), time.monotonic()
        for _ in range(repeats):
            action()
        return max(0.0, self.cpu_s() - before - self.idle_share * (time.monotonic() - started)) * 1000 / repeats

    def get(self, path: str) -> bytes:
        """Returns the body of the admin API's response for `path`."""
        with urllib.request.urlopen(f"http://127.0.0.1:{self.admin_port}{path}", timeout=PATIENCE_S) as response:
            return bytes(response.read())

    def request_ms(self, path: str) -> float:
        """Returns the CPU time for one request for `path`."""
        return self.cost_ms(lambda: self.get(path), REQUESTS)

    def wait_until_down(self, down: list[str]) -> None:
        """Waits until the nodes at the addresses in `down` are down, and all others are up."""
        deadline = time.monotonic() + PATIENCE_S
        while time.monotonic() < deadline:
            time.sleep(1)
            targets = json.loads(self.get("/nodes"))
            if all(target["counts_as"] == ("down" if target["address"] in down else "up") for target in targets):
                return
        sys.exit("the server did not detect which nodes are down")

    def send_updates(self, cluster: str, updates: list[str], *options: str) -> None:
        """Sends DNS UPDATE messages, given in dnsperf's format, with the key of `cluster`."""
        file = self.directory / "updates"
        file.write_text("".join(f"{ZONE}\n{update}send\n" for update in updates))
        command = ["dnsperf", "-s", "127.0.0.1", "-p", str(self.dns_port), "-d", str(file), "-u", "-e", "-n", "1", "-m", "tcp",
                   "-t", str(PATIENCE_S), "-y", f"hmac-sha256:{cluster}:{SECRET}", *options]
        if rate(subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True))[0] != len(updates):
            sys.exit("an update failed")

    def random_records(self, name: int, cluster: str) -> str:
        """Returns the lines of an update that give the name with this number two random addresses of `cluster`."""
        return "".join(f"add app-{name} 60 A {address}\n" for address in self.random.sample(ADDRESSES[cluster], 2))

    def fill_zone(self, names: int) -> None:
        """Adds this many names to the dynamic zone, each in two neighboring clusters."""
        for number, cluster in enumerate(PLACES):
            records = [self.random_records(name, cluster) for name in range(names) if (number - name) % len(PLACES) < 2]
            batches = ["".join(records[first:first + NAMES_PER_UPDATE]) for first in range(0, len(records), NAMES_PER_UPDATE)]
            self.send_updates(cluster, batches, "-q", "8")

    def update_ms(self, names: int) -> float:
        """Returns the CPU time for one update that replaces addresses of one of the first `names` names, at 50 updates a second."""
        chosen = self.random.choices(range(0, names, len(PLACES)), k=UPDATES)
        updates = [f"delete app-{name} A\n{self.random_records(name, 'sin')}" for name in chosen]
        return self.cost_ms(lambda: self.send_updates("sin", updates, "-Q", "50")) / UPDATES


@contextlib.contextmanager
def start_server(program: str, services: int, probe_port: int) -> Iterator[Server]:
    """Runs a server with this many configured services, or with an empty dynamic zone if there are none."""
    dns_port, admin_port = free_ports(2)
    with tempfile.TemporaryDirectory() as directory:
        config = write_config(Path(directory), services, dns_port, admin_port, probe_port)
        with running([program, "serve", "--config", str(config)], dns_port) as pid:
            yield Server(Path(directory), pid, dns_port, admin_port)


def measure(program: str, nodes: MockNodes, kind: str, size: int, seconds: float) -> None:
    """Prints a row of measurements for each state of the nodes, for a server with `size` address sets or services."""
    nodes.set_down([])
    with start_server(program, size if kind == "services" else 0, nodes.port) as server:
        if kind == "sets":
            server.fill_zone(size)
        server.wait_until_down([])
        # The first request for the dashboard loads the GeoIP locations.
        server.get("/")

        def fail_nodes(down: list[str]) -> None:
            """Takes the addresses in `down` down, and waits for the server to process that."""
            nodes.set_down(down)
            time.sleep(seconds)

        for state, down in ("all up", []), ("1 node down", ADDRESSES["fra"][:1]), ("cluster down", ADDRESSES["fra"]):
            change_ms = server.cost_ms(functools.partial(fail_nodes, down))
            server.wait_until_down(down)
            server.measure_idle(seconds)
            idle = [f"{share:.2%}" for share in (server.idle_share - server.idle_publisher_share, server.idle_publisher_share)]
            costs_ms = [f"{server.request_ms(path):.1f}" for path in ("/status", "/metrics", "/")]
            update = f"{server.update_ms(size):.2f}" if kind == "sets" else "-"
            print(ROW.format(kind, f"{size:,}", state, *idle, *costs_ms, update, f"{change_ms:.0f}" if down else "-"), flush=True)


def main() -> None:
    """Parses the command line, and prints the table of measurements."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("--kind", choices=list(SIZES), help="measure only address sets or only services")
    parser.add_argument("--size", type=int, help="the number of address sets or services, instead of a small and a large one")
    parser.add_argument("--seconds", type=float, default=10, help="the duration of each idle measurement and of each health change")
    options = parser.parse_args()
    nodes = MockNodes()
    print("Percentages are shares of one core without requests. The other figures are milliseconds of CPU time.")
    print(ROW.format("", "size", "nodes", "idle", "publisher", "/status", "/metrics", "dashboard", "update", "health change"))
    for kind in [options.kind] if options.kind else SIZES:
        for size in [options.size] if options.size else SIZES[kind]:
            measure(options.program, nodes, kind, size, options.seconds)


if __name__ == "__main__":
    main()
