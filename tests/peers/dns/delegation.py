"""Runs `check --delegation` on a table of setups: the correct ones pass, and each error is named.

usage: unshare --map-root-user --net --pid --kill-child --mount-proc python3 delegation.py STEERDNS

This process listens at every address. It relays queries to one real steerdns, or answers them like a parent zone, a resolver or another
provider's nameserver. Documentation addresses stand for public ones.
"""
import os
import socket
import socketserver
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import dns.dnssec
import dns.message
import dns.query
import dns.rrset
import dns.zone
from dns.flags import AA, DO, RA
from dns.message import Message
from dns.rdatatype import CNAME, DNSKEY, DS, NS, RRSIG, A

STEERDNS = Path(sys.argv[1]).resolve()
ZONE = "live.example.com."
RESOLVER, PARENT, INTERNAL_PARENT = "192.0.2.2", "192.0.2.1", "10.0.0.1"
FIRST, SECOND, PRIVATE = "198.51.100.53", "203.0.113.53", "10.0.0.53"
NAMESERVERS = f"@ NS ns1\n@ NS ns2\nns1 A {FIRST}\nns2 A {SECOND}\n"
OUTSIDE = "@ NS a.example.com.\n@ NS b.example.com.\n"
SERVICES = "play A 192.0.2.11\n*.any A 192.0.2.11\nscaled A 192.0.2.191\nwatch CNAME cdn.example.net.\nsix AAAA 2001:db8::11\n"
RSA_KEY = dns.rdata.from_text("IN", "DNSKEY", "257 3 8 AwEAAa" + "A" * 342)
RSA_RECORDS = f"@ DNSKEY {RSA_KEY}\n@ RRSIG DNSKEY 8 3 60 20600101000000 20200101000000 {dns.dnssec.key_id(RSA_KEY)} @ AAAA\n"
FILES = {
    "steerdns.toml": f'listen = ["127.0.0.1:5300"]\n[health]\nresolvers = ["{RESOLVER}:53"]\n',
    "nodes.json": '[{"targets": ["192.0.2.130"]}]',
    "zones/clusters.toml": """
        check.up = { kind = "tcp", port = 8080 }
        cluster.own = { place = "Paris", node.a = { addresses = ["192.0.2.11"], probe = ["127.0.0.1"] } }
        cluster.six = { place = "Rome", node.a = { addresses = ["2001:db8::11"], probe = ["127.0.0.1"] } }
        cluster.scaled = { place = "Oslo", inventory = { file = "DIRECTORY/nodes.json", networks = ["192.0.2.128/26"], max = 4 } }
        cluster.cdn = { target = "cdn.example.net", check = "up" }
    """,
    f"zones/{ZONE}toml": """
        dnssec = { sign = true, keys = "two" }
        service.play = { check = "up", clusters = ["own"] }
        service."*.any" = { check = "up", clusters = ["own"] }
        service.six = { check = "up", clusters = ["six"] }
        service.scaled = { check = "up", clusters = ["scaled"] }
        service.watch = { check = "up", clusters = ["own", "cdn"], rule = [{ only = ["own", "cdn"] }] }
    """,
}
Server = Callable[[Message], Message]
# By address.
servers: dict[str, Server] = {}


def list_setups() -> list[tuple]:
    """Returns each setup's name, its arguments for `check`, and for each of its findings the severity and a part of the message."""
    ds = {key.flags: format_ds(key) for key in relay(dns.message.make_query(ZONE, DNSKEY)).answer[0]}
    ksk, zsk, rsa = ds[257], ds[256], format_ds(RSA_KEY)
    current = NAMESERVERS + SERVICES
    old = NAMESERVERS + "play A 192.0.2.77\n"
    private = NAMESERVERS.replace(SECOND, PRIVATE)
    hosts = f"a.example.com. A {FIRST}\nb.example.com. A {SECOND}\n"
    correct = [
        ("steerdns at both addresses", {}),
        ("a secondary with another serial, a CDN and an inventory's node", {"second": serve(current)}),
        ("a secondary that also offers recursion", {"second": serve(current, AA | RA)}),
        ("a parent that is a secondary", {"parent": serve(current)}),
        ("nameservers outside the zone", {"nameservers": OUTSIDE, "hosts": hosts}),
        ("a slow resolver", {"resolver_delay_s": 0.9}),
        ("a resolver that fails once", {"resolver_failures": 1}),
        ("the DS record of the key-signing key", {"ds": ksk}),
        ("further DS records", {"ds": ksk + zsk + rsa}),
        ("RSA keys", {"ds": rsa, "first": serve(current + RSA_RECORDS), "second": serve(current + RSA_RECORDS)}),
    ]
    foreign = f"answers for `{ZONE}` without any configured node"
    differs = f"note: {SECOND} does not answer as configured"
    empty = serve("@ NS dns.example.net.\n")
    cache = serve(current, RA)
    wrong = [
        ("an old address", {"second": serve(old)}, f"error: {SECOND} {foreign}"),
        ("an empty zone", {"second": empty}, f"error: {SECOND} {foreign}"),
        ("an old zone on the parent's server", {"parent": serve(old)}, f"error: {PARENT} {foreign}"),
        ("only empty zones", {"first": empty, "second": empty}, f"error: {FIRST} {foreign}", f"error: {SECOND} {foreign}"),
        ("nodes that are not deployed yet", {"first": serve(old), "second": serve(old)}, differs.replace(SECOND, FIRST), differs),
        ("a removed node", {"second": serve(current + "play A 192.0.2.12\n")}, differs),
        ("a missing service", {"second": serve(current.replace("play", "other"))}, differs),
        ("a node outside the inventory", {"second": serve(current.replace(".191", ".192"))}, differs),
        ("another CDN", {"second": serve(current.replace("cdn.", "old."))}, differs),
        ("other NS records", {"second": serve(current + "@ NS dns.example.net.\n")}, differs),
        ("another nameserver address", {"second": serve(current + "ns1 AAAA 2001:db8::53\n")}, differs),
        ("an alias", {"nameservers": OUTSIDE, "hosts": hosts.replace(f"A {SECOND}", f"CNAME vm\nvm A {SECOND}")}, "error: is an alias"),
        ("a shared address", {"nameservers": NAMESERVERS.replace(SECOND, FIRST)}, f"note: share the address {FIRST}"),
        ("a single nameserver", {"nameservers": f"@ NS ns1\nns1 A {FIRST}\n"}, "note: only one nameserver"),
        ("a private address", {"nameservers": private}, "note: has a private address"),
        ("an internal parent", {"nameservers": private, "parent_address": INTERNAL_PARENT}, "note: internal view"),
        ("the DS record of the zone-signing key", {"ds": zsk}, f"error: {FIRST} (replace", f"error: {SECOND} (replace"),
        ("the old provider's DS record", {"ds": rsa, "second": serve(current + RSA_RECORDS)}, f"error: {FIRST} (other nameservers depend"),
        ("different keys", {"ds": ksk + rsa, "second": serve(current + RSA_RECORDS)}, "note: different DNSKEY records"),
        ("a resolver on a nameserver", {"second": cache}, f"error: {SECOND} failed"),
        ("an intercepted port 53", {"parent": cache, "first": cache, "second": cache}, "error: intercepts"),
    ]
    return correct + wrong


def format_ds(key: dns.rdata.Rdata) -> str:
    return f"@ DS {dns.dnssec.make_ds(ZONE, key, 'SHA256')}\n"


def format_zone(records: str) -> str:
    return f"$ORIGIN {ZONE}\n$TTL 1h\n@ SOA ns1 hostmaster 1 1h 15m 2w 5m\n{records}"


def parse_records(records: str) -> list[dns.rrset.RRset]:
    zone = dns.zone.from_text(f"$ORIGIN {ZONE}\n$TTL 1h\n{records}", ".", relativize=False, check_origin=False)
    return [dns.rrset.from_rdata_list(name, rdatas.ttl, rdatas) for name, rdatas in zone.iterate_rdatasets()]


def relay(query: Message) -> Message:
    return dns.query.tcp(query, "127.0.0.1", port=5300, timeout=60)


def serve(records: str, flags: int = AA, delay_s: float = 0) -> Server:
    """Returns a server that answers from these records."""
    rrsets = [dns.rrset.from_text(ZONE, 60, "IN", "SOA", "ns. hostmaster. 7 1 1 1 1"), *parse_records(records)]

    def find(name: dns.name.Name, types: list[int]) -> list[dns.rrset.RRset]:
        found = [rrset for rrset in rrsets if rrset.name == name and rrset.rdtype in types]
        return found + (find(found[0][0].target, types) if found and found[0].rdtype == CNAME else [])

    def respond(query: Message) -> Message:
        time.sleep(delay_s)
        (question,) = query.question
        response = dns.message.make_response(query)
        response.flags |= flags
        response.answer = find(question.name, [question.rdtype, CNAME] + [RRSIG] * bool(query.ednsflags & DO))
        return response

    return respond


def fail_first(count: int, server: Server) -> Server:
    """Returns a server that responds with SERVFAIL to the first `count` queries for each name and type."""
    seen: Counter[str] = Counter()

    def respond(query: Message) -> Message:
        seen[str(query.question)] += 1
        if seen[str(query.question)] > count:
            return server(query)
        response = dns.message.make_response(query)
        response.set_rcode(dns.rcode.SERVFAIL)
        return response

    return respond


def delegate(records: str) -> Server:
    """Returns a parent zone's server with these NS, glue and DS records."""

    def respond(query: Message) -> Message:
        if query.question[0].rdtype == DS:
            return serve(records)(query)
        response = dns.message.make_response(query)
        response.authority = [rrset for rrset in parse_records(records) if rrset.rdtype == NS]
        response.additional = [rrset for rrset in parse_records(records) if rrset.rdtype == A]
        return response

    return respond


class UdpHandler(socketserver.DatagramRequestHandler):
    def handle(self) -> None:
        self.wfile.write(servers[self.server.server_address[0]](dns.message.from_wire(self.packet)).to_wire())


class TcpHandler(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        query, _ = dns.query.receive_tcp(self.request)
        dns.query.send_tcp(self.request, servers[self.server.server_address[0]](query))


def run_steerdns(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([STEERDNS, *arguments, "--config", "steerdns.toml"], capture_output=True, text=True, check=False)


def check(
    nameservers: str = NAMESERVERS, ds: str = "", hosts: str = "", first: Server = relay, second: Server = relay,
    parent: Server | None = None, parent_address: str = PARENT, resolver_delay_s: float = 0, resolver_failures: int = 0,
) -> tuple[int, list[str]]:
    """Publishes a setup, and returns the check's exit status and the lines that `--delegation` adds."""
    Path(f"zones/{ZONE}zone").write_text(format_zone(nameservers))
    run_steerdns("reload").check_returncode()
    servers.update({FIRST: first, SECOND: second, PRIVATE: relay, parent_address: parent or delegate(nameservers + ds)})
    resolver = serve(f"example.com. NS ns.example.com.\nns.example.com. A {parent_address}\n{hosts}", RA, resolver_delay_s)
    servers[RESOLVER] = fail_first(resolver_failures, resolver)
    offline = run_steerdns("check", "--format", "short").stdout
    result = run_steerdns("check", "--format", "short", "--delegation")
    return result.returncode, [line for line in result.stdout.splitlines() if line not in offline]


def start_servers() -> None:
    assert os.getpid() == 1, "run this script in its own namespaces"
    subprocess.run("ip link set lo up && ip route add local default dev lo", shell=True, check=True)
    servers[RESOLVER] = serve("", RA)
    for address in RESOLVER, PARENT, INTERNAL_PARENT, FIRST, SECOND, PRIVATE:
        subprocess.run(["ip", "address", "add", address, "dev", "lo"], check=True)
        for server in socketserver.ThreadingUDPServer((address, 53), UdpHandler), socketserver.ThreadingTCPServer((address, 53), TcpHandler):
            threading.Thread(target=server.serve_forever, daemon=True).start()
    Path("zones").mkdir()
    for path, text in {**FILES, f"zones/{ZONE}zone": format_zone(NAMESERVERS)}.items():
        Path(path).write_text(text.replace("DIRECTORY", os.getcwd()))
    steerdns = subprocess.Popen([STEERDNS, "serve", "--config", "steerdns.toml"])
    deadline = time.monotonic() + 120
    while run_steerdns("nodes").stdout.count(" up ") < 3:
        assert steerdns.poll() is None and time.monotonic() < deadline, "the nodes did not come up"
        time.sleep(0.2)


def is_named(finding: str, line: str) -> bool:
    severity, text = finding.split(" ", 1)
    return severity in line and text in line


def main() -> None:
    start_servers()
    misjudged = []
    for name, setup, *findings in list_setups():
        status, lines = check(**setup)
        expected_status = int(any(finding.startswith("error:") for finding in findings))
        if status != expected_status or len(lines) != len(findings) or not all(map(is_named, findings, lines)):
            misjudged.append(f"{name}: exit status {status}, {lines}")
    assert not misjudged, "\n".join(misjudged)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory, socket.create_server(("", 8080), backlog=4096):
        os.chdir(directory)
        main()
