"""Three nameservers receive updates during crashes, disk loss and partitions. No confirmed update may be lost, and all must converge.

Each argument is the address of a network namespace and the command that enters it. This process runs in the router between them.
With `STEERDNS_OLDER`, ns3 runs that release until it is upgraded at the end.
"""
import contextlib
import json
import os
import random
import shutil
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from fixture import (
    CONNECTION_ERRORS,
    GERMANY,
    SINGAPORE,
    ZONE,
    Ingress,
    Steerdns,
    assert_equal,
    free_port,
    new_update,
    run,
    supervise,
    temp_dir,
    wait_until,
)

# The cluster addresses, assigned to the router.
SIN, FRA = "10.97.0.1", "10.97.0.2"
OLD_BINARY = os.environ.get("STEERDNS_OLDER")


class Client:
    """Adds, replaces and deletes its own names on one server, and tracks the values that each name may have."""

    def __init__(self, server: Steerdns, key: str) -> None:
        self.server, self.key, self.rng = server, key, random.Random(key)
        # Each name's last confirmed value and any later unconfirmed ones. `None` means that the name does not exist.
        self.allowed: dict[str, set[str | None]] = {}
        self.sent = self.confirmed = 0

    def step(self) -> None:
        self.sent += 1
        is_new = not self.allowed or self.rng.random() < 0.5
        name = f"{self.key}-{self.sent}" if is_new else self.rng.choice(list(self.allowed))
        text = f'"{self.sent}"' if is_new or self.rng.random() < 0.5 else None
        message = new_update(self.key)
        # Change two RRsets, so that a partially applied update is detected.
        for owner in name, f"twin.{name}":
            message.delete(owner, "TXT")
            if text:
                message.add(owner, 60, "TXT", text)
        self.allowed.setdefault(name, {None}).add(text)
        with contextlib.suppress(*CONNECTION_ERRORS):
            if self.server.send(message) == "NOERROR":
                self.allowed[name] = {text}
                self.confirmed += 1

    def check(self, records: set[str]) -> None:
        texts = {owner.removesuffix(f".{ZONE}"): data for owner, _, _, data in (line.split(maxsplit=3) for line in records)}
        for name, allowed in self.allowed.items():
            assert texts.get(name) in allowed, f"{name} has {texts.get(name)}, but the updates sent to {self.server} allow only {allowed}"
            assert_equal(texts.get(f"twin.{name}"), texts.get(name), f"the twin of {name}")


class Fleet:
    def __init__(self, directory: Path, namespaces: list[list[str]], probe_port: int) -> None:
        self.servers: list[Steerdns] = []
        for number, (address, *enter) in enumerate(namespaces, 1):
            peers = [f"{other}:7946" for other, *_ in namespaces if other != address]
            server = Steerdns(directory / f"ns{number}", address, probe_port, "10.97.0.0/24",
                              f'[fleet]\nname = "ns{number}"\nlisten = "{address}:7946"\npeers = {json.dumps(peers)}\n')
            server.argv = [*enter, *server.argv]
            self.servers.append(server)
        self.servers[0].command("fleet", "init")
        for server in self.servers[1:]:
            server.command("fleet", "join", "-", stdin=self.servers[0].command("fleet", "add", str(server)))
        self.clients = [Client(server, key) for server, key in zip(self.servers, ("ci", "sin", "fra"), strict=True)]

    def start(self, *servers: Steerdns) -> None:
        for server in servers:
            server.start()
        for server in servers:
            server.wait_until_ready()

    def wait_until_linked(self, *servers: Steerdns) -> None:
        """Waits until a write to any of these servers is visible on the others by the time it is confirmed."""
        def check() -> None:
            for server in servers:
                text = f'"{time.monotonic()}"'
                server.write("ci", f"linked TXT {text}")
                assert_equal([other.query_rdata("linked", "TXT") for other in servers], [{text}] * len(servers), f"a write at {server}")
        wait_until(check)

    def wait_until_confirmed(self, *servers: Steerdns) -> None:
        """Waits until each of these servers has confirmed ten more updates."""
        goals = {client: client.confirmed + 10 for client in self.clients if client.server in servers}
        wait_until(lambda: assert_equal([client.server for client, goal in goals.items() if client.confirmed < goal], [], "stalled servers"))

    def wait_until_converged(self) -> None:
        def check() -> None:
            for client in self.clients:
                first, *others = (server.records(client.key) for server in self.servers)
                client.check(first)
                for server, records in zip(self.servers[1:], others, strict=True):
                    assert_equal(records, first, f"the records of {client.key} at {server}")
        wait_until(check)

    @contextlib.contextmanager
    def under_load(self, description: str) -> Iterator[None]:
        """Sends updates to all servers during a fault, and checks all records after it."""
        started, stop = time.monotonic(), threading.Event()

        def send_updates(client: Client) -> None:
            while not stop.wait(0.02):
                client.step()

        with ThreadPoolExecutor(len(self.clients)) as pool:
            futures = [pool.submit(send_updates, client) for client in self.clients]
            try:
                yield
                self.wait_until_confirmed(*self.servers)
            finally:
                stop.set()
            for future in futures:
                future.result()
        self.wait_until_converged()
        print(f"{description}: {time.monotonic() - started:.1f} s, {sum(client.confirmed for client in self.clients)} updates confirmed so far")


def save(server: Steerdns, name: str) -> None:
    """Copies the state directory of a stopped server."""
    shutil.copytree(server.directory / "state", server.directory / name, ignore=shutil.ignore_patterns("*.sock"))


def restore(server: Steerdns, name: str) -> None:
    shutil.rmtree(server.directory / "state")
    shutil.copytree(server.directory / name, server.directory / "state")


@contextlib.contextmanager
def isolate(server: Steerdns, *others: Steerdns) -> Iterator[None]:
    """Drops all packets between `server` and `others`. Clients can still reach every server."""
    rules = "".join(f"ip saddr {a.address} ip daddr {b.address} drop; " for other in others for a, b in ((server, other), (other, server)))
    run("nft", f"table ip cut {{ chain between {{ type filter hook forward priority 0; {rules}}}; }}")
    yield
    run("nft", "delete table ip cut")


def crashes(fleet: Fleet) -> None:
    ns1, ns2, ns3 = fleet.servers
    with fleet.under_load("one server is killed"):
        fleet.wait_until_confirmed(ns1, ns2, ns3)
        ns2.kill()
        save(ns2, "old")
        fleet.wait_until_confirmed(ns1, ns3)
        ns1.write("ci", "shared TXT while-away")
        fleet.start(ns2)
        addition = new_update("ci")
        addition.add("shared", 60, "TXT", "when-back")
        assert_equal(ns2.send(addition), "NOERROR", "an addition right after a start")
    wait_until(lambda: assert_equal(ns3.query_rdata("shared", "TXT"), {'"while-away"', '"when-back"'},
                                    "an RRset that a server added to before it caught up"))
    fleet.wait_until_linked(ns1, ns2, ns3)
    with fleet.under_load("all servers are killed, one loses its state and one has stale state"):
        fleet.wait_until_confirmed(ns1, ns2, ns3)
        # Kill the server that keeps its disk last, so that it has every update that the others confirmed.
        for server in ns1, ns2, ns3:
            server.kill()
        restore(ns1, "empty")
        restore(ns2, "old")
        # The others wait only a few seconds for it, and a busy machine may need longer to start a server.
        fleet.start(ns3)
        fleet.start(ns1, ns2)


def partition(fleet: Fleet) -> None:
    """Concurrent replacements both survive, and a deletion removes only records it has seen."""
    ns1, ns2, ns3 = fleet.servers
    fleet.wait_until_linked(ns1, ns2, ns3)
    ns1.write("ci", "deleted TXT before", "revived TXT before", "minority TXT", "majority TXT")
    with fleet.under_load("a partition"), isolate(ns3, ns1, ns2):
        fleet.wait_until_confirmed(ns1, ns2, ns3)
        ns1.write("ci", "minority TXT earlier", "deleted TXT earlier")
        ns3.write("ci", "minority TXT later", "majority TXT earlier", "deleted TXT", "revived TXT")
        ns2.write("ci", "majority TXT later", "revived TXT later")
        assert_equal([server.query_rdata("minority", "TXT") for server in (ns2, ns3)], [{'"earlier"'}, {'"later"'}], "during the partition")
    earlier, later = {'"earlier"'}, {'"later"'}
    for server in fleet.servers:
        texts = [server.query_rdata(name, "TXT") for name in ("minority", "majority", "revived", "deleted")]
        assert_equal(texts, [earlier | later, earlier | later, later, earlier], f"after the partition at {server}")


def stale_record(fleet: Fleet) -> None:
    """A server that missed both a record and its deletion receives the record from a peer that is cut off from the deletion."""
    ns1, ns2, ns3 = fleet.servers
    fleet.wait_until_linked(ns1, ns2, ns3)
    ns1.kill()
    ns2.write("ci", "stale TXT deleted")
    ns2.kill()
    ns3.write("ci", "stale TXT")
    fleet.start(ns1)
    fleet.wait_until_linked(ns1, ns3)
    with isolate(ns2, ns3):
        fleet.start(ns2)
        ns2.write("ci", "after-stale TXT kept")
        wait_until(lambda: assert_equal(ns3.query_rdata("after-stale", "TXT"), {'"kept"'}, "a write relayed by a third server"))
        wait_until(lambda: assert_equal([server.query_rdata("stale", "TXT") for server in fleet.servers], [set()] * 3, "a deleted record"))


def wait_until_steered(fleet: Fleet, *addresses: str) -> None:
    """Waits until all servers return these addresses to clients in Singapore and Germany."""
    expected = [[{address} for address in addresses]] * 3
    wait_until(lambda: assert_equal([[server.query_rdata("app", "A", viewer=viewer) for viewer in (SINGAPORE, GERMANY)]
                                     for server in fleet.servers], expected, "steered answers"))


def main() -> None:
    probe_port = free_port()
    for address in SIN, FRA:
        run("ip", "address", "add", address, "dev", "lo")
    sin, _fra = Ingress(SIN, probe_port), Ingress(FRA, probe_port)
    with temp_dir() as directory:
        fleet = Fleet(directory, [home.split() for home in sys.argv[1:]], probe_port)
        with supervise(*fleet.servers):
            for server in fleet.servers:
                save(server, "empty")
            ns3, current = fleet.servers[2], fleet.servers[2].argv
            if OLD_BINARY:
                ns3.argv = [OLD_BINARY if after == "serve" else word for word, after in zip(current, [*current[1:], ""], strict=True)]
            fleet.start(*fleet.servers)
            fleet.wait_until_linked(*fleet.servers)
            fleet.servers[0].write("sin", f"app A {SIN}")
            fleet.servers[1].write("fra", f"app A {FRA}")
            crashes(fleet)
            partition(fleet)
            if OLD_BINARY:
                with fleet.under_load("the last server is upgraded"):
                    ns3.kill()
                    ns3.argv = current
                    fleet.start(ns3)
                partition(fleet)
            wait_until_steered(fleet, SIN, FRA)
            sin.close()
            wait_until_steered(fleet, FRA, FRA)
            if "STEERDNS_LONG" in os.environ:
                stale_record(fleet)


if __name__ == "__main__":
    main()
