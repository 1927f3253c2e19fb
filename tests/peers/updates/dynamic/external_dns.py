"""Emulates external-dns, which no distribution packages: dnspython sends the messages of its rfc2136 provider and TXT registry.

Each round transfers the zone, and then sends creations, updates and deletions, in this order, in batches over TCP, without prerequisites.
"""
from dataclasses import dataclass

from fixture import (
    GERMANY,
    SINGAPORE,
    ZONE,
    Ingress,
    Server,
    assert_equal,
    free_port,
    new_query,
    new_update,
    start_both,
    wait_until,
)

# `--rfc2136-batch-change-size`.
BATCH = 50
SIN_1, SIN_2, FRA = "127.0.0.11", "127.0.0.12", "127.0.0.21"

# The TTL and the targets, by name and type.
Endpoints = dict[tuple[str, str], tuple[int, set[str]]]


@dataclass
class Controller:
    """One cluster's external-dns with `--policy=sync`. The cluster name is both its key name and its `--txt-owner-id`."""

    server: Server
    key: str
    # Older releases put a second TXT record at the name itself.
    has_old_format: bool = False

    def heritage(self) -> str:
        return f'"heritage=external-dns,external-dns/owner={self.key},external-dns/resource=ingress/default/app"'

    def with_registry(self, endpoints: Endpoints) -> Endpoints:
        """Adds the TXT ownership records, which have no TTL of their own, to the endpoints."""
        owners = [f"{rtype.lower()}-{name}" for name, rtype in endpoints]
        owners += [name for name, rtype in endpoints if self.has_old_format and rtype != "AAAA"]
        return endpoints | {(owner, "TXT"): (0, {self.heritage()}) for owner in owners}

    def reconcile(self, desired: Endpoints) -> int:
        """Runs one reconciliation round, and returns the number of changed endpoints."""
        found: Endpoints = {}
        for name, ttl, rtype, target in (line.split(maxsplit=3) for line in self.server.records(self.key)):
            found.setdefault((name.removesuffix(f".{ZONE}"), rtype), (int(ttl), set()))[1].add(target)
        owned = {(name, rtype): value for (name, rtype), value in found.items()
               if found.get((f"{rtype.lower()}-{name}", "TXT"), (0, set()))[1] == {self.heritage()}}
        created = {ident: value for ident, value in desired.items() if ident not in found}
        changed = {ident: value for ident, value in desired.items() if owned.get(ident, value) != value}
        deleted = {ident: value for ident, value in owned.items() if ident not in desired}
        for old, new in ({}, created), ({ident: owned[ident] for ident in changed}, changed), (deleted, {}):
            self.send(self.with_registry(old), self.with_registry(new))
        return len(created) + len(changed) + len(deleted)

    def send(self, old: Endpoints, new: Endpoints) -> None:
        endpoints = list(old | new)
        for first in range(0, len(endpoints), BATCH):
            message = new_update(self.key)
            for name, rtype in endpoints[first:first + BATCH]:
                for target in sorted(old.get((name, rtype), (0, set()))[1]):
                    message.delete(name, rtype, target)
                ttl, targets = new.get((name, rtype), (0, set()))
                for target in sorted(targets):
                    message.add(name, ttl, rtype, target)
            assert_equal(self.server.send(message), "NOERROR", f"a batch of {self.key} at {self.server}")


def one_cluster(steerdns: Server, bind: Server, has_old_format: bool) -> None:
    many: Endpoints = {(f"shop-{number}", "A"): (0, {SIN_1}) for number in range(60)}
    rounds: list[Endpoints] = [
        many | {("app", "A"): (60, {SIN_1, SIN_2}), ("app", "AAAA"): (60, {"::1"}), ("*.apps", "A"): (0, {SIN_1}),
                ("cloud", "CNAME"): (300, {"lb-1.example.net."})},
        many | {("app", "A"): (60, {SIN_2}), ("app", "AAAA"): (120, {"::1"}), ("cloud", "CNAME"): (300, {"lb-2.example.net."})},
        {("app", "A"): (30, {SIN_1})},
        {},
    ]
    for number, desired in enumerate(rounds):
        for server in steerdns, bind:
            controller = Controller(server, "sin", has_old_format)
            assert controller.reconcile(desired) > 0
            assert_equal(controller.reconcile(desired), 0, f"changes after round {number} at {server}")
        assert_equal(steerdns.records("sin"), bind.records("sin"), f"after round {number}")
    assert_equal(len(steerdns.records("sin")), 1, "only the NS record remains")


def two_clusters(steerdns: Server, probe_port: int) -> None:
    def wait_for_answers(name: str, *addresses: str) -> None:
        wait_until(lambda: assert_equal([steerdns.query_rdata(name, "A", viewer=viewer) for viewer in (SINGAPORE, GERMANY)],
                                        [{address} for address in addresses], f"{name} in Singapore and Germany"))

    ingress = {address: Ingress(address, probe_port) for address in (SIN_1, FRA)}
    sin, fra = Controller(steerdns, "sin", has_old_format=True), Controller(steerdns, "fra")
    sin_endpoints: Endpoints = {("app", "A"): (60, {SIN_1}), ("*.apps", "A"): (60, {SIN_1}), ("local", "A"): (60, {SIN_1})}
    fra_endpoints: Endpoints = {("app", "A"): (300, {FRA}), ("*.apps", "A"): (300, {FRA})}
    for endpoints in sin_endpoints, fra_endpoints:
        endpoints["www", "CNAME"] = (60, {f"app.{ZONE}"})
    assert_equal([sin.reconcile(sin_endpoints), fra.reconcile(fra_endpoints), sin.reconcile(sin_endpoints), fra.reconcile(fra_endpoints)],
                 [4, 3, 0, 0], "changes")
    assert_equal([line for line in steerdns.records("fra") if "owner=sin" in line or SIN_1 in line], [], "records of sin that fra sees")
    assert_equal([steerdns.query_rdata("app", "A", key, SINGAPORE) for key in ("sin", "fra", "ci")], [{SIN_1}, {FRA}, set()], "signed queries")
    wait_for_answers("app", SIN_1, FRA)
    wait_for_answers("shop.apps", SIN_1, FRA)
    wait_for_answers("local", SIN_1, SIN_1)
    ingress[SIN_1].close()
    wait_for_answers("app", FRA, FRA)
    assert_equal(sin.reconcile(sin_endpoints), 0, "changes of a cluster that is down")
    ingress[SIN_1] = Ingress(SIN_1, probe_port)
    wait_for_answers("app", SIN_1, FRA)
    assert_equal(fra.reconcile({}), 3, "deletions")
    assert_equal(steerdns.query_rdata("www", "CNAME"), {f"app.{ZONE}"}, "the alias that sin still has")
    assert_equal(steerdns.query_rdata("app", "A", viewer=GERMANY), {SIN_1}, "app after fra has left")
    assert_equal([sin.reconcile(sin_endpoints), sin.reconcile({})], [0, 4], "changes after fra has left")
    assert_equal(steerdns.send(new_query("app", "A")), "NXDOMAIN", "app after both have left")


def main() -> None:
    probe_port = free_port()
    with start_both(probe_port) as (steerdns, bind):
        for has_old_format in False, True:
            one_cluster(steerdns, bind, has_old_format)
        two_clusters(steerdns, probe_port)


if __name__ == "__main__":
    main()
