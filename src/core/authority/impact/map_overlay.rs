//! Walks the old and the new version of a map side by side.

use crate::steering::address_weights::for_each_run_range;
use crate::steering::compile::PolicyMap;
use crate::steering::shares::bucket_fraction;
use crate::topology::cluster::IpFamily;
use crate::topology::geo::prefix_map::runs::overlay_runs;

/// Divides the inclusive, ascending `ranges` of keys into parts whose clients have one ranked list in each map. Calls `visit`
/// with the indexes of both lists, the part, and the fraction of its clients that traffic shares give those lists.
pub(super) fn for_each_overlap(
    family: IpFamily,
    [old, new]: [&PolicyMap; 2],
    ranges: &[(u64, u64)],
    mut visit: impl FnMut([u32; 2], (u64, u64), f64),
) {
    let is_split = old.split.is_some() || new.split.is_some();
    let runs =
        overlay_runs(old.prefix_map(family), new.prefix_map(family)).map(|(start, _, lists)| (start, lists));

    for_each_run_range(runs, ranges, |[from, to], first, last| {
        if !is_split {
            return visit([from, to], (first, last), 1.0);
        }

        for (old_buckets, from) in old.bucket_lists(from) {
            for (new_buckets, to) in new.bucket_lists(to) {
                let overlap = old_buckets.start.max(new_buckets.start)..old_buckets.end.min(new_buckets.end);
                if !overlap.is_empty() {
                    visit([from, to], (first, last), bucket_fraction(&overlap));
                }
            }
        }
    });
}
