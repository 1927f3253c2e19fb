"""Performs one run in its own namespaces. It reads a pickled `Plan` and writes a pickled `Result`."""

import json
import math
import pickle
import sys
import time
from contextlib import ExitStack

from sandbox import dns
from sandbox.deployment import START_TIMEOUT_SECS, Deployment
from sandbox.processes import SandboxError, run, wait_until
from sandbox.topology import CLIENT, NAMESERVER, NODES, RESOLVER, ZONE, Host

from . import clients
from .browser import PAGE_QUERIES, Browser, Page
from .model import Client, Measurement, Plan, Result, Scenario, Server
from .nameservers import start_nameserver
from .observers import NEAREST_NODES, AnswerObserver, LagObserver
from .playback import Playback

STEERED = (Client.STEERED_SCRIPT, Client.STEERED_STOCK)
# A run is discarded if the machine stood still for longer.
MAX_LAG_SECS = 0.5
# If an answer has one victim and one other node, an attempt to open two pages on the victim succeeds a quarter of the time.
MAX_PAGE_ATTEMPTS = 30
# In Chromium 156, about one in thirty new MediaSources never opens.
PAGE_START_SECS = 15
CHROMIUM_CACHE_SECS = 60
# The time for the other clients to start, and for steering to move its players to a node.
WARM_UP_SECS = 20
# The time in which every client must have played before the fault.
STEADY_SECS = 2
# A player has recovered if it has played for longer than it could from its buffer, or by repeating the last segments.
RECOVERED_SECS = 12


def sleep_until(moment: float) -> None:
    time.sleep(max(0, moment - time.monotonic()))


class Trial:
    """One run, with a new deployment, a new nameserver and new clients."""

    def __init__(self, plan: Plan, stack: ExitStack) -> None:
        self._plan = plan
        self._stack = stack
        # Every node accepts streams, because only the reference configuration has roles.
        self._deployment = Deployment(plan.directory, plan.hls_js, NODES, plan.rtt_ms)
        self._deployment.repair()
        self._steerdns = start_nameserver(stack, self._deployment.network, plan)
        self._victims = NEAREST_NODES if plan.scenario.affects_cluster else [self._find_steered_node()]
        answered = NODES if plan.server == Server.STEERDNS_SPREAD else NEAREST_NODES
        self._other_nodes = [node for node in answered if node not in self._victims]
        self._client_stacks = {client: stack.enter_context(ExitStack()) for client in plan.clients}
        self._playbacks: dict[Client, Playback] = {}
        self._pages: list[Page] = []

    def count_false_removals(self) -> Result:
        """Counts how often the nameserver removes a healthy node because of packet loss."""
        self._deployment.network.lose_tcp_packets(percent=1)
        served, lag = AnswerObserver(self._stack, NAMESERVER), LagObserver(self._stack)
        time.sleep(self._plan.watch_secs)
        return Result(self._plan, max_lag_secs=lag.max_lag_secs, false_removals=served.removals)

    def measure_freezes(self) -> Result:
        """Starts the clients, injects the fault, and measures how long each picture freezes."""
        result = Result(self._plan)
        self._start_clients()
        with ExitStack() as observers:
            served, cached, lag = AnswerObserver(observers, NAMESERVER), AnswerObserver(observers, RESOLVER), LagObserver(observers)
            wait_until(self._is_steady_at_resolver_phase, START_TIMEOUT_SECS)
            self._require_steady_state(served)
            self._accept_clients_everywhere()
            start = time.monotonic()
            self._inject_fault()
            deadline = time.monotonic() + self._plan.watch_secs
            encoder = self._playbacks[Client.ENCODER]
            wait_until(lambda: not cached.returns_any(self._victims), self._plan.watch_secs)
            settled_at = time.monotonic()
            while self._playbacks and time.monotonic() < deadline:
                time.sleep(0.5)
                since = time.monotonic() - RECOVERED_SECS
                if since > settled_at and not encoder.freezes_since(since):
                    # Stopping a client takes time, in which the next one may freeze.
                    for client in list(self._playbacks):
                        if self._is_finished(client, since):
                            self._finish_client(client, start, result)
                    # Lag no longer matters much to the clients that are still frozen.
                    observers.close()
            for client in list(self._playbacks):
                self._finish_client(client, start, result)
        result.removed, result.expired = served.time_to_removal(self._victims, start), cached.time_to_removal(self._victims, start)
        result.ingest_node = clients.find_ingest_node(self._deployment)
        result.max_lag_secs = lag.max_lag_secs
        if self._plan.is_timed and lag.max_lag_secs > MAX_LAG_SECS:
            result.discarded = f"the machine lagged by {lag.max_lag_secs:.1f} s"
        return result

    def _find_steered_node(self) -> Host:
        manifest = json.loads(run(["curl", "-sSk", "--noproxy", "*", f"https://dns.{ZONE}/steering/play.{ZONE}"]))
        return next(node for pathway in manifest["PATHWAY-PRIORITY"] for node in NEAREST_NODES if pathway.startswith(node.name))

    def _start_clients(self) -> None:
        """Starts all clients on the nodes that will fail, and waits until they play."""
        deployment, wanted = self._deployment, self._plan.clients
        self._refuse_clients_elsewhere()
        clients.start_encoder(self._stack, deployment, self._plan.server)
        deployment.wait_for_stream(clients.STREAM)
        self._accept_clients_everywhere()
        pages = self._open_pages()
        # The fault then finds Chromium's DNS cache at a different age in each run.
        ready_at = time.monotonic() + WARM_UP_SECS + self._plan.phase * CHROMIUM_CACHE_SECS if self._pages else 0
        steered = [page for client, page in pages.items() if client in STEERED]
        # A steered page may have started on another node, which must not refuse it yet.
        if not wait_until(lambda: all(map(self._is_on_victim, steered)), START_TIMEOUT_SECS):
            raise SandboxError("Content Steering did not move the player to the faulty nodes")
        self._refuse_clients_elsewhere()
        sleep_until(ready_at - WARM_UP_SECS)
        self._playbacks[Client.ENCODER] = clients.observe_encoder(self._stack, deployment)
        for client in wanted:
            if client != Client.ENCODER and client not in PAGE_QUERIES:
                self._playbacks[client] = clients.start_player(self._client_stacks[client], deployment, client, self._plan.server)
        if not wait_until(lambda: all(page.hostname != f"play.{ZONE}" for page in steered), START_TIMEOUT_SECS):
            raise SandboxError("Content Steering did not move the player to a node")
        if not wait_until(lambda: not self._list_frozen_since(time.monotonic() - STEADY_SECS), START_TIMEOUT_SECS):
            raise SandboxError(f"clients did not start: {self._list_frozen_since(time.monotonic() - STEADY_SECS)}")
        sleep_until(ready_at)

    def _open_pages(self) -> dict[Client, Page]:
        """Opens all planned pages together, so that they see the same playlist, and their caches and connections have the same age.

        Retries until the DNS-only pages play from a victim, because Chromium keeps preferring the first address of its cached answer.
        """
        planned = [client for client in PAGE_QUERIES if client in self._plan.clients]
        if not planned:
            return {}
        browser = Browser(self._plan.directory)
        # nginx-rtmp reuses the number of this discontinuity, so stock hls.js would freeze or not depending on how fast it started.
        playlist = self._deployment.playlist_path(clients.STREAM)
        if not wait_until(lambda: "#EXT-X-DISCONTINUITY\n" not in playlist.read_text(), START_TIMEOUT_SECS):
            raise SandboxError("the encoder kept reconnecting before the fault")
        for _ in range(MAX_PAGE_ATTEMPTS):
            with ExitStack() as attempt:
                stacks = {client: attempt.enter_context(ExitStack()) for client in planned}
                pages = {client: browser.open_player(stack, client, self._plan.server) for client, stack in stacks.items()}
                if self._wait_for_start(pages):
                    for client, page in pages.items():
                        self._client_stacks[client].push(stacks[client].pop_all())
                        self._playbacks[client] = page.playback
                    self._pages += pages.values()
                    return pages
        raise SandboxError("the browser never played from the faulty nodes")

    def _wait_for_start(self, pages: dict[Client, Page]) -> bool:
        """Returns whether all pages play, the DNS-only ones from a victim. Content Steering moves the others there later."""
        wait_until(lambda: all(page.address for page in pages.values()), START_TIMEOUT_SECS)
        if not all(client in STEERED or self._is_on_victim(page) for client, page in pages.items()):
            return False
        return all(wait_until(page.playback.is_playing, PAGE_START_SECS) for page in pages.values())

    def _is_on_victim(self, page: Page) -> bool:
        return any(page.address == node.address for node in self._victims)

    def _refuse_clients_elsewhere(self) -> None:
        for node in self._other_nodes:
            self._deployment.network.refuse(node, CLIENT)

    def _accept_clients_everywhere(self) -> None:
        for node in self._other_nodes:
            self._deployment.network.stop_refusing(node)

    def _is_steady_at_resolver_phase(self) -> bool:
        """Makes the resolver refresh its answers, waits for the plan's share of their lifetime, and returns whether all clients play."""
        time.sleep(STEADY_SECS)
        answer = dns.query(NAMESERVER, "play")
        self._deployment.flush_resolver()
        # Unbound counts whole seconds, so it keeps an answer for up to a second longer than the TTL.
        time.sleep(self._plan.phase * (answer.ttl_secs + 1 if answer else 0))
        return not self._list_frozen_since(time.monotonic() - STEADY_SECS)

    def _require_steady_state(self, served: AnswerObserver) -> None:
        expected = any if self._plan.server == Server.STEERDNS_SPREAD else all
        if not expected(served.returns_any([node]) for node in self._victims):
            raise SandboxError("a healthy node was out of rotation before the fault")
        rtmp_clients = sum(self._deployment.network.count_client_connections(node, 1935) for node in self._victims)
        if rtmp_clients < 2 or not all(map(self._is_on_victim, self._pages)):
            raise SandboxError("a client was not connected to the faulty nodes")
        if self._plan.is_timed and (frozen := self._list_frozen_since(time.monotonic() - STEADY_SECS)):
            raise SandboxError(f"clients froze before the fault: {frozen}")

    def _inject_fault(self) -> None:
        deployment, scenario = self._deployment, self._plan.scenario
        if scenario in (Scenario.DRAIN, Scenario.DRAIN_CLUSTER):
            assert self._steerdns
            target = self._victims[0].site if scenario.affects_cluster else self._victims[0].name
            run(self._steerdns.command("drain", target, "--reason", "benchmark", "--wait", "--timeout", "3m"))
        fault = {Scenario.BLACKHOLE: deployment.blackhole, Scenario.FREEZE: deployment.freeze}.get(scenario, deployment.kill)
        for node in self._victims:
            fault(node)

    def _is_finished(self, client: Client, since: float) -> bool:
        playback = self._playbacks[client]
        return playback.has_stopped or not playback.freezes_since(since)

    def _finish_client(self, client: Client, start: float, result: Result) -> None:
        """Records the client's freezes, and stops it to save CPU time."""
        playback = self._playbacks.pop(client)
        freezes, is_frozen = playback.freezes_since(start), not playback.is_playing()
        frozen_secs = math.inf if playback.has_stopped else sum(end - begin for begin, end in freezes)
        result.frozen[client] = Measurement(frozen_secs, is_frozen)
        result.resumed[client] = Measurement(freezes[-1][1] - start if freezes else 0, is_frozen)
        with (self._plan.directory / "freezes.log").open("a") as log:
            print(f"{client.value}, after {start:.2f}:", *(f"{begin - start:.1f} to {end - start:.1f};" for begin, end in freezes), file=log)
        self._client_stacks[client].close()

    def _list_frozen_since(self, start: float) -> str:
        return "; ".join(client.value for client, playback in self._playbacks.items() if playback.freezes_since(start))


def perform(plan: Plan) -> Result:
    """Performs the run, and discards it if its setup fails."""
    try:
        with ExitStack() as stack:
            trial = Trial(plan, stack)
            return trial.count_false_removals() if plan.scenario == Scenario.LOSS else trial.measure_freezes()
    except SandboxError as error:
        return Result(plan, str(error))


if __name__ == "__main__":
    try:
        pickle.dump(perform(pickle.load(sys.stdin.buffer)), sys.stdout.buffer)
    except KeyboardInterrupt:
        sys.exit(130)
