"""Plays HLS with the files from `steerdns init` and packaging/mediamtx, in a private network. Usage: hls_caches.py MEDIAMTX STEERDNS"""

import os
import re
import subprocess
import sys
import tempfile
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

from sandbox import dns
from sandbox.nameserver import Steerdns
from sandbox.network import Network, isolate
from sandbox.processes import Daemon, run, wait_until
from sandbox.programs import PACKAGING
from sandbox.topology import NAMESERVER, NODES, ORIGIN, RESOLVER, ZONE, Host

TIMEOUT_SECS = 90
FRAME_RATE = 5
RECIPE = PACKAGING / "mediamtx"
PLAYLIST = "/watch/show/index.m3u8"
*EDGES, INGEST = NODES
NAMESERVER_IPV6 = "2001:db8::53"
RESOLVER_IPV6 = "2001:db8::1"

NGINX_CONFIG = f"""
daemon off; master_process off; user root root; pid nginx.pid; events {{}}
http {{
    log_format requests '$request_uri $status $upstream_cache_status $http_user_agent';
    access_log access.log requests;
    include "{RECIPE}/hls-cache.conf";
}}
"""

# Like most carriers' resolvers, it sends no client subnet.
UNBOUND_CONFIG = f"""
server:
    interface: {RESOLVER.address}
    access-control: 0.0.0.0/0 allow
    username: ""
    chroot: ""
    pidfile: ""
    use-syslog: no
    module-config: "iterator"
    local-zone: "." refuse
    local-zone: "{ZONE}." transparent
stub-zone:
    name: "{ZONE}."
    stub-addr: {NAMESERVER.address}
    stub-addr: {NAMESERVER_IPV6}
"""


@dataclass(frozen=True)
class Request:
    """A line of an edge's access log."""

    uri: str
    status: str
    cache_status: str
    user_agent: str


class Edge:
    """A node that runs nginx with hls-cache.conf."""

    def __init__(self, network: Network, host: Host, directory: Path) -> None:
        self.host = host
        self._directory = directory
        directory.mkdir()
        (directory / "nginx.conf").write_text(NGINX_CONFIG)
        script = 'mount -t tmpfs cache /var/lib/nginx && exec nginx -e stderr -p "$PWD" -c nginx.conf'
        self.nginx = Daemon(network.on(host, "unshare", "--mount", "sh", "-c", script), directory / "nginx.log")

    def fetch(self, path: str, *options: str) -> str:
        """Returns the response with its headers, or nothing if the connection fails."""
        command = ["curl", "--silent", "--include", "--max-time", "20", *options, f"http://{self.host.address}{path}"]
        return subprocess.run(command, stdout=subprocess.PIPE, text=True, errors="replace").stdout

    def wait_for_stream(self) -> None:
        assert wait_until(lambda: "#EXTM3U" in self.fetch(PLAYLIST), TIMEOUT_SECS), self.fetch(PLAYLIST)

    def read_requests(self) -> list[Request]:
        lines = (self._directory / "access.log").read_text().splitlines()
        return [Request(*line.split(maxsplit=3)) for line in lines]

    def count_player_requests(self) -> int:
        return sum(request.user_agent.startswith("Lavf") for request in self.read_requests())


class Player:
    """ffmpeg without any input options. It logs one line for each packet."""

    def __init__(self, log: Path) -> None:
        self._log = log
        command = f"ffmpeg -nostdin -v error -i http://play.{ZONE}{PLAYLIST} -c copy -flush_packets 1 -f framecrc -"
        self._ffmpeg = Daemon(command.split(), log)

    def count_packets(self) -> tuple[int, int]:
        """Returns the numbers of video and audio packets so far."""
        assert self._ffmpeg.process.poll() is None, "the player exited"
        text = self._log.read_text()
        return text.count("\n0,"), text.count("\n1,")

    def assert_plays(self, secs: int) -> None:
        """Waits for `secs` more seconds of video, and then for more audio."""
        video, _ = self.count_packets()
        assert wait_until(lambda: self.count_packets()[0] >= video + secs * FRAME_RATE, TIMEOUT_SECS), "the video froze"
        _, audio = self.count_packets()
        assert wait_until(lambda: self.count_packets()[1] > audio, TIMEOUT_SECS), "the audio stopped"


def start_stream(network: Network, mediamtx: str, directory: Path) -> None:
    Daemon(network.on(ORIGIN, mediamtx, RECIPE / "origin.yml"), directory / "origin.log")
    Daemon(network.on(INGEST, mediamtx, RECIPE / "node.yml"), directory / "ingest.log")

    source = f"-re -f lavfi -i testsrc=size=64x36:rate={FRAME_RATE}[out0];anullsrc=r=22050:cl=mono[out1]"
    codecs = f"-pix_fmt yuv420p -c:v libx264 -preset ultrafast -tune zerolatency -g {2 * FRAME_RATE} -c:a aac"
    url = f"rtmp://{INGEST.address}/live/show?user=encoder&pass=ENCODER-PASSWORD"
    assert wait_until(lambda: ":1935" in run(network.on(INGEST, "ss", "-Hltn")), TIMEOUT_SECS)
    Daemon(f"ffmpeg -nostdin -v error {source} {codecs} -f flv {url}".split(), directory / "encoder.log")


def start_dns(network: Network, binary: Path, directory: Path) -> Steerdns:
    """Starts steerdns with one cluster of all edges, and a resolver that reaches it over IPv4 and IPv6."""
    run(network.on(RESOLVER, *"ip link add eth1 type veth peer name eth1 netns".split(), directory / "network" / NAMESERVER.name))
    for host, address in (NAMESERVER, NAMESERVER_IPV6), (RESOLVER, RESOLVER_IPV6):
        run(network.on(host, "ip", "-batch", "-"), f"link set eth1 up\naddress add {address}/64 dev eth1 nodad")

    steerdns = Steerdns(network, binary, directory / "steerdns")
    listen = f"--nameserver {NAMESERVER.address}+{NAMESERVER_IPV6} --listen {NAMESERVER.address}:53 --listen [{NAMESERVER_IPV6}]:53"
    nodes = ",".join(f"{host.address}@{host.address}" for host in EDGES)
    run(steerdns.command(*f"init --zone {ZONE} {listen} --cluster sin={nodes} --service play=hls:80{PLAYLIST}".split()))
    steerdns.start()

    (directory / "unbound.conf").write_text(UNBOUND_CONFIG)
    Daemon(network.on(RESOLVER, "unbound", "-d", "-c", directory / "unbound.conf"), directory / "unbound.log")
    return steerdns


def resolves_to(edges: list[Edge]) -> bool:
    answer = dns.query(RESOLVER, "play")
    return answer is not None and answer.addresses == {edge.host.address for edge in edges}


def has_queried_over_ipv6(network: Network) -> bool:
    return re.search(r"Udp6InDatagrams\s+[1-9]", run(network.on(RESOLVER, "cat", "/proc/net/snmp6"))) is not None


def assert_playlist_suits_every_viewer(edge: Edge) -> None:
    """Requests the playlist as a browser does, until one such request has filled the cache."""

    def fill_cache() -> bool:
        response = edge.fetch(f"{PLAYLIST}?token=secret", "-H", "Accept-Encoding: gzip", "-H", "Origin: https://example.com")
        assert "#EXTM3U" in response and "?" not in response, response
        assert re.findall("Access-Control-Allow-Origin: (.*)", response) == ["*"], response
        return any("secret" in request.uri and request.cache_status in ("MISS", "EXPIRED") for request in edge.read_requests())

    assert wait_until(fill_cache, TIMEOUT_SECS)


def assert_segments_were_cached(edge: Edge) -> None:
    segments = [request for request in edge.read_requests() if "_seg" in request.uri and request.status in ("200", "206")]
    from_origin = Counter(request.uri for request in segments if request.cache_status != "HIT")
    assert set(from_origin.values()) == {1} and len(segments) > len(from_origin), segments


def test_caches(mediamtx: str, binary: Path, directory: Path) -> None:
    network = Network(directory / "network", rtt_ms=0)
    start_stream(network, mediamtx, directory)
    edges = [Edge(network, host, directory / host.name) for host in EDGES]
    for edge in edges:
        edge.wait_for_stream()
    assert_playlist_suits_every_viewer(edges[0])

    steerdns = start_dns(network, binary, directory)
    assert wait_until(lambda: resolves_to(edges), TIMEOUT_SECS), "the resolver's viewers do not get all nodes"
    player = Player(directory / "player.log")
    player.assert_plays(15)
    assert wait_until(lambda: has_queried_over_ipv6(network), TIMEOUT_SECS)
    assert "SegmentsDiffer" not in run(steerdns.command("status", "--format", "json"))

    # The player may use several nodes at once, so only the least used one survives.
    survivor, *others = sorted(edges, key=Edge.count_player_requests)
    for edge in others:
        edge.nginx.kill()
    assert wait_until(lambda: resolves_to([survivor]), TIMEOUT_SECS)
    player.assert_plays(10)
    assert_segments_were_cached(survivor)
    print("ffmpeg kept playing after its nodes were killed")


def main() -> int:
    # Debian installs servers outside of a normal user's search path.
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    os.environ["no_proxy"] = "*"
    with tempfile.TemporaryDirectory() as temporary:
        status = subprocess.run(isolate([sys.executable, "-B", *sys.argv, temporary])).returncode
        if status != 0:
            subprocess.run(["tail", "--lines=20", *Path(temporary).rglob("*.log")])
        return status


if __name__ == "__main__":
    if len(sys.argv) == 4:
        test_caches(sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3]))
    else:
        sys.exit(main())
