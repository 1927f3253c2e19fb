//! Divides the clients of one resolver among clusters.
//!
//! A resolver without ECS has one slot, but may serve a quarter of a country. While the load balancer
//! [divides](crate::steering::rerank::RerankedList::divided_slots) its ranking, its answer therefore samples all slots.
//! One random slot for each query would not be enough, because a crowd reconnects within one TTL.
//!
//! AAAA answers are not divided. Clients sort IPv6 addresses by the prefix that they share with their own (RFC 6724 §6,
//! rule 9), so all viewers of a carrier would pick the same cluster. A CNAME has the IPv4 route for every query type.

use std::sync::Arc;
use std::time::Instant;

use super::outage::OutageContext;
use super::view::{ANSWERS_MAX, AddressBuffer, ServiceView};
use super::{ClusterPools, Snapshot, has_rotating_slot};
use crate::authority::plan::{ClientMapping, RouteRole, ServiceRoute};
use crate::steering::address_sets::AddressSet;
use crate::steering::balance::output::StartRanks;
use crate::steering::choose::{self, ChoiceReason, ClusterChoice, PoolAvailability};
use crate::steering::client::AddressSource;
use crate::steering::client_classes::RankedList;
use crate::steering::service::AllDownAction;
use crate::steering::slots::SLOTS;
use crate::topology::cluster::{ClusterId, IpFamily};

/// The number of different answers for one division, whichever resolver queries. Each costs a DNSSEC signature.
pub(crate) const VARIANTS: u32 = 512;
/// Odd, and near the golden section of [`VARIANTS`], so that any few consecutive queries get very different variants.
const VARIANT_STEP: u32 = 317;
/// The maximum number of clusters in an answer.
const CLUSTERS_MAX: usize = 8;
/// The slot numbers with their six bits reversed. Any prefix is spread over the whole range.
const BIT_REVERSED: [u8; SLOTS as usize] = {
    let mut table = [0; SLOTS as usize];
    let mut slot = 0;
    while slot < SLOTS {
        table[slot as usize] = (slot << 2).reverse_bits();
        slot += 1;
    }
    table
};

/// A ranking that the load balancer divides, as one resolver sees it.
#[derive(Clone, Copy)]
pub(crate) struct Division<'s> {
    snapshot: &'s Snapshot,
    route: &'s ServiceRoute,
    pools: &'s [Arc<ClusterPools>],
    list: &'s [ClusterId],
    ranked: &'s RankedList,
    reachable_len: usize,
    is_failing_open: bool,
    start_ranks: &'s StartRanks,
    divided_slots: &'s [u8; SLOTS as usize],
    resolver_slot: u8,
    second_choice: Option<ClusterId>,
    max_addresses: u8,
}

/// Addresses from several clusters.
pub(crate) struct DividedAnswer<'b> {
    /// The choice for the first slot. Over all variants, it is proportional to the clusters' slots.
    pub(crate) choice: ClusterChoice,
    /// With the lowest TTL of the clusters.
    pub(crate) addresses: AddressSet<'b>,
}

/// A cluster's addresses, and how many of them an answer has so far.
#[derive(Clone, Copy)]
struct ClusterAddresses<'s> {
    cluster: ClusterId,
    addresses: &'s [[u8; 4]],
    taken: u32,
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
        let is_divisible = route.family == IpFamily::V4 && max_addresses > 1 && nodes.is_none();
        if !is_divisible || !has_rotating_slot(route, source) {
            return None;
        }

        let pools = snapshot.pools_for_client(route, mapping);
        let group = usize::from(route.group);
        let is_failing_open =
            snapshot.all_down.get(group) == Some(&true) || snapshot.recovering.get(group) == Some(&true);
        if is_failing_open
            && snapshot.choose_cluster_in_pools(pools, route, mapping).ok()?.reason != ChoiceReason::ServeAll
        {
            return None;
        }

        Some(Division {
            snapshot,
            route,
            pools,
            ranked: mapping.list,
            is_failing_open,
            list: reranked.clusters.as_deref().unwrap_or(&mapping.list.clusters),
            reachable_len: mapping.list.reachable_len(),
            start_ranks: reranked.start_ranks.as_deref()?,
            divided_slots,
            resolver_slot: mapping.slot,
            second_choice: if route.role == RouteRole::Backup {
                snapshot.second_choice(route, mapping)
            } else {
                None
            },
            max_addresses,
        })
    }
}

impl<'s> Division<'s> {
    /// For a backup name, chooses a cluster of the ranking that is outside the division, if there is one. Returns `None` if
    /// the name gets the service's own answer, as [`choose::choose_backup`] does.
    pub(crate) fn choose_backup(&self) -> Option<ClusterChoice> {
        if self.route.role != RouteRole::Backup || self.is_failing_open {
            return None;
        }

        let slot = self.resolver_slot;
        let start_rank = self.start_ranks[usize::from(slot % SLOTS)];
        let fallback = self.route.all_down.fallback_cluster();
        let reachable = &self.list[..self.reachable_len];
        let next = choose::choose_backup(reachable, start_rank, self.second_choice, fallback, slot, |id| {
            self.availability(id)
        })?;

        let unused = reachable.iter().zip(0..=u8::MAX).filter(|(_, rank)| !self.start_ranks.contains(rank));
        let usable = unused.map(|(id, _)| *id).filter(|id| self.availability(*id).accepts_slot(slot));
        let cluster = usable.min_by_key(|id| Some(*id) != self.second_choice);
        Some(cluster.map_or(next, |cluster| ClusterChoice { cluster, ..next }))
    }

    /// Chooses the single cluster of a CNAME, which changes with the round-robin counter `rotation`.
    pub(crate) fn choose_one(&self, rotation: u32) -> Option<ClusterChoice> {
        self.choose_at(first_position(variant_for(rotation)))
    }

    /// Takes one address for each of up to `answers` evenly spaced slots. Returns `None` if no cluster is usable.
    ///
    /// The answer ends at the first slot whose cluster has no further address. Skipping that slot instead would give the
    /// other clusters too many clients. The slots are taken in bit-reversed order, so the first few are spread out too.
    // Not inlined, because its callers are optimized for size.
    #[inline(never)]
    pub(crate) fn compose_answer<'b>(
        &self,
        rotation: u32,
        now: Instant,
        buffer: &'b mut AddressBuffer,
    ) -> Option<DividedAnswer<'b>>
    where
        's: 'b,
    {
        let variant = variant_for(rotation);
        let first = first_position(variant);
        let choice = self.choose_at(first)?;
        let count = u32::from(self.max_addresses);
        let bits = count.next_power_of_two().ilog2();

        let (bytes, _) = buffer.insert(([0; 16 * ANSWERS_MAX], None));
        let (answer, _) = bytes.as_chunks_mut::<4>();
        let mut len = 0;
        let mut clusters =
            [ClusterAddresses { cluster: ClusterId(0), addresses: &[], taken: 0 }; CLUSTERS_MAX];
        let mut cluster_count = 0;
        let mut lowest_ttl = (self.route.ttl_secs, AddressSet::new(&[], None));
        for reversed in &BIT_REVERSED[..1 << bits] {
            let index = u32::from(*reversed) >> (SLOTS.ilog2() - bits);
            if index >= count {
                continue;
            }

            let position = first + index * u32::from(SLOTS) / count;
            let Some(chosen @ ClusterChoice { cluster, .. }) = self.choose_at(position) else { break };
            let known = clusters[..cluster_count].iter().position(|entry| entry.cluster == cluster);
            let Some(entry) = clusters.get_mut(known.unwrap_or(cluster_count)) else { break };
            if known.is_none() {
                let set = self.snapshot.addresses_at_slot(self.pools, self.route, &chosen, variant as u16);
                *entry = ClusterAddresses { cluster, addresses: set.as_bytes().as_chunks().0, taken: 0 };
                cluster_count += 1;

                let ttl_secs = set.effective_ttl_secs(self.route.ttl_secs, now);
                if ttl_secs < lowest_ttl.0 {
                    lowest_ttl = (ttl_secs, set);
                }
            }

            let address_count = entry.addresses.len() as u32;
            if entry.taken >= address_count {
                break;
            }
            answer[len] = entry.addresses[((variant + entry.taken) % address_count) as usize];
            entry.taken += 1;
            len += 1;
        }

        let addresses = lowest_ttl.1.with_bytes(answer[..len].as_flattened());
        (len > 0).then_some(DividedAnswer { choice, addresses })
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

    /// Returns `None` unless a cluster is up, or the service fails open.
    #[inline(always)]
    fn choose_at(&self, position: u32) -> Option<ClusterChoice> {
        let slot = self.divided_slots[(position % u32::from(SLOTS)) as usize];
        let start_rank = self.start_ranks[usize::from(slot % SLOTS)];
        if self.is_failing_open {
            return self.choose_failed_cluster(start_rank, slot);
        }

        let choice =
            choose::choose_reachable_cluster(self.list, self.reachable_len, start_rank, slot, |id| {
                self.availability(id)
            })?;
        (!matches!(choice.reason, ChoiceReason::Short | ChoiceReason::Unknown)).then_some(choice)
    }

    #[cold]
    fn choose_failed_cluster(&self, start_rank: u8, slot: u8) -> Option<ClusterChoice> {
        let Division { snapshot, route, ranked, list, .. } = *self;
        let pool = |_: &ServiceRoute, id| self.availability(id);
        let outage = OutageContext { snapshot, route, nodes: None, ranked, list, start_rank, slot, pool };
        outage.apply_all_down(AllDownAction::ServeAll)
    }

    #[inline(always)]
    fn availability(&self, cluster: ClusterId) -> PoolAvailability {
        self.pools[cluster].pool(self.route.kind).pool
    }
}

fn variant_for(rotation: u32) -> u32 {
    rotation.wrapping_mul(VARIANT_STEP) % VARIANTS
}

/// The variants of one position start at different nodes.
fn first_position(variant: u32) -> u32 {
    variant / (VARIANTS / u32::from(SLOTS))
}
