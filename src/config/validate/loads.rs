//! Resolves the `load` of services, and verifies that a load without `max` has a capacity to be compared with.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::checks::add_composite_check;
use super::ids::KeyIndex;
use super::parsed_config::ParsedConfig;
use super::policies::PolicyTable;
use super::services::{ResolvedService, format_service_name};
use crate::diagnostic::{Diagnostic, has_errors};
use steerdns_core::health::check::{CompositeCheck, HealthCheck, leaf_checks};
use steerdns_core::topology::cluster::{CheckId, Inventory};

/// Gives each service with `load` a check that runs both, and is up whenever the service's own check is.
pub(super) fn add_load_checks(
    key_index: &KeyIndex<'_>,
    inventory: &Inventory,
    checks: &mut Vec<Arc<HealthCheck>>,
    policies: &PolicyTable<'_>,
    services: &mut [ResolvedService<'_>],
    diagnostics: &mut Vec<Diagnostic>,
) {
    for service in services {
        let Some(key) = &service.raw.load else { continue };
        let Some(load) = key_index.resolve_check(key, diagnostics) else { continue };

        let clusters = service.clusters(policies).into_iter().map(|id| inventory.cluster(id));
        let own: BTreeSet<CheckId> = clusters.filter_map(|cluster| service.check.or(cluster.check)).collect();
        if own.len() > 1 {
            let name = format_service_name(service.raw);
            let message = format!(
                "service {name} needs a `check` for `load`, because its clusters have different ones"
            );
            diagnostics
                .push(Diagnostic::error(key.span.clone(), message).with_hint("set the service's `check`"));
        } else if !leaf_checks(checks, load).iter().any(|id| checks[usize::from(id.0)].kind.may_report_load())
        {
            let message = format!("health check `{}` does not read a load", key.value);
            let hint = "name an `http` or `https` check that has `load`, a script or an agent";
            diagnostics.push(Diagnostic::error(key.span.clone(), message).with_hint(hint));
        } else if let Some(&own) = own.first()
            && own != load
        {
            service.check = Some(combine_with_load(own, load, checks));
        }
    }
}

/// Builds `all` of `own` and of `any` of both.
fn combine_with_load(own: CheckId, load: CheckId, checks: &mut Vec<Arc<HealthCheck>>) -> CheckId {
    let key = format!("{}:{}", checks[usize::from(own.0)].key, checks[usize::from(load.0)].key);

    let either = CompositeCheck { min_up: 1, components: vec![load, own], is_for_hostname: false };
    let either = add_composite_check(checks, &format!("{key}:optional"), either);
    add_composite_check(
        checks,
        &key,
        CompositeCheck { min_up: 2, components: vec![either, own], is_for_hostname: false },
    )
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
            probed.extend(service.check.or(inventory.cluster(id).check).map(|check| (check, id, is_dynamic)));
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
