//! Corrections for countries, cells and carriers, and the rows that follow from them.

use std::collections::{BTreeMap, HashMap};

use super::Account;
use super::ground::{Cell, Ground};
use super::medians::median;
use super::votes::{Vote, Voter, Votes};
use crate::places::cluster::{ClusterId, Inventory};
use crate::places::geo::vector::Vector;
use crate::steering::measured::POINT_KM;
use crate::steering::ranker::{estimate_ms, light_ms};
use crate::steering::rules::{Rtt, RttFrom};

/// A carrier has a row where its way to a cluster differs by so many ms from its neighbours'. Less changes hardly any choice.
const APART_MS: f64 = 5.0;
/// A way takes longer of late if it does so by so many ms: queues at home take less.
const RISEN_MS: f64 = 20.0;

/// A correction in ms, and how many networks it is from.
#[derive(Clone, Copy, Debug, Default)]
struct Correction {
    ms: f64,
    networks: u32,
}

/// The voters of a country.
#[derive(Clone, Copy)]
struct Country<'v> {
    votes: &'v Votes,
    voters: &'v [Voter],
}

/// The rows for all countries with votes; if they are more than `rows_max`, without those of the fewest networks.
pub(super) fn rows(
    votes: &Votes,
    ground: &Ground,
    inventory: &Inventory,
    rows_max: usize,
    account: &mut Account,
) -> Vec<Rtt> {
    let sites: Vec<(ClusterId, Vector)> = (0..)
        .map(ClusterId)
        .zip(&inventory.clusters)
        .filter_map(|(id, cluster)| Some((id, Vector::of(cluster.place?))))
        .collect();
    let learnt: BTreeMap<_, Corrections> = votes
        .countries
        .iter()
        .map(|(country, voters)| (*country, Country { votes, voters }.learn(inventory.clusters.len())))
        .collect();
    account.risen = learnt.values().map(|learnt| learnt.risen).sum();
    let row = |from, middle: Vector, (id, site): (ClusterId, Vector), correction: Correction| {
        let km = middle.metres(site) / 1000.0;
        let ms = (estimate_ms(km) + correction.ms).max(light_ms(km));
        Rtt { networks: correction.networks, ..Rtt::new(from, id, (ms * 10.0).round() / 10.0) }
    };
    let (mut rows, mut of_carriers) = (Vec::new(), Vec::new());
    // Where carriers have rows of their own, by carrier and cluster.
    let mut apart: HashMap<(u32, ClusterId), Vec<Vector>> = HashMap::new();
    for (country, learnt) in &learnt {
        for spot in ground.spots(*country) {
            let middle = Vector::of(spot.middle);
            for site in &sites {
                let general = learnt.at(spot.cell, site.0);
                rows.push(row(RttFrom::Point(spot.middle), middle, *site, general));
                for (carrier, own) in learnt.carriers.iter().filter(|(carrier, _)| spot.has(**carrier)) {
                    let Some(own) = own[usize::from(site.0.0)] else { continue };
                    let correction = Correction { ms: general.ms + own.ms, networks: own.networks };
                    of_carriers.push(row(RttFrom::Carrier(*carrier, spot.middle), middle, *site, correction));
                    apart.entry((*carrier, site.0)).or_default().push(middle);
                }
            }
        }
    }
    // Such a row reaches across borders, to networks of the same number on other routes: they get rows that say what holds for their
    // neighbours.
    for (country, spot) in ground.all().filter(|_| !apart.is_empty()) {
        let (middle, learnt) = (Vector::of(spot.middle), learnt.get(&country));
        for (carrier, site) in
            spot.carriers().flat_map(|carrier| sites.iter().map(move |site| (carrier, *site)))
        {
            let is_near = |other: &Vector| middle.metres(*other) <= 2000.0 * POINT_KM;
            let is_apart =
                learnt.and_then(|learnt| learnt.carriers.get(&carrier)?[usize::from(site.0.0)]).is_some();
            if !is_apart && apart.get(&(carrier, site.0)).is_some_and(|others| others.iter().any(is_near)) {
                let usual = Correction { ms: votes.usual, networks: 0 };
                let general = learnt.map_or(usual, |learnt| learnt.at(spot.cell, site.0));
                of_carriers.push(row(RttFrom::Carrier(carrier, spot.middle), middle, site, general));
            }
        }
    }
    let room = rows_max.saturating_sub(rows.len());
    account.left_out = of_carriers.len().saturating_sub(room) + rows.len().saturating_sub(rows_max);
    rows.truncate(rows_max);
    if of_carriers.len() > room {
        of_carriers.sort_by_key(|row| std::cmp::Reverse(row.networks));
        of_carriers.truncate(room);
    }
    rows.append(&mut of_carriers);
    rows
}

/// The corrections of a country, by cluster.
struct Corrections {
    whole: Vec<Correction>,
    cells: BTreeMap<Cell, Vec<Correction>>,
    /// How much a carrier differs from its neighbours, where it does.
    carriers: BTreeMap<u32, Vec<Option<Correction>>>,
    /// How many ways take longer of late.
    risen: usize,
}

impl Corrections {
    /// What holds in a cell for all carriers without rows of their own.
    fn at(&self, cell: Cell, cluster: ClusterId) -> Correction {
        self.cells.get(&cell).unwrap_or(&self.whole)[usize::from(cluster.0)]
    }
}

impl Country<'_> {
    fn learn(self, clusters: usize) -> Corrections {
        let Country { votes, voters } = self;
        let usual = |vote: &Vote| f64::from(vote.ms);
        let mut whole = self.medians(clusters, |_| true, usual, &vec![votes.usual; clusters]);
        let of_whole: Vec<f64> = whole.iter().map(|correction| correction.ms).collect();
        let mut cells: BTreeMap<Cell, Vec<Correction>> = BTreeMap::new();
        for voter in voters {
            cells.entry(voter.cell).or_insert_with(|| {
                let mut own = self.medians(clusters, |other| other.cell == voter.cell, usual, &of_whole);
                for (own, whole) in own.iter_mut().zip(&whole).filter(|(own, _)| own.networks == 0) {
                    own.networks = whole.networks;
                }
                own
            });
        }
        let rises = self.medians(clusters, |_| true, |vote| f64::from(vote.rise), &vec![0.0; clusters]);
        let rises: Vec<f64> =
            rises.iter().map(|rise| if rise.ms >= RISEN_MS { rise.ms } else { 0.0 }).collect();
        let mut risen = rises.iter().filter(|rise| **rise > 0.0).count();

        let mut of_carriers: BTreeMap<u32, Vec<&Voter>> = BTreeMap::new();
        voters.iter().for_each(|voter| {
            if let Some(carrier) = voter.carrier {
                of_carriers.entry(carrier).or_default().push(voter);
            }
        });
        let carriers = of_carriers.into_iter().filter_map(|(carrier, voters)| {
            let mut apart: Vec<Vec<(f64, f64)>> = vec![Vec::new(); clusters];
            let mut later = apart.clone();
            for voter in voters {
                let cell = &cells[&voter.cell];
                for vote in votes.of(voter) {
                    let at = usize::from(vote.cluster.0);
                    apart[at].push((f64::from(vote.ms) - cell[at].ms, 1.0));
                    later[at].extend((!vote.rise.is_nan()).then_some((f64::from(vote.rise), 1.0)));
                }
            }
            let own: Vec<Option<Correction>> = apart
                .iter_mut()
                .map(|apart| Some(Correction { ms: median(apart)?, networks: apart.len() as u32 }))
                .collect();
            // What the ways to all clusters have in common is the carrier's last mile, and says nothing about which is better.
            let mut all: Vec<(f64, f64)> = own.iter().flatten().map(|own| (own.ms, 1.0)).collect();
            let common = median(&mut all).unwrap_or(0.0);
            let own = own.into_iter().zip(&mut later).zip(&rises).map(|((own, later), rise)| {
                let own = own?;
                let usual = Some(own.ms - common).filter(|ms| ms.abs() >= APART_MS).unwrap_or(0.0);
                let later = median(later).map_or(0.0, |later| later - rise);
                let has_changed = later.abs() >= RISEN_MS;
                risen += usize::from(has_changed && later > 0.0);
                let ms = if has_changed { usual + later } else { usual };
                (ms.abs() >= APART_MS).then_some(Correction { ms, ..own })
            });
            let own: Vec<Option<Correction>> = own.collect();
            own.iter().any(Option::is_some).then_some((carrier, own))
        });
        let carriers = carriers.collect();
        for corrections in cells.values_mut().chain([&mut whole]) {
            corrections.iter_mut().zip(&rises).for_each(|(correction, rise)| correction.ms += rise);
        }
        Corrections { whole, cells, carriers, risen }
    }

    /// For each cluster the median of the votes that `value` takes from some voters, and of one vote more, `besides`.
    fn medians(
        self,
        clusters: usize,
        is_meant: impl Fn(&Voter) -> bool,
        value: impl Fn(&Vote) -> f64,
        besides: &[f64],
    ) -> Vec<Correction> {
        let mut all: Vec<Vec<(f64, f64)>> = vec![Vec::new(); clusters];
        for voter in self.voters.iter().filter(|voter| is_meant(voter)) {
            for vote in self.votes.of(voter) {
                let value = value(vote);
                if !value.is_nan() {
                    all[usize::from(vote.cluster.0)].push((value, voter.weight));
                }
            }
        }
        let correct = |(votes, besides): (&mut Vec<(f64, f64)>, &f64)| {
            let networks = votes.len() as u32;
            votes.push((*besides, 1.0));
            Correction { ms: median(votes).unwrap_or(*besides), networks }
        };
        all.iter_mut().zip(besides).map(correct).collect()
    }
}
