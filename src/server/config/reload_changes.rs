//! Describes what a new configuration changes, for the reply to a reload.

use std::sync::Arc;

use steerdns_core::authority::impact::removals::format_names_with_verb;
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::publisher::Publisher;
use steerdns_core::base::text::join_truncated;
use steerdns_core::health::overrides::RuntimeOverride;
use steerdns_core::topology::succession::ClusterSuccession;

/// Maximum number of added zones, and of removed zones, listed in a reload reply. The rest are only counted.
const MAX_LISTED_ZONES: usize = 10;

/// What a reload reports about a new configuration, whether it comes from disk or from Git.
pub(super) struct ReloadChanges {
    pub(super) remarks: Vec<String>,
    pub(super) removed_zones: Vec<String>,
    /// Whether names are no longer served, or an override, manual failback or client limit ends.
    pub(super) has_removals: bool,
}

impl ReloadChanges {
    pub(super) fn new(publisher: &Publisher, plan: &Plan, removed_services: &[Arc<str>]) -> ReloadChanges {
        let old_plan = publisher.plan();
        let mut remarks = Vec::new();
        let removed_zones = zones_only_in(old_plan, plan);
        for (zones, label) in [(&removed_zones, "removed"), (&zones_only_in(plan, old_plan), "added")] {
            let listed = join_truncated(zones, MAX_LISTED_ZONES);
            match zones.len() {
                0 => {}
                1 => remarks.push(format!("{label} zone {listed}")),
                _ => remarks.push(format!("{label} zones {listed}")),
            }
        }

        let (renames, lost_overrides) = describe_overrides(publisher, plan);
        let mut losses = Vec::new();
        if !removed_services.is_empty() {
            losses.push(format!("{} no longer served", format_names_with_verb(removed_services)));
        }
        losses.extend(publisher.dynamic_zones().describe_lost_records(old_plan, plan));
        losses.extend(lost_overrides);
        losses.extend(publisher.describe_lost_pool_state(plan));
        let has_removals = !removed_zones.is_empty() || !losses.is_empty();
        remarks.extend(losses);
        remarks.extend(renames);

        for zone in plan.signing.zones.iter().flatten().map(|signer| &signer.origin) {
            if !old_plan.signing.zones.iter().flatten().any(|old| old.origin == *zone) {
                remarks.push(format!(
                    "{zone} is now signed (run `steerdns key ds {zone}` to get the DS record for its parent zone)"
                ));
            }
        }
        ReloadChanges { remarks, removed_zones, has_removals }
    }
}

/// Returns remarks about the overrides that `plan` renames, and about those that lose machines.
fn describe_overrides(publisher: &Publisher, plan: &Plan) -> (Vec<String>, Vec<String>) {
    let old = &publisher.plan().inventory;
    let new = &plan.inventory;
    let before = publisher.overrides();
    let mut after = before.clone();
    after.follow_edit(old, new);

    // The configuration never contains the addresses that clusters added dynamically, or that an
    // inventory listed.
    let succession = ClusterSuccession::new(old, new);
    let is_dynamic = |entry: &RuntimeOverride| {
        let with_inventory = new.ids().filter(|id| new.cluster(*id).discovery.is_some());
        let with_inventory = with_inventory.filter_map(|id| Some(old.cluster(succession.predecessor(id)?)));
        let with_writer = old.clusters.iter().filter(|cluster| cluster.writer.is_some());
        with_inventory.chain(with_writer).any(|cluster| entry.matches_cluster(cluster))
    };

    let active = || before.active_overrides().zip(after.active_overrides());
    let unmatched = active().filter(|(entry, followed)| {
        let is_market_lost = entry.target.market_clusters(old).next().is_some()
            && entry.target.market_clusters(new).next().is_none();
        is_market_lost
            || entry.count_matching_nodes(old) > 0
                && followed.count_matching_nodes(new) == 0
                && !is_dynamic(entry)
    });
    let unmatched: Vec<Arc<str>> = unmatched.map(|(entry, _)| entry.target.to_string().into()).collect();

    let mut renames = Vec::new();
    let mut losses = Vec::new();
    if !unmatched.is_empty() {
        losses.push(format!(
            "{} no longer overridden because the new configuration has no matching nodes",
            format_names_with_verb(&unmatched)
        ));
    }
    for (entry, followed) in active().chain(before.scheduled_overrides().zip(after.scheduled_overrides())) {
        renames.extend(entry.describe_new_names(followed, new));
        losses.extend(entry.describe_losses(followed, old, new));
    }
    (renames, losses)
}

fn zones_only_in(plan: &Plan, other: &Plan) -> Vec<String> {
    let zones = plan.served_zones.iter().filter(|zone| !other.apexes.contains_key(&zone.origin));
    zones.map(|zone| zone.origin.to_string()).collect()
}
