"""A dual-stack service loses each address family in turn, and then the nameserver loses its own IPv6 connectivity.

usage: unshare --map-root-user --mount --net python3 dual_stack.py STEERDNS unsigned|nsec|nsec3
"""
import contextlib
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path

ZONE = "live.example.com"
IPV4, IPV6, CANARY = "192.0.2.21", "2001:db8::21", "2001:db8::53"
TIMEOUT_S = 90
# A service, an alias of it, and a name under a wildcard service.
NAMES = [f"{name}.{ZONE}" for name in ("play", "www", "a.wild")]

LOOKUP_C = """
#include <netdb.h>
#include <stdio.h>
int main(int argc, char **argv) {
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM}, *found;
    char text[64];
    int error = getaddrinfo(argv[argc - 1], NULL, &hints, &found);
    if (error) return puts(gai_strerror(error)), 0;
    for (; found; found = found->ai_next)
        if (!getnameinfo(found->ai_addr, found->ai_addrlen, text, sizeof text, NULL, 0, NI_NUMERICHOST)) puts(text);
}
"""


def run(*argv: str | Path) -> str:
    result = subprocess.run(argv, capture_output=True, text=True, check=False, timeout=TIMEOUT_S)
    assert result.returncode == 0, f"{argv}: {result.stdout}{result.stderr}"
    return result.stdout


def wait_until(description: str, is_done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not is_done():
        assert time.monotonic() < deadline, f"timed out: {description}"
        time.sleep(0.2)


def listen(address: str) -> socket.socket:
    """A node that accepts connections until it is shut down."""
    server = socket.create_server((address, 80), family=socket.AF_INET6 if ":" in address else socket.AF_INET)

    def accept() -> None:
        with server, contextlib.suppress(OSError):
            while True:
                server.accept()[0].close()

    threading.Thread(target=accept, daemon=True).start()
    return server


def write_configuration(home: Path, denial: str) -> None:
    (home / "zones").mkdir()
    (home / "steerdns.toml").write_text(
        f'listen = ["127.0.0.2:53"]\n[health]\ncanaries = ["[{CANARY}]:80"]\n[transfer]\nallow = ["127.0.0.0/8"]\n')
    (home / "zones/clusters.toml").write_text(
        '[check.edge]\nkind = "tcp"\nport = 80\nhold_down = "0s"\n'
        f'[cluster.fra]\nplace = "Frankfurt"\ncheck = "edge"\n'
        f'node.fra-1 = {{ addresses = ["{IPV4}", "{IPV6}"], probe = ["{IPV4}", "{IPV6}"] }}\n')
    (home / f"zones/{ZONE}.zone").write_text(
        "$TTL 1h\n@ SOA ns1.example.com. hostmaster.example.com. 1 1h 15m 2w 1h\n@ NS ns1.example.com.\nwww CNAME play\n")
    dnssec = "" if denial == "unsigned" else f'[dnssec]\nsign = true\nproof = "{denial}"\nparent = ["127.0.0.1:9"]\n'
    service = 'ttl = "5s"\ndetect_within = "30s"\nall_down = "servfail"\n'
    (home / f"zones/{ZONE}.toml").write_text(f'export = "health"\n[service.play]\n{service}[service."*.wild"]\n{service}{dnssec}')


def write_unbound_configuration(home: Path, dnskey: str | None) -> None:
    anchor = f' trust-anchor: "{dnskey}"\n' if dnskey else ""
    (home / "unbound.conf").write_text(
        f'server:\n username: ""\n chroot: ""\n directory: "{home}"\n pidfile: ""\n use-syslog: no\n interface: 127.0.0.1\n'
        f' do-ip6: no\n do-not-query-localhost: no\n val-log-level: 2\n aggressive-nsec: yes\n{anchor}'
        f'remote-control:\n control-enable: no\nstub-zone:\n name: "{ZONE}"\n stub-addr: 127.0.0.2\n')


def main(steerdns: str, denial: str, home: Path, cleanup: contextlib.ExitStack) -> None:
    def start(*argv: str | Path) -> None:
        process = cleanup.enter_context(subprocess.Popen(argv, stdout=log, stderr=log))
        cleanup.callback(process.kill)

    def resolves_to(*expected: str) -> bool:
        results = [set(run(home / libc, name).splitlines()) for libc in ("musl", "glibc") for name in NAMES]
        assert all(result and result <= {IPV4, IPV6} for result in results), f"a lookup failed: {results}"
        return all(result == set(expected) for result in results)

    def secondaries_get(*expected: str) -> bool:
        zone = run("dig", "@127.0.0.2", ZONE, "AXFR", "+onesoa", "+nocmd", "+nostats")
        if denial != "unsigned":
            (home / "transferred").write_text(zone)
            run("ldns-verify-zone", home / "transferred")
        return {address for address in (IPV4, IPV6) if address in zone} == set(expected)

    def status() -> str:
        return subprocess.run([steerdns, "status", "--format", "json", *config], capture_output=True, text=True, check=False).stdout

    log = cleanup.enter_context((home / "log").open("w"))
    config = ["--config", str(home / "steerdns.toml")]
    run("ip", "link", "set", "lo", "up")
    for address in (IPV4, IPV6, CANARY):
        run("ip", "address", "add", address, "dev", "lo", *(["nodad"] if ":" in address else []))
    (home / "resolv.conf").write_text("nameserver 127.0.0.1\n")
    run("mount", "--bind", home / "resolv.conf", "/etc/resolv.conf")
    (home / "lookup.c").write_text(LOOKUP_C)
    run("musl-gcc", "-static", "-o", home / "musl", home / "lookup.c")
    run("cc", "-o", home / "glibc", home / "lookup.c")
    nodes = {address: listen(address) for address in (IPV4, IPV6, CANARY)}

    write_configuration(home, denial)
    if denial != "unsigned":
        run(steerdns, "key", "generate", *config)
    start(steerdns, "serve", *config)
    wait_until("the nameserver is up", lambda: '"wrong"' in status())
    keys = "" if denial == "unsigned" else run(steerdns, "key", "ds", ZONE, *config)
    write_unbound_configuration(home, next((line for line in keys.splitlines() if " DNSKEY " in line), None))
    start("unbound", "-dc", home / "unbound.conf")
    wait_until("the resolver is up", lambda: len(run(home / "glibc", NAMES[0]).splitlines()) == 2)
    wait_until("both families resolve", lambda: resolves_to(IPV4, IPV6))

    # Browsers send this query, and Unbound reuses the SOA record of its negative answer.
    run("dig", "@127.0.0.1", NAMES[0], "HTTPS")
    nodes[IPV6].shutdown(socket.SHUT_RDWR)
    wait_until("only IPv4 resolves", lambda: resolves_to(IPV4))
    wait_until("secondaries get only IPv4", lambda: secondaries_get(IPV4))
    answer = run("dig", "@127.0.0.1", "+dnssec", NAMES[0], "AAAA")
    assert "status: NOERROR" in answer and (denial == "unsigned" or " ad;" in answer), answer
    assert all(int(line.split()[1]) <= 5 for line in answer.splitlines() if line and not line.startswith(";")), answer
    nodes[IPV6] = listen(IPV6)
    wait_until("IPv6 resolves again", lambda: resolves_to(IPV4, IPV6))

    nodes[IPV4].shutdown(socket.SHUT_RDWR)
    wait_until("A follows `all_down`", lambda: "SERVFAIL" in run("dig", "@127.0.0.2", NAMES[0], "A"))
    assert run("dig", "@127.0.0.2", "+short", NAMES[0], "AAAA").split() == [IPV6]
    nodes[IPV4] = listen(IPV4)
    wait_until("IPv4 is up again", lambda: run("dig", "@127.0.0.2", "+short", NAMES[0], "A").split() == [IPV4])

    run("nft", "add table ip6 uplink; add chain ip6 uplink input { type filter hook input priority 0; policy drop; }")
    wait_until("the nameserver suspects its own network", lambda: "VantageInDoubt" in status())
    assert run("dig", "@127.0.0.2", "+short", NAMES[0], "AAAA").split() == [IPV6], "IPv6-only clients get no address"


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        try:
            main(sys.argv[1], sys.argv[2], Path(directory), stack)
        except AssertionError:
            print((Path(directory) / "log").read_text(), file=sys.stderr)
            raise
