//! A background thread that determines which countries the clients of a traffic move are in.
//!
//! It weights countries by sampled queries, or else by addresses. It reads the client locations from the map cache, and keeps only
//! the countries of each ranked list.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak, mpsc};

use super::HistoryWriter;
use crate::process::threads::spawn_background;
use crate::stats::ServerStats;
use steerdns_core::authority::impact::client_locations::ClientLocations;
use steerdns_core::authority::plan::RoutingMap;
use steerdns_core::observability::history::entry::{HistoryEvent, TrafficShiftCountries, TrafficShiftState};
use steerdns_core::observability::history::traffic_shifts::ShiftedClients;
use steerdns_core::topology::geo::location::Country;

/// The maximum number of queued moves. Further moves are recorded without countries.
const MAX_QUEUED_MOVES: usize = 1024;
/// The maximum number of countries recorded for a move.
const MAX_COUNTRIES: usize = 4;
/// Countries with a smaller share of a move's clients are omitted.
const MIN_COUNTRY_SHARE: f64 = 0.01;

/// For each ranked list of a map, its share of all clients in each country.
type CountryShares = Vec<BTreeMap<Option<Country>, f64>>;

/// A handle that sends moves to the thread. Dropping it stops the thread.
pub(super) struct MoveLocator(mpsc::SyncSender<(TrafficShiftState, ShiftedClients)>);

impl MoveLocator {
    pub(super) fn start(history: &Arc<HistoryWriter>, stats: &Arc<ServerStats>) -> MoveLocator {
        let (sender, moves) = mpsc::sync_channel::<(TrafficShiftState, ShiftedClients)>(MAX_QUEUED_MOVES);
        let history = Arc::clone(history);
        let stats = Arc::clone(stats);

        // If the thread cannot start, moves are recorded without countries.
        let _ = spawn_background("countries", move || {
            let mut cache: Vec<(Weak<RoutingMap>, CountryShares)> = Vec::new();
            while let Ok(first) = moves.recv() {
                // Read the locations at most once for all queued moves, and drop them afterward.
                let mut distribution = None;
                cache.retain(|(map, _)| map.strong_count() > 0);

                for (moved, ShiftedClients { map, lists, networks }) in
                    [first].into_iter().chain(moves.try_iter())
                {
                    let is_same_map = |(cached_map, _): &&(Weak<RoutingMap>, CountryShares)| {
                        cached_map.as_ptr() == Arc::as_ptr(&map)
                    };
                    let read = || stats.state.geo_sources().client_locations().ok();

                    let countries = if let Some(networks) = networks {
                        let Some(distribution) = distribution.get_or_insert_with(read) else { continue };
                        top_countries(
                            networks
                                .into_iter()
                                .map(|(network, weight)| (distribution.find_country(network), weight)),
                        )
                    } else if let Some((_, by_list)) = cache.iter().find(is_same_map) {
                        top_countries(weight_by_addresses(by_list, &lists))
                    } else {
                        let Some(distribution) = distribution.get_or_insert_with(read) else { continue };
                        let (_, by_list) = cache
                            .push_mut((Arc::downgrade(&map), compute_country_shares(distribution, &map)));
                        top_countries(weight_by_addresses(by_list, &lists))
                    };

                    let TrafficShiftState { key, since_ms, at_ms, .. } = moved;
                    history.record(HistoryEvent::Countries(
                        TrafficShiftCountries { key, since_ms, at_ms: Some(at_ms), countries }.into(),
                    ));
                }
            }
        });
        MoveLocator(sender)
    }

    /// Drops the move if the queue is full.
    pub(super) fn queue_move(&self, moved: TrafficShiftState, clients: ShiftedClients) {
        let _ = self.0.try_send((moved, clients));
    }
}

fn compute_country_shares(distribution: &ClientLocations, map: &RoutingMap) -> CountryShares {
    let mut by_list = vec![BTreeMap::new(); map.policy_map.lists.len()];
    for residents in distribution.compute_populations(&map.policy_map) {
        let country = distribution.areas()[residents.area as usize].country;
        *by_list[residents.list as usize].entry(country).or_default() += residents.share;
    }
    by_list
}

/// `lists` pairs the index of each affected ranked list with the fraction of its clients that moved.
fn weight_by_addresses(
    by_list: &CountryShares,
    lists: &[(u32, f64)],
) -> impl Iterator<Item = (Option<Country>, f64)> {
    lists.iter().flat_map(|(list, fraction)| {
        by_list[*list as usize].iter().map(move |(country, share)| (*country, share * fraction))
    })
}

/// Returns the main countries, largest first, each with its share of the total weight.
fn top_countries(weights: impl Iterator<Item = (Option<Country>, f64)>) -> Vec<(String, f64)> {
    let mut shares: BTreeMap<Option<Country>, f64> = BTreeMap::new();
    for (country, weight) in weights {
        *shares.entry(country).or_default() += weight;
    }

    let total: f64 = shares.values().sum();
    let ranked =
        shares.into_iter().filter_map(|(country, share)| Some((country?.to_string(), share / total)));
    let mut ranked: Vec<_> = ranked.filter(|(_, share)| *share >= MIN_COUNTRY_SHARE).collect();
    ranked.sort_by(|a, b| b.1.total_cmp(&a.1));
    ranked
        .into_iter()
        .take(MAX_COUNTRIES)
        .map(|(country, share)| (country, (share * 1000.0).round() / 1000.0))
        .collect()
}
