//! Finds the addresses that determine an answer. A /24 (or /56) gets the ranked list of most of its
//! addresses, which may differ from that of the client's own address.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::steering::client::{AddressSource, SteeringClient};
use crate::steering::compile::PolicyMap;
use crate::steering::prefix_match::{policy_prefixes, prefix_bounds};
use crate::steering::rank::ClientRanking;
use crate::steering::rules::Policy;
use crate::topology::geo::location::Prefix;
use crate::topology::geo::subnet_locations::{SubnetLocations, SubnetSegment, enclosing_subnet};

/// The part of a client's /24 or /56 that determines its answer.
pub(super) struct DominantPart<'v> {
    /// The location of the part, and what the geolocation sources have for it.
    pub(super) patch: &'v SubnetSegment,
    pub(super) ranking: ClientRanking,
    /// A sentence that identifies the part; empty if the subnet has only one part, or if the client's own
    /// address determines the answer.
    pub(super) description: String,
}

/// The addresses in a subnet that share a location and lie in the same prefixes of the policy.
struct SubnetPart<'v> {
    first: IpAddr,
    patch: &'v SubnetSegment,
    address_count: u128,
}

/// Finds the largest part of the client's subnet whose own ranking matches the one that `map` gives the whole
/// subnet. `rank` ranks the clusters for one address.
pub(super) fn find_dominant_part<'v>(
    vicinity: &'v SubnetLocations,
    client: &SteeringClient,
    policy: &Policy,
    map: &PolicyMap,
    rank: impl Fn(&SubnetSegment, IpAddr) -> ClientRanking,
) -> DominantPart<'v> {
    let subnet = enclosing_subnet(client.address);
    let dividing = policy_prefixes(policy).map(|(prefix, _)| prefix);
    let dividing: BTreeSet<Prefix> = dividing
        .filter(|prefix| prefix.prefix_len() > subnet.prefix_len() && subnet.contains(prefix.address()))
        .collect();
    // In a subnet that the policy's prefixes divide, a resolver gets the list of its own address.
    let is_exact = !dividing.is_empty() && !matches!(client.source, AddressSource::Subnet { .. });
    let mut parts = if is_exact { Vec::new() } else { split_subnet(vicinity, subnet, &dividing) };
    if parts.len() < 2 {
        let patch = vicinity.find_segment(client.address);
        return DominantPart { patch, ranking: rank(patch, client.address), description: String::new() };
    }
    let list = map.lookup(client.address).list;
    // The sort is stable, so the first of several equal parts wins, as in the map.
    parts.sort_by_key(|part| (map.list_for_resolver(part.first) != list, Reverse(part.address_count)));
    let clusters = &map.lists[list as usize].clusters;
    let ranked = |part: &SubnetPart<'_>| rank(part.patch, part.first);
    let agrees =
        |part: &&SubnetPart<'_>| ranked(part).order.iter().map(|ranked| &ranked.cluster).eq(clusters.iter());
    // A map that classifies clients coarsely may match the order of none of the parts.
    let part = parts.iter().take(MAX_PARTS_RANKED).find(agrees).unwrap_or(&parts[0]);
    let (first, last) = prefix_bounds(subnet);
    let percent = (part.address_count * 100 / (last - first + 1)).max(1);
    let description = format!(
        "{percent}% of {subnet}, starting at {} (these addresses determine the answer for the whole /{})",
        part.first,
        subnet.prefix_len()
    );
    DominantPart { patch: part.patch, ranking: ranked(part), description }
}

/// The maximum number of parts to rank: as many as a /24 has addresses.
const MAX_PARTS_RANKED: usize = 256;

/// Splits a client subnet wherever its location changes, or a `dividing` prefix starts or ends. Pieces with
/// the same location and the same innermost `dividing` prefix count as one part.
fn split_subnet<'v>(
    vicinity: &'v SubnetLocations,
    subnet: Prefix,
    dividing: &BTreeSet<Prefix>,
) -> Vec<SubnetPart<'v>> {
    let (_, last) = prefix_bounds(subnet);
    let location_bounds =
        vicinity.segments.iter().map(|patch| prefix_bounds(Prefix::new_masked(patch.first, u8::MAX)).0);
    let prefix_bounds = dividing
        .iter()
        .map(|prefix| prefix_bounds(*prefix))
        .flat_map(|(first, last)| [Some(first), last.checked_add(1)]);
    let mut starts: Vec<u128> =
        location_bounds.chain(prefix_bounds.flatten()).filter(|start| *start <= last).collect();
    starts.sort_unstable();
    starts.dedup();

    let mut parts: Vec<SubnetPart<'v>> = Vec::new();
    // The indices of the parts within each prefix.
    let mut within: BTreeMap<Option<Prefix>, Vec<usize>> = BTreeMap::new();
    for (index, start) in starts.iter().enumerate() {
        let address_count = starts.get(index + 1).map_or(last, |next| next - 1) - start + 1;
        let first = match subnet.address() {
            IpAddr::V4(_) => IpAddr::V4((*start as u32).into()),
            IpAddr::V6(_) => IpAddr::V6((*start).into()),
        };
        let patch = vicinity.find_segment(first);
        let mut enclosing = (subnet.prefix_len()..=128).rev().map(|bits| Prefix::new_masked(first, bits));
        let others = within.entry(enclosing.find(|prefix| dividing.contains(prefix))).or_default();
        match others.iter().find(|other| parts[**other].patch.location == patch.location) {
            Some(other) => parts[*other].address_count += address_count,
            None => {
                others.push(parts.len());
                parts.push(SubnetPart { first, patch, address_count });
            }
        }
    }
    parts
}
