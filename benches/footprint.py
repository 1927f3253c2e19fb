#!/usr/bin/env python3
"""Memory peaks, CPU time to start and the cost of probes, compared with gdnsd.

    benches/footprint.py target/release/steerdns --city-db FILE
    benches/footprint.py target/release/steerdns --city-db FILE --only capped

The first command prints a Markdown table in about four minutes. The second runs ten times the usual configuration of docs/sizing.md under
a memory cap, and fails if steerdns exceeds it. All traffic stays on loopback.

benches/peers/city-db creates the City database. Without it, the `city` and `peers` workloads are skipped. `peers` runs
benches/peers/bench.py, which needs gcc and the Python module maxminddb.
"""
import argparse
import contextlib
import itertools
import json
import math
import resource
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
from dataclasses import dataclass
from pathlib import Path

from loopback import free_ports

GDNSD = "gdnsd"
ZONE = "live.example.com"
SOA_AND_NS = "$TTL 1h\n@ SOA ns1.example.com. hostmaster.example.com. 1 1h 15m 2d 5m\n@ NS ns1.example.com.\n"
PLACES = {"sin": [1.35, 103.82], "fra": [50.11, 8.68], "iad": [38.95, -77.45], "gru": [-23.43, -46.47], "nrt": [35.77, 140.39]}
COUNTRIES = "US CA MX BR AR CL DE FR GB NL ES IT PL TR JP KR IN ID AU ZA".split()
PEER_WORKLOADS = {"w1": "12 steered names", "w2": "10,000 steered names", "w3": "100,000 static names"}
EXPLAIN_PATH = f"/explain?name=play.{ZONE}&client=177.32.10.0/24"
TYPE_A, TYPE_TXT = 1, 16
FLAG_TRUNCATED = 2
TIMEOUT_S = 300
CLUSTER_NODES_MAX = 100
# The shortest interval that leaves room for gdnsd's timeout, which is in whole seconds.
GDNSD_INTERVAL_MS = 2000
USUAL_NAMES, USUAL_POLICIES, USUAL_NODES = 100_000, 10, 500

# The label and value of each row, for one server.
Rows = Iterator[tuple[str, str]]


class HttpNodes:
    """Responds to HTTP requests at `count` loopback addresses."""

    def __init__(self, count: int, interval_ms: int) -> None:
        [self.port] = free_ports(1)
        self.addresses = [f"127.1.{number // 250}.{number % 250 + 1}" for number in range(count)]
        self.interval_ms, self.requests = interval_ms, 0
        self.running, self.selector = threading.Event(), selectors.DefaultSelector()
        for address in self.addresses:
            listener = socket.create_server((address, self.port))
            self.selector.register(listener, selectors.EVENT_READ, (self.accept, listener))
        self.running.set()
        threading.Thread(target=self.run, daemon=True).start()

    def run(self) -> None:
        while self.running.wait():
            for key, _ in self.selector.select():
                handle, ready = key.data
                handle(ready)

    def accept(self, listener: socket.socket) -> None:
        connection, _ = listener.accept()
        self.selector.register(connection, selectors.EVENT_READ, (self.respond, connection))

    def respond(self, connection: socket.socket) -> None:
        self.selector.unregister(connection)
        with contextlib.suppress(OSError), connection:
            self.requests += bool(connection.recv(4096))
            connection.send(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")

    def freeze_and_recover(self) -> None:
        """Stops responding for 4 seconds, and returns 10 seconds later."""
        self.running.clear()
        time.sleep(4)
        self.running.set()
        time.sleep(10)


@dataclass
class Workload:
    """The size of a configuration with at least five clusters and the steered name `play`."""

    names: int = 0
    policies: int = 0
    database: Path | None = None
    nodes: HttpNodes | None = None
    ttl_s: int = 5

    def places(self) -> dict[str, list[float]]:
        """Returns the location of each cluster. Nodes that do not fit into five clusters form more in the same cities."""
        per_city = math.ceil(len(self.nodes.addresses) / len(PLACES) / CLUSTER_NODES_MAX) if self.nodes else 1
        return {f"{key}{number or ''}": place for number in range(per_city) for key, place in PLACES.items()}

    def clusters(self) -> dict[str, list[str]]:
        addresses = self.nodes.addresses if self.nodes else [f"127.1.0.{host}" for host in range(1, len(PLACES) + 1)]
        places = self.places()
        return {key: addresses[index :: len(places)] for index, key in enumerate(places)}

    def zone(self) -> str:
        records = 'h{0} A 203.0.113.{1}\nh{0} AAAA 2001:db8::{2:x}:{3:x}\nh{0} TXT "host {0}"\n'
        return SOA_AND_NS + "".join(records.format(number, number % 254 + 1, *divmod(number, 65536)) for number in range(self.names))

    def gdnsd_files(self, directory: str, dns_port: int) -> dict[str, str]:
        config = f"options => {{ listen => 127.0.0.1, dns_port => {dns_port}, udp_threads => 1, tcp_threads => 1\n"
        config += f'run_dir => "{directory}/run", state_dir => "{directory}/state" }}\n'
        checks = ["up"]
        if self.nodes:
            # Several checks for each node give gdnsd the same probe rate as steerdns.
            checks = [f"edge{number}" for number in range(GDNSD_INTERVAL_MS // self.nodes.interval_ms)]
            check = f"plugin => http_status, port => {self.nodes.port}, interval => {GDNSD_INTERVAL_MS // 1000}, timeout => 1"
            config += "service_types => { " + " ".join(f"{name} => {{ {check} }}" for name in checks) + " }\n"
        coordinates = " ".join(f"{key} => {place}" for key, place in self.places().items())
        source = f'geoip2_db => "{self.database}", auto_dc_coords => {{ {coordinates} }}' if self.database else ""
        pools = " ".join(f"{key} => [{', '.join(members)}]" for key, members in self.clusters().items())
        config += f"plugins => {{ geoip => {{ maps => {{ world => {{ datacenters => [{', '.join(self.places())}] {source} }} }}\n"
        config += f"resources => {{ play => {{ map => world, service_types => [{', '.join(checks)}], dcmap => {{ {pools} }} }} }} }} }}\n"
        return {"config": config, f"zones/{ZONE}": self.zone() + f"play {self.ttl_s} DYNA geoip!play\n"}

    def steerdns_files(self, dns_port: int, admin_port: int, closed_port: int) -> dict[str, str]:
        config = f'listen = ["127.0.0.1:{dns_port}"]\nstate = "state"\n[admin]\nlisten = "127.0.0.1:{admin_port}"\n'
        config += f'[geoip]\ndatabases = ["{self.database}"]\n' if self.database else ""
        topology = '[check.edge]\nkind = "http"\n'
        topology += f'port = {self.nodes.port}\ninterval = "{self.nodes.interval_ms}ms"\n' if self.nodes else f"port = {closed_port}\n"
        for key, members in self.clusters().items():
            topology += f'[cluster.{key}]\nplace = {self.places()[key]}\ncheck = "edge"\n'
            topology += "".join(f'node.{key}-{number} = ["{address}"]\n' for number, address in enumerate(members))
        services = f'[service.play]\nttl = "{self.ttl_s}s"\n'
        for number, (country, key) in enumerate(itertools.islice(itertools.product(COUNTRIES, PLACES), self.policies)):
            topology += f'[policy.p{number}]\nrule = [{{ from = {{ country = ["{country}"] }}, prefer = ["{key}"] }}]\n'
            services += f'[service.s{number}]\npolicy = "p{number}"\nttl = "{self.ttl_s}s"\n'
        return {"steerdns.toml": config, "zones/clusters.toml": topology, f"zones/{ZONE}.toml": services, f"zones/{ZONE}.zone": self.zone()}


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
            response = client.recv(4096)
            # gdnsd returns all addresses of a cluster, which may not fit into a datagram.
            return response[6:8] != b"\0\0" or bool(response[2] & FLAG_TRUNCATED)
        return False

    def is_why_answered(self) -> bool:
        return self.is_answered("_why.play", TYPE_TXT, TIMEOUT_S)

    def reload(self) -> bool:
        return subprocess.run(self.reload_command, capture_output=True).returncode == 0

    def read_page(self, path: str) -> bytes:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://127.0.0.1:{self.admin_port}{path}", timeout=TIMEOUT_S) as response:
            return bytes(response.read())

    def wait_until_idle(self) -> None:
        """Waits for the background work that follows a load, which may itself be waiting for the CPU."""
        for _ in range(TIMEOUT_S):
            before = self.cpu_s()
            time.sleep(1)
            with contextlib.suppress(OSError):
                states = [path.read_text().rpartition(") ")[2][0] for path in Path(f"/proc/{self.pid}/task").glob("*/stat")]
                if self.cpu_s() - before < 0.05 and "R" not in states:
                    return

    def reset_peak(self) -> None:
        Path(f"/proc/{self.pid}/clear_refs").write_text("5")

    def measure(self, action: Callable[[], object]) -> tuple[float, float, float]:
        """Returns the resident MiB before `action`, their peak during it, and its CPU seconds."""
        self.wait_until_idle()
        self.reset_peak()
        before_mib, before_s = self.mib("VmRSS"), self.cpu_s()
        if not action():
            sys.exit("a measured request failed")
        return before_mib, self.mib("VmHWM"), self.cpu_s() - before_s


@contextlib.contextmanager
def serve(program: str, workload: Workload, cap_mib: int | None = None) -> Iterator[Server]:
    """Starts a server with an empty state directory, and yields it once it answers for the name `play`.

    Allocations beyond `cap_mib` fail. Unlike a container's limit, the cap also counts memory that is reserved but never used.
    """
    dns_port, admin_port, closed_port = free_ports(3)
    with tempfile.TemporaryDirectory() as directory:
        if program == GDNSD:
            files = workload.gdnsd_files(directory, dns_port)
            command, reload_command = [GDNSD, "-c", directory, "start"], ["gdnsdctl", "-c", directory, "reload-zones"]
        else:
            files = workload.steerdns_files(dns_port, admin_port, closed_port)
            command, reload_command = ([program, verb, "--config", f"{directory}/steerdns.toml"] for verb in ("serve", "reload"))
        if cap_mib:
            command = ["prlimit", f"--data={cap_mib << 20}", *command]
        Path(directory, "zones").mkdir()
        for name, text in files.items():
            Path(directory, name).write_text(text)
        log = Path(directory, "log")
        with log.open("w") as output, subprocess.Popen(command, stderr=output) as process:
            try:
                server, deadline = Server(process.pid, dns_port, admin_port, reload_command), time.monotonic() + TIMEOUT_S
                while not server.is_answered("play"):
                    if process.poll() is not None or time.monotonic() > deadline:
                        sys.exit(f"{program} did not answer")
                    time.sleep(0.02)
                yield server
            except BaseException:
                print(log.read_text()[-2000:], file=sys.stderr)
                raise
            finally:
                process.kill()


def describe_start(server: Server) -> str:
    cpu_s = server.cpu_s()
    server.wait_until_idle()
    return f"{server.mib('VmHWM'):.0f} MiB; {cpu_s:.1f} s; {server.mib('VmRSS'):.0f} MiB"


def measure_peer_workloads(program: str, args: argparse.Namespace) -> Rows:
    if not args.city_db:
        return
    with tempfile.TemporaryDirectory() as directory:
        command = [sys.executable, str(Path(__file__).parent / "peers/bench.py"), "--workload", ",".join(PEER_WORKLOADS), "--mix", "m2,m3"]
        command += ["--servers", GDNSD if program == GDNSD else "steerdns", "--steerdns", args.program, "--mmdb", str(args.city_db)]
        command += ["--starts", "1", "--rounds", "1", "--rate", "0", "--boost", "0", "--start-timeout", str(TIMEOUT_S)]
        run = subprocess.run([*command, "--work", directory, "--bin", directory, "--tag", "memory"], capture_output=True, text=True)
        results = Path(directory, "results-memory.json")
        if run.returncode or (report := json.loads(results.read_text()))["fails"]:
            sys.exit(f"benches/peers/bench.py failed:\n{run.stderr[-2000:]}")
    for start in report["starts"]:
        yield f"anonymous memory after a first start and queries, {PEER_WORKLOADS[start['workload']]}", f"{start['anon']:.0f} MiB"


def measure_city(program: str, args: argparse.Namespace) -> Rows:
    if not args.city_db:
        return
    with serve(program, Workload(database=args.city_db)) as server:
        yield "first start with a City database: peak; CPU; steady", describe_start(server)
        if program != GDNSD:
            for label, action in [("`_why` query", server.is_why_answered), ("`explain` request", lambda: server.read_page(EXPLAIN_PATH))]:
                before, peak, _ = server.measure(action)
                yield f"one {label} with that database", f"{peak - before:.1f} MiB more"
            _, peak, cpu_s = server.measure(lambda: server.read_page("/"))
            yield "opening the dashboard with that database: peak; CPU", f"{peak:.0f} MiB; {cpu_s:.2f} s"


def measure_names(program: str, args: argparse.Namespace) -> Rows:
    with serve(program, Workload(names=args.names)) as server:
        yield f"{args.names:,} names with A, AAAA and TXT: peak; CPU to start; steady", describe_start(server)
        _, peak, cpu_s = server.measure(server.reload)
        yield "a reload of these names: peak; CPU", f"{peak:.0f} MiB; {cpu_s:.1f} s"


def measure_policies(program: str, args: argparse.Namespace) -> Rows:
    if program != GDNSD:
        with serve(program, Workload(policies=args.policies)) as server:
            yield f"{args.policies} policies: peak; CPU to start; steady", describe_start(server)


def measure_probes(program: str, args: argparse.Namespace) -> Rows:
    nodes = HttpNodes(args.nodes, interval_ms=500)
    with serve(program, Workload(nodes=nodes)) as server:
        time.sleep(8)
        # The caches of the first load are written in the background.
        written = -1
        while written != (written := server.read_field("io", "write_bytes")):
            time.sleep(3)
        # gdnsd writes no state.
        idle_secs = min(args.idle_secs, 15) if program == GDNSD else args.idle_secs
        requests, cpu_s = nodes.requests, server.cpu_s()
        time.sleep(idle_secs)
        probes = nodes.requests - requests
        yield "CPU per HTTP probe; probes per second", f"{(server.cpu_s() - cpu_s) * 1e6 / probes:.0f} µs; {probes / idle_secs:.0f}"
        if program != GDNSD:
            daily_mb = (server.read_field("io", "write_bytes") - written) * 86_400 / idle_secs / 1e6
            yield f"disk writes of {args.nodes:,} idle nodes, over {idle_secs} s", f"{daily_mb:.0f} MB a day"
        before = server.mib("VmRSS")
        server.reset_peak()
        nodes.freeze_and_recover()
        sizes = f"{before:.0f}; {server.mib('VmHWM'):.0f}; {server.mib('VmRSS'):.0f} MiB"
        yield f"a 4 s freeze of {args.nodes:,} nodes: before; peak; 10 s later", sizes


def measure_capped(program: str, args: argparse.Namespace) -> Rows:
    if program == GDNSD:
        return
    names, policies, node_count = (round(usual * args.scale) for usual in (USUAL_NAMES, USUAL_POLICIES, USUAL_NODES))
    nodes = HttpNodes(node_count, interval_ms=2000)
    with serve(program, Workload(names, policies, args.city_db, nodes, ttl_s=20), args.cap_mib) as server:
        yield "static names; policies; nodes; memory cap", f"{names:,}; {policies}; {node_count:,}; {args.cap_mib} MiB"
        time.sleep(10)
        yield "start: peak; 10 s later", f"{server.mib('VmHWM'):.0f}; {server.mib('VmRSS'):.0f} MiB"
        outage = threading.Thread(target=nodes.freeze_and_recover)
        outage.start()
        has_responded = server.reload() and server.read_page("/") and server.is_why_answered()
        outage.join()
        if not (has_responded and server.is_answered(f"h{names - 1}", timeout_s=5)) or server.mib("VmHWM") > args.cap_mib:
            sys.exit(f"{program} failed under a memory cap of {args.cap_mib} MiB")
        yield "a freeze of all nodes, a reload and the dashboard: peak; after", f"{server.mib('VmHWM'):.0f}; {server.mib('VmRSS'):.0f} MiB"


def main() -> None:
    table = {"peers": measure_peer_workloads, "city": measure_city, "names": measure_names}
    table |= {"policies": measure_policies, "probes": measure_probes}
    workloads = table | {"capped": measure_capped}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("--city-db", type=lambda path: Path(path).resolve())
    parser.add_argument("--only", choices=workloads, nargs="+", default=list(table))
    parser.add_argument("--names", type=int, default=1_000_000)
    parser.add_argument("--policies", type=int, default=100, help="at most 100")
    parser.add_argument("--nodes", type=int, default=500)
    parser.add_argument("--idle-secs", type=int, default=60, help="use 3600 to include the hourly writes")
    parser.add_argument("--scale", type=float, default=10, help="the multiple of the usual size in `capped`, at most 10")
    parser.add_argument("--cap-mib", type=int, default=2048, help="the memory cap in `capped`")
    args = parser.parse_args()
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))
    print("| | steerdns | gdnsd |\n| --- | --- | --- |")
    for name in args.only:
        ours, theirs = (dict(workloads[name](program, args)) for program in (args.program, GDNSD))
        for row, value in ours.items():
            print(f"| {row} | {value} | {theirs.get(row, '')} |", flush=True)


if __name__ == "__main__":
    main()
