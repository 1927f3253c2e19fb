#!/usr/bin/env python3
"""Measures a fleet in a large outage: `benches/outage.py target/release/steerdns`.

Two servers of a fleet run on loopback, with 10,000 dead nodes and 64 receivers of alerts. From before the first alert until after the last,
an operator drains a cluster at one server and clears that again. Each time counts from the start of the command to the other's new answer.
The script fails if any of these times exceeds the 2 seconds that docs/fleet.md states.

Once the notifications have ended, the outage continues without commands. The script prints each server's share of one core in both phases,
without the threads that probe, and its CPU time for one `/status` request. It also prints the part that the publisher thread uses, which
processes every probe result. With `--failing`, some receivers stay down, so their notifications stay queued.
"""
import argparse
import contextlib
import http.client
import http.server
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from loopback import accept_probes, free_ports

CLUSTERS, NODES, RECEIVERS = 100, 100, 64
PATIENCE_S = 60
MAX_PROPAGATION_S = 2
STATUS_REQUESTS = 10
# Notifications have ended when none was accepted for this long. It exceeds the delay between two servers' turns.
QUIET_S = 8
QUESTION = struct.pack("!6H", 1, 0, 1, 0, 0, 0) + b"\x04play\x04live\x07example\x03com\0" + struct.pack("!HH", 1, 1)
# The last octets of the addresses of the two clusters that are up.
FIRST, SECOND = 1, 2


class Receiver(http.server.BaseHTTPRequestHandler):
    """Accepts every notification, except for the first `failing` receivers."""

    taken: int = 0
    failing: int = 0

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        is_failing = int(self.path.removeprefix("/")) < Receiver.failing
        Receiver.taken += not is_failing
        self.send_response(503 if is_failing else 204)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


def write_files(directory: Path, dns: int, own: int, other: int, up: int, dead: int, hook: int) -> Path:
    """Writes the files of one server, and returns its steerdns.toml."""
    def node(name: str, address: str, port: int) -> str:
        return f'node.{name} = {{ addresses = ["{address}"], probe = ["127.0.0.1:{port}"] }}\n'

    clusters = '[check.edge]\nkind = "tcp"\nport = 80\n[policy.all]\nrule = [{ prefer = ["first", "second"] }]\n'
    for name, octet in ("first", FIRST), ("second", SECOND):
        clusters += f"[cluster.{name}]\nplace = [0, {octet}]\n" + node("up", f"192.0.2.{octet}", up)
    for number in range(CLUSTERS):
        clusters += f"[cluster.c{number}]\nplace = [{number / 2}, 10]\n" + node("up", f"198.18.{number}.250", up)
        clusters += "".join(node(f"n{host}", f"198.18.{number}.{host}", dead) for host in range(1, NODES + 1))
    zones = directory / "zones"
    zones.mkdir(parents=True)
    (zones / "clusters.toml").write_text(clusters)
    (zones / "live.example.com.toml").write_text('[service.play]\ncheck = "edge"\npolicy = "all"\n')
    (zones / "live.example.com.zone").write_text("$TTL 1h\n@ SOA ns1 h 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n")
    config = directory / "steerdns.toml"
    config.write_text(
        f'listen = ["127.0.0.1:{dns}"]\nstate = "state"\n[alert]\nhold = "10s"\ngroup_wait = "1s"\n'
        f'[fleet]\nname = "{directory.name}"\nlisten = "127.0.0.1:{own}"\npeers = ["127.0.0.1:{other}"]\n'
        + "".join(f'[alert.to.r{to}]\nkind = "webhook"\nurl = "http://127.0.0.1:{hook}/{to}"\n' for to in range(RECEIVERS)))
    return config


def until_answered(port: int, octet: int) -> None:
    """Asks a server until its answer has the address that ends so."""
    end = time.monotonic() + PATIENCE_S
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.settimeout(0.2)
        while time.monotonic() < end:
            client.sendto(QUESTION, ("127.0.0.1", port))
            with contextlib.suppress(TimeoutError):
                if client.recv(512).endswith(bytes([192, 0, 2, octet])):
                    return
            time.sleep(0.01)
    sys.exit(f"192.0.2.{octet} never was the answer")


def thread_seconds(pid: int, name: str) -> float:
    """Returns the CPU time that the threads called `name` of a process have used."""
    used_ns = 0
    for thread in Path(f"/proc/{pid}/task").iterdir():
        # Other threads can exit at any time.
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if (thread / "comm").read_text().strip() == name:
                used_ns += int((thread / "schedstat").read_text().split()[0])
    return used_ns / 1e9


def cpu_seconds(pid: int) -> float:
    """Returns the CPU time that a server has used, without the threads that probe."""
    # This is the clock ID that clock_getcpuclockid(3) returns on Linux.
    return time.clock_gettime(~pid << 3 | 2) - thread_seconds(pid, "probes")


@contextlib.contextmanager
def print_cpu_shares(phase: str, pids: list[int]) -> Iterator[None]:
    """Prints the share of one core that each server uses during the `with` block, without the threads that probe."""
    started, before = time.monotonic(), [(pid, cpu_seconds(pid), thread_seconds(pid, "publisher")) for pid in pids]
    yield
    elapsed = time.monotonic() - started
    shares = [f"{(cpu_seconds(pid) - total) / elapsed:.1%} (publisher {(thread_seconds(pid, 'publisher') - publisher) / elapsed:.1%})"
              for pid, total, publisher in before]
    print(f"CPU apart from probes, {phase}: {' and '.join(shares)}", flush=True)


def wait_for_last_notification() -> None:
    """Waits until the receivers have accepted no notification for `QUIET_S`."""
    count = -1
    while count != Receiver.taken:
        count = Receiver.taken
        time.sleep(QUIET_S)
    print(f"{count} notifications in total", flush=True)


def print_status_cost(config: Path, pid: int) -> None:
    """Prints the median CPU time that a server uses for one `/status` request, and the size of the response."""
    costs, size = [], 0
    for _ in range(STATUS_REQUESTS):
        before = cpu_seconds(pid)
        with socket.socket(socket.AF_UNIX) as control:
            control.connect(str(config.parent / "state" / "control.sock"))
            control.sendall(b"GET /status HTTP/1.1\r\nHost: steerdns\r\nConnection: close\r\n\r\n")
            response = http.client.HTTPResponse(control)
            response.begin()
            size = len(response.read())
        if response.status != http.HTTPStatus.OK:
            sys.exit(f"/status returned {response.status}")
        costs.append(cpu_seconds(pid) - before)
    print(f"CPU per /status: {statistics.median(costs) * 1000:.0f} ms (median), for {size / 1e6:.1f} MB")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("--seconds", type=int, default=45, help="duration of the phase with commands")
    parser.add_argument("--steady-seconds", type=int, default=20, help="duration of the phase without commands")
    parser.add_argument("--failing", type=int, default=0, help="number of receivers that are down")
    options = parser.parse_args()
    Receiver.failing = options.failing
    http.server.ThreadingHTTPServer.request_queue_size = 512
    receiver = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
    threading.Thread(target=receiver.serve_forever, daemon=True).start()
    dns1, dns2, fleet1, fleet2, dead = free_ports(5)
    up = socket.create_server(("127.0.0.1", 0), backlog=4096)
    threading.Thread(target=accept_probes, args=[up], daemon=True).start()
    ports = up.getsockname()[1], dead, receiver.server_port

    def run(config: Path, *words: str, given: bytes = b"") -> bytes:
        return subprocess.run([options.program, *words, "--config", config], input=given, capture_output=True, check=True).stdout

    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as servers:
        one = write_files(Path(directory) / "ns1", dns1, fleet1, fleet2, *ports)
        other = write_files(Path(directory) / "ns2", dns2, fleet2, fleet1, *ports)
        run(one, "fleet", "init")
        run(other, "fleet", "join", "-", given=run(one, "fleet", "add", "ns2"))
        pids = []
        for config in one, other:
            server = subprocess.Popen([options.program, "serve", "--config", config], stderr=subprocess.DEVNULL)
            servers.enter_context(server)
            servers.callback(server.terminate)
            pids.append(server.pid)
        for port in dns1, dns2:
            until_answered(port, FIRST)
        time.sleep(3)
        took, end = [], time.monotonic() + options.seconds
        with print_cpu_shares("with commands", pids):
            while time.monotonic() < end:
                for words, octet in (["drain", "first", "--why", "a bench"], SECOND), (["clear", "first"], FIRST):
                    begun = time.monotonic()
                    with subprocess.Popen([options.program, *words, "--config", one], stdout=subprocess.DEVNULL):
                        until_answered(dns2, octet)
                        took.append(time.monotonic() - begun)
                    time.sleep(0.5)
        print(f"{len(took)} commands beside {Receiver.taken} notifications: in force at the other server after "
              f"{statistics.median(took):.2f} s (median), {max(took):.2f} s at most")
        wait_for_last_notification()
        with print_cpu_shares("in the steady state", pids):
            time.sleep(options.steady_seconds)
        print_status_cost(one, pids[0])

    if max(took) > MAX_PROPAGATION_S:
        sys.exit(f"a command took {max(took):.2f} s to reach the other server, but the limit is {MAX_PROPAGATION_S} s")


if __name__ == "__main__":
    main()
