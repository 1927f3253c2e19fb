//! Divides the clients of one resolver among clusters.
//!
//! A resolver without ECS has one slot, but may serve a quarter of a country. While the load balancer
//! [divides](crate::steering::rerank::RerankedList::divided_slots) its ranking, its answer therefore samples all slots.
//! One random slot for each query would not be enough, because a crowd reconnects within one TTL.

use std::sync::Arc;

use super::view::ServiceView;
use super::{ClusterPools, has_rotating_slot};
use crate::authority::plan::{ClientMapping, RouteRole, ServiceRoute};
use crate::steering::address_sets::AddressSet;
use crate::steering::balance::output::StartRanks;
use crate::steering::choose::{self, ChoiceReason, ClusterChoice, PoolAvailability};
use crate::steering::client::AddressSource;
use crate::steering::slots::SLOTS;
use crate::topology::cluster::{ClusterId, IpFamily};

/// The number of different answers for one division, whichever resolver queries. Each costs a DNSSEC signature.
const VARIANTS: u32 = 512;
/// Odd, and near the golden section of [`VARIANTS`], so that any few consecutive queries get very different variants.
const VARIANT_STEP: u32 = 317;
/// The maximum number of clusters in an answer.
const PARTS_MAX: usize = 8;

/// A ranking that the load balancer divides, as one resolver sees it.
#[derive(Clone, Copy)]
pub(crate) struct Division<'s> {
    route: &'s ServiceRoute,
    pools: &'s [Arc<ClusterPools>],
    list: &'s [ClusterId],
    start_ranks: &'s StartRanks,
    divided_slots: &'s [u8; SLOTS as usize],
    resolver_slot: u8,
    max_addresses: u8,
}

/// Addresses from several clusters.
pub(crate) struct DividedAnswer<'s> {
    /// The choice for the first address. Over all variants, it is proportional to the clusters' slots.
    pub(crate) choice: ClusterChoice,
    parts: [Option<AnswerPart<'s>>; PARTS_MAX],
    address_len: usize,
    variant: u32,
}

#[derive(Clone, Copy)]
struct AnswerPart<'s> {
    cluster: ClusterId,
    addresses: AddressSet<'s>,
    /// The length of the addresses that the answer takes from the set, in bytes.
    used_len: usize,
}

impl<'s> ServiceView<'s> {
    /// Returns `None` if the client gets the answer of its own slot.
    #[inline(always)]
    pub(crate) fn find_division(
        self,
        mapping: &ClientMapping<'s>,
        source: AddressSource,
    ) -> Option<Division<'s>> {
        let ServiceView { snapshot, route, nodes } = self;
        let reranked = snapshot.rank_adjustments.reranked_list(route.group, mapping.list_index)?;
        let divided_slots = reranked.divided_slots.as_deref()?;

        // With `spread_answers`, this is 1.
        let max_addresses = snapshot.plan.pool_kind(route).answers.max_addresses;
        let is_recovering = snapshot.recovering.get(usize::from(route.group)) == Some(&true);
        if !has_rotating_slot(route, source) || max_addresses == 1 || nodes.is_some() || is_recovering {
            return None;
        }

        Some(Division {
            route,
            pools: snapshot.pools_for_client(route, mapping),
            list: reranked.clusters.as_deref().unwrap_or(&mapping.list.clusters),
            start_ranks: reranked.start_ranks.as_deref()?,
            divided_slots,
            resolver_slot: mapping.slot,
            max_addresses,
        })
    }
}

impl<'s> Division<'s> {
    /// For a backup name, chooses a cluster outside the division if there is one. Returns `None` if the name gets the
    /// service's own answer, as [`choose::choose_backup`] does.
    pub(crate) fn choose_backup(&self) -> Option<ClusterChoice> {
        if self.route.role != RouteRole::Backup {
            return None;
        }

        let slot = self.resolver_slot;
        let start_rank = self.start_ranks[usize::from(slot % SLOTS)];
        let fallback = self.route.all_down.fallback_cluster();
        let next = choose::choose_backup(self.list, start_rank, fallback, slot, |id| self.availability(id))?;

        let unused = self.list.iter().zip(0..=u8::MAX).filter(|(_, rank)| !self.start_ranks.contains(rank));
        let unlisted = fallback.filter(|id| !self.list.contains(id));
        let mut candidates = unused.map(|(id, _)| *id).chain(unlisted);
        let cluster = candidates.find(|id| self.availability(*id).accepts_slot(slot));
        Some(cluster.map_or(next, |cluster| ClusterChoice { cluster, ..next }))
    }

    /// Chooses the single cluster of a CNAME, which changes with the round-robin counter `rotation`.
    pub(crate) fn choose_one(&self, rotation: u32) -> Option<ClusterChoice> {
        self.choose_at(first_position(variant_for(rotation)))
    }

    /// Takes one address for each of up to `answers` evenly spaced slots. Returns `None` if no cluster is up.
    ///
    /// The answer ends at the first slot whose cluster has no further address. Skipping that slot instead would give the
    /// other clusters too many clients. The slots are taken in bit-reversed order, so the first few are spread out too.
    #[inline(never)]
    pub(crate) fn compose_answer(&self, rotation: u32) -> Option<DividedAnswer<'s>> {
        let variant = variant_for(rotation);
        let first = first_position(variant);
        let mut answer = DividedAnswer {
            choice: self.choose_at(first)?,
            parts: [None; PARTS_MAX],
            address_len: if self.route.family == IpFamily::V4 { 4 } else { 16 },
            variant,
        };
        answer.add_address(self, answer.choice.cluster)?;

        let count = u32::from(self.max_addresses);
        let bits = count.next_power_of_two().ilog2();
        for index in (1..1_u32 << bits).map(|index| index.reverse_bits() >> (u32::BITS - bits)) {
            if index < count {
                let choice = self.choose_at(first + index * u32::from(SLOTS) / count);
                if choice.and_then(|choice| answer.add_address(self, choice.cluster)).is_none() {
                    break;
                }
            }
        }
        Some(answer)
    }

    /// Returns every variant of the answer, starting with one whose first address is from `first`.
    pub(crate) fn all_answers(&self, first: Option<ClusterChoice>) -> Vec<DividedAnswer<'s>> {
        let mut answers: Vec<_> =
            (0..VARIANTS).filter_map(|rotation| self.compose_answer(rotation)).collect();
        let is_first =
            |answer: &DividedAnswer<'_>| first.is_some_and(|first| first.cluster == answer.choice.cluster);
        let position = answers.iter().position(is_first);
        answers.rotate_left(position.unwrap_or(0));
        answers
    }

    /// Returns each cluster of the division with its number of slots, best first.
    pub(crate) fn count_slots(&self) -> Vec<(ClusterChoice, u8)> {
        let mut counts: Vec<(ClusterChoice, u8)> = Vec::new();
        for choice in (0..u32::from(SLOTS)).filter_map(|position| self.choose_at(position)) {
            match counts.iter_mut().find(|(known, _)| known.cluster == choice.cluster) {
                Some((_, count)) => *count += 1,
                None => counts.push((choice, 1)),
            }
        }
        counts
    }

    /// Returns `None` unless a cluster is up.
    #[inline(always)]
    fn choose_at(&self, position: u32) -> Option<ClusterChoice> {
        let slot = self.divided_slots[(position % u32::from(SLOTS)) as usize];
        let start_rank = self.start_ranks[usize::from(slot % SLOTS)];
        let choice = choose::choose_cluster(self.list, start_rank, slot, |id| self.availability(id))?;
        (!matches!(choice.reason, ChoiceReason::Short | ChoiceReason::Unknown)).then_some(choice)
    }

    #[inline(always)]
    fn availability(&self, cluster: ClusterId) -> PoolAvailability {
        self.pools[cluster].pool(self.route.kind).pool
    }
}

impl<'s> DividedAnswer<'s> {
    /// Returns the addresses, in pieces that have the TTL of their cluster.
    #[inline]
    pub(crate) fn address_sets(&self) -> impl Iterator<Item = AddressSet<'s>> + Clone {
        self.parts.iter().map_while(|part| *part).flat_map(|AnswerPart { addresses, used_len, .. }| {
            let start = self.variant as usize * self.address_len % addresses.len();
            let end = start + used_len;
            [
                addresses.slice(start..end.min(addresses.len())),
                addresses.slice(0..end.saturating_sub(addresses.len())),
            ]
        })
    }

    /// Returns `None` if the cluster has no further address, or the answer has too many clusters.
    #[inline(always)]
    fn add_address(&mut self, division: &Division<'s>, cluster: ClusterId) -> Option<()> {
        let entry =
            self.parts.iter_mut().find(|part| part.as_ref().is_none_or(|part| part.cluster == cluster))?;
        if let Some(part) = entry {
            return (part.used_len < part.addresses.len()).then(|| part.used_len += self.address_len);
        }

        let addresses = division.pools[cluster].pool(division.route.kind).sets.get(self.variant as u16);
        (addresses.len() > 0)
            .then(|| *entry = Some(AnswerPart { cluster, addresses, used_len: self.address_len }))
    }
}

fn variant_for(rotation: u32) -> u32 {
    rotation.wrapping_mul(VARIANT_STEP) % VARIANTS
}

/// The variants of one position start at different nodes.
fn first_position(variant: u32) -> u32 {
    variant / (VARIANTS / u32::from(SLOTS))
}
