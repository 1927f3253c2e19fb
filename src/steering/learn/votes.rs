//! The votes of networks: how much longer their ways to clusters take than distances suggest.

use std::collections::BTreeMap;

use super::Account;
use super::ground::{Cell, located};
use super::medians::{Weighted, median};
use super::samples::Samples;
use crate::places::cluster::{ClusterId, Inventory};
use crate::places::geo::place::Country;
use crate::places::geo::places::Places;
use crate::places::geo::vector::Vector;
use crate::steering::ranker::{estimate_ms, light_ms};

/// A network's vote on a cluster.
#[derive(Clone, Copy, Debug)]
pub(super) struct Vote {
    pub(super) cluster: ClusterId,
    /// The network's fastest time less the estimate, in ms.
    pub(super) ms: f32,
    /// How much longer than that the way takes of late, in ms, beyond what most carriers see at the cluster; NaN: nobody knows.
    pub(super) rise: f32,
}

/// A network that votes.
#[derive(Debug)]
pub(super) struct Voter {
    pub(super) cell: Cell,
    /// The autonomous system, if a source has it.
    pub(super) carrier: Option<u32>,
    /// 1 divided by the number of its carrier's voters in the country, so that carriers count alike there.
    pub(super) weight: f64,
    votes: std::ops::Range<u32>,
}

/// All votes.
#[derive(Debug, Default)]
pub(super) struct Votes {
    pub(super) countries: BTreeMap<Country, Vec<Voter>>,
    votes: Vec<Vote>,
    /// The median vote on the nearest cluster, in ms: the last mile.
    pub(super) usual: f64,
}

impl Votes {
    pub(super) fn new(
        samples: &Samples,
        places: &Places,
        inventory: &Inventory,
        account: &mut Account,
    ) -> Votes {
        let sites: Vec<Option<Vector>> =
            inventory.clusters.iter().map(|cluster| cluster.place.map(Vector::of)).collect();
        let km = |from: Vector, to: ClusterId| Some(from.metres(sites[usize::from(to.0)]?) / 1000.0);
        let is_proxied = proxied(samples, places, &km, sites.len());
        account.proxied = (0..).map(ClusterId).zip(&is_proxied).filter(|of| *of.1).map(|of| of.0).collect();
        let mut all = Votes::default();
        let mut of_nearest: Vec<Weighted> = Vec::new();
        for (network, times) in samples.networks() {
            let place = places.at(network.address());
            let Some((country, point)) = located(place) else {
                account.unplaced += 1;
                continue;
            };
            let from = Vector::of(point);
            let first = all.votes.len();
            let mut is_elsewhere = false;
            for (cluster, ms) in times.filter(|(cluster, _)| !is_proxied[usize::from(cluster.0)]) {
                let Some(km) = km(from, cluster) else { continue };
                is_elsewhere |= ms < light_ms(km);
                let rise = samples.of_late(network, cluster).map_or(f64::NAN, |late| late - ms);
                all.votes.push(Vote { cluster, ms: (ms - estimate_ms(km)) as f32, rise: rise as f32 });
            }
            if is_elsewhere || all.votes.len() == first {
                all.votes.truncate(first);
                account.elsewhere += usize::from(is_elsewhere);
                continue;
            }
            let ids = (0..).map(ClusterId).take(sites.len());
            let nearest = ids.filter_map(|id| Some((id, km(from, id)?))).min_by(|a, b| a.1.total_cmp(&b.1));
            let votes = &all.votes[first..];
            let own = votes.iter().find(|vote| nearest.is_some_and(|(id, _)| id == vote.cluster));
            of_nearest.extend(own.map(|vote| (vote.ms.into(), 1.0)));
            let range =
                u32::try_from(first).unwrap_or(u32::MAX)..u32::try_from(all.votes.len()).unwrap_or(u32::MAX);
            let voter = Voter { cell: Cell::of(point), carrier: place.asn, weight: 1.0, votes: range };
            all.countries.entry(country).or_default().push(voter);
            account.networks += 1;
        }
        account.countries = all.countries.len();
        all.usual = median(&mut of_nearest).unwrap_or(0.0);
        all.countries.values_mut().for_each(|voters| weigh(voters));
        all.take_load_from_rises(sites.len());
        all
    }

    /// The votes of a network.
    pub(super) fn of(&self, voter: &Voter) -> &[Vote] {
        &self.votes[voter.votes.start as usize..voter.votes.end as usize]
    }

    /// Takes from each rise what most carriers see at the cluster: that is load, and no route.
    fn take_load_from_rises(&mut self, clusters: usize) {
        let mut rises: Vec<Vec<Weighted>> = vec![Vec::new(); clusters];
        for voter in self.countries.values().flatten() {
            for vote in self.of(voter).iter().filter(|vote| !vote.rise.is_nan()) {
                rises[usize::from(vote.cluster.0)].push((vote.rise.into(), voter.weight));
            }
        }
        let common: Vec<f64> = rises.iter_mut().map(|rises| median(rises).unwrap_or(0.0)).collect();
        self.votes.iter_mut().for_each(|vote| vote.rise -= common[usize::from(vote.cluster.0)] as f32);
    }
}

/// Whether most times of a cluster are shorter than light takes from where its clients are, by cluster.
fn proxied(
    samples: &Samples,
    places: &Places,
    km: &impl Fn(Vector, ClusterId) -> Option<f64>,
    clusters: usize,
) -> Vec<bool> {
    let mut counts = vec![(0_usize, 0_usize); clusters];
    for (network, times) in samples.networks() {
        let Some((_, point)) = located(places.at(network.address())) else { continue };
        let from = Vector::of(point);
        for (cluster, ms) in times {
            let Some(km) = km(from, cluster) else { continue };
            let (all, too_fast) = &mut counts[usize::from(cluster.0)];
            *all += 1;
            *too_fast += usize::from(ms < light_ms(km));
        }
    }
    counts.into_iter().map(|(all, too_fast)| 2 * too_fast > all).collect()
}

/// Divides one vote of each carrier among its networks. One whose carrier nobody knows has a vote of its own.
fn weigh(voters: &mut [Voter]) {
    let mut counts: BTreeMap<u32, u32> = BTreeMap::new();
    voters
        .iter()
        .filter_map(|voter| voter.carrier)
        .for_each(|carrier| *counts.entry(carrier).or_default() += 1);
    for voter in voters {
        voter.weight = voter.carrier.map_or(1.0, |carrier| 1.0 / f64::from(counts[&carrier]));
    }
}
