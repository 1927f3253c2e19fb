#!/usr/bin/env python3
"""What changes of a dynamic zone cost, in steerdns and in BIND: `benches/dynamic.py target/release/steerdns`.

A cluster's key fills the zone as external-dns does, with an address and a TXT record for each name. Each change replaces both records of
a name. dnsperf sends the changes and the queries, and the secondary is BIND. All share this machine's cores, so compare within one run.
"""
import argparse
import contextlib
import itertools
import random
import re
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from loopback import accept_probes, free_ports

ZONE = "k8s.example.com"
SOA_AND_NS = "$TTL 1h\n@ SOA ns1.example.com. hostmaster.example.com. 1 1h 15m 2d 5m\n@ NS ns1.example.com.\n"
SECRET = "MTIzNDU2Nzg5MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTI="
ADDRESSES = [f"127.0.0.{host}" for host in range(11, 15)]
FEW, OFFERED = 1000, 200
# The names in each UPDATE that fills the zone.
BATCH = 25
PATIENCE_S = 120


def steerdns(program: str, directory: Path, port: int, secondary: int | None, probed: int) -> list[str]:
    """Writes the files of steerdns, and returns its command."""
    zones = directory / "zones"
    zones.mkdir(parents=True)
    (zones / "clusters.toml").write_text(f'[check.ingress]\nkind = "tcp"\nport = {probed}\n[cluster.sin]\nplace = [1.35, 103.82]\n')
    (zones / f"{ZONE}.zone").write_text(SOA_AND_NS)
    transfer = f'[transfer]\nallow = ["127.0.0.1"]\nnotify = ["127.0.0.1:{secondary}"]\n' if secondary else ""
    (zones / f"{ZONE}.toml").write_text(
        f'[dynamic]\nnetworks = ["127.0.0.0/8"]\nfrom.sin = "sin"\nservice.check = "ingress"\nmax_records = 1000000\n{transfer}')
    (directory / "steerdns.toml").write_text(f'listen = ["127.0.0.1:{port}"]\n[key.sin]\nsecret = "{SECRET}"\n')
    return [program, "serve", "--config", str(directory / "steerdns.toml")]


def bind(directory: Path, port: int, zone: str) -> list[str]:
    """Writes the files of BIND with these statements for the zone, and returns its command. It sends NOTIFY as often as steerdns."""
    directory.mkdir()
    (directory / "zone").write_text(SOA_AND_NS)
    (directory / "conf").write_text(
        f'options {{ directory "{directory}"; listen-on port {port} {{ 127.0.0.1; }}; listen-on-v6 {{ none; }}; pid-file none;\n'
        "session-keyfile none; recursion no; dnssec-validation no; notify explicit; notify-delay 1; allow-transfer { any; }; };\n"
        f'controls {{ }};\nkey sin {{ algorithm hmac-sha256; secret "{SECRET}"; }};\nzone "{ZONE}" {{ {zone} }};\n')
    return ["named", "-g", "-c", str(directory / "conf")]


def until_answered(port: int, name: str, rtype: str, text: str) -> None:
    end = time.monotonic() + PATIENCE_S
    words = ["dig", "+short", "+tries=1", "+time=1", "@127.0.0.1", "-p", str(port), name, rtype]
    while text not in subprocess.run(words, capture_output=True, text=True, check=False).stdout:
        if time.monotonic() > end:
            sys.exit(f"{name} {rtype} never had `{text}` at port {port}")
        time.sleep(0.1)


def rate(dnsperf: subprocess.Popen[str]) -> tuple[int, float]:
    """Waits for dnsperf. Returns how many of its messages got NOERROR, and how many a second."""
    report = dnsperf.communicate()[0]
    taken, seconds = re.search(r"NOERROR (\d+)", report), re.search(r"Run time \(s\): +([\d.]+)", report)
    if not taken or not seconds:
        sys.exit(f"no message got NOERROR:\n{report}")
    return int(taken[1]), int(taken[1]) / float(seconds[1])


class Primary:
    """A running primary, and the load that it gets."""

    def __init__(self, directory: Path, pid: int, port: int, secondary: int | None, seconds: float) -> None:
        self.directory, self.pid, self.port, self.secondary, self.seconds = directory, pid, port, secondary, seconds
        self.names, self.serials = 0, itertools.count()

    def dnsperf(self, file: str, lines: list[str], *words: str) -> subprocess.Popen[str]:
        (self.directory / file).write_text("".join(lines))
        return subprocess.Popen(["dnsperf", "-s", "127.0.0.1", "-p", str(self.port), "-d", self.directory / file, *words],
                                stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def update(self, updates: list[str], *words: str) -> subprocess.Popen[str]:
        lines = [f"{ZONE}\n{update}send\n" for update in updates]
        return self.dnsperf("updates", lines, "-u", "-e", "-n", "1", "-y", f"hmac-sha256:sin:{SECRET}", *words)

    def records(self, name: int) -> str:
        return f"add app-{name} 60 A {random.choice(ADDRESSES)}\nadd a-app-{name} 60 TXT owner=sin,{next(self.serials)}\n"

    def changes(self, count: float, *words: str) -> subprocess.Popen[str]:
        names = random.choices(range(self.names), k=int(count))
        return self.update([f"delete app-{name} A\ndelete a-app-{name} TXT\n{self.records(name)}" for name in names], *words)

    def fill(self, records: int) -> None:
        names = range(self.names, records // 2)
        updates = ["".join(map(self.records, names[first:first + BATCH])) for first in range(0, len(names), BATCH)]
        if rate(self.update(updates, "-m", "tcp", "-q", "8", "-t", str(PATIENCE_S)))[0] != len(updates):
            sys.exit("an UPDATE that fills the zone failed")
        self.names = records // 2
        self.until_followed()

    def until_followed(self) -> None:
        mark = f"mark-{next(self.serials)}"
        rate(self.update([f"delete mark TXT\nadd mark 60 TXT {mark}\n"]))
        until_answered(self.secondary or self.port, f"mark.{ZONE}", "TXT", mark)

    def processor_s(self) -> float:
        # Linux's clock of another process, as clock_getcpuclockid(3) gives it: /proc counts only hundredths of a second.
        return time.clock_gettime(~self.pid << 3 | 2)

    def resident_mb(self) -> float:
        return int(Path(f"/proc/{self.pid}/status").read_text().split("VmRSS:")[1].split()[0]) / 1024

    def steady(self) -> tuple[float, float]:
        """The changes a second that it takes of those offered, and its processor time for each in milliseconds."""
        before = self.processor_s()
        taken, each_second = rate(self.changes(OFFERED * self.seconds, "-Q", str(OFFERED)))
        return each_second, (self.processor_s() - before) * 1000 / taken

    def most(self) -> float:
        return rate(self.changes(30_000 * self.seconds, "-q", "64", "-l", str(self.seconds)))[1]

    def answers(self) -> tuple[float, float, float]:
        """The answers a second without changes and with them, in turns, and the changes a second that it took meanwhile."""
        questions, seconds = [f"app-{name}.{ZONE} A\n" for name in random.sample(range(self.names), self.names)], self.seconds / 2
        turns = []
        for _ in range(3):
            alone = rate(self.dnsperf("questions", questions, "-l", str(seconds)))[1]
            changing = self.changes(OFFERED * seconds, "-Q", str(OFFERED))
            turns.append((alone, rate(self.dnsperf("questions", questions, "-l", str(seconds)))[1], rate(changing)[1]))
        alone, beside, changes = map(statistics.median, zip(*turns, strict=True))
        return alone, beside, changes


@contextlib.contextmanager
def running(words: list[str], port: int) -> Iterator[int]:
    """Runs a server, and gives its process id once it answers."""
    with subprocess.Popen(words, stderr=subprocess.DEVNULL) as server:
        try:
            until_answered(port, ZONE, "SOA", "hostmaster")
            yield server.pid
        finally:
            server.kill()


def measure(what: str, primary: Primary, records: int) -> None:
    costs_ms = []
    for count in FEW, records:
        primary.fill(count)
        each_second, cost_ms = primary.steady()
        costs_ms.append(cost_ms)
        print(f"{what}, {count:,} records: takes {each_second:.0f} of {OFFERED} changes a second, at {cost_ms:.2f} ms of processor time "
              f"each ({cost_ms / costs_ms[0]:.2f} times that at {FEW:,}), in {primary.resident_mb():.0f} MiB", flush=True)
    if not primary.secondary:
        alone, beside, changes = primary.answers()
        print(f"{what}: {alone:,.0f} answers a second, and {beside:,.0f} beside {changes:.0f} changes ({beside / alone:.2f} times as many)")
        print(f"{what}: takes at most {primary.most():,.0f} changes a second", flush=True)
    primary.until_followed()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("--records", type=int, default=100_000, help=f"more than {FEW}")
    parser.add_argument("--seconds", type=float, default=3, help="of each measurement")
    options = parser.parse_args()
    [probed] = free_ports(1)
    for address in ADDRESSES:
        threading.Thread(target=accept_probes, args=[socket.create_server((address, probed))], daemon=True).start()
    for has_secondary, name in itertools.product((False, True), ("steerdns", "BIND")):
        port, other = free_ports(2)
        secondary = other if has_secondary else None
        with tempfile.TemporaryDirectory() as scratch, contextlib.ExitStack() as servers:
            directory = Path(scratch) / "primary"
            if name == "steerdns":
                words = steerdns(options.program, directory, port, secondary, probed)
            else:
                notify = f"also-notify {{ 127.0.0.1 port {secondary}; }};" if secondary else ""
                words = bind(directory, port, f'type primary; file "zone"; allow-update {{ key sin; }}; {notify}')
            pid = servers.enter_context(running(words, port))
            if secondary:
                zone = f'type secondary; file "copy"; primaries {{ 127.0.0.1 port {port}; }};'
                servers.enter_context(running(bind(Path(scratch) / "secondary", secondary, zone), secondary))
            measure(name + " with a secondary" * has_secondary, Primary(directory, pid, port, secondary, options.seconds), options.records)


if __name__ == "__main__":
    main()
