//! Checks: resolves their root certificates, secrets and layers.

use std::iter;
use std::sync::Arc;

use super::check_secrets::check_secrets;
use super::names::Names;
use super::world::World;
use crate::files::clusters::checks::WrittenCheck;
use crate::files::issue::Issue;
use crate::files::text::words::shown;
use crate::health::check::{CheckKind, HealthCheck};
use crate::places::cluster::CheckId;

/// The most probes of a check: each verdict goes through all of them.
const PROBES_MAX: usize = 64;

/// The checks, with their root certificates, their secrets and the ids of their layers.
pub(super) fn checks(world: &World, names: &Names<'_>, issues: &mut Vec<Issue>) -> Vec<Arc<HealthCheck>> {
    let written = &world.clusters.checks;
    let mut checks: Vec<HealthCheck> =
        written.iter().map(|written| one(written, world, names, issues)).collect();
    for at in 0..checks.len() {
        let Some(layers) = &written[at].layers else { continue };
        if let Some(loops) = way_back(&checks, at) {
            let [own, between @ .., _] = &loops[..] else { continue };
            let name = |at: &usize| format!("`{}`", shown(&checks[*at].key));
            let by: String = between.iter().map(|at| format!(", by {}", name(at))).collect();
            let what = format!("check {} is made of itself{by}", name(own));
            issues.push(Issue::error(layers.at.clone(), what).remedy("a check is made of others"));
            // The error keeps the files from being used, but later steps go through the layers and must end.
            let CheckKind::Composite(several) = &mut checks[at].kind else { continue };
            several.components.clear();
        }
    }
    let mut known = vec![None; checks.len()];
    for (at, written) in written.iter().enumerate() {
        let Some(layers) = &written.layers else { continue };
        let probes = probes(&checks, at, &mut known);
        if probes > PROBES_MAX {
            let what = format!(
                "check `{}` is made of more than {PROBES_MAX} probes, all levels together",
                shown(&checks[at].key)
            );
            issues.push(Issue::error(layers.at.clone(), what));
            let CheckKind::Composite(several) = &mut checks[at].kind else { continue };
            several.components.clear();
        }
    }
    for (at, written) in written.iter().enumerate() {
        if written.layers.as_ref().is_some_and(|layers| !layers.has_port) {
            checks[at].port = port(&checks, at);
        }
    }
    checks.into_iter().map(Arc::new).collect()
}

fn one(written: &WrittenCheck, world: &World, names: &Names<'_>, issues: &mut Vec<Issue>) -> HealthCheck {
    let mut check = HealthCheck { secrets: check_secrets(written, world, issues), ..written.check.clone() };
    if let (Some(tls), Some(path)) = (check.kind.tls_mut(), &written.roots) {
        tls.roots = world.includes.certificates.get(&path.value).cloned();
    }
    if let CheckKind::Composite(several) = &mut check.kind {
        let of = written.layers.iter().flat_map(|layers| &layers.of);
        several.components = of.filter_map(|key| names.check(key, issues)).collect();
    }
    check
}

/// The number of probes in a check, at all levels together, each counted as often as it is named, and at most one more than [`PROBES_MAX`].
/// `known` has the numbers that were computed already, so that checks which share layers cost no more than their lists are long.
fn probes(checks: &[HealthCheck], at: usize, known: &mut [Option<usize>]) -> usize {
    if let Some(known) = known[at] {
        return known;
    }
    let sum = match &checks[at].kind {
        CheckKind::Composite(several) => {
            several.components.iter().map(|layer| probes(checks, usize::from(layer.0), known)).sum()
        }
        _ => 1,
    };
    *known[at].insert(usize::min(sum, PROBES_MAX + 1))
}

/// The loop of layers that leads from a check back to itself, if there is one.
fn way_back(checks: &[HealthCheck], from: usize) -> Option<Vec<usize>> {
    // For each check, the check through whose layers the search reached it; `None` for `from`.
    let mut by: Vec<Option<usize>> = vec![None; checks.len()];
    let mut next = vec![from];
    while let Some(last) = next.pop() {
        let CheckKind::Composite(several) = &checks[last].kind else { continue };
        for layer in several.components.iter().map(|CheckId(layer)| usize::from(*layer)) {
            if layer == from {
                let back = iter::successors(Some(last), |at| by[*at]);
                let mut way: Vec<usize> = iter::once(from).chain(back).collect();
                way.reverse();
                return Some(way);
            }
            if by[layer].is_none() {
                by[layer] = Some(last);
                next.push(layer);
            }
        }
    }
    None
}

/// The port in SRV records for a check that has layers and no `port`: that of the last layer, which is the highest one.
fn port(checks: &[HealthCheck], at: usize) -> u16 {
    let mut at = at;
    // This ends, since `checks` has cut all loops.
    while let CheckKind::Composite(several) = &checks[at].kind {
        match several.components.last() {
            Some(last) => at = usize::from(last.0),
            None => break,
        }
    }
    checks[at].port
}
