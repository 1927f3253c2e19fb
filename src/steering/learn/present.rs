//! The present routes: how much longer than usual they take now.
//!
//! A sample's excess over its network's fastest time has three causes that are no route, and are taken from it: the queues that its carrier
//! always has, the load of the cluster at that minute, and whatever slows a group's routes to all clusters alike.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::ground::{Correction, Corrections, Group, Home};
use super::medians::{Weighted, lower, of_networks, quantile};
use super::votes::{Excess, Excesses, Votes};
use crate::places::cluster::ClusterId;

/// A route has changed if it takes so many ms longer: queues at home take less.
const RISEN_MS: f32 = 20.0;
/// So many samples must have measured a route, since one in twenty meets a full buffer.
const SAMPLES_MIN: usize = 5;
/// The load of a cluster counts as constant for so many seconds.
const SLICE_S: u32 = 300;
/// A rise is load if no more than this part of the carriers is spared. It is above a half, since load comes and goes within a slice.
const SPARED_MAX: f64 = 2.0 / 3.0;
/// The votes for "no load", so that a carrier that is alone at a cluster does not make the majority.
const NO_LOAD: Weighted = (0.0, 2.0);

/// The rises of countries, cells and carriers. A cell has one of 0 where it is spared its country's.
pub(super) fn rises(excesses: Excesses, votes: &Votes) -> Corrections {
    let Excesses { mut past, mut late, recent_from } = excesses;
    take_queues(&mut late, &mut past, votes);
    take_load(&mut late, votes);
    let present = Present { votes, recent_from };
    let mut rises = Corrections::default();
    for (of, rise) in present.routes(&mut late, Home::country) {
        rises.0.extend((rise.ms >= RISEN_MS).then_some((of, rise)));
    }
    for ((cell, cluster), rise) in present.routes(&mut late, Home::cell) {
        if rise.ms >= RISEN_MS {
            rises.0.insert((cell, cluster), rise);
        } else if rises.0.contains_key(&(Group::Country(cell.country()), cluster)) {
            rises.0.insert((cell, cluster), Correction { ms: 0.0, ..rise });
        }
    }
    late.retain(|excess| votes.home(excess.voter).carrier.is_some());
    for excess in &mut late {
        excess.ms -= rises.general(votes.home(excess.voter), excess.cluster).unwrap_or_default().ms;
    }
    let of_carriers = present.routes(&mut late, Home::carrier);
    rises.0.extend(of_carriers.into_iter().filter(|(_, rise)| rise.ms.abs() >= RISEN_MS));
    rises
}

/// Takes from each excess the queues that its carrier usually has, such as those of a mobile network: the lower quartile of the past, since
/// evenings with a detour may be half of all samples.
fn take_queues(late: &mut [Excess], past: &mut [Excess], votes: &Votes) {
    let carrier = |excess: &Excess| votes.home(excess.voter).carrier();
    past.sort_unstable_by_key(carrier);
    let usual: BTreeMap<Group, f32> = past
        .chunk_by(|a, b| carrier(a) == carrier(b))
        .map(|of| (carrier(&of[0]), lower(of.iter().map(|excess| excess.ms), 0.25)))
        .collect();
    late.iter_mut().for_each(|excess| excess.ms -= usual.get(&carrier(excess)).unwrap_or(&0.0));
}

/// Takes from each excess what many carriers see at its cluster at that time. Each carrier has one vote; each cell, where carriers are unknown.
fn take_load(late: &mut [Excess], votes: &Votes) {
    let slice = |excess: &Excess| (excess.cluster, excess.at / SLICE_S);
    let witness = |excess: &Excess| {
        let home = votes.home(excess.voter);
        if home.carrier.is_some() { home.carrier() } else { home.cell() }
    };
    late.sort_unstable_by_key(|excess| (slice(excess), witness(excess)));
    for of_slice in late.chunk_by_mut(|a, b| slice(a) == slice(b)) {
        let witnesses = of_slice.chunk_by(|a, b| witness(a) == witness(b));
        let seen = witnesses.flat_map(|of| of.iter().map(|excess| (excess.ms, 1.0 / of.len() as f32)));
        // A hair less, so that exactly a third of the carriers is too few.
        let load = quantile(&mut seen.chain([NO_LOAD]).collect::<Vec<_>>(), SPARED_MAX - 1e-4);
        of_slice.iter_mut().for_each(|excess| excess.ms -= load);
    }
}

struct Present<'v> {
    votes: &'v Votes,
    recent_from: u32,
}

impl Present<'_> {
    /// The rise of each route that enough networks of a group have measured.
    fn routes(&self, late: &mut [Excess], group: fn(Home) -> Group) -> Vec<((Group, ClusterId), Correction)> {
        let group = |excess: &Excess| group(self.votes.home(excess.voter));
        late.sort_unstable_by_key(|excess| (group(excess), excess.cluster, Reverse(excess.at), excess.voter));
        let mut all = Vec::new();
        for of_group in late.chunk_by(|a, b| group(a) == group(b)) {
            let group = group(&of_group[0]);
            let routes = of_group.chunk_by(|a, b| a.cluster == b.cluster);
            let rises: Vec<_> =
                routes.filter_map(|route| Some((route[0].cluster, self.rise(group, route)?))).collect();
            // What the routes to most clusters have in common is the last mile.
            let common =
                if rises.len() > 1 { lower(rises.iter().map(|of| of.1.ms), 0.5).max(0.0) } else { 0.0 };
            let own = |rise: Correction| Correction { ms: rise.ms - common.min(rise.ms.max(0.0)), ..rise };
            all.extend(rises.into_iter().map(|(cluster, rise)| ((group, cluster), own(rise))));
        }
        all
    }

    /// The rise of one route, by its samples with the newest first; `None`: they are too few.
    ///
    /// Where the present has too few, earlier ones count, too. Viewers who have left a cluster measure it seldom, and would otherwise be sent
    /// back into the detour.
    fn rise(&self, group: Group, newest_first: &[Excess]) -> Option<Correction> {
        let quorum = self.votes.quorum(group);
        let mut networks: BTreeMap<u32, Vec<f32>> = BTreeMap::new();
        let mut count = 0;
        for excess in newest_first {
            if excess.at < self.recent_from && count >= SAMPLES_MIN && networks.len() >= quorum {
                break;
            }
            networks.entry(excess.voter).or_default().push(excess.ms);
            count += 1;
        }
        if count < SAMPLES_MIN || networks.len() < quorum {
            return None;
        }
        let seen = networks
            .into_iter()
            .map(|(voter, ms)| (self.votes.home(voter).carrier, lower(ms.into_iter(), 0.5)));
        let seen: Vec<_> = seen.collect();
        let ms = match group {
            Group::Carrier(..) => lower(seen.iter().map(|of| of.1), 0.5),
            Group::Country(_) | Group::Cell(..) => {
                // A rise that one carrier alone sees is its own, however large that carrier is.
                let risen: BTreeSet<_> = seen.iter().filter(|of| of.1 >= RISEN_MS).map(|of| of.0).collect();
                let is_shared = risen.len() > 1 || risen.contains(&None);
                if is_shared { of_networks(seen.iter().copied(), 0.0) } else { 0.0 }
            }
        };
        Some(Correction { ms, networks: seen.len() as u32 })
    }
}
