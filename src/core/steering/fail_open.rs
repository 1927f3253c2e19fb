//! Decides which nodes to prefer while all of them fail their health check.
//!
//! A node that still responds probably serves its clients if the cause is shared, such
//! as a stopped monitor stream. If its response differs from that of the others, it is probably broken itself. Without
//! evidence, no node is preferred, and each client gets its nearest cluster.

use std::time::{Duration, Instant};

/// The *latest* failures are at most this much older than the last one. Those nodes served until the outage began.
pub(crate) const LATEST_FAILURE_WINDOW: Duration = Duration::from_secs(15);

/// How a pool's eligible members fail, as masks in which bit n is member n.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PoolFailures {
    pub failed: u128,
    /// The members that respond with a [server error](crate::health::verdict::FailureCause::is_server_error).
    pub server_errors: u128,
    pub other_responses: u128,
    /// The pool's latest failures, except refused connections, which say nothing about the other nodes.
    pub latest: u128,
    pub last_failed_at: Option<Instant>,
}

/// The kinds of response that point to a shared cause.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SharedResponses {
    server_errors: bool,
    other_responses: bool,
    last_failed_at: Option<Instant>,
}

impl PoolFailures {
    pub(crate) fn restrict_to(self, members: u128) -> PoolFailures {
        PoolFailures {
            failed: self.failed & members,
            server_errors: self.server_errors & members,
            other_responses: self.other_responses & members,
            latest: self.latest & members,
            last_failed_at: self.last_failed_at.filter(|_| self.failed & members != 0),
        }
    }

    /// Returns the preferred members among the `eligible` ones, or else all of those.
    pub(crate) fn served_members(self, eligible: u128) -> u128 {
        let failures = self.restrict_to(eligible);
        match SharedResponses::from_pools(std::iter::once(failures)).preferred_members(failures) {
            0 => eligible,
            preferred => preferred,
        }
    }
}

impl SharedResponses {
    /// Server errors are shared if most of the latest failures have them. Other responses need a third of those, or half
    /// of all failures: if a check breaks cluster by cluster, the last one gets all clients and fails from overload.
    pub(crate) fn from_pools(pools: impl Iterator<Item = PoolFailures> + Clone) -> SharedResponses {
        let last_failed_at = pools.clone().filter_map(|pool| pool.last_failed_at).max();
        let [mut failed, mut others, mut latest, mut latest_errors, mut latest_others] = [0_u32; 5];
        for pool in pools {
            failed += pool.failed.count_ones();
            others += pool.other_responses.count_ones();
            if pool.last_failed_at.map(|at| at + LATEST_FAILURE_WINDOW) >= last_failed_at {
                latest += pool.latest.count_ones();
                latest_errors += (pool.latest & pool.server_errors).count_ones();
                latest_others += (pool.latest & pool.other_responses).count_ones();
            }
        }
        SharedResponses {
            server_errors: 2 * latest_errors > latest,
            other_responses: 3 * latest_others >= latest.max(1) || 2 * others >= failed,
            last_failed_at,
        }
    }

    pub(crate) fn has_latest_failure(self, pool: PoolFailures) -> bool {
        pool.latest != 0 && pool.last_failed_at.map(|at| at + LATEST_FAILURE_WINDOW) >= self.last_failed_at
    }

    pub(crate) fn preferred_members(self, pool: PoolFailures) -> u128 {
        let errors = if self.server_errors { pool.server_errors } else { 0 };
        let others = if self.other_responses { pool.other_responses } else { 0 };
        errors | others
    }
}
