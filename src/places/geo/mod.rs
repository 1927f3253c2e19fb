//! Geography: the place of every address, countries, distances, and the map from addresses to ranked lists.

mod atlas;
pub mod cities;
mod cities_table;
pub mod coast;
pub mod countries;
mod country_table;
pub mod database;
pub mod embedded;
pub mod geofeed;
pub mod geofeed_packed;
pub mod globe;
mod land;
mod layer;
pub mod packed;
pub mod place;
pub mod places;
mod places_packed;
pub mod prefix_map;
mod record;
pub mod region_table;
#[cfg(test)]
mod samples;
pub mod sources;
mod subdivisions;
mod table_file;
mod tree;
pub mod vector;
pub mod vicinity;
