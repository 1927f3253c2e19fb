//! Remembers where recent steered queries came from.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::atomic::{AtomicU64, Ordering};

use super::worker::Worker;
use crate::base::metrics::Counter;
use crate::dns::wire::edns::ClientSubnet;
use crate::serving::plan::Plan;

/// How many networks each answering thread remembers: 8 KB.
const KNOWN: usize = 1024;
/// The bits of an address that are remembered: too few to identify a user.
const KEPT_BITS_V4: u32 = 24;
const KEPT_BITS_V6: u32 = 48;
/// The bit for the family, and those for the minute. They lie beyond [`KEPT_BITS_V6`].
const IS_V6: u64 = 1 << 15;
const MINUTES: u64 = IS_V6 - 1;

/// The client networks of recent steered queries; new ones replace the oldest. Samples one query of each batch of datagrams,
/// which is every query while load is low. The answering thread writes; any thread may read.
#[derive(Debug)]
pub struct Recent {
    seen: Box<[AtomicU64; KNOWN]>,
    next: Counter,
}

impl Default for Recent {
    fn default() -> Recent {
        Recent { seen: Box::new([const { AtomicU64::new(0) }; KNOWN]), next: Counter::default() }
    }
}

/// A network with a recent query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seen {
    /// The network's first address.
    pub network: IpAddr,
    /// How many minutes ago the network asked.
    pub minutes_ago: u16,
}

impl Recent {
    /// Records the client of a steered query: its client subnet, else its resolver.
    #[inline]
    pub fn asked(&self, plan: &Plan, worker: &Worker, resolver: IpAddr, unix_s: u64) {
        let subnet = worker.question.query.edns.as_ref().and_then(|edns| edns.subnet.as_ref());
        let subnet = subnet.filter(|_| !plan.distrusts_subnets_of(resolver));
        self.note(subnet.and_then(ClientSubnet::address).unwrap_or(resolver), unix_s);
    }

    fn note(&self, client: IpAddr, unix_s: u64) {
        let network = match client.to_canonical() {
            IpAddr::V4(v4) => u64::from(u32::from(v4) >> (32 - KEPT_BITS_V4)) << (64 - KEPT_BITS_V4),
            IpAddr::V6(v6) => (u128::from(v6) >> (128 - KEPT_BITS_V6) << 16) as u64 | IS_V6,
        };
        let at = self.next.count() as usize % KNOWN;
        self.seen[at].store(network | ((unix_s / 60) & MINUTES), Ordering::Relaxed);
        self.next.increment();
    }

    /// The networks seen in the last `minutes`.
    pub fn of_last(&self, minutes: u16, unix_s: u64) -> impl Iterator<Item = Seen> {
        let seen = self.seen.iter().take(self.next.count().min(KNOWN as u64) as usize);
        let seen = seen.map(move |seen| {
            let seen = seen.load(Ordering::Relaxed);
            let network = match seen & IS_V6 {
                0 => Ipv4Addr::from((seen >> 32) as u32).into(),
                _ => Ipv6Addr::from(u128::from(seen >> 16) << (128 - KEPT_BITS_V6)).into(),
            };
            // The minutes wrap around after three weeks.
            Seen { network, minutes_ago: ((unix_s / 60).wrapping_sub(seen) & MINUTES) as u16 }
        });
        seen.filter(move |seen| seen.minutes_ago < minutes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(recent: &Recent, minutes: u16, unix_s: u64) -> Vec<String> {
        recent.of_last(minutes, unix_s).map(|seen| format!("{} {}", seen.network, seen.minutes_ago)).collect()
    }

    #[test]
    fn networks_are_known_and_no_addresses() {
        let (recent, now) = (Recent::default(), 1_800_000_000);
        for client in ["175.139.142.77", "2001:db8:1:2::3", "::ffff:192.0.2.9", "0.0.0.1"] {
            recent.note(client.parse().unwrap(), now);
        }
        let known = ["175.139.142.0 2", "2001:db8:1:: 2", "192.0.2.0 2", "0.0.0.0 2"];
        assert_eq!(all(&recent, 15, now + 120), known);
        assert_eq!(all(&recent, 2, now + 120), [""; 0]);
    }

    #[test]
    fn the_newest_take_the_place_of_the_oldest() {
        let (recent, now) = (Recent::default(), 60 * MINUTES);
        for number in 0..KNOWN as u32 + 1 {
            recent.note(Ipv4Addr::from(number << 8).into(), now + 60);
        }
        let all = all(&recent, 1, now + 60);
        assert_eq!((all.len(), &*all[0], &*all[1]), (KNOWN, "0.4.0.0 0", "0.0.1.0 0"));
    }
}
