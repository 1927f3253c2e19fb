//! Decides whose fault it is that a target's hostname does not resolve.
//!
//! A resolver returns the same error whether the target's nameservers or its own network have failed. Failed
//! lookups are therefore followed by a test query, which shows whether the resolver reaches the internet.

use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long the test queries must agree.
const ATTRIBUTION_DELAY: Duration = Duration::from_secs(10);
const MAX_TEST_PAUSE: Duration = Duration::from_mins(5);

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
    tested_at: Instant,
}

#[derive(Clone, Debug, PartialEq)]
pub struct LookupError {
    pub since: Instant,
    pub message: Arc<str>,
}

impl LookupFailure {
    pub fn new(error: LookupError, evidence: LookupFault, now: Instant) -> LookupFailure {
        LookupFailure { error, evidence: (evidence, now), fault: None, tested_at: now }
    }

    /// Returns whether to send a test query now. Once the fault is known, failing tests become rare or stop, because
    /// each new name makes a resolver without a network avoid the top-level domain's nameservers for longer.
    pub fn start_test(&mut self, has_negative_answer: bool, now: Instant) -> bool {
        let (evidence, since) = self.evidence;
        let is_due = match (self.fault, evidence) {
            (Some(LookupFault::Resolver), _) if !has_negative_answer => false,
            (None, _) | (_, LookupFault::Target) => true,
            _ => now >= self.tested_at + self.tested_at.saturating_duration_since(since).min(MAX_TEST_PAUSE),
        };
        if is_due {
            self.tested_at = now;
        }
        is_due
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
