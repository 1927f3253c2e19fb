//! Partitions slots into classes whose slots are all open at the same clusters.

use super::input::ClusterCapacity;

/// For each pool kind, a partition of the 64 slots into masks. It has one class unless some cluster is open
/// for only part of the slots.
#[derive(Debug, Default)]
pub(super) struct SlotClasses(Vec<Vec<u64>>);

impl SlotClasses {
    pub(super) fn new(clusters: &[ClusterCapacity<'_>]) -> SlotClasses {
        let kind_count = clusters.iter().map(ClusterCapacity::pool_kind_count).max().unwrap_or(0);
        let partition = |kind: usize| {
            let mut classes = vec![u64::MAX];
            for open in clusters.iter().map(|cluster| cluster.open_slots(kind)) {
                if open != 0 && open != u64::MAX {
                    let split =
                        |class: u64| [class & open, class & !open].into_iter().filter(|&class| class != 0);
                    classes = classes.into_iter().flat_map(split).collect();
                }
            }
            classes
        };
        SlotClasses((0..kind_count).map(partition).collect())
    }

    pub(super) fn masks_for_kind(&self, kind: usize) -> &[u64] {
        self.0.get(kind).map_or(&[u64::MAX], |classes| classes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_in_a_class_are_open_at_the_same_clusters() {
        let masks = [[u64::MAX, 0], [0xff, 1], [0xfff0, u64::MAX]];
        let clusters: Vec<ClusterCapacity<'_>> =
            masks.iter().map(|open| ClusterCapacity::new(1.0, open, None).unwrap()).collect();
        let classes = SlotClasses::new(&clusters);
        assert_eq!(classes.masks_for_kind(0), [0xf0, 0x0f, 0xff00, !0xffff]);
        assert_eq!(classes.masks_for_kind(1), [1, !1]);
        assert_eq!(classes.masks_for_kind(7), [u64::MAX], "unused pool kind");
    }
}
