//! The values that this server writes again only once they have changed, and takes back once their subjects are gone.
//!
//! A value stays with the others until its author writes another one. So a vote on a cluster that the files here no
//! longer have would count for ever, be it since a reload or since a restart.

use std::collections::{BTreeMap, BTreeSet};

use super::{Fleet, keys};
use crate::base::lock::lock_ignore_poison;
use crate::io::fleet::gossip::GossipPriority;
use crate::io::fleet::member_state::{FAILBACK_KEY_PREFIX, LATENCY_KEY_PREFIX, VOTES_KEY_PREFIX};

/// The prefixes of values that must be taken back. Loads, pulses and words carry a time, and end by themselves.
const PREFIXES: [&str; 4] = [VOTES_KEY_PREFIX, FAILBACK_KEY_PREFIX, LATENCY_KEY_PREFIX, keys::KEYS];
/// Takes a value back: every release reads it as no vote, no memory, no measurement and no key.
const NOTHING: &str = "";

/// The last values that this server wrote, by key; `None`: the value is from before a restart.
#[derive(Default)]
pub(super) struct Told(BTreeMap<String, Option<String>>);

impl Told {
    /// Begins with the keys of values from before a restart.
    pub(super) fn since(earlier: BTreeSet<String>) -> Told {
        Told(earlier.into_iter().map(|key| (key, None)).collect())
    }

    /// The keys of values that must be taken back one day, perhaps after a restart.
    pub(super) fn keys(&self) -> BTreeSet<String> {
        PREFIXES.iter().flat_map(|prefix| self.gone(prefix, |_| false)).collect()
    }

    /// Notes a value. Returns whether it has changed.
    fn note(&mut self, key: &str, value: &str) -> bool {
        self.0.insert(key.to_owned(), Some(value.to_owned())).flatten().as_deref() != Some(value)
    }

    /// The keys with this prefix about things that are gone; `is_there` is asked with the rest of each key.
    fn gone(&self, prefix: &str, is_there: impl Fn(&str) -> bool) -> Vec<String> {
        let standing = self.0.iter().filter(|(_, value)| value.as_deref() != Some(NOTHING));
        let is_gone = |key: &&String| key.strip_prefix(prefix).is_some_and(|rest| !is_there(rest));
        standing.map(|(key, _)| key).filter(is_gone).cloned().collect()
    }
}

impl Fleet {
    /// Writes a value for all others if it has changed.
    pub(super) fn update(&self, key: &str, value: &str, haste: GossipPriority) {
        let has_changed = lock_ignore_poison(&self.known).told.note(key, value);
        if has_changed {
            self.write(key, value, haste);
        }
    }

    /// Takes back the values with this prefix about things that are gone; `is_there` is asked with the rest of each key.
    pub(super) fn take_back(&self, prefix: &str, is_there: impl Fn(&str) -> bool) {
        let gone = lock_ignore_poison(&self.known).told.gone(prefix, is_there);
        for key in gone {
            self.write(&key, NOTHING, GossipPriority::High);
            lock_ignore_poison(&self.known).told.0.remove(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::quorum::ClusterVotes;

    #[test]
    fn what_is_gone_is_taken_back_once_though_an_earlier_life_told_it() {
        let mut told = Told::since(["votes/fra".to_owned()].into());
        for key in ["votes/sin", "ways/fra", "pulse", "load/fra/fra-1"] {
            told.note(key, "1 u");
        }
        let is_there = |cluster: &str| cluster == "sin";
        assert_eq!(told.gone("votes/", is_there), ["votes/fra"]);
        told.note("votes/fra", NOTHING);
        assert_eq!(told.gone("votes/", is_there), Vec::<String>::new());
        assert_eq!(told.keys(), ["votes/sin".to_owned(), "ways/fra".to_owned()].into());
        assert_eq!(ClusterVotes::parse(NOTHING), None, "it is no vote");
    }
}
