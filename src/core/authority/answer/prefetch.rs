//! Parses all queries of a batch before answering the first, and prefetches the data for their responses.
//!
//! With many names or client networks, that data is rarely in the CPU cache. Fetching it takes several
//! dependent reads: the hash slot of the name, the node, the name and the template, and the client's scope
//! prefix. This module runs each step for the whole batch, so that the cache misses of one step overlap.
//!
//! ```text
//! parse_query      packet -> ParsedQuery
//! prefetch         slots | nodes | names, templates | client locations
//! hand_to_worker   `respond` uses the parsed query
//! ```

use std::hint::black_box;
use std::mem;
use std::net::{IpAddr, Ipv4Addr};

use super::worker::{ParsedQuery, Worker};
use crate::authority::plan::Plan;
use crate::dns::zone::lookup::{LookupResult, PrefetchHint};

/// If names and templates take fewer bytes than this, they stay in a core's caches between batches, and
/// prefetching costs more than it saves.
const PREFETCH_THRESHOLD_BYTES: usize = 256 * 1024;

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
    /// Creates a prefetcher, which parses a batch of up to `batch_size` received queries and loads the data
    /// for their answers into the CPU cache before they are answered.
    pub fn new(batch_size: usize) -> BatchPrefetcher {
        let queries = (0..batch_size).map(|_| Box::default()).collect();
        BatchPrefetcher { queries, lookups: vec![PrefetchHint::default(); batch_size], has_subnets: false }
    }

    /// Parses the first `len` bytes of `buf` as query number `index` of a received batch, so that its lookup
    /// data can be prefetched before it is answered.
    #[inline]
    pub fn parse_query(&mut self, index: usize, buf: &[u8], len: usize) {
        let parsed = &mut self.queries[index];
        parsed.preparse(buf, len);
        self.has_subnets |= parsed.query.edns.as_ref().is_some_and(|edns| edns.subnet.is_some());
    }

    /// Prefetches the data for answering the first `count` queries into the CPU cache, if that is worthwhile.
    /// Has no other effect.
    #[inline]
    pub fn prefetch(&mut self, plan: &Plan, count: usize) {
        let has_subnets = mem::take(&mut self.has_subnets);
        if count > 1 && (has_subnets || plan.zones.memory_bytes() > PREFETCH_THRESHOLD_BYTES) {
            self.warm_cache(plan, count);
        }
    }

    /// Runs each step of the name and client subnet lookups for the first `count` queries of the batch, only
    /// to load their data into the CPU cache.
    fn warm_cache(&mut self, plan: &Plan, count: usize) {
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
        }
        for (parsed, lookup) in queries.iter().zip(&*lookups) {
            let subnet = parsed.query.edns.as_ref().and_then(|edns| edns.subnet.as_ref());
            if let (LookupResult::Steered(route), Some(subnet)) = (lookup.result, subnet) {
                let route = plan.route(route);
                let client = plan.identify_client(route, Some(subnet), IpAddr::V4(Ipv4Addr::UNSPECIFIED));
                black_box(plan.map_client(route, &client).list.clusters.first());
            }
        }
    }

    /// Moves the already parsed query number `index` of a received batch into `worker`, the thread's state
    /// for answering queries, which answers it next.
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
