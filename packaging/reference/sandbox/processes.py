"""Starts, stops and waits for programs."""

import contextlib
import os
import signal
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path

Command = Sequence[str | Path]


class SandboxError(Exception):
    """A part of the deployment is missing or failed to start."""


def run(command: Command, stdin: str = "", cwd: Path | None = None) -> str:
    """Runs a command to completion and returns its output."""
    result = subprocess.run(command, input=stdin, cwd=cwd, capture_output=True, text=True)
    if result.returncode != 0:
        raise SandboxError(f"`{' '.join(map(str, command))}` failed:\n{result.stdout}{result.stderr}")
    return result.stdout


def wait_until(condition: Callable[[], object], timeout_secs: float) -> bool:
    """Polls `condition`, and returns whether it became true in time."""
    deadline = time.monotonic() + timeout_secs
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.1)
    return True


class Daemon:
    """A program that runs in the background, in its own process group, and appends its messages to a log file."""

    def __init__(self, command: Command, log: Path, stdout: int | None = None) -> None:
        with log.open("ab") as file:
            self.process = subprocess.Popen(
                command, cwd=log.parent, stdin=subprocess.DEVNULL, stdout=stdout or file, stderr=file, start_new_session=True
            )

    def kill(self) -> None:
        """Kills the program and its children."""
        if self.process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()
