//! Finds the addresses that one client can get.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Instant;

use super::parse_packed_addresses;
use crate::authority::plan::services::OwnerKind;
use crate::authority::plan::{ClientMapping, ServiceRoute};
use crate::authority::snapshot::division::{Division, VARIANTS};
use crate::authority::snapshot::view::ServiceView;
use crate::authority::snapshot::{Snapshot, has_rotating_slot};
use crate::dns::wire::edns::ClientSubnet;
use crate::dns::zone::tree::RouteId;
use crate::steering::choose::ClusterChoice;
use crate::steering::client::AddressSource;
use crate::steering::slots::NODE_SLOTS;
use crate::steering::ttl_cap::TtlReason;
use crate::topology::cluster::ClusterId;

#[derive(Default)]
pub(super) struct AnswerAddresses {
    /// The addresses in the first answer.
    pub first: Vec<IpAddr>,
    /// The addresses in all answers; empty if they are always the same.
    pub rotates_among: Vec<IpAddr>,
}

impl AnswerAddresses {
    pub(super) fn new(
        view: ServiceView<'_>,
        placement: &ClientMapping<'_>,
        source: AddressSource,
        choices: &[ClusterChoice],
    ) -> AnswerAddresses {
        let first = collect_addresses(view, placement, source, choices, 1);
        let cycle_len = if has_rotating_slot(view.route, source) { NODE_SLOTS } else { 1 };
        let mut possible = collect_addresses(view, placement, source, choices, cycle_len);
        possible.sort_unstable();

        let rotates_among = if possible.len() > first.len() { possible } else { Vec::new() };
        AnswerAddresses { first, rotates_among }
    }

    /// The example is an answer that has the cluster of `choice`. Also returns its TTL.
    pub(super) fn from_division(
        division: &Division<'_>,
        route: &ServiceRoute,
        choice: Option<ClusterChoice>,
        now: Instant,
    ) -> Option<(AnswerAddresses, (u32, Option<TtlReason>))> {
        let mut example = None;
        let mut possible = AnswerAddresses::default();
        for rotation in 0..VARIANTS {
            let buffer = &mut None;
            let Some(answer) = division.compose_answer(rotation, now, buffer) else { continue };
            let addresses = parse_packed_addresses(answer.addresses.as_bytes(), route.family);
            possible.rotates_among.extend(&addresses);
            if example.is_none() && answer.choice.cluster == choice?.cluster {
                example = Some((addresses, answer.addresses.ttl_with_reason(route.ttl_secs, now)));
            }
        }

        let (first, ttl) = example?;
        let mut addresses = AnswerAddresses { first, rotates_among: Vec::new() };
        addresses.add_alternative(possible);
        Some((addresses, ttl))
    }

    /// Adds the addresses that other queries of the same client get.
    pub(super) fn add_alternative(&mut self, other: AnswerAddresses) {
        let lists = [&self.first, &self.rotates_among, &other.first, &other.rotates_among];
        let possible: BTreeSet<IpAddr> = lists.into_iter().flatten().copied().collect();
        if possible.len() > self.first.len() {
            self.rotates_among = possible.into_iter().collect();
        }
    }

    /// Returns what `route` answers at the CNAME target of `cluster`. An external target has no known addresses.
    pub(super) fn behind_cname(
        snapshot: &Snapshot,
        route: Option<RouteId>,
        cluster: ClusterId,
        subnet: Option<&ClientSubnet>,
        peer: IpAddr,
    ) -> AnswerAddresses {
        let plan = &*snapshot.plan;
        let route = match route {
            Some(route) if !plan.inventory.cluster(cluster).is_external() => plan.route(route),
            _ => return AnswerAddresses::default(),
        };

        let client = plan.identify_client(route, subnet, peer);
        let placement = plan.map_client(route, &client);
        let pools = snapshot.pools_for_client(route, &placement);
        let choices =
            match snapshot.choose_cluster_for_owner(OwnerKind::Cluster(cluster), pools, route, &placement) {
                Ok(choice) => snapshot.choices_in_answer(pools, route, &placement, choice),
                Err(_) => Vec::new(),
            };
        AnswerAddresses::new(snapshot.service_view(route), &placement, client.source, &choices)
    }
}

/// Returns the addresses in the first `query_count` answers to a client, cluster by cluster.
fn collect_addresses(
    view: ServiceView<'_>,
    placement: &ClientMapping<'_>,
    source: AddressSource,
    choices: &[ClusterChoice],
    query_count: u16,
) -> Vec<IpAddr> {
    let pools = view.snapshot.pools_for_client(view.route, placement);
    let mut addresses = Vec::new();
    for choice in choices {
        let mut sets = BTreeSet::<Vec<u8>>::new();
        for rotation in 0..u32::from(query_count) {
            let buffer = &mut None;
            let set = view.select_addresses(pools, choice, (placement.node_slot, source, rotation), buffer);
            if !sets.contains(set.as_bytes()) {
                sets.insert(set.as_bytes().to_vec());
            }
        }

        let mut seen = BTreeSet::new();
        let parsed = sets.iter().flat_map(|set| parse_packed_addresses(set, view.route.family));
        addresses.extend(parsed.filter(|address| seen.insert(*address)));
    }
    addresses
}
