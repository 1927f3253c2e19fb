//! Outcomes of single probes, and the verdicts that follow from several.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The verdict on a target: an address under a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Probes succeed.
    Up,
    /// A probe was late or failed: by `until` the target is up or down. Counts as up.
    Suspect {
        /// The latest time at which the doubt is decided.
        until: Instant,
    },
    /// Probes fail.
    Down,
    /// Never probed, or without an outcome for [`KEPT_MAX`](super::known::KEPT_MAX). Such an address is in answers only
    /// if no address on the client's list is up.
    Unknown,
}

impl Verdict {
    /// The verdict's name in files, logs, metrics and answers.
    pub fn word(self) -> &'static str {
        match self {
            Verdict::Up => "up",
            Verdict::Suspect { .. } => "suspect",
            Verdict::Down => "down",
            Verdict::Unknown => "unknown",
        }
    }
}

/// A verdict with its cause and age.
#[derive(Clone, Debug, PartialEq)]
pub struct DatedVerdict {
    /// The verdict.
    pub verdict: Verdict,
    /// When the verdict began; for a suspect target, when its first probe was late or failed.
    pub since: Instant,
    /// The last failure; `None` if there was none.
    pub cause: Option<Cause>,
}

impl DatedVerdict {
    /// The failure that keeps the target from being up; `None` if it is up.
    pub fn cause_now(&self) -> Option<&Cause> {
        self.cause.as_ref().filter(|_| self.verdict != Verdict::Up)
    }

    /// Whether the target fails too many of its probes and passes others.
    pub fn fails_partly(&self) -> bool {
        self.cause_now().is_some_and(|cause| cause.layer == PARTLY)
    }

    /// The verdict that decides whether the path to the target is measured. A target that fails partly counts as up: it
    /// does answer, and losses on the path may be why it fails.
    pub fn on_path(&self) -> Verdict {
        if self.fails_partly() { Verdict::Up } else { self.verdict }
    }
}

/// How a death was detected. The target died between `last_success` and the end of the probe that started at `first_failure`, so it
/// stayed undetected for at most `decided - last_success`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Death {
    /// The end of the last successful probe; `None`: no success since the program started.
    pub last_success: Option<Instant>,
    /// The start of the first probe that was late or failed.
    pub first_failure: Instant,
    /// When the verdict became down.
    pub decided: Instant,
}

/// The result of one probe.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// Success, after this long.
    Succeeded(Duration),
    /// Success, but this server was stalled during the probe, so its duration is unknown.
    SucceededUntimed,
    /// No result after twice the usual duration, and at least 200 ms. The probe goes on, and ends with another outcome.
    Late,
    /// Failure of the target.
    Failed(Cause),
    /// This server could not make the probe for want of something (descriptors, a right, a program): it says nothing about the target.
    Local(Arc<str>),
    /// The probe could not leave this server (no route for that family, no source address, an interface that is down, the own firewall):
    /// it says nothing about the target.
    Unsent(Arc<str>),
    /// The probe failed, and a stall of this server may be the cause: it says nothing about the target or the network.
    Interrupted,
}

impl Outcome {
    /// Whether the probe succeeded, with or without a duration.
    pub fn is_success(&self) -> bool {
        matches!(self, Outcome::Succeeded(_) | Outcome::SucceededUntimed)
    }
}

/// An outcome, with its times and the deadline of a doubt.
#[derive(Clone, Debug, PartialEq)]
pub struct TimedOutcome {
    /// The outcome.
    pub outcome: Outcome,
    /// When the probe started.
    pub started: Instant,
    /// When the outcome was known.
    pub at: Instant,
    /// If the outcome leaves the target in doubt: the latest time at which that is decided.
    pub decided_by: Instant,
}

/// How far a failed probe came, in order; also `late` for one that has not ended, [`HERE`] for one that could not be made, [`DRILL`] for
/// one that a drill failed, and [`PARTLY`] for a target that fails some probes and passes others.
pub const LAYERS: &[&str] = &[
    "late",
    "connect",
    "tls",
    "handshake",
    "request",
    "status",
    "header",
    "body",
    "application",
    "playlist",
    "media",
    "ice",
    "stream",
    "publish",
    "binding",
    "query",
    "answer",
    "echo",
    "command",
    "agent",
    HERE,
    DRILL,
    PARTLY,
];

/// The layer of probes that this server could not make.
pub const HERE: &str = "here";

/// The layer of failures that a drill simulates.
pub const DRILL: &str = "drill";

/// The layer of targets that fail too large a share of their probes, though never `fall` in a row.
pub const PARTLY: &str = "partly";

/// Why a probe failed.
#[derive(Clone, Debug, PartialEq)]
pub struct Cause {
    /// How far the probe came: one of [`LAYERS`].
    pub layer: &'static str,
    /// The failure, in one line: `refused`, `no answer within 750 ms`, `503`, …
    pub what: Arc<str>,
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.layer, self.what)
    }
}
