//! Verifies the `load` of services, and that a load without `max` has a capacity to be compared with.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::parsed_config::ParsedConfig;
use super::policies::PolicyTable;
use super::services::ResolvedService;
use crate::diagnostic::{Diagnostic, has_errors};
use steerdns_core::health::check::{HealthCheck, leaf_checks};
use steerdns_core::topology::cluster::{CheckId, Inventory};

pub(super) fn check_load_sources(
    checks: &[Arc<HealthCheck>],
    services: &[ResolvedService<'_>],
    diagnostics: &mut Vec<Diagnostic>,
) {
    for service in services.iter().filter(|service| service.load.is_some()) {
        let Some(key) = &service.raw.load else { continue };
        if !service.load_checks(checks).iter().any(|id| checks[usize::from(id.0)].kind.may_report_load()) {
            let message = format!("health check `{}` does not read a load", key.value);
            let hint = "name an `http` or `https` check that has `load`, a script or an agent";
            diagnostics.push(Diagnostic::error(key.span.clone(), message).with_hint(hint));
        }
    }
}

/// Reports the checks that read a load without `max`, where the nodes' capacities cannot replace it.
pub(super) fn check_full_loads(
    config: &ParsedConfig,
    inventory: &Inventory,
    checks: &[Arc<HealthCheck>],
    policies: &PolicyTable<'_>,
    services: &[ResolvedService<'_>],
    diagnostics: &mut Vec<Diagnostic>,
) {
    let source_without_max =
        |id: CheckId| checks[usize::from(id.0)].kind.load_source().filter(|source| source.max.is_none());
    // After an error, a capacity may be present but unparsable.
    if has_errors(diagnostics)
        || (0..checks.len()).all(|index| source_without_max(CheckId(index as u16)).is_none())
    {
        return;
    }

    let mut probed = BTreeSet::new();
    for service in services {
        let is_dynamic = config.zones[service.zone_index].steering.dynamic.is_some();
        for id in service.clusters(policies) {
            let used = service.check.or(inventory.cluster(id).check).into_iter().chain(service.load);
            probed.extend(used.map(|check| (check, id, is_dynamic)));
        }
    }

    let mut reported = BTreeSet::new();
    for (check, id, is_dynamic) in probed {
        let cluster = inventory.cluster(id);
        for leaf in leaf_checks(checks, check) {
            let Some(source) = source_without_max(leaf) else { continue };
            let (problem, hint) = if is_dynamic {
                ("the nodes of a dynamic zone have no capacity".to_owned(), "set `max` in `load`")
            } else if cluster.is_external() {
                continue;
            } else if cluster.max_capacity().is_none() {
                (
                    format!("cluster `{}` has no capacity", cluster.site_key()),
                    "set the cluster's `capacity_per_node`, or `max` in `load`",
                )
            } else if cluster.has_link_speed && !source.is_rate {
                (
                    "only a byte counter can be compared with a link speed".to_owned(),
                    "set `rate = true` or `max` in `load`",
                )
            } else {
                continue;
            };

            if reported.insert(leaf) {
                let key = &config.clusters.checks[usize::from(leaf.0)].key;
                let message =
                    format!("health check `{}` reads a load without `max`, but {problem}", key.value);
                diagnostics.push(Diagnostic::error(key.span.clone(), message).with_hint(hint));
            }
        }
    }
}
