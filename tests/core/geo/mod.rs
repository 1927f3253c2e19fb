//! Tests of geolocation data and address maps.

mod builtin_geoip;
mod damaged_databases;
mod geo_files;
mod geoip;
mod merging;
mod shared_tries;
