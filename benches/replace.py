#!/usr/bin/env python3
"""Lost and delayed queries during `steerdns replace` and `gdnsdctl replace`: `benches/replace.py target/release/steerdns`.

Each server runs on loopback with one zone of 300,000 names, and gets 1,000 UDP queries a second while it is replaced.
A query counts as lost unless it gets an answer with an address. gdnsd is skipped if it is not installed.
"""
import argparse
import contextlib
import itertools
import json
import os
import selectors
import shutil
import signal
import socket
import struct
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from loopback import free_ports

# Several source ports, so that the queries reach all of a server's sockets.
CLIENTS = 32
DELAYED_S = 0.1
SETTLE_S = 2
START_TIMEOUT_S = 120


def build_query(number: int, names: int) -> bytes:
    """Returns a client's query with this serial number, for one of the zone's names."""
    label = f"n{number % names}".encode()
    header = struct.pack("!6H", number // CLIENTS % 65536, 0, 1, 0, 0, 0)
    return header + bytes([len(label)]) + label + b"\x07example\x03com\0" + struct.pack("!HH", 1, 1)


def write_zone(path: Path, names: int) -> None:
    """Writes the zone example.com with this many addresses."""
    path.parent.mkdir()
    head = "$TTL 3600\n@ SOA ns1 hostmaster 1 3600 900 1209600 300\n@ NS ns1\nns1 A 192.0.2.53\n"
    path.write_text(head + "".join(f"n{number} A 192.0.2.1\n" for number in range(names)))


def wait_for_answers(port: int) -> None:
    """Blocks until the server on this loopback port responds."""
    deadline = time.monotonic() + START_TIMEOUT_S
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(0.2)
        while time.monotonic() < deadline:
            client.sendto(build_query(0, 1), ("127.0.0.1", port))
            with contextlib.suppress(TimeoutError):
                client.recv(512)
                return
    raise SystemExit(f"the server on port {port} did not start")


@contextlib.contextmanager
def run_steerdns(binary: str, directory: Path, port: int, names: int) -> Iterator[list[str]]:
    """Runs steerdns, and yields the command that replaces it."""
    write_zone(directory / "zones/example.com.zone", names)
    config = directory / "steerdns.toml"
    config.write_text(f'listen = ["127.0.0.1:{port}"]\n[log]\nlevel = "error"\n')
    # The processes that replace this one stay in its process group.
    server = subprocess.Popen([binary, "serve", "--config", str(config)], process_group=0)
    try:
        wait_for_answers(port)
        # Static names are answered before the control socket exists.
        status = [binary, "status", "--config", str(config), "--format", "json"]
        while json.loads(subprocess.run(status, capture_output=True).stdout or "{}").get("warming", True) and server.poll() is None:
            time.sleep(0.2)
        yield [binary, "replace", "--config", str(config)]
    finally:
        os.killpg(server.pid, signal.SIGKILL)
        server.wait()


@contextlib.contextmanager
def run_gdnsd(binary: str, directory: Path, port: int, names: int) -> Iterator[list[str]]:
    """Runs gdnsd, and yields the command that replaces it."""
    write_zone(directory / "zones/example.com", names)
    options = f'listen => 127.0.0.1, dns_port => {port}, run_dir => "{directory}/run", state_dir => "{directory}/state"'
    (directory / "config").write_text(f"options => {{ {options} }}\n")
    control = ["gdnsdctl", "-c", str(directory)]
    server = subprocess.Popen([binary, "-c", str(directory), "start"], stderr=subprocess.DEVNULL)
    try:
        wait_for_answers(port)
        yield [*control, "replace"]
    finally:
        subprocess.run([*control, "stop"], capture_output=True)
        server.kill()
        server.wait()


def generate_load(port: int, names: int, rate: int, stop: threading.Event, delays: list[float | None]) -> None:
    """Sends queries until `stop` is set. Appends the delay of each to `delays`, or None if it was lost."""
    pending: dict[tuple[socket.socket, bytes], float] = {}
    with contextlib.ExitStack() as held:
        selector = held.enter_context(selectors.DefaultSelector())
        clients = [held.enter_context(socket.socket(type=socket.SOCK_DGRAM)) for _ in range(CLIENTS)]
        for client in clients:
            selector.register(client, selectors.EVENT_READ, client)

        def receive_until(deadline: float) -> None:
            """Records the responses that arrive until `deadline`."""
            while True:
                for key, _ in selector.select(max(0, deadline - time.monotonic())):
                    response = key.data.recv(512)
                    if response[7] > 0 and (sent_at := pending.pop((key.data, response[:2]), None)):
                        delays.append(time.monotonic() - sent_at)
                if time.monotonic() >= deadline:
                    return

        started_at = time.monotonic()
        for number in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
            client, query = clients[number % CLIENTS], build_query(number, names)
            pending[client, query[:2]] = time.monotonic()
            client.sendto(query, ("127.0.0.1", port))
            receive_until(started_at + (number + 1) / rate)
        receive_until(time.monotonic() + SETTLE_S)
    delays.extend(None for _ in pending)


def measure(name: str, replace: list[str], port: int, arguments: argparse.Namespace) -> None:
    """Runs the command `replace` under load, and prints one row of the table."""
    delays: list[float | None] = []
    stop = threading.Event()
    load = threading.Thread(target=generate_load, args=(port, arguments.names, arguments.rate, stop, delays))
    load.start()
    try:
        time.sleep(SETTLE_S)
        started_at = time.monotonic()
        result = subprocess.run(replace, capture_output=True, text=True)
        duration = time.monotonic() - started_at
        time.sleep(SETTLE_S)
    finally:
        stop.set()
        load.join()
    if result.returncode != 0:
        raise SystemExit(f"{' '.join(replace)} failed: {result.stderr}")
    answered = [delay for delay in delays if delay is not None]
    lost, delayed, longest = len(delays) - len(answered), sum(delay > DELAYED_S for delay in answered), max(answered, default=0)
    print(f"| {name} | {len(delays)} | {lost} | {delayed} | {longest * 1000:.1f} ms | {duration:.1f} s |", flush=True)


def main() -> None:
    """Measures both servers, and prints a Markdown table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("steerdns", help="path of the steerdns binary")
    parser.add_argument("--names", type=int, default=300_000, help="names in the zone")
    parser.add_argument("--rate", type=int, default=1000, help="queries per second")
    parser.add_argument("--runs", type=int, default=3, help="handovers per server")
    arguments = parser.parse_args()
    print("| Server | Queries | Lost | Delayed over 100 ms | Longest delay | Duration |\n" + "| --- " * 6 + "|")
    servers = [("steerdns", run_steerdns, os.path.abspath(arguments.steerdns)), ("gdnsd", run_gdnsd, shutil.which("gdnsd"))]
    for name, run, binary in servers:
        if binary is None:
            print(f"SKIPPED: {name} is not installed")
            continue
        [port] = free_ports(1)
        with tempfile.TemporaryDirectory() as directory, run(binary, Path(directory), port, arguments.names) as replace:
            for _ in range(arguments.runs):
                measure(name, replace, port, arguments)


if __name__ == "__main__":
    main()
