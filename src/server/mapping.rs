//! The world map: which cluster serves which places. The places of clients are read from the disk for the first map, and dropped when no
//! further one is asked for.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, TryLockError};
use std::time::{Duration, Instant};

use super::alerting::unix_now;
use crate::base::lock::lock_ignore_poison;
use crate::dns::wire::name::Name;
use crate::io::admin::backend::MapRequest;
use crate::places::cluster::IpFamily;
use crate::server::stats::Stats;
use crate::serving::impact::client_locations::{AreaPopulation, ClientLocations};
use crate::serving::impact::coverage_map::CoverageMap;
use crate::serving::plan::{Plan, RouteRole, ServiceRoute};
use crate::serving::snapshot::{Snapshot, SnapshotCell};

/// How long the places stay in memory after the last map: with a City database they take some ten MB.
const KEPT: Duration = Duration::from_secs(600);
/// How many minutes back the map looks for queries.
const MINUTES: u16 = 15;

/// Computes the map.
pub(super) struct Mapper {
    live: Arc<SnapshotCell>,
    stats: Arc<Stats>,
    known: Mutex<Option<Known>>,
}

/// The places of clients under one Plan.
struct Known {
    plan: Arc<Plan>,
    /// The places, or why they cannot be read. An error is kept, too, since each try may read whole databases.
    whereabouts: Result<Arc<ClientLocations>, String>,
    /// Whether only the embedded country table locates clients.
    is_by_country: bool,
    /// The places of clients in each map of the Plan, by the map's number.
    residents: HashMap<u16, Arc<[AreaPopulation]>>,
    looked: Instant,
}

/// The places of a route's clients.
struct Clients {
    whereabouts: Arc<ClientLocations>,
    residents: Arc<[AreaPopulation]>,
    /// Whether only the embedded country table locates clients.
    is_by_country: bool,
}

impl Mapper {
    pub(super) fn new(live: &Arc<SnapshotCell>, stats: &Arc<Stats>) -> Mapper {
        Mapper { live: Arc::clone(live), stats: Arc::clone(stats), known: Mutex::default() }
    }

    /// Computes the map of a service. It may take long, and reads the disk.
    ///
    /// # Errors
    /// A sentence: there is no such service, or the GeoIP files are not those in force.
    pub(super) fn territory(&self, of: &MapRequest) -> Result<CoverageMap, String> {
        let family = match of.rtype.as_deref() {
            None | Some("A") => IpFamily::V4,
            Some("AAAA") => IpFamily::V6,
            Some(other) => return Err(format!("`{other}` is not steered: A and AAAA are")),
        };
        let snapshot = arc_swap::Guard::into_inner(self.live.load());
        let route = route(&snapshot, of.service.as_deref(), family)?;
        let Clients { whereabouts, residents, is_by_country } = self.known(&snapshot, route)?;
        let asked = self.stats.asked_of_late(MINUTES, unix_now().as_secs());
        let territory = CoverageMap::new(&snapshot, route, &whereabouts, &residents, asked.into_iter());
        Ok(if is_by_country { territory.with_country_only_hint() } else { territory })
    }

    /// The places of a route's clients. Concurrent calls wait for the one that reads them.
    fn known(&self, snapshot: &Snapshot, route: &ServiceRoute) -> Result<Clients, String> {
        let mut known = lock_ignore_poison(&self.known);
        let plan = &snapshot.plan;
        if known.as_ref().is_none_or(|known| !known.plan.is_from_same_load(plan)) {
            *known = None;
            let sources = self.stats.sources();
            let is_by_country = sources.uses_country_table();
            let whereabouts =
                sources.build_location_table().map(|places| Arc::new(ClientLocations::new(&places)));
            let (plan, residents) = (Arc::clone(plan), HashMap::new());
            *known = Some(Known { plan, whereabouts, is_by_country, residents, looked: Instant::now() });
        }
        let Some(known) = known.as_mut() else { return Err("the map is not known".into()) };
        // An error does not renew the time, so that it expires, and reading is tried again, even if maps are asked for all the time.
        let whereabouts = known.whereabouts.clone()?;
        known.looked = Instant::now();
        let find = || whereabouts.compute_populations(&plan.maps[usize::from(route.map)].policy_map).into();
        let residents = Arc::clone(known.residents.entry(route.map).or_insert_with(find));
        Ok(Clients { whereabouts, residents, is_by_country: known.is_by_country })
    }

    /// Drops the places once no map has been asked for during `KEPT`; runs for ever.
    pub(super) async fn forget(self: Arc<Mapper>) {
        let mut tick = tokio::time::interval(KEPT / 10);
        loop {
            tick.tick().await;
            let mut known = match self.known.try_lock() {
                Ok(known) => known,
                Err(TryLockError::Poisoned(broken)) => broken.into_inner(),
                // The places are being read, which may take seconds: this thread must not wait, since alerting may need it.
                Err(TryLockError::WouldBlock) => continue,
            };
            *known = known.take().filter(|known| known.looked.elapsed() < KEPT);
        }
    }
}

/// The route of a service in a family. Without a name: that of the service with the greatest demand, except names of single clusters.
fn route<'s>(
    snapshot: &'s Snapshot,
    service: Option<&str>,
    family: IpFamily,
) -> Result<&'s ServiceRoute, String> {
    let plan = &*snapshot.plan;
    let named = service
        .map(|name| Name::parse(name, Some(&Name::root())).map_err(|error| format!("`{name}`: {error}")));
    let named = named.transpose()?;
    let of = |route: &ServiceRoute| &plan.services[route.service.0 as usize];
    let is_it = |route: &&ServiceRoute| {
        let is_named = named.as_ref().map_or(route.is_steering(), |name| *name == of(route).owner);
        (route.family == family || route.role == RouteRole::Alias) && is_named
    };
    let routes = plan.routes.iter().filter(is_it);
    // Of a service that answers CNAME, the route that chooses its target.
    let order = |a: &&ServiceRoute, b: &&ServiceRoute| {
        a.is_steering().cmp(&b.is_steering()).then(of(a).demand.total_cmp(&of(b).demand))
    };
    routes.max_by(order).ok_or_else(|| match service {
        Some(name) => format!("no service is called `{name}` in this family"),
        None => "nothing is steered in this family".into(),
    })
}
