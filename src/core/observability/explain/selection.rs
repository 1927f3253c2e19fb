//! Selects the clusters and addresses of the answer to explain.

use std::net::IpAddr;
use std::time::Instant;

use super::addresses::AnswerAddresses;
use crate::authority::plan::ClientMapping;
use crate::authority::snapshot::division::Division;
use crate::authority::snapshot::view::ServiceView;
use crate::dns::wire::edns::ClientSubnet;
use crate::dns::wire::name::Name;
use crate::steering::choose::{ClusterChoice, NoClusterReason};
use crate::steering::client::AddressSource;
use crate::steering::ttl_cap::TtlReason;

/// A query whose client has been looked up on the service's map.
pub(super) struct MappedQuery<'s> {
    pub view: ServiceView<'s>,
    pub mapping: ClientMapping<'s>,
    pub source: AddressSource,
    pub subnet: Option<&'s ClientSubnet>,
    pub peer: IpAddr,
    pub is_aaaa_query: bool,
}

/// The clusters and addresses that one client gets.
pub(super) struct AnswerSelection<'s> {
    pub result: Result<ClusterChoice, NoClusterReason>,
    pub cname_target: Option<&'s Name>,
    /// The clusters in the answer, starting with that of `result`.
    pub choices: Vec<ClusterChoice>,
    pub addresses: AnswerAddresses,
    /// The number of slots of each cluster; empty without a [`Division`].
    pub slot_counts: Vec<(ClusterChoice, u8)>,
    /// The TTL, if a [`Division`] composes the addresses.
    pub divided_ttl: Option<(u32, Option<TtlReason>)>,
}

impl<'s> MappedQuery<'s> {
    pub(super) fn select_answer(&self, now: Instant) -> AnswerSelection<'s> {
        let Some(division) = self.view.find_division(&self.mapping, self.source) else {
            return self.select_undivided(self.view.choose_cluster(&self.mapping));
        };
        if let Some(backup) = division.choose_backup() {
            return self.select_undivided(Ok(backup));
        }

        self.select_divided(&division, now)
    }

    fn select_undivided(&self, result: Result<ClusterChoice, NoClusterReason>) -> AnswerSelection<'s> {
        let ServiceView { snapshot, route, .. } = self.view;
        let mapping = &self.mapping;
        let pools = snapshot.pools_for_client(route, mapping);

        let choice = result.ok();
        let cname_target =
            choice.and_then(|choice| self.view.cname_target(pools, &choice, mapping.node_slot));
        let choices = choice
            .map(|choice| snapshot.choices_in_answer(pools, route, mapping, choice))
            .unwrap_or_default();
        let addresses = self.find_addresses(&choices);

        AnswerSelection {
            result,
            cname_target,
            choices,
            addresses,
            slot_counts: Vec::new(),
            divided_ttl: None,
        }
    }

    /// Extends the answer for the resolver's own slot with the other clusters of `division`.
    fn select_divided(&self, division: &Division<'_>, now: Instant) -> AnswerSelection<'s> {
        let mut selection = self.select_undivided(self.view.choose_cluster(&self.mapping));
        let choice = selection.result.ok();

        selection.slot_counts = division.count_slots();
        let mut others: Vec<ClusterChoice> = selection.slot_counts.iter().map(|(other, _)| *other).collect();
        others.retain(|other| choice.is_none_or(|choice| choice.cluster != other.cluster));

        if selection.cname_target.is_none()
            && let Some((addresses, ttl)) =
                AnswerAddresses::from_division(division, self.view.route, choice, now)
        {
            selection.choices.extend(others);
            selection.addresses = addresses;
            selection.divided_ttl = Some(ttl);
            return selection;
        }

        // A CNAME points to one cluster at a time, so the others appear only in other answers.
        for other in others {
            selection.addresses.add_alternative(self.find_addresses(&[other]));
        }
        selection
    }

    fn find_addresses(&self, choices: &[ClusterChoice]) -> AnswerAddresses {
        let ServiceView { snapshot, route, nodes } = self.view;
        match (snapshot.plan.find_service_alias(route.service), choices) {
            (Some(alias), [choice, ..]) if self.is_aaaa_query && nodes.is_none() => {
                AnswerAddresses::behind_cname(snapshot, alias.aaaa, choice.cluster, self.subnet, self.peer)
            }
            _ => AnswerAddresses::new(self.view, &self.mapping, self.source, choices),
        }
    }
}
