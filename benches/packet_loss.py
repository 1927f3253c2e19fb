#!/usr/bin/env python3
"""Measures how long a viewer needs for a video segment on a lossy path, with CUBIC and with BBR.

Needs root, /dev/net/tun and a kernel with both algorithms, and runs in its own network namespace. TCP is real. The path is a TUN device
whose reader delays, limits and drops packets, so the kernel needs no netem.
"""
import argparse
import ctypes
import fcntl
import heapq
import itertools
import math
import os
import random
import select
import socket
import statistics
import struct
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from multiprocessing import Pipe, get_context
from multiprocessing.connection import Connection

# The server port of each algorithm. Both are below the ephemeral ports, which tells the two directions apart.
PORTS = {"cubic": 8001, "bbr": 8002}
LOSS_PERCENTS = [0, 0.5, 2, 10, 20]
VIEWERS_PER_CELL = 3
SEGMENT_SECS = 2
SEGMENT_BYTES = SEGMENT_SECS * 2_500_000 // 8
LINE_BYTES_PER_SEC = 20_000_000 / 8
QUEUE_SECS = 0.1
# A segment that takes longer counts as infinitely slow.
GIVE_UP_SECS = 90

LOCAL_ADDRESS = "192.0.2.254"
CLONE_NEWNET = 0x40000000
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000


@dataclass
class Viewer:
    algorithm: str
    loss_percent: float
    # When the viewer's line has sent all queued packets.
    line_free_at: float = 0


def open_tun() -> int:
    tun = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(tun, TUNSETIFF, struct.pack("16sH22x", b"path", IFF_TUN | IFF_NO_PI))
    subprocess.run(["ip", "address", "add", f"{LOCAL_ADDRESS}/24", "dev", "path"], check=True)
    subprocess.run(["ip", "link", "set", "path", "txqueuelen", "10000", "up"], check=True)
    return tun


def find_departure(viewer: Viewer, size: int, now: float) -> float | None:
    """Returns when a packet toward `viewer` leaves its line, or None if it is lost."""
    if random.random() < viewer.loss_percent / 100 or viewer.line_free_at - now > QUEUE_SECS:
        return None
    viewer.line_free_at = max(viewer.line_free_at, now) + size / LINE_BYTES_PER_SEC
    return viewer.line_free_at


def relay(tun: int, viewers: list[Viewer], rtt_secs: float, control: Connection) -> None:
    """Returns each packet with its addresses swapped, which keeps its checksums valid. Viewer n uses the address 192.0.2.(n + 1).

    When `control` becomes readable, sends it the 99th percentile of how late packets were, in seconds.
    """
    queue: list[tuple[float, int, bytes]] = []
    arrival_order = itertools.count()
    lateness: list[float] = []
    while True:
        timeout = max(0, queue[0][0] - time.monotonic()) if queue else None
        readable = select.select([tun, control.fileno()], [], [], timeout)[0]
        if control.fileno() in readable:
            control.send(statistics.quantiles(lateness, n=100)[-1])
            return

        now = time.monotonic()
        while queue and queue[0][0] <= now:
            due, _, packet = heapq.heappop(queue)
            os.write(tun, packet)
            lateness.append(now - due)

        packet = os.read(tun, 2048) if tun in readable else b""
        is_ipv4_tcp = packet[:1] == b"\x45" and packet[9] == socket.IPPROTO_TCP
        if not is_ipv4_tcp:
            continue

        is_toward_viewer = int.from_bytes(packet[20:22]) in PORTS.values()
        departure = find_departure(viewers[packet[19] - 1], len(packet), now) if is_toward_viewer else now
        if departure is not None:
            swapped = packet[:12] + packet[16:20] + packet[12:16] + packet[20:]
            heapq.heappush(queue, (departure + rtt_secs / 2, next(arrival_order), swapped))


def send_segments(connection: socket.socket) -> None:
    segment = bytes(SEGMENT_BYTES)
    try:
        while connection.recv(1):
            connection.sendall(segment)
    except (ConnectionError, TimeoutError):
        # The viewer has given up, and records that.
        pass


def start_server(algorithm: str) -> None:
    listener = socket.create_server((LOCAL_ADDRESS, PORTS[algorithm]))
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, algorithm.encode())
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def accept() -> None:
        while True:
            threading.Thread(target=send_segments, args=[listener.accept()[0]], daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()


def fetch_segment(connection: socket.socket) -> float:
    started = time.monotonic()
    connection.sendall(b"\n")

    missing = SEGMENT_BYTES
    while missing > 0:
        time_left = max(0, started + GIVE_UP_SECS - time.monotonic())
        if not select.select([connection], [], [], time_left)[0]:
            return math.inf
        received = len(connection.recv(missing))
        if received == 0:
            raise ConnectionError("the server closed the connection")
        missing -= received
    return time.monotonic() - started


def watch(index: int, viewer: Viewer, seconds: float) -> list[float]:
    """Requests a segment whenever a live stream has a new one, on one connection. Returns how long each took."""
    time.sleep(random.uniform(0, SEGMENT_SECS))
    durations: list[float] = []
    with socket.create_connection((f"192.0.2.{index + 1}", PORTS[viewer.algorithm]), timeout=GIVE_UP_SECS) as connection:
        started = time.monotonic()
        while time.monotonic() < started + seconds and math.inf not in durations:
            durations.append(fetch_segment(connection))
            time.sleep(max(0, started + len(durations) * SEGMENT_SECS - time.monotonic()))
    return durations


def print_table(viewers: list[Viewer], durations: list[list[float]]) -> None:
    print("| Loss |", " | ".join(f"{loss}%" for loss in LOSS_PERCENTS), "|")
    print("| --- " * (len(LOSS_PERCENTS) + 1) + "|")
    for algorithm in PORTS:
        cells = []
        for loss in LOSS_PERCENTS:
            samples = [secs for viewer, own in zip(viewers, durations) if viewer == Viewer(algorithm, loss) for secs in own]
            cells.append(f"{statistics.median(samples):.1f} s (n={len(samples)})")
        print(f"| {algorithm} |", " | ".join(cells), "|")


def enter_network_namespace() -> None:
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET) != 0:
        raise SystemExit(f"cannot create a network namespace: {os.strerror(ctypes.get_errno())}; run this as root")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rtt-ms", type=float, default=80)
    parser.add_argument("--seconds", type=float, default=120, help="how long each viewer requests segments")
    arguments = parser.parse_args()

    enter_network_namespace()
    viewers = [Viewer(algorithm, loss) for algorithm in PORTS for loss in LOSS_PERCENTS for _ in range(VIEWERS_PER_CELL)]
    control, relay_control = Pipe()
    get_context("fork").Process(target=relay, args=(open_tun(), viewers, arguments.rtt_ms / 1000, relay_control), daemon=True).start()
    for algorithm in PORTS:
        start_server(algorithm)

    with ThreadPoolExecutor(len(viewers)) as pool:
        durations = list(pool.map(watch, range(len(viewers)), viewers, itertools.repeat(arguments.seconds)))
    print_table(viewers, durations)

    control.send(None)
    print(f"\nThe relay was at most {control.recv() * 1000:.1f} ms late for 99% of the packets.")


if __name__ == "__main__":
    main()
