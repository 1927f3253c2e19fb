//! The regions that receivers of alerts choose.

use super::World;
use crate::files::document::Wholeness;
use crate::files::issue::Issue;
use crate::files::text::words::{nearest, shown};

/// Warns of regions in which no cluster is. That is no error: removing the last cluster of a region must not wait for the steerdns.toml
/// of each server.
pub(super) fn check(world: &World, issues: &mut Vec<Issue>) {
    if world.clusters.wholeness != Wholeness::Whole {
        return;
    }
    let known = || world.clusters.clusters.iter().filter_map(|cluster| cluster.region.as_deref());
    for region in world.server.alert.regions().filter(|region| !known().any(|other| *other == *region.value))
    {
        let what =
            format!("no cluster is in region `{}`, so no alert comes from there", shown(&region.value));
        let remedy = nearest(&region.value, known()).map(|near| format!("there is `{near}`"));
        issues.push(Issue { remedy, ..Issue::warning(region.at.clone(), what) });
    }
}
