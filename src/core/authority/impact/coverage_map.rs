//! Computes which cluster currently serves each part of the world, and where queries come from.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;

use hashbrown::HashMap;
use serde::{Serialize, Serializer};

use super::assignment::{ClientAssignment, SlotAssigner};
use super::client_locations::{AreaPopulation, ClientLocations};
use crate::authority::plan::ServiceRoute;
use crate::authority::snapshot::{PoolSnapshot, Snapshot};
use crate::steering::choose::PoolStatus;
use crate::steering::client_classes::RankedList;
use crate::steering::slots::SLOTS;
use crate::topology::cluster::ClusterId;
use crate::topology::geo::grid::{WorldGridCell, land_cells};
use crate::topology::geo::location::Country;

/// A cluster with a smaller share of all clients is considered unused.
const UNUSED_THRESHOLD: f64 = 0.001;

/// Which clusters serve which clients, for one service in one family. All shares are 0..=1.
#[derive(Clone, Debug, Serialize)]
pub struct CoverageMap {
    pub service: String,
    /// `A` or `AAAA`.
    #[serde(rename = "type")]
    pub family: &'static str,
    /// The number of queries, over all services, whose origin was sampled.
    pub queries: u64,
    /// The policy's clusters that have addresses of the family, in file order.
    pub clusters: Vec<ClusterCoverage>,
    /// The share of clients that get no address.
    pub unanswered: f64,
    /// The share of clients that get down nodes because all nodes are down.
    pub dead: f64,
    /// Countries, sorted by queries, then by clients.
    pub countries: Vec<AreaCoverage>,
    /// Grid cells, sorted the same way. `at` is the center of the cell.
    pub places: Vec<AreaCoverage>,
    /// The cells to draw: all that are land or have clients.
    #[serde(skip)]
    pub land: Vec<(WorldGridCell, CellOwner)>,
}

/// A cluster and its share of the clients.
#[derive(Clone, Debug, Serialize)]
pub struct ClusterCoverage {
    /// The cluster's key.
    pub cluster: String,
    /// Latitude and longitude, or `None` for an external target without a location.
    pub place: Option<[f64; 2]>,
    /// The cluster's share of all clients.
    pub clients: f64,
    /// Why the cluster has almost no clients, or `None` if it has some.
    pub unused: Option<UnusedReason>,
}

/// Why a cluster has almost no clients. Serialized as its description.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnusedReason {
    /// It awaits a manual failback.
    FailbackPending,
    /// Load balancing or slow start diverts its clients.
    Diverted,
    /// Other clusters rank higher for nearly all clients.
    Outranked,
    /// Like `Outranked`, while clients are located only by country.
    OutrankedByCountry,
    /// Fewer than `min_nodes` nodes are up.
    BelowMinNodes,
    /// Its nodes have no verdict yet.
    NotProbed,
    /// All healthy nodes are drained.
    Drained,
    /// All nodes are down.
    Down,
    /// All addresses are withdrawn.
    Withdrawn,
}

impl UnusedReason {
    pub fn description(self) -> &'static str {
        match self {
            UnusedReason::FailbackPending => "the cluster is awaiting manual failback; run `steerdns clear`",
            UnusedReason::Diverted => {
                "clients are diverted to other clusters by load balancing or slow start"
            }
            UnusedReason::Outranked => "other clusters rank higher for nearly all clients",
            UnusedReason::OutrankedByCountry => {
                "other clusters rank higher for nearly all clients because geolocation has only \
                 country-level precision; set `[geoip] builtin = \"regions\"`"
            }
            UnusedReason::BelowMinNodes => "fewer than `min_nodes` nodes are healthy",
            UnusedReason::NotProbed => "the nodes have not been probed yet",
            UnusedReason::Drained => "all healthy nodes are drained",
            UnusedReason::Down => "all nodes are down",
            UnusedReason::Withdrawn => "all addresses have been removed from rotation",
        }
    }
}

impl Serialize for UnusedReason {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.description())
    }
}

/// The clients and queries of a country or grid cell.
#[derive(Clone, Debug, Serialize)]
pub struct AreaCoverage {
    /// The country code, or `None` if it is unknown or a cell spans several countries.
    pub country: Option<String>,
    /// Latitude and longitude, or `None` for a country.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<[f64; 2]>,
    /// The area's share of all clients.
    pub clients: f64,
    /// The number of sampled queries from the area.
    pub queries: u64,
    /// The clusters that serve the area's clients, with their shares, largest first. `None` stands for
    /// clients that get no healthy node.
    pub by: Vec<(Option<String>, f64)>,
}

/// The cluster that serves most clients of a grid cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum CellOwner {
    /// A cluster, as an index into [`CoverageMap::clusters`].
    Cluster(usize),
    /// None of these clusters: the clients get SERVFAIL, down nodes, or a fallback cluster outside the
    /// policy.
    Unserved,
    /// Unknown: neither the cell nor its country has clients.
    Unknown,
}

/// Client shares by serving cluster. `None` stands for clients that get no healthy node.
type ClusterShareMap = BTreeMap<Option<ClusterId>, f64>;

/// Client and query totals of an area.
#[derive(Clone, Default)]
struct AreaTotals {
    by_cluster: ClusterShareMap,
    /// The clients that get no address.
    unanswered: f64,
    /// The clients that get down nodes.
    fail_open: f64,
    queries: u64,
}

impl AreaTotals {
    fn merge_totals(&mut self, other: &AreaTotals) {
        self.add_clients(other, 1.0);
        self.queries += other.queries;
    }

    /// Adds the client shares of `other`, scaled by `fraction`.
    fn add_clients(&mut self, other: &AreaTotals, fraction: f64) {
        other
            .by_cluster
            .iter()
            .for_each(|(cluster, share)| *self.by_cluster.entry(*cluster).or_default() += fraction * share);
        self.unanswered += fraction * other.unanswered;
        self.fail_open += fraction * other.fail_open;
    }

    fn client_share(&self) -> f64 {
        self.by_cluster.values().sum()
    }

    /// Returns `None` if the area has no clients, and `Some(None)` if the largest group of them gets no
    /// healthy node.
    fn dominant_cluster(&self) -> Option<Option<ClusterId>> {
        self.by_cluster.iter().max_by(|a, b| a.1.total_cmp(b.1)).map(|(cluster, _)| *cluster)
    }
}

impl CoverageMap {
    /// Notes for each outranked cluster that clients are located only by country, since that may be the
    /// cause.
    pub fn with_country_only_hint(mut self) -> CoverageMap {
        let unused = self.clusters.iter_mut().filter_map(|served| served.unused.as_mut());
        unused.filter(|reason| **reason == UnusedReason::Outranked).for_each(|reason| {
            *reason = UnusedReason::OutrankedByCountry;
        });
        self
    }

    /// `recent_clients` are the addresses of recent queries for any service.
    pub fn new(
        snapshot: &Snapshot,
        route: &ServiceRoute,
        client_locations: &ClientLocations,
        populations: &[AreaPopulation],
        recent_clients: impl Iterator<Item = IpAddr>,
    ) -> CoverageMap {
        let plan = &*snapshot.plan;
        let mut area_totals = vec![AreaTotals::default(); client_locations.areas().len()];
        let mut list_totals: HashMap<u32, AreaTotals> = HashMap::new();
        let mut best: HashMap<ClusterId, f64> = HashMap::new();
        let assigner = SlotAssigner::new(snapshot, route);
        for population in populations {
            let list = &plan.map(route.map).policy_map.lists[population.list as usize];
            if let Some(first) = list.clusters.first() {
                *best.entry(*first).or_default() += population.share;
            }
            let list_totals = list_totals
                .entry(population.list)
                .or_insert_with(|| compute_list_totals(&assigner, (list, population.list)));
            area_totals[population.area as usize].add_clients(list_totals, population.share);
        }

        let mut queries = 0;
        let mut unlocated = AreaTotals::default();
        for address in recent_clients {
            let area =
                client_locations.find_area(address).and_then(|area| area_totals.get_mut(area as usize));
            area.unwrap_or(&mut unlocated).queries += 1;
            queries += 1;
        }

        let mut overall = AreaTotals::default();
        let mut countries = BTreeMap::new();
        let mut cells = BTreeMap::new();
        countries.insert(None, unlocated);
        for (area, totals) in client_locations.areas().iter().zip(&area_totals) {
            overall.merge_totals(totals);
            countries.entry(area.country).or_insert_with(AreaTotals::default).merge_totals(totals);
            if let Some(cell) = area.cell {
                let (countries, cell_totals) =
                    cells.entry(cell).or_insert_with(|| (Vec::new(), AreaTotals::default()));
                if !countries.contains(&area.country) {
                    countries.push(area.country);
                }
                cell_totals.merge_totals(totals);
            }
        }

        let candidates = &plan.map(route.map).candidates;
        let served = candidates.iter().map(|id| {
            let cluster = plan.inventory.cluster(*id);
            let location = cluster.location.map(|location| [location.lat(), location.lon()]);
            let clients = overall.by_cluster.get(&Some(*id)).copied().unwrap_or(0.0);
            let is_best = best.get(id).is_some_and(|share| *share >= UNUSED_THRESHOLD);
            let unused =
                (clients < UNUSED_THRESHOLD).then(|| unused_reason(snapshot.pool(*id, route), is_best));
            ClusterCoverage { cluster: cluster.key.to_string(), place: location, clients, unused }
        });

        let key = |id: &ClusterId| plan.inventory.cluster(*id).key.to_string();
        let part = |country: Option<Country>, cell: Option<WorldGridCell>, totals: &AreaTotals| {
            let clients = totals.client_share();
            let mut by_cluster: Vec<_> = totals
                .by_cluster
                .iter()
                .map(|(cluster, share)| (cluster.as_ref().map(key), share / clients))
                .collect();
            by_cluster.sort_by(|a, b| b.1.total_cmp(&a.1));
            let country = country.map(|country| country.to_string());
            AreaCoverage {
                country,
                at: cell.map(cell_center),
                clients,
                queries: totals.queries,
                by: by_cluster,
            }
        };

        let sorted = |mut parts: Vec<AreaCoverage>| {
            parts.retain(|part| part.clients > 0.0 || part.queries > 0);
            parts.sort_by(|a, b| {
                (Reverse(a.queries), b.clients)
                    .partial_cmp(&(Reverse(b.queries), a.clients))
                    .expect("client shares are never NaN")
            });
            parts
        };
        let cell_coverage = cells.iter().map(|(cell, (countries, totals))| {
            let country = if let [only] = countries[..] { only } else { None };
            part(country, Some(*cell), totals)
        });

        CoverageMap {
            service: plan.route_name(route).to_string(),
            family: route.rtype_name(),
            queries,
            clusters: served.collect(),
            unanswered: overall.unanswered,
            dead: overall.fail_open,
            places: sorted(cell_coverage.collect()),
            countries: sorted(
                countries.iter().map(|(country, totals)| part(*country, None, totals)).collect(),
            ),
            land: assign_cell_owners(&cells, candidates),
        }
    }
}

/// `is_best` is whether the cluster is the first choice of some clients.
fn unused_reason(pool: &PoolSnapshot, is_best: bool) -> UnusedReason {
    match pool.pool.status {
        PoolStatus::Up if pool.failback_pending.is_some() => UnusedReason::FailbackPending,
        PoolStatus::Up if is_best => UnusedReason::Diverted,
        PoolStatus::Up => UnusedReason::Outranked,
        PoolStatus::BelowMinNodes => UnusedReason::BelowMinNodes,
        PoolStatus::Unknown => UnusedReason::NotProbed,
        PoolStatus::Drained => UnusedReason::Drained,
        PoolStatus::Down => UnusedReason::Down,
        PoolStatus::Withdrawn => UnusedReason::Withdrawn,
    }
}

/// Divides the clients of `list` among clusters, as fractions that add up to 1.
fn compute_list_totals(assigner: &SlotAssigner<'_>, list: (&RankedList, u32)) -> AreaTotals {
    let mut totals = AreaTotals::default();
    assigner.for_each_slot_range(list, u64::MAX, |slots, assignment, _| {
        let slot_share = f64::from(slots.count_ones()) / f64::from(SLOTS);
        let cluster = match assignment {
            ClientAssignment::Healthy(cluster) => Some(cluster),
            ClientAssignment::FailOpen(_) => {
                totals.fail_open += slot_share;
                None
            }
            ClientAssignment::OtherFamily | ClientAssignment::ServFail => {
                totals.unanswered += slot_share;
                None
            }
        };
        *totals.by_cluster.entry(cluster).or_default() += slot_share;
    });
    totals
}

/// Returns the center of `cell` as `[latitude, longitude]`, in degrees.
fn cell_center(cell: WorldGridCell) -> [f64; 2] {
    let [west, north, east, south] = cell.bounds();
    [(north + south) / 2.0, (west + east) / 2.0]
}

/// Determines which cluster serves most clients of each world grid cell, as an index into `candidates`. A
/// cell without clients takes the result of the nearest populated cell in its country.
fn assign_cell_owners(
    cells: &BTreeMap<WorldGridCell, (Vec<Option<Country>>, AreaTotals)>,
    candidates: &[ClusterId],
) -> Vec<(WorldGridCell, CellOwner)> {
    let owner = |totals: &AreaTotals| match totals.dominant_cluster() {
        Some(Some(id)) => candidates
            .iter()
            .position(|candidate| *candidate == id)
            .map_or(CellOwner::Unserved, CellOwner::Cluster),
        Some(None) => CellOwner::Unserved,
        None => CellOwner::Unknown,
    };
    let mut owners: BTreeMap<WorldGridCell, CellOwner> = BTreeMap::new();
    let mut populated: HashMap<Country, Vec<(WorldGridCell, CellOwner)>> = HashMap::new();
    for (cell, (countries, totals)) in cells.iter().filter(|(_, (_, totals))| !totals.by_cluster.is_empty()) {
        owners.insert(*cell, owner(totals));
        for country in countries.iter().flatten() {
            populated.entry(*country).or_default().push((*cell, owner(totals)));
        }
    }
    for (cell, country) in land_cells() {
        owners.entry(cell).or_insert_with(|| {
            let squared_distance = |other: &WorldGridCell| {
                let squared_distance = |a: usize, b: usize| a.abs_diff(b).pow(2);
                squared_distance(cell.column(), other.column()) + squared_distance(cell.row(), other.row())
            };
            let nearest = populated
                .get(&country)
                .and_then(|candidates| candidates.iter().min_by_key(|(other, _)| squared_distance(other)));
            nearest.map_or(CellOwner::Unknown, |(_, owner)| *owner)
        });
    }
    owners.into_iter().collect()
}
