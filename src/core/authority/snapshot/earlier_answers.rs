//! Remembers the answers of earlier configurations that caches can keep for longer than those of the current one.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::authority::plan::Plan;
use crate::topology::cluster::ClusterId;

/// For how long caches can keep an address after its last answer. Zero if no service returns the address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CacheTimes {
    pub resolvers: Duration,
    pub browsers: Duration,
}

/// By address, so that a node is covered after it was renamed or moved to another cluster. Each entry has the time at
/// which its configuration was replaced.
#[derive(Clone, Debug, Default)]
pub struct EarlierAnswers(HashMap<IpAddr, Vec<(Instant, CacheTimes)>>);

impl CacheTimes {
    pub(crate) fn max(self, other: CacheTimes) -> CacheTimes {
        CacheTimes {
            resolvers: self.resolvers.max(other.resolvers),
            browsers: self.browsers.max(other.browsers),
        }
    }
}

impl EarlierAnswers {
    /// Also discards the entries that have expired.
    pub(crate) fn record_replacement(&mut self, old: &Plan, new: &Plan, now: Instant) {
        self.0.retain(|_, entries| {
            entries.retain(|(ended_at, times)| now <= *ended_at + times.resolvers.max(times.browsers));
            !entries.is_empty()
        });

        let current = collect_cache_times(new);
        for (address, earlier) in collect_cache_times(old) {
            if current.get(&address).is_none_or(|current| current.max(earlier) != *current) {
                self.0.entry(address).or_default().push((now, earlier));
            }
        }
    }

    /// Returns for how long caches can keep `address` after it left rotation at `removed_at`.
    pub(crate) fn cache_times(&self, address: IpAddr, removed_at: Instant) -> CacheTimes {
        let mut longest = CacheTimes::default();
        for (ended_at, times) in self.0.get(&address).into_iter().flatten() {
            let elapsed = removed_at.saturating_duration_since(*ended_at);
            longest = longest.max(CacheTimes {
                resolvers: times.resolvers.saturating_sub(elapsed),
                browsers: times.browsers.saturating_sub(elapsed),
            });
        }
        longest
    }
}

impl Plan {
    pub(crate) fn cache_times_for_cluster(&self, id: ClusterId) -> CacheTimes {
        CacheTimes {
            resolvers: self.max_ttl_for_cluster(id),
            browsers: self.browser_cache_time_for_cluster(id),
        }
    }
}

/// An address of several clusters gets the longest times.
fn collect_cache_times(plan: &Plan) -> HashMap<IpAddr, CacheTimes> {
    let mut by_address: HashMap<IpAddr, CacheTimes> = HashMap::new();
    for id in plan.inventory.ids() {
        let times = plan.cache_times_for_cluster(id);
        for address in plan.inventory.cluster(id).nodes.iter().flat_map(|node| &node.addresses) {
            let longest = by_address.entry(address.ip).or_default();
            *longest = longest.max(times);
        }
    }
    by_address
}
