//! The samples of logs, in bounded memory.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::thinned::{Item, Thinned, mixed};
use crate::places::cluster::{CLUSTERS_MAX, ClusterId};
use crate::steering::client::plain;

/// The bits of a cluster in a [`Pair`].
const CLUSTER_BITS: u32 = CLUSTERS_MAX.next_power_of_two().ilog2();
/// The bit of a [`Network`] that marks IPv6.
const V6: u64 = 1 << 48;
/// For how many times `--recent` samples are kept. A route that few viewers measure is judged by samples that old.
pub(super) const LOOK_BACK: u32 = 4;

/// How much is kept; beyond it, half goes.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    networks: usize,
    /// Pairs of network and cluster, 12 octets each.
    pairs: usize,
    /// Samples of each span of `--recent`, and of all times, 16 octets each.
    timed: usize,
}

/// Keeps `learn` within 100 MB.
const BOUNDS: Bounds = Bounds { networks: 1 << 20, pairs: 3_200_000, timed: 100_000 };

/// A network that votes: a /24 or /48. The rest of an address is cut as it is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Network(u64);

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
}

/// A network and a cluster in 8 octets, which need no alignment to 8.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pair {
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

    pub(super) fn network(self) -> Network {
        Network(self.key() >> CLUSTER_BITS)
    }

    pub(super) fn cluster(self) -> ClusterId {
        ClusterId((self.key() & ((1 << CLUSTER_BITS) - 1)) as u16)
    }
}

/// The fastest time of a network to a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fastest {
    pub(super) pair: Pair,
    pub(super) micros: u32,
}

impl Item for Fastest {
    fn covers(&self, slower: &Fastest) -> bool {
        self.pair == slower.pair
    }

    fn lot(&self) -> u64 {
        self.pair.network().0
    }
}

/// A sample that says when it was measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Timed {
    pub(super) pair: Pair,
    pub(super) micros: u32,
    /// In seconds since 1970.
    pub(super) at: u32,
}

impl Item for Timed {
    fn covers(&self, other: &Timed) -> bool {
        self == other
    }

    fn lot(&self) -> u64 {
        mixed(self.pair.key()) ^ (u64::from(self.micros) << 32 | u64::from(self.at))
    }
}

/// Collects samples. Neither their order nor repeated ones matter.
#[derive(Debug)]
pub struct Samples {
    fastest: Thinned<Fastest>,
    /// Samples of all times.
    always: Thinned<Timed>,
    /// Samples of the newest spans of `recent_s` since 1970. Each span is thinned by itself, so that one which is forgotten leaves no trace.
    spans: BTreeMap<u32, Thinned<Timed>>,
    recent_s: u32,
    newest: u32,
    bounds: Bounds,
}

/// All samples that matter, each list in ascending order of [`Pair`]s.
#[derive(Debug, PartialEq)]
pub(super) struct Settled {
    pub(super) fastest: Vec<Fastest>,
    /// Of how many networks one is in `fastest`.
    pub(super) one_of: u64,
    /// A random choice of the samples before `recent_from`.
    pub(super) past: Vec<Timed>,
    /// The samples of the last [`LOOK_BACK`] spans, span after span.
    pub(super) late: Vec<Timed>,
    /// The first second of the present.
    pub(super) recent_from: u32,
}

impl Samples {
    /// No samples. The last `recent_s` seconds up to the newest sample are the present; 0: the present does not matter.
    pub fn new(recent_s: u32) -> Samples {
        Samples::within(recent_s, BOUNDS)
    }

    fn within(recent_s: u32, bounds: Bounds) -> Samples {
        let fastest = Thinned::new(bounds.pairs, bounds.networks);
        let always = Thinned::new(bounds.timed, bounds.timed);
        Samples { fastest, always, spans: BTreeMap::new(), recent_s, newest: 0, bounds }
    }

    /// Adds a sample: the round-trip time in microseconds, and when it was measured, in seconds since 1970, if that is known.
    pub fn add(&mut self, address: IpAddr, cluster: ClusterId, micros: u32, at: Option<u32>) {
        let pair = Pair::new(Network::of(address), cluster);
        self.fastest.add(Fastest { pair, micros });
        let Some(at) = at else { return };
        self.newest = self.newest.max(at);
        let Some(span) = at.checked_div(self.recent_s) else { return };
        let (timed, kept) = (Timed { pair, micros, at }, self.bounds.timed);
        self.always.add(timed);
        let oldest = (self.newest / self.recent_s).saturating_sub(LOOK_BACK);
        if span >= oldest {
            self.spans.entry(span).or_insert_with(|| Thinned::new(kept, kept)).add(timed);
            self.spans.retain(|span, _| *span >= oldest);
        }
    }

    /// When the newest sample was measured, in seconds since 1970; `None`: no sample says.
    pub fn newest(&self) -> Option<u32> {
        Some(self.newest).filter(|newest| *newest > 0)
    }

    pub(super) fn settled(self) -> Settled {
        let (fastest, one_of) = self.fastest.settled();
        let from =
            |spans: u32| self.newest.saturating_add(1).saturating_sub(self.recent_s.saturating_mul(spans));
        let (recent_from, late_from) = (from(1), from(LOOK_BACK));
        let (mut past, _) = self.always.settled();
        past.retain(|timed| timed.at < recent_from);
        let late = self.spans.into_values().flat_map(|span| span.settled().0);
        Settled {
            fastest,
            one_of,
            past,
            late: late.filter(|timed| timed.at >= late_from).collect(),
            recent_from,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn settled(samples: &[(IpAddr, u16, u32, u32)], bounds: Bounds) -> Settled {
        let mut all = Samples::within(10, bounds);
        for &(address, cluster, micros, at) in samples {
            all.add(address, ClusterId(cluster), micros, Some(at));
        }
        all.settled()
    }

    #[test]
    fn a_network_keeps_its_fastest_time_and_its_late_samples() {
        let v6 = "2001:db8:1:2::3".parse().unwrap();
        let mapped = "::ffff:192.0.2.9".parse().unwrap();
        let samples = [([192, 0, 2, 1].into(), 3, 9000, 10), (mapped, 3, 70_000, 200), (v6, 1023, 8000, 161)];
        let all = settled(&samples, BOUNDS);
        let fastest =
            all.fastest.iter().map(|of| (of.pair.network().address(), of.pair.cluster().0, of.micros));
        assert_eq!(
            fastest.collect::<Vec<_>>(),
            [([192, 0, 2, 0].into(), 3, 9000), ("2001:db8:1::".parse().unwrap(), 1023, 8000)]
        );
        let times = |of: &[Timed]| of.iter().map(|timed| timed.at).collect::<Vec<_>>();
        assert_eq!(
            (times(&all.past), times(&all.late), all.recent_from),
            (vec![10, 161], vec![161, 200], 191)
        );
    }

    proptest! {
        // Neither order nor repetition matters, even where there are too many samples to keep all.
        #[test]
        fn order_and_repetition_change_nothing(
            samples in prop::collection::vec((any::<u8>(), 0..3u16, 1..50u32, 1..100u32), 1..200),
            (networks, pairs, timed) in (5..100usize, 5..100usize, 2..20usize),
        ) {
            let bounds = Bounds { networks, pairs, timed };
            let mut samples: Vec<_> =
                samples.into_iter().map(|(network, cluster, micros, at)| (IpAddr::from([10, 0, network, 1]), cluster, micros, at)).collect();
            let once = settled(&samples, bounds);
            samples.extend(samples.clone());
            samples.sort_by_key(|sample| sample.3);
            prop_assert_eq!(&once, &settled(&samples, bounds));
            prop_assert!(once.fastest.len() <= pairs && once.late.len() <= 5 * timed);
            prop_assert!(once.fastest.chunk_by(|a, b| a.lot() == b.lot()).count() <= networks);
        }
    }
}
