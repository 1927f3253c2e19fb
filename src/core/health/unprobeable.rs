//! Why this server's probes may say nothing about a target.
//!
//! A *local error* is a probe that could not run ([`ProbeResult::Local`]) or had no route ([`ProbeResult::NoRoute`]).
//! A target is *unprobeable* from a missing route, or from [`LOCAL_ERROR_GRACE`] of other local errors, until its next
//! result. It keeps its last verdict meanwhile. After [`VOTE_GRACE`] more, that verdict is *outdated* until a probe
//! confirms or changes it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::verdict::{FailureCause, LOCAL_LAYER, ProbeResult, TimedProbeResult};

/// How long a result stays current although local errors follow it.
pub const LOCAL_ERROR_GRACE: Duration = Duration::from_secs(5);
/// How long a fleet member keeps its vote on an unprobeable target. Its peers can report within this time that they
/// have the same fault, so that the last one to notice it does not decide alone.
pub const VOTE_GRACE: Duration = Duration::from_secs(5);

/// The local errors since a target's last result.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LocalErrors {
    pub since: Instant,
    /// The last error.
    pub cause: FailureCause,
    /// Whether the last error was a missing route.
    pub lacks_route: bool,
    pub unprobeable_since: Option<Instant>,
}

impl LocalErrors {
    /// Adds `timed`, a local error with this `message`, to the `earlier` ones. The grace period applies only if
    /// the target `has_result` from this process.
    pub(super) fn extend(
        earlier: Option<&LocalErrors>,
        timed: &TimedProbeResult,
        message: &Arc<str>,
        has_result: bool,
    ) -> LocalErrors {
        let now = timed.timestamp;
        let since = earlier.map_or(now, |earlier| earlier.since);
        let lacks_route = matches!(timed.result, ProbeResult::NoRoute(_));

        let mut unprobeable_since = earlier.and_then(|earlier| earlier.unprobeable_since);
        if lacks_route || !has_result || now >= since + LOCAL_ERROR_GRACE {
            unprobeable_since.get_or_insert(now);
        }

        let cause = FailureCause::new(LOCAL_LAYER, Arc::clone(message));
        LocalErrors { since, cause, lacks_route, unprobeable_since }
    }
}

/// The state of this server's own network, in the address family over which it probes a target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Connectivity {
    #[default]
    Working,
    /// The other family works, and this one is [suspected](super::scheduler::IsolationLevel::Suspected).
    FamilySuspected,
    /// This family is isolated or has no route. Results in the other one still count.
    FamilyLost,
    /// This family is isolated, and results in the other one cannot be trusted either.
    Lost,
}

impl Connectivity {
    pub(crate) fn lacks_only_this_family(self) -> bool {
        matches!(self, Connectivity::FamilySuspected | Connectivity::FamilyLost)
    }

    pub(crate) fn is_lost(self) -> bool {
        matches!(self, Connectivity::FamilyLost | Connectivity::Lost)
    }
}
