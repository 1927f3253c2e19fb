//! Tracks published gossip values, to republish them only when they change and retract them when their
//! subject is gone.
//!
//! Peers retain a value until its author replaces it. Without retraction, a vote on a cluster that a reload
//! or restart removed from the configuration would count forever.

use std::collections::{BTreeMap, BTreeSet};

use super::{Fleet, keys};
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_io::fleet::gossip::GossipPriority;
use steerdns_io::fleet::member_state::{FAILBACK_KEY_PREFIX, LATENCY_KEY_PREFIX, VOTES_KEY_PREFIX};

/// The prefixes of values that must be retracted. Loads, heartbeats and commands carry a timestamp and expire
/// on their own.
const RETRACTABLE_PREFIXES: [&str; 4] =
    [VOTES_KEY_PREFIX, FAILBACK_KEY_PREFIX, LATENCY_KEY_PREFIX, keys::DNSSEC_KEY_PREFIX];
/// Retracts a value. Every release reads it as no vote, no failback state, no measurement and no key.
const TOMBSTONE: &str = "";

/// The last value that this server published for each key, or `None` if it dates from a previous run.
#[derive(Default)]
pub(super) struct PublishedValues(BTreeMap<String, Option<String>>);

impl PublishedValues {
    /// Creates the record of this server's gossiped values from the keys that the previous run published, so
    /// that outdated ones can still be retracted. Their values are unknown.
    pub(super) fn from_previous_run(keys: BTreeSet<String>) -> PublishedValues {
        PublishedValues(keys.into_iter().map(|key| (key, None)).collect())
    }

    /// Returns the published gossip keys that must be retracted once what they describe, such as a cluster,
    /// is gone. They are persisted, because that may happen after a restart.
    pub(super) fn retractable_keys(&self) -> BTreeSet<String> {
        RETRACTABLE_PREFIXES.iter().flat_map(|prefix| self.stale_keys(prefix, |_| false)).collect()
    }

    /// Records `value` as the latest one gossiped under `key`, and returns whether it differs from the
    /// previous one.
    fn record(&mut self, key: &str, value: &str) -> bool {
        self.0.insert(key.to_owned(), Some(value.to_owned())).flatten().as_deref() != Some(value)
    }

    /// Returns the published gossip keys that start with `prefix` and describe something that is gone, such
    /// as a removed cluster. `exists` is called with the rest of each key to decide that.
    fn stale_keys(&self, prefix: &str, exists: impl Fn(&str) -> bool) -> Vec<String> {
        let active = self.0.iter().filter(|(_, value)| value.as_deref() != Some(TOMBSTONE));
        let is_stale = |key: &&String| key.strip_prefix(prefix).is_some_and(|rest| !exists(rest));
        active.map(|(key, _)| key).filter(is_stale).cloned().collect()
    }
}

impl Fleet {
    /// Gossips `value` under `key` to all fleet peers, unless it equals the value last published under that
    /// key.
    pub(super) fn publish_if_changed(&self, key: &str, value: &str, priority: GossipPriority) {
        let has_changed = lock_ignore_poison(&self.view).published.record(key, value);
        if has_changed {
            self.publish(key, value, priority);
        }
    }

    /// Gossips a tombstone for each published key that starts with `prefix` and describes something that is
    /// gone, such as a removed cluster. `exists` is called with the rest of each key to decide that.
    pub(super) fn retract_stale(&self, prefix: &str, exists: impl Fn(&str) -> bool) {
        let stale = lock_ignore_poison(&self.view).published.stale_keys(prefix, exists);
        for key in stale {
            self.publish(&key, TOMBSTONE, GossipPriority::High);
            lock_ignore_poison(&self.view).published.0.remove(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use steerdns_core::health::quorum::ClusterVotes;

    #[test]
    fn stale_value_from_a_previous_run_is_retracted_once() {
        let mut published = PublishedValues::from_previous_run(["votes/fra".to_owned()].into());
        for key in ["votes/sin", "ways/fra", "pulse", "load/fra/fra-1"] {
            published.record(key, "1 u");
        }
        let exists = |cluster: &str| cluster == "sin";
        assert_eq!(published.stale_keys("votes/", exists), ["votes/fra"]);
        published.record("votes/fra", TOMBSTONE);
        assert_eq!(published.stale_keys("votes/", exists), Vec::<String>::new());
        assert_eq!(published.retractable_keys(), ["votes/sin".to_owned(), "ways/fra".to_owned()].into());
        assert_eq!(ClusterVotes::parse(TOMBSTONE), None, "a tombstone is not a vote");
    }
}
