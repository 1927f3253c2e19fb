"""steerdns and BIND with the same dynamic zone, and the messages that the scenarios send them."""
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
# Networks of viewers.
SINGAPORE, GERMANY = "11.0.1.0", "11.16.1.0"
# Longer than anything takes on a busy machine.
PATIENCE_S = 60
# What a server that is dead, or starting, does to a client.
UNANSWERED = (OSError, EOFError, dns.exception.DNSException)

_claims: list[socket.socket] = []


def free_port() -> int:
    """A port that is free, and reserved until this process ends as in tests/support/ports.rs."""
    while True:
        port, claim = random.SystemRandom().randrange(10_000, 32_000), socket.socket(socket.AF_UNIX)
        with contextlib.suppress(OSError), socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
            claim.bind(f"\0steerdns-test-port-{port}")
            tcp.bind(("127.0.0.1", port))
            udp.bind(("127.0.0.1", port))
            _claims.append(claim)
            return port


def same(got: object, wanted: object, what: object) -> None:
    """Fails unless both are equal, and shows of two sets only how they differ."""
    if isinstance(got, set) and isinstance(wanted, set):
        assert got == wanted, f"{what}: too much: {sorted(got - wanted)}, missing: {sorted(wanted - got)}"
    assert got == wanted, f"{what}: {got!r}, not {wanted!r}"


def until(check: Callable[[], object]) -> None:
    """Repeats a check until it raises nothing."""
    end = time.monotonic() + PATIENCE_S
    while time.monotonic() < end:
        with contextlib.suppress(AssertionError, *UNANSWERED):
            check()
            return
        time.sleep(0.05)
    check()


def run(*words: str | Path, given: str = "", variables: dict[str, str] | None = None) -> str:
    """The output of a command that must succeed."""
    done = subprocess.run(words, input=given, env=os.environ | (variables or {}), capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{words}: exit status {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout


def update(key: str) -> dns.update.UpdateMessage:
    return dns.update.UpdateMessage(ZONE, keyring=KEYS[key])


def question(name: str, rtype: str, viewer: str = "") -> dns.message.Message:
    """A query for a name of the zone, with the client subnet of a viewer."""
    options: list[dns.edns.Option] = [dns.edns.ECSOption(viewer, 24)] if viewer else []
    return dns.message.make_query(dns.name.from_text(name, dns.name.from_text(ZONE)), rtype, use_edns=0, options=options)


class Server:
    """A program with a directory of its own, which listens at an address."""

    def __init__(self, directory: Path, address: str = "127.0.0.1") -> None:
        directory.mkdir()
        self.directory, self.address, self.port = directory, address, free_port()
        self.words: Sequence[str | Path] = []
        self.process: subprocess.Popen[bytes] | None = None

    def __repr__(self) -> str:
        return self.directory.name

    def start(self, variables: dict[str, str] | None = None) -> None:
        with (self.directory / "log").open("a") as log:
            self.process = subprocess.Popen(self.words, stdout=log, stderr=log, cwd=self.directory, env=os.environ | (variables or {}))

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def log(self) -> str:
        return (self.directory / "log").read_text() if self.process else ""

    def until_answering(self) -> None:
        until(lambda: same(len(self.ask("@", "SOA").answer), 1, f"the SOA of {self}"))

    def exchange(self, message: dns.message.Message) -> dns.message.Message:
        return dns.query.tcp(message, self.address, PATIENCE_S, self.port)

    def send(self, message: dns.message.Message) -> str:
        """Sends a message, and returns the RCODE."""
        return dns.rcode.to_text(self.exchange(message).rcode())

    def write(self, key: str, *lines: str) -> None:
        """Sends one UPDATE that must succeed: `NAME TYPE DATA` replaces an RRset, `NAME TYPE` deletes it."""
        message = update(key)
        for name, rtype, *data in (line.split(maxsplit=2) for line in lines):
            if data:
                message.replace(name, 60, rtype, *data[0].split(", "))
            else:
                message.delete(name, rtype)
        same(self.send(message), "NOERROR", f"{lines} at {self}")

    def ask(self, name: str, rtype: str, key: str = "", viewer: str = "") -> dns.message.Message:
        query = question(name, rtype, viewer)
        if key:
            query.use_tsig(KEYS[key])
        return self.exchange(query)

    def data(self, name: str, rtype: str, key: str = "", viewer: str = "") -> set[str]:
        """The RDATA in the answer to a query."""
        return {rdata.to_text() for rrset in self.ask(name, rtype, key, viewer).answer for rdata in rrset}

    def transfer(self, key: str) -> list[str]:
        """The records of an AXFR, as lines of a master file."""
        messages = dns.query.xfr(self.address, ZONE, port=self.port, keyring={KEYS[key].name: KEYS[key]}, keyname=KEYS[key].name,
                                 relativize=False, lifetime=PATIENCE_S)
        return [f"{rrset.name.canonicalize()} {rrset.ttl} {dns.rdatatype.to_text(rrset.rdtype)} {rdata}"
                for message in messages for rrset in message.answer for rdata in rrset]

    def records(self, key: str) -> set[str]:
        """What a key transfers, without the SOA: serials differ between servers."""
        return set(self.transfer(key)[1:-1])


class Steerdns(Server):
    """steerdns, whose clusters `sin` and `fra` write addresses of `network`, probed at the port `probed`."""

    def __init__(self, directory: Path, address: str = "127.0.0.1", probed: int = 0, network: str = "127.0.0.0/8",
                 of_server: str = "", of_zone: str = "") -> None:
        super().__init__(directory, address)
        self.program, self.config = Path(os.environ["STEERDNS"]).resolve(), directory / "steerdns.toml"
        self.words = [self.program, "serve", "--config", self.config]
        self.config.write_text(f'listen = ["{address}:{self.port}"]\n[geoip]\ngeofeeds = ["viewers.csv"]\n{of_server}'
                               + "".join(f'[key.{name}]\nsecret = "{SECRET}"\n' for name in KEYS))
        (directory / "viewers.csv").write_text(f"{SINGAPORE}/24,SG,,,\n{GERMANY}/24,DE,,,\n")
        zones = directory / "zones"
        zones.mkdir()
        (zones / "clusters.toml").write_text(
            f'[check.ingress]\nkind = "tcp"\nport = {probed or free_port()}\ninterval = "200ms"\nhold_down = "0s"\n'
            "[cluster.sin]\nplace = [1.35, 103.82]\n[cluster.fra]\nplace = [50.11, 8.68]\n")
        (zones / f"{ZONE}zone").write_text(SOA_AND_NS)
        (zones / f"{ZONE}toml").write_text(
            f'[dynamic]\nkeys = ["ci"]\nnetworks = ["{network}", "::1/128"]\nfrom = {{ sin = "sin", fra = "fra" }}\n'
            f'service = {{ check = "ingress" }}\n{of_zone}')

    def command(self, *words: str, given: str = "") -> str:
        return run(self.program, *words, "--config", self.config, given=given)


class Bind(Server):
    """BIND as the zone's primary, which all keys may change, or as a secondary of `primary`."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.words = ["/usr/sbin/named", "-g", "-n", "1", "-c", directory / "conf"]
        (directory / "zone").write_text(SOA_AND_NS)
        self._configure('type primary; file "zone"; allow-update { key ci; key sin; key fra; };')

    def follow(self, primary: Server) -> None:
        self._configure(f'type secondary; file "copy"; primaries {{ {primary.address} port {primary.port} key standby; }};')

    def _configure(self, zone: str) -> None:
        (self.directory / "conf").write_text(
            f'options {{ directory "{self.directory}"; listen-on port {self.port} {{ 127.0.0.1; }}; listen-on-v6 {{ none; }};\n'
            "pid-file none; session-keyfile none; recursion no; notify no; dnssec-validation no; allow-transfer { any; };\n"
            "check-names primary ignore; check-names secondary ignore; check-integrity no; check-mx ignore; };\ncontrols { };\n"
            + "".join(f'key {name} {{ algorithm hmac-sha256; secret "{SECRET}"; }};\n' for name in KEYS)
            + f'zone "{ZONE}" {{ {zone} }};\n')


class Ingress:
    """An address of a cluster, which accepts probes until it is closed."""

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
def scratch() -> Iterator[Path]:
    with tempfile.TemporaryDirectory() as directory:
        yield Path(directory)


@contextlib.contextmanager
def watched(*servers: Server) -> Iterator[None]:
    """Kills the servers at the end. Shows the end of their logs after a failure, and fails if one has panicked."""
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
def side_by_side(probed: int = 0) -> Iterator[tuple[Steerdns, Bind]]:
    """Both servers, answering for the empty zone."""
    with scratch() as directory:
        both = Steerdns(directory / "steerdns", probed=probed), Bind(directory / "bind")
        with watched(*both):
            for server in both:
                server.start()
            for server in both:
                server.until_answering()
            yield both
