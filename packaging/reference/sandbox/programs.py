"""Locates the files and programs that the deployment needs."""

import argparse
import os
import shutil
from collections.abc import Mapping
from pathlib import Path

from .processes import SandboxError

REFERENCE = Path(__file__).resolve().parent.parent
PACKAGING = REFERENCE.parent
REPOSITORY = PACKAGING.parent
PLAYER_SCRIPT = PACKAGING / "player/steerdns-player.js"
EVICT_SCRIPT = PACKAGING / "evict/steerdns-evict"

# Each program or file, and the Debian package that contains it.
REQUIRED = {
    "nginx": "nginx",
    "/usr/share/nginx/modules/ngx_rtmp_module.so": "libnginx-mod-rtmp",
    "unbound": "unbound",
    "ffmpeg": "ffmpeg",
    "nc": "netcat-openbsd",
    "ip": "iproute2",
    "nft": "nftables",
    "openssl": "openssl",
    "curl": "curl",
    "jq": "jq",
    "setpriv": "util-linux",
}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Adds the options `--steerdns` and `--hls-js`."""
    built = REPOSITORY / "target/release/steerdns"
    parser.add_argument(
        "--steerdns",
        type=lambda path: Path(path).resolve(),
        default=str(built if built.exists() else shutil.which("steerdns") or built),
        metavar="FILE",
        help="steerdns binary (default: target/release/steerdns, or the installed one)",
    )
    parser.add_argument(
        "--hls-js",
        type=lambda path: Path(path).resolve(),
        default=str(REPOSITORY / "target/peers/node_modules/hls.js/dist/hls.min.js"),
        metavar="FILE",
        help="hls.min.js (default: the one in target/peers/node_modules)",
    )


def require_installed(steerdns: Path, hls_js: Path, more: Mapping[str, str]) -> None:
    """Fails with a list of everything that is missing. `more` extends `REQUIRED`."""
    # Debian installs servers outside of a normal user's search path.
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    packages = [package for name, package in {**REQUIRED, **more}.items() if not shutil.which(name, os.F_OK)]
    problems = [f"missing programs: run `apt install {' '.join(packages)}`"] if packages else []
    if not steerdns.is_file():
        problems.append(f"{steerdns} not found: run `cargo build --release`, or set --steerdns")
    if not hls_js.is_file():
        problems.append(f"{hls_js} not found: run `npm install --prefix target/peers hls.js@1`, or set --hls-js")
    if problems:
        raise SandboxError("\n".join(problems))
