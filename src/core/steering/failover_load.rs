//! Measures how much of a cluster's load comes from a failover, for its [client limit](super::admission).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::choose::ChoiceReason;
use crate::dns::wire::name::Name;

/// A failover counts if it causes at least this share of the receiving cluster's load.
pub(crate) const NOTICEABLE_SHARE: f64 = 0.05;
/// Fewer answers than this cannot show such a share. A quiet cluster keeps that many, however old they are.
const MIN_ANSWERS: f64 = 100.0;
/// The time in which the weight of an answer falls to 1/e.
const DECAY_TIME: Duration = Duration::from_secs(30);

/// The answers with one cluster since the server started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AnswerTotals {
    all: u64,
    failed_over: u64,
}

/// The keys of a cluster and a health check. The check is `None` for the services that share their counters.
pub type CountedPool = (Arc<str>, Option<Arc<str>>);
/// A busy playback service must not hide a failover of an ingest service, which has its own check and limit.
pub type AnswersByPool = BTreeMap<CountedPool, AnswerTotals>;
/// The answers since the server started, for the services that have their own counters.
pub type AnswersByService = BTreeMap<Name, u64>;

impl AnswerTotals {
    pub fn add(&mut self, reason: ChoiceReason, count: u64) {
        self.all += count;
        if matches!(reason, ChoiceReason::Next | ChoiceReason::Fallback) {
            self.failed_over += count;
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct FailoverLoad {
    pools: BTreeMap<CountedPool, RecentAnswers>,
    updated_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug, Default)]
struct RecentAnswers {
    totals: AnswerTotals,
    all: f64,
    failed_over: f64,
}

impl RecentAnswers {
    fn is_noticeable(&self) -> Option<bool> {
        (self.all >= MIN_ANSWERS).then_some(self.failed_over >= NOTICEABLE_SHARE * self.all)
    }
}

impl FailoverLoad {
    /// Returns whether [`FailoverLoad::is_noticeable`] has changed for any pool.
    pub(crate) fn update(&mut self, answers: AnswersByPool, now: Instant) -> bool {
        let elapsed = now.saturating_duration_since(self.updated_at.replace(now).unwrap_or(now));
        let decay = (-elapsed.div_duration_f64(DECAY_TIME)).exp();
        let mut has_changed = false;
        for (pool, totals) in answers {
            let recent = self.pools.entry(pool).or_default();
            let before = *recent;
            let new_answers = totals.all.saturating_sub(before.totals.all) as f64;
            let kept = (before.all * decay).max(before.all.min(MIN_ANSWERS - new_answers));
            let kept_failed_over =
                if before.all > 0.0 { before.failed_over * kept / before.all } else { 0.0 };
            let failed_over =
                kept_failed_over + totals.failed_over.saturating_sub(before.totals.failed_over) as f64;
            *recent = RecentAnswers { totals, all: kept + new_answers, failed_over };
            has_changed |= recent.is_noticeable() != before.is_noticeable();
        }
        has_changed
    }

    /// Returns `None` if there are too few answers to tell.
    pub(crate) fn is_noticeable(&self, cluster: &Arc<str>, check: &Arc<str>) -> Option<bool> {
        let counted =
            |check: Option<Arc<str>>| self.pools.get(&(Arc::clone(cluster), check))?.is_noticeable();
        counted(Some(Arc::clone(check))).max(counted(None))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn share_follows_recent_answers_at_any_rate() {
        for (rate, secs) in [(1, 400), (1000, 120)] {
            let mut load = FailoverLoad::default();
            let mut totals = AnswerTotals::default();
            let mut now = Instant::now();
            assert_eq!(load.is_noticeable(&"sin".into(), &"play".into()), None);
            for (percent, expected) in [(0, false), (20, true), (2, false), (100, true)] {
                for second in 0..secs {
                    for answer in second * rate..(second + 1) * rate {
                        let is_moved = answer * percent % 100 < percent;
                        totals.add(if is_moved { ChoiceReason::Next } else { ChoiceReason::Load }, 1);
                    }
                    now += Duration::from_secs(1);
                    load.update(AnswersByPool::from([(("sin".into(), Some("play".into())), totals)]), now);
                }
                assert_eq!(
                    load.is_noticeable(&"sin".into(), &"play".into()),
                    Some(expected),
                    "{percent}% of {rate} per second"
                );
            }
        }
    }
}
