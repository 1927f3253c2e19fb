"""Formats the results as Markdown tables."""

import statistics
from collections.abc import Iterator

from .model import Client, Measurement, Result, Scenario, Server

Results = dict[Server, list[Result]]

GOAL_CLIENTS = (Client.HLS, Client.RTMP, Client.ENCODER, Client.STEERED_BROWSER)
# The project's goals for the median, in seconds, in the order of GOAL_CLIENTS.
GOALS = {
    Scenario.KILL: (1, 7, 7, 2),
    Scenario.BLACKHOLE: (4, 9, 9, 2),
    Scenario.FREEZE: (12, 15, 15, 8),
    Scenario.DRAIN: (0, 3, 3, 0),
}


def median(values: list[Measurement]) -> Measurement:
    """Returns the median, which is a lower bound if a lower bound is not above it."""
    upper_middle = statistics.median_high(value.secs for value in values)
    is_lower_bound = any(value.is_lower_bound and value.secs <= upper_middle for value in values)
    return Measurement(statistics.median(value.secs for value in values), is_lower_bound)


def worst(values: list[Measurement]) -> Measurement:
    """Returns the maximum, which is a lower bound if any value is."""
    return Measurement(max(values).secs, any(value.is_lower_bound for value in values))


def format_secs(value: Measurement) -> str:
    return f"> {int(value.secs)}" if value.is_lower_bound else f"{value.secs:.1f}"


def describe_result(server: Server, result: Result) -> str:
    """Returns one line about a run."""
    label = f"{server.value}, {result.run.scenario.value}, run {result.run.number + 1}"
    if result.discarded:
        return f"{label}: discarded because {result.discarded}"
    frozen = "; ".join(f"{client.value} {format_secs(result.frozen[client])}" for client in Client if client in result.frozen)
    return f"{label}: removed {format_secs(result.removed)}; expired {format_secs(result.expired)}; frozen: {frozen}"


def format_report(results: Results) -> str:
    """Returns both tables, the missed goals and the discarded runs."""
    discarded = [f"- {describe_result(server, result)}" for server in results for result in results[server] if result.discarded]
    sections = [
        "Seconds of frozen picture, as median / worst. `> N` means that the run ended first.",
        _format_table(["Scenario", "Nameserver", "Runs", *(client.value for client in Client)], _frozen_rows(results)),
        "Where the seconds go, as medians. Removal lasts from the fault until the nameserver stops returning the nodes, and cache\n"
        "expiry until the resolver does. A client's column is the further time until its last freeze ends; 0 if it ended earlier.",
        _format_table(["Scenario", "Nameserver", "Removal", "Cache expiry", *(client.value for client in Client)], _phase_rows(results)),
        "Missed goals:\n" + ("\n".join(_missed_goals(results)) or "- none") if Server.STEERDNS in results else "",
        "Discarded runs:\n" + ("\n".join(discarded) or "- none"),
    ]
    return "\n\n".join(section for section in sections if section)


def _group_valid_runs(results: Results) -> Iterator[tuple[Scenario, Server, list[Result]]]:
    for scenario in Scenario:
        for server in results:
            if runs := [result for result in results[server] if result.run.scenario == scenario and not result.discarded]:
                yield scenario, server, runs


def _frozen_rows(results: Results) -> Iterator[list[str]]:
    for scenario, server, runs in _group_valid_runs(results):
        if server == Server.STEERDNS:
            goals = dict(zip(GOAL_CLIENTS, GOALS[scenario]))
            yield [scenario.value, "goal", "", *(str(goals.get(client, "")) for client in Client)]
        columns = [[run.frozen[client] for run in runs if client in run.frozen] for client in Client]
        cells = [f"{format_secs(median(values))} / {format_secs(worst(values))}" if values else "n/a" for values in columns]
        yield [scenario.value, server.value, str(len(runs)), *cells]


def _phase_rows(results: Results) -> Iterator[list[str]]:
    for scenario, server, runs in _group_valid_runs(results):
        columns = [[run.removed for run in runs], _gaps([(run.removed, run.expired) for run in runs])]
        columns += [_gaps([(run.expired, run.resumed[client]) for run in runs if client in run.resumed]) for client in Client]
        yield [scenario.value, server.value, *(format_secs(median(values)) if values else "n/a" for values in columns)]


def _gaps(pairs: list[tuple[Measurement, Measurement]]) -> list[Measurement]:
    """Returns the time from the first event of each pair to the second, for the pairs whose first event happened."""
    return [Measurement(max(0, second.secs - first.secs), second.is_lower_bound) for first, second in pairs if not first.is_lower_bound]


def _missed_goals(results: Results) -> Iterator[str]:
    for scenario, _, runs in _group_valid_runs({Server.STEERDNS: results[Server.STEERDNS]}):
        for client, goal_secs in zip(GOAL_CLIENTS, GOALS[scenario]):
            frozen = median([run.frozen[client] for run in runs])
            if frozen.is_lower_bound or round(frozen.secs, 1) > goal_secs:
                yield f"- {scenario.value}, {client.value}: {format_secs(frozen)} s instead of {goal_secs} s"


def _format_table(titles: list[str], rows: Iterator[list[str]]) -> str:
    table = [titles, ["---"] * len(titles), *rows]
    widths = [max(map(len, column)) for column in zip(*table)]
    return "\n".join("| " + " | ".join(cell.ljust(width) for cell, width in zip(row, widths)) + " |" for row in table)
