//! Which cluster serves which part of the world at one instant, and where queries come from.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;

use serde::Serialize;

use super::seats::{Seat, chosen};
use super::whereabouts::{Residents, Whereabouts};
use crate::places::cluster::ClusterId;
use crate::places::geo::grid::{WorldGridCell, land_cells};
use crate::places::geo::location::Country;
use crate::serving::plan::Route;
use crate::serving::snapshot::{LivePool, Snapshot};
use crate::steering::choose::PoolStatus;
use crate::steering::client_classes::RankedList;
use crate::steering::slots::SLOTS;

/// A cluster with a smaller share of all clients counts as unused.
const FEW: f64 = 0.001;
const OTHERS_ARE_BETTER: &str = "other clusters are better for nearly all clients";

/// Which clusters serve which clients, for one service in one family. All shares are 0..=1.
#[derive(Clone, Debug, Serialize)]
pub struct Territory {
    /// The service.
    pub service: String,
    /// `A` or `AAAA`.
    #[serde(rename = "type")]
    pub family: &'static str,
    /// The number of queries, over all services, that were sampled for their origin.
    pub queries: u64,
    /// The policy's clusters that have addresses of the family, in file order.
    pub clusters: Vec<Served>,
    /// The share of clients who get no address.
    pub unanswered: f64,
    /// The share of clients who get dead nodes, since all are down.
    pub dead: f64,
    /// Countries, sorted by queries, then by clients.
    pub countries: Vec<Part>,
    /// Cells of the world's grid, sorted in the same way; `at` is the middle of a cell.
    pub places: Vec<Part>,
    /// The cells on the map: all that are land or have clients.
    #[serde(skip)]
    pub land: Vec<(WorldGridCell, Holder)>,
}

/// A cluster and the clients that it serves.
#[derive(Clone, Debug, Serialize)]
pub struct Served {
    /// The cluster's key.
    pub cluster: String,
    /// Latitude and longitude; `None`: the cluster is reached by name, and has no place.
    pub place: Option<[f64; 2]>,
    /// The cluster's share of all clients.
    pub clients: f64,
    /// Why the cluster has hardly any clients; `None` where it has some.
    pub unused: Option<&'static str>,
}

/// A country or a cell of the grid.
#[derive(Clone, Debug, Serialize)]
pub struct Part {
    /// The country's code; `None` where it is unknown, or a cell has several.
    pub country: Option<String>,
    /// Latitude and longitude; `None` for a whole country.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<[f64; 2]>,
    /// The place's share of all clients.
    pub clients: f64,
    /// The number of sampled queries from there.
    pub queries: u64,
    /// The clusters that serve the place's clients, with the share that each has, the largest first; `None`: no living
    /// node does.
    pub by: Vec<(Option<String>, f64)>,
}

/// Who serves most clients of a cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Holder {
    /// A cluster, as an index into [`Territory::clusters`].
    Cluster(usize),
    /// None of these clusters: the clients get SERVFAIL, dead nodes, or a fallback cluster that the policy lacks.
    Nobody,
    /// Unknown: neither the cell nor its country has clients.
    Unknown,
}

/// Clients by the cluster that serves them; `None`: no living node does.
type By = BTreeMap<Option<ClusterId>, f64>;

/// The clients and queries of a part of the world.
#[derive(Clone, Default)]
struct Sum {
    by: By,
    /// The clients who get no address.
    unanswered: f64,
    /// The clients who get dead nodes.
    dead: f64,
    queries: u64,
}

impl Sum {
    fn add(&mut self, other: &Sum) {
        self.add_clients(other, 1.0);
        self.queries += other.queries;
    }

    /// Adds a `part` of the clients of another sum.
    fn add_clients(&mut self, other: &Sum, part: f64) {
        other.by.iter().for_each(|(who, share)| *self.by.entry(*who).or_default() += part * share);
        self.unanswered += part * other.unanswered;
        self.dead += part * other.dead;
    }

    fn clients(&self) -> f64 {
        self.by.values().sum()
    }

    /// The cluster that serves most of the clients.
    fn most(&self) -> Option<Option<ClusterId>> {
        self.by.iter().max_by(|a, b| a.1.total_cmp(b.1)).map(|(who, _)| *who)
    }
}

impl Territory {
    /// Notes that clients' locations are known by country only, since that may be why a cluster is unused.
    pub fn by_country(mut self) -> Territory {
        let unused = self.clusters.iter_mut().filter_map(|served| served.unused.as_mut());
        unused.filter(|why| **why == OTHERS_ARE_BETTER).for_each(|why| {
            *why = "other clusters are better for nearly all clients, whose country alone is known: set `[geoip] builtin = \"regions\"`";
        });
        self
    }

    /// Computes the territory. `asked` are addresses of clients with recent queries for any service.
    pub fn new(
        snapshot: &Snapshot,
        route: &Route,
        whereabouts: &Whereabouts,
        residents: &[Residents],
        asked: impl Iterator<Item = IpAddr>,
    ) -> Territory {
        let plan = &*snapshot.plan;
        let mut sums = vec![Sum::default(); whereabouts.spots().len()];
        let mut seats: HashMap<u32, Sum> = HashMap::new();
        let mut best: HashMap<ClusterId, f64> = HashMap::new();
        for of in residents {
            let list = &plan.maps[usize::from(route.map)].mapped.lists[of.list as usize];
            if let Some(first) = list.clusters.first() {
                *best.entry(*first).or_default() += of.share;
            }
            let seats = seats.entry(of.list).or_insert_with(|| seated(snapshot, route, (list, of.list)));
            sums[of.spot as usize].add_clients(seats, of.share);
        }
        let (mut queries, mut elsewhere) = (0, Sum::default());
        for address in asked {
            let spot = whereabouts.spot(address).and_then(|spot| sums.get_mut(spot as usize));
            spot.unwrap_or(&mut elsewhere).queries += 1;
            queries += 1;
        }
        let (mut all, mut countries, mut cells) = (Sum::default(), BTreeMap::new(), BTreeMap::new());
        countries.insert(None, elsewhere);
        for (spot, sum) in whereabouts.spots().iter().zip(&sums) {
            all.add(sum);
            countries.entry(spot.country).or_insert_with(Sum::default).add(sum);
            if let Some(cell) = spot.cell {
                let (countries, of) = cells.entry(cell).or_insert_with(|| (Vec::new(), Sum::default()));
                countries.push(spot.country);
                of.add(sum);
            }
        }
        let candidates = &plan.maps[usize::from(route.map)].candidates;
        let served = candidates.iter().map(|id| {
            let cluster = plan.inventory.cluster(*id);
            let place = cluster.location.map(|place| [place.lat(), place.lon()]);
            let clients = all.by.get(&Some(*id)).copied().unwrap_or(0.0);
            let is_best = best.get(id).is_some_and(|share| *share >= FEW);
            let unused = (clients < FEW).then(|| unused(snapshot.pool(*id, route), is_best));
            Served { cluster: cluster.key.to_string(), place, clients, unused }
        });
        let key = |id: &ClusterId| plan.inventory.cluster(*id).key.to_string();
        let part = |country: Option<Country>, cell: Option<WorldGridCell>, sum: &Sum| {
            let clients = sum.clients();
            let mut by: Vec<_> =
                sum.by.iter().map(|(who, share)| (who.as_ref().map(key), share / clients)).collect();
            by.sort_by(|a, b| b.1.total_cmp(&a.1));
            let country = country.map(|country| country.to_string());
            Part { country, at: cell.map(middle), clients, queries: sum.queries, by }
        };
        let sorted = |mut parts: Vec<Part>| {
            parts.retain(|part| part.clients > 0.0 || part.queries > 0);
            parts.sort_by(|a, b| {
                (Reverse(a.queries), b.clients)
                    .partial_cmp(&(Reverse(b.queries), a.clients))
                    .expect("shares are numbers")
            });
            parts
        };
        let places = cells.iter().map(|(cell, (countries, sum))| {
            let only = countries.iter().all(|country| *country == countries[0]);
            part(countries[0].filter(|_| only), Some(*cell), sum)
        });
        Territory {
            service: plan.services[route.service.0 as usize].owner.to_string(),
            family: route.rtype(),
            queries,
            clusters: served.collect(),
            unanswered: all.unanswered,
            dead: all.dead,
            places: sorted(places.collect()),
            countries: sorted(countries.iter().map(|(country, sum)| part(*country, None, sum)).collect()),
            land: held(&cells, candidates),
        }
    }
}

/// Why hardly any client gets a cluster. `is_best`: some clients have it first in their list.
fn unused(pool: &LivePool, is_best: bool) -> &'static str {
    match pool.pool.status {
        PoolStatus::Up if pool.held_back.is_some() => {
            "it has failed, and its clients wait for `steerdns clear`"
        }
        PoolStatus::Up if is_best => {
            "its clients are sent elsewhere, because of load or since it has just come back"
        }
        PoolStatus::Up => OTHERS_ARE_BETTER,
        PoolStatus::BelowMinNodes => "fewer nodes are up than its `min_nodes`",
        PoolStatus::Unknown => "its nodes have not been probed yet",
        PoolStatus::Drained => "all of its nodes that are up are drained",
        PoolStatus::Down => "all of its nodes are down",
        PoolStatus::Withdrawn => "it has no address that may be answered",
    }
}

/// How the clients of a list are divided among clusters.
fn seated(snapshot: &Snapshot, route: &Route, (list, number): (&RankedList, u32)) -> Sum {
    let (mut seated, slot_share) = (Sum::default(), 1.0 / f64::from(SLOTS));
    for slot in 0..SLOTS {
        let who = match chosen(snapshot.service(route), (list, number), slot).0 {
            Seat::At(cluster) => Some(cluster),
            Seat::Dead(_) => {
                seated.dead += slot_share;
                None
            }
            Seat::OtherFamily | Seat::Nothing => {
                seated.unanswered += slot_share;
                None
            }
        };
        *seated.by.entry(who).or_default() += slot_share;
    }
    seated
}

fn middle(cell: WorldGridCell) -> [f64; 2] {
    let [west, north, east, south] = cell.bounds();
    [(north + south) / 2.0, (west + east) / 2.0]
}

/// The holder of each cell: by its own clients, else by the nearest ones in its country.
fn held(
    cells: &BTreeMap<WorldGridCell, (Vec<Option<Country>>, Sum)>,
    candidates: &[ClusterId],
) -> Vec<(WorldGridCell, Holder)> {
    let holder = |sum: &Sum| match sum.most() {
        Some(Some(id)) => {
            candidates.iter().position(|own| *own == id).map_or(Holder::Nobody, Holder::Cluster)
        }
        Some(None) => Holder::Nobody,
        None => Holder::Unknown,
    };
    let mut own: BTreeMap<WorldGridCell, Holder> = BTreeMap::new();
    let mut peopled: HashMap<Country, Vec<(WorldGridCell, Holder)>> = HashMap::new();
    for (cell, (countries, sum)) in cells.iter().filter(|(_, (_, sum))| !sum.by.is_empty()) {
        own.insert(*cell, holder(sum));
        for country in countries.iter().flatten() {
            peopled.entry(*country).or_default().push((*cell, holder(sum)));
        }
    }
    for (cell, country) in land_cells() {
        own.entry(cell).or_insert_with(|| {
            let apart = |other: &WorldGridCell| {
                let apart = |a: usize, b: usize| a.abs_diff(b).pow(2);
                apart(cell.column(), other.column()) + apart(cell.row(), other.row())
            };
            let nearest =
                peopled.get(&country).and_then(|all| all.iter().min_by_key(|(other, _)| apart(other)));
            nearest.map_or(Holder::Unknown, |(_, holder)| *holder)
        });
    }
    own.into_iter().collect()
}
