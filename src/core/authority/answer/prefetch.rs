//! Parses all queries of a batch before answering the first, and prefetches the data for their responses.
//!
//! With many names or client networks, that data is rarely in the CPU cache. Fetching it takes several
//! dependent reads: the hash slot of the name, the node, the name and the template. A steered name also needs
//! the levels of the prefix map, the client's ranked list, and the first cluster's addresses. This module runs
//! each step for the whole batch, so that the cache misses of one step overlap.
//!
//! ```text
//! parse_query      packet -> ParsedQuery
//! prefetch         slots | nodes | names, templates, routes | map roots | map nodes | lists | clusters | addresses
//! hand_to_worker   `respond` uses the parsed query
//! ```

use std::hint::black_box;
use std::mem;
use std::net::IpAddr;

use super::worker::{ParsedQuery, Worker};
use crate::authority::plan::{Plan, ServiceRoute};
use crate::authority::snapshot::Snapshot;
use crate::dns::zone::lookup::{LookupResult, PrefetchHint};
use crate::steering::client_classes::RankedList;
use crate::topology::geo::prefix_map::PrefixMap;

/// If names and templates take fewer bytes than this, they stay in a core's caches between batches, and
/// prefetching costs more than it saves.
const PREFETCH_THRESHOLD_BYTES: usize = 256 * 1024;

/// The maximum number of client subnets in a batch whose data is prefetched: the size of a UDP batch.
const MAX_SUBNETS: usize = 32;

/// Holds the parsed queries of a batch, and prefetches the data that their responses need.
#[derive(Debug)]
#[expect(clippy::vec_box, reason = "a boxed query is swapped with the worker's without copying")]
pub struct BatchPrefetcher {
    queries: Vec<Box<ParsedQuery>>,
    lookups: Vec<PrefetchHint>,
    /// Whether any query has a client subnet.
    has_subnets: bool,
}

impl BatchPrefetcher {
    pub fn new(batch_size: usize) -> BatchPrefetcher {
        let queries = (0..batch_size).map(|_| Box::default()).collect();
        BatchPrefetcher { queries, lookups: vec![PrefetchHint::default(); batch_size], has_subnets: false }
    }

    #[inline]
    pub fn parse_query(&mut self, index: usize, buf: &[u8], len: usize) {
        let parsed = &mut self.queries[index];
        parsed.preparse(buf, len);
        self.has_subnets |= parsed.query.edns.as_ref().is_some_and(|edns| edns.subnet.is_some());
    }

    /// Prefetches the data for answering the first `count` queries into the CPU cache, if that is worthwhile.
    /// Has no other effect.
    #[inline]
    pub fn prefetch(&mut self, snapshot: &Snapshot, count: usize) {
        let has_subnets = mem::take(&mut self.has_subnets);
        if count > 1 && (has_subnets || snapshot.plan.zones.memory_bytes() > PREFETCH_THRESHOLD_BYTES) {
            self.prefetch_names(&snapshot.plan, count);
            if has_subnets {
                self.prefetch_subnets(snapshot, count);
            }
        }
    }

    /// Runs each step of the name lookups only to load their data into the CPU cache.
    fn prefetch_names(&mut self, plan: &Plan, count: usize) {
        let queries = &self.queries[..count];
        let lookups = &mut self.lookups[..count];
        for (parsed, lookup) in queries.iter().zip(&mut *lookups) {
            *lookup = plan.zones.prefetch_slot(parsed.name.hash());
        }
        for (parsed, lookup) in queries.iter().zip(&mut *lookups) {
            plan.zones.prefetch_node(lookup, parsed.query.qtype);
        }
        for lookup in &*lookups {
            black_box(plan.zones.prefetch_answer(lookup));
            if let LookupResult::Steered(route) = lookup.result {
                let route = plan.route(route);
                black_box((route.map, route.counter_offset));
            }
        }
    }

    /// Runs each step of steering only to load its data into the CPU cache. Assumes the common case, in which
    /// the subnet decides and its first cluster is up.
    fn prefetch_subnets(&self, snapshot: &Snapshot, count: usize) {
        let plan = &*snapshot.plan;
        let queries = self.queries.iter().zip(&self.lookups[..count]);
        let mut steered = queries.filter_map(|(parsed, lookup)| SubnetLookup::new(plan, parsed, lookup));
        let Some(first) = steered.next() else { return };
        let mut subnets = [first; MAX_SUBNETS];
        let len = 1 + subnets[1..].iter_mut().zip(steered).map(|(slot, subnet)| *slot = subnet).count();
        let subnets = &mut subnets[..len];
        for subnet in &mut *subnets {
            subnet.root_entry = subnet.prefixes.prefetch_root(subnet.key);
        }
        for subnet in &*subnets {
            black_box(subnet.prefixes.prefetch_node(subnet.root_entry));
        }
        for subnet in &mut *subnets {
            subnet.list_index = subnet.prefixes.get_value(subnet.key);
        }
        for subnet in &mut *subnets {
            let list = &subnet.lists[subnet.list_index as usize];
            black_box(list.is_unlocated);
            subnet.cluster = list.clusters.first().map_or(u32::MAX, |cluster| cluster.0.into());
        }
        for &SubnetLookup { route, cluster, .. } in &*subnets {
            let Some(pools) = snapshot.pools.get(cluster as usize) else { continue };
            let Some(pool) = pools.pools.get(usize::from(route.kind)) else { continue };
            let counter_id = plan.counter_ids.get((route.counter_offset + cluster) as usize).copied();
            black_box((pool.pool.status, pool.sets.prefetch(), counter_id));
        }
    }

    /// Moves the parsed query `index` into `worker`, which answers it next.
    #[inline]
    pub fn hand_to_worker(&mut self, index: usize, worker: &mut Worker) {
        mem::swap(&mut self.queries[index], &mut worker.current);
    }

    /// Discards the parse results, so that each query is parsed again when it is answered.
    #[cold]
    pub fn discard_parsed(&mut self) {
        self.queries.iter_mut().for_each(|parsed| parsed.discard_preparsed());
    }
}

/// The progress of prefetching for a query that has a steered name and a client subnet.
#[derive(Clone, Copy)]
struct SubnetLookup<'p> {
    route: &'p ServiceRoute,
    /// The route's map from addresses of the subnet's family to indexes into `lists`.
    prefixes: &'p PrefixMap,
    lists: &'p [RankedList],
    /// The leading 64 bits of the subnet's address.
    key: u64,
    // The results of the steps, each 0 until its step has run.
    root_entry: u32,
    list_index: u32,
    cluster: u32,
}

impl<'p> SubnetLookup<'p> {
    /// Returns `None` unless the name is steered and the query has a client subnet.
    #[inline]
    fn new(plan: &'p Plan, parsed: &ParsedQuery, lookup: &PrefetchHint) -> Option<SubnetLookup<'p>> {
        let LookupResult::Steered(route) = lookup.result else { return None };
        let route = plan.route(route);
        let map = &plan.map(route.map).policy_map;
        let (prefixes, key) = match parsed.query.edns.as_ref()?.subnet.as_ref()?.address()? {
            IpAddr::V4(v4) => (&map.v4, u64::from(v4.to_bits()) << 32),
            IpAddr::V6(v6) => (&map.v6, (v6.to_bits() >> 64) as u64),
        };
        Some(SubnetLookup {
            route,
            prefixes,
            lists: &map.lists,
            key,
            root_entry: 0,
            list_index: 0,
            cluster: 0,
        })
    }
}
