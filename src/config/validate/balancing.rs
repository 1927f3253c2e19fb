//! Decides for which clusters load balancing is on, and explains why it is off for others.

use std::collections::{BTreeSet, HashSet};

use crate::clusters::checks::RawCheck;
use crate::clusters::{ClustersConfig, RawCluster};
use crate::diagnostic::{Diagnostic, has_errors};
use steerdns_core::steering::balance::settings::BalanceConfig;
use steerdns_core::topology::cluster::{ClusterId, Inventory};

/// Returns the settings, unless no cluster is balanced, and the clusters that are not. Each of `choices` has the clusters
/// of a service.
pub(super) fn resolve_balancing(
    file: &ClustersConfig,
    inventory: &Inventory,
    choices: impl Iterator<Item = Vec<ClusterId>>,
    diagnostics: &mut Vec<Diagnostic>,
) -> (Option<BalanceConfig>, BTreeSet<ClusterId>) {
    if file.balance.is_disabled {
        return (None, BTreeSet::new());
    }

    let raw = |id: ClusterId| &file.clusters[usize::from(id.0)];
    let has_capacity =
        |cluster: &RawCluster| cluster.capacity.is_some() || cluster.capacity_per_node.is_some();
    let with_nodes =
        inventory.ids().filter(|id| raw(*id).target.is_none() && raw(*id).missing_node_errors.is_none());
    let (with_capacity, without_capacity): (BTreeSet<_>, BTreeSet<_>) =
        with_nodes.partition(|id| has_capacity(raw(*id)));

    if with_capacity.is_empty() {
        if let Some(span) = file.balance.span.clone()
            && !file.clusters.is_empty()
        {
            let diagnostic =
                Diagnostic::warning(span, "load balancing is disabled because no cluster has a `capacity`");
            diagnostics.push(diagnostic.with_hint("set `capacity` on every cluster"));
        } else if !without_capacity.is_empty() && !has_errors(diagnostics) {
            note_unused_load(file, diagnostics);
        }
        return (None, BTreeSet::new());
    }

    let mut unbalanced = without_capacity.clone();
    let mut cause = None;
    let mut choices: HashSet<Vec<ClusterId>> =
        if unbalanced.is_empty() { HashSet::new() } else { choices.collect() };
    // A cluster without a capacity would take unlimited overflow. A CDN connects no clusters.
    loop {
        let is_unbalanced = |id: &ClusterId| unbalanced.contains(id);
        let connected: Vec<_> = choices.extract_if(|clusters| clusters.iter().any(is_unbalanced)).collect();
        if connected.is_empty() {
            break;
        }

        let mixed = connected.iter().filter(|clusters| clusters.iter().any(|id| with_capacity.contains(id)));
        cause = cause.or(mixed.flatten().copied().filter(|id| without_capacity.contains(id)).min());
        unbalanced.extend(connected.into_iter().flatten().filter(|id| raw(*id).target.is_none()));
    }

    // After an error, the capacity may be present but unparsable.
    if let Some(cluster) = cause.map(raw).filter(|_| !has_errors(diagnostics)) {
        let message = format!(
            "load balancing is disabled because cluster `{}` has no `capacity`, although other clusters do",
            cluster.site_key()
        );
        let hint = "set `capacity` on every cluster, or set `enabled = false` in `[balance]`";
        diagnostics.push(Diagnostic::warning(cluster.key.span.clone(), message).with_hint(hint));
    }

    if with_capacity.is_subset(&unbalanced) {
        return (None, BTreeSet::new());
    }
    warn_infrequent_load_reports(file, diagnostics);
    (Some(file.balance.settings), unbalanced)
}

fn note_unused_load(file: &ClustersConfig, diagnostics: &mut Vec<Diagnostic>) {
    let Some(RawCheck { key, .. }) = file.checks.iter().find(|raw| raw.check.kind.has_load_source()) else {
        return;
    };
    let message = format!(
        "health check `{}` reads the load, but load balancing is disabled because no cluster has a `capacity`",
        key.value
    );
    let hint = "set `capacity` on every cluster, or set `enabled = false` in `[balance]`";
    diagnostics.push(Diagnostic::note(key.span.clone(), message).with_hint(hint));
}

/// Warns about each HTTP health check that reads a node's load less often than `[balance] expiry`, so that
/// the reading expires before the next probe.
fn warn_infrequent_load_reports(file: &ClustersConfig, diagnostics: &mut Vec<Diagnostic>) {
    let expiry = file.balance.settings.report_expiry;
    for RawCheck { key, check, .. } in &file.checks {
        if check.kind.has_load_source() && check.interval > expiry {
            let message = format!(
                "load reports from health check `{}` expire between probes because the check's `interval` \
                 is longer than the {expiry:?} `expiry` in `[balance]`",
                key.value
            );
            let diagnostic = Diagnostic::warning(key.span.clone(), message);
            diagnostics.push(
                diagnostic.with_hint("set `expiry` in `[balance]` to twice the health check's `interval`"),
            );
        }
    }
}

/// Reports each site whose total link speed would also be that of a role with fewer nodes. The errors fail `check` and a
/// reload, but not a start.
pub(super) fn check_inherited_speeds(file: &ClustersConfig) -> Vec<Diagnostic> {
    let mut reported = HashSet::new();
    let mut errors = Vec::new();
    for part in file.clusters.iter().filter(|part| part.has_capacity_of_other_nodes) {
        if let (Some(capacity), Some(role)) = (&part.capacity, &part.role)
            && capacity.is_link_speed
            && reported.insert(part.site_key())
        {
            let message = format!(
                "role `{role}` of cluster `{}` gets the cluster's whole `capacity`, but only some of its nodes",
                part.site_key()
            );
            let hint = "set `capacity_per_node` instead, or give each role its own `capacity`";
            errors.push(Diagnostic::error(capacity.span.clone(), message).with_hint(hint));
        }
    }
    errors
}
