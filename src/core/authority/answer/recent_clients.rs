//! Records which networks recent steered queries came from.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::atomic::{AtomicU64, Ordering};

use super::worker::Worker;
use crate::authority::plan::Plan;
use crate::base::metrics::Counter;
use crate::dns::wire::edns::ClientSubnet;

/// Number of networks that each worker thread stores (8 KB).
const RING_CAPACITY: usize = 1024;
/// The prefix length that is stored: too short to identify a user.
const PREFIX_LEN_V4: u32 = 24;
const PREFIX_LEN_V6: u32 = 48;
/// The bit for the address family, and the bits for the minute. They do not overlap the [`PREFIX_LEN_V6`]
/// address bits.
const IPV6_FLAG: u64 = 1 << 15;
const MINUTE_MASK: u64 = IPV6_FLAG - 1;

/// A ring buffer of the client networks of recent steered queries. Samples one query per batch of datagrams,
/// which is every query under low load. The worker thread writes; any thread may read.
#[derive(Debug)]
pub struct RecentClients {
    entries: Box<[AtomicU64; RING_CAPACITY]>,
    write_count: Counter,
}

impl Default for RecentClients {
    fn default() -> RecentClients {
        RecentClients {
            entries: Box::new([const { AtomicU64::new(0) }; RING_CAPACITY]),
            write_count: Counter::default(),
        }
    }
}

/// A network that sent a query recently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecentNetwork {
    /// The network's first address.
    pub network: IpAddr,
    /// How many minutes ago the query arrived.
    pub minutes_ago: u16,
}

impl RecentClients {
    /// Records the client of the worker's current steered query: its client subnet, or else its resolver.
    #[inline]
    pub fn record_query(&self, plan: &Plan, worker: &Worker, resolver: IpAddr, unix_secs: u64) {
        let subnet = worker.current.query.edns.as_ref().and_then(|edns| edns.subnet.as_ref());
        let subnet = if plan.is_ecs_ignored_from(resolver) { None } else { subnet };
        self.record_client(subnet.and_then(ClientSubnet::address).unwrap_or(resolver), unix_secs);
    }

    /// Stores the network of `client` with the current minute, replacing the oldest entry.
    fn record_client(&self, client: IpAddr, unix_secs: u64) {
        let network = match client.to_canonical() {
            IpAddr::V4(v4) => u64::from(u32::from(v4) >> (32 - PREFIX_LEN_V4)) << (64 - PREFIX_LEN_V4),
            IpAddr::V6(v6) => (u128::from(v6) >> (128 - PREFIX_LEN_V6) << 16) as u64 | IPV6_FLAG,
        };
        let index = self.write_count.count() as usize % RING_CAPACITY;
        self.entries[index].store(network | ((unix_secs / 60) & MINUTE_MASK), Ordering::Relaxed);
        self.write_count.increment();
    }

    pub fn networks_within(&self, minutes: u16, unix_secs: u64) -> impl Iterator<Item = RecentNetwork> {
        let entries = self.entries.iter().take(self.write_count.count().min(RING_CAPACITY as u64) as usize);
        let recent = entries.map(move |recent| {
            let packed = recent.load(Ordering::Relaxed);
            let network = match packed & IPV6_FLAG {
                0 => Ipv4Addr::from((packed >> 32) as u32).into(),
                _ => Ipv6Addr::from(u128::from(packed >> 16) << (128 - PREFIX_LEN_V6)).into(),
            };
            // The minutes wrap around after three weeks.
            RecentNetwork {
                network,
                minutes_ago: ((unix_secs / 60).wrapping_sub(packed) & MINUTE_MASK) as u16,
            }
        });
        recent.filter(move |network| network.minutes_ago < minutes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn format_networks(recent: &RecentClients, minutes: u16, unix_secs: u64) -> Vec<String> {
        recent
            .networks_within(minutes, unix_secs)
            .map(|entry| format!("{} {}", entry.network, entry.minutes_ago))
            .collect()
    }

    #[test]
    fn stores_networks_instead_of_addresses() {
        let recent = RecentClients::default();
        let now = 1_800_000_000;
        for client in ["175.139.142.77", "2001:db8:1:2::3", "::ffff:192.0.2.9", "0.0.0.1"] {
            recent.record_client(client.parse().unwrap(), now);
        }
        let expected = ["175.139.142.0 2", "2001:db8:1:: 2", "192.0.2.0 2", "0.0.0.0 2"];
        assert_eq!(format_networks(&recent, 15, now + 120), expected);
        assert_eq!(format_networks(&recent, 2, now + 120), [""; 0]);
    }

    #[test]
    fn newest_entries_replace_the_oldest() {
        let recent = RecentClients::default();
        let now = 60 * MINUTE_MASK;
        for number in 0..RING_CAPACITY as u32 + 1 {
            recent.record_client(Ipv4Addr::from(number << 8).into(), now + 60);
        }
        let networks = format_networks(&recent, 1, now + 60);
        assert_eq!((networks.len(), &*networks[0], &*networks[1]), (RING_CAPACITY, "0.4.0.0 0", "0.0.1.0 0"));
    }
}
