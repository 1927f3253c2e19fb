//! Weights the clients of a traffic shift by a sample of the server's recent queries. A market with most of the viewers can have
//! almost none of the addresses.

use std::collections::HashMap;
use std::net::IpAddr;

use crate::authority::impact::displaced::{ClientGroup, DisplacedClients};
use crate::authority::snapshot::Snapshot;
use crate::observability::shares::MIN_SHARE_QUERIES;
use crate::steering::address_weights::prefix_key_range;
use crate::steering::shares::bucket_fraction;
use crate::topology::cluster::{ClusterId, IpFamily};

/// The sampled queries, as the map of one [`ClientGroup`] divides them.
pub(super) struct SampledClients {
    /// By ranked list, each query's network, with the fraction of its clients that has this list.
    by_list: HashMap<u32, Vec<(IpAddr, f64)>>,
    /// For each cluster, its address share per sampled query of the clients that prefer it.
    shares_per_query: HashMap<ClusterId, f64>,
}

impl SampledClients {
    /// `networks` has an address for each query. Returns `None` if there are too few.
    pub(super) fn new(
        snapshot: &Snapshot,
        group: &ClientGroup,
        networks: &[IpAddr],
    ) -> Option<SampledClients> {
        if (networks.len() as u64) < MIN_SHARE_QUERIES {
            return None;
        }

        let policy_map = &group.client_map(snapshot).policy_map;
        let mut by_list: HashMap<u32, Vec<(IpAddr, f64)>> = HashMap::new();
        for &network in networks {
            let family = if network.is_ipv4() { IpFamily::V4 } else { IpFamily::V6 };
            let (key, _) = prefix_key_range(network, 0);
            for (buckets, list) in policy_map.bucket_lists(policy_map.prefix_map(family).get_value(key)) {
                by_list.entry(list).or_default().push((network, bucket_fraction(&buckets)));
            }
        }

        let mut counts: HashMap<ClusterId, f64> = HashMap::new();
        if group.route.is_steering() {
            for (list, queries) in &by_list {
                if let Some(home) = group.find_home(snapshot, &policy_map.lists[*list as usize], None) {
                    *counts.entry(home).or_default() +=
                        queries.iter().map(|(_, fraction)| fraction).sum::<f64>();
                }
            }
        }

        let homes = group.home_shares(snapshot).into_iter();
        let shares_per_query =
            homes.filter_map(|(home, share)| Some((home, share / counts.get(&home)?))).collect();
        Some(SampledClients { by_list, shares_per_query })
    }

    /// Returns the networks of the queries that `displaced` has sent, each with the fraction of its clients that moved.
    pub(super) fn find_networks(&self, displaced: &DisplacedClients) -> Vec<(IpAddr, f64)> {
        let mut networks = Vec::new();
        for (list, slot_share) in &displaced.lists {
            let queries = self.by_list.get(list).into_iter().flatten();
            networks.extend(queries.map(|(network, fraction)| (*network, fraction * slot_share)));
        }
        networks
    }

    /// Returns the address share that `displaced` would have if the addresses of its cluster all sent equally many queries, or
    /// `None` if that cluster has no sampled query.
    pub(super) fn weighted_share(&self, displaced: &DisplacedClients) -> Option<f64> {
        let count: f64 = self.find_networks(displaced).iter().map(|(_, fraction)| fraction).sum();
        Some(count * self.shares_per_query.get(&displaced.from)?)
    }
}
