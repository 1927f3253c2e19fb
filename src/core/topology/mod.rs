//! Network topology: IP geolocation and the cluster inventory.

pub mod cluster;
pub mod geo;
