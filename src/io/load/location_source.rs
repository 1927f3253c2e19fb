//! Provides the location table after a load, which does not keep it in memory.

use std::path::PathBuf;

use super::LoadedConfig;
use super::disk::{local_file_system, open_regular_file};
use super::geo_data::GeoData;
use super::map_cache::read_cached_locations;
use steerdns_config::diagnostic::Severity;
use steerdns_config::server::GeoipConfig;
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::plan::market_drains::MarketMaps;
use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::topology::geo::location_table::LocationTable;

/// The geolocation sources of a loaded configuration.
#[derive(Clone, Debug)]
pub struct LocationSource {
    geoip: GeoipConfig,
    state_dir: PathBuf,
    fingerprint: u64,
}

impl LocationSource {
    pub fn new(loaded: &LoadedConfig) -> LocationSource {
        LocationSource {
            geoip: loaded.server.geoip.clone(),
            state_dir: loaded.server.state.clone(),
            fingerprint: loaded.geo_fingerprint,
        }
    }

    /// Reads the map cache, or else the databases and geofeeds.
    pub fn read(&self) -> Result<LocationTable, String> {
        if let Some(locations) = read_cached_locations(&self.state_dir, self.fingerprint) {
            return Ok(locations);
        }

        let mut diagnostics = Vec::new();
        let mut geo_data = GeoData::new(&self.geoip);
        geo_data.read_geofeeds(&self.geoip, local_file_system(), &[], &mut diagnostics);
        geo_data.database_files = geo_data.read_databases(
            &self.geoip,
            local_file_system(),
            Some(&open_regular_file),
            &mut diagnostics,
        );

        match diagnostics.into_iter().find(|diagnostic| diagnostic.severity == Severity::Error) {
            Some(error) => Err(format!("cannot read the GeoIP data: {}", error.message)),
            None => Ok(geo_data.take_location_table()),
        }
    }

    pub fn compile_market_drains(
        &self,
        plan: &Plan,
        drains: Vec<NodeSelector>,
    ) -> Result<MarketMaps, String> {
        Ok(plan.compile_market_drains(drains, &self.read()?, self.fingerprint))
    }
}
