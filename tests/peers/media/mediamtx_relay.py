"""Tests the files in packaging/mediamtx in a private network. Usage: mediamtx_relay.py MEDIAMTX"""

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from sandbox.network import Network, isolate
from sandbox.processes import Daemon, wait_until
from sandbox.programs import PACKAGING
from sandbox.topology import NODES, ORIGIN, Host

TIMEOUT_SECS = 90
FIRST_INGEST, _, SECOND_INGEST, EDGE = NODES


def write_origin_config(directory: Path) -> Path:
    """Copies origin.yml without the line that the manual says to delete for MediaMTX 1.17."""
    config = directory / "origin.yml"
    config.write_text(re.sub(r"(?m)^hlsCDNSecret:.*", "", (PACKAGING / "mediamtx/origin.yml").read_text()))
    return config


def publish(directory: Path, node: Host, path: str, user: str, width: int) -> Daemon:
    source = f"-re -f lavfi -i testsrc=size={width}x90:rate=10 -pix_fmt yuv420p -c:v libx264 -preset ultrafast -tune zerolatency -g 10"
    url = f"rtmp://{node.address}/{path}?user={user}&pass={user.upper()}-PASSWORD"
    return Daemon(["sh", "-c", f"while sleep 1; do ffmpeg -nostdin -v error {source} -f flv '{url}'; done"], directory / "encoder.log")


def read_picture_width(node: Host) -> int:
    """Returns the width of a frame that was decoded from the stream, or 0."""
    source = f"-rw_timeout 10000000 -analyzeduration 500000 -i rtmp://{node.address}/watch/show"
    frame = subprocess.run(f"ffmpeg -nostdin -v quiet {source} -frames:v 1 -pix_fmt gray -f rawvideo -".split(), stdout=subprocess.PIPE)
    return len(frame.stdout) // 90


def test_relay(mediamtx: str, directory: Path) -> None:
    network = Network(directory / "network", rtt_ms=0)

    def read_log(host: Host) -> str:
        return (directory / f"{host.name}.log").read_text()

    for host in (ORIGIN, FIRST_INGEST, SECOND_INGEST, EDGE):
        config = write_origin_config(directory) if host == ORIGIN else PACKAGING / "mediamtx/node.yml"
        Daemon(network.on(host, mediamtx, config), directory / f"{host.name}.log")

    probe = publish(directory, FIRST_INGEST, "live/probe-1", "probe", 160)
    assert wait_until(lambda: "is publishing to path 'live/probe-1'" in read_log(FIRST_INGEST), TIMEOUT_SECS), read_log(FIRST_INGEST)
    publish(directory, FIRST_INGEST, "live/show", "encoder", 160)
    assert wait_until(lambda: read_picture_width(EDGE) == 160, TIMEOUT_SECS), read_log(FIRST_INGEST) + read_log(EDGE)
    assert "probe-1" not in read_log(ORIGIN), read_log(ORIGIN)
    probe.kill()

    network.blackhole(FIRST_INGEST)
    publish(directory, SECOND_INGEST, "live/show", "encoder", 128)
    assert wait_until(lambda: read_picture_width(EDGE) == 128, TIMEOUT_SECS), read_log(ORIGIN) + read_log(EDGE)
    print("the edge plays the stream from both ingest nodes")


if __name__ == "__main__":
    if len(sys.argv) == 3:
        test_relay(sys.argv[1], Path(sys.argv[2]))
    else:
        # Debian installs `nft` outside of a normal user's search path.
        os.environ["PATH"] += ":/usr/sbin:/sbin"
        with tempfile.TemporaryDirectory() as temporary:
            sys.exit(subprocess.run(isolate([sys.executable, "-B", __file__, sys.argv[1], temporary])).returncode)
