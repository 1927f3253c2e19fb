//! Gets the routing maps of a load, either from the map cache alone or by reading the GeoIP databases.

use std::cell::OnceCell;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::ConfigLoader;
use super::geo_data::GeoData;
use super::map_cache::{self, CachedDatabaseInfo, request_table_paths};
use steerdns_config::diagnostic::{Diagnostic, has_errors};
use steerdns_config::server::ServerConfig;
use steerdns_core::authority::plan::RoutingMap;
use steerdns_core::authority::plan::input::PlanInput;
use steerdns_core::authority::plan::router::{MapSpec, build_maps};
use steerdns_core::steering::address_weights::LocatedRangesCache;
use steerdns_core::steering::compile::{PendingMap, PolicyMap};
use steerdns_core::topology::geo::location_table::LocationTable;

pub(super) struct MapLoader<'a> {
    pub(super) loader: ConfigLoader<'a>,
    pub(super) server: &'a ServerConfig,
    pub(super) specs: &'a [MapSpec],
    pub(super) parts: &'a PlanInput,
    /// Whether an expectation needs the location table.
    pub(super) needs_locations: bool,
}

pub(super) struct LoadedMaps {
    pub(super) maps: Vec<Arc<RoutingMap>>,
    pub(super) databases: Vec<CachedDatabaseInfo>,
    pub(super) geo_fingerprint: u64,
    /// Absent if the maps are from the cache, unless an expectation needs it.
    pub(super) locations: Option<LocationTable>,
    /// When compilation started, plus any time that it spent reading the location table.
    pub(super) compile_start: Instant,
}

impl MapLoader<'_> {
    /// Returns `None` if caching is off, or the databases must be read.
    pub(super) fn load_from_cache(&self, geo_data: &mut GeoData) -> Option<LoadedMaps> {
        let ConfigLoader { map_cache: cache, assume_databases_unchanged, .. } = self.loader;
        let cache = cache?;
        let state_dir = &self.server.state;

        let databases =
            cache.unchanged_databases(state_dir, &self.server.geoip.databases, assume_databases_unchanged)?;
        let geo_fingerprint = map_cache::geo_fingerprint(&databases, geo_data);
        let tables =
            cache.find_request_tables(request_table_paths(state_dir, geo_fingerprint, databases.len()));
        if tables.is_none() && !assume_databases_unchanged {
            return None;
        }
        geo_data.request_tables = tables;

        // The location table is large, so it is read only if a map is missing or an expectation needs it.
        let cached_maps = cache.find_maps(state_dir, geo_fingerprint);
        let mut compile_start = Instant::now();
        let table = OnceCell::new();
        let read_table = || {
            let started = Instant::now();
            (map_cache::read_cached_locations(state_dir, geo_fingerprint), started.elapsed())
        };
        let maps =
            self.build_maps(geo_fingerprint, cached_maps, || table.get_or_init(read_table).0.as_ref())?;
        if self.needs_locations {
            table.get_or_init(read_table).0.as_ref()?;
        }

        geo_data.database_files.clone_from(&databases);
        let (locations, read_time) = table.into_inner().unwrap_or((None, Duration::ZERO));
        compile_start += read_time;
        let locations = if self.needs_locations { locations } else { None };
        Some(LoadedMaps { maps, databases, geo_fingerprint, locations, compile_start })
    }

    /// Returns `None` if `diagnostics` has an error afterward.
    pub(super) fn load_from_databases(
        &self,
        geo_data: &mut GeoData,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Option<LoadedMaps> {
        let ConfigLoader { file_system, open_database, map_cache: cache, earlier_load, .. } = self.loader;
        let databases = geo_data.read_databases(&self.server.geoip, file_system, open_database, diagnostics);
        if has_errors(diagnostics) {
            return None;
        }

        geo_data.database_files.clone_from(&databases);
        let geo_fingerprint = map_cache::geo_fingerprint(&databases, geo_data);
        let (locations, cached_maps) = match (cache, earlier_load) {
            (Some(cache), _) => {
                (geo_data.take_location_table(), cache.find_maps(&self.server.state, geo_fingerprint))
            }
            (None, Some(earlier)) if earlier.geo_fingerprint == geo_fingerprint => {
                (earlier.locations.clone(), map_cache::shareable_maps(&earlier.plan.maps))
            }
            (None, _) => (geo_data.build_location_table(), HashMap::new()),
        };

        let compile_start = Instant::now();
        let maps = self.build_maps(geo_fingerprint, cached_maps, || Some(&locations)).unwrap_or_default();
        Some(LoadedMaps { maps, databases, geo_fingerprint, locations: Some(locations), compile_start })
    }

    /// Compiles the maps that `cached_maps` lacks. Returns `None` if that needs the location table, and there is none.
    fn build_maps<'l>(
        &self,
        geo_fingerprint: u64,
        mut cached_maps: HashMap<u128, PolicyMap>,
        get_locations: impl Fn() -> Option<&'l LocationTable>,
    ) -> Option<Vec<Arc<RoutingMap>>> {
        let ranges = LocatedRangesCache::default();
        build_maps(self.specs, self.parts, geo_fingerprint, |fingerprint, input| {
            match cached_maps.remove(&fingerprint) {
                Some(map) if self.loader.earlier_load.is_some() => Some(PendingMap::with_final_tries(map)),
                Some(map) => Some(map.into()),
                None => Some(input.compile_shareable(get_locations()?, &ranges)),
            }
        })
    }
}
