"""Plays HLS with the files from `steerdns init` and packaging/mediamtx, in a private network. Usage: hls_caches.py MEDIAMTX STEERDNS"""

import os
import re
import subprocess
import sys
import tempfile
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urljoin, urlsplit

from mediamtx_relay import write_node_config
from sandbox import dns
from sandbox.nameserver import Steerdns
from sandbox.network import Network, isolate
from sandbox.processes import Daemon, run, wait_until
from sandbox.programs import PACKAGING
from sandbox.topology import NAMESERVER, NODES, ORIGIN, PLAY_HOSTNAMES, RESOLVER, ZONE, Host

TIMEOUT_SECS = 90
FRAME_RATE = 5
RECIPE = PACKAGING / "mediamtx"
PLAYLIST = "/watch/show/index.m3u8"
MONITOR_PLAYLIST = "/watch/monitor/index.m3u8"
*EDGES, INGEST = NODES
NAMESERVER_IPV6 = "2001:db8::53"
RESOLVER_IPV6 = "2001:db8::1"

CACHE_SITE = (RECIPE / "hls-cache.conf").read_text()

NGINX_CONFIG = """
daemon off; master_process off; user root root; pid nginx.pid; events {}
http {
    log_format requests '$request_uri $status $upstream_cache_status $http_user_agent';
    access_log access.log requests;
    include site.conf;
}
"""

# How MediaMTX 1.18.1 and later treat the first request for a stream. The mock also rejects a viewer's cookie.
MOCK_ORIGIN_SITE = """
server {
    listen 8888;
    if ($uri !~ /index.m3u8$) { return 401; }
    if ($http_authorization != "Bearer SECRET") { return 302 $uri?cookieCheck=1; }
    if ($http_cookie) { return 400; }
    return 200 "#EXTM3U";
}
"""

# Replaces the start of the cache's `server` block.
AUTHENTICATION = """
server {
    listen 127.0.0.1:9000;
    if ($cookie_login != subscriber) { return 403; }
    return 204;
}
server {
    auth_request /auth;
    location = /auth { internal; proxy_pass http://127.0.0.1:9000; }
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


def start_nginx(network: Network, host: Host, directory: Path, site: str) -> Daemon:
    directory.mkdir()
    (directory / "nginx.conf").write_text(NGINX_CONFIG)
    (directory / "site.conf").write_text(site)
    script = 'mount -t tmpfs cache /var/lib/nginx && exec nginx -e stderr -p "$PWD" -c nginx.conf'
    nginx = Daemon(network.on(host, "unshare", "--mount", "sh", "-c", script), directory / "nginx.log")
    assert wait_until((directory / "nginx.pid").exists, TIMEOUT_SECS)
    return nginx


class Edge:
    """A node that runs nginx with hls-cache.conf."""

    def __init__(self, network: Network, host: Host, directory: Path, site: str = CACHE_SITE) -> None:
        self.host = host
        self._directory = directory
        self.nginx = start_nginx(network, host, directory, site)

    def fetch(self, path: str, *options: str) -> str:
        """Returns the response with its headers, or nothing if the connection fails."""
        command = ["curl", "--silent", "--include", "--max-time", "20", *options, f"http://{self.host.address}{path}"]
        return subprocess.run(command, stdout=subprocess.PIPE, text=True, errors="replace").stdout

    def wait_for_stream(self, playlist: str) -> None:
        assert wait_until(lambda: "#EXTM3U" in self.fetch(playlist), TIMEOUT_SECS), self.fetch(playlist)

    def read_requests(self) -> list[Request]:
        lines = (self._directory / "access.log").read_text().splitlines()
        return [Request(*line.split(maxsplit=3)) for line in lines]

    def read_segment_requests(self) -> list[Request]:
        return [request for request in self.read_requests() if "_seg" in request.uri and request.status in ("200", "206")]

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
    Daemon(network.on(INGEST, mediamtx, write_node_config(directory)), directory / "ingest.log")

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
    run(steerdns.command(*f"init --zone {ZONE} {listen} --cluster sin={nodes} --service play=hls:80{MONITOR_PLAYLIST}".split()))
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
    # The player and the prober may never request a segment twice, so this acts as a second viewer.
    edge.fetch(edge.read_segment_requests()[-1].uri)
    assert wait_until(lambda: any(request.cache_status == "HIT" for request in edge.read_segment_requests()), TIMEOUT_SECS)

    segments = edge.read_segment_requests()
    from_origin = Counter(request.uri for request in segments if request.cache_status != "HIT")
    assert set(from_origin.values()) == {1}, segments


def assert_playlist_is_redundant(edge: Edge, stream: str, track_count: int) -> None:
    """Expects the three entries of docs/players.md, each with all tracks on its own hostname."""
    primary, backup = PLAY_HOSTNAMES
    path = f"/watch/{stream}/all.m3u8"
    playlist = edge.fetch(path, "-H", f"Host: {primary}")
    audio_uris = dict(re.findall(r'(?m)^#EXT-X-MEDIA:.*GROUP-ID="(\w+)".*URI="(.*?)"', playlist))
    entries = re.findall(r"(?m)^#EXT-X-STREAM-INF:(.*)\n(.*)", playlist)
    assert len(entries) == 3, playlist

    for (attributes, video_uri), hostname in zip(entries, (primary, backup, primary), strict=True):
        uris = {video_uri, *(audio_uris[group] for group in re.findall(r'AUDIO="(\w+)"', attributes))}
        assert len(uris) == track_count, playlist
        for uri in uris:
            url = urlsplit(urljoin(f"http://{primary}{path}", uri))
            assert url.hostname == hostname and "#EXTINF" in edge.fetch(url.path), (uri, playlist)


def assert_first_viewer_passes_newer_origin(network: Network, directory: Path) -> None:
    edge = Edge(network, EDGES[0], directory)
    for path in "/watch/first/index.m3u8", "/watch/second/all.m3u8":
        response = edge.fetch(path)
        assert "#EXTM3U" in response, response
    edge.nginx.kill()


def assert_auth_request_admits_only_subscribers(network: Network, directory: Path) -> None:
    edge = Edge(network, EDGES[1], directory, CACHE_SITE.replace("\nserver {", AUTHENTICATION))
    for path in PLAYLIST, "/watch/show/all.m3u8":
        for login, status in ("subscriber", 200), ("guest", 403):
            response = edge.fetch(path, "--cookie", f"login={login}")
            assert response.startswith(f"HTTP/1.1 {status}"), response
    edge.nginx.kill()


def test_access_rules(network: Network, directory: Path) -> None:
    (secret,) = re.findall(r"(?m)^# hlsCDNSecret: (\S+)", (RECIPE / "origin.yml").read_text())
    origin = start_nginx(network, ORIGIN, directory / "mock-origin", MOCK_ORIGIN_SITE.replace("SECRET", secret))
    assert_first_viewer_passes_newer_origin(network, directory / "public-edge")
    assert_auth_request_admits_only_subscribers(network, directory / "private-edge")
    origin.kill()


def test_caches(mediamtx: str, binary: Path, directory: Path) -> None:
    network = Network(directory / "network", rtt_ms=0)
    test_access_rules(network, directory)

    # Health checks must pass without any ingest node.
    Daemon(network.on(ORIGIN, mediamtx, RECIPE / "origin.yml"), directory / "origin.log")
    edges = [Edge(network, host, directory / host.name) for host in EDGES]
    for edge in edges:
        edge.wait_for_stream(MONITOR_PLAYLIST)
        assert edge.fetch("/healthz").startswith("HTTP/1.1 200")

    start_stream(network, mediamtx, directory)
    for edge in edges:
        edge.wait_for_stream(PLAYLIST)
    assert_playlist_is_redundant(edges[0], "show", track_count=2)
    assert_playlist_is_redundant(edges[0], "monitor", track_count=1)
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
