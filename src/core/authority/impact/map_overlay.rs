//! Walks the old and the new version of a map side by side.

use crate::steering::address_weights::last_key_in_prefix;
use crate::steering::compile::PolicyMap;
use crate::steering::shares::bucket_fraction;
use crate::topology::cluster::IpFamily;

/// Divides the inclusive `ranges` of keys into parts whose clients have one ranked list in each map. Calls `visit`
/// with the indexes of both lists, the part, and the fraction of its clients that traffic shares give those lists.
pub(super) fn for_each_overlap(
    family: IpFamily,
    [old, new]: [&PolicyMap; 2],
    ranges: &[(u64, u64)],
    mut visit: impl FnMut([u32; 2], (u64, u64), f64),
) {
    let old_prefixes = old.prefix_map(family);
    let new_prefixes = new.prefix_map(family);
    let is_split = old.split.is_some() || new.split.is_some();

    for &(first, end) in ranges {
        let mut key = first;
        loop {
            let (from, from_len) = old_prefixes.get(key);
            let (to, to_len) = new_prefixes.get(key);
            let last = last_key_in_prefix(key, from_len.max(to_len)).min(end);

            if is_split {
                for (old_buckets, from) in old.bucket_lists(from) {
                    for (new_buckets, to) in new.bucket_lists(to) {
                        let overlap =
                            old_buckets.start.max(new_buckets.start)..old_buckets.end.min(new_buckets.end);
                        if !overlap.is_empty() {
                            visit([from, to], (key, last), bucket_fraction(&overlap));
                        }
                    }
                }
            } else {
                visit([from, to], (key, last), 1.0);
            }

            if last == end {
                break;
            }
            key = last + 1;
        }
    }
}
