//! Decides whose fault it is that a target's hostname does not resolve.
//!
//! A resolver returns the same error whether the target's nameservers or its own network have failed. Each failed
//! lookup is therefore followed by a test query, which shows whether the resolver reaches the internet.

use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long the test queries must agree.
const ATTRIBUTION_DELAY: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LookupFault {
    /// The test query was answered, so clients cannot resolve the name either.
    Target,
    Resolver,
}

/// The failed lookups since a hostname last resolved.
#[derive(Clone, Debug)]
pub struct LookupFailure {
    pub error: LookupError,
    /// What the test queries have shown, and since when.
    evidence: (LookupFault, Instant),
    fault: Option<LookupFault>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct LookupError {
    pub since: Instant,
    pub message: Arc<str>,
}

impl LookupFailure {
    pub fn new(error: LookupError, evidence: LookupFault, now: Instant) -> LookupFailure {
        LookupFailure { error, evidence: (evidence, now), fault: None }
    }

    pub fn record_test(&mut self, evidence: LookupFault, now: Instant) {
        if evidence != self.evidence.0 {
            self.evidence = (evidence, now);
        } else if now >= self.evidence.1 + ATTRIBUTION_DELAY {
            self.fault.get_or_insert(evidence);
        }
    }

    /// Returns `None` until that is known. It then does not change, because a resolver that has lost its network
    /// can avoid the target's nameservers for minutes after it answers the test query again.
    pub fn fault(&self) -> Option<LookupFault> {
        self.fault
    }

    /// Returns whether the last test query failed, so that the resolver cannot confirm an earlier finding.
    pub fn is_resolver_failing(&self) -> bool {
        self.evidence.0 == LookupFault::Resolver
    }
}

#[cfg(test)]
mod tests {
    use super::LookupFault::{Resolver, Target};
    use super::*;

    /// Each phase has one test query a second.
    fn attribute(phases: &[(LookupFault, u64)]) -> Option<LookupFault> {
        let mut now = Instant::now();
        let mut failure =
            LookupFailure::new(LookupError { since: now, message: "".into() }, phases[0].0, now);
        for (evidence, seconds) in phases {
            for _ in 0..*seconds {
                now += Duration::from_secs(1);
                failure.record_test(*evidence, now);
            }
        }
        failure.fault()
    }

    #[test]
    fn target_is_blamed_only_after_ten_seconds_with_a_working_resolver() {
        assert_eq!(attribute(&[(Target, 9)]), None);
        assert_eq!(attribute(&[(Target, 10)]), Some(Target));
        assert_eq!(attribute(&[(Target, 8), (Resolver, 1), (Target, 8)]), None);
        assert_eq!(attribute(&[(Target, 8), (Resolver, 1), (Target, 11)]), Some(Target));
    }

    #[test]
    fn later_test_queries_move_no_clients() {
        assert_eq!(attribute(&[(Resolver, 60), (Target, 600)]), Some(Resolver));
        assert_eq!(attribute(&[(Target, 60), (Resolver, 600)]), Some(Target));
    }
}
