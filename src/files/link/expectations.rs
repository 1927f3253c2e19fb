//! Checks that the clusters and nodes in expectations exist. An expectation about a cluster that is gone would always hold, or never.

use super::world::World;
use crate::files::clusters::targets::resolve;
use crate::files::document::{Wholeness, Written};
use crate::files::expect::{WrittenExpectation, no_cluster};
use crate::files::issue::Issue;
use crate::health::overrides::NodeSelector;
use crate::places::cluster::Inventory;

/// Reports names that match no node, and nodes in `gets`.
pub(super) fn check(world: &World, inventory: &Inventory, issues: &mut Vec<Issue>) {
    if world.clusters.wholeness == Wholeness::Torn {
        return;
    }
    let mut resolved = |written: &Written<NodeSelector>| match resolve(&written.value, inventory) {
        Ok(target) => Some(target),
        Err(unclear) => {
            let issue = Issue::error(written.at.clone(), unclear.what());
            issues.push(Issue { remedy: unclear.remedy(), ..issue });
            None
        }
    };
    let mut nodes = Vec::new();
    for written in world.zones.iter().flat_map(|zone| &zone.expectations) {
        written.down.iter().for_each(|down| _ = resolved(down));
        // `sin/sin-1` was reported when it was read. That `sin-1` is a node shows only here.
        for gets in written.gets.iter().filter(|gets| gets.value.selects_entire_clusters()) {
            let node = resolved(gets).filter(|target| !target.selects_entire_clusters());
            nodes.extend(node.map(|node| no_cluster(&node, gets.at.clone())));
        }
    }
    issues.append(&mut nodes);
}

/// Resolves the targets in `down` of an expectation: `sin-1` becomes `sin/sin-1`.
pub(super) fn settled(mut written: WrittenExpectation, inventory: &Inventory) -> WrittenExpectation {
    for down in &mut written.expectation.down {
        // A name that matches nothing has been reported.
        *down = resolve(down, inventory).unwrap_or_else(|_| down.clone());
    }
    written
}
