//! The votes of networks: how much longer their routes to clusters take than distances suggest.

use std::collections::BTreeMap;

use super::Account;
use super::ground::{Group, Home};
use super::medians::median;
use super::samples::{Fastest, Network, Settled, Timed};
use crate::places::cluster::{ClusterId, Inventory};
use crate::places::geo::location_table::LocationTable;
use crate::places::geo::vector::UnitVector;
use crate::steering::ranker::{estimate_ms, light_ms};

/// So many networks must have measured a route, or all of a carrier that has fewer: then one liar does not make the median.
pub(super) const SURE: usize = 3;

/// A network's vote on a cluster. It is as large as a [`Fastest`], whose memory it takes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Vote {
    /// The network, as an index into [`Votes::homes`].
    pub(super) voter: u32,
    pub(super) cluster: ClusterId,
    /// The network's fastest time less the estimate.
    pub(super) ms: f32,
}

/// All votes.
#[derive(Debug)]
pub(super) struct Votes {
    pub(super) all: Vec<Vote>,
    /// The home of each network that votes.
    pub(super) homes: Vec<Home>,
    /// The median vote on the nearest cluster, in ms: the last mile.
    pub(super) usual: f32,
    /// How many networks of each carrier vote.
    sizes: BTreeMap<Group, usize>,
}

/// How much longer a sample took than its network's fastest one to that cluster.
#[derive(Clone, Copy, Debug)]
pub(super) struct Excess {
    /// The network, as an index into [`Votes::homes`].
    pub(super) voter: u32,
    pub(super) cluster: ClusterId,
    pub(super) ms: f32,
    /// In seconds since 1970.
    pub(super) at: u32,
}

/// The excesses of the samples of [`Settled`] whose networks vote.
#[derive(Debug)]
pub(super) struct Excesses {
    pub(super) past: Vec<Excess>,
    pub(super) late: Vec<Excess>,
    pub(super) recent_from: u32,
}

/// The distances from networks to clusters.
struct Distances<'p> {
    places: &'p LocationTable,
    /// The place of each cluster.
    sites: Vec<Option<UnitVector>>,
}

impl Distances<'_> {
    fn locate(&self, network: Network) -> Option<(Home, UnitVector)> {
        Home::of(self.places.lookup(network.address()))
            .map(|(home, point)| (home, UnitVector::from_point(point)))
    }

    fn km(&self, from: UnitVector, to: ClusterId) -> Option<f64> {
        Some(from.distance_meters(self.sites[usize::from(to.0)]?) / 1000.0)
    }

    fn is_faster_than_light(&self, from: UnitVector, time: &Fastest) -> bool {
        self.km(from, time.pair.cluster()).is_some_and(|km| ms(time.micros) < light_ms(km))
    }

    /// The clusters most of whose times are shorter than light takes from where their clients are.
    fn proxied(&self, fastest: &[Fastest]) -> Vec<ClusterId> {
        let mut majorities = vec![0_i64; self.sites.len()];
        for times in by_network(fastest) {
            let Some((_, from)) = self.locate(times[0].pair.network()) else { continue };
            for time in times {
                let vote = if self.is_faster_than_light(from, time) { 1 } else { -1 };
                majorities[usize::from(time.pair.cluster().0)] += vote;
            }
        }
        (0..).map(ClusterId).zip(majorities).filter(|of| of.1 > 0).map(|of| of.0).collect()
    }
}

impl Votes {
    pub(super) fn new(
        samples: Settled,
        places: &LocationTable,
        inventory: &Inventory,
        account: &mut Account,
    ) -> (Votes, Excesses) {
        let Settled { mut fastest, past, late, recent_from, .. } = samples;
        let sites =
            inventory.clusters.iter().map(|cluster| cluster.location.map(UnitVector::from_point)).collect();
        let mut distances = Distances { places, sites };
        account.proxied = distances.proxied(&fastest);
        account.proxied.iter().for_each(|id| distances.sites[usize::from(id.0)] = None);
        fastest.retain(|time| distances.sites[usize::from(time.pair.cluster().0)].is_some());

        let (mut networks, mut homes, mut of_nearest) = (Vec::new(), Vec::new(), Vec::new());
        for times in by_network(&fastest) {
            let network = times[0].pair.network();
            let Some((home, from)) = distances.locate(network) else {
                account.unplaced += 1;
                continue;
            };
            // The other times of a liar, or of a network that is elsewhere, are as wrong.
            if times.iter().any(|time| distances.is_faster_than_light(from, time)) {
                account.elsewhere += 1;
                continue;
            }
            networks.push(network);
            homes.push(home);
            let ids = (0..).map(ClusterId).take(distances.sites.len());
            let nearest =
                ids.filter_map(|id| Some((id, distances.km(from, id)?))).min_by(|a, b| a.1.total_cmp(&b.1));
            of_nearest.extend(nearest.and_then(|(id, km)| {
                times.iter().find(|time| time.pair.cluster() == id).map(|time| vote(time, km))
            }));
        }
        account.networks = networks.len();
        let usual = median(of_nearest.into_iter());

        let voter = |network: Network| networks.binary_search(&network).ok().map(|voter| voter as u32);
        let excess = |Timed { pair, micros, at }| {
            let least = fastest[fastest.binary_search_by_key(&pair, |time| time.pair).ok()?].micros;
            Some(Excess {
                voter: voter(pair.network())?,
                cluster: pair.cluster(),
                ms: ms(micros - least) as f32,
                at,
            })
        };
        let [past, late] = [past, late].map(|timed| timed.into_iter().filter_map(excess).collect());
        let all = fastest.into_iter().filter_map(|time| {
            let (network, cluster) = (time.pair.network(), time.pair.cluster());
            let km = distances.km(distances.locate(network)?.1, cluster)?;
            Some(Vote { voter: voter(network)?, cluster, ms: vote(&time, km) })
        });
        let mut sizes = BTreeMap::new();
        homes.iter().for_each(|home| *sizes.entry(home.carrier()).or_default() += 1);
        (Votes { all: all.collect(), homes, usual, sizes }, Excesses { past, late, recent_from })
    }

    pub(super) fn home(&self, voter: u32) -> Home {
        self.homes[voter as usize]
    }

    /// How many networks of a group must have measured a route.
    pub(super) fn quorum(&self, group: Group) -> usize {
        self.sizes.get(&group).map_or(SURE, |size| SURE.min(*size))
    }
}

fn by_network(fastest: &[Fastest]) -> impl Iterator<Item = &[Fastest]> {
    fastest.chunk_by(|a, b| a.pair.network() == b.pair.network())
}

fn vote(time: &Fastest, km: f64) -> f32 {
    (ms(time.micros) - estimate_ms(km)) as f32
}

fn ms(micros: u32) -> f64 {
    f64::from(micros) / 1000.0
}
