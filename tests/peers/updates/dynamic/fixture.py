"""Runs steerdns and BIND with the same dynamic zone, and builds the messages that the scenarios send them."""
import contextlib
import os
import random
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import dns.edns
import dns.exception
import dns.message
import dns.name
import dns.query
import dns.rcode
import dns.rdatatype
import dns.tsig
import dns.update

ZONE = "k8s.example.com."
SOA_AND_NS = "$TTL 1h\n@ SOA ns1.example.com. hostmaster.example.com. 1 1h 15m 2d 5m\n@ NS ns1.example.com.\n"
SECRET = "MTIzNDU2Nzg5MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTI="
# `ci` writes ordinary records, `sin` and `fra` are clusters, and secondaries transfer with `standby`.
KEYS = {name: dns.tsig.Key(name, SECRET) for name in ("ci", "sin", "fra", "standby")}
# Client networks.
SINGAPORE, GERMANY = "11.0.1.0", "11.16.1.0"
# Long enough for any operation on a busy machine.
TIMEOUT_S = 60
# The exceptions that a client sees while a server is down or starting.
CONNECTION_ERRORS = (OSError, EOFError, dns.exception.DNSException)

_port_reservations: list[socket.socket] = []


def free_port() -> int:
    """Returns a free port, reserved until this process exits, as in tests/support/ports.rs."""
    while True:
        port, reservation = random.SystemRandom().randrange(10_000, 32_000), socket.socket(socket.AF_UNIX)
        with contextlib.suppress(OSError), socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
            reservation.bind(f"\0steerdns-test-port-{port}")
            tcp.bind(("127.0.0.1", port))
            udp.bind(("127.0.0.1", port))
            _port_reservations.append(reservation)
            return port


def assert_equal(actual: object, expected: object, description: object) -> None:
    """Asserts equality. For two sets, the message shows only their difference."""
    if isinstance(actual, set) and isinstance(expected, set):
        assert actual == expected, f"{description}: unexpected: {sorted(actual - expected)}, missing: {sorted(expected - actual)}"
    assert actual == expected, f"{description}: expected {expected!r}, got {actual!r}"


def wait_until(check: Callable[[], object]) -> None:
    """Retries a check until it passes, or raises its error after the timeout."""
    deadline = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        with contextlib.suppress(AssertionError, *CONNECTION_ERRORS):
            check()
            return
        time.sleep(0.05)
    check()


def run(*argv: str | Path, stdin: str = "", extra_env: dict[str, str] | None = None) -> str:
    """Runs a command that must succeed, and returns its output."""
    result = subprocess.run(argv, input=stdin, env=os.environ | (extra_env or {}), capture_output=True, text=True, check=False)
    assert result.returncode == 0, f"{argv}: exit status {result.returncode}\n{result.stdout}{result.stderr}"
    return result.stdout


def new_update(key: str) -> dns.update.UpdateMessage:
    return dns.update.UpdateMessage(ZONE, keyring=KEYS[key])


def new_query(name: str, rtype: str, viewer: str = "") -> dns.message.Message:
    """Builds a query for a name in the zone, with `viewer` as the client subnet if given."""
    options: list[dns.edns.Option] = [dns.edns.ECSOption(viewer, 24)] if viewer else []
    return dns.message.make_query(dns.name.from_text(name, dns.name.from_text(ZONE)), rtype, use_edns=0, options=options)


class Server:
    """A server process with its own directory and listen address."""

    def __init__(self, directory: Path, address: str = "127.0.0.1") -> None:
        directory.mkdir()
        self.directory, self.address, self.port = directory, address, free_port()
        self.argv: Sequence[str | Path] = []
        self.process: subprocess.Popen[bytes] | None = None

    def __repr__(self) -> str:
        return self.directory.name

    def start(self, extra_env: dict[str, str] | None = None) -> None:
        with (self.directory / "log").open("a") as log:
            self.process = subprocess.Popen(self.argv, stdout=log, stderr=log, cwd=self.directory, env=os.environ | (extra_env or {}))

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def log(self) -> str:
        return (self.directory / "log").read_text() if self.process else ""

    def wait_until_ready(self) -> None:
        wait_until(lambda: assert_equal(len(self.query("@", "SOA").answer), 1, f"the SOA of {self}"))

    def exchange(self, message: dns.message.Message) -> dns.message.Message:
        return dns.query.tcp(message, self.address, TIMEOUT_S, self.port)

    def send(self, message: dns.message.Message) -> str:
        """Sends a message, and returns the RCODE."""
        return dns.rcode.to_text(self.exchange(message).rcode())

    def write(self, key: str, *lines: str) -> None:
        """Sends one UPDATE that must succeed: `NAME TYPE DATA` replaces an RRset, `NAME TYPE` deletes it."""
        message = new_update(key)
        for name, rtype, *data in (line.split(maxsplit=2) for line in lines):
            if data:
                message.replace(name, 60, rtype, *data[0].split(", "))
            else:
                message.delete(name, rtype)
        assert_equal(self.send(message), "NOERROR", f"{lines} at {self}")

    def query(self, name: str, rtype: str, key: str = "", viewer: str = "") -> dns.message.Message:
        query = new_query(name, rtype, viewer)
        if key:
            query.use_tsig(KEYS[key])
        return self.exchange(query)

    def query_rdata(self, name: str, rtype: str, key: str = "", viewer: str = "") -> set[str]:
        """Sends a query, and returns the RDATA of the answer section."""
        return {rdata.to_text() for rrset in self.query(name, rtype, key, viewer).answer for rdata in rrset}

    def transfer(self, key: str) -> list[str]:
        """Returns the records of an AXFR as zone file lines."""
        messages = dns.query.xfr(self.address, ZONE, port=self.port, keyring={KEYS[key].name: KEYS[key]}, keyname=KEYS[key].name,
                                 relativize=False, lifetime=TIMEOUT_S)
        return [f"{rrset.name.canonicalize()} {rrset.ttl} {dns.rdatatype.to_text(rrset.rdtype)} {rdata}"
                for message in messages for rrset in message.answer for rdata in rrset]

    def records(self, key: str) -> set[str]:
        """Returns the records that `key` can transfer, without the SOA because serials differ between servers."""
        return set(self.transfer(key)[1:-1])


class Steerdns(Server):
    """A steerdns server whose clusters `sin` and `fra` may register addresses in `network`, probed on `probe_port`."""

    def __init__(self, directory: Path, address: str = "127.0.0.1", probe_port: int = 0, network: str = "127.0.0.0/8",
                 server_toml: str = "", zone_toml: str = "") -> None:
        super().__init__(directory, address)
        self.program, self.config = Path(os.environ["STEERDNS"]).resolve(), directory / "steerdns.toml"
        self.argv = [self.program, "serve", "--config", self.config]
        self.config.write_text(f'listen = ["{address}:{self.port}"]\n[geoip]\ngeofeeds = ["viewers.csv"]\n{server_toml}'
                               + "".join(f'[key.{name}]\nsecret = "{SECRET}"\n' for name in KEYS))
        (directory / "viewers.csv").write_text(f"{SINGAPORE}/24,SG,,,\n{GERMANY}/24,DE,,,\n")
        zones = directory / "zones"
        zones.mkdir()
        (zones / "clusters.toml").write_text(
            f'[check.ingress]\nkind = "tcp"\nport = {probe_port or free_port()}\ninterval = "200ms"\nhold_down = "0s"\n'
            "[cluster.sin]\nplace = [1.35, 103.82]\n[cluster.fra]\nplace = [50.11, 8.68]\n")
        (zones / f"{ZONE}zone").write_text(SOA_AND_NS)
        (zones / f"{ZONE}toml").write_text(
            f'[dynamic]\nkeys = ["ci"]\nnetworks = ["{network}", "::1/128"]\nfrom = {{ sin = "sin", fra = "fra" }}\n'
            f'service = {{ check = "ingress" }}\n{zone_toml}')

    def command(self, *argv: str, stdin: str = "") -> str:
        return run(self.program, *argv, "--config", self.config, stdin=stdin)


class Bind(Server):
    """BIND as the zone's primary, which accepts updates from `ci`, `sin` and `fra`, or as a secondary after `follow`."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.argv = ["/usr/sbin/named", "-g", "-n", "1", "-c", directory / "conf"]
        (directory / "zone").write_text(SOA_AND_NS)
        self._configure('type primary; file "zone"; allow-update { key ci; key sin; key fra; };')

    def follow(self, primary: Server) -> None:
        self._configure(f'type secondary; file "copy"; primaries {{ {primary.address} port {primary.port} key standby; }};')

    def exchange(self, message: dns.message.Message) -> dns.message.Message:
        """Accepts the unsigned FORMERR that BIND sends if it cannot parse a request as far as the TSIG. Recent dnspython rejects it."""
        with socket.create_connection((self.address, self.port), TIMEOUT_S) as connection, connection.makefile("rb") as stream:
            request = message.to_wire()
            connection.sendall(len(request).to_bytes(2, "big") + request)
            wire = stream.read(int.from_bytes(stream.read(2), "big"))
        header = dns.message.from_wire(wire, question_only=True)
        if header.rcode() == dns.rcode.FORMERR:
            return header
        return dns.message.from_wire(wire, keyring=message.keyring, request_mac=message.mac)

    def _configure(self, zone: str) -> None:
        (self.directory / "conf").write_text(
            f'options {{ directory "{self.directory}"; listen-on port {self.port} {{ 127.0.0.1; }}; listen-on-v6 {{ none; }};\n'
            "pid-file none; session-keyfile none; recursion no; notify no; dnssec-validation no; allow-transfer { any; };\n"
            "check-names primary ignore; check-names secondary ignore; check-integrity no; check-mx ignore; };\ncontrols { };\n"
            + "".join(f'key {name} {{ algorithm hmac-sha256; secret "{SECRET}"; }};\n' for name in KEYS)
            + f'zone "{ZONE}" {{ {zone} }};\n')


class Ingress:
    """A cluster endpoint that accepts probes until it is closed."""

    def __init__(self, address: str, port: int) -> None:
        self.listener = socket.create_server((address, port))
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                self.listener.accept()[0].close()

    def close(self) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()


@contextlib.contextmanager
def temp_dir() -> Iterator[Path]:
    with tempfile.TemporaryDirectory() as directory:
        yield Path(directory)


@contextlib.contextmanager
def supervise(*servers: Server) -> Iterator[None]:
    """Kills the servers on exit. Prints the tail of their logs after a failure, and fails if a server panicked."""
    try:
        yield
        for server in servers:
            assert "panicked" not in server.log(), f"{server} has panicked"
    except BaseException:
        for server in servers:
            print(f"== {server}", *server.log().splitlines()[-15:], sep="\n", file=sys.stderr)
        raise
    finally:
        for server in servers:
            server.kill()


@contextlib.contextmanager
def start_both(probe_port: int = 0) -> Iterator[tuple[Steerdns, Bind]]:
    """Starts steerdns and BIND, both serving the empty zone."""
    with temp_dir() as directory:
        both = Steerdns(directory / "steerdns", probe_port=probe_port), Bind(directory / "bind")
        with supervise(*both):
            for server in both:
                server.start()
            for server in both:
                server.wait_until_ready()
            yield both
