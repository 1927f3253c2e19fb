//! The round-trip times of a sample of clients. A ranked list has only its clients' means, so percentiles of those
//! would depend on how clients happen to be divided into lists.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use hashbrown::HashMap;

use crate::authority::plan::{Plan, ServiceRoute};
use crate::steering::path_cost::PathCosts;
use crate::topology::cluster::{ClusterId, IpFamily};
use crate::topology::geo::location_table::LocationTable;

const CLIENTS_PER_FAMILY: u128 = 1024;

/// A client's address family, and the leading 64 bits of its address.
pub(super) type SampledClient = (IpFamily, u64);

/// The sampled clients of one routing map.
pub(super) struct RttSample {
    candidates: Vec<ClusterId>,
    /// For each distinct location, the RTT to each candidate.
    rtts_ms: Vec<Vec<Option<f32>>>,
    /// For each ranked list, the number of clients at each index of `rtts_ms`.
    lists: HashMap<u32, BTreeMap<usize, u32>>,
}

/// Returns clients at even distances across the ranges of each family.
pub(super) fn sample_clients(ranges: &[Vec<(u64, u64)>; 2]) -> Vec<SampledClient> {
    let size = |(first, last): &(u64, u64)| u128::from(last - first) + 1;
    let mut clients = Vec::new();
    for (family, ranges) in IpFamily::ALL.into_iter().zip(ranges) {
        let step = ranges.iter().map(size).sum::<u128>().div_ceil(CLIENTS_PER_FAMILY);
        let mut offset = step / 2;
        for range in ranges {
            while offset < size(range) {
                clients.push((family, range.0 + offset as u64));
                offset += step;
            }
            offset -= size(range);
        }
    }
    clients
}

impl RttSample {
    pub(super) fn new(
        plan: &Plan,
        route: &ServiceRoute,
        locations: &LocationTable,
        clients: &[SampledClient],
    ) -> RttSample {
        let map = plan.map(route.map);
        let policy = plan.policy(plan.service(route.service).policy);
        let mut costs = PathCosts::new(policy, &map.candidates, &plan.inventory);

        let mut indexes = HashMap::new();
        let mut sample =
            RttSample { candidates: map.candidates.clone(), rtts_ms: Vec::new(), lists: HashMap::new() };
        for &(family, key) in clients {
            let address = match family {
                IpFamily::V4 => IpAddr::from(Ipv4Addr::from((key >> 32) as u32)),
                IpFamily::V6 => IpAddr::from(Ipv6Addr::from(u128::from(key) << 64)),
            };
            let list = map.policy_map.prefix_map(family).get_value(key);
            let match_id = costs.prefix_match_id(family, key);
            let index = *indexes.entry((locations.lookup_id(address), match_id)).or_insert_with(|| {
                sample.rtts_ms.push(
                    costs
                        .all_rtts_ms(locations.lookup(address), match_id)
                        .map(|ms| Some(ms? as f32))
                        .collect(),
                );
                sample.rtts_ms.len() - 1
            });
            for (_, list) in map.policy_map.bucket_lists(list) {
                *sample.lists.entry(list).or_default().entry(index).or_default() += 1;
            }
        }
        sample
    }

    /// Returns the RTTs that a move adds for the clients of `list`, each with its fraction of them. Empty if none
    /// of them is in the sample, or their RTTs are unknown.
    pub(super) fn added_ms(&self, list: u32, from: ClusterId, to: ClusterId) -> Vec<(f64, f64)> {
        let [from, to] = [from, to].map(|id| self.candidates.iter().position(|candidate| *candidate == id));
        let added = self.lists.get(&list).into_iter().flatten().filter_map(|(index, count)| {
            let rtts_ms = &self.rtts_ms[*index];
            Some((f64::from(rtts_ms[to?]? - rtts_ms[from?]?), f64::from(*count)))
        });
        let total: f64 = added.clone().map(|(_, count)| count).sum();
        added.map(|(ms, count)| (ms, count / total)).collect()
    }
}
