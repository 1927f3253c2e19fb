"""Formats the results as Markdown tables."""

import math
import statistics
from collections.abc import Iterable, Iterator

from .model import Client, Measurement, Result, Scenario, Server
from .observers import NEAREST_NODES

# The valid runs of each scenario and nameserver.
Groups = dict[tuple[Scenario, Server], list[Result]]

# The project's goals for the median, in seconds of frozen picture.
GOALS: dict[Client, dict[Scenario, float]] = {
    Client.STEERED_SCRIPT: {Scenario.KILL: 1, Scenario.BLACKHOLE: 3},
    Client.UNSTEERED_SCRIPT: {Scenario.KILL: 1, Scenario.BLACKHOLE: 3},
    Client.FFMPEG_RTMP: {Scenario.KILL: 4, Scenario.BLACKHOLE: 7.5},
    Client.FFMPEG_HLS: {Scenario.KILL: 12, Scenario.BLACKHOLE: 12},
}
SCRIPT_AND_STOCK = {"steered": (Client.STEERED_SCRIPT, Client.STEERED_STOCK), "DNS only": (Client.UNSTEERED_SCRIPT, Client.UNSTEERED_STOCK)}


def median(values: list[Measurement]) -> Measurement:
    """Returns the median, which is a lower bound if a lower bound is not above it."""
    upper_middle = statistics.median_high(value.secs for value in values)
    is_lower_bound = any(value.is_lower_bound and value.secs <= upper_middle for value in values)
    return Measurement(statistics.median(value.secs for value in values), is_lower_bound)


def worst(values: list[Measurement]) -> Measurement:
    """Returns the maximum, which is a lower bound if any value is."""
    return Measurement(max(values).secs, any(value.is_lower_bound for value in values))


def format_secs(value: Measurement) -> str:
    if math.isinf(value.secs):
        return "stops"
    return f"> {int(value.secs)}" if value.is_lower_bound else f"{value.secs:.1f}"


def describe_result(result: Result) -> str:
    """Returns one line about a run."""
    label = f"{result.plan.server.value}, {result.plan.scenario.value}, phase {result.plan.phase:.2f}"
    if result.discarded:
        return f"{label}: discarded because {result.discarded}"
    label += f", lag {result.max_lag_secs:.2f} s"
    if result.plan.scenario == Scenario.LOSS:
        return f"{label}: {result.false_removals} removals of healthy nodes in {result.plan.watch_secs / 60:g} minutes"
    frozen = "; ".join(f"{client.value} {format_secs(result.frozen[client])}" for client in Client if client in result.frozen)
    ingest = result.ingest_node.name if result.ingest_node else "no node"
    return f"{label}: removed {format_secs(result.removed)}; expired {format_secs(result.expired)}; encoder on {ingest}; frozen: {frozen}"


def format_report(results: list[Result]) -> str:
    """Returns the tables, the missed goals and the discarded runs."""
    valid = [result for result in results if not result.discarded]
    groups: Groups = {
        (scenario, server): runs
        for server in Server
        for scenario in Scenario
        if scenario != Scenario.LOSS and (runs := [run for run in valid if (run.plan.scenario, run.plan.server) == (scenario, server)])
    }
    sections = ["Seconds of frozen picture, as median / worst. `> N` means that the run ended first."]
    for server in Server:
        if columns := {scenario: runs for (scenario, one), runs in groups.items() if one == server}:
            sections.append(_format_table([server.value, *(scenario.value for scenario in columns)], _frozen_rows(list(columns.values()))))
    sections += [
        "Where the seconds go: the median time from the fault until the nameserver and the resolver stop returning the nodes, and until\n"
        "each client's last freeze ends.",
        _format_table(["Scenario", "Nameserver", "Removal", "Cache expiry", "encoder", *(one.value for one in GOALS)], _timeline_rows(groups)),
        "Seconds that the script adds to the freeze of stock hls.js in the same run. A stopped player counts as frozen throughout.",
        _format_table(["Scenario", "Nameserver", "Player", "Minimum", "Median", "Maximum"], _paired_rows(groups)),
        _format_list("False removals", (describe_result(run) for run in valid if run.plan.scenario == Scenario.LOSS)),
        _format_list("Missed goals", _missed_goals(groups)),
        _format_list("Discarded runs", (describe_result(run) for run in results if run.discarded)),
    ]
    return "\n\n".join(sections)


def _frozen_rows(columns: list[list[Result]]) -> Iterator[list[str]]:
    yield ["runs", *(str(len(runs)) for runs in columns)]
    for client in columns[0][0].plan.clients:
        cells = [[run.frozen[client] for run in runs] for runs in columns]
        yield [client.value, *(f"{format_secs(median(values))} / {format_secs(worst(values))}" for values in cells)]


def _timeline_rows(groups: Groups) -> Iterator[list[str]]:
    for (scenario, server), runs in groups.items():
        columns = [[run.removed for run in runs], [run.expired for run in runs]]
        columns += [[run.resumed[client] for run in runs if client in run.resumed] for client in (Client.ENCODER, *GOALS)]
        yield [scenario.value, server.value, *(format_secs(median(values)) if values else "n/a" for values in columns)]


def _paired_rows(groups: Groups) -> Iterator[list[str]]:
    for (scenario, server), runs in groups.items():
        for label, (script, stock) in SCRIPT_AND_STOCK.items():
            limit = runs[0].plan.watch_secs
            if added := [run.frozen[script].secs - min(run.frozen[stock].secs, limit) for run in runs if script in run.frozen]:
                yield [scenario.value, server.value, label, *(f"{secs:+.1f}" for secs in (min(added), statistics.median(added), max(added)))]


def _missed_goals(groups: Groups) -> Iterator[str]:
    for client, goals in GOALS.items():
        for scenario, goal_secs in goals.items():
            if runs := groups.get((scenario, Server.STEERDNS)):
                frozen = median([run.frozen[client] for run in runs])
                if frozen.is_lower_bound or round(frozen.secs, 1) > goal_secs:
                    yield f"{scenario.value}, {client.value}: {format_secs(frozen)} s instead of {goal_secs} s"
    runs = groups.get((Scenario.KILL_NODE, Server.STEERDNS), [])
    if moved := sum(run.ingest_node not in NEAREST_NODES for run in runs):
        yield f"{Scenario.KILL_NODE.value}: the encoder left its cluster in {moved} of {len(runs)} runs"


def _format_list(title: str, items: Iterable[str]) -> str:
    return f"{title}:\n" + ("\n".join(f"- {item}" for item in items) or "- none")


def _format_table(titles: list[str], rows: Iterable[list[str]]) -> str:
    table = [titles, ["---"] * len(titles), *rows]
    widths = [max(map(len, column)) for column in zip(*table)]
    return "\n".join("| " + " | ".join(cell.ljust(width) for cell, width in zip(row, widths)) + " |" for row in table)
