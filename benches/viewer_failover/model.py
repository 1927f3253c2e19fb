"""The scenarios, and the results of running them."""

from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path


class Scenario(Enum):
    """A fault. The values are the row labels."""

    KILL = "cluster killed"
    BLACKHOLE = "cluster blackholed"
    FREEZE = "stream frozen on a live node"
    DRAIN = "planned drain"

    @property
    def affects_cluster(self) -> bool:
        return self in (Scenario.KILL, Scenario.BLACKHOLE)


class Server(Enum):
    """A nameserver and its settings. The values are the row labels."""

    STEERDNS = "steerdns"
    GDNSD = "gdnsd, default"
    GDNSD_TUNED = "gdnsd, tuned"


class Client(Enum):
    """A kind of client. The values are the column titles."""

    HLS = "HLS"
    RTMP = "RTMP viewer"
    ENCODER = "encoder"
    BROWSER = "hls.js, DNS only"
    STEERED_BROWSER = "hls.js, steering"


@dataclass(frozen=True)
class Run:
    """One injection of a fault."""

    scenario: Scenario
    # Counts from 0 in each scenario, and determines when the resolver refreshes its cache.
    number: int


@dataclass(frozen=True)
class Plan:
    """The runs for one nameserver, and their settings."""

    server: Server
    scenarios: list[Scenario]
    runs: int
    rtt_ms: float
    watch_secs: float
    # Discarded runs are repeated only within this time.
    time_limit_secs: float
    # If false, runs are not discarded for lag, and end as soon as the clients that can recover have done so.
    is_timed: bool
    steerdns: Path
    hls_js: Path
    directory: Path


@dataclass(frozen=True, order=True)
class Measurement:
    """A duration. It is a lower bound if the run ended first."""

    secs: float
    is_lower_bound: bool = False


@dataclass
class Result:
    """The outcome of a run. All times count from the fault."""

    run: Run
    # Why the run is invalid, if it is.
    discarded: str | None = None
    # When the nameserver and the resolver stopped returning the faulty nodes.
    removed: Measurement = Measurement(0)
    expired: Measurement = Measurement(0)
    # When a cache refresh would have been most harmful.
    worst_refresh_secs: float = 0
    # The total time without a moving picture.
    frozen: dict[Client, Measurement] = field(default_factory=dict)
    # When the last freeze ended; 0 if there was none.
    resumed: dict[Client, Measurement] = field(default_factory=dict)
