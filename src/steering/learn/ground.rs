//! Where networks and their neighbours are: countries, cells and carriers.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use crate::places::cluster::{ClusterId, IpFamily};
use crate::places::geo::location::{Country, GeoLocation, GeoPoint};
use crate::places::geo::location_table::LocationTable;
use crate::steering::census::{clients, starts};

/// The sides of a cell, in degrees.
const CELL_DEGREES: f64 = 5.0;

/// A square within a country, by its place in a grid of the globe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cell(i8, i8);

impl Cell {
    fn of(point: GeoPoint) -> Cell {
        let step = |degrees: f64| (degrees / CELL_DEGREES).floor() as i8;
        Cell(step(point.lat()), step(point.lon()))
    }
}

/// An autonomous system; `None`: no source has it. AS 0 is nobody's (RFC 7607).
pub(super) type Carrier = Option<NonZeroU32>;

/// Where a network belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Home {
    pub(super) country: Country,
    pub(super) cell: Cell,
    pub(super) carrier: Carrier,
}

impl Home {
    /// The home and the point of a place that has a country and a point.
    pub(super) fn of(place: &GeoLocation) -> Option<(Home, GeoPoint)> {
        let (country, point) = place.country.zip(place.point)?;
        Some((Home { country, cell: Cell::of(point), carrier: place.asn.and_then(NonZeroU32::new) }, point))
    }

    pub(super) fn country(self) -> Group {
        Group::Country(self.country)
    }

    pub(super) fn cell(self) -> Group {
        Group::Cell(self.country, self.cell)
    }

    /// The networks of the carrier in the country, since one AS number may have other routes in each country.
    pub(super) fn carrier(self) -> Group {
        Group::Carrier(self.country, self.carrier)
    }
}

/// Networks that may share their routes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Group {
    Country(Country),
    Cell(Country, Cell),
    Carrier(Country, Carrier),
}

impl Group {
    pub(super) fn country(self) -> Country {
        let (Group::Country(country) | Group::Cell(country, _) | Group::Carrier(country, _)) = self;
        country
    }
}

/// How much longer a group's route to a cluster takes than was thought.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Correction {
    pub(super) ms: f32,
    /// How many networks measured that.
    pub(super) networks: u32,
}

/// Corrections by group and cluster. That of a cell replaces its country's; that of a carrier adds to them.
#[derive(Debug, Default)]
pub(super) struct Corrections(pub(super) BTreeMap<(Group, ClusterId), Correction>);

impl Corrections {
    /// The correction for all carriers of a cell: its own, else its country's.
    pub(super) fn general(&self, home: Home, cluster: ClusterId) -> Option<Correction> {
        self.0.get(&(home.cell(), cluster)).or_else(|| self.0.get(&(home.country(), cluster))).copied()
    }

    /// The corrections of one group.
    pub(super) fn of(&self, group: Group) -> impl Iterator<Item = (ClusterId, Correction)> {
        let all = self.0.range((group, ClusterId(0))..=(group, ClusterId(u16::MAX)));
        all.map(|((_, cluster), correction)| (*cluster, *correction))
    }
}

/// The clients of a cell.
#[derive(Clone, Debug, Default)]
struct Clients {
    count: f64,
    /// The sums of their latitudes and longitudes.
    lat: f64,
    lon: f64,
    /// The carriers that have any of them, ascending.
    carriers: Vec<NonZeroU32>,
}

/// The cells of all countries in which there are clients.
#[derive(Debug)]
pub(super) struct Ground(BTreeMap<Country, BTreeMap<Cell, Clients>>);

/// The middle of a cell's clients, and the carriers that have some of them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Spot<'g> {
    pub(super) cell: Cell,
    pub(super) middle: GeoPoint,
    pub(super) carriers: &'g [NonZeroU32],
}

impl Ground {
    pub(super) fn new(places: &LocationTable) -> Ground {
        let mut counts = vec![0.0; places.locations.len()];
        for family in IpFamily::ALL {
            let mut all = starts(family, places).peekable();
            while let Some((first, place)) = all.next() {
                let last = all.peek().map_or(u64::MAX, |next| next.0 - 1);
                counts[place as usize] += clients(family, first, last);
            }
        }
        let mut countries: BTreeMap<Country, BTreeMap<Cell, Clients>> = BTreeMap::new();
        for (place, count) in places.locations.iter().zip(counts) {
            let Some((home, point)) = Home::of(place) else { continue };
            let cell = countries.entry(home.country).or_default().entry(home.cell).or_default();
            cell.count += count;
            cell.lat += count * point.lat();
            cell.lon += count * point.lon();
            cell.carriers.extend(home.carrier);
        }
        for cell in countries.values_mut().flat_map(BTreeMap::values_mut) {
            cell.carriers.sort_unstable();
            cell.carriers.dedup();
            cell.carriers.shrink_to_fit();
        }
        Ground(countries)
    }

    /// The cells of a country.
    pub(super) fn spots(&self, country: Country) -> impl Iterator<Item = Spot<'_>> {
        self.0.get(&country).into_iter().flatten().filter_map(spot)
    }
}

fn spot<'g>((cell, clients): (&Cell, &'g Clients)) -> Option<Spot<'g>> {
    // To a hundredth of a degree, a kilometre, so that a new database does not change each row.
    let mean = |sum: f64| (sum / clients.count * 100.0).round() / 100.0;
    let middle = GeoPoint::new(mean(clients.lat), mean(clients.lon))?;
    Some(Spot { cell: *cell, middle, carriers: &clients.carriers })
}
