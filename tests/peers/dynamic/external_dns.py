"""A replay of external-dns, which no distribution packages: the messages of its rfc2136 provider and its TXT registry, sent by dnspython.

Each round transfers the zone, and then sends creations, updates and deletions, in this order, in batches over TCP, without prerequisites.
"""
from dataclasses import dataclass

from fixture import (
    GERMANY,
    SINGAPORE,
    ZONE,
    Ingress,
    Server,
    free_port,
    question,
    same,
    side_by_side,
    until,
    update,
)

# `--rfc2136-batch-change-size`.
BATCH = 50
SIN_1, SIN_2, FRA = "127.0.0.11", "127.0.0.12", "127.0.0.21"

# The TTL and the targets, by name and type.
Endpoints = dict[tuple[str, str], tuple[int, set[str]]]


@dataclass
class Controller:
    """external-dns of one cluster, with `--policy=sync`, whose key and `--txt-owner-id` are the cluster's name."""

    server: Server
    key: str
    # Older releases put a second TXT record at the name itself.
    has_old_format: bool = False

    def heritage(self) -> str:
        return f'"heritage=external-dns,external-dns/owner={self.key},external-dns/resource=ingress/default/app"'

    def with_registry(self, endpoints: Endpoints) -> Endpoints:
        """Endpoints with the TXT records that name their owner. Those have no TTL of their own."""
        owners = [f"{rtype.lower()}-{name}" for name, rtype in endpoints]
        owners += [name for name, rtype in endpoints if self.has_old_format and rtype != "AAAA"]
        return endpoints | {(owner, "TXT"): (0, {self.heritage()}) for owner in owners}

    def reconcile(self, wanted: Endpoints) -> int:
        """One round. Returns how many endpoints it changed."""
        found: Endpoints = {}
        for name, ttl, rtype, target in (line.split(maxsplit=3) for line in self.server.records(self.key)):
            found.setdefault((name.removesuffix(f".{ZONE}"), rtype), (int(ttl), set()))[1].add(target)
        own = {(name, rtype): value for (name, rtype), value in found.items()
               if found.get((f"{rtype.lower()}-{name}", "TXT"), (0, set()))[1] == {self.heritage()}}
        created = {at: value for at, value in wanted.items() if at not in found}
        changed = {at: value for at, value in wanted.items() if own.get(at, value) != value}
        deleted = {at: value for at, value in own.items() if at not in wanted}
        for old, new in ({}, created), ({at: own[at] for at in changed}, changed), (deleted, {}):
            self.send(self.with_registry(old), self.with_registry(new))
        return len(created) + len(changed) + len(deleted)

    def send(self, old: Endpoints, new: Endpoints) -> None:
        endpoints = list(old | new)
        for first in range(0, len(endpoints), BATCH):
            message = update(self.key)
            for name, rtype in endpoints[first:first + BATCH]:
                for target in sorted(old.get((name, rtype), (0, set()))[1]):
                    message.delete(name, rtype, target)
                ttl, targets = new.get((name, rtype), (0, set()))
                for target in sorted(targets):
                    message.add(name, ttl, rtype, target)
            same(self.server.send(message), "NOERROR", f"a batch of {self.key} at {self.server}")


def one_cluster(ours: Server, bind: Server, has_old_format: bool) -> None:
    many: Endpoints = {(f"shop-{number}", "A"): (0, {SIN_1}) for number in range(60)}
    rounds: list[Endpoints] = [
        many | {("app", "A"): (60, {SIN_1, SIN_2}), ("app", "AAAA"): (60, {"::1"}), ("*.apps", "A"): (0, {SIN_1}),
                ("cloud", "CNAME"): (300, {"lb-1.example.net."})},
        many | {("app", "A"): (60, {SIN_2}), ("app", "AAAA"): (120, {"::1"}), ("cloud", "CNAME"): (300, {"lb-2.example.net."})},
        {("app", "A"): (30, {SIN_1})},
        {},
    ]
    for number, wanted in enumerate(rounds):
        for server in ours, bind:
            controller = Controller(server, "sin", has_old_format)
            assert controller.reconcile(wanted) > 0
            same(controller.reconcile(wanted), 0, f"changes after round {number} at {server}")
        same(ours.records("sin"), bind.records("sin"), f"after round {number}")
    same(len(ours.records("sin")), 1, "the NS record alone")


def two_clusters(ours: Server, probed: int) -> None:
    def until_viewers_get(name: str, *addresses: str) -> None:
        until(lambda: same([ours.data(name, "A", viewer=viewer) for viewer in (SINGAPORE, GERMANY)],
                           [{address} for address in addresses], f"{name} in Singapore and Germany"))

    ingress = {address: Ingress(address, probed) for address in (SIN_1, FRA)}
    sin, fra = Controller(ours, "sin", has_old_format=True), Controller(ours, "fra")
    of_sin: Endpoints = {("app", "A"): (60, {SIN_1}), ("*.apps", "A"): (60, {SIN_1}), ("local", "A"): (60, {SIN_1})}
    of_fra: Endpoints = {("app", "A"): (300, {FRA}), ("*.apps", "A"): (300, {FRA})}
    for endpoints in of_sin, of_fra:
        endpoints["www", "CNAME"] = (60, {f"app.{ZONE}"})
    same([sin.reconcile(of_sin), fra.reconcile(of_fra), sin.reconcile(of_sin), fra.reconcile(of_fra)], [4, 3, 0, 0], "changes")
    same([line for line in ours.records("fra") if "owner=sin" in line or SIN_1 in line], [], "records of sin that fra sees")
    same([ours.data("app", "A", key, SINGAPORE) for key in ("sin", "fra", "ci")], [{SIN_1}, {FRA}, set()], "signed queries")
    until_viewers_get("app", SIN_1, FRA)
    until_viewers_get("shop.apps", SIN_1, FRA)
    until_viewers_get("local", SIN_1, SIN_1)
    ingress[SIN_1].close()
    until_viewers_get("app", FRA, FRA)
    same(sin.reconcile(of_sin), 0, "changes of a cluster that is down")
    ingress[SIN_1] = Ingress(SIN_1, probed)
    until_viewers_get("app", SIN_1, FRA)
    same(fra.reconcile({}), 3, "deletions")
    same(ours.data("www", "CNAME"), {f"app.{ZONE}"}, "the alias that sin still has")
    same(ours.data("app", "A", viewer=GERMANY), {SIN_1}, "app after fra has left")
    same([sin.reconcile(of_sin), sin.reconcile({})], [0, 4], "changes after fra has left")
    same(ours.send(question("app", "A")), "NXDOMAIN", "app after both have left")


def main() -> None:
    probed = free_port()
    with side_by_side(probed) as (ours, bind):
        for has_old_format in False, True:
            one_cluster(ours, bind, has_old_format)
        two_clusters(ours, probed)


if __name__ == "__main__":
    main()
