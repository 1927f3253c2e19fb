//! Notes services whose HTTPS record sends browsers to a port that no check probes.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use super::policies::Policies;
use super::services::Resolved;
use super::world::World;
use crate::dns::wire::name::Name;
use crate::dns::zone::record::rtype;
use crate::files::issue::{At, Issue, is_grave};
use crate::health::check::{CheckKind, HealthCheck, leaf_checks};
use crate::places::cluster::{CheckId, Inventory};

/// The ports of `http://` and `https://`.
const HTTP: u16 = 80;
const HTTPS: u16 = 443;

/// Notes each service with an HTTPS record, steered or in the zone file, whose nodes are checked by plain HTTP alone. Browsers take such a
/// record as an order to use TLS (RFC 9460 §9.5).
pub(super) fn check(
    world: &World,
    (inventory, checks): (&Inventory, &[Arc<HealthCheck>]),
    policies: &Policies<'_>,
    services: &[Resolved<'_>],
    issues: &mut Vec<Issue>,
) {
    // A check with an error may be meant to use TLS.
    if is_grave(issues) {
        return;
    }
    let records = world.zones.iter().flat_map(|zone| zone.records.iter().zip(&zone.records_at));
    let records = records.filter(|(record, _)| record.rtype == rtype::HTTPS);
    let in_zone_files: HashMap<&Name, &At> = records.map(|(record, at)| (&record.owner, at)).collect();
    for service in services {
        let owner = &service.written.owner.value;
        let mut bindings = service.written.bindings.iter();
        let steered = bindings.find(|binding| binding.rtype == rtype::HTTPS && binding.owner.value == *owner);
        let at = steered.map(|binding| &binding.owner.at).or_else(|| in_zone_files.get(owner).copied());
        let (Some(at), Some(policy)) = (at, service.policy) else { continue };
        let clusters = policies.all[policy].policy.clusters.iter().copied().chain(service.fallback());
        let used: BTreeSet<CheckId> =
            clusters.filter_map(|id| service.check.or(inventory.cluster(id).check)).collect();
        let Some(plain) = used.into_iter().find_map(|id| plain_alone(checks, id)) else { continue };
        let what = format!(
            "browsers take an HTTPS record as an order to use TLS: players at http://{} go to port {HTTPS}, where check `{}` does not look",
            owner.to_string().trim_end_matches('.'),
            plain.key
        );
        let remedy = "check the nodes over TLS, or leave the record out if they serve plain HTTP";
        issues.push(Issue::note(at.clone(), what).remedy(remedy));
    }
}

/// The layer of a check that speaks plain HTTP, unless another layer probes TLS or its port.
fn plain_alone(checks: &[Arc<HealthCheck>], id: CheckId) -> Option<&HealthCheck> {
    let layers: Vec<&HealthCheck> =
        leaf_checks(checks, id).into_iter().map(|id| &*checks[usize::from(id.0)]).collect();
    if layers.iter().any(|check| check.kind.tls().is_some() || check.port == HTTPS) {
        return None;
    }
    layers.into_iter().find(|check| match check.kind {
        CheckKind::Http(_) | CheckKind::Hls(_) | CheckKind::Flv(_) | CheckKind::Whip(_) => true,
        CheckKind::Tcp => check.port == HTTP,
        _ => false,
    })
}
