//! Predicts the effect of a drain or a clear without applying it, for the dashboard's confirmation form.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use super::{
    MAX_LISTED_CLUSTERS, MAX_LISTED_TARGETS, count_selected_machines, describe_new_last_resorts,
    describe_unserved_clients, prepare_change,
};
use crate::stats::ServerStats;
use steerdns_config::text::duration;
use steerdns_core::authority::impact::estimate::{EstimatedMove, estimate_failover};
use steerdns_core::authority::publisher::Publisher;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::base::text::format_count;
use steerdns_core::health::overrides::{NodeSelector, OverrideChange, RuntimeOverride};
use steerdns_core::observability::shares::{ClusterShare, ClusterShareBasis, ClusterShares};
use steerdns_core::topology::cluster::{ClusterId, Inventory};
use steerdns_core::topology::machines::count_machines;
use steerdns_io::admin::error::AdminError;
use steerdns_io::admin::override_preview::{OverrideAction, OverridePreview, PreviewedMove};

/// How far below 1 the fractions of a cluster's clients may add up, because of rounding, and still count as all
/// of them.
const ROUNDING_TOLERANCE: f64 = 1e-6;

/// An override change that the publishing task has simulated. Comparing the snapshots is slow with thousands
/// of services, so the request's thread does that.
#[derive(Debug)]
pub(crate) struct SimulatedOverride {
    /// The change, with its target resolved against the inventory.
    change: OverrideChange,
    /// The snapshots before and after the change.
    snapshots: Box<[Snapshot; 2]>,
    warnings: Vec<String>,
    notes: Vec<String>,
    removes_last_node: bool,
}

impl SimulatedOverride {
    pub(crate) fn into_preview(
        self,
        action: OverrideAction,
        stats: &ServerStats,
        is_fleet_wide: bool,
    ) -> OverridePreview {
        let SimulatedOverride { change, snapshots, mut warnings, mut notes, removes_last_node } = self;
        let [before, after] = &snapshots.map(|snapshot| stats.state.predict_balancing(snapshot));
        let shares = &stats.cluster_shares();

        let inventory = &before.plan.inventory;
        let (moves, share_basis) = predict_moves(before, after, shares);
        if share_basis == ClusterShareBasis::AddressSpace && !moves.is_empty() {
            notes.extend(describe_query_shares(change.target(), inventory, shares));
        }
        if !removes_last_node {
            warnings.extend(describe_unserved_clients(before, after));
            warnings.extend(describe_new_last_resorts(before, after));
        }
        if action == OverrideAction::Clear {
            notes.extend(describe_remaining_overrides(change.target(), after));
        }
        OverridePreview {
            node_count: count_selected_machines(change.target(), inventory),
            is_fleet_wide,
            moves,
            share_basis,
            warnings,
            notes,
            removes_last_node,
        }
    }
}

/// Builds the snapshots before and after a change, without applying it. Fails if the target matches nothing,
/// or if there are too many overrides.
pub(crate) fn simulate_change(
    publisher: &Publisher,
    change: OverrideChange,
    now: Instant,
) -> Result<SimulatedOverride, AdminError> {
    let (change, effect) = prepare_change(publisher, change)?;
    let mut notes = describe_existing_overrides(publisher, &change);
    if let OverrideChange::Clear(target, scope) = &change
        && scope.releases_failback()
    {
        let released = publisher.releasable_clusters(target).into_iter().take(MAX_LISTED_CLUSTERS);
        notes.extend(released.map(|id| {
            let cluster = publisher.plan().inventory.cluster(id);
            let ramp = match cluster.slow_start.is_zero() {
                true => String::new(),
                false => format!(", gradually over {}", duration::format_duration(cluster.slow_start)),
            };
            format!("This allows clients to fail back to {} while it is up{ramp}.", cluster.key)
        }));
    }
    Ok(SimulatedOverride {
        snapshots: Box::new([
            publisher.simulate_no_change(now),
            publisher.simulate_override_change(&change, now),
        ]),
        warnings: effect.warnings.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect(),
        removes_last_node: effect.removes_last_node,
        notes,
        change,
    })
}

/// Describes the first few active or scheduled overrides with the same target as `change`: who set each, why,
/// and whether it is removed.
fn describe_existing_overrides(publisher: &Publisher, change: &OverrideChange) -> Vec<String> {
    let overrides = publisher.overrides();
    let active = overrides.active_overrides().map(|entry| ("removes", "active", entry));
    let scheduled = overrides.scheduled_overrides().map(|entry| ("cancels", "scheduled", entry));
    let existing = active.chain(scheduled).filter(|(_, _, entry)| entry.target == *change.target());
    existing
        .take(MAX_LISTED_TARGETS)
        .map(|(removal, stage, entry)| {
            let verb = match change {
                OverrideChange::Set(_) if stage == "active" => "supersedes",
                OverrideChange::Clear(_, scope) if scope.includes(entry.identity()) => removal,
                _ => "keeps",
            };
            let RuntimeOverride { kind, operator, reason, .. } = &**entry;
            format!("This {verb} the {stage} `{}` override that {operator} set ({reason}).", kind.keyword())
        })
        .collect()
}

/// Says how many nodes of `target` another override still covers `after` it is cleared, or returns `None` if
/// there are none.
fn describe_remaining_overrides(target: &NodeSelector, after: &Snapshot) -> Option<String> {
    let mut covered = Vec::new();
    for (cluster, pools) in after.plan.inventory.clusters.iter().zip(&after.pools) {
        for (node, entry) in cluster.nodes.iter().zip(&pools.overrides) {
            if entry.is_some() && target.matches_node(cluster, node) {
                covered.push((cluster, node));
            }
        }
    }

    let count = count_machines(covered.into_iter());
    (count > 0).then(|| format!("Another override still applies to {}.", format_count(count, "node")))
}

/// Returns the moves, largest share first, and whether those shares are of queries or of address space.
fn predict_moves(
    before: &Snapshot,
    after: &Snapshot,
    shares: &ClusterShares,
) -> (Vec<PreviewedMove>, ClusterShareBasis) {
    let inventory = &before.plan.inventory;
    let estimate = estimate_failover(before, after);
    let (fractions, basis) = match convert_to_query_shares(&estimate.moves, inventory, shares) {
        Some(fractions) => (fractions, ClusterShareBasis::Queries),
        None => (estimate.moves.iter().map(|moved| moved.share).collect(), ClusterShareBasis::AddressSpace),
    };
    let name = |id: ClusterId| Arc::clone(&inventory.cluster(id).key);
    let to_preview = |(moved, share): (&EstimatedMove, f64)| {
        let loads = if moved.from == moved.to { &estimate.degraded } else { &estimate.takeovers };
        let load = loads.iter().find(|load| Some(load.cluster) == moved.to);
        PreviewedMove {
            from: moved.from.map(name),
            to: moved.to.map(name),
            share,
            added_ms: moved.added_ms,
            // A cluster that is out of rotation has no capacity to divide by.
            utilization: load.and_then(|load| load.utilization).filter(|utilization| utilization.is_finite()),
        }
    };
    let mut moves: Vec<PreviewedMove> = estimate.moves.iter().zip(fractions).map(to_preview).collect();
    moves.sort_by(|a, b| b.share.total_cmp(&a.share));
    (moves, basis)
}

/// Queries are counted by cluster, not by client, so this returns `None` if only some of a cluster's clients
/// leave it. It also does so if there were too few queries.
fn convert_to_query_shares(
    moves: &[EstimatedMove],
    inventory: &Inventory,
    shares: &ClusterShares,
) -> Option<Vec<f64>> {
    let mut leaving: HashMap<Option<ClusterId>, f64> = HashMap::new();
    for moved in moves.iter().filter(|moved| moved.from != moved.to) {
        *leaving.entry(moved.from).or_default() += moved.source_fraction;
    }
    if leaving.values().any(|fraction| *fraction < 1.0 - ROUNDING_TOLERANCE) {
        return None;
    }
    let to_query_share = |moved: &EstimatedMove| {
        let source = shares.current.get(&inventory.cluster(moved.from?).key)?;
        is_share_of_queries(source).then_some(source.fraction * moved.source_fraction)
    };
    moves.iter().map(to_query_share).collect()
}

/// States the measured share of queries of the first few clusters that `target` selects. This supplements an
/// estimate from address space, because the two can differ tenfold.
fn describe_query_shares(
    target: &NodeSelector,
    inventory: &Inventory,
    shares: &ClusterShares,
) -> Vec<String> {
    let selected = inventory.clusters.iter().filter(|cluster| target.matches_cluster(cluster));
    let sentences = selected.map(|cluster| &cluster.key).filter_map(|key| match shares.failovers.get(key) {
        Some(failover) => is_share_of_queries(&failover.before)
            .then(|| format!("Cluster {key} received {} before it left rotation.", failover.before)),
        None => {
            let share = shares.current.get(key).filter(|share| is_share_of_queries(share))?;
            Some(format!("Cluster {key} currently receives {share}."))
        }
    });
    sentences.take(MAX_LISTED_CLUSTERS).collect()
}

fn is_share_of_queries(share: &ClusterShare) -> bool {
    share.of == ClusterShareBasis::Queries
}
