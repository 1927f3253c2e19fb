"""BIND replicates a dynamic zone by NOTIFY and IXFR. If signed, each version must verify, and Unbound must validate each answer type."""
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
    assert_equal,
    free_port,
    new_query,
    run,
    supervise,
    temp_dir,
    wait_until,
)

SIN, FRA = "127.0.0.11", "127.0.0.21"
# The number of records that no step changes, so that an AXFR is much larger than an IXFR.
FILLER_RECORDS = 60
# The key and the record of each update, by step.
STEPS = [
    [("ci", "plain TXT one, two"), ("sin", f"app A {SIN}"), ("ci", "@ MX 10 mail.example.net.")],
    # Empty non-terminals, wildcards, and an RRset with two writers.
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


def make_unbound(primary: Steerdns) -> Server:
    """Configures a validating resolver that trusts the zone's key, queries only the primary, and caches nothing."""
    server = Server(primary.directory / "unbound")
    anchor = next(line for line in primary.command("key", "ds").splitlines() if " DNSKEY " in line)
    (server.directory / "conf").write_text(
        f'server:\n username: ""\n chroot: ""\n directory: "{server.directory}"\n pidfile: ""\n use-syslog: no\n do-ip6: no\n'
        f" interface: 127.0.0.1@{server.port}\n outgoing-interface: 127.0.0.1\n do-not-query-localhost: no\n num-threads: 1\n"
        f' module-config: "validator iterator"\n trust-anchor: "{anchor}"\n val-log-level: 2\n aggressive-nsec: no\n'
        " harden-below-nxdomain: no\n cache-max-ttl: 0\n cache-max-negative-ttl: 0\n local-zone: . refuse\n"
        f" local-zone: {ZONE} transparent\nremote-control:\n control-enable: no\n"
        f'forward-zone:\n name: "."\n forward-addr: {primary.address}@{primary.port}\n')
    server.argv = ["/usr/sbin/unbound", "-d", "-c", server.directory / "conf"]
    return server


def compare_answers(primary: Server, secondary: Server, validator: Server | None, when: str) -> None:
    """Checks that the primary and the BIND secondary give the same answers, and that the validator authenticates them."""
    def summarize_response(server: Server, name: str, rtype: str) -> tuple[str, set[str], bool]:
        query = new_query(name, rtype)
        query.want_dnssec()
        answer = server.exchange(query)
        # Ignore A and RRSIG data, because the cluster depends on the client's location.
        records = {f"{rrset.name} {rrset.rdtype} {'' if rrset.rdtype in (1, 46) else rdata}" for rrset in answer.answer for rdata in rrset}
        return dns.rcode.to_text(answer.rcode()), records, bool(answer.flags & dns.flags.AD)

    for name in NAMES:
        for rtype in ["CNAME"] if primary.query_rdata(name, "CNAME") else ["A", "MX" if name == "@" else "TXT"]:
            rcode, records, _ = summarize_response(secondary, name, rtype)
            assert_equal(summarize_response(primary, name, rtype), (rcode, records, False), f"{when}: {name} {rtype}")
            if validator:
                assert_equal(summarize_response(validator, name, rtype), (rcode, records, True), f"{when}: {name} {rtype} at unbound")


def verify(secondary: Server) -> None:
    zone = secondary.directory / "transferred"
    zone.write_text("\n".join(secondary.transfer("standby")[:-1]) + "\n")
    run("ldns-verify-zone", zone)
    run("dnssec-verify", "-z", "-o", ZONE, zone)


def run_steps(denial: str) -> None:
    """Runs all steps in a zone that uses `denial` for denial of existence, or in an unsigned zone if it is empty."""
    probe_port = free_port()
    _ingress = Ingress(SIN, probe_port), Ingress(FRA, probe_port)
    with temp_dir() as directory:
        secondary = Bind(directory / f"bind-{denial}")
        zone_toml = f'[transfer]\nallow = [{{ key = "standby" }}]\nnotify = [{{ address = "127.0.0.1:{secondary.port}", key = "standby" }}]\n'
        if denial:
            zone_toml += f'[dnssec]\nsign = true\nproof = "{denial}"\nparent = ["127.0.0.1:{free_port()}"]\n'
        primary = Steerdns(directory / f"steerdns-{denial}", probe_port=probe_port, zone_toml=zone_toml)
        secondary.follow(primary)

        def wait_for_secondary(marker: int) -> None:
            primary.write("ci", f"mark TXT {marker}")
            wait_until(lambda: assert_equal(secondary.query_rdata("mark", "TXT"), {f'"{marker}"'}, "the secondary's step"))

        with supervise(primary, secondary):
            primary.start()
            primary.wait_until_ready()
            primary.write("ci", *(f"ballast-{number} TXT {number}" for number in range(FILLER_RECORDS)), "mark TXT 0")
            wait_until(lambda: assert_equal(f'mark.{ZONE} 60 TXT "0"' in primary.records("standby"), True, "the zone with filler records"))
            secondary.start()
            secondary.wait_until_ready()
            validator = make_unbound(primary) if denial else None
            with supervise(*filter(None, [validator])):
                if validator:
                    validator.start()
                    validator.wait_until_ready()
                for number, step in enumerate(STEPS, 1):
                    for key, line in step:
                        primary.write(key, line)
                    wait_for_secondary(number)
                    assert_equal(secondary.records("standby"), primary.records("standby"), f"{denial}, step {number}")
                    compare_answers(primary, secondary, validator, f"{denial}, step {number}")
                    if denial:
                        verify(secondary)
            axfr_size, *steps = (int(count) for count in re.findall(r"Transfer completed: \d+ messages, (\d+) records", secondary.log()))
            assert len(steps) >= len(STEPS) and max(steps) < axfr_size / 2, f"records of the AXFR: {axfr_size}, of the IXFRs: {steps}"
            print(f"{denial or 'unsigned'}: records of the AXFR: {axfr_size}, of the IXFRs: {steps}")
            # The serial after a crash must be newer than all before it.
            primary.kill()
            primary.start()
            primary.wait_until_ready()
            wait_for_secondary(len(STEPS) + 1)
            assert_equal(secondary.records("standby"), primary.records("standby"), f"{denial}, after a crash")


if __name__ == "__main__":
    with ProcessPoolExecutor(3) as pool:
        list(pool.map(run_steps, ["", "nsec", "nsec3"]))
