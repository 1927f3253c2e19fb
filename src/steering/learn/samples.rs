//! The samples of a log, in bounded memory.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::places::cluster::{CLUSTERS_MAX, ClusterId};
use crate::steering::client::plain;

/// The bits of a cluster in a [`Pair`].
const CLUSTER_BITS: u32 = CLUSTERS_MAX.ilog2();
/// The bits of a network: one for the family, and the /48 or /24.
const V6: u64 = 1 << 48;
/// How many pairs of network and cluster are kept: a million networks with four clusters each. Beyond, half of the networks go.
const PAIRS_MAX: usize = 4_000_000;
/// How many samples of late are kept.
const LATE_MAX: usize = 1_000_000;
/// How many new samples wait until they are sorted in.
const FRESH: usize = 1_000_000;

/// A network that votes: a /24 or /48. The rest of an address is cut as it is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Network(u64);

impl Network {
    fn of(address: IpAddr) -> Network {
        match plain(address) {
            IpAddr::V4(v4) => Network(u64::from(u32::from(v4) >> 8)),
            IpAddr::V6(v6) => Network(V6 | (u128::from(v6) >> 80) as u64),
        }
    }

    /// The first address.
    pub(super) fn address(self) -> IpAddr {
        match self.0 & V6 {
            0 => Ipv4Addr::from((self.0 as u32) << 8).into(),
            _ => Ipv6Addr::from(u128::from(self.0 & (V6 - 1)) << 80).into(),
        }
    }

    /// Whether the network remains after the networks were halved so many times, by a hash.
    fn is_kept(self, halvings: u32) -> bool {
        // The output function of SplitMix64.
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)).trailing_zeros() >= halvings
    }
}

/// A network and a cluster in 8 octets, which need no alignment to 8.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Pair {
    high: u32,
    low: u32,
}

impl Pair {
    fn new(network: Network, cluster: ClusterId) -> Pair {
        let key = network.0 << CLUSTER_BITS | u64::from(cluster.0);
        Pair { high: (key >> 32) as u32, low: key as u32 }
    }

    fn key(self) -> u64 {
        u64::from(self.high) << 32 | u64::from(self.low)
    }

    fn network(self) -> Network {
        Network(self.key() >> CLUSTER_BITS)
    }

    fn cluster(self) -> ClusterId {
        ClusterId((self.key() & ((1 << CLUSTER_BITS) - 1)) as u16)
    }
}

/// The fastest time of a network to a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Fastest {
    pair: Pair,
    micros: u32,
}

/// A sample of late.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Late {
    pair: Pair,
    micros: u32,
    /// In seconds since 1970.
    at: u32,
}

/// The fastest time of each network to each cluster, and all times of late. Neither the order of samples nor repeated ones matter.
#[derive(Debug)]
pub struct Samples {
    fastest: Vec<Fastest>,
    late: Vec<Late>,
    /// How many entries of `fastest` and `late` are sorted, each pair or sample once.
    sorted: [usize; 2],
    /// How often half of the networks were left out, of all and of those of late.
    halvings: [u32; 2],
    /// How many seconds before the newest sample others are of late; 0: none are.
    recent_s: u32,
    newest: u32,
    pairs_max: usize,
}

impl Samples {
    /// No samples. Those of the last `recent_s` seconds before the newest one are of late.
    pub fn new(recent_s: u32) -> Samples {
        Samples {
            fastest: Vec::new(),
            late: Vec::new(),
            sorted: [0; 2],
            halvings: [0; 2],
            recent_s,
            newest: 0,
            pairs_max: PAIRS_MAX,
        }
    }

    /// Adds a sample: the round-trip time in microseconds, and when it was measured, in seconds since 1970, if that is known.
    pub fn add(&mut self, address: IpAddr, cluster: ClusterId, micros: u32, at: Option<u32>) {
        let network = Network::of(address);
        let pair = Pair::new(network, cluster);
        if network.is_kept(self.halvings[0]) {
            self.fastest.push(Fastest { pair, micros });
            if self.fastest.len() - self.sorted[0] >= FRESH {
                self.settle();
            }
        }
        let Some(at) = at else { return };
        self.newest = self.newest.max(at);
        if self.is_late(at) && network.is_kept(self.halvings[1]) {
            self.late.push(Late { pair, micros, at });
            if self.late.len() - self.sorted[1] >= FRESH {
                self.settle();
            }
        }
    }

    fn is_late(&self, at: u32) -> bool {
        at.saturating_add(self.recent_s) > self.newest
    }

    /// Sorts the samples, and leaves out those that do not matter. Call it after the last one.
    pub fn settle(&mut self) {
        self.fastest.sort_unstable();
        self.fastest.dedup_by_key(|fastest| fastest.pair);
        while self.fastest.len() > self.pairs_max {
            self.halvings[0] += 1;
            let halvings = self.halvings[0];
            self.fastest.retain(|fastest| fastest.pair.network().is_kept(halvings));
        }
        let (newest, recent_s) = (self.newest, self.recent_s);
        self.late.retain(|late| late.at.saturating_add(recent_s) > newest);
        self.late.sort_unstable();
        self.late.dedup();
        while self.late.len() > LATE_MAX {
            self.halvings[1] += 1;
            let halvings = self.halvings[1];
            self.late.retain(|late| late.pair.network().is_kept(halvings));
        }
        self.sorted = [self.fastest.len(), self.late.len()];
    }

    /// When the newest sample was measured, in seconds since 1970; `None`: no sample says.
    pub fn newest(&self) -> Option<u32> {
        Some(self.newest).filter(|newest| *newest > 0)
    }

    /// Of how many networks one is kept, since there are too many.
    pub fn one_of(&self) -> u64 {
        1 << self.halvings[0]
    }

    /// Each network with its fastest times, in ms.
    pub(super) fn networks(
        &self,
    ) -> impl Iterator<Item = (Network, impl Iterator<Item = (ClusterId, f64)> + Clone)> {
        let of_one = self.fastest.chunk_by(|a, b| a.pair.network() == b.pair.network());
        of_one.map(|all| {
            let times =
                all.iter().map(|fastest| (fastest.pair.cluster(), f64::from(fastest.micros) / 1000.0));
            (all[0].pair.network(), times)
        })
    }

    /// The median of a network's times to a cluster of late, in ms; `None`: there are none.
    pub(super) fn of_late(&self, network: Network, cluster: ClusterId) -> Option<f64> {
        let pair = Pair::new(network, cluster);
        let first = self.late.partition_point(|late| late.pair < pair);
        let count = self.late[first..].partition_point(|late| late.pair == pair);
        let middle = self.late[first..first + count].get(count.saturating_sub(1) / 2)?;
        Some(f64::from(middle.micros) / 1000.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn settled(samples: &[(IpAddr, u16, u32, u32)], pairs_max: usize) -> Samples {
        let mut all = Samples { pairs_max, ..Samples::new(100) };
        for &(address, cluster, micros, at) in samples {
            all.add(address, ClusterId(cluster), micros, Some(at));
        }
        all.settle();
        all
    }

    #[test]
    fn a_network_has_its_fastest_time_and_its_usual_one_of_late() {
        let v6 = "2001:db8:1:2::3".parse().unwrap();
        let mapped = "::ffff:192.0.2.9".parse().unwrap();
        let v4 = [192, 0, 2, 1].into();
        let samples = [
            (v4, 3, 9000, 10),
            (v4, 3, 50_000, 190),
            (mapped, 3, 70_000, 200),
            (v4, 3, 60_000, 195),
            (v6, 1023, 8000, 1),
        ];
        let all = settled(&samples, 10);
        let networks: Vec<_> =
            all.networks().map(|(network, times)| (network.address(), times.collect::<Vec<_>>())).collect();
        assert_eq!(
            networks,
            [
                ([192, 0, 2, 0].into(), vec![(ClusterId(3), 9.0)]),
                ("2001:db8:1::".parse().unwrap(), vec![(ClusterId(1023), 8.0)])
            ]
        );
        assert_eq!(all.of_late(Network::of(v4), ClusterId(3)), Some(60.0));
        assert_eq!(all.of_late(Network::of(v6), ClusterId(1023)), None);
        assert_eq!(all.newest(), Some(200));
    }

    proptest! {
        // Neither order nor repetition matters, even where there are too many networks to keep all.
        #[test]
        fn order_and_repetition_change_nothing(
            samples in prop::collection::vec((any::<[u8; 2]>(), 0..3u16, 1..50u32, 1..200u32), 1..200),
            pairs_max in 5..100usize,
        ) {
            let mut samples: Vec<_> =
                samples.into_iter().map(|([a, b], cluster, micros, at)| (IpAddr::from([10, a, b, 1]), cluster, micros, at)).collect();
            let once = settled(&samples, pairs_max);
            samples.extend(samples.clone());
            samples.sort_unstable();
            let twice = settled(&samples, pairs_max);
            prop_assert_eq!((&once.fastest, &once.late, once.one_of()), (&twice.fastest, &twice.late, twice.one_of()));
            prop_assert!(once.fastest.len() <= pairs_max);
        }
    }
}
