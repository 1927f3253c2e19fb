"""The scenarios, and the results of running them."""

from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path

from sandbox.topology import Host


class Scenario(Enum):
    """A fault. The values are the labels in the report."""

    KILL = "cluster killed"
    BLACKHOLE = "cluster blackholed"
    KILL_NODE = "node killed"
    FREEZE = "stream frozen on a live node"
    DRAIN = "node drained"
    DRAIN_CLUSTER = "cluster drained"
    # No node fails, so the run counts removals instead of freezes.
    LOSS = "1% packet loss"

    @property
    def affects_cluster(self) -> bool:
        return self not in (Scenario.KILL_NODE, Scenario.FREEZE, Scenario.DRAIN)


class Server(Enum):
    """A nameserver and its settings. The values are the labels in the report."""

    STEERDNS = "steerdns"
    STEERDNS_NO_BACKUP = "steerdns, no backup hostname"
    STEERDNS_SPREAD = "steerdns, spread_answers = 2"
    GDNSD = "gdnsd, default"
    GDNSD_TUNED = "gdnsd, tuned"
    GDNSD_AGGRESSIVE = "gdnsd, aggressive"

    @property
    def has_backup_hostnames(self) -> bool:
        return self == Server.STEERDNS


class Client(Enum):
    """A kind of client. The values are the labels in the report."""

    ENCODER = "encoder"
    STEERED_SCRIPT = "hls.js, steered, with the script"
    STEERED_STOCK = "hls.js, steered, stock"
    UNSTEERED_SCRIPT = "hls.js, DNS only, with the script"
    UNSTEERED_STOCK = "hls.js, DNS only, stock"
    FFMPEG_RTMP = "ffmpeg, RTMP"
    FFMPEG_HLS = "ffmpeg, HLS"
    MPV = "mpv, configured"
    MPV_STOCK = "mpv, stock"
    GSTREAMER = "GStreamer, configured"
    GSTREAMER_STOCK = "GStreamer, stock"
    VLC_RTMP = "VLC, RTMP, configured"
    VLC = "VLC, configured"
    VLC_STOCK = "VLC, stock"


@dataclass(frozen=True)
class Plan:
    """One run and its settings."""

    server: Server
    scenario: Scenario
    clients: list[Client]
    # From 0 to 1. The runs of a scenario use it to place the fault at different points in the cycles of caches, segments and probes.
    phase: float
    rtt_ms: float
    watch_secs: float
    # If false, the run is not discarded for lag.
    is_timed: bool
    steerdns: Path
    hls_js: Path
    directory: Path


@dataclass(frozen=True, order=True)
class Measurement:
    """A duration. It is a lower bound if the run ended first, and infinite if the player stopped."""

    secs: float
    is_lower_bound: bool = False


@dataclass
class Result:
    """The outcome of a run. All times count from the fault."""

    plan: Plan
    # Why the run is invalid, if it is.
    discarded: str | None = None
    max_lag_secs: float = 0
    # When the nameserver and the resolver stopped returning the faulty nodes.
    removed: Measurement = Measurement(0)
    expired: Measurement = Measurement(0)
    # The total time without a moving picture.
    frozen: dict[Client, Measurement] = field(default_factory=dict)
    # When the last freeze ended; 0 if there was none.
    resumed: dict[Client, Measurement] = field(default_factory=dict)
    # The node through which the origin received the stream at the end of the run, if any.
    ingest_node: Host | None = None
    false_removals: int = 0
