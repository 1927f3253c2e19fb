//! Resolves the TSIG keys of ACME challenge names, and reports names that conflict with records or services.

use std::collections::HashSet;
use std::sync::Arc;

use hashbrown::HashMap;

use super::parsed_config::{ParsedConfig, RawZone};
use super::secondaries;
use super::services::{RecordConflictIndex, find_child_zone};
use crate::diagnostic::Diagnostic;
use crate::zone_config::acme::RawChallenge;
use steerdns_core::dns::wire::name::{Name, name_and_ancestors};
use steerdns_core::dns::wire::tsig::TsigKey;
use steerdns_core::dns::zone::acme_challenge::ChallengeName;
use steerdns_core::dns::zone::record::rtype;

/// Returns the challenge names of each zone, in the order of `config.zones`.
pub(super) fn resolve_challenges(
    config: &ParsedConfig,
    keys: &[Arc<TsigKey>],
    diagnostics: &mut Vec<Diagnostic>,
) -> Vec<Vec<ChallengeName>> {
    let origins =
        config.zones.iter().enumerate().map(|(zone_index, zone)| (&zone.origin, zone_index)).collect();
    (0..)
        .zip(&config.zones)
        .map(|(zone_index, zone)| {
            resolve_zone_challenges(config, zone_index, zone, &origins, keys, diagnostics)
        })
        .collect()
}

/// Reports duplicates, names that belong to a child zone and conflicting records. `origins` maps each zone's
/// origin to its index.
fn resolve_zone_challenges(
    config: &ParsedConfig,
    zone_index: usize,
    zone: &RawZone,
    origins: &HashMap<&Name, usize>,
    keys: &[Arc<TsigKey>],
    diagnostics: &mut Vec<Diagnostic>,
) -> Vec<ChallengeName> {
    if zone.steering.challenges.is_empty() {
        return Vec::new();
    }

    let records = RecordConflictIndex::new(zone);
    let existing = collect_existing_names(zone);
    let mut seen = HashSet::new();

    let challenge = |raw: &RawChallenge| {
        let owner = &raw.owner;
        if !seen.insert(owner.value.clone()) {
            diagnostics.push(Diagnostic::error(
                owner.span.clone(),
                format!("duplicate ACME challenge name `{}`", owner.value),
            ));
        }
        if let Some(child) = find_child_zone(&owner.value, zone_index, origins, config) {
            let message = format!("`{}` belongs to the child zone `{child}`", owner.value);
            let hint = format!("move the challenge to {}.toml", child.to_string().trim_end_matches('.'));
            diagnostics.push(Diagnostic::error(owner.span.clone(), message).with_hint(hint));
        } else {
            let types = [rtype::TXT, rtype::CNAME];
            diagnostics.extend(records.find_conflict(
                &owner.value,
                &owner.span,
                "an ACME challenge name",
                &types,
                &zone.origin,
            ));
            diagnostics.extend(check_wildcard_shadowing(raw, &existing));
        }

        let known = raw.keys.iter().filter_map(|key| secondaries::find_tsig_key(key, keys, diagnostics));
        let keys = known.map(|key| key.name.clone()).collect();
        ChallengeName { owner: owner.value.clone(), keys, token_lifetime: raw.lifetime }
    };
    zone.steering.challenges.iter().map(challenge).collect()
}

/// Returns all names that exist in a zone through its records and services, including empty non-terminals.
fn collect_existing_names(zone: &RawZone) -> HashSet<&[u8]> {
    let services = zone.steering.services.iter().flat_map(|service| service.names()).map(|name| &name.value);
    let owners = zone.records.iter().map(|record| &record.owner).chain(services);
    let names = owners
        .filter(|owner| owner.is_within(&zone.origin))
        .flat_map(|owner| name_and_ancestors(owner.as_wire()));
    names.filter(|name| name.len() >= zone.origin.as_wire().len()).collect()
}

/// Rejects a challenge for a name that only a wildcard answers. The record would make that name an empty
/// non-terminal, which the wildcard no longer matches (RFC 4592 §2.2.2).
fn check_wildcard_shadowing(raw: &RawChallenge, existing: &HashSet<&[u8]>) -> Option<Diagnostic> {
    let domain = raw.owner.value.parent()?;
    let ancestors = std::iter::successors(Some(domain.clone()), Name::parent);
    let closest = ancestors.into_iter().find(|name| existing.contains(name.as_wire()))?;
    let wildcard = closest
        .prepend_label(b"*")
        .filter(|wildcard| closest != domain && existing.contains(wildcard.as_wire()))?;
    let message = format!(
        "publishing an ACME challenge for `{domain}` would prevent the wildcard `{wildcard}` from \
         matching that name"
    );
    let diagnostic = Diagnostic::error(raw.owner.span.clone(), message);
    Some(diagnostic.with_hint(format!("for a wildcard certificate, define the challenge for `{closest}`")))
}
