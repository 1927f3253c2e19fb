"""Three nameservers take updates while they are killed, lose their disks and are cut apart. No confirmed update is lost, and all converge.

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
    GERMANY,
    SINGAPORE,
    UNANSWERED,
    ZONE,
    Ingress,
    Steerdns,
    free_port,
    run,
    same,
    scratch,
    until,
    update,
    watched,
)

# The addresses of the clusters, which the router has.
SIN, FRA = "10.97.0.1", "10.97.0.2"
OLDER = os.environ.get("STEERDNS_OLDER")


class Client:
    """Adds, replaces and deletes names of its own at one server, and knows what each of them may hold."""

    def __init__(self, server: Steerdns, key: str) -> None:
        self.server, self.key, self.dice = server, key, random.Random(key)
        # The last confirmed text of each name, and the unconfirmed ones after it; `None`: the name does not exist.
        self.allowed: dict[str, set[str | None]] = {}
        self.sent = self.confirmed = 0

    def step(self) -> None:
        self.sent += 1
        is_new = not self.allowed or self.dice.random() < 0.5
        name = f"{self.key}-{self.sent}" if is_new else self.dice.choice(list(self.allowed))
        text = f'"{self.sent}"' if is_new or self.dice.random() < 0.5 else None
        message = update(self.key)
        # Two RRsets, so that half a change shows.
        for owner in name, f"twin.{name}":
            message.delete(owner, "TXT")
            if text:
                message.add(owner, 60, "TXT", text)
        self.allowed.setdefault(name, {None}).add(text)
        with contextlib.suppress(*UNANSWERED):
            if self.server.send(message) == "NOERROR":
                self.allowed[name] = {text}
                self.confirmed += 1

    def check(self, records: set[str]) -> None:
        texts = {owner.removesuffix(f".{ZONE}"): data for owner, _, _, data in (line.split(maxsplit=3) for line in records)}
        for name, allowed in self.allowed.items():
            assert texts.get(name) in allowed, f"{name} has {texts.get(name)}, but {self.server} was told {allowed}"
            same(texts.get(f"twin.{name}"), texts.get(name), f"the twin of {name}")


class Fleet:
    def __init__(self, directory: Path, homes: list[list[str]], probed: int) -> None:
        self.servers: list[Steerdns] = []
        for number, (address, *enter) in enumerate(homes, 1):
            peers = [f"{other}:7946" for other, *_ in homes if other != address]
            server = Steerdns(directory / f"ns{number}", address, probed, "10.97.0.0/24",
                              f'[fleet]\nname = "ns{number}"\nlisten = "{address}:7946"\npeers = {json.dumps(peers)}\n')
            server.words = [*enter, *server.words]
            self.servers.append(server)
        self.servers[0].command("fleet", "init")
        for server in self.servers[1:]:
            server.command("fleet", "join", "-", given=self.servers[0].command("fleet", "add", str(server)))
        self.clients = [Client(server, key) for server, key in zip(self.servers, ("ci", "sin", "fra"), strict=True)]

    def start(self, *servers: Steerdns) -> None:
        for server in servers:
            server.start()
        for server in servers:
            server.until_answering()

    def until_linked(self, *servers: Steerdns) -> None:
        """Waits until a write at each of these servers is at the others when it is confirmed."""
        def check() -> None:
            for server in servers:
                text = f'"{time.monotonic()}"'
                server.write("ci", f"linked TXT {text}")
                same([other.data("linked", "TXT") for other in servers], [{text}] * len(servers), f"a write at {server}")
        until(check)

    def until_confirmed(self, *servers: Steerdns) -> None:
        """Waits until each of these servers has confirmed ten more updates."""
        goals = {client: client.confirmed + 10 for client in self.clients if client.server in servers}
        until(lambda: same([client.server for client, goal in goals.items() if client.confirmed < goal], [], "confirming nothing"))

    def until_converged(self) -> None:
        def check() -> None:
            for client in self.clients:
                first, *others = (server.records(client.key) for server in self.servers)
                client.check(first)
                for server, records in zip(self.servers[1:], others, strict=True):
                    same(records, first, f"the records of {client.key} at {server}")
        until(check)

    @contextlib.contextmanager
    def updated(self, what: str) -> Iterator[None]:
        """Sends updates to all servers during a fault, and checks all records after it."""
        begun, ended = time.monotonic(), threading.Event()

        def flow(client: Client) -> None:
            while not ended.wait(0.02):
                client.step()

        with ThreadPoolExecutor(len(self.clients)) as pool:
            flows = [pool.submit(flow, client) for client in self.clients]
            try:
                yield
                self.until_confirmed(*self.servers)
            finally:
                ended.set()
            for done in flows:
                done.result()
        self.until_converged()
        print(f"{what}: {time.monotonic() - begun:.1f} s, {sum(client.confirmed for client in self.clients)} updates confirmed so far")


def save(server: Steerdns, name: str) -> None:
    """Copies the state directory of a server that does not run."""
    shutil.copytree(server.directory / "state", server.directory / name, ignore=shutil.ignore_patterns("*.sock"))


def restore(server: Steerdns, name: str) -> None:
    shutil.rmtree(server.directory / "state")
    shutil.copytree(server.directory / name, server.directory / "state")


@contextlib.contextmanager
def cut(server: Steerdns, *others: Steerdns) -> Iterator[None]:
    """Drops all packets between a server and others. Clients still reach each."""
    rules = "".join(f"ip saddr {a.address} ip daddr {b.address} drop; " for other in others for a, b in ((server, other), (other, server)))
    run("nft", f"table ip cut {{ chain between {{ type filter hook forward priority 0; {rules}}}; }}")
    yield
    run("nft", "delete table ip cut")


def crashes(fleet: Fleet) -> None:
    ns1, ns2, ns3 = fleet.servers
    with fleet.updated("one server is killed"):
        fleet.until_confirmed(ns1, ns2, ns3)
        ns2.kill()
        save(ns2, "old")
        fleet.until_confirmed(ns1, ns3)
        ns1.write("ci", "shared TXT while-away")
        fleet.start(ns2)
        addition = update("ci")
        addition.add("shared", 60, "TXT", "when-back")
        same(ns2.send(addition), "NOERROR", "an addition right after a start")
    until(lambda: same(ns3.data("shared", "TXT"), {'"while-away"', '"when-back"'}, "an RRset that a server added to before it caught up"))
    fleet.until_linked(ns1, ns2, ns3)
    with fleet.updated("all are killed, one disk is emptied and one is old"):
        fleet.until_confirmed(ns1, ns2, ns3)
        # The only disk that stays goes last: it was within reach for all that the others confirmed.
        for server in ns1, ns2, ns3:
            server.kill()
        restore(ns1, "empty")
        restore(ns2, "old")
        fleet.start(ns1, ns2, ns3)


def partition(fleet: Fleet, is_mixed: bool) -> None:
    """Concurrent replacements both stay, and a deletion removes only what it has seen. In a mixed fleet, the later change wins."""
    ns1, ns2, ns3 = fleet.servers
    fleet.until_linked(ns1, ns2, ns3)
    ns1.write("ci", "deleted TXT before", "revived TXT before", "minority TXT", "majority TXT")
    with fleet.updated("a partition"), cut(ns3, ns1, ns2):
        fleet.until_confirmed(ns1, ns2, ns3)
        ns1.write("ci", "minority TXT earlier", "deleted TXT earlier")
        ns3.write("ci", "minority TXT later", "majority TXT earlier", "deleted TXT", "revived TXT")
        ns2.write("ci", "majority TXT later", "revived TXT later")
        same([server.data("minority", "TXT") for server in (ns2, ns3)], [{'"earlier"'}, {'"later"'}], "while apart")
    earlier, later = set() if is_mixed else {'"earlier"'}, {'"later"'}
    for server in fleet.servers:
        texts = [server.data(name, "TXT") for name in ("minority", "majority", "revived", "deleted")]
        same(texts, [earlier | later, earlier | later, later, earlier], f"after the partition at {server}")


def stale_record(fleet: Fleet) -> None:
    """A server that knows neither a record nor its deletion gets the record from one that cannot learn of the deletion."""
    ns1, ns2, ns3 = fleet.servers
    fleet.until_linked(ns1, ns2, ns3)
    ns1.kill()
    ns2.write("ci", "stale TXT deleted")
    ns2.kill()
    ns3.write("ci", "stale TXT")
    fleet.start(ns1)
    fleet.until_linked(ns1, ns3)
    with cut(ns2, ns3):
        fleet.start(ns2)
        ns2.write("ci", "after-stale TXT kept")
        until(lambda: same(ns3.data("after-stale", "TXT"), {'"kept"'}, "a write without a link to its author"))
        until(lambda: same([server.data("stale", "TXT") for server in fleet.servers], [set()] * 3, "a deleted record"))


def until_steered(fleet: Fleet, *addresses: str) -> None:
    """Waits until all servers give these addresses to viewers in Singapore and in Germany."""
    wanted = [[{address} for address in addresses]] * 3
    until(lambda: same([[server.data("app", "A", viewer=viewer) for viewer in (SINGAPORE, GERMANY)] for server in fleet.servers],
                       wanted, "viewers"))


def main() -> None:
    probed = free_port()
    for address in SIN, FRA:
        run("ip", "address", "add", address, "dev", "lo")
    sin, _fra = Ingress(SIN, probed), Ingress(FRA, probed)
    with scratch() as directory:
        fleet = Fleet(directory, [home.split() for home in sys.argv[1:]], probed)
        with watched(*fleet.servers):
            for server in fleet.servers:
                save(server, "empty")
            ns3, current = fleet.servers[2], fleet.servers[2].words
            if OLDER:
                ns3.words = [OLDER if after == "serve" else word for word, after in zip(current, [*current[1:], ""], strict=True)]
            fleet.start(*fleet.servers)
            fleet.until_linked(*fleet.servers)
            fleet.servers[0].write("sin", f"app A {SIN}")
            fleet.servers[1].write("fra", f"app A {FRA}")
            crashes(fleet)
            partition(fleet, is_mixed=bool(OLDER))
            if OLDER:
                with fleet.updated("the last server is upgraded"):
                    ns3.kill()
                    ns3.words = current
                    fleet.start(ns3)
                partition(fleet, is_mixed=False)
            until_steered(fleet, SIN, FRA)
            sin.close()
            until_steered(fleet, FRA, FRA)
            if "STEERDNS_LONG" in os.environ:
                stale_record(fleet)


if __name__ == "__main__":
    main()
