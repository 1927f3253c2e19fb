"""Tests the files in packaging/mediamtx in a private network. Usage: mediamtx_relay.py MEDIAMTX"""

import os
import re
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

from sandbox.network import Network, isolate
from sandbox.processes import Daemon, run, wait_until
from sandbox.programs import PACKAGING
from sandbox.topology import NODES, ORIGIN, Host

TIMEOUT_SECS = 90
# Viewers notice sound that is about 125 ms late (ITU-R BT.1359).
MAX_SOUND_DELAY_MS = 50
FIRST_INGEST, _, SECOND_INGEST, EDGE = NODES


def write_node_config(directory: Path) -> Path:
    """Copies node.yml with its users uncommented."""
    config = directory / "node.yml"
    config.write_text(re.sub(r"(?m)^  # (- user|  )", r"  \1", (PACKAGING / "mediamtx/node.yml").read_text()))
    return config


def encode_clip(directory: Path, width: int) -> Path:
    """Uses B-frames, like most encoders, and noise, so that each packet can be recognized."""
    clip = directory / f"{width}.flv"
    source = f"-f lavfi -i testsrc2=size={width}x90:rate=30 -f lavfi -i anoisesrc=r=48000 -t {TIMEOUT_SECS}"
    codecs = "-pix_fmt yuv420p -c:v libx264 -preset veryfast -bf 3 -g 30 -c:a aac -aac_coder fast -b:a 64k"
    run(f"ffmpeg -nostdin -v error {source} {codecs} {clip}".split())
    return clip


def publish(clip: Path, node: Host, path: str, user: str) -> Daemon:
    url = f"rtmp://{node.address}/{path}?user={user}&pass={user.upper()}-PASSWORD"
    command = f"ffmpeg -nostdin -v error -re -i {clip} -c copy -f flv '{url}'"
    return Daemon(["sh", "-c", f"while sleep 1; do {command}; done"], clip.parent / "encoder.log")


def read_packet_times(source: str, secs: int) -> dict[tuple[str, str, str], float]:
    """Returns the presentation time of each packet in seconds, by its track (0 is video, 1 is audio), size and checksum."""
    text = run(f"ffmpeg -nostdin -v error -rw_timeout 20000000 -i {source} -t {secs} -map 0:v -map 0:a -c copy -f framecrc -".split())
    units = {track: int(a) / int(b) for track, a, b in re.findall(r"#tb (\d): (\d+)/(\d+)", text)}
    rows = [line.replace(",", " ").split() for line in text.splitlines() if not line.startswith("#")]
    return {(track, size, checksum): int(time) * units[track] for track, _, time, _, size, checksum, *_ in rows}


def assert_sound_matches_picture(clip: Path, url: str) -> None:
    sent = read_packet_times(str(clip), TIMEOUT_SECS)
    shifts: dict[str, list[float]] = {"0": [], "1": []}
    for packet, time in read_packet_times(url, 3).items():
        if packet in sent:
            shifts[packet[0]].append(time - sent[packet])

    delay_ms = 1000 * (statistics.median(shifts["1"]) - statistics.median(shifts["0"]))
    assert abs(delay_ms) < MAX_SOUND_DELAY_MS, f"the sound of {url} is {delay_ms:.0f} ms late"


def read_picture_width(node: Host) -> int:
    """Returns the width of a frame that was decoded from the stream, or 0."""
    source = f"-rw_timeout 10000000 -i rtmp://{node.address}/watch/show"
    frame = subprocess.run(f"ffmpeg -nostdin -v quiet {source} -frames:v 1 -pix_fmt gray -f rawvideo -".split(), stdout=subprocess.PIPE)
    return len(frame.stdout) // 90


def test_relay(mediamtx: str, directory: Path) -> None:
    network = Network(directory / "network", rtt_ms=0)

    def read_log(host: Host) -> str:
        return (directory / f"{host.name}.log").read_text()

    node_config = write_node_config(directory)
    for host in (ORIGIN, FIRST_INGEST, SECOND_INGEST, EDGE):
        config = PACKAGING / "mediamtx/origin.yml" if host == ORIGIN else node_config
        Daemon(network.on(host, mediamtx, config), directory / f"{host.name}.log")

    clip = encode_clip(directory, 160)
    probe = publish(clip, FIRST_INGEST, "live/probe-1", "probe")
    assert wait_until(lambda: "is publishing to path 'live/probe-1'" in read_log(FIRST_INGEST), TIMEOUT_SECS), read_log(FIRST_INGEST)
    publish(clip, FIRST_INGEST, "live/show", "encoder")
    assert wait_until(lambda: read_picture_width(EDGE) == 160, TIMEOUT_SECS), read_log(FIRST_INGEST) + read_log(EDGE)
    assert "probe-1" not in read_log(ORIGIN), read_log(ORIGIN)
    probe.kill()
    assert_sound_matches_picture(clip, f"rtmp://{EDGE.address}/watch/show")

    network.blackhole(FIRST_INGEST)
    publish(encode_clip(directory, 128), SECOND_INGEST, "live/show", "encoder")
    assert wait_until(lambda: read_picture_width(EDGE) == 128, TIMEOUT_SECS), read_log(ORIGIN) + read_log(EDGE)
    print("the edge plays the stream in sync, and from both ingest nodes")


if __name__ == "__main__":
    if len(sys.argv) == 3:
        test_relay(sys.argv[1], Path(sys.argv[2]))
    else:
        # Debian installs `nft` outside of a normal user's search path.
        os.environ["PATH"] += ":/usr/sbin:/sbin"
        with tempfile.TemporaryDirectory() as temporary:
            sys.exit(subprocess.run(isolate([sys.executable, "-B", __file__, sys.argv[1], temporary])).returncode)
