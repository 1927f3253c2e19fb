//! Divides the clients' address ranges by ranked list, in one pass for all maps that share a trie.

use std::collections::BTreeMap;

use crate::steering::address_weights::{count_clients, for_each_run_range};
use crate::steering::compile::PolicyMap;
use crate::topology::cluster::IpFamily;
use crate::topology::geo::prefix_map::PrefixMap;

pub(super) struct ClientRanges {
    pub(super) family: IpFamily,
    /// See [`located_ranges`](crate::steering::address_weights::located_ranges).
    pub(super) ranges: Vec<(u64, u64)>,
    /// Each [trie](PrefixMap::trie) that was divided so far, with the clients of each of its classes.
    tries: Vec<(PrefixMap, Vec<ClassClients>)>,
}

/// The clients of one class of a trie. They share a ranked list in every map that uses the trie.
#[derive(Default)]
pub(super) struct ClassClients {
    pub(super) count: f64,
    pub(super) ranges: Vec<(u64, u64)>,
}

impl ClientRanges {
    pub(super) fn new(family: IpFamily, ranges: Vec<(u64, u64)>) -> ClientRanges {
        ClientRanges { family, ranges, tries: Vec::new() }
    }

    /// Omits the lists that have no clients.
    pub(super) fn group_by_list(&mut self, policy_map: &PolicyMap) -> BTreeMap<u32, Vec<&ClassClients>> {
        let map = policy_map.prefix_map(self.family);
        let index = self.tries.iter().position(|(trie, _)| trie.has_same_trie(map)).unwrap_or_else(|| {
            let trie = map.trie();
            let classes = self.group_by_class(&trie);
            self.tries.push((trie, classes));
            self.tries.len() - 1
        });

        let mut lists: BTreeMap<u32, Vec<&ClassClients>> = BTreeMap::new();
        for (clients, class) in self.tries[index].1.iter().zip(0..) {
            if !clients.ranges.is_empty() {
                lists.entry(map.translate(class)).or_default().push(clients);
            }
        }
        lists
    }

    fn group_by_class(&self, trie: &PrefixMap) -> Vec<ClassClients> {
        let mut classes = Vec::new();
        for_each_run_range(trie.runs(), &self.ranges, |class, first, last| {
            let class = class as usize;
            if class >= classes.len() {
                classes.resize_with(class + 1, ClassClients::default);
            }
            classes[class].count += count_clients(self.family, first, last);
            classes[class].ranges.push((first, last));
        });
        classes
    }
}
