"""BIND follows a dynamic zone by NOTIFY and IXFR. In a signed zone, each step verifies whole, and unbound accepts each kind of answer."""
import re
from concurrent.futures import ProcessPoolExecutor

import dns.flags
import dns.rcode
from fixture import (
    ZONE,
    Bind,
    Ingress,
    Server,
    Steerdns,
    free_port,
    question,
    run,
    same,
    scratch,
    until,
    watched,
)

SIN, FRA = "127.0.0.11", "127.0.0.21"
# Names that no step touches, so that a whole zone is much larger than a step.
BALLAST = 60
# Who writes what in each step.
STEPS = [
    [("ci", "plain TXT one, two"), ("sin", f"app A {SIN}"), ("ci", "@ MX 10 mail.example.net.")],
    # Empty non-terminals, wildcards, and an RRset of two writers.
    [("ci", "leaf.deep.empty TXT leaf"), ("sin", f"*.apps A {SIN}"), ("ci", "*.alias CNAME lb.example.net."), ("sin", "plain TXT three")],
    # A second cluster, a name that hides a wildcard, and the first and the last name of an NSEC chain.
    [("fra", f"app A {FRA}"), ("ci", "own.apps TXT own"), ("ci", "0 TXT first"), ("ci", "zzz TXT last")],
    # An empty non-terminal gets records, and a leaf becomes a CNAME.
    [("ci", "empty TXT full"), ("ci", "plain TXT"), ("sin", "plain TXT"), ("ci", "plain CNAME lb.example.net."), ("ci", "* TXT any")],
    [("ci", "empty TXT"), ("sin", "app A"), ("ci", "zzz TXT"), ("ci", "@ MX"), ("ci", "* TXT")],
    [("ci", "leaf.deep.empty TXT"), ("sin", "*.apps A"), ("fra", "app A"), ("ci", "0 TXT"), ("ci", "*.alias CNAME")],
]
NAMES = ["@", "plain", "app", "empty", "deep.empty", "leaf.deep.empty", "no.deep.empty", "apps", "*.apps", "shop.apps", "a.b.apps",
         "own.apps", "no.own.apps", "x.alias", "0", "zzz", "zzzz", "nothing"]


def unbound(primary: Steerdns) -> Server:
    """A validator that trusts the zone's key, asks the primary alone, and caches nothing."""
    server = Server(primary.directory / "unbound")
    anchor = next(line for line in primary.command("key", "ds").splitlines() if " DNSKEY " in line)
    (server.directory / "conf").write_text(
        f'server:\n username: ""\n chroot: ""\n directory: "{server.directory}"\n pidfile: ""\n use-syslog: no\n do-ip6: no\n'
        f" interface: 127.0.0.1@{server.port}\n outgoing-interface: 127.0.0.1\n do-not-query-localhost: no\n num-threads: 1\n"
        f' module-config: "validator iterator"\n trust-anchor: "{anchor}"\n val-log-level: 2\n aggressive-nsec: no\n'
        " harden-below-nxdomain: no\n cache-max-ttl: 0\n cache-max-negative-ttl: 0\n local-zone: . refuse\n"
        f" local-zone: {ZONE} transparent\nremote-control:\n control-enable: no\n"
        f'forward-zone:\n name: "."\n forward-addr: {primary.address}@{primary.port}\n')
    server.words = ["/usr/sbin/unbound", "-d", "-c", server.directory / "conf"]
    return server


def compare_answers(primary: Server, secondary: Server, validator: Server | None, when: str) -> None:
    """The primary answers as BIND does from the transferred zone, and the validator finds each answer authentic."""
    def outcome(server: Server, name: str, rtype: str) -> tuple[str, set[str], bool]:
        query = question(name, rtype)
        query.want_dnssec()
        answer = server.exchange(query)
        # Which cluster a client gets depends on its place.
        records = {f"{rrset.name} {rrset.rdtype} {'' if rrset.rdtype in (1, 46) else rdata}" for rrset in answer.answer for rdata in rrset}
        return dns.rcode.to_text(answer.rcode()), records, bool(answer.flags & dns.flags.AD)

    for name in NAMES:
        for rtype in ["CNAME"] if primary.data(name, "CNAME") else ["A", "MX" if name == "@" else "TXT"]:
            rcode, records, _ = outcome(secondary, name, rtype)
            same(outcome(primary, name, rtype), (rcode, records, False), f"{when}: {name} {rtype}")
            if validator:
                same(outcome(validator, name, rtype), (rcode, records, True), f"{when}: {name} {rtype} at unbound")


def verify(secondary: Server) -> None:
    zone = secondary.directory / "transferred"
    zone.write_text("\n".join(secondary.transfer("standby")[:-1]) + "\n")
    run("ldns-verify-zone", zone)
    run("dnssec-verify", "-z", "-o", ZONE, zone)


def follow(proof: str) -> None:
    """Goes through all steps in a zone with this kind of proof; an empty one: unsigned."""
    probed = free_port()
    _ingress = Ingress(SIN, probed), Ingress(FRA, probed)
    with scratch() as directory:
        secondary = Bind(directory / f"bind-{proof}")
        of_zone = f'[transfer]\nallow = [{{ key = "standby" }}]\nnotify = [{{ address = "127.0.0.1:{secondary.port}", key = "standby" }}]\n'
        if proof:
            of_zone += f'[dnssec]\nsign = true\nproof = "{proof}"\nparent = ["127.0.0.1:{free_port()}"]\n'
        primary = Steerdns(directory / f"steerdns-{proof}", probed=probed, of_zone=of_zone)
        secondary.follow(primary)

        def until_followed(mark: int) -> None:
            primary.write("ci", f"mark TXT {mark}")
            until(lambda: same(secondary.data("mark", "TXT"), {f'"{mark}"'}, "the secondary's step"))

        with watched(primary, secondary):
            primary.start()
            primary.until_answering()
            primary.write("ci", *(f"ballast-{number} TXT {number}" for number in range(BALLAST)), "mark TXT 0")
            until(lambda: same(f'mark.{ZONE} 60 TXT "0"' in primary.records("standby"), True, "the edition with the ballast"))
            secondary.start()
            secondary.until_answering()
            validator = unbound(primary) if proof else None
            with watched(*filter(None, [validator])):
                if validator:
                    validator.start()
                    validator.until_answering()
                for number, step in enumerate(STEPS, 1):
                    for key, line in step:
                        primary.write(key, line)
                    until_followed(number)
                    same(secondary.records("standby"), primary.records("standby"), f"{proof}, step {number}")
                    compare_answers(primary, secondary, validator, f"{proof}, step {number}")
                    if proof:
                        verify(secondary)
            whole, *steps = (int(count) for count in re.findall(r"Transfer completed: \d+ messages, (\d+) records", secondary.log()))
            assert len(steps) >= len(STEPS) and max(steps) < whole / 2, f"records of the AXFR: {whole}, of the IXFRs: {steps}"
            print(f"{proof or 'unsigned'}: records of the AXFR: {whole}, of the IXFRs: {steps}")
            # The serial after a crash must be newer than all before it.
            primary.kill()
            primary.start()
            primary.until_answering()
            until_followed(len(STEPS) + 1)
            same(secondary.records("standby"), primary.records("standby"), f"{proof}, after a crash")


if __name__ == "__main__":
    with ProcessPoolExecutor(3) as pool:
        list(pool.map(follow, ["", "nsec", "nsec3"]))
