"""Performs all runs for one nameserver, in its own namespaces. It reads a pickled `Plan` and writes pickled `Result`s."""

import itertools
import pickle
import sys
import time
from collections import deque

from sandbox.deployment import Deployment
from sandbox.processes import SandboxError

from .browser import Browser
from .model import Plan, Result, Run
from .report import describe_result
from .trial import Trial

# The refreshes of a scenario's runs are spread over this time. Unbound counts whole seconds, so it refreshes a 5 s TTL every 6 s.
REFRESH_SPREAD_SECS = 6
# The time from flushing the resolver until its next query has reached the nameserver, with a margin.
REFRESH_MARGIN_SECS = 0.25
# Attempts for each run, including the first.
MAX_ATTEMPTS = 3


def choose_refresh_secs(plan: Plan, run: Run, results: list[Result]) -> float:
    """Returns when to flush the resolver's cache, relative to the fault. The refresh follows within about 0.1 s.

    The first run refreshes just after the fault, and the next ones progressively earlier. The last run is the worst case. Both
    nameservers shorten the TTL when a probe fails, so that moment is taken from the answers that the previous runs observed.
    """
    if run.number == 0 or run.number < plan.runs - 1:
        return -REFRESH_SPREAD_SECS * run.number / max(1, plan.runs - 1)
    previous = [result for result in results if result.run.scenario == run.scenario and not result.discarded]
    observed = [result.worst_refresh_secs for result in previous if not result.removed.is_lower_bound]
    return min(observed) - REFRESH_MARGIN_SECS if observed else 0


def run_series(plan: Plan) -> list[Result]:
    """Performs every run once, and then repeats the discarded ones while time remains."""
    deadline = time.monotonic() + plan.time_limit_secs
    deployment = Deployment(plan.directory, plan.hls_js, plan.rtt_ms)
    browser = Browser(plan.directory)
    pending = deque((Run(scenario, number), 1) for scenario, number in itertools.product(plan.scenarios, range(plan.runs)))
    results: list[Result] = []
    longest_secs = 0.0
    while pending:
        run, attempt = pending.popleft()
        start = time.monotonic()
        if attempt > 1 and start + longest_secs > deadline:
            break
        directory = plan.directory / f"{run.scenario.name.lower()}-{run.number + 1}-{attempt}"
        try:
            result = Trial(plan, run, deployment, browser, directory).measure(choose_refresh_secs(plan, run, results))
        except SandboxError as error:
            # If nothing has worked yet, the cause is probably the setup.
            if not results:
                raise
            result = Result(run, str(error))
        results.append(result)
        longest_secs = max(longest_secs, time.monotonic() - start)
        print(describe_result(plan.server, result), file=sys.stderr)
        if result.discarded and attempt < MAX_ATTEMPTS:
            pending.append((run, attempt + 1))
    return results


if __name__ == "__main__":
    try:
        pickle.dump(run_series(pickle.load(sys.stdin.buffer)), sys.stdout.buffer)
    except SandboxError as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit(130)
