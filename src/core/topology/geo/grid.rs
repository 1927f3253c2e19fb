//! The latitude/longitude grid on which the world map is drawn.

use super::land_data;
use super::location::{Country, GeoPoint};

/// Number of columns, from west to east.
pub const COLUMNS: usize = 180;
/// Number of rows, from north to south. The latitudes beyond them are nearly uninhabited.
pub const ROWS: usize = 94;

/// Width of a cell, in degrees of longitude.
const CELL_WIDTH_DEGREES: f64 = 2.0;
/// Height of a cell, in degrees of latitude. Cells are square at 41 degrees: Madrid, New York, Beijing.
const CELL_HEIGHT_DEGREES: f64 = 1.5;
/// Latitude of the northern edge.
const NORTH_EDGE_LAT: f64 = 84.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct WorldGridCell {
    row: u8,
    column: u8,
}

impl WorldGridCell {
    /// Creates the cell at `column` (from the west) and `row` (from the north). Returns `None` outside the
    /// grid.
    pub fn new(column: usize, row: usize) -> Option<WorldGridCell> {
        let cell = WorldGridCell { row: u8::try_from(row).ok()?, column: u8::try_from(column).ok()? };
        (column < COLUMNS && row < ROWS).then_some(cell)
    }

    /// Returns the cell that contains `point`, or `None` outside the grid.
    pub(crate) fn from_point(point: GeoPoint) -> Option<WorldGridCell> {
        let (x, y) = grid_position(point);
        // 180 degrees east equals 180 degrees west.
        if y < 0.0 { None } else { WorldGridCell::new(x as usize % COLUMNS, y as usize) }
    }

    pub fn column(self) -> usize {
        self.column.into()
    }

    pub fn row(self) -> usize {
        self.row.into()
    }

    /// Returns the cell's edges in degrees: west, north, east, south.
    pub fn bounds(self) -> [f64; 4] {
        let west = f64::from(self.column) * CELL_WIDTH_DEGREES - 180.0;
        let north = NORTH_EDGE_LAT - f64::from(self.row) * CELL_HEIGHT_DEGREES;
        [west, north, west + CELL_WIDTH_DEGREES, north - CELL_HEIGHT_DEGREES]
    }
}

/// Returns `(x, y)` in cells from the northwest corner. Also works for points outside the grid.
pub fn grid_position(point: GeoPoint) -> (f64, f64) {
    ((point.lon() + 180.0) / CELL_WIDTH_DEGREES, (NORTH_EDGE_LAT - point.lat()) / CELL_HEIGHT_DEGREES)
}

/// Returns all land cells, row by row, each with the country that covers most of it.
pub(crate) fn land_cells() -> Vec<(WorldGridCell, Country)> {
    let mut land = Vec::new();
    for (row, runs) in land_data::ROWS.iter().enumerate() {
        let mut column = 0;
        // Each run is a cell count followed by a two-letter code.
        for (count, owner) in runs.split(' ').map(|run| run.split_at(run.len() - 2)) {
            let next = column + count.parse::<usize>().unwrap_or(0);
            let cells = (column..next).filter_map(|column| WorldGridCell::new(column, row));
            // `--` means sea and does not parse as a country.
            land.extend(
                Country::parse(owner)
                    .into_iter()
                    .flat_map(|owner| cells.clone().map(move |cell| (cell, owner))),
            );
            column = next;
        }
    }
    land
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;
    use crate::topology::geo::countries;

    fn point(lat: f64, lon: f64) -> GeoPoint {
        GeoPoint::new(lat, lon).unwrap()
    }

    #[test]
    fn a_point_lies_within_its_cell() {
        for (lat, lon) in [(1.35, 103.82), (-34.6, -58.38), (83.99, -180.0), (-56.9, 179.99)] {
            let [west, north, east, south] = WorldGridCell::from_point(point(lat, lon)).unwrap().bounds();
            assert!(west <= lon && lon < east && south <= lat && lat <= north, "{lat} {lon}");
        }
        assert_eq!(
            WorldGridCell::from_point(point(0.0, 180.0)),
            WorldGridCell::from_point(point(0.0, -180.0))
        );
        assert_eq!(WorldGridCell::from_point(point(-77.85, 166.67)), None, "a station in Antarctica");
        assert_eq!(WorldGridCell::from_point(point(84.1, 0.0)), None);
    }

    #[test]
    fn land_cells_belong_to_the_right_countries() {
        let land: HashMap<WorldGridCell, Country> = land_cells().into_iter().collect();
        for row in super::land_data::ROWS {
            let counts = row.split(' ').map(|run| run[..run.len() - 2].parse::<usize>().unwrap());
            assert_eq!(counts.sum::<usize>(), COLUMNS, "{row}");
        }
        let country_at = |lat, lon| Some(land.get(&WorldGridCell::from_point(point(lat, lon))?)?.to_string());
        assert_eq!(country_at(50.1, 8.7).as_deref(), Some("DE"));
        assert_eq!(country_at(-23.5, -46.6).as_deref(), Some("BR"));
        assert_eq!(country_at(35.0, 105.0).as_deref(), Some("CN"));
        assert_eq!(country_at(0.0, -30.0), None, "the Atlantic");
        assert!(land.values().all(countries::is_known_country));
    }
}
