//! Signed zones: the delegations that their files must have, the records that steerdns makes itself, and `expire`.

use std::collections::HashSet;

use hashbrown::HashMap;

use super::world::{World, WrittenZone};
use crate::dns::dnssec::signer::RENEW_BEFORE_EXPIRY_SECS;
use crate::dns::wire::name::Name;
use crate::dns::zone::record::rtype;
use crate::files::issue::Issue;

/// Reports records of signed zones that steerdns makes itself, and zones below them without a delegation.
pub(super) fn check(world: &World, issues: &mut Vec<Issue>) {
    let mut below: HashMap<&Name, Vec<&Name>> = HashMap::new();
    let origins: HashSet<&Name> = world.zones.iter().map(|zone| &zone.origin).collect();
    for zone in &world.zones {
        let mut above = std::iter::successors(zone.origin.parent(), Name::parent);
        if let Some(parent) = above.find_map(|name| origins.get(&name).copied()) {
            below.entry(parent).or_default().push(&zone.origin);
        }
    }
    for zone in world.zones.iter().filter(|zone| zone.steering.dnssec.is_some()) {
        check_zone(zone, below.get(&zone.origin).map_or(&[], |children| children), issues);
    }
}

const DAY_S: u32 = 86_400;

/// The longest `expire` that secondaries of a signed zone get. When the primary fails, its signatures are
/// valid for [`RENEW_BEFORE_EXPIRY_SECS`] at least. Caches may keep answers for another day, or for the
/// zone's greatest TTL. One day remains in any case, since validators keep no answer beyond its signature.
fn expire_s_max(ttl_s_max: u32) -> u32 {
    (RENEW_BEFORE_EXPIRY_SECS as u32).saturating_sub(ttl_s_max.max(DAY_S)).max(DAY_S)
}

/// Shortens `expire` in the SOA of signed zones that have secondaries. A secondary that answers with expired signatures
/// looks alive to every monitor, and breaks the zone for validators; resolvers pass over one whose copy has expired.
/// `refresh` and `retry` must be shorter than `expire`, or copies expire while the primary lives.
pub(super) fn shorten_expire(world: &mut World, issues: &mut Vec<Issue>) {
    let is_everywhere = !world.server.transfer.allow.is_empty();
    for zone in &mut world.zones {
        let has_secondaries =
            zone.steering.transfer.as_ref().map_or(is_everywhere, |own| !own.allow.is_empty());
        if zone.steering.dnssec.is_none() || !has_secondaries {
            continue;
        }
        let expire_s_max =
            expire_s_max(zone.records.iter().map(|record| record.ttl_secs).max().unwrap_or_default());
        let mut records = zone.records.iter_mut().zip(&zone.records_at);
        let Some((soa, at)) = records.find(|(record, _)| record.rtype == rtype::SOA) else { continue };
        // RFC 1035 §3.3.13: the last five fields are the serial, refresh, retry, expire and minimum.
        let from = soa.rdata.len().saturating_sub(16);
        let Some(times) = soa.rdata[from..].first_chunk_mut::<12>() else { continue };
        let written =
            |at: usize| u32::from_be_bytes([times[at], times[at + 1], times[at + 2], times[at + 3]]);
        let [refresh_s, retry_s, expire_s] = [0, 4, 8].map(written);
        if expire_s <= expire_s_max {
            continue;
        }
        let again_s_max = expire_s_max / 4;
        let shortened = [refresh_s.min(again_s_max), retry_s.min(again_s_max), expire_s_max];
        times.copy_from_slice(shortened.map(u32::to_be_bytes).as_flattened());
        let days = expire_s_max / DAY_S;
        let what = format!(
            "`expire` is {} days here, and secondaries get {days}: without this server, signatures may end a day later",
            expire_s / DAY_S
        );
        issues.push(Issue::note(at.clone(), what).remedy(format!("write `{days}d`")));
    }
}

fn check_zone(zone: &WrittenZone, children: &[&Name], issues: &mut Vec<Issue>) {
    let Some(dnssec) = &zone.steering.dnssec else { return };
    let signs = |rtype| matches!(rtype, rtype::DNSKEY | rtype::CDS | rtype::CDNSKEY);
    let own = zone.records.iter().zip(&zone.records_at);
    for (_, at) in own.filter(|(record, _)| record.owner == zone.origin && signs(record.rtype)) {
        let issue = Issue::error(at.clone(), "steerdns makes the keys' records of a signed zone itself");
        let remedy = "remove it; `steerdns key import` takes over the keys of another server";
        issues.push(issue.also(dnssec.at.clone(), "signed here").remedy(remedy));
    }
    let delegated =
        zone.records.iter().filter(|record| record.rtype == rtype::NS).map(|record| &record.owner);
    let delegated: HashSet<&Name> = if children.is_empty() { HashSet::new() } else { delegated.collect() };
    // A child below the delegation of another zone has its NS records in that zone.
    let is_delegated = |child: &Name| {
        let names = std::iter::successors(Some(child.clone()), Name::parent);
        names.take_while(|name| *name != zone.origin).any(|name| delegated.contains(&name))
    };
    for child in children.iter().filter(|child| !is_delegated(child)) {
        let what = format!("`{}` is signed, and has no NS records for the zone `{child}`", zone.origin);
        let remedy = "add that zone's NS records to this one, too: secondaries and validators need them";
        issues.push(Issue::error(dnssec.at.clone(), what).remedy(remedy));
    }
}
