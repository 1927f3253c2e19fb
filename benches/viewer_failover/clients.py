"""The clients other than the browser. Each one runs until its `ExitStack` is closed."""

import contextlib
import os
import re
import socket
import subprocess
import threading
from collections.abc import Callable
from contextlib import ExitStack

from sandbox.deployment import Deployment
from sandbox.processes import Daemon
from sandbox.topology import INGEST_HOSTNAMES, NODES, ORIGIN, PLAY_HOSTNAMES, ZONE, Host

from .model import Client, Server
from .playback import Playback

STREAM = "show"
HLS_URL = f"http://play.{ZONE}/hls/{STREAM}.m3u8"
RTMP_URL = f"rtmp://play.{ZONE}/watch/{STREAM}"
RETRY_LOOP = f"while sleep 0.25; do nc -z -w 1 play.{ZONE} 80 &&"

# With these options, each player writes a record to standard output for every frame that it shows.
FFMPEG_OUTPUT = "-an -vf realtime -fps_mode passthrough -flush_packets 1 -f framecrc -"
MPV = "mpv --no-config --load-scripts=no --osc=no --ytdl=no --vo=null --ao=null --term-status-msg='frame ${=time-pos}' 2>&1"
VIDEO_SINK, AUDIO_SINK = "checksumsink sync=true", "fakesink sync=true"
# VLC does not run as root.
VLC = "unshare --user vlc --intf dummy --no-dbus --no-osd --aout dummy --vout yuv --yuv-file /dev/fd/3 3>&1 1>&2"

# The configured players use the settings in docs/media-servers.md.
PLAYER_COMMANDS = {
    Client.FFMPEG_HLS: f"{RETRY_LOOP} ffmpeg -nostdin -v error -xerror -rw_timeout 2000000 -i {HLS_URL} {FFMPEG_OUTPUT}; done",
    Client.MPV: f"{MPV} --loop-playlist=force --network-timeout=2 --demuxer-lavf-o=rw_timeout=2000000 {HLS_URL}",
    Client.MPV_STOCK: f"{MPV} {HLS_URL}",
    Client.GSTREAMER: f"{RETRY_LOOP} gst-launch-1.0 -q souphttpsrc location={HLS_URL} ! hlsdemux ! decodebin name=d "
    f"d. ! video/x-raw ! queue ! watchdog timeout=3000 ! {VIDEO_SINK} d. ! audio/x-raw ! queue ! {AUDIO_SINK}; done",
    Client.GSTREAMER_STOCK: f"gst-launch-1.0 -q playbin3 video-sink='{VIDEO_SINK}' audio-sink='{AUDIO_SINK}' uri={HLS_URL}",
    Client.VLC_RTMP: f"{VLC} --repeat --avio-options='{{rw_timeout=2500000}}' {RTMP_URL}",
    Client.VLC: f"{VLC} --repeat --ipv4-timeout=2000 {HLS_URL}",
    Client.VLC_STOCK: f"{VLC} {HLS_URL}",
}
# The programs that the players need, and their Debian packages.
PLAYER_PACKAGES = {
    "mpv": "mpv",
    "vlc": "vlc-bin vlc-plugin-base",
    "gst-launch-1.0": "gstreamer1.0-tools gstreamer1.0-plugins-good gstreamer1.0-plugins-bad gstreamer1.0-libav",
}


def repeat(stack: ExitStack, interval_secs: float, action: Callable[[], None]) -> None:
    """Calls `action` in a thread, with a pause after each call, until `stack` is closed."""
    stopped = threading.Event()
    stack.callback(stopped.set)

    def loop() -> None:
        while not stopped.is_set():
            action()
            stopped.wait(interval_secs)

    threading.Thread(target=loop, daemon=True).start()


def start_encoder(stack: ExitStack, deployment: Deployment, server: Server) -> None:
    """Starts the encoder, with the backup hostname if `server` has one."""
    stack.callback(deployment.start_encoder(STREAM, INGEST_HOSTNAMES if server.has_backup_hostnames else INGEST_HOSTNAMES[:1]).kill)


def start_player(stack: ExitStack, deployment: Deployment, client: Client, server: Server) -> Playback:
    """Starts a player. Its picture moves while it reports frames that differ from the previous one."""
    if client == Client.FFMPEG_RTMP:
        player = deployment.start_rtmp_viewer(STREAM, "framecrc", PLAY_HOSTNAMES if server.has_backup_hostnames else PLAY_HOSTNAMES[:1])
    else:
        log = deployment.directory / f"{client.name.lower()}.log"
        player = Daemon(["sh", "-c", PLAYER_COMMANDS[client]], log, subprocess.PIPE)
    stack.callback(player.kill)
    playback = Playback()
    is_vlc = VLC in PLAYER_COMMANDS.get(client, "")
    separator = re.compile(b"FRAME\n" if is_vlc else b"[\r\n]")
    frame_pattern = re.compile(b"(?s).+" if is_vlc else rb"^0,.*|frame -?[\d.]+|^\d+:\d\d:.*")

    def read_frames() -> None:
        assert player.process.stdout
        incomplete = previous = b""
        while data := os.read(player.process.stdout.fileno(), 1 << 16):
            *records, incomplete = separator.split(incomplete + data)
            for frame in filter(None, map(frame_pattern.search, records)):
                if frame[0] != previous:
                    playback.advance()
                previous = frame[0]
        playback.has_stopped = True

    threading.Thread(target=read_frames, daemon=True).start()
    return playback


def observe_encoder(stack: ExitStack, deployment: Deployment) -> Playback:
    """Returns the encoder's playback, which moves while the origin receives the stream."""
    playback, previous_bytes = Playback(), 0

    def poll_origin() -> None:
        nonlocal previous_bytes
        with contextlib.suppress(OSError):
            match = re.search(r"<bytes_in>(\d+)", _read_stream_statistics(deployment))
            received_bytes = int(match[1]) if match else 0
            if received_bytes not in (0, previous_bytes):
                playback.advance()
            previous_bytes = received_bytes

    repeat(stack, 0.1, poll_origin)
    return playback


def find_ingest_node(deployment: Deployment) -> Host | None:
    """Returns the node that is pushing the encoder's stream to the origin."""
    publishers = [client for client in _read_stream_statistics(deployment).split("<client>") if "<publishing/>" in client]
    return next((node for node in NODES if publishers and f"<address>{node.address}<" in publishers[0]), None)


def _read_stream_statistics(deployment: Deployment) -> str:
    """Returns the origin's XML statistics for the encoder's stream, or an empty string if the origin has no such stream."""
    with socket.socket(socket.AF_UNIX) as origin:
        origin.connect(str(deployment.directory / ORIGIN.name / "stat.sock"))
        origin.sendall(b"GET /stat HTTP/1.0\r\n\r\n")
        with origin.makefile() as response:
            return response.read().partition(f"<name>{STREAM}</name>")[2].partition("</stream>")[0]
