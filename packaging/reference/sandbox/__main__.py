"""Runs the reference deployment in a private network, and prompts for commands to watch it and to break it."""

import argparse
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from . import programs
from .console import STREAM, Console
from .deployment import Deployment
from .nameserver import Steerdns
from .network import isolate
from .processes import SandboxError
from .topology import INGEST_HOSTNAMES, INGEST_NODES


def serve(directory: Path, binary: Path, hls_js: Path) -> None:
    """Starts everything and runs the prompt. All programs end with the namespaces."""
    print(f"Starting, which takes about 20 seconds. The logs are in {directory} until you quit.", flush=True)
    deployment = Deployment(directory, hls_js, INGEST_NODES)
    deployment.repair()
    steerdns = Steerdns(deployment.network, binary, directory / "ns1")
    steerdns.copy_reference_config()
    steerdns.start()
    deployment.start_encoder(STREAM, INGEST_HOSTNAMES)
    deployment.wait_for_stream(STREAM)
    ignore_interrupts()
    Console(deployment, steerdns).cmdloop()


def ignore_interrupts() -> None:
    """Makes Ctrl-C interrupt only the command that is running. Unlike SIG_IGN, a handler is not inherited."""
    signal.signal(signal.SIGINT, lambda *_: None)


def main() -> int:
    parser = argparse.ArgumentParser(prog="packaging/reference/run", description=__doc__)
    programs.add_arguments(parser)
    parser.add_argument("--isolated-in", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.isolated_in:
        serve(options.isolated_in, options.steerdns, options.hls_js)
        return 0
    programs.require_installed(options.steerdns, options.hls_js, {})
    ignore_interrupts()
    with tempfile.TemporaryDirectory(prefix="steerdns-reference-") as directory:
        return subprocess.run(isolate([sys.executable, "-B", "-m", "sandbox", *sys.argv[1:], "--isolated-in", directory])).returncode


if __name__ == "__main__":
    try:
        sys.exit(main())
    except SandboxError as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit(130)
