"""Measures how long the picture freezes when a cluster or a node fails, with steerdns and with gdnsd. It takes about 15 minutes."""

import argparse
import os
import pickle
import shutil
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from sandbox import programs
from sandbox.network import isolate
from sandbox.processes import SandboxError

from .model import Client, Plan, Result, Scenario, Server
from .report import format_report

# One fault for the output of `steerdns init`, and one for the reference configuration.
SHORT_SCENARIOS = (Scenario.BLACKHOLE, Scenario.FREEZE)
# A short run ends when its clients have recovered, so only a failure takes this long.
SHORT_WATCH_SECS = 90
SHORT_TIME_LIMIT_SECS = 600


def option_name(member: Scenario | Server) -> str:
    return member.name.lower().replace("_", "-")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="benches/failover", description=__doc__)
    programs.add_arguments(parser)
    add = parser.add_argument
    add("--short", action="store_true", help="only verify that clients recover with steerdns, in about a minute")
    add("--scenario", action="append", choices=list(map(option_name, Scenario)), help="run only this scenario; may be repeated")
    add("--server", action="append", choices=list(map(option_name, Server)), help="test only this nameserver; may be repeated")
    add("--runs", type=int, default=5, metavar="N", help="runs for each scenario and nameserver (default: 5)")
    add("--rtt", type=float, default=60, metavar="MS", help="round-trip time between sites (default: 60)")
    add("--watch", type=float, default=20, metavar="SECS", help="longest wait for clients to recover (default: 20)")
    add("--time-limit", type=float, default=15, metavar="MINUTES", help="repeat discarded runs only within this time (default: 15)")
    add("--logs", type=Path, metavar="DIR", help="save the logs of all programs in this directory")
    options = parser.parse_args()
    if options.runs < 1 or options.rtt < 0 or options.watch <= 0:
        parser.error("--runs and --watch must be positive, and --rtt must not be negative")
    return options


def make_plans(options: argparse.Namespace, directory: Path) -> list[Plan]:
    """Returns the plans, which run concurrently, each in its own copy of the network."""
    scenarios = [scenario for scenario in Scenario if option_name(scenario) in (options.scenario or ())]
    common = {"rtt_ms": options.rtt, "steerdns": options.steerdns, "hls_js": options.hls_js}
    if options.short:
        common |= {"runs": 1, "watch_secs": SHORT_WATCH_SECS, "time_limit_secs": SHORT_TIME_LIMIT_SECS, "is_timed": False}
        return [Plan(Server.STEERDNS, [one], directory=directory / option_name(one), **common) for one in scenarios or SHORT_SCENARIOS]
    common |= {"runs": options.runs, "watch_secs": options.watch, "time_limit_secs": options.time_limit * 60, "is_timed": True}
    servers = [server for server in Server if not options.server or option_name(server) in options.server]
    return [Plan(server, scenarios or list(Scenario), directory=directory / option_name(server), **common) for server in servers]


def run_isolated(plan: Plan) -> list[Result]:
    """Runs a plan in new namespaces."""
    plan.directory.mkdir()
    command = isolate([sys.executable, "-B", "-m", "viewer_failover.series"])
    series = subprocess.run(command, input=pickle.dumps(plan), stdout=subprocess.PIPE)
    if series.returncode != 0:
        raise SandboxError(f"the runs for {plan.server.value} failed; use --logs to keep the logs")
    return list(pickle.loads(series.stdout))


def require_recovery(plan: Plan, results: list[Result]) -> None:
    """Fails unless the nodes were removed and every client recovered, except for the browser without steering."""
    result, scenario = results[-1], plan.scenarios[0].value
    if result.discarded:
        raise SandboxError(f"{scenario}: no run was valid")
    if result.expired.is_lower_bound:
        raise SandboxError(f"{scenario}: the resolver still returns the faulty nodes")
    if frozen := [client.value for client in Client if client != Client.BROWSER and result.frozen[client].is_lower_bound]:
        raise SandboxError(f"{scenario}: clients did not recover: {'; '.join(frozen)}")
    print(f"{scenario}: the clients recovered")


def save_logs(directory: Path, destination: Path) -> None:
    for log in [*directory.glob("*/*.log"), *directory.glob("*/*/*.log")]:
        copy = destination / log.relative_to(directory)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(log, copy)


def main() -> None:
    options, start = parse_options(), time.monotonic()
    with tempfile.TemporaryDirectory(prefix="failover-") as directory:
        plans = make_plans(options, Path(directory))
        gdnsd = {"gdnsd": "gdnsd"} if any(plan.server != Server.STEERDNS for plan in plans) else {}
        programs.require_installed(options.steerdns, options.hls_js, {"chromium": "chromium", **gdnsd})
        try:
            with ThreadPoolExecutor(len(plans)) as pool:
                outcomes = list(zip(plans, pool.map(run_isolated, plans)))
        finally:
            if options.logs:
                save_logs(Path(directory), options.logs)
    if options.short:
        for plan, results in outcomes:
            require_recovery(plan, results)
        return
    print(format_report({plan.server: results for plan, results in outcomes}))
    minutes = (time.monotonic() - start) / 60
    print(f"\nMeasured in {minutes:.1f} minutes on {os.cpu_count()} CPUs, with {options.rtt:g} ms RTT between sites (userspace TUN relay).")


if __name__ == "__main__":
    try:
        main()
    except SandboxError as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit(130)
