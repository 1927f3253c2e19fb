//! Validates signed zones: required delegations, records that steerdns generates itself, and the SOA `expire`
//! value.

use std::collections::HashSet;

use hashbrown::HashMap;

use super::parsed_config::{ParsedConfig, RawZone};
use crate::diagnostic::Diagnostic;
use steerdns_core::dns::dnssec::signer::RENEW_BEFORE_EXPIRY_SECS;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::rtype;

pub(super) fn check_signed_zones(config: &ParsedConfig, diagnostics: &mut Vec<Diagnostic>) {
    let mut children_by_parent: HashMap<&Name, Vec<&Name>> = HashMap::new();
    let origins: HashSet<&Name> = config.zones.iter().map(|zone| &zone.origin).collect();
    for zone in &config.zones {
        let mut ancestors = std::iter::successors(zone.origin.parent(), Name::parent);
        if let Some(parent) = ancestors.find_map(|name| origins.get(&name).copied()) {
            children_by_parent.entry(parent).or_default().push(&zone.origin);
        }
    }
    for zone in config.zones.iter().filter(|zone| zone.steering.dnssec.is_some()) {
        check_signed_zone(
            zone,
            children_by_parent.get(&zone.origin).map_or(&[], |children| children),
            diagnostics,
        );
    }
}

const DAY_SECS: u32 = 86_400;

/// Returns the longest SOA `expire` for secondaries of a signed zone whose highest TTL is `max_ttl_secs`.
///
/// When the primary fails, its signatures remain valid for at least [`RENEW_BEFORE_EXPIRY_SECS`]. Caches may
/// hold answers for another day, or for the highest TTL. The result is at least one day, because validators
/// never cache an answer beyond its signature.
fn max_expire_secs(max_ttl_secs: u32) -> u32 {
    (RENEW_BEFORE_EXPIRY_SECS as u32).saturating_sub(max_ttl_secs.max(DAY_SECS)).max(DAY_SECS)
}

/// Caps the SOA `expire` of signed zones that have secondaries.
///
/// A secondary that serves expired signatures looks healthy to monitoring but breaks the zone for validators,
/// whereas resolvers skip a secondary whose copy has expired. `refresh` and `retry` must stay below `expire`,
/// or copies would expire while the primary is up.
pub(super) fn cap_soa_expire(config: &mut ParsedConfig, diagnostics: &mut Vec<Diagnostic>) {
    let has_default_secondaries = !config.server.transfer.allow.is_empty();
    for zone in &mut config.zones {
        let has_secondaries = zone
            .steering
            .transfer
            .as_ref()
            .map_or(has_default_secondaries, |transfer| !transfer.allow.is_empty());
        if zone.steering.dnssec.is_none() || !has_secondaries {
            continue;
        }

        let expire_cap_secs =
            max_expire_secs(zone.records.iter().map(|record| record.ttl_secs).max().unwrap_or_default());
        let mut records = zone.records.iter_mut().zip(&zone.record_spans);
        let Some((soa, span)) = records.find(|(record, _)| record.rtype == rtype::SOA) else { continue };

        // RFC 1035 §3.3.13: the last five fields are the serial, refresh, retry, expire and minimum.
        let timers_offset = soa.rdata.len().saturating_sub(16);
        let Some(timers) = soa.rdata[timers_offset..].first_chunk_mut::<12>() else { continue };
        let read_timer = |offset: usize| {
            u32::from_be_bytes([timers[offset], timers[offset + 1], timers[offset + 2], timers[offset + 3]])
        };
        let [refresh_secs, retry_secs, expire_secs] = [0, 4, 8].map(read_timer);
        if expire_secs <= expire_cap_secs {
            continue;
        }

        let refresh_cap_secs = expire_cap_secs / 4;
        let shortened =
            [refresh_secs.min(refresh_cap_secs), retry_secs.min(refresh_cap_secs), expire_cap_secs];
        timers.copy_from_slice(shortened.map(u32::to_be_bytes).as_flattened());

        let days = expire_cap_secs / DAY_SECS;
        let message = format!(
            "the SOA `expire` value of {}d is capped at {days}d so that secondaries do not serve \
             expired signatures if this server is down",
            expire_secs / DAY_SECS
        );
        diagnostics
            .push(Diagnostic::note(span.clone(), message).with_hint(format!("set `expire` to `{days}d`")));
    }
}

/// Reports DNSKEY, CDS and CDNSKEY records at the apex, which steerdns generates itself, and any of
/// `children`, the child zones on this server, that `zone` does not delegate.
fn check_signed_zone(zone: &RawZone, children: &[&Name], diagnostics: &mut Vec<Diagnostic>) {
    let Some(dnssec) = &zone.steering.dnssec else { return };
    let is_key_type = |rtype| matches!(rtype, rtype::DNSKEY | rtype::CDS | rtype::CDNSKEY);
    let records = zone.records.iter().zip(&zone.record_spans);
    for (_, span) in records.filter(|(record, _)| record.owner == zone.origin && is_key_type(record.rtype)) {
        let diagnostic = Diagnostic::error(
            span.clone(),
            "DNSKEY, CDS and CDNSKEY records are generated automatically in a signed zone",
        );
        let hint = "remove this record; use `steerdns key import` to import keys from another server";
        diagnostics
            .push(diagnostic.with_related(dnssec.span.clone(), "signing enabled here").with_hint(hint));
    }
    let delegated =
        zone.records.iter().filter(|record| record.rtype == rtype::NS).map(|record| &record.owner);
    let delegated: HashSet<&Name> = if children.is_empty() { HashSet::new() } else { delegated.collect() };
    // A child below another delegation has its NS records in that delegated zone.
    let is_delegated = |child: &Name| {
        let ancestors = std::iter::successors(Some(child.clone()), Name::parent);
        ancestors.take_while(|name| *name != zone.origin).any(|name| delegated.contains(&name))
    };
    for child in children.iter().filter(|child| !is_delegated(child)) {
        let message = format!("signed zone `{}` has no NS records for its child zone `{child}`", zone.origin);
        let hint = "add the child zone's NS records to the parent zone; secondaries and validating \
                    resolvers need the delegation";
        diagnostics.push(Diagnostic::error(dnssec.span.clone(), message).with_hint(hint));
    }
}
