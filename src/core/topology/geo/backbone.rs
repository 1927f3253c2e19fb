//! Estimates the length of network paths on a graph of Internet hubs and their links, `geoip/backbone.txt`.
//!
//! A path runs from a location to a nearby hub of its country, along links, and from a hub to the other
//! location. Locations near each other are connected directly.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::LazyLock;

use hashbrown::HashMap;

use super::location::{Country, GeoPoint};
use super::site_country::likely_country;
use super::vector::UnitVector;

pub(crate) const GRAPH_TEXT: &str = include_str!("../../data/backbone.txt");

/// The default ratio of a link's length to the great-circle distance between its hubs.
const LINK_STRETCH: f64 = 1.25;
/// The same ratio for access networks, which are less direct.
const ACCESS_STRETCH: f64 = 1.5;
/// The length that each link adds for routers and metro fiber.
const HOP_KM: u32 = 150;
/// Locations within this distance are in the same metro area.
const METRO_KM: f64 = 100.0;
/// A longer detour between two locations in one metro area means that their networks do not interconnect, as
/// between Shenzhen and Hong Kong.
const METRO_DETOUR_KM_MAX: f64 = 5000.0;

static GRAPH: LazyLock<HubGraph> =
    LazyLock::new(|| HubGraph::parse(GRAPH_TEXT).expect("geoip/backbone.txt is valid"));

#[derive(Debug, Default)]
struct HubGraph {
    hubs: Vec<Hub>,
    /// The indices of the hubs that serve each country.
    hubs_by_country: HashMap<Country, Vec<usize>>,
}

#[derive(Debug)]
struct Hub {
    name: &'static str,
    position: UnitVector,
    country: Country,
    /// Whether the hub carries no transit traffic.
    is_stub: bool,
    /// The index of each neighbor, and the length of the link in km.
    links: Vec<(usize, u32)>,
}

impl HubGraph {
    fn parse(text: &'static str) -> Result<HubGraph, String> {
        let mut graph = HubGraph::default();
        let mut indices = HashMap::new();
        for (line, number) in text.lines().zip(1..) {
            let line = line.split('#').next().unwrap_or_default().trim();
            let parsed = match (line.split_once(':'), line.split_once(" - ")) {
                (Some((name, fields)), _) if indices.insert(name, graph.hubs.len()).is_none() => {
                    graph.add_hub(name, fields)
                }
                (None, Some((from, links))) => {
                    links.split(',').try_for_each(|link| graph.add_link(&indices, from, link.trim()))
                }
                _ => line.is_empty().then_some(()),
            };
            parsed
                .ok_or_else(|| format!("line {number} has a syntax error, or an unknown or duplicate hub"))?;
        }
        Ok(graph)
    }

    fn add_hub(&mut self, name: &'static str, fields: &str) -> Option<()> {
        let is_stub = fields.ends_with(" stub");
        let mut fields = fields.trim_end_matches(" stub").split_whitespace();
        let point = GeoPoint::new(fields.next()?.parse().ok()?, fields.next()?.parse().ok()?)?;
        let countries: Vec<Country> = fields.map(Country::parse).collect::<Option<_>>()?;
        for country in &countries {
            self.hubs_by_country.entry(*country).or_default().push(self.hubs.len());
        }
        let position = UnitVector::from_point(point);
        self.hubs.push(Hub { name, position, country: *countries.first()?, is_stub, links: Vec::new() });
        Some(())
    }

    fn add_link(&mut self, indices: &HashMap<&str, usize>, from: &str, link: &str) -> Option<()> {
        let (to, length) = link.split_at(link.find(|c: char| c.is_ascii_digit()).unwrap_or(link.len()));
        let from = *indices.get(from)?;
        let to = *indices.get(to.trim())?;
        let km: u32 = match length {
            "" => (self.hubs[from].position.distance_km(self.hubs[to].position) * LINK_STRETCH) as u32,
            _ => length.split('+').map(|part| part.parse::<u32>().ok()).sum::<Option<_>>()?,
        };
        self.hubs[from].links.push((to, km + HOP_KM));
        self.hubs[to].links.push((from, km + HOP_KM));
        Some(())
    }

    /// Returns the two of `hubs` that are nearest to `position`, or the only one twice.
    fn nearest_two(&self, position: UnitVector, hubs: impl Iterator<Item = usize>) -> [usize; 2] {
        let mut first = (u64::MAX, 0);
        let mut second = (u64::MAX, 0);
        for hub in hubs {
            let candidate = (position.proximity_key(self.hubs[hub].position), hub);
            second = second.min(first.max(candidate));
            first = first.min(candidate);
        }
        [first.1, if second.0 == u64::MAX { first.1 } else { second.1 }]
    }
}

/// A location and the hubs through which its traffic enters the backbone.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BackboneEntry {
    position: UnitVector,
    /// The index of each hub and the length of the path to it in km, nearest first.
    hubs: [(usize, f64); 2],
}

impl BackboneEntry {
    /// Attaches a location to the hubs of `country`. If the graph has none, the nearest hub's country is used.
    pub(crate) fn new(position: UnitVector, country: Option<Country>) -> BackboneEntry {
        let graph = &*GRAPH;
        let hubs = country.and_then(|country| graph.hubs_by_country.get(&country)).unwrap_or_else(|| {
            let [nearest, _] = graph.nearest_two(position, 0..graph.hubs.len());
            &graph.hubs_by_country[&graph.hubs[nearest].country]
        });
        let access = |hub: usize| (hub, position.distance_km(graph.hubs[hub].position) * ACCESS_STRETCH);
        BackboneEntry { position, hubs: graph.nearest_two(position, hubs.iter().copied()).map(access) }
    }

    /// Returns an entry at each hub, in the order of their indices.
    pub(crate) fn at_each_hub() -> impl Iterator<Item = BackboneEntry> {
        let hubs = GRAPH.hubs.iter().enumerate();
        hubs.map(|(index, hub)| BackboneEntry { position: hub.position, hubs: [(index, 0.0); 2] })
    }

    pub(crate) fn nearest_hub(&self) -> usize {
        self.hubs[0].0
    }
}

/// The shortest paths from all hubs to one site, such as a cluster.
#[derive(Debug)]
pub(crate) struct BackbonePaths {
    pub(crate) site: BackboneEntry,
    /// For each hub, the length of its path in km, and the next hub on it. The last hub points to itself.
    from_hubs: Box<[(u32, usize)]>,
}

impl BackbonePaths {
    /// Runs Dijkstra's algorithm from `point`. Without a `country`, it is inferred from the coordinates.
    pub(crate) fn to_site(point: GeoPoint, country: Option<Country>) -> BackbonePaths {
        let graph = &*GRAPH;
        let position = UnitVector::from_point(point);
        let site = BackboneEntry::new(position, country.or_else(|| Some(likely_country(point))));
        let mut from_hubs = vec![(u32::MAX, 0); graph.hubs.len()];
        let mut queue = BinaryHeap::from(site.hubs.map(|(hub, km)| Reverse((km as u32, hub, hub))));
        while let Some(Reverse((km, hub, next))) = queue.pop() {
            if from_hubs[hub].0 == u32::MAX {
                from_hubs[hub] = (km, next);
                if graph.hubs[hub].is_stub && hub != next {
                    continue;
                }
                let links = graph.hubs[hub].links.iter().filter(|(to, _)| from_hubs[*to].0 == u32::MAX);
                queue.extend(links.map(|&(to, link_km)| Reverse((km + link_km, to, hub))));
            }
        }
        BackbonePaths { site, from_hubs: from_hubs.into() }
    }

    /// Returns the length of the shortest path from `from`, and its first hub unless the path is direct.
    #[inline]
    fn shortest_path(&self, from: &BackboneEntry) -> (f64, Option<usize>) {
        let [first, second] = from.hubs.map(|(hub, km)| (km + f64::from(self.from_hubs[hub].0), hub));
        let (km, hub) = if second.0 < first.0 { second } else { first };
        let shares_hub = from.hubs.iter().any(|a| self.site.hubs.iter().any(|b| a.0 == b.0));
        if shares_hub || km < METRO_DETOUR_KM_MAX {
            let direct_km = from.position.distance_km(self.site.position);
            // Path lengths are rounded down to whole kilometers.
            if (shares_hub || direct_km < METRO_KM) && direct_km * ACCESS_STRETCH < km + 1.0 {
                return (direct_km * ACCESS_STRETCH, None);
            }
        }
        (km, Some(hub))
    }

    #[inline]
    pub(crate) fn distance_km(&self, from: &BackboneEntry) -> f64 {
        self.shortest_path(from).0
    }

    /// Returns the names of the hubs on that path, except for those in the metro area of either end.
    pub(crate) fn hub_names(&self, from: &BackboneEntry) -> Vec<&'static str> {
        let next = |hub: &usize| Some(self.from_hubs[*hub].1).filter(|next| next != hub);
        let hubs = std::iter::successors(self.shortest_path(from).1, next).map(|hub| &GRAPH.hubs[hub]);
        let ends = [from.position, self.site.position];
        let is_between = |hub: &&Hub| ends.iter().all(|end| end.distance_km(hub.position) >= METRO_KM);
        hubs.filter(is_between).map(|hub| hub.name).collect()
    }
}

/// Returns the length of the path to a site in `site_country` from the nearby hubs of `client_country`.
pub fn border_detour_km(point: GeoPoint, client_country: Country, site_country: Country) -> f64 {
    let client = BackboneEntry::new(UnitVector::from_point(point), Some(client_country));
    let paths = BackbonePaths::to_site(point, Some(site_country));
    client.hubs.map(|(hub, _)| f64::from(paths.from_hubs[hub].0)).into_iter().fold(f64::INFINITY, f64::min)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::geo::cities::{DataCenterCity, all_cities, find_by_name};
    use crate::topology::geo::countries::{continent, is_known_country};

    fn client_in(city: &DataCenterCity) -> BackboneEntry {
        BackboneEntry::new(UnitVector::from_point(city.point()), Some(city.country()))
    }

    fn hubs_between(client: &str, site: &str) -> String {
        let [client, site] = [client, site].map(|name| find_by_name(name)[0]);
        BackbonePaths::to_site(site.point(), None).hub_names(&client_in(client)).join(", ")
    }

    #[test]
    fn graph_is_connected_and_no_link_is_shorter_than_the_great_circle() {
        let graph = HubGraph::parse(GRAPH_TEXT).unwrap();
        let paths = BackbonePaths::to_site(find_by_name("London")[0].point(), None);
        for (hub, (km, _)) in graph.hubs.iter().zip(&paths.from_hubs) {
            assert!(*km < 30_000, "{} is unreachable", hub.name);
            for (index, &(to, km)) in hub.links.iter().enumerate() {
                let link = format!("{} - {}", hub.name, graph.hubs[to].name);
                let straight_km = hub.position.distance_km(graph.hubs[to].position);
                assert!(f64::from(km - HOP_KM) >= straight_km, "{link} is too short");
                assert!(hub.links[..index].iter().all(|other| other.0 != to), "{link} is listed twice");
            }
        }
        assert!(graph.hubs_by_country.keys().all(is_known_country));
    }

    #[test]
    fn every_intercontinental_link_names_its_route() {
        let uncommented: Vec<&str> = GRAPH_TEXT.lines().filter(|line| !line.contains('#')).collect();
        let graph = HubGraph::parse(uncommented.join("\n").leak()).unwrap();
        for hub in &graph.hubs {
            for other in hub.links.iter().map(|(to, _)| &graph.hubs[*to]) {
                assert_eq!(continent(hub.country), continent(other.country), "{} - {}", hub.name, other.name);
            }
        }
    }

    #[test]
    fn invalid_lines_are_reported_with_their_number() {
        for line in ["A: 3 4 DE", "C: 91 0 DE", "C: 1 1", "A - C", "A - B 12x", "A B"] {
            let error =
                HubGraph::parse(format!("A: 1 2 DE\nB: 2 3 FR # comment\n{line}").leak()).unwrap_err();
            assert!(error.starts_with("line 3 "), "{line}: {error}");
        }
    }

    #[test]
    fn path_names_the_hubs_between_its_ends() {
        assert_eq!(hubs_between("Johannesburg", "London"), "Cape Town, Lisbon");
        assert_eq!(hubs_between("Mumbai", "Singapore"), "Chennai");
        assert_eq!(hubs_between("Philadelphia", "New York"), "");
        assert!(!hubs_between("Johannesburg", "Singapore").contains("Mauritius"));
    }

    #[test]
    fn every_city_is_nearest_to_a_site_in_that_city() {
        for city in all_cities() {
            let km = BackbonePaths::to_site(city.point(), None).distance_km(&client_in(city));
            assert!(km < 1.0, "{}: {km} km", city.name);
        }
        // Buffalo is much nearer to a Canadian hub than to one in its own country.
        let buffalo = GeoPoint::new(42.89, -78.88).unwrap();
        let client = BackboneEntry::new(UnitVector::from_point(buffalo), Country::parse("US"));
        assert!(BackbonePaths::to_site(buffalo, None).distance_km(&client) < 1.0);
    }

    #[test]
    fn every_site_in_mainland_china_beats_every_site_abroad_for_clients_there() {
        let china = Country::parse("CN").unwrap();
        let (inside, abroad): (Vec<_>, Vec<_>) = all_cities().partition(|city| city.country() == china);
        let paths = |cities: &[&DataCenterCity]| -> Vec<BackbonePaths> {
            cities.iter().map(|city| BackbonePaths::to_site(city.point(), None)).collect()
        };
        let domestic = paths(&inside);
        let foreign = paths(&abroad);
        for city in inside {
            let km = |paths: &BackbonePaths| paths.distance_km(&client_in(city));
            let farthest = domestic.iter().map(km).fold(0.0, f64::max);
            assert!(foreign.iter().all(|paths| km(paths) > farthest), "{}", city.name);
        }
    }

    #[test]
    fn location_without_a_country_uses_the_nearest_hub() {
        let client = BackboneEntry::new(UnitVector::from_point(find_by_name("Durban")[0].point()), None);
        assert!(["Johannesburg", "Maputo"].contains(&GRAPH.hubs[client.nearest_hub()].name));
    }
}
