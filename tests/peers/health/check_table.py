"""Tests media checks against healthy and broken nodes. Usage: check_table.py STEERDNS MEDIAMTX

Each row is a cluster of one node, under the `hls` check that `steerdns init` writes or one of `PLAYBACK_CHECKS`.
A change to a check adds a row to both `HEALTHY` and `BROKEN`.
"""

import http.client
import json
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from sandbox.network import Network, isolate
from sandbox.processes import Daemon, run, wait_until
from sandbox.topology import CLIENT, NODES, ZONE, Host

HOSTNAME, PATH = f"play.{ZONE}", "/monitor/index.m3u8"
ADMIN, SLOW_ORIGIN = "127.0.0.1:8053", "127.0.0.1:8080"
RTT_MS = 300
# Also the keyframe interval.
SEGMENT_SECS = 2
# The documented times: `detect_within`, and what a stalled playlist or a kept session adds to it.
DETECT_SECS, STALL_SECS, SESSION_SECS = 9, SEGMENT_SECS + 13, 30
# What cached frames add to the detection time.
CACHE_SECS = 17
START_TIMEOUT_SECS = 90
# How long the healthy nodes are watched, which exceeds a slow start and a session.
WATCH_SECS = 42
# Overlapping probes may each start a session.
MAX_SESSIONS = 6
PLAYBACK_CHECKS = f"""
[check.rtmp]
kind = "rtmp"
play = "monitor"
[check.flv]
kind = "flv"
host = "{HOSTNAME}"
path = "/monitor.flv"
tls = true
"""
FLV_HEADER = b"FLV\x01\x05\0\0\0\x09\0\0\0\0"


@dataclass(frozen=True)
class Node:
    name: str
    # Directives for nginx's `server` block. `None` runs MediaMTX instead.
    nginx: str | None = ""
    # Any host but `CLIENT` is `RTT_MS` away.
    host: Host = CLIENT
    segment_secs: int = SEGMENT_SECS
    segment_suffix: str = ".ts"
    playlist_tags: str = ""
    # Maps the clock to the newest media time.
    position: Callable[[float], float] = float
    # `play` is the `hls` check. With `rtmp`, the `nginx` directives are for nginx-rtmp's application.
    check: str = "play"


@dataclass(frozen=True)
class BrokenNode(Node):
    """A node that works until the file `broken` appears in its directory, and its server receives `fault_signal`."""

    fault_signal: signal.Signals | None = None
    # Stops the playlist, or the publisher of an RTMP stream.
    stalls: bool = False
    down_within_secs: int = DETECT_SECS


def when_broken(action: str) -> str:
    return f"if (-f $document_root/broken) {{ {action}; }}"


def start_session(query: str, directives: str = "") -> str:
    playlist = rf"#EXTM3U\n#EXT-X-STREAM-INF:BANDWIDTH=1\nmedia.m3u8{query}\n"
    return f'location = {PATH} {{ access_log sessions.log; {directives} return 200 "{playlist}"; }}'


def require_session(variable: str) -> str:
    return f'location = /monitor/media.m3u8 {{ if ({variable} = "") {{ return 401; }} }}'


def on_segments(directives: str) -> str:
    return f"location ~ ts$ {{ {directives} try_files /segment =404; }}"


CACHE = f"location ~ ts$ {{ proxy_pass http://{SLOW_ORIGIN}; proxy_cache hls; proxy_cache_valid 1m; proxy_cache_lock on; }}"
SET_COOKIE = "add_header Set-Cookie id=$request_id;"
MAP_TAG = '#EXT-X-MAP:URI="init.mp4"\n'
DEFINE_TAG = '#EXT-X-DEFINE:NAME="type",VALUE="ts"\n'
REJECT, LOSE = when_broken("return 403"), when_broken("return 404")
TRICKLE = "limit_rate 1; rewrite ^ /segment break"
HANG = when_broken(TRICKLE)
# Four of every ten connections, but never two in a row.
SOMETIMES_HANG = 'set $fault ""; ' + when_broken("set $fault $connection") + on_segments(f"if ($fault ~ [1469]$) {{ {TRICKLE}; }}")
# As in the reference deployment.
WAIT_VIDEO = "wait_video on;"
# The keyframe arrives after two seconds.
SLOW_FLV = "limit_rate 1000;"
# Every viewer starts with the same frame, and gets ten more each second.
STILL_FLV = "location = /monitor.flv { limit_rate_after 2000; limit_rate 1000; try_files /still.flv =404; }"
# The same, but the frames stop after those of the first second.
CACHED_FLV = STILL_FLV.replace("try_files", when_broken("rewrite ^ /cached.flv last") + " try_files")
CACHED_FLV += "location = /cached.flv { limit_rate_after 2000; limit_rate 1000; }"

# These nodes never go down or get limited.
HEALTHY = (
    Node("near"),
    Node("distant", host=NODES[0]),
    Node("no-keep-alive", "keepalive_timeout 0;"),
    Node("locking-cache", CACHE, segment_secs=10),
    Node("plain-cache", CACHE.replace("lock on", "lock off"), segment_secs=10),
    Node("redirect", f"location = {PATH} {{ return 302 /monitor/media.m3u8; }}"),
    Node("url-session", start_session("?id=$request_id") + require_session("$arg_id")),
    Node("cookie-session", start_session("", SET_COOKIE) + require_session("$cookie_id")),
    Node("variables", segment_suffix=".{$type}", playlist_tags=DEFINE_TAG),
    Node("fmp4", segment_suffix=".mp4", playlist_tags=MAP_TAG),
    Node("one-missing-segment", f"location ~ /{int(time.monotonic()) // SEGMENT_SECS + 20}.ts$ {{ return 404; }}"),
    Node("bursts", position=lambda now: now - now % (2 * SEGMENT_SECS)),
    Node("long-cache", position=lambda now: now - now % 11),
    Node("constant-delay", position=lambda now: now - 30),
    Node("catches-up", position=lambda now: now - now % 20 if now % 20 < 3 else now),
    Node("slow-source", position=lambda now: 0.7 * now),
    Node("restarts", position=lambda now: now % 30),
    Node("mediamtx", None),
    Node("distant-mediamtx", None, host=NODES[1]),
    Node("rtmp-keyframes", WAIT_VIDEO, check="rtmp"),
    Node("distant-rtmp-keyframes", WAIT_VIDEO, host=NODES[3], check="rtmp"),
    Node("distant-flv-keyframes", SLOW_FLV, host=NODES[3], check="flv"),
    Node("flv-still-picture", STILL_FLV, check="flv"),
)

# These nodes go down in the documented time, and stay down.
BROKEN = (
    BrokenNode("refused", fault_signal=signal.SIGKILL),
    BrokenNode("frozen", fault_signal=signal.SIGSTOP),
    BrokenNode("frozen-mediamtx", None, fault_signal=signal.SIGSTOP),
    BrokenNode("bad-gateway", when_broken("return 502")),
    BrokenNode("stalled-playlist", stalls=True, down_within_secs=DETECT_SECS + STALL_SECS),
    BrokenNode("missing-segments", on_segments(LOSE)),
    BrokenNode("distant-missing-segments", on_segments(LOSE), host=NODES[2]),
    BrokenNode("variables-missing-segments", on_segments(LOSE), segment_suffix=".{$type}", playlist_tags=DEFINE_TAG),
    BrokenNode("missing-init", f"location ~ init {{ {LOSE} try_files /segment =404; }}", segment_suffix=".mp4", playlist_tags=MAP_TAG),
    BrokenNode("hung-segments", on_segments(HANG), segment_secs=6, down_within_secs=DETECT_SECS + 6),
    BrokenNode("some-hung-segments", SOMETIMES_HANG, segment_secs=6, down_within_secs=WATCH_SECS - 2),
    BrokenNode("url-session-rejected", start_session("?id=$request_id", REJECT), down_within_secs=DETECT_SECS + SESSION_SECS),
    BrokenNode("cookie-session-rejected", start_session("", SET_COOKIE + REJECT), down_within_secs=DETECT_SECS + SESSION_SECS),
    BrokenNode("rtmp-no-media", WAIT_VIDEO, check="rtmp", stalls=True),
    BrokenNode("distant-rtmp-no-media", WAIT_VIDEO, host=NODES[3], check="rtmp", stalls=True),
    BrokenNode("distant-rtmp-frozen", WAIT_VIDEO, host=NODES[3], check="rtmp", fault_signal=signal.SIGSTOP),
    BrokenNode("distant-flv-no-media", SLOW_FLV + when_broken("set $limit_rate 300"), host=NODES[3], check="flv"),
    BrokenNode("flv-cached-frames", CACHED_FLV, check="flv", down_within_secs=DETECT_SECS + CACHE_SECS),
)

ROWS: tuple[Node, ...] = (*HEALTHY, *BROKEN)


def probe_address(node: Node) -> str:
    return f"127.0.1.{ROWS.index(node) + 1}" if node.host == CLIENT else node.host.address


def probe_endpoint(node: Node) -> str:
    """The nodes of the playback checks share a distant host."""
    return f"{probe_address(node)}:{443 if node.check == 'play' else 2000 + ROWS.index(node)}"


def encode_flv_tag(kind: int, body: bytes) -> bytes:
    return bytes([kind]) + len(body).to_bytes(3, "big") + bytes(7) + body + (11 + len(body)).to_bytes(4, "big")


def write_playlists(nodes: tuple[Node, ...]) -> None:
    """Acts as the packager of the nginx nodes, forever."""
    while True:
        for node in nodes:
            if isinstance(node, BrokenNode) and node.stalls and Path(node.name, "broken").exists():
                continue
            first = int(node.position(time.monotonic()) / node.segment_secs)
            header = f"#EXTM3U\n#EXT-X-TARGETDURATION:{node.segment_secs}\n#EXT-X-MEDIA-SEQUENCE:{first}\n{node.playlist_tags}"
            segments = (f"#EXTINF:{node.segment_secs}.0,\n{first + index}{node.segment_suffix}\n" for index in range(5))
            draft = Path(node.name, "draft")
            draft.write_text(header + "".join(segments))
            draft.replace(f"{node.name}/monitor/media.m3u8")
        time.sleep(1 - time.monotonic() % 1)


def start_nginx(network: Network, node: Node, listen: str) -> Daemon:
    home = Path(node.name).resolve()
    (home / "monitor").mkdir(parents=True)
    (home / "monitor/index.m3u8").write_text("#EXTM3U\n#EXT-X-STREAM-INF:BANDWIDTH=1\nmedia.m3u8\n")
    (home / "segment").write_bytes(b"G" * 500_000)
    video = encode_flv_tag(9, b"\x17\0\0\0\0") + encode_flv_tag(9, b"\x17\x01\0\0\0")
    (home / "monitor.flv").write_bytes(FLV_HEADER + encode_flv_tag(18, bytes(2180)) + video)
    frame = encode_flv_tag(9, b"\x27\x01" + bytes(83))
    (home / "still.flv").write_bytes(FLV_HEADER + video + frame * 600)
    (home / "cached.flv").write_bytes(FLV_HEADER + video + frame * 10 + encode_flv_tag(18, bytes(60_000)))
    temporary = "".join(f"{kind}_temp_path temp; " for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (home / "nginx.conf").write_text(f"""daemon off; master_process off; user root; pid pid; events {{}}
        http {{ access_log off; {temporary} proxy_cache_path cache keys_zone=hls:1m;
            ssl_certificate ../cert.pem; ssl_certificate_key ../key.pem; ssl_protocols TLSv1.3;
            server {{ listen {listen}; root {home}; {node.nginx} location ~ (ts|mp4)$ {{ try_files /segment =404; }} }} }}""")
    return Daemon(network.on(node.host, "nginx", "-p", home, "-c", "nginx.conf", "-e", "stderr"), home / "server.log")


def start_nginx_rtmp(network: Network, node: Node) -> Daemon:
    """Returns the publisher if the node stalls, and otherwise the server."""
    home = Path(node.name).resolve()
    (home / "monitor").mkdir(parents=True)
    (home / "nginx.conf").write_text(f"""load_module /usr/lib/nginx/modules/ngx_rtmp_module.so;
        daemon off; master_process off; user root; pid pid; events {{}}
        rtmp {{ access_log off; server {{ listen {probe_endpoint(node)}; application live {{ live on; {node.nginx} }} }} }}""")
    server = Daemon(network.on(node.host, "nginx", "-p", home, "-c", "nginx.conf", "-e", "stderr"), home / "server.log")
    assert wait_until((home / "pid").exists, START_TIMEOUT_SECS), (home / "server.log").read_text()

    publish = f"ffmpeg -nostdin -v error -re -stream_loop -1 -i ../clip.flv -c copy -f flv rtmp://{probe_endpoint(node)}/live/monitor"
    publisher = Daemon(network.on(node.host, *publish.split()), home / "server.log")
    return publisher if isinstance(node, BrokenNode) and node.stalls else server


def start_mediamtx(network: Network, node: Node, mediamtx: str) -> Daemon:
    home, address = Path(node.name).resolve(), probe_address(node)
    (home / "monitor").mkdir(parents=True)
    publish = f"ffmpeg -nostdin -v error -re -i ../clip.flv -c copy -f flv rtmp://{address}/monitor"
    config = {
        **dict.fromkeys(("rtsp", "webrtc", "srt"), False),
        "rtmpAddress": f"{address}:1935",
        "hlsAddress": f"{address}:443",
        "hlsEncryption": True,
        "hlsServerCert": "../cert.pem",
        "hlsServerKey": "../key.pem",
        "paths": {"monitor": {"runOnInit": publish, "runOnInitRestart": True}},
    }
    (home / "mediamtx.yml").write_text(json.dumps(config))
    return Daemon(network.on(node.host, mediamtx, "mediamtx.yml"), home / "server.log")


def start_node(network: Network, node: Node, mediamtx: str) -> Daemon:
    if node.nginx is None:
        return start_mediamtx(network, node, mediamtx)
    if node.check == "rtmp":
        return start_nginx_rtmp(network, node)
    return start_nginx(network, node, f"{probe_endpoint(node)} ssl")


def start_nodes(mediamtx: str) -> dict[Node, Daemon]:
    network = Network(Path("network").resolve(), RTT_MS)
    subject = f"-subj /CN={HOSTNAME} -addext subjectAltName=DNS:{HOSTNAME} -addext basicConstraints=CA:FALSE"
    run(f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 {subject} -keyout key.pem -out cert.pem".split())
    encoder = f"-pix_fmt yuv420p -c:v libx264 -preset ultrafast -g {5 * SEGMENT_SECS}"
    run(f"ffmpeg -f lavfi -i testsrc=size=160x90:rate=5 -t 180 {encoder} clip.flv".split())
    # A segment takes 4 to 5 seconds, which exceeds the check's timeout.
    start_nginx(network, Node("origin", "limit_rate 100k;"), SLOW_ORIGIN)
    return {node: start_node(network, node, mediamtx) for node in ROWS}


def start_steerdns(steerdns: str) -> None:
    """Changes only the root certificate of the `hls` check."""
    clusters = []
    for number, node in enumerate(ROWS, 1):
        clusters += [f"--cluster={node.name}=198.51.100.{number}@{probe_endpoint(node)}", f"--location={node.name}=1,{number}"]
    run([steerdns, "init", f"--zone={ZONE}", "--listen=127.0.0.1:5300", f"--admin={ADMIN}", f"--service=play=hls:443{PATH}", *clusters])

    config, services = Path("zones/clusters.toml"), Path(f"zones/{ZONE}.toml")
    text = config.read_text() + PLAYBACK_CHECKS
    for node in ROWS:
        text = text.replace(f"[cluster.{node.name}]\n", f'[cluster.{node.name}]\ncheck = "{node.check}"\n')
    config.write_text(text.replace("tls = true", 'tls = true\nroots = "roots.pem"'))
    services.write_text(services.read_text().replace('check = "play"\n', ""))
    Path("zones/roots.pem").write_text(Path("cert.pem").read_text())
    Daemon([steerdns, "serve"], Path("steerdns.log"))


def fetch_clusters() -> dict[str, Any]:
    """Returns the status of each cluster, or nothing if the server does not listen."""
    connection = http.client.HTTPConnection(ADMIN, timeout=START_TIMEOUT_SECS)
    try:
        connection.request("GET", "/status")
        return {cluster["cluster"]: cluster for cluster in json.load(connection.getresponse()).get("clusters", [])}
    except ConnectionRefusedError:
        return {}
    finally:
        connection.close()


def fetch_down_clusters() -> set[str]:
    return {name for name, cluster in fetch_clusters().items() if cluster["targets"][0]["verdict"] == "down"}


def is_up(cluster: dict[str, Any]) -> bool:
    return cluster["targets"][0]["verdict"] in ("up", "suspect")


def count_sessions(node: Node) -> int:
    log = Path(node.name, "sessions.log")
    return len(log.read_text().splitlines()) if log.exists() else 0


def test_table(steerdns: str, mediamtx: str) -> None:
    servers = start_nodes(mediamtx)
    threading.Thread(target=write_playlists, args=(BROKEN,), daemon=True).start()
    start_steerdns(steerdns)
    # Slowness limits a cluster only after a recovery, so the healthy nodes start without a stream.
    waiting = {node.name for node in HEALTHY if node.nginx is not None and node.check == "play"}
    assert wait_until(lambda: waiting <= fetch_down_clusters(), START_TIMEOUT_SECS), Path("steerdns.log").read_text()
    threading.Thread(target=write_playlists, args=(HEALTHY,), daemon=True).start()
    wait_until(lambda: sum(map(is_up, fetch_clusters().values())) == len(ROWS), START_TIMEOUT_SECS)
    clusters = fetch_clusters()
    assert clusters, Path("steerdns.log").read_text()
    errors = {name: f"did not come up: {cluster['targets']}" for name, cluster in clusters.items() if not is_up(cluster)}

    earlier_sessions = {node: count_sessions(node) for node in HEALTHY}
    for broken in BROKEN:
        Path(broken.name, "broken").touch()
        if broken.fault_signal:
            servers[broken].process.send_signal(broken.fault_signal)
        if broken.stalls and broken.check == "rtmp":
            servers[broken].process.send_signal(signal.SIGSTOP)

    started, last_up_secs = time.monotonic(), dict.fromkeys(BROKEN, 0.0)
    while (elapsed := time.monotonic() - started) < WATCH_SECS:
        clusters = fetch_clusters()
        last_up_secs.update({node: elapsed for node in BROKEN if is_up(clusters[node.name])})
        for healthy in HEALTHY:
            cluster = clusters[healthy.name]
            if not is_up(cluster) or cluster.get("client_limit") is not None:
                errors.setdefault(healthy.name, f"down or limited after {elapsed:.1f} s: {cluster}")
        time.sleep(0.5)

    for broken, secs in last_up_secs.items():
        print(f"{broken.name}: last up after {secs:.1f} s")
        if secs > broken.down_within_secs:
            errors.setdefault(broken.name, f"not down within {broken.down_within_secs} s")
    for healthy, earlier in earlier_sessions.items():
        if (sessions := count_sessions(healthy) - earlier) > MAX_SESSIONS:
            errors.setdefault(healthy.name, f"{sessions} sessions")
    for name, error in errors.items():
        print(f"FAILED {name}: {error}\n{Path(name, 'server.log').read_text()[-500:]}")
    assert not errors, Path("steerdns.log").read_text()


if __name__ == "__main__":
    if len(sys.argv) == 4:
        os.chdir(sys.argv[3])
        test_table(sys.argv[1], sys.argv[2])
    else:
        # Debian installs nginx outside of a normal user's search path.
        os.environ["PATH"] += ":/usr/sbin:/sbin"
        with tempfile.TemporaryDirectory() as directory:
            sys.exit(subprocess.run(isolate([sys.executable, "-B", __file__, *map(os.path.abspath, sys.argv[1:]), directory])).returncode)
