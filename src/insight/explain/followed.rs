//! The addresses that an answer follows. A /24 (/56) gets the ranked list of most of its addresses, which may not be the client's own.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::places::geo::location::Prefix;
use crate::places::geo::subnet_locations::{SubnetLocations, SubnetSegment, enclosing_subnet};
use crate::steering::client::{AddressSource, SteeringClient};
use crate::steering::compile::PolicyMap;
use crate::steering::prefix_match::{policy_prefixes, prefix_bounds};
use crate::steering::rank::ClientRanking;
use crate::steering::rules::Policy;

/// The part of a client's /24 or /56 that decides its answer.
pub(super) struct Followed<'v> {
    /// The place of the part, and what the sources have for it.
    pub(super) patch: &'v SubnetSegment,
    /// The order of clusters for the part.
    pub(super) ranking: ClientRanking,
    /// A sentence about which part it is; empty where the network has one part, or the client's own address decides.
    pub(super) why: String,
}

/// Addresses of a cell that have one place, and lie in the same prefixes of the policy.
struct Alike<'v> {
    first: IpAddr,
    patch: &'v SubnetSegment,
    addresses: u128,
}

/// Finds the largest part whose own order of clusters is that of the map. `rank` ranks the clusters for one address.
pub(super) fn followed<'v>(
    vicinity: &'v SubnetLocations,
    client: &SteeringClient,
    policy: &Policy,
    mapped: &PolicyMap,
    rank: impl Fn(&SubnetSegment, IpAddr) -> ClientRanking,
) -> Followed<'v> {
    let cell = enclosing_subnet(client.address);
    let dividing = policy_prefixes(policy).map(|(prefix, _)| prefix);
    let dividing: BTreeSet<Prefix> = dividing
        .filter(|prefix| prefix.prefix_len() > cell.prefix_len() && cell.contains(prefix.address()))
        .collect();
    // In a cell that the policy's prefixes divide, a resolver has the list of its own address.
    let is_exact = !dividing.is_empty() && !matches!(client.source, AddressSource::Subnet { .. });
    let mut parts = if is_exact { Vec::new() } else { parts(vicinity, cell, &dividing) };
    if parts.len() < 2 {
        let patch = vicinity.find_segment(client.address);
        return Followed { patch, ranking: rank(patch, client.address), why: String::new() };
    }
    let list = mapped.lookup(client.address).list;
    // The sort is stable: of equal parts the first one counts, as in the map.
    parts.sort_by_key(|part| (mapped.list_for_resolver(part.first) != list, Reverse(part.addresses)));
    let clusters = &mapped.lists[list as usize].clusters;
    let ranked = |part: &Alike<'_>| rank(part.patch, part.first);
    let agrees =
        |part: &&Alike<'_>| ranked(part).order.iter().map(|ranked| &ranked.cluster).eq(clusters.iter());
    // A map that classes clients coarsely may have the order of none of them.
    let part = parts.iter().take(TRIED_MAX).find(agrees).unwrap_or(&parts[0]);
    let (first, last) = prefix_bounds(cell);
    let percent = (part.addresses * 100 / (last - first + 1)).max(1);
    let why =
        format!("{percent} % of {cell}, from {} on: a /{} gets one answer", part.first, cell.prefix_len());
    Followed { patch: part.patch, ranking: ranked(part), why }
}

/// How many parts are ranked at most: as many as a /24 has addresses.
const TRIED_MAX: usize = 256;

/// Cuts a cell where places change and where `dividing` prefixes begin and end, and joins the pieces that are alike.
fn parts<'v>(vicinity: &'v SubnetLocations, cell: Prefix, dividing: &BTreeSet<Prefix>) -> Vec<Alike<'v>> {
    let (_, last) = prefix_bounds(cell);
    let of_places =
        vicinity.segments.iter().map(|patch| prefix_bounds(Prefix::new_masked(patch.first, u8::MAX)).0);
    let of_prefixes = dividing
        .iter()
        .map(|prefix| prefix_bounds(*prefix))
        .flat_map(|(first, last)| [Some(first), last.checked_add(1)]);
    let mut starts: Vec<u128> =
        of_places.chain(of_prefixes.flatten()).filter(|start| *start <= last).collect();
    starts.sort_unstable();
    starts.dedup();
    let mut parts: Vec<Alike<'v>> = Vec::new();
    // The indices of the parts within each prefix.
    let mut within: BTreeMap<Option<Prefix>, Vec<usize>> = BTreeMap::new();
    for (number, start) in starts.iter().enumerate() {
        let addresses = starts.get(number + 1).map_or(last, |next| next - 1) - start + 1;
        let first = match cell.address() {
            IpAddr::V4(_) => IpAddr::V4((*start as u32).into()),
            IpAddr::V6(_) => IpAddr::V6((*start).into()),
        };
        let patch = vicinity.find_segment(first);
        let mut around = (cell.prefix_len()..=128).rev().map(|bits| Prefix::new_masked(first, bits));
        let others = within.entry(around.find(|prefix| dividing.contains(prefix))).or_default();
        match others.iter().find(|other| parts[**other].patch.location == patch.location) {
            Some(other) => parts[*other].addresses += addresses,
            None => {
                others.push(parts.len());
                parts.push(Alike { first, patch, addresses });
            }
        }
    }
    parts
}
