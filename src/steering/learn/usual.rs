//! The usual routes: corrections of the estimate for countries, cells and carriers, from networks' fastest times.

use std::collections::BTreeSet;

use super::ground::{Correction, Corrections, Group, Home};
use super::medians::{median, of_networks};
use super::votes::{Vote, Votes};
use crate::places::geo::location::Country;

/// A carrier has a row where its route to a cluster differs by so many ms from its neighbours'. Less changes hardly any choice.
const APART_MS: f32 = 5.0;

/// What the votes say.
#[derive(Debug)]
pub(super) struct Usual {
    pub(super) corrections: Corrections,
    /// The countries that have votes.
    pub(super) countries: BTreeSet<Country>,
    /// The correction for a route that nobody in the country has measured: the last mile.
    pub(super) unmeasured: Correction,
}

/// The corrections of all countries, cells and carriers that have votes.
pub(super) fn corrections(mut votes: Votes) -> Usual {
    let mut all = std::mem::take(&mut votes.all);
    let home = |vote: &Vote| votes.home(vote.voter);
    let corrected = |of: &[Vote], besides: f32| Correction {
        ms: of_networks(of.iter().map(|vote| (home(vote).carrier, vote.ms)), besides),
        networks: of.len() as u32,
    };
    let mut corrections = Corrections::default();
    all.sort_unstable_by_key(|vote| (vote.cluster, home(vote)));
    for of_country in all.chunk_by_mut(|a, b| a.cluster == b.cluster && home(a).country == home(b).country) {
        let (cluster, whole) = (of_country[0].cluster, corrected(of_country, votes.usual));
        corrections.0.insert((home(&of_country[0]).country(), cluster), whole);
        for of_cell in of_country.chunk_by_mut(|a, b| home(a).cell == home(b).cell) {
            let own = corrected(of_cell, whole.ms);
            corrections.0.insert((home(&of_cell[0]).cell(), cluster), own);
            of_cell.iter_mut().for_each(|vote| vote.ms -= own.ms);
        }
    }
    all.retain(|vote| home(vote).carrier.is_some());
    all.sort_unstable_by_key(|vote| (home(vote).country, home(vote).carrier, vote.cluster));
    for of_carrier in all.chunk_by(|a, b| home(a).carrier() == home(b).carrier()) {
        let carrier = home(&of_carrier[0]).carrier();
        set_apart(carrier, of_carrier, votes.quorum(carrier), &mut corrections);
    }
    let countries = votes.homes.iter().map(|Home { country, .. }| *country).collect();
    Usual { corrections, countries, unmeasured: Correction { ms: votes.usual, networks: 0 } }
}

/// Adds the routes in which a carrier differs from its neighbours. `differences` are its votes less their cells', by cluster.
fn set_apart(carrier: Group, differences: &[Vote], quorum: usize, corrections: &mut Corrections) {
    let routes = || differences.chunk_by(|a, b| a.cluster == b.cluster).filter(|route| route.len() >= quorum);
    // What the routes to all clusters have in common is the carrier's last mile, which makes no cluster better than another.
    let last_mile = median(routes().map(|route| median(route.iter().map(|vote| vote.ms))));
    for route in routes() {
        // "No difference" has one vote, so that a lone network counts half.
        let ms = median(route.iter().map(|vote| vote.ms - last_mile).chain([0.0]));
        if ms.abs() >= APART_MS {
            corrections
                .0
                .insert((carrier, route[0].cluster), Correction { ms, networks: route.len() as u32 });
        }
    }
}
