//! Records which node sets of a dynamic zone have recently gained or lost names, so that a result that was
//! computed for one version of the zone can be updated to another without examining all sets.

use std::sync::Arc;

use rpds::RedBlackTreeMapSync;

use super::nodes::NodeSet;

/// Number of changes that a log keeps. Its readers catch up twice a second, and start over if they are further
/// behind than this.
const CHANGES_MAX: u64 = 4096;

/// The latest changes to the nodes of a zone's names. A copy is cheap, and identifies a version of the zone.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeSetChangeLog {
    /// The sets that a name has left or joined, by the number of the change, which starts at 1.
    changes: RedBlackTreeMapSync<u64, Arc<[Arc<NodeSet>]>>,
}

impl NodeSetChangeLog {
    /// `sets` holds the set that a name left and the one it joined, or only one if the name was added or
    /// deleted.
    pub(super) fn record_change(&mut self, sets: Arc<[Arc<NodeSet>]>) {
        let number = self.change_count() + 1;
        self.changes.insert_mut(number, sets);
        if number > CHANGES_MAX {
            self.changes.remove_mut(&(number - CHANGES_MAX));
        }
    }

    /// Includes the changes that the log has discarded.
    fn change_count(&self) -> u64 {
        self.changes.last().map_or(0, |(number, _)| *number)
    }

    /// Returns the sets whose names may differ between two versions, in either order. Returns `None` if the
    /// versions are too far apart, or if neither was derived from the other.
    pub(crate) fn find_differing_sets(&self, other: &NodeSetChangeLog) -> Option<Vec<Arc<NodeSet>>> {
        let (older, newer) =
            if self.change_count() <= other.change_count() { (self, other) } else { (other, self) };
        let has_same_history = match older.changes.last() {
            // Copies of a zone can change independently, so equal numbers do not imply the same change.
            Some((number, last)) => newer.changes.get(number).is_some_and(|sets| Arc::ptr_eq(sets, last)),
            None => newer.change_count() <= CHANGES_MAX,
        };
        let later = newer.changes.range(older.change_count() + 1..);
        has_same_history.then(|| later.flat_map(|(_, sets)| sets.iter().cloned()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a copy of `log` with one more change for each of `services`, which identify the changed sets.
    fn extend_log(log: &NodeSetChangeLog, services: impl IntoIterator<Item = usize>) -> NodeSetChangeLog {
        let mut log = log.clone();
        for service in services {
            log.record_change([Arc::new(NodeSet { service, endpoints: Box::default() })].into());
        }
        log
    }

    /// Returns the services that identify the sets that differ between two logs, if the logs are comparable.
    fn differing_services(one: &NodeSetChangeLog, other: &NodeSetChangeLog) -> Option<Vec<usize>> {
        Some(one.find_differing_sets(other)?.iter().map(|nodes| nodes.service).collect())
    }

    #[test]
    fn differences_are_found_in_both_directions() {
        let older = extend_log(&NodeSetChangeLog::default(), [1]);
        let newer = extend_log(&older, [2, 3]);
        assert_eq!(differing_services(&older, &newer), Some(vec![2, 3]));
        assert_eq!(differing_services(&newer, &older), Some(vec![2, 3]));
        assert_eq!(differing_services(&newer, &newer), Some(vec![]));
        assert_eq!(differing_services(&NodeSetChangeLog::default(), &newer), Some(vec![1, 2, 3]));
    }

    #[test]
    fn diverged_or_distant_versions_are_not_comparable() {
        let common = extend_log(&NodeSetChangeLog::default(), [1]);
        assert_eq!(differing_services(&extend_log(&common, [2]), &extend_log(&common, [3, 4])), None);
        let distant = extend_log(&common, 0..CHANGES_MAX as usize);
        assert_eq!(differing_services(&common, &distant), None);
        assert_eq!(differing_services(&NodeSetChangeLog::default(), &distant), None);
    }
}
