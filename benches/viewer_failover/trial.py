"""Performs one run: starts the clients, injects the fault, and measures how long each picture freezes."""

import threading
import time
from contextlib import ExitStack
from pathlib import Path

from sandbox.deployment import START_TIMEOUT_SECS, Deployment
from sandbox.processes import SandboxError, wait_until
from sandbox.topology import CLIENT, NAMESERVER, NODES, RESOLVER, ZONE, Host, select_nodes

from . import clients
from .browser import Browser, Page
from .model import Client, Measurement, Plan, Result, Run, Scenario, Server
from .nameservers import Nameserver, start_nameserver
from .observers import AnswerObserver, LagObserver
from .playback import Playback

NEAREST_NODES = select_nodes("sin")
# A run is discarded if the machine stood still for longer.
MAX_LAG_SECS = 0.5
# Successive runs delay the fault by one more step, to vary its position in the 2 s cycles of segments and probes.
# For a frozen node, the steps also cover the 10 s for which an edge keeps an HTTP connection open.
LEAD_STEP_SECS, FREEZE_LEAD_STEP_SECS, LEAD_STEPS = 0.4, 2.4, 5
# Each attempt to open the page on a given node of two succeeds half of the time.
MAX_PAGE_ATTEMPTS = 20
# A client has recovered if it has played for STEADY_SECS, and the fault is so old that every buffer would have run out.
STEADY_SECS = 2
BUFFERED_SECS = 10


def wait_for_steering(page: Page) -> None:
    """Waits until the player has left the playlist's own pathway, like anyone who has watched for a while."""
    if not wait_until(lambda: page.hostname not in (None, f"play.{ZONE}"), START_TIMEOUT_SECS):
        raise SandboxError("Content Steering did not move the player to a node")


class Trial:
    """One run, with new nodes, a new nameserver and new clients."""

    def __init__(self, plan: Plan, run: Run, deployment: Deployment, browser: Browser, directory: Path) -> None:
        self._plan = plan
        self._run = run
        self._deployment = deployment
        self._browser = browser
        self._directory = directory
        self._playbacks: dict[Client, Playback] = {}
        self._pages: list[Page] = []

    def measure(self, refresh_secs: float) -> Result:
        """Performs the run. The resolver refreshes its cache `refresh_secs` after the fault, or before it if that is negative."""
        deployment = self._deployment
        with ExitStack() as stack:
            for node in NODES:
                stack.callback(deployment.kill, node)
                stack.callback(deployment.network.stop_refusing, node)
            deployment.repair()
            nameserver = start_nameserver(stack, deployment.network, self._plan, self._run.scenario, self._directory)
            deployment.flush_resolver()
            victims = self._start_clients(stack)
            served, cached, lag = AnswerObserver(stack, NAMESERVER), AnswerObserver(stack, RESOLVER), LagObserver(stack)

            step_secs = FREEZE_LEAD_STEP_SECS if self._run.scenario == Scenario.FREEZE else LEAD_STEP_SECS
            lead_secs = max(STEADY_SECS + step_secs * (self._run.number % LEAD_STEPS), -refresh_secs)
            refresh = threading.Timer(lead_secs + refresh_secs, deployment.flush_resolver)
            stack.callback(refresh.cancel)
            refresh.start()
            time.sleep(lead_secs)
            if problem := self._find_problem_before_fault(victims, served):
                return Result(self._run, problem)

            start = time.monotonic()
            self._inject_fault(nameserver, victims)
            self._watch(victims, cached)
            result = Result(self._run, None, served.time_to_removal(victims, start), cached.time_to_removal(victims, start))
            result.worst_refresh_secs = served.worst_refresh_secs(victims, start)
            for client, playback in self._playbacks.items():
                freezes, is_frozen = playback.freezes_since(start), not playback.is_playing()
                result.frozen[client] = Measurement(sum(end - begin for begin, end in freezes), is_frozen)
                result.resumed[client] = Measurement(freezes[-1][1] - start if freezes else 0, is_frozen)
            if self._plan.is_timed and lag.max_lag_secs > MAX_LAG_SECS:
                result.discarded = f"the machine lagged by {lag.max_lag_secs:.1f} s"
            return result

    def _start_clients(self, stack: ExitStack) -> list[Host]:
        """Starts all clients on the nodes that will fail, waits until they play, and returns those nodes."""
        victims = NEAREST_NODES if self._run.scenario.affects_cluster else NEAREST_NODES[:1]
        steered = self._browser.open_player(stack, "on") if self._plan.server == Server.STEERDNS else None
        if steered and len(victims) == 1:
            # Steering chooses this player's node. The other clients are made to join it.
            wait_for_steering(steered)
            victims = [node for node in NEAREST_NODES if node.address == steered.address] or victims
        self._add_page(Client.BROWSER, self._open_unsteered_page(stack, victims))
        for node in NEAREST_NODES:
            if node not in victims:
                self._deployment.network.refuse(node, CLIENT)
        self._playbacks[Client.HLS] = clients.start_hls_player(stack)
        self._playbacks[Client.RTMP] = clients.start_rtmp_viewer(stack, self._deployment)
        self._playbacks[Client.ENCODER] = clients.start_encoder(stack, self._deployment, self._directory.name)
        if steered:
            self._add_page(Client.STEERED_BROWSER, steered)
            wait_for_steering(steered)
        if not wait_until(lambda: all(playback.is_playing() for playback in self._playbacks.values()), START_TIMEOUT_SECS):
            raise SandboxError(f"clients did not start: {self._list_frozen_since(time.monotonic() - 1)}")
        return victims

    def _open_unsteered_page(self, stack: ExitStack, victims: list[Host]) -> Page:
        """Opens the page until it loads from a victim, because Chromium keeps preferring the first address of its cached answer."""
        for _ in range(MAX_PAGE_ATTEMPTS):
            with ExitStack() as attempt:
                page = self._browser.open_player(attempt, "off")
                if page.wait_for_address() in [node.address for node in victims]:
                    stack.push(attempt.pop_all())
                    return page
        raise SandboxError("the browser never connected to the faulty nodes")

    def _add_page(self, client: Client, page: Page) -> None:
        self._pages.append(page)
        self._playbacks[client] = page.playback

    def _find_problem_before_fault(self, victims: list[Host], served: AnswerObserver) -> str | None:
        if not all(served.returns_any([node]) for node in victims):
            return "a healthy node was out of rotation before the fault"
        rtmp_clients = sum(self._deployment.network.count_client_connections(node, 1935) for node in victims)
        if rtmp_clients < 2 or any(page.address not in [node.address for node in victims] for page in self._pages):
            return "a client was not connected to the faulty nodes"
        if self._plan.is_timed and (frozen := self._list_frozen_since(time.monotonic() - STEADY_SECS)):
            return f"clients froze before the fault: {frozen}"
        return None

    def _inject_fault(self, nameserver: Nameserver, victims: list[Host]) -> None:
        deployment = self._deployment
        for node in NEAREST_NODES:
            if node not in victims:
                deployment.network.stop_refusing(node)
        for node in victims:
            match self._run.scenario:
                case Scenario.KILL:
                    deployment.kill(node)
                case Scenario.BLACKHOLE:
                    deployment.blackhole(node)
                case Scenario.FREEZE:
                    deployment.freeze(node)
                case Scenario.DRAIN:
                    nameserver.drain(node)
                    deployment.kill(node)

    def _watch(self, victims: list[Host], cached: AnswerObserver) -> None:
        """Waits until the clients have recovered and cannot return to the faulty nodes, or until the time is up."""
        start = time.monotonic()
        # Chromium caches an answer for a minute, so an untimed run does not wait for the browser without steering.
        awaited = [playback for client, playback in self._playbacks.items() if self._plan.is_timed or client != Client.BROWSER]

        def have_recovered() -> bool:
            now = time.monotonic()
            is_steady = not any(playback.freezes_since(now - STEADY_SECS) for playback in awaited)
            return is_steady and now > start + BUFFERED_SECS and not cached.returns_any(victims)

        wait_until(have_recovered, self._plan.watch_secs)

    def _list_frozen_since(self, start: float) -> str:
        return "; ".join(client.value for client, playback in self._playbacks.items() if playback.freezes_since(start))
