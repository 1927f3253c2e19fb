//! The alert for keys whose UPDATEs are rejected repeatedly. Clients such as external-dns retry a rejected
//! batch forever, so one bad record blocks all other changes in it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line};
use crate::dns::wire::name::Name;

/// The number of rejections that raises the alert.
const REJECTION_THRESHOLD: u64 = 3;
/// A client is considered to have stopped retrying after three times its longest pause between rejections,
/// but no sooner than this. external-dns retries every minute by default.
const MIN_QUIET_PERIOD: Duration = Duration::from_mins(3);
/// Rejections that are further apart than this are unrelated.
const MAX_QUIET_PERIOD: Duration = Duration::from_mins(30);

/// The sender of an UPDATE. All values come from the configuration, which bounds their number.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UpdateSource {
    /// The zone; `none` if it accepts no UPDATEs here.
    pub zone: Arc<str>,
    /// The name of the verified TSIG key.
    pub key: Name,
    /// The cluster for which the key writes, if any.
    pub cluster: Option<Arc<str>>,
}

/// Tracks the rejections of each key in each zone.
#[derive(Debug, Default)]
pub struct RejectionMonitor(BTreeMap<UpdateSource, RejectionStreak>);

#[derive(Debug)]
struct RejectionStreak {
    count: u64,
    /// The Unix time of the first rejection.
    since: Duration,
    last_rejected: Instant,
    longest_pause: Duration,
    /// The record and the cause of the last rejection.
    reason: String,
    /// The names in the last rejected UPDATE.
    names: BTreeSet<Name>,
    /// Whether an accepted UPDATE has ended the streak. The same rejection resumes it.
    is_resolved: bool,
    /// Whether the streak was resumed: the client sends several batches, and only some are rejected.
    is_interleaved: bool,
}

impl RejectionMonitor {
    /// Records a rejected UPDATE that would have changed `names`. `now` and `unix_time` must be the same
    /// moment.
    pub fn record_rejected(
        &mut self,
        source: UpdateSource,
        names: BTreeSet<Name>,
        reason: String,
        now: Instant,
        unix_time: Duration,
    ) {
        let pause = |streak: &RejectionStreak| now.saturating_duration_since(streak.last_rejected);
        let continues = |streak: &RejectionStreak| {
            pause(streak) < MAX_QUIET_PERIOD && (!streak.is_resolved || streak.reason == reason)
        };
        let earlier = self.0.remove(&source).filter(continues);
        let earlier = earlier.as_ref();
        let streak = RejectionStreak {
            count: earlier.map_or(0, |earlier| earlier.count) + 1,
            since: earlier.map_or(unix_time, |earlier| earlier.since),
            last_rejected: now,
            longest_pause: earlier
                .map_or(Duration::ZERO, |earlier| earlier.longest_pause.max(pause(earlier))),
            reason,
            names,
            is_resolved: false,
            is_interleaved: earlier.is_some_and(|earlier| earlier.is_resolved || earlier.is_interleaved),
        };
        self.0.insert(source, streak);
    }

    /// Ends the sender's streak of rejections, unless `names` is an unrelated batch from a client that keeps
    /// retrying the rejected one.
    pub fn record_accepted(&mut self, source: &UpdateSource, names: &BTreeSet<Name>) {
        if let Some(streak) = self.0.get_mut(source) {
            streak.is_resolved |= !streak.is_interleaved || !streak.names.is_disjoint(names);
        }
    }

    /// Also discards keys that have had no rejection for a long time.
    pub fn conditions(&mut self, now: Instant) -> Vec<AlertCondition> {
        let quiet = |streak: &RejectionStreak| now.saturating_duration_since(streak.last_rejected);
        self.0.retain(|_, streak| quiet(streak) < MAX_QUIET_PERIOD);
        let active = self.0.iter().filter(|(_, streak)| {
            streak.count >= REJECTION_THRESHOLD
                && !streak.is_resolved
                && quiet(streak) < MIN_QUIET_PERIOD.max(streak.longest_pause * 3)
        });
        active.map(|(source, streak)| rejection_condition(source, streak)).collect()
    }
}

fn rejection_condition(
    UpdateSource { zone, key, cluster }: &UpdateSource,
    streak: &RejectionStreak,
) -> AlertCondition {
    let labels = vec![(AlertLabel::Zone, Arc::clone(zone)), (AlertLabel::Key, key.to_string().into())];
    let sender = match cluster {
        Some(cluster) => format!("cluster {cluster} (key {key})"),
        None => format!("key {key}"),
    };
    AlertCondition::new(
        AlertKey { kind: AlertKind::UpdatesRejected, labels },
        sanitize_line(&format!(
            "dynamic updates from {sender} to zone {zone} are being rejected: {}",
            streak.reason
        )),
        streak.since,
    )
}
