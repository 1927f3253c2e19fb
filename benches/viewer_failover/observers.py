"""Watches DNS answers and the machine's responsiveness during a run."""

import functools
import time
from contextlib import ExitStack

from sandbox import dns
from sandbox.topology import Host, select_nodes

from .clients import repeat
from .model import Measurement

POLL_SECS = 0.1
SERVICES = ("play", "ingest")
NEAREST_NODES = select_nodes("sin")
NEAREST_ADDRESSES = frozenset(node.address for node in NEAREST_NODES)


class AnswerObserver:
    """Queries a server for both services. At a resolver, this also refreshes each answer when it expires, as other users would."""

    def __init__(self, stack: ExitStack, server: Host) -> None:
        self._server = server
        self._latest: dict[str, frozenset[str]] = {}
        self._last_seen: dict[str, float] = {}
        # How often a node of the nearest cluster has disappeared from a service's answer.
        self.removals = 0
        for service in SERVICES:
            repeat(stack, POLL_SECS, functools.partial(self._poll, service))

    def returns_any(self, nodes: list[Host]) -> bool:
        """Returns whether the latest answer for either service contains one of `nodes`."""
        return any(node.address in self._latest.get(service, ()) for node in nodes for service in SERVICES)

    def time_to_removal(self, nodes: list[Host], start: float) -> Measurement:
        """Returns how long after `start` the server kept returning any of `nodes`."""
        last_seen = max(self._last_seen.get(node.address, start) for node in nodes)
        return Measurement(max(0, last_seen - start), self.returns_any(nodes))

    def _poll(self, service: str) -> None:
        if answer := dns.query(self._server, service):
            self.removals += len(self._latest.get(service, frozenset()) & (NEAREST_ADDRESSES - answer.addresses))
            self._latest[service] = answer.addresses
            self._last_seen.update(dict.fromkeys(answer.addresses, time.monotonic()))


class LagObserver:
    """Measures the longest time by which the machine woke up a sleeping thread too late."""

    def __init__(self, stack: ExitStack) -> None:
        self.max_lag_secs = 0.0
        self._previous = time.monotonic()
        repeat(stack, POLL_SECS, self._poll)

    def _poll(self) -> None:
        now = time.monotonic()
        self.max_lag_secs = max(self.max_lag_secs, now - self._previous - POLL_SECS)
        self._previous = now
