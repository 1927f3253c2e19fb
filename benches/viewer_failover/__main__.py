"""Measures how long real players freeze when a cluster or a node fails, with steerdns and with gdnsd. It takes about two hours."""

import argparse
import dataclasses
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

from .clients import PLAYER_PACKAGES
from .model import Client, Plan, Result, Scenario, Server
from .report import describe_result, format_report

CLUSTER_FAULTS = [Scenario.KILL, Scenario.BLACKHOLE]
FFMPEG_CLIENTS = [Client.ENCODER, Client.FFMPEG_RTMP, Client.FFMPEG_HLS]
UNSTEERED_CLIENTS: list[Client] = [client for client in Client if client not in (Client.STEERED_SCRIPT, Client.STEERED_STOCK)]
# The scenarios and the clients for each nameserver.
MATRIX: dict[Server, tuple[list[Scenario], list[Client]]] = {
    Server.STEERDNS: (list(Scenario), list(Client)),
    Server.STEERDNS_NO_BACKUP: (CLUSTER_FAULTS, FFMPEG_CLIENTS),
    Server.STEERDNS_SPREAD: (CLUSTER_FAULTS, UNSTEERED_CLIENTS),
    Server.GDNSD: (CLUSTER_FAULTS, FFMPEG_CLIENTS),
    Server.GDNSD_TUNED: ([*CLUSTER_FAULTS, Scenario.LOSS], FFMPEG_CLIENTS),
    Server.GDNSD_AGGRESSIVE: ([*CLUSTER_FAULTS, Scenario.LOSS], FFMPEG_CLIENTS),
}
# One fault for the output of `steerdns init`, and one for the reference configuration.
SHORT_SCENARIOS = [Scenario.BLACKHOLE, Scenario.FREEZE]
# The ffmpeg HLS viewer has no buffer, so it may never play steadily after a failover.
SHORT_CLIENTS = [Client.ENCODER, Client.FFMPEG_RTMP, Client.STEERED_SCRIPT]
LOSS_SECS = 1800
# Attempts for each run, including the first.
MAX_ATTEMPTS = 3
# Starting a run takes much more CPU time than the rest of it, so concurrent runs start at this interval.
STAGGER_SECS = 20


def option_name(member: Scenario | Server) -> str:
    return member.name.lower().replace("_", "-")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="benches/failover", description=__doc__)
    programs.add_arguments(parser)
    add = parser.add_argument
    add("--short", action="store_true", help="only verify that ffmpeg and steered hls.js recover with steerdns, in about two minutes")
    add("--scenario", action="append", choices=list(map(option_name, Scenario)), help="run only this scenario; may be repeated")
    add("--server", action="append", choices=list(map(option_name, Server)), help="test only this nameserver; may be repeated")
    add("--runs", type=int, default=10, metavar="N", help="runs for each scenario and nameserver (default: 10)")
    add("--jobs", type=int, default=4, metavar="N", help="concurrent runs (default: 4)")
    add("--rtt", type=float, default=60, metavar="MS", help="round-trip time between sites (default: 60)")
    add("--watch", type=float, default=180, metavar="SECS", help="longest wait for clients to recover (default: 180)")
    add("--logs", type=Path, metavar="DIR", help="save the logs of all programs and the raw results in this directory")
    options = parser.parse_args()
    if options.runs < 1 or options.jobs < 1 or options.rtt < 0 or options.watch <= 0:
        parser.error("--runs, --jobs and --watch must be positive, and --rtt must not be negative")
    return options


def make_plans(options: argparse.Namespace, directory: Path) -> list[Plan]:
    """Returns a plan for each selected run."""
    matrix = {Server.STEERDNS: (SHORT_SCENARIOS, SHORT_CLIENTS)} if options.short else MATRIX
    common = {"rtt_ms": options.rtt, "is_timed": not options.short, "steerdns": options.steerdns, "hls_js": options.hls_js}
    plans = []
    for server, (scenarios, clients) in matrix.items():
        for scenario in scenarios:
            if not all(not chosen or option_name(one) in chosen for one, chosen in ((server, options.server), (scenario, options.scenario))):
                continue
            runs = 1 if options.short or scenario == Scenario.LOSS else options.runs
            watch_secs = LOSS_SECS if scenario == Scenario.LOSS else options.watch
            for number in range(runs):
                home = directory / f"{option_name(server)}-{option_name(scenario)}-{number + 1}"
                plans.append(Plan(server, scenario, clients, (number + 0.5) / runs, watch_secs=watch_secs, directory=home, **common))
    if not plans:
        raise SandboxError("no run matches both --server and --scenario")
    return plans


def run_isolated(plan: Plan, logs: Path | None) -> Result:
    """Runs a plan in new namespaces."""
    plan.directory.mkdir()
    trial = subprocess.run(isolate([sys.executable, "-B", "-m", "viewer_failover.trial"]), input=pickle.dumps(plan), stdout=subprocess.PIPE)
    if logs:
        destination = logs / plan.directory.name
        destination.mkdir(parents=True, exist_ok=True)
        (destination / "result.pickle").write_bytes(trial.stdout)
        for log in [*plan.directory.glob("*.log"), *plan.directory.glob("*/*.log")]:
            shutil.copyfile(log, destination / log.name)
    shutil.rmtree(plan.directory, ignore_errors=True)
    if trial.returncode != 0:
        raise SandboxError(f"the run {plan.directory.name} failed; use --logs to keep the logs")
    result: Result = pickle.loads(trial.stdout)
    print(describe_result(result), file=sys.stderr)
    return result


def run_until_valid(plan: Plan, delay_secs: float, logs: Path | None) -> list[Result]:
    """Returns the result of each attempt."""
    time.sleep(delay_secs)
    results: list[Result] = []
    while len(results) < MAX_ATTEMPTS and all(result.discarded for result in results):
        directory = plan.directory.with_name(f"{plan.directory.name}-{len(results) + 1}")
        results.append(run_isolated(dataclasses.replace(plan, directory=directory), logs))
    return results


def require_recovery(result: Result) -> None:
    """Fails unless the nodes were removed and every client recovered."""
    scenario = result.plan.scenario.value
    if result.discarded:
        raise SandboxError(f"{scenario}: no run was valid")
    if result.expired.is_lower_bound:
        raise SandboxError(f"{scenario}: the resolver still returns the faulty nodes")
    if frozen := [client.value for client, secs in result.frozen.items() if secs.is_lower_bound]:
        raise SandboxError(f"{scenario}: clients did not recover: {'; '.join(frozen)}")
    print(f"{scenario}: the clients recovered")


def main() -> None:
    options, start = parse_options(), time.monotonic()
    with tempfile.TemporaryDirectory(prefix="failover-") as directory:
        plans = make_plans(options, Path(directory))
        more = {} if options.short else {"gdnsd": "gdnsd", **PLAYER_PACKAGES}
        programs.require_installed(options.steerdns, options.hls_js, {"chromium-headless-shell": "chromium-headless-shell", **more})
        delays = [index * STAGGER_SECS if index < options.jobs and not options.short else 0 for index in range(len(plans))]
        with ThreadPoolExecutor(options.jobs) as pool:
            attempts = list(pool.map(run_until_valid, plans, delays, [options.logs] * len(plans)))
    if options.short:
        for results in attempts:
            require_recovery(results[-1])
        return
    print(format_report([result for results in attempts for result in results]))
    minutes = (time.monotonic() - start) / 60
    print(f"\nMeasured in {minutes:.1f} minutes on {os.cpu_count()} CPUs, with {options.rtt:g} ms RTT between sites (userspace TUN relay).")


if __name__ == "__main__":
    try:
        main()
    except SandboxError as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit(130)
