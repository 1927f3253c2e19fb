//! Where networks and their neighbours are: countries, cells and carriers.

use std::collections::BTreeMap;

use crate::places::cluster::Family;
use crate::places::geo::place::{Country, Place, Point};
use crate::places::geo::places::Places;
use crate::steering::census::{clients, starts};

/// The sides of a cell, in degrees.
const CELL_DEGREES: f64 = 5.0;

/// A square within a country, by its place in a grid of the globe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cell(i8, i8);

impl Cell {
    pub(super) fn of(point: Point) -> Cell {
        let step = |degrees: f64| (degrees / CELL_DEGREES).floor() as i8;
        Cell(step(point.lat()), step(point.lon()))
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
    carriers: Vec<u32>,
}

/// The cells of all countries in which there are clients.
#[derive(Debug)]
pub(super) struct Ground(BTreeMap<Country, BTreeMap<Cell, Clients>>);

/// The middle of a cell's clients, and the carriers that have some of them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Spot<'g> {
    pub(super) cell: Cell,
    pub(super) middle: Point,
    carriers: &'g [u32],
}

impl Spot<'_> {
    pub(super) fn carriers(&self) -> impl Iterator<Item = u32> {
        self.carriers.iter().copied()
    }

    pub(super) fn has(&self, carrier: u32) -> bool {
        self.carriers.binary_search(&carrier).is_ok()
    }
}

impl Ground {
    pub(super) fn new(places: &Places) -> Ground {
        let mut counts = vec![0.0; places.known.len()];
        for family in Family::ALL {
            let mut all = starts(family, places).peekable();
            while let Some((first, place)) = all.next() {
                let last = all.peek().map_or(u64::MAX, |next| next.0 - 1);
                counts[place as usize] += clients(family, first, last);
            }
        }
        let mut countries: BTreeMap<Country, BTreeMap<Cell, Clients>> = BTreeMap::new();
        for (place, count) in places.known.iter().zip(counts) {
            let Some((country, point)) = located(place) else { continue };
            let cell = countries.entry(country).or_default().entry(Cell::of(point)).or_default();
            cell.count += count;
            cell.lat += count * point.lat();
            cell.lon += count * point.lon();
            cell.carriers.extend(place.asn);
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

    /// The cells of all countries.
    pub(super) fn all(&self) -> impl Iterator<Item = (Country, Spot<'_>)> {
        self.0
            .iter()
            .flat_map(|(country, cells)| cells.iter().filter_map(|cell| Some((*country, spot(cell)?))))
    }
}

fn spot<'g>((cell, clients): (&Cell, &'g Clients)) -> Option<Spot<'g>> {
    // To a hundredth of a degree, a kilometre, so that a new database does not change each row.
    let mean = |sum: f64| (sum / clients.count * 100.0).round() / 100.0;
    let middle = Point::new(mean(clients.lat), mean(clients.lon))?;
    Some(Spot { cell: *cell, middle, carriers: &clients.carriers })
}

/// The country and the point of a place that has both.
pub(super) fn located(place: &Place) -> Option<(Country, Point)> {
    place.country.zip(place.point)
}
