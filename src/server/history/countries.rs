//! The thread that finds out in which countries the clients of a move live. It reads the places of all addresses at the first move
//! under a map, which may take seconds, and keeps only the countries of each ranked list.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Weak, mpsc};

use super::Historian;
use crate::insight::history::entry::{HistoryEvent, TrafficShiftCountries, TrafficShiftState};
use crate::insight::history::traffic_shifts::ShiftedClients;
use crate::places::geo::location::Country;
use crate::server::stats::Stats;
use crate::server::threads::background;
use crate::serving::impact::client_locations::ClientLocations;
use crate::serving::plan::RoutingMap;

/// The most moves that wait; further ones stay without countries.
const WAITING_MAX: usize = 1024;
/// The most countries of a move.
const COUNTRIES_MAX: usize = 4;
/// A country with a smaller share of a move's clients is left out.
const SHARE_LEAST: f64 = 0.01;

/// For each ranked list of a map, the share of all clients that it has in each country.
type Origins = Vec<BTreeMap<Option<Country>, f64>>;

/// Hands moves to the thread, which ends with this handle.
pub(super) struct Locator(mpsc::SyncSender<(TrafficShiftState, ShiftedClients)>);

impl Locator {
    /// Starts the thread. `state` is the state directory.
    pub(super) fn start(historian: &Arc<Historian>, stats: &Arc<Stats>, state: PathBuf) -> Locator {
        let (sender, moves) = mpsc::sync_channel::<(TrafficShiftState, ShiftedClients)>(WAITING_MAX);
        let (historian, stats) = (Arc::clone(historian), Arc::clone(stats));
        // Without the thread, moves have no countries.
        let _ = background("countries", move || {
            let mut known: Vec<(Weak<RoutingMap>, Origins)> = Vec::new();
            while let Ok(first) = moves.recv() {
                // The places are read at most once for all moves that wait, and dropped after them.
                let mut whereabouts = None;
                known.retain(|(map, _)| map.strong_count() > 0);
                for (moved, ShiftedClients { map, lists }) in [first].into_iter().chain(moves.try_iter()) {
                    let is_its = |(own, _): &(Weak<RoutingMap>, Origins)| own.as_ptr() == Arc::as_ptr(&map);
                    if !known.iter().any(is_its) {
                        let read = || {
                            stats
                                .sources()
                                .location_table_if_cheap(&state)
                                .map(|places| ClientLocations::new(&places))
                        };
                        let Some(whereabouts) = whereabouts.get_or_insert_with(read) else { continue };
                        known.push((Arc::downgrade(&map), origins(whereabouts, &map)));
                    }
                    let Some((_, origins)) = known.iter().find(|own| is_its(own)) else { continue };
                    let TrafficShiftState { key, since_ms, .. } = moved;
                    let countries = countries(origins, &lists);
                    historian.add(HistoryEvent::Countries(
                        TrafficShiftCountries { key, since_ms, countries }.into(),
                    ));
                }
            }
        });
        Locator(sender)
    }

    /// Has the countries of a move's clients written to the history.
    pub(super) fn locate(&self, moved: TrafficShiftState, clients: ShiftedClients) {
        let _ = self.0.try_send((moved, clients));
    }
}

fn origins(whereabouts: &ClientLocations, map: &RoutingMap) -> Origins {
    let mut origins = vec![BTreeMap::new(); map.policy_map.lists.len()];
    for residents in whereabouts.compute_populations(&map.policy_map) {
        let country = whereabouts.areas()[residents.area as usize].country;
        *origins[residents.list as usize].entry(country).or_default() += residents.share;
    }
    origins
}

/// The countries with most clients of these lists, each with its share of them.
fn countries(origins: &Origins, lists: &[(u32, f64)]) -> Vec<(String, f64)> {
    let mut shares: BTreeMap<Option<Country>, f64> = BTreeMap::new();
    for (list, part) in lists {
        for (country, share) in &origins[*list as usize] {
            *shares.entry(*country).or_default() += share * part;
        }
    }
    let all: f64 = shares.values().sum();
    let named = shares.into_iter().filter_map(|(country, share)| Some((country?.to_string(), share / all)));
    let mut named: Vec<_> = named.filter(|(_, share)| *share >= SHARE_LEAST).collect();
    named.sort_by(|a, b| b.1.total_cmp(&a.1));
    named
        .into_iter()
        .take(COUNTRIES_MAX)
        .map(|(country, share)| (country, (share * 1000.0).round() / 1000.0))
        .collect()
}
