"""Runs the origin, the nodes, the resolver and the ffmpeg clients from the files in packaging/reference."""

import shutil
import signal
import subprocess
from collections.abc import Sequence
from pathlib import Path

from .network import Network
from .processes import Daemon, SandboxError, run, wait_until
from .programs import PLAYER_SCRIPT, REFERENCE
from .topology import NODES, ORIGIN, RESOLVER, Host

# Generous, because a busy machine must not fail to start.
START_TIMEOUT_SECS = 60
CLIP_SECS = 8
# Silence that lasts exactly as long as a clip: 250 AAC frames, including the one that the AAC encoder adds.
SILENCE = f"-f lavfi -i anullsrc=r=32000:cl=mono,atrim=end_sample={249 * 1024}"
# The start of an H.264 filler unit, and of an access unit delimiter with the same payload.
FILLER, DELIMITER = b"\x0c" + b"\xff" * 8, b"\x09" + b"\xff" * 8
# A player starts three segments behind the live edge.
STARTUP_SEGMENTS = 3


class Deployment:
    """Everything except the nameserver. Each host has a directory with its files and its log."""

    def __init__(self, directory: Path, hls_js: Path, ingest_nodes: Sequence[Host], rtt_ms: float = 0) -> None:
        self.directory = directory
        self.network = Network(directory / "network", rtt_ms)
        self._hls_js = hls_js
        self._ingest_nodes = ingest_nodes
        self._daemons: dict[Host, Daemon] = {}
        self._start_nginx(ORIGIN, REFERENCE / "origin/nginx.conf")
        monitor = self.network.on(ORIGIN, REFERENCE / "origin/monitor.sh", self._encode_clip("monitor.flv", "-b:v 30k"))
        Daemon(monitor, directory / "monitor.log")
        # Padded to a realistic bitrate, because an encoder notices a silent server only when its send buffer is full.
        camera = self._encode_clip("camera.flv", "-b:v 2500k -minrate 2500k -maxrate 2500k -bufsize 500k -nal-hrd cbr -qmin 35", SILENCE)
        # nginx-rtmp omits delimiters from HLS segments, so HLS players spend no CPU time on the padding.
        camera.write_bytes(camera.read_bytes().replace(FILLER, DELIMITER))
        self._camera = directory / "camera.ffconcat"
        self._camera.write_text("ffconcat version 1.0\n" + f"file {camera.name}\nduration {CLIP_SECS}\n" * (3600 // CLIP_SECS * 24))
        resolver = self.network.on(RESOLVER, "unbound", "-d", "-c", REFERENCE / "sandbox/unbound.conf")
        self._daemons[RESOLVER] = Daemon(resolver, directory / "resolver.log")
        self.wait_for_stream("monitor")

    def playlist_path(self, stream: str) -> Path:
        """Returns the path of the media playlist that the origin writes for `stream`."""
        return self.directory / ORIGIN.name / f"hls/{stream}.m3u8"

    def wait_for_stream(self, stream: str) -> None:
        """Waits until the origin has enough segments of `stream` for a player to start."""
        playlist = self.playlist_path(stream)
        if not wait_until(lambda: playlist.exists() and playlist.read_text().count("#EXTINF") >= STARTUP_SEGMENTS, START_TIMEOUT_SECS):
            raise SandboxError(f"the stream `{stream}` did not reach the origin")

    def repair(self) -> None:
        """Repairs the network, and starts every node that is not running."""
        self.network.repair()
        for node in NODES:
            if node not in self._daemons:
                www = self.directory / node.name / "www"
                shutil.copytree(REFERENCE / "node/www", www, dirs_exist_ok=True)
                shutil.copyfile(PLAYER_SCRIPT, www / PLAYER_SCRIPT.name)
                shutil.copyfile(self._hls_js, www / "hls.min.js")
                if node in self._ingest_nodes:
                    roles = self.directory / node.name / "roles"
                    roles.mkdir(exist_ok=True)
                    shutil.copy(REFERENCE / "node/ingest.conf", roles)
                self._start_nginx(node, REFERENCE / "node/nginx.conf")

    def kill(self, node: Host) -> None:
        """Kills the node's nginx, so that connections are closed and new ones are refused."""
        if daemon := self._daemons.pop(node, None):
            daemon.kill()

    def blackhole(self, node: Host) -> None:
        """Drops all packets of the node, as in a power failure."""
        self.network.blackhole(node)

    def freeze(self, node: Host) -> None:
        """Disconnects the node from the origin, so that it keeps responding but its streams stop."""
        self.network.blackhole(node, ORIGIN)

    def flush_resolver(self) -> None:
        """Empties the resolver's cache. Only a reload also removes the answers that are specific to a client subnet."""
        self._daemons[RESOLVER].process.send_signal(signal.SIGHUP)

    def start_encoder(self, stream: str, hostnames: Sequence[str]) -> Daemon:
        """Publishes a test picture from the client host, for up to a day."""
        return Daemon([REFERENCE / "clients/publish.sh", self._camera, stream, *hostnames], self.directory / "encoder.log")

    def start_rtmp_viewer(self, stream: str, container: str, hostnames: Sequence[str]) -> Daemon:
        """Plays a stream on the client host, and writes it to a pipe in the given ffmpeg format."""
        return Daemon([REFERENCE / "clients/play.sh", stream, container, *hostnames], self.directory / "viewer.log", subprocess.PIPE)

    def _encode_clip(self, name: str, rate_options: str, audio_input: str = "") -> Path:
        source = f"-f lavfi -i testsrc=size=160x90:rate=10:duration={CLIP_SECS} {audio_input}"
        codec = "-pix_fmt yuv420p -c:v libx264 -profile:v baseline -preset ultrafast -g 10 -c:a aac"
        run(["ffmpeg", "-v", "error", *f"{source} {codec} {rate_options}".split(), self.directory / name])
        return self.directory / name

    def _start_nginx(self, host: Host, config: Path) -> None:
        """Starts nginx with the host's directory mounted as its /var/lib/nginx, and waits until it listens."""
        home, log = self.directory / host.name, self.directory / f"{host.name}.log"
        home.mkdir(exist_ok=True)
        pid_file = home / "nginx.pid"
        pid_file.unlink(missing_ok=True)
        script = 'mount --bind "$0" /var/lib/nginx && exec nginx -e stderr -c "$1" -g "$2"'
        options = f"daemon off; user root root; pid /var/lib/nginx/{pid_file.name};"
        daemon = Daemon(self.network.on(host, "unshare", "--mount", "sh", "-c", script, home, config, options), log)
        self._daemons[host] = daemon
        wait_until(lambda: pid_file.exists() or daemon.process.poll() is not None, START_TIMEOUT_SECS)
        if not pid_file.exists():
            raise SandboxError(f"nginx did not start on {host.name}:\n{log.read_text()}")
