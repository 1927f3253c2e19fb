#!/usr/bin/env python3
"""Memory peaks, CPU time to start and the cost of probes, beside gdnsd: `benches/footprint.py target/release/steerdns`.

Prints a Markdown table in about four minutes. All traffic stays on loopback. The rows for a City database need `--city-db`, which
benches/peers/city-db creates. `benches/peers/run.sh --servers steerdns,gdnsd --workload w1,w2,w3` measures the memory under query load.
"""
import argparse
import contextlib
import itertools
import selectors
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

from dynamic import PATIENCE_S, SOA_AND_NS, ZONE
from loopback import free_ports

PLACES = {"sin": [1.35, 103.82], "fra": [50.11, 8.68], "iad": [38.95, -77.45], "gru": [-23.43, -46.47], "nrt": [35.77, 140.39]}
COUNTRIES = "US CA MX BR AR CL DE FR GB NL ES IT PL TR JP KR IN ID AU ZA".split()
TYPE_A, TYPE_TXT = 1, 16


class HttpNodes:
    """Responds to HTTP requests at `count` loopback addresses while `running` is set."""

    def __init__(self, count: int) -> None:
        [self.port] = free_ports(1)
        self.addresses = [f"127.1.{number // 250}.{number % 250 + 1}" for number in range(count)]
        self.requests, self.running, self.selector = 0, threading.Event(), selectors.DefaultSelector()
        for address in self.addresses:
            self.selector.register(socket.create_server((address, self.port)), selectors.EVENT_READ, "listener")
        self.running.set()
        threading.Thread(target=self.respond, daemon=True).start()

    def respond(self) -> None:
        while self.running.wait():
            for key, _ in self.selector.select():
                if key.data == "listener":
                    self.selector.register(key.fileobj.accept()[0], selectors.EVENT_READ)
                    continue
                self.selector.unregister(key.fileobj)
                with contextlib.suppress(OSError), key.fileobj as connection:
                    self.requests += bool(connection.recv(4096))
                    connection.send(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")


class Server:
    """A running steerdns or gdnsd."""

    def __init__(self, pid: int, dns_port: int, admin_port: int, reload_command: list[str]) -> None:
        self.pid, self.dns_port, self.admin_port, self.reload_command = pid, dns_port, admin_port, reload_command

    def read_field(self, file: str, name: str) -> int:
        lines = Path(f"/proc/{self.pid}/{file}").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith(f"{name}:"))

    def mib(self, name: str) -> float:
        return self.read_field("status", name) / 1024

    def cpu_s(self) -> float:
        return time.clock_gettime(~self.pid << 3 | 2)

    def is_answered(self, label: str, rtype: int = TYPE_A, timeout_s: float = 0.05) -> bool:
        name = b"".join(bytes([len(part)]) + part.encode() for part in f"{label}.{ZONE}.".split("."))
        subnet = struct.pack(">xHHIHHHHBB3B", 41, 4096, 0, 11, 8, 7, 1, 24, 0, 177, 32, 10)
        with socket.socket(type=socket.SOCK_DGRAM) as client, contextlib.suppress(OSError):
            client.settimeout(timeout_s)
            client.sendto(struct.pack(">6H", 1, 0, 1, 0, 0, 1) + name + struct.pack(">HH", rtype, 1) + subnet, ("127.0.0.1", self.dns_port))
            return client.recv(4096)[6:8] != b"\0\0"
        return False

    def wait_until_idle(self) -> None:
        """Waits for the background work that follows a load."""
        for _ in range(PATIENCE_S):
            before = self.cpu_s()
            time.sleep(1)
            if self.cpu_s() - before < 0.05:
                return

    def measure(self, action: Callable[[], object]) -> tuple[float, float, float]:
        """Returns the resident MiB before `action`, their peak during it, and its CPU seconds."""
        self.wait_until_idle()
        Path(f"/proc/{self.pid}/clear_refs").write_text("5")
        before_mib, before_s = self.mib("VmRSS"), self.cpu_s()
        if not action():
            sys.exit("a measured request failed")
        return before_mib, self.mib("VmHWM"), self.cpu_s() - before_s


@contextlib.contextmanager
def serve(program: str, names: int = 0, policies: int = 0, database: Path | None = None, nodes: HttpNodes | None = None) -> Iterator[Server]:
    """Starts a server with an empty state directory, and yields it once it answers for the name `play`."""
    dns_port, admin_port, closed_port = free_ports(3)
    addresses = nodes.addresses if nodes else [f"127.1.0.{host}" for host in range(1, len(PLACES) + 1)]
    clusters = {key: addresses[index :: len(PLACES)] for index, key in enumerate(PLACES)}
    zone = SOA_AND_NS + "".join(f"h{number} A 203.0.113.{number % 254 + 1}\n" for number in range(names))
    with tempfile.TemporaryDirectory() as directory:
        if program == "gdnsd":
            check = "edge" if nodes else "up"
            config = f"options => {{ listen => 127.0.0.1, dns_port => {dns_port}, udp_threads => 1, tcp_threads => 1\n"
            config += f'run_dir => "{directory}/run", state_dir => "{directory}/state" }}\n'
            if nodes:
                config += f"service_types => {{ edge => {{ plugin => http_status, port => {nodes.port}, interval => 2, timeout => 1 }} }}\n"
            coordinates = " ".join(f"{key} => {place}" for key, place in PLACES.items())
            source = f'geoip2_db => "{database}", auto_dc_coords => {{ {coordinates} }}'
            pools = " ".join(f"{key} => [{', '.join(members)}]" for key, members in clusters.items())
            world = f"datacenters => [{', '.join(PLACES)}] {source if database else ''}"
            config += f"plugins => {{ geoip => {{ maps => {{ world => {{ {world} }} }}\n"
            config += f"resources => {{ play => {{ map => world, service_types => {check}, dcmap => {{ {pools} }} }} }} }} }}\n"
            files = {"config": config, f"zones/{ZONE}": zone + "play 5 DYNA geoip!play\n"}
            command, reload_command = ["gdnsd", "-c", directory, "start"], ["gdnsdctl", "-c", directory, "reload-zones"]
        else:
            config = f'edition = 2\nlisten = ["127.0.0.1:{dns_port}"]\nstate = "state"\n[admin]\nlisten = "127.0.0.1:{admin_port}"\n'
            config += f'[geoip]\ndatabases = ["{database}"]\n' if database else ""
            topology = f'[check.edge]\nkind = "http"\nport = {nodes.port if nodes else closed_port}\n'
            for key, members in clusters.items():
                topology += f'[cluster.{key}]\nplace = {PLACES[key]}\ncheck = "edge"\n'
                topology += "".join(f'node.{key}-{number} = ["{address}"]\n' for number, address in enumerate(members))
            services = "[service.play]\n"
            for number, (country, key) in enumerate(itertools.islice(itertools.product(COUNTRIES, PLACES), policies)):
                topology += f'[policy.p{number}]\nrule = [{{ from = {{ country = ["{country}"] }}, prefer = ["{key}"] }}]\n'
                services += f'[service.s{number}]\npolicy = "p{number}"\n'
            files = {"steerdns.toml": config, "zones/clusters.toml": topology, f"zones/{ZONE}.toml": services, f"zones/{ZONE}.zone": zone}
            command, reload_command = ([program, verb, "--config", f"{directory}/steerdns.toml"] for verb in ("serve", "reload"))
        Path(directory, "zones").mkdir()
        for name, text in files.items():
            Path(directory, name).write_text(text)
        log = Path(directory, "log")
        with log.open("w") as output, subprocess.Popen(command, stderr=output) as process:
            try:
                server, deadline = Server(process.pid, dns_port, admin_port, reload_command), time.monotonic() + PATIENCE_S
                while not server.is_answered("play"):
                    if process.poll() is not None or time.monotonic() > deadline:
                        sys.exit(f"{program} did not answer:\n{log.read_text()[-2000:]}")
                    time.sleep(0.02)
                yield server
            finally:
                process.kill()


def describe_start(server: Server) -> str:
    cpu_s = server.cpu_s()
    server.wait_until_idle()
    return f"{server.mib('VmHWM'):.0f} MiB; {cpu_s:.1f} s; {server.mib('VmRSS'):.0f} MiB"


def measure_names(program: str, args: argparse.Namespace) -> Iterator[tuple[str, str]]:
    with serve(program, names=args.names) as server:
        yield f"{args.names:,} static names: peak; CPU to start; steady", describe_start(server)
        _, peak, cpu_s = server.measure(lambda: subprocess.run(server.reload_command, capture_output=True, check=True))
        yield "their reload: peak; CPU", f"{peak:.0f} MiB; {cpu_s:.1f} s"


def measure_policies(program: str, _: argparse.Namespace) -> Iterator[tuple[str, str]]:
    if program != "gdnsd":
        with serve(program, policies=100) as server:
            yield "100 policies: peak; CPU to start; steady", describe_start(server)


def measure_city(program: str, args: argparse.Namespace) -> Iterator[tuple[str, str]]:
    if not args.city_db:
        return
    with serve(program, database=args.city_db.resolve()) as server:
        yield "first start with a City database: peak; CPU; steady", describe_start(server)
        if program != "gdnsd":
            before, peak, _ = server.measure(lambda: server.is_answered("_why.play", TYPE_TXT, PATIENCE_S))
            yield "one `_why` query with it", f"{peak - before:.0f} MiB more"
            opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            _, peak, cpu_s = server.measure(lambda: opener.open(f"http://127.0.0.1:{server.admin_port}/", timeout=PATIENCE_S).read())
            yield "opening the dashboard with it: peak; CPU", f"{peak:.0f} MiB; {cpu_s:.2f} s"


def measure_probes(program: str, args: argparse.Namespace) -> Iterator[tuple[str, str]]:
    nodes = HttpNodes(args.nodes)
    with serve(program, nodes=nodes) as server:
        time.sleep(8)
        # The caches of the first load are written at idle priority.
        written = None
        while written != (written := server.read_field("io", "write_bytes")):
            time.sleep(3)
        requests, cpu_s, written = nodes.requests, server.cpu_s(), server.read_field("io", "write_bytes")
        time.sleep(args.idle_secs)
        yield "CPU per HTTP probe", f"{(server.cpu_s() - cpu_s) * 1e6 / (nodes.requests - requests):.0f} µs"
        daily_mb = (server.read_field("io", "write_bytes") - written) * 86_400 / args.idle_secs / 1e6
        yield f"disk writes of {args.nodes:,} idle nodes, over {args.idle_secs} s", f"{daily_mb:.0f} MB a day"
        before = server.mib("VmRSS")
        Path(f"/proc/{server.pid}/clear_refs").write_text("5")
        nodes.running.clear()
        time.sleep(4)
        nodes.running.set()
        time.sleep(10)
        yield "a 4 s freeze of these nodes: before; peak; 10 s later", f"{before:.0f}; {server.mib('VmHWM'):.0f}; {server.mib('VmRSS'):.0f} MiB"


def main() -> None:
    workloads = {"names": measure_names, "policies": measure_policies, "city": measure_city, "probes": measure_probes}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("--only", choices=workloads)
    parser.add_argument("--names", type=int, default=1_000_000)
    parser.add_argument("--nodes", type=int, default=500, help="needs an open file limit of at least ten times as much")
    parser.add_argument("--idle-secs", type=int, default=60, help="use 3600 to include the hourly writes")
    parser.add_argument("--city-db", type=Path)
    args = parser.parse_args()
    print("| | steerdns | gdnsd |\n| --- | --- | --- |")
    for workload in [workloads[args.only]] if args.only else workloads.values():
        ours, theirs = (dict(workload(program, args)) for program in (args.program, "gdnsd"))
        for row, value in ours.items():
            print(f"| {row} | {value} | {theirs.get(row, '')} |", flush=True)


if __name__ == "__main__":
    main()
