#!/usr/bin/env python3
"""How long a `drain` takes to reach another nameserver in a large outage: `benches/outage.py target/release/steerdns`.

Two servers of a fleet run on loopback, with 10,000 dead nodes and 64 receivers of alerts. From before the first alert until after the last,
an operator drains a cluster at one server and clears that again. Each time counts from the start of the command to the other's new answer.
"""
import argparse
import contextlib
import http.server
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

from loopback import accept_probes, free_ports

CLUSTERS, NODES, RECEIVERS = 100, 100, 64
PATIENCE_S = 60
QUESTION = struct.pack("!6H", 1, 0, 1, 0, 0, 0) + b"\x04play\x04live\x07example\x03com\0" + struct.pack("!HH", 1, 1)
# The last octets of the addresses of the two clusters that are up.
FIRST, SECOND = 1, 2


class Receiver(http.server.BaseHTTPRequestHandler):
    """Takes every alert."""

    taken: int = 0

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        Receiver.taken += 1
        self.send_response(204)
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


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("--seconds", type=int, default=45)
    options = parser.parse_args()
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
        for config in one, other:
            server = subprocess.Popen([options.program, "serve", "--config", config], stderr=subprocess.DEVNULL)
            servers.enter_context(server)
            servers.callback(server.terminate)
        for port in dns1, dns2:
            until_answered(port, FIRST)
        time.sleep(3)
        took, end = [], time.monotonic() + options.seconds
        while time.monotonic() < end:
            for words, octet in (["drain", "first", "--why", "a bench"], SECOND), (["clear", "first"], FIRST):
                begun = time.monotonic()
                with subprocess.Popen([options.program, *words, "--config", one], stdout=subprocess.DEVNULL):
                    until_answered(dns2, octet)
                    took.append(time.monotonic() - begun)
                time.sleep(0.5)
    print(f"{len(took)} commands beside {Receiver.taken} notifications: in force at the other server after "
          f"{statistics.median(took):.2f} s (median), {max(took):.2f} s at most")


if __name__ == "__main__":
    main()
