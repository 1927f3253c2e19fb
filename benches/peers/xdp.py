#!/usr/bin/env python3
"""The XDP engine beside the socket engine and the echo, over veth: processor time of the whole machine, and a flood.

  ./xdp.py                             # 12 rounds at two loads, then the flood (3 minutes); needs root, ethtool and an idle machine
  ./xdp.py --rounds 2 --flood-rounds 0

The script moves into a network namespace of its own. Each server has another one, at the end of a cable of its own.
"""
import argparse
import contextlib
import json
import os
import random
import signal
import socket
import struct
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import bench
from bench import med, spread
from gen import configs, dnsmsg
from gen import policy as P

SERVER, CLIENT = "10.97.0.1", "10.97.0.2"
SERVER_MAC, CLIENT_MAC = "02:00:00:00:00:01", "02:00:00:00:00:02"
# The router behind which the load's clients seem to be. Nobody has its hardware address, so answers end where they arrive.
ROUTER, ROUTER_MAC = "10.97.0.254", "02:00:00:00:00:fe"
HONEST_PORT = 40000
# The frames of a load, and those among a flood's that are an honest client's.
FRAMES, HONEST = 8192, 256
# How often pbframes repeats each frame of a flood.
BURST = 32
NAMES = {"none": "the generator alone", "echo": "echo", "mmsg": "steerdns, sockets", "xdp": "steerdns, XDP",
         "before": "the build of --before, XDP"}
INSIDE = "PB_XDP_INSIDE"


def sh(*words: str) -> None:
    subprocess.run(words, check=True, stdout=subprocess.DEVNULL)


def checksum(octets: bytes) -> bytes:
    octets += b"\0" * (len(octets) % 2)
    total = sum(struct.unpack(f">{len(octets) // 2}H", octets))
    return struct.pack(">H", 0xFFFF - total % 0xFFFF)


def frame(to_mac: str, from_mac: str, source: str, port: int, query: bytes) -> bytes:
    ends = socket.inet_aton(source) + socket.inet_aton(SERVER)
    udp = struct.pack(">HHH", port, 53, 8 + len(query))
    udp += checksum(ends + struct.pack(">HH", 17, 8 + len(query)) + udp + query) + query
    ip = struct.pack(">BBHHHBB", 0x45, 0, 20 + len(udp), 0, 0, 64, 17)
    return bytes.fromhex((to_mac + from_mac).replace(":", "")) + b"\x08\x00" + ip + checksum(ip + ends) + ends + udp


def write_frames(path: Path, frames: list[bytes]) -> str:
    path.write_bytes(b"".join(struct.pack("<H", len(one)) + one for one in frames))
    return str(path)


def load(to_mac: str) -> list[bytes]:
    """Steered names with client subnets, from so many networks that the rate limit holds none back."""
    chance, names = random.Random(7), [f"{name}.{P.ZONE}" for name, _ in P.dynamic_names("w1")]
    frames = []
    for n in range(FRAMES):
        subnet = f"{chance.randrange(11, 100)}.{chance.randrange(256)}.{chance.randrange(256)}.0/24"
        query = dnsmsg.query(chance.choice(names), "A", subnet, qid=n)
        frames.append(frame(to_mac, ROUTER_MAC, f"10.{128 + n // 256}.{n % 256}.1", 1024 + n, query))
    return frames


class Server:
    """A server in its namespace. It is stopped by SIGSTOP while it is not measured."""

    def __init__(self, a: argparse.Namespace, name: str, stack: contextlib.ExitStack) -> None:
        self.a, self.name, self.near, self.far = a, name, "pb-" + name, "pbs-" + name
        self.engine, self.binary = ("xdp", a.before) if name == "before" else (name, a.steerdns)
        holding = ["unshare", "--net", "--mount", "sh", "-c", "mount -t sysfs sysfs /sys && echo && exec sleep 3600"]
        holder = self.child(stack, holding)
        assert holder.stdout and holder.stdout.readline(), "no namespace"
        self.enter = ["nsenter", "--net", "--target", str(holder.pid)]
        self.sys = Path(f"/proc/{holder.pid}/root/sys/class/net/{self.far}")
        sh("ip", "link", "add", self.near, "address", CLIENT_MAC, "type", "veth",
           "peer", "name", self.far, "address", SERVER_MAC, "netns", str(holder.pid))
        sh("ip", "link", "set", self.near, "up")
        for command in ("link set lo up", f"link set {self.far} up", f"address add {SERVER}/24 dev {self.far}",
                        f"neighbour add {ROUTER} lladdr {ROUTER_MAC} dev {self.far}", f"route add default via {ROUTER}",
                        f"neighbour add {CLIENT} lladdr {CLIENT_MAC} dev {self.far}"):
            sh(*self.enter, "ip", *command.split())
        self.frames = write_frames(Path(a.work, f"frames-{name}.bin"), load(ROUTER_MAC if name == "none" else SERVER_MAC))
        self.process = self.child(stack, [*self.enter, "taskset", "-c", str(a.server_core), *self.command()])
        if name != "none":
            self.verify()
        self.process.send_signal(signal.SIGSTOP)

    @staticmethod
    def child(stack: contextlib.ExitStack, words: list[str]) -> subprocess.Popen[bytes]:
        child = stack.enter_context(subprocess.Popen(words, stdout=subprocess.PIPE))
        stack.callback(child.kill)
        return child

    def command(self) -> list[str]:
        if self.name == "none":
            return ["sleep", "3600"]
        if self.name == "echo":
            return [self.a.bin + "/pbecho", "-a", SERVER, "-p", "53"]
        home = f"{self.a.work}/xdp-{self.name}"
        command = configs.steerdns(home, "w1", 53, "", binary=self.binary)
        interface = f'interface = "{self.far}"\n' if self.engine == "xdp" else ""
        configs.w(home + "/steerdns.toml", f'listen = ["{SERVER}:53"]\nlog = "error"\n[rrl]\nallow = ["{CLIENT}/32"]\n'
                  f'[udp]\nthreads = 1\nengine = "{self.engine}"\n{interface}')
        return command

    @contextlib.contextmanager
    def client(self) -> Iterator[socket.socket]:
        """An ordinary socket at this end of the cable."""
        sh("ip", "address", "add", CLIENT + "/24", "dev", self.near)
        try:
            with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
                client.setsockopt(socket.SOL_SOCKET, 33, 1 << 28)  # SO_RCVBUFFORCE: it is read only after a flood
                client.bind((CLIENT, HONEST_PORT))
                client.settimeout(0.3)
                yield client
        finally:
            sh("ip", "address", "flush", "dev", self.near)

    def verify(self) -> None:
        """Waits for a steered answer, and for the engine that was asked for."""
        until = time.monotonic() + self.a.start_timeout
        with self.client() as client:
            while True:
                client.sendto(dnsmsg.query("live." + P.ZONE, "A"), (SERVER, 53))
                with contextlib.suppress(TimeoutError):
                    if dnsmsg.parse(client.recv(4096))["an"] or self.name == "echo":
                        break
                if time.monotonic() > until or self.process.poll() is not None:
                    sys.exit(f"{self.name} does not answer")
        if self.name != "echo":
            config = f"{self.a.work}/xdp-{self.name}/steerdns.toml"
            udp = json.loads(subprocess.check_output([self.binary, "status", "--config", config]))["udp"]
            if udp["engine"] != self.engine:
                sys.exit(f"{self.name} is not the engine: {udp}")

    def answers(self) -> int:
        return int((self.sys / "statistics/tx_packets").read_text())

    def send(self, frames: str, seconds: float, rate: float, how: str = "paced") -> dict[str, float]:
        self.process.send_signal(signal.SIGCONT)
        time.sleep(0.1)  # its overdue timers
        clock = ~self.process.pid << 3 | 2  # as clock_getcpuclockid(3)
        before, used = self.answers(), time.clock_gettime(clock)
        told = json.loads(subprocess.check_output([self.a.bin + "/pbframes", how, self.near, frames, str(seconds), str(rate)]))
        time.sleep(0.1)
        self.process.send_signal(signal.SIGSTOP)
        if self.a.by_process and how == "paced":
            told["busy"] = told["own"] + time.clock_gettime(clock) - used
        return {**told, "answered": self.answers() - before}

    def cost(self, rate: float) -> tuple[float, float]:
        """Microseconds of the whole machine for each answer, and the share of queries that were answered."""
        told = self.send(self.frames, self.a.secs, rate)
        answered = told["sent"] if self.name == "none" else min(told["answered"], told["sent"])
        return 1e6 * told["busy"] / answered, answered / told["sent"]

    def as_behind_a_card(self) -> None:
        """Moves the cable's receiving from the sender's core to the server's. What it cannot take in time is lost, as in a card's ring."""
        sh(*self.enter, "ethtool", "-K", self.far, "gro", "on")
        # Without an XDP program, veth hands frames to that thread only if the sender offloads no segmentation of TCP either.
        sh("ethtool", "-K", self.near, "tx-udp-segmentation", "off", "tso", "off")
        (self.sys / "threaded").write_text("1")
        [self.receiver] = map(int, subprocess.check_output(["pgrep", f"^napi/{self.far}-"]).split())
        os.sched_setaffinity(self.receiver, {self.a.server_core})

    def receiving_s(self) -> float:
        """The processor time of the thread that receives."""
        return int(Path(f"/proc/{self.receiver}/schedstat").read_text().split()[0]) / 1e9

    def flood(self, rate: float) -> tuple[float, float]:
        """Queries a second that were offered, and the share of the honest ones that got their addresses."""
        query = dnsmsg.query("live." + P.ZONE, "A", "81.2.69.0/24")
        frames = [frame(SERVER_MAC, ROUTER_MAC, "10.128.0.1", 1024, query)] * (FRAMES - HONEST)
        honest = frame(SERVER_MAC, CLIENT_MAC, CLIENT, HONEST_PORT, query)
        frames += [honest] * HONEST
        random.shuffle(frames)
        answered, before = 0, self.receiving_s()
        with self.client() as client:
            told = self.send(write_frames(Path(self.a.work, "frames-flood.bin"), frames), 2, rate, "flood")
            with contextlib.suppress(TimeoutError):
                while True:
                    answered += bool(dnsmsg.parse(client.recv(4096))["an"])
        if self.receiving_s() - before < 0.1:
            sys.exit(f"the generator's core receives for {self.name}, so that this server has two cores")
        asked = BURST * sum(frames[n % FRAMES] == honest for n in range(int(told["sent"]) // BURST))
        return told["sent"] / told["seconds"], answered / asked


def costs(a: argparse.Namespace, servers: list[Server], capacity: float) -> None:
    print("| load | server | µs per query | relative to sockets (quartiles) | the same without the generator | answered |")
    print("| --- | --- | --- | --- | --- | --- |")
    for share in map(int, a.loads.split(",")):
        rate, rounds, answered = capacity * share / 100, [], []
        for number in range(a.rounds):
            told = {server.name: server.cost(rate) for server in (servers[::-1] if number % 2 else servers)}
            if told["none"][0] * rate > 1e6:
                sys.exit("more than a core is busy without any server: this needs an idle machine, or --by-process")
            rounds.append({name: us for name, (us, _) in told.items()})
            answered.append({name: part for name, (_, part) in told.items()})
            print(f"{share} %:", ", ".join(f"{name} {us:.2f} µs" for name, us in rounds[-1].items()), file=sys.stderr)
        for name in rounds[0]:
            words = NAMES[name]
            whole = spread(us[name] / us["mmsg"] for us in rounds)
            net = spread((us[name] - us["none"]) / (us["mmsg"] - us["none"]) for us in rounds)
            rest = "|" if name == "none" else f"{net} | {100 * med(part[name] for part in answered):.1f} %"
            print(f"| {share} %, {rate:,.0f}/s | {words} | {med(us[name] for us in rounds):.2f} | {whole} | {rest} |")


def floods(a: argparse.Namespace, servers: list[Server]) -> None:
    for server in servers:
        server.as_behind_a_card()
    sockets = servers[0]
    # Receiving and answering now share a core, so the most answers come at the edge of overload, not beyond it.
    slices = [sockets.send(sockets.frames, 0.5, rate) for rate in range(100_000, 450_001, 50_000)]
    capacity = max(told["answered"] / told["seconds"] for told in slices)
    print(f"\nWith the receiving on its own core, the socket engine answers at most {capacity:,.0f} queries a second.\n")
    print("| flood | server | queries offered per second | honest questions answered, % (quartiles) |\n| --- | --- | --- | --- |")
    for times in (2, 5, 10):
        rounds = [[server.flood(times * capacity) for server in servers] for _ in range(a.flood_rounds)]
        for server, told in zip(servers, zip(*rounds, strict=True), strict=True):
            shares = spread((100 * share for _, share in told), "%.1f")
            print(f"| {times} times | {NAMES[server.name]} | {med(offered for offered, _ in told):,.0f} | {shares} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=12)
    parser.add_argument("--secs", type=float, default=1.0, help="length of one slice")
    parser.add_argument("--loads", default="80,20", help="comma list: per cent of what the socket engine answers at most")
    parser.add_argument("--flood-rounds", type=int, default=3)
    parser.add_argument("--by-process", action="store_true", help="for a busy machine: count only the generator and the server")
    bench.common(parser)
    parser.set_defaults(boost=0)
    a = parser.parse_args()
    if INSIDE not in os.environ:
        os.execvpe("unshare", ["unshare", "--net", sys.executable, *sys.argv], {**os.environ, INSIDE: "1"})
    bench.begin(a, ("pbecho", "pbframes"), city=False)
    with contextlib.ExitStack() as stack:
        servers = {name: Server(a, name, stack) for name in NAMES if name != "before" or a.before}
        sockets = servers["mmsg"]
        slices = [sockets.send(sockets.frames, a.secs, 0) for _ in range(3)]
        capacity = med(told["answered"] / told["seconds"] for told in slices)
        print(f"The socket engine answers at most {capacity:,.0f} queries a second.\n")
        if a.rounds:
            costs(a, list(servers.values()), capacity)
        if a.flood_rounds:
            floods(a, [sockets, servers["xdp"]])


if __name__ == "__main__":
    main()
