"""Runs steerdns on the nameserver host."""

import json
import shutil
from pathlib import Path

from . import dns
from .deployment import START_TIMEOUT_SECS
from .network import Network
from .processes import Daemon, SandboxError, run, wait_until
from .programs import EVICT_SCRIPT, REFERENCE
from .topology import NAMESERVER, ZONE


class Steerdns:
    """A steerdns server whose configuration, state and log are in `directory`."""

    def __init__(self, network: Network, binary: Path, directory: Path) -> None:
        self.directory = directory
        self._network = network
        self._binary = binary
        self._daemon: Daemon | None = None
        directory.mkdir(parents=True)

    def command(self, *arguments: str) -> list[str | Path]:
        """Returns the command line that runs steerdns on the nameserver host."""
        return self._network.on(NAMESERVER, "env", f"--chdir={self.directory}", self._binary, *arguments)

    def copy_reference_config(self) -> None:
        """Copies the reference configuration, changing only the path of the eviction script."""
        shutil.copytree(REFERENCE / "steerdns", self.directory, dirs_exist_ok=True)
        config = self.directory / "steerdns.toml"
        config.write_text(config.read_text().replace('"/usr/bin/steerdns-evict"', json.dumps(str(EVICT_SCRIPT), ensure_ascii=False)))

    def start(self) -> None:
        """Starts the server with a self-signed certificate, and waits until all nodes are up."""
        key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout privkey.pem"
        subject = f"-subj /CN=dns.{ZONE} -addext subjectAltName=DNS:dns.{ZONE}"
        run(f"openssl req -x509 {key} {subject} -out fullchain.pem".split(), cwd=self.directory)
        log = self.directory / "steerdns.log"
        daemon = self._daemon = Daemon(self.command("serve"), log)
        is_settled = wait_until(lambda: daemon.process.poll() is not None or self._is_healthy(), START_TIMEOUT_SECS)
        if not is_settled or daemon.process.poll() is not None:
            raise SandboxError(f"steerdns did not start with all nodes up:\n{log.read_text()}")

    def stop(self) -> None:
        """Stops the server, if it is running."""
        if self._daemon:
            self._daemon.kill()

    def _is_healthy(self) -> bool:
        if not dns.query(NAMESERVER, "play"):
            return False
        try:
            rows = run(self.command("nodes", "--all")).splitlines()[1:]
        except SandboxError:
            return False
        return bool(rows) and all("up" in row.split() for row in rows)
