#!/usr/bin/env python3
"""What `steerdns learn` is worth to viewers, in invented worlds: `bench.py target/release/steerdns`.

Needs numpy, netaddr and mmdb_writer. For each seed, `world.py` invents networks, routes and a week of samples; steerdns learns from the
samples, serves with the table, and is asked for the cluster of each network. Only networks count that never sent a sample. In the world with
evenings, steerdns learns anew (`--recent 1h`) at several hours of the last day, and those networks count where it is 19 to 23 h.
"""
import argparse
import ipaddress
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path
from typing import NamedTuple

import netaddr
import numpy as np
import world
from mmdb_writer import MMDBWriter

LAST_DAY = world.MONDAY + (world.DAYS - 1) * 86400
KINDS: dict[str, list[str]] = {
    "as it is": [],
    "half of the carriers have detours of their own": ["--carriers", "0.5"],
    "evenings, 19 to 23 h": ["--evenings", "--visits", "1000000"],
    "a tenth of the senders lie": ["--liars", "0.1"],
    "logs alone, without the line for players": ["--source", "logs"],
}
HOURS = range(1, 24, 3)
PATIENCE_S = 20
# All nodes are probed here.
NODE = socket.create_server(("127.0.0.1", 0))


class World(NamedTuple):
    """An invented world on the disk, and its truth."""

    directory: Path
    clusters: list[str]
    prefixes: list[str]
    longitude: world.Array
    ms: world.Array
    evening_ms: world.Array
    tested: world.Array


def accept_probes() -> None:
    while True:
        NODE.accept()[0].close()


def write_files(directory: Path, geoip: str) -> None:
    """Writes the files of steerdns. The last octet of a cluster's address is its number, from 1."""
    probe = f'probe = ["127.0.0.1:{NODE.getsockname()[1]}"]'
    nodes = "".join(f'[cluster.{key}]\nplace = {list(place)}\nnode.a = {{ addresses = ["192.0.2.{number}"], {probe} }}\n'
                    for number, (key, place) in enumerate(world.CLUSTERS.items(), 1))
    zones = directory / "zones"
    zones.mkdir()
    (zones / "clusters.toml").write_text(
        nodes + '[policy.learnt]\nrtt = "../rtt.csv"\nrtt_margin = "5ms"\n[check.any]\nkind = "tcp"\nport = 9\n')
    (zones / "w.example.toml").write_text('[service.play]\npolicy = "learnt"\ncheck = "any"\nipv6 = "off"\n')
    (zones / "w.example.zone").write_text("$TTL 300\n@ SOA ns1 h 1 1h 15m 2w 60\n@ NS ns1\nns1 A 127.0.0.1\n")
    (directory / "steerdns.toml").write_text(f'listen = ["127.0.0.1:0"]\nzones = "zones"\n{geoip}')


def made(directory: Path) -> World:
    """Reads a world, and writes the files with which steerdns serves it."""
    clusters, networks = world.read_csv(directory / "clusters.csv"), world.read_csv(directory / "networks.csv")
    truth = world.read_csv(directory / "truth.csv")
    database = MMDBWriter(ip_version=4, database_type="GeoIP2-City", description="invented")
    for prefix, country, latitude, longitude, asn in zip(*networks.values()):
        database.insert_network(netaddr.IPSet([prefix]), {
            "country": {"iso_code": str(country)}, "autonomous_system_number": int(asn),
            "location": {"latitude": float(latitude), "longitude": float(longitude)}})
    database.to_db_file(str(directory / "networks.mmdb"))
    write_files(directory, '[geoip]\nbuiltin = "countries"\ndatabases = ["networks.mmdb"]\n')

    ms = np.stack([truth[key] for key in clusters["cluster"]], axis=1).astype(float)
    slow = truth["slow_evenings"][:, None] == clusters["cluster"]
    sent, country = truth["sent"] == "1", np.unique(networks["country"], return_inverse=True)[1]
    return World(directory, list(clusters["cluster"]), list(networks["prefix"]), networks["longitude"].astype(float), ms,
                 ms + world.EVENING_DETOUR_MS * slow, ~sent & (np.bincount(country, sent) >= 3)[country])


def learn(program: str, of: World, until: int | None) -> None:
    """Writes the table: from all samples, or from those until an hour of the last day, of which the last hour counts as recent."""
    config, table = of.directory / "steerdns.toml", of.directory / "rtt.csv"
    command = [program, "learn", "--config", config, "--output", table]
    samples = of.directory / "samples.csv"
    if until is None:
        subprocess.run([*command, samples], check=True, stderr=subprocess.DEVNULL)
        return
    with subprocess.Popen(["awk", "-F,", f"$1 <= {until}", samples], stdout=subprocess.PIPE) as so_far:
        subprocess.run([*command, "--recent", "1h", "-"], stdin=so_far.stdout, check=True, stderr=subprocess.DEVNULL)


def served(program: str, of: World) -> world.Array:
    """The cluster of each network, by a steerdns that is started for it."""
    config = of.directory / "steerdns.toml"
    with (of.directory / "log").open("w+") as log, subprocess.Popen(
            [program, "serve", "--config", config], stderr=log, stdout=subprocess.DEVNULL) as server:
        try:
            return asked(port_of(of.directory / "log"), of)
        finally:
            server.terminate()


def port_of(log: Path) -> int:
    """The port on which the server says that it answers."""
    end = time.monotonic() + PATIENCE_S
    while time.monotonic() < end:
        for line in log.read_text().splitlines():
            if "127.0.0.1:" in line and "answering" in line:
                return int(line.split("127.0.0.1:", 1)[1].split('"')[0].split()[0].strip("],"))
        time.sleep(0.05)
    sys.exit(f"the server does not answer:\n{log.read_text()}")


def asked(port: int, of: World) -> world.Array:
    """Asks for the address of each network's client subnet (RFC 7871)."""
    question = b"".join(bytes([len(label)]) + label for label in (b"play", b"w", b"example", b"")) + struct.pack("!HH", 1, 1)
    chosen = []
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.connect(("127.0.0.1", port))
        client.settimeout(PATIENCE_S)
        for number, prefix in enumerate(of.prefixes):
            subnet = struct.pack("!HHHBB", 8, 7, 1, 24, 0) + ipaddress.ip_network(prefix).network_address.packed[:3]
            header = struct.pack("!6H", number % 65536, 0, 1, 0, 0, 1)
            client.send(header + question + b"\0" + struct.pack("!HHIH", 41, 1232, 0, len(subnet)) + subnet)
            answer = client.recv(1232)[len(header) + len(question):]
            chosen.append(answer[15] - 1)  # the last octet of the first address
    return np.array(chosen)


def figures(program: str, of: World, has_evenings: bool) -> tuple[world.Array, world.Array]:
    """The ms more than to the best cluster: by distance alone, and as served."""
    networks = world.read_csv(of.directory / "networks.csv")
    places = world.Places(networks["country"], networks["latitude"].astype(float), networks["longitude"].astype(float))
    nearest = world.cluster_distances_km(places).argmin(1)
    if not has_evenings:
        learn(program, of, None)
        chosen = served(program, of)
        return tuple(world.penalties(of.ms, choice)[of.tested] for choice in (nearest, chosen))
    by_distance, learnt = [], []
    for hour in HOURS:
        local = (hour + of.longitude / 15) % 24
        counts = of.tested & (local >= world.EVENING_HOURS[0]) & (local < world.EVENING_HOURS[1])
        learn(program, of, LAST_DAY + 3600 * hour)
        chosen = served(program, of)
        by_distance.append(world.penalties(of.evening_ms, nearest)[counts])
        learnt.append(world.penalties(of.evening_ms, chosen)[counts])
    return np.concatenate(by_distance), np.concatenate(learnt)


def million(program: str) -> None:
    """Prints the time and memory for a million networks with three clusters each, which the embedded country table places."""
    with tempfile.TemporaryDirectory() as name:
        directory, clusters = Path(name), list(world.CLUSTERS)
        write_files(directory, "")
        with (directory / "samples.csv").open("w") as log:
            for number in range(1_000_000):
                address = world.FIRST_NETWORK + 256 * number
                log.writelines(f"{world.MONDAY + (number * 7919 + turn) % 604800},{address},{clusters[(number + 5 * turn) % 12]},"
                               f"{200_000 + number * 31 % 90_000}\n" for turn in range(3))
        for options in [], ["--recent", "1h"]:
            command = [program, "learn", "--config", directory / "steerdns.toml", *options, directory / "samples.csv"]
            # A program that Python starts inherits its peak of memory, so `time` stands between them.
            said = subprocess.run(["/usr/bin/time", "-f", "%U %S %M", *command], stdout=subprocess.DEVNULL, stderr=subprocess.PIPE,
                                  text=True, check=True).stderr.splitlines()
            user, system, peak_kib = map(float, said[-1].split())
            print(f"{' '.join(['learn', *options])}: {said[1]}, {user + system:.1f} s of a processor, {peak_kib * 1024 / 1e6:.0f} MB")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("--seeds", type=int, default=10)
    parser.add_argument("--worlds", nargs="+", choices=KINDS, default=KINDS)
    parser.add_argument("--million", action="store_true", help="measure time and memory instead; needs GNU time")
    options = parser.parse_args()
    if options.million:
        million(options.program)
        return
    threading.Thread(target=accept_probes, daemon=True).start()
    print("| ms more than to the best cluster | distance alone | learnt | worst seed | 95th percentile | over 50 ms |\n"
          "| --- | --- | --- | --- | --- | --- |")
    for kind in options.worlds:
        rows = []
        for seed in range(1, options.seeds + 1):
            with tempfile.TemporaryDirectory() as directory:
                subprocess.run([sys.executable, world.__file__, "make", directory, "--seed", str(seed), *KINDS[kind]], check=True)
                of = made(Path(directory))
                distance, learnt = figures(options.program, of, "--evenings" in KINDS[kind])
                rows.append((distance.mean(), learnt.mean(), np.percentile(learnt, 95), 100 * (learnt > 50).mean()))
        distance, mean, late, far = np.mean(rows, axis=0)
        worst = max(row[1] for row in rows)
        print(f"| {kind} | {distance:.1f} | **{mean:.1f}** | {worst:.1f} | {late:.0f} | {far:.1f} % |", flush=True)


if __name__ == "__main__":
    main()
