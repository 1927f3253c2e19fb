//! Decides from a probe's observations whether a node's stream is alive.
//!
//! ```text
//! StreamMonitor        what the targets of one check show together; has the methods that return results
//!   playlist           whether a target's HLS playlist advances; position follows it, also across several packagers
//!   media_wait         how long an FLV or RTMP target may take to send media; frame_cache finds out whether that is live
//! held_response        whether a request times out only because the stream is missing
//! segment_cursor       which HLS segment a target's probes request, and when a bad one counts
//! ```
//!
//! A single observation does not show that a stream is alive. It is enough to pass only if the target is up, or if the
//! target is new and the stream has not stalled elsewhere. Any other target must show progress before it passes.

pub mod frame_cache;
pub mod held_response;
pub mod media_wait;
pub mod playlist;
mod position;
pub mod segment_cursor;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use self::playlist::PlaylistRegularity;
use super::scheduler::ProbeListEntry;
use super::target::ProbeSpec;
use super::target_status::MAX_VERDICT_AGE;
use super::verdict::{FailureCause, Verdict};

/// The default of x264 and ffmpeg is 250 frames, which take this long at 25 frames per second.
const MAX_KEYFRAME_INTERVAL: Duration = Duration::from_secs(10);

/// What earlier probes have shown about a target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PriorStatus {
    Up,
    Down,
    /// The target has no result under this check yet, or its node is booting.
    #[default]
    New,
}

/// The target that an observation is about.
#[derive(Clone, Copy, Debug)]
pub struct ObservedTarget<'s> {
    pub spec: &'s ProbeSpec,
    pub status: PriorStatus,
}

/// The state that all targets of one check share.
#[derive(Debug, Default)]
pub struct StreamMonitor {
    everywhere: StreamEvidence,
    clusters: HashMap<Arc<str>, StreamEvidence>,
    /// The shortest keyframe interval that a target has measured, and until when that applies.
    shortest_keyframe_interval: Option<(Duration, Instant)>,
    regularity: PlaylistRegularity,
    /// When a target that was up last failed for lack of the stream.
    last_loss: Option<Instant>,
}

/// Whether the stream is alive on some set of targets.
#[derive(Clone, Copy, Debug, Default)]
struct StreamEvidence {
    /// Until when the latest progress of any target counts.
    alive_until: Option<Instant>,
    /// When a target was last found stalled.
    stalled_at: Option<Instant>,
}

impl StreamMonitor {
    /// Call this for each target of a new probe list, so that a stall from before a restart is known before any probe ends.
    pub fn add_target(&mut self, entry: &ProbeListEntry, now: Instant) {
        let status = entry.status.tracker.raw_verdict();
        let is_stream_missing = status.cause.as_ref().is_some_and(|cause| cause.may_be_missing_stream());
        if status.verdict == Verdict::Down && is_stream_missing && entry.spec.check.kind.checks_stream() {
            self.record_stall(&entry.spec, now);
        }
    }

    /// Call this for each failed probe.
    pub fn record_failure(&mut self, target: ObservedTarget<'_>, cause: &FailureCause, now: Instant) {
        if target.status == PriorStatus::Up && cause.may_be_missing_stream() {
            self.last_loss = Some(now);
        }
    }

    fn record_progress(&mut self, spec: &ProbeSpec, alive_until: Instant) {
        self.record(spec, alive_until, |evidence| &mut evidence.alive_until);
    }

    fn record_stall(&mut self, spec: &ProbeSpec, now: Instant) {
        self.record(spec, now, |evidence| &mut evidence.stalled_at);
    }

    fn record(
        &mut self,
        spec: &ProbeSpec,
        time: Instant,
        field: fn(&mut StreamEvidence) -> &mut Option<Instant>,
    ) {
        if !self.clusters.contains_key(&spec.key.cluster) {
            // Reloads may have removed clusters.
            self.clusters.retain(|_, evidence| {
                evidence
                    .alive_until
                    .max(evidence.stalled_at)
                    .is_some_and(|last| time < last + MAX_VERDICT_AGE)
            });
        }

        let cluster = self.clusters.entry(Arc::clone(&spec.key.cluster)).or_default();
        for latest in [field(cluster), field(&mut self.everywhere)] {
            *latest = Some(time).max(*latest);
        }
    }

    /// Returns whether the stream has stalled everywhere, or in the target's cluster.
    fn is_stalled_around(&self, spec: &ProbeSpec) -> bool {
        self.everywhere.is_stalled()
            || self.clusters.get(&spec.key.cluster).is_some_and(StreamEvidence::is_stalled)
    }
}

impl StreamEvidence {
    /// One stalled target is not enough while another advances.
    fn is_stalled(&self) -> bool {
        self.stalled_at > self.alive_until
    }
}

#[cfg(test)]
fn probe_spec(kind: super::check::CheckKind) -> ProbeSpec {
    let address = "192.0.2.11".parse().unwrap();
    let key =
        super::target::TargetKey { cluster: "sin".into(), node: "sin-1".into(), address, check: "c".into() };
    let check = Arc::new(super::check::HealthCheck::new("c", kind, 80));
    ProbeSpec { key, probe_addr: (address, 80).into(), check, named_host: None, site: None, full_load: None }
}
