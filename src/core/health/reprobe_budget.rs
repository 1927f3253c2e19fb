//! Limits the rate of re-probes, so that a regional outage does not cause a probe storm.

use std::time::{Duration, Instant};

/// The sustained rate of re-probes, across all suspect targets.
pub(crate) const REPROBES_PER_SECOND: u32 = 2000;
/// The maximum number of unused re-probes that accumulate: one second's worth. A nearby address reserves 8
/// when it becomes suspect, so 250 addresses can become suspect at once, and as many again each second.
pub(crate) const MAX_REPROBE_BURST: u32 = 2000;

/// A token bucket for re-probes. When a target becomes suspect, it reserves either all the re-probes it may
/// need or none, and later returns the unused ones. So a target that starts re-probing at full rate finishes
/// at full rate, by its announced deadline.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ReprobeBudget {
    tokens: u32,
    /// When the last whole token was added.
    last_refill: Instant,
}

impl ReprobeBudget {
    /// The bucket starts full.
    pub(crate) fn new(now: Instant) -> ReprobeBudget {
        ReprobeBudget { tokens: MAX_REPROBE_BURST, last_refill: now }
    }

    /// Reserves all `count` re-probes or none. Returns whether they were granted.
    pub(crate) fn try_reserve(&mut self, count: u32, now: Instant) -> bool {
        self.refill(now);
        let granted = count <= self.tokens;
        if granted {
            self.tokens -= count;
        }
        granted
    }

    /// Returns `unused` tokens, up to the burst limit.
    pub(crate) fn refund(&mut self, unused: u32) {
        self.tokens = self.tokens.saturating_add(unused).min(MAX_REPROBE_BURST);
    }

    fn refill(&mut self, now: Instant) {
        let token_interval = Duration::from_secs(1) / REPROBES_PER_SECOND;
        let elapsed = now.saturating_duration_since(self.last_refill);
        let new_tokens = u32::try_from(elapsed.as_nanos() / token_interval.as_nanos()).unwrap_or(u32::MAX);
        if new_tokens >= MAX_REPROBE_BURST {
            self.last_refill = now;
        } else {
            self.last_refill += token_interval * new_tokens;
        }
        self.refund(new_tokens);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservation_is_all_or_nothing() {
        let now = Instant::now();
        let mut budget = ReprobeBudget::new(now);
        assert!(budget.try_reserve(MAX_REPROBE_BURST - 1, now));
        assert!(!budget.try_reserve(2, now));
        assert!(budget.try_reserve(1, now));
        assert!(!budget.try_reserve(1, now));
    }

    #[test]
    fn refills_at_its_rate_up_to_its_capacity() {
        let start = Instant::now();
        let mut budget = ReprobeBudget::new(start);
        assert!(budget.try_reserve(MAX_REPROBE_BURST, start));
        let later = start + Duration::from_millis(100);
        assert!(budget.try_reserve(REPROBES_PER_SECOND / 10, later));
        assert!(!budget.try_reserve(1, later));
        let much_later = start + Duration::from_secs(3600);
        assert!(!budget.try_reserve(MAX_REPROBE_BURST + 1, much_later));
        assert!(budget.try_reserve(MAX_REPROBE_BURST, much_later));
    }

    #[test]
    fn frequent_calls_lose_no_fraction_of_a_token() {
        let start = Instant::now();
        let mut budget = ReprobeBudget::new(start);
        assert!(budget.try_reserve(MAX_REPROBE_BURST, start));
        let granted =
            (1..=1_000_000u64).filter(|us| budget.try_reserve(1, start + Duration::from_micros(*us))).count();
        assert_eq!(granted, REPROBES_PER_SECOND as usize);
    }
}
