//! Computes the world map, which shows the cluster that serves each location. Client locations are read from
//! disk for the first request, and evicted when requests stop.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, TryLockError};
use std::time::{Duration, Instant};

use crate::process::threads::delaying_interval;
use crate::stats::ServerStats;
use steerdns_core::authority::impact::client_locations::{AreaPopulation, ClientLocations};
use steerdns_core::authority::impact::coverage_map::CoverageMap;
use steerdns_core::authority::plan::{Plan, RouteAnswer, ServiceRoute};
use steerdns_core::authority::snapshot::{Snapshot, SnapshotCell};
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::topology::cluster::IpFamily;
use steerdns_io::admin::error::AdminError;
use steerdns_io::admin::requests::MapRequest;
use steerdns_io::clock::unix_now;

/// How long client locations stay in memory after the last request. With a City database they take tens of
/// MB.
const LOCATION_CACHE_TTL: Duration = Duration::from_mins(10);

pub(crate) struct WorldMapBuilder {
    snapshot_cell: Arc<SnapshotCell>,
    stats: Arc<ServerStats>,
    cache: Mutex<Option<ClientLocationCache>>,
}

/// Cached client locations for one plan.
struct ClientLocationCache {
    plan: Arc<Plan>,
    /// The locations, or why they could not be read.
    locations: Result<Arc<ClientLocations>, String>,
    /// Whether clients are located only by the built-in country table.
    is_country_level: bool,
    /// The client locations for each policy map of the plan, by map index.
    clients_by_map: HashMap<u16, Arc<[AreaPopulation]>>,
    last_used: Instant,
}

struct RouteClients {
    locations: Arc<ClientLocations>,
    clients: Arc<[AreaPopulation]>,
    /// Whether clients are located only by the built-in country table.
    is_country_level: bool,
}

impl WorldMapBuilder {
    pub(crate) fn new(snapshot_cell: &Arc<SnapshotCell>, stats: &Arc<ServerStats>) -> WorldMapBuilder {
        WorldMapBuilder {
            snapshot_cell: Arc::clone(snapshot_cell),
            stats: Arc::clone(stats),
            cache: Mutex::default(),
        }
    }

    /// Computes the world map of the requested service, which shows the cluster that serves each client
    /// location. This can be slow and reads from disk.
    ///
    /// # Errors
    /// Fails if the service does not exist, or if the client locations are unavailable.
    pub(crate) fn build_map(&self, request: &MapRequest) -> Result<CoverageMap, AdminError> {
        let family = match request.rtype.as_deref() {
            None | Some("A") => IpFamily::V4,
            Some("AAAA") => IpFamily::V6,
            Some(other) => {
                return Err(AdminError::invalid(format!(
                    "unsupported record type `{other}`: expected A or AAAA"
                )));
            }
        };
        let snapshot = arc_swap::Guard::into_inner(self.snapshot_cell.load());
        let route = find_route(&snapshot, request.service.as_deref(), family)?;
        let RouteClients { locations, clients, is_country_level } =
            self.load_route_clients(&snapshot, route).map_err(AdminError::conflict)?;
        let recent_queries = self.stats.metrics.recent_client_networks(unix_now().as_secs());
        let map = CoverageMap::new(&snapshot, route, &locations, &clients, recent_queries.into_iter());
        Ok(if is_country_level { map.with_country_only_hint() } else { map })
    }

    /// Loads the GeoIP locations if they are not cached. Concurrent callers wait for the load.
    fn load_route_clients(&self, snapshot: &Snapshot, route: &ServiceRoute) -> Result<RouteClients, String> {
        let mut cache = lock_ignore_poison(&self.cache);
        let plan = &snapshot.plan;
        // The outdated locations are freed before the new ones are read.
        drop(cache.take_if(|cache| !cache.plan.is_from_same_load(plan)));
        let cache = cache.get_or_insert_with(|| {
            let sources = self.stats.state.geo_sources();
            ClientLocationCache {
                plan: Arc::clone(plan),
                locations: sources.client_locations().map(Arc::new),
                is_country_level: sources.uses_country_table(),
                clients_by_map: HashMap::new(),
                last_used: Instant::now(),
            }
        });
        // An error does not refresh `last_used`, so it expires and the load is retried even if maps are
        // requested constantly.
        let locations = cache.locations.clone()?;
        cache.last_used = Instant::now();
        let find = || locations.compute_populations(&plan.map(route.map).policy_map).into();
        let clients = Arc::clone(cache.clients_by_map.entry(route.map).or_insert_with(find));
        Ok(RouteClients { locations, clients, is_country_level: cache.is_country_level })
    }

    /// Frees the cached locations whenever no map has been requested for `LOCATION_CACHE_TTL`. Never returns.
    pub(crate) async fn evict_idle_cache(self: Arc<WorldMapBuilder>) {
        let mut tick = delaying_interval(LOCATION_CACHE_TTL / 10);
        loop {
            tick.tick().await;
            let mut cache = match self.cache.try_lock() {
                Ok(cache) => cache,
                Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
                // The locations are being loaded, which can take a while. Do not block this thread, because
                // alerting may need it.
                Err(TryLockError::WouldBlock) => continue,
            };
            *cache = cache.take().filter(|cache| cache.last_used.elapsed() < LOCATION_CACHE_TTL);
        }
    }
}

/// Without a `service`, picks the one with the highest demand, excluding names that always answer with a
/// single cluster.
fn find_route<'s>(
    snapshot: &'s Snapshot,
    service: Option<&str>,
    family: IpFamily,
) -> Result<&'s ServiceRoute, AdminError> {
    let plan = &*snapshot.plan;
    let wanted_name = service.map(|name| {
        Name::parse(name, Some(&Name::root())).map_err(|error| format!("invalid name `{name}`: {error}"))
    });
    let wanted_name = wanted_name.transpose().map_err(AdminError::invalid)?;
    let service_for = |route: &ServiceRoute| plan.service(route.service);
    let is_match = |route: &&ServiceRoute| {
        let name_matches =
            wanted_name.as_ref().map_or(route.is_steering(), |name| name == plan.route_name(route));
        (route.family == family || route.answer == RouteAnswer::Alias) && name_matches
    };
    let routes = plan.routes.iter().filter(is_match);
    // For a service that answers with a CNAME, prefer the route that selects its target.
    let order = |a: &&ServiceRoute, b: &&ServiceRoute| {
        a.is_steering().cmp(&b.is_steering()).then(service_for(a).demand.total_cmp(&service_for(b).demand))
    };
    routes.max_by(order).ok_or_else(|| match service {
        Some(name) => {
            AdminError::not_found(format!("no service `{name}` is configured for {} queries", family.rtype()))
        }
        None => {
            AdminError::not_found(format!("no service is configured to steer {} queries", family.rtype()))
        }
    })
}
