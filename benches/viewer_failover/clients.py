"""The clients other than the browser. Each one runs until its `ExitStack` is closed."""

import contextlib
import http.client
import re
import select
import socket
import threading
from collections.abc import Callable
from contextlib import ExitStack

from sandbox.deployment import STARTUP_SEGMENTS, Deployment
from sandbox.topology import ORIGIN, ZONE

from .playback import Playback

# Viewers watch the stream that the origin publishes itself, so that their results do not include the encoder's failover.
VIEWED_STREAM = "monitor"
# One segment duration.
HLS_TIMEOUT_SECS = 2
HLS_POLL_SECS = 1
# Three segments of 2 s, plus the one that has just arrived.
HLS_MAX_BUFFER_SECS = 8
# The delay before a connection to the next address starts (RFC 8305).
CONNECTION_ATTEMPT_DELAY_SECS = 0.25


def repeat(stack: ExitStack, interval_secs: float, action: Callable[[], None]) -> None:
    """Calls `action` in a thread, with a pause after each call, until `stack` is closed."""
    stopped = threading.Event()
    stack.callback(stopped.set)

    def loop() -> None:
        while not stopped.is_set():
            action()
            stopped.wait(interval_secs)

    threading.Thread(target=loop, daemon=True).start()


class RacingConnection(http.client.HTTPConnection):
    """An HTTP connection that resolves its host for every reconnect, and uses the first address that accepts."""

    def connect(self) -> None:
        addresses = [entry[4] for entry in socket.getaddrinfo(self.host, self.port, socket.AF_INET, socket.SOCK_STREAM)]
        pending: list[socket.socket] = []
        with ExitStack() as attempts:
            while addresses or pending:
                if addresses:
                    pending.append(attempts.enter_context(socket.socket()))
                    pending[-1].setblocking(False)
                    pending[-1].connect_ex(addresses.pop(0))
                finished = select.select([], pending, [], CONNECTION_ATTEMPT_DELAY_SECS if addresses else HLS_TIMEOUT_SECS)[1]
                if not finished and not addresses:
                    break
                for attempt in finished:
                    pending.remove(attempt)
                    if attempt.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) == 0:
                        self.sock = attempt.dup()
                        self.sock.settimeout(HLS_TIMEOUT_SECS)
                        return
        raise ConnectionError(f"cannot connect to {self.host}")


def start_hls_player(stack: ExitStack) -> Playback:
    """Starts a model of a native HLS player, which keeps its connection open, has no DNS cache, and retries forever."""
    playback, connection = Playback(min_freeze_secs=0), RacingConnection(f"play.{ZONE}")
    loaded: set[str] = set()

    def fetch(name: str) -> bytes:
        connection.request("GET", f"/hls/{name}")
        response = connection.getresponse()
        body = response.read()
        if response.status != http.client.OK:
            raise http.client.HTTPException(response.status)
        return body

    def load_new_segments() -> None:
        try:
            for secs, name in re.findall(r"#EXTINF:([\d.]+).*\n(\S+)", fetch(f"{VIEWED_STREAM}.m3u8").decode())[-STARTUP_SEGMENTS:]:
                if name not in loaded:
                    fetch(name)
                    loaded.add(name)
                    playback.advance(float(secs), HLS_MAX_BUFFER_SECS)
        except (OSError, http.client.HTTPException):
            connection.close()

    repeat(stack, HLS_POLL_SECS, load_new_segments)
    return playback


def start_rtmp_viewer(stack: ExitStack, deployment: Deployment) -> Playback:
    """Starts the documented ffmpeg viewer. It has no buffer, so its picture moves only while frames arrive."""
    playback, viewer = Playback(), deployment.start_rtmp_viewer(VIEWED_STREAM, "framecrc")
    stack.callback(viewer.kill)

    def read_frames() -> None:
        for line in viewer.process.stdout or ():
            if not line.startswith(b"#"):
                playback.advance()

    threading.Thread(target=read_frames, daemon=True).start()
    return playback


def start_encoder(stack: ExitStack, deployment: Deployment, stream: str) -> Playback:
    """Starts the documented ffmpeg encoder. Its picture moves while the origin receives the stream."""
    playback, previous_bytes = Playback(), 0
    stack.callback(deployment.start_encoder(stream).kill)

    def poll_origin() -> None:
        nonlocal previous_bytes
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as origin:
            origin.connect(str(deployment.directory / ORIGIN.name / "stat.sock"))
            origin.sendall(b"GET /stat HTTP/1.0\r\n\r\n")
            with origin.makefile() as response:
                match = re.search(rf"<name>{stream}</name>.*?<bytes_in>(\d+)", response.read(), re.DOTALL)
            received_bytes = int(match[1]) if match else 0
            if received_bytes not in (0, previous_bytes):
                playback.advance()
            previous_bytes = received_bytes

    repeat(stack, 0.1, poll_origin)
    return playback
