//! Collects RTT samples from logs in bounded memory.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::sampled_set::{SampledItem, SampledSet};
use crate::steering::client::unwrap_embedded_ipv4;
use crate::steering::slots::splitmix64;
use crate::topology::cluster::{CLUSTERS_MAX, ClusterId};

/// The number of bits for the cluster in a [`RouteKey`].
const CLUSTER_BITS: u32 = CLUSTERS_MAX.next_power_of_two().ilog2();
/// The bit of a [`SampleNetwork`] that marks IPv6.
const IPV6_FLAG: u64 = 1 << 48;
/// How many `--recent` windows of samples are retained. A route that few clients measure is evaluated with
/// samples up to that old.
pub(super) const LOOKBACK_WINDOWS: u32 = 4;

/// Limits on the retained samples. When one is exceeded, half of the samples are dropped.
#[derive(Clone, Copy, Debug)]
struct SampleLimits {
    networks: usize,
    /// Pairs of network and cluster, 12 bytes each.
    pairs: usize,
    /// Timestamped samples per `--recent` window, and overall; 16 bytes each.
    timed_samples: usize,
}

/// Keeps `steerdns learn` within 100 MB.
const DEFAULT_LIMITS: SampleLimits =
    SampleLimits { networks: 1 << 20, pairs: 3_200_000, timed_samples: 100_000 };

/// A client network: a /24 or /48. The rest of the address is discarded on input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SampleNetwork(u64);

impl SampleNetwork {
    /// Returns the /24 or /48 of `address`. An IPv6 address that embeds an IPv4 address counts as IPv4.
    fn from_address(address: IpAddr) -> SampleNetwork {
        match unwrap_embedded_ipv4(address) {
            IpAddr::V4(v4) => SampleNetwork(u64::from(u32::from(v4) >> 8)),
            IpAddr::V6(v6) => SampleNetwork(IPV6_FLAG | (u128::from(v6) >> 80) as u64),
        }
    }

    pub(super) fn first_address(self) -> IpAddr {
        match self.0 & IPV6_FLAG {
            0 => Ipv4Addr::from((self.0 as u32) << 8).into(),
            _ => Ipv6Addr::from(u128::from(self.0 & (IPV6_FLAG - 1)) << 80).into(),
        }
    }
}

/// A network and a cluster, packed into 8 bytes that do not need 8-byte alignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RouteKey {
    high: u32,
    low: u32,
}

impl RouteKey {
    fn new(network: SampleNetwork, cluster: ClusterId) -> RouteKey {
        let key = network.0 << CLUSTER_BITS | u64::from(cluster.0);
        RouteKey { high: (key >> 32) as u32, low: key as u32 }
    }

    /// The cluster ID is in the low `CLUSTER_BITS` bits, and the network above them.
    fn to_u64(self) -> u64 {
        u64::from(self.high) << 32 | u64::from(self.low)
    }

    pub(super) fn network(self) -> SampleNetwork {
        SampleNetwork(self.to_u64() >> CLUSTER_BITS)
    }

    pub(super) fn cluster(self) -> ClusterId {
        ClusterId((self.to_u64() & ((1 << CLUSTER_BITS) - 1)) as u16)
    }
}

/// The minimum RTT from a network to a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MinRtt {
    pub(super) route: RouteKey,
    pub(super) rtt_micros: u32,
}

impl SampledItem for MinRtt {
    fn supersedes(&self, slower: &MinRtt) -> bool {
        self.route == slower.route
    }

    /// Downsampling keeps or drops all of a network's RTTs together.
    fn sampling_key(&self) -> u64 {
        self.route.network().0
    }
}

/// An RTT sample with a timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TimedSample {
    pub(super) route: RouteKey,
    pub(super) rtt_micros: u32,
    /// Unix time, in seconds.
    pub(super) timestamp: u32,
}

impl SampledItem for TimedSample {
    /// Only exact duplicates are redundant.
    fn supersedes(&self, other: &TimedSample) -> bool {
        self == other
    }

    /// Downsampling keeps or drops each sample independently.
    fn sampling_key(&self) -> u64 {
        splitmix64(self.route.to_u64()) ^ (u64::from(self.rtt_micros) << 32 | u64::from(self.timestamp))
    }
}

/// Collects RTT samples. The result does not depend on their order or on duplicates.
#[derive(Debug)]
pub struct SampleCollector {
    min_rtts: SampledSet<MinRtt>,
    /// Timestamped samples of any age.
    all_time: SampledSet<TimedSample>,
    /// Samples of the newest windows, keyed by Unix time divided by `window_secs`. Each window is downsampled
    /// separately, so a dropped window has no effect on the others.
    windows: BTreeMap<u32, SampledSet<TimedSample>>,
    window_secs: u32,
    newest_timestamp: u32,
    limits: SampleLimits,
}

/// The retained samples. Each list is sorted by [`RouteKey`].
#[derive(Debug, PartialEq)]
pub(super) struct CollectedSamples {
    pub(super) min_rtts: Vec<MinRtt>,
    /// One in this many networks is in `min_rtts`.
    pub(super) sampling_interval: u64,
    /// A random subset of the samples before `window_start`.
    pub(super) past: Vec<TimedSample>,
    /// The samples of the last [`LOOKBACK_WINDOWS`] windows, one window after another.
    pub(super) recent: Vec<TimedSample>,
    /// The start of the current window, in Unix seconds.
    pub(super) window_start: u32,
}

impl SampleCollector {
    /// Samples from the last `window_secs` seconds up to the newest one count as recent, and are used to
    /// detect slow routes; 0 disables that.
    pub fn new(window_secs: u32) -> SampleCollector {
        SampleCollector::with_limits(window_secs, DEFAULT_LIMITS)
    }

    fn with_limits(window_secs: u32, limits: SampleLimits) -> SampleCollector {
        let min_rtts = SampledSet::new(limits.pairs, limits.networks);
        let all_time = SampledSet::new(limits.timed_samples, limits.timed_samples);
        SampleCollector {
            min_rtts,
            all_time,
            windows: BTreeMap::new(),
            window_secs,
            newest_timestamp: 0,
            limits,
        }
    }

    /// `timestamp` is the time of measurement in Unix seconds, if known.
    pub fn add_sample(
        &mut self,
        address: IpAddr,
        cluster: ClusterId,
        rtt_micros: u32,
        timestamp: Option<u32>,
    ) {
        let route = RouteKey::new(SampleNetwork::from_address(address), cluster);
        self.min_rtts.insert(MinRtt { route, rtt_micros });
        let Some(timestamp) = timestamp else { return };
        self.newest_timestamp = self.newest_timestamp.max(timestamp);
        let Some(window) = timestamp.checked_div(self.window_secs) else { return };
        let sample = TimedSample { route, rtt_micros, timestamp };
        let limit = self.limits.timed_samples;
        self.all_time.insert(sample);
        let oldest = (self.newest_timestamp / self.window_secs).saturating_sub(LOOKBACK_WINDOWS);
        if window >= oldest {
            self.windows.entry(window).or_insert_with(|| SampledSet::new(limit, limit)).insert(sample);
            self.windows.retain(|window, _| *window >= oldest);
        }
    }

    /// Returns the Unix time of the newest sample, or `None` if no sample has a timestamp.
    pub fn newest_timestamp(&self) -> Option<u32> {
        Some(self.newest_timestamp).filter(|newest| *newest > 0)
    }

    pub(super) fn finish(self) -> CollectedSamples {
        let (min_rtts, sampling_interval) = self.min_rtts.finish();
        let start_before = |windows: u32| {
            self.newest_timestamp.saturating_add(1).saturating_sub(self.window_secs.saturating_mul(windows))
        };
        let window_start = start_before(1);
        let lookback_start = start_before(LOOKBACK_WINDOWS);
        let (mut past, _) = self.all_time.finish();
        past.retain(|sample| sample.timestamp < window_start);
        let recent = self.windows.into_values().flat_map(|window| window.finish().0);
        CollectedSamples {
            min_rtts,
            sampling_interval,
            past,
            recent: recent.filter(|sample| sample.timestamp >= lookback_start).collect(),
            window_start,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn collect_samples(samples: &[(IpAddr, u16, u32, u32)], limits: SampleLimits) -> CollectedSamples {
        let mut collector = SampleCollector::with_limits(10, limits);
        for &(address, cluster, rtt_micros, timestamp) in samples {
            collector.add_sample(address, ClusterId(cluster), rtt_micros, Some(timestamp));
        }
        collector.finish()
    }

    #[test]
    fn network_retains_minimum_rtt_and_recent_samples() {
        let v6 = "2001:db8:1:2::3".parse().unwrap();
        let mapped = "::ffff:192.0.2.9".parse().unwrap();
        let samples = [([192, 0, 2, 1].into(), 3, 9000, 10), (mapped, 3, 70_000, 200), (v6, 1023, 8000, 161)];
        let collected = collect_samples(&samples, DEFAULT_LIMITS);
        let min_rtts = collected
            .min_rtts
            .iter()
            .map(|min| (min.route.network().first_address(), min.route.cluster().0, min.rtt_micros));
        assert_eq!(
            min_rtts.collect::<Vec<_>>(),
            [([192, 0, 2, 0].into(), 3, 9000), ("2001:db8:1::".parse().unwrap(), 1023, 8000)]
        );
        let timestamps =
            |list: &[TimedSample]| list.iter().map(|sample| sample.timestamp).collect::<Vec<_>>();
        assert_eq!(
            (timestamps(&collected.past), timestamps(&collected.recent), collected.window_start),
            (vec![10, 161], vec![161, 200], 191)
        );
    }

    proptest! {
        // Neither order nor repetition matters, even where there are too many samples to keep all.
        #[test]
        fn result_is_independent_of_order_and_duplicates(
            samples in prop::collection::vec((any::<u8>(), 0..3u16, 1..50u32, 1..100u32), 1..200),
            (networks, pairs, timed_samples) in (5..100usize, 5..100usize, 2..20usize),
        ) {
            let limits = SampleLimits { networks, pairs, timed_samples };
            let mut samples: Vec<_> =
                samples.into_iter().map(|(network, cluster, rtt_micros, timestamp)| (IpAddr::from([10, 0, network, 1]), cluster, rtt_micros, timestamp)).collect();
            let once = collect_samples(&samples, limits);
            samples.extend(samples.clone());
            samples.sort_by_key(|sample| sample.3);
            prop_assert_eq!(&once, &collect_samples(&samples, limits));
            prop_assert!(once.min_rtts.len() <= pairs && once.recent.len() <= 5 * timed_samples);
            prop_assert!(once.min_rtts.chunk_by(|a, b| a.sampling_key() == b.sampling_key()).count() <= networks);
        }
    }
}
