//! Resolves health checks: their root certificates, secrets and sub-checks.

use std::iter;
use std::sync::Arc;

use super::check_secrets::resolve_check_secrets;
use super::ids::KeyIndex;
use super::parsed_config::ParsedConfig;
use crate::clusters::checks::RawCheck;
use crate::diagnostic::Diagnostic;
use crate::text::wording::format_value;
use steerdns_core::health::check::{CheckKind, CompositeCheck, HealthCheck};
use steerdns_core::topology::cluster::CheckId;

/// The maximum number of probes in one check. Every verdict iterates over all of them.
const PROBES_MAX: usize = 64;

/// Reports composite checks that form a cycle or have too many probes.
pub(super) fn resolve_checks(
    config: &ParsedConfig,
    key_index: &KeyIndex<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Vec<Arc<HealthCheck>> {
    let raw = &config.clusters.checks;
    let mut checks: Vec<HealthCheck> =
        raw.iter().map(|raw| resolve_check(raw, config, key_index, diagnostics)).collect();

    let node_zones = list_node_zones(config);
    for check in checks.iter_mut().filter(|check| matches!(check.kind, CheckKind::Hls(_))) {
        check.node_zones.clone_from(&node_zones);
    }

    for index in 0..checks.len() {
        let Some(layers) = &raw[index].composite else { continue };
        if let Some(cycle) = find_cycle(&checks, index) {
            let name = |index: &usize| format!("`{}`", format_value(&checks[*index].key));
            let path = cycle.iter().map(name).collect::<Vec<_>>().join(" -> ");
            let message = format!("composite health check {} includes itself: {path}", name(&index));
            diagnostics.push(
                Diagnostic::error(layers.span.clone(), message)
                    .with_hint("remove one of these references to break the cycle"),
            );
            // The error rejects the configuration, but later steps traverse the sub-checks and must
            // terminate.
            let CheckKind::Composite(composite) = &mut checks[index].kind else { continue };
            composite.components.clear();
        }
    }

    let mut cache = vec![None; checks.len()];
    for (index, raw) in raw.iter().enumerate() {
        let Some(layers) = &raw.composite else { continue };
        let probe_count = count_probes(&checks, index, &mut cache);
        if probe_count > PROBES_MAX {
            let message = format!(
                "composite health check `{}` has more than {PROBES_MAX} probes, including the probes of its \
                 nested checks",
                format_value(&checks[index].key)
            );
            diagnostics.push(Diagnostic::error(layers.span.clone(), message));
            let CheckKind::Composite(composite) = &mut checks[index].kind else { continue };
            composite.components.clear();
        }
    }

    for (index, raw) in raw.iter().enumerate() {
        if raw.composite.as_ref().is_some_and(|layers| !layers.has_port) {
            checks[index].port = inherited_port(&checks, index);
        }
    }
    checks.into_iter().map(Arc::new).collect()
}

/// Adds a check that the file does not define, unless it has been added before. `key` must not be a valid name.
pub(super) fn add_composite_check(
    checks: &mut Vec<Arc<HealthCheck>>,
    key: &str,
    composite: CompositeCheck,
) -> CheckId {
    let index = checks.iter().position(|check| *check.key == *key).unwrap_or_else(|| {
        let port = composite.components.last().map_or(0, |last| checks[usize::from(last.0)].port);
        checks.push(Arc::new(HealthCheck::new(key, CheckKind::Composite(composite), port)));
        checks.len() - 1
    });
    CheckId(index as u16)
}

/// See [`HealthCheck::node_zones`].
fn list_node_zones(config: &ParsedConfig) -> Vec<String> {
    let zones = config
        .zones
        .iter()
        .filter(|zone| zone.steering.expose.as_ref().is_some_and(|expose| expose.include_nodes));
    zones.map(|zone| zone.origin.to_string().trim_end_matches('.').to_owned()).collect()
}

fn resolve_check(
    raw: &RawCheck,
    config: &ParsedConfig,
    key_index: &KeyIndex<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> HealthCheck {
    let mut check =
        HealthCheck { secrets: resolve_check_secrets(raw, config, diagnostics), ..raw.check.clone() };
    if let (Some(tls), Some(path)) = (check.kind.tls_mut(), &raw.roots) {
        tls.roots = config.includes.certificates.get(&path.value).cloned();
    }
    if let CheckKind::Composite(composite) = &mut check.kind {
        let keys = raw.composite.iter().flat_map(|layers| &layers.members);
        composite.components = keys.filter_map(|key| key_index.resolve_check(key, diagnostics)).collect();
    }
    check
}

/// Counts repeated sub-checks too, up to one more than [`PROBES_MAX`]. `cache` keeps the cost linear when
/// checks share sub-checks.
fn count_probes(checks: &[HealthCheck], index: usize, cache: &mut [Option<usize>]) -> usize {
    if let Some(count) = cache[index] {
        return count;
    }
    let sum = match &checks[index].kind {
        CheckKind::Composite(composite) => {
            composite.components.iter().map(|layer| count_probes(checks, usize::from(layer.0), cache)).sum()
        }
        _ => 1,
    };
    *cache[index].insert(usize::min(sum, PROBES_MAX + 1))
}

/// Returns the path of indices that leads from `start` back to itself through sub-checks.
fn find_cycle(checks: &[HealthCheck], start: usize) -> Option<Vec<usize>> {
    // For each check, the parent through which the search reached it. `None` for `start`.
    let mut parents: Vec<Option<usize>> = vec![None; checks.len()];
    let mut stack = vec![start];
    while let Some(last) = stack.pop() {
        let CheckKind::Composite(composite) = &checks[last].kind else { continue };
        for layer in composite.components.iter().map(|CheckId(layer)| usize::from(*layer)) {
            if layer == start {
                let ancestors = iter::successors(Some(last), |index| parents[*index]);
                let mut path: Vec<usize> = iter::once(start).chain(ancestors).collect();
                path.reverse();
                return Some(path);
            }
            if parents[layer].is_none() {
                parents[layer] = Some(last);
                stack.push(layer);
            }
        }
    }
    None
}

/// Returns the SRV port of a composite check that sets no `port`: the port of its last sub-check, which is
/// the highest protocol layer.
fn inherited_port(checks: &[HealthCheck], index: usize) -> u16 {
    let mut index = index;
    // This terminates because `resolve_checks` has broken all cycles.
    while let CheckKind::Composite(composite) = &checks[index].kind {
        match composite.components.last() {
            Some(last) => index = usize::from(last.0),
            None => break,
        }
    }
    checks[index].port
}
