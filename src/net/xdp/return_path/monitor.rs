//! Keeps the queue threads' copy of the kernel's routes and neighbors up to date.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use arc_swap::ArcSwap;

pub(in crate::xdp) use super::kernel_tables::MAX_ROUTES;
use super::kernel_tables::{read_egress_links, read_neighbors, read_routes};
use super::netlink::{NetlinkClient, RouteNotifications, TableChange};
use super::{EgressLink, KernelRoute, ReturnPaths, RouteRanges, address_key};

/// After reading the kernel's tables, the monitor pauses for this multiple of the read's duration, so that
/// constant route changes use at most a tenth of a core.
const PAUSE_FACTOR: u32 = 9;

/// Follows the kernel's routes and neighbors for one XDP interface.
#[derive(Debug)]
pub(in crate::xdp) struct RouteMonitor {
    /// The copy that the queue threads read.
    pub(in crate::xdp) paths: Arc<ArcSwap<ReturnPaths>>,
    xdp_index: u32,
    notifications: RouteNotifications,
    links: Vec<EgressLink>,
    /// The interface index and [`address_key`] of each router that the routes use.
    gateways: BTreeSet<(u32, u128)>,
    /// What must be read again.
    outdated: TableChange,
    paused_until: Instant,
}

impl RouteMonitor {
    /// Reads the routes from the listen addresses `sources` for the interface with index `xdp_index`, and
    /// subscribes to changes. Fails with `QuotaExceeded` if there are too many routes.
    pub(in crate::xdp) fn start(xdp_index: u32, sources: &BTreeSet<SocketAddr>) -> io::Result<RouteMonitor> {
        let mut monitor = RouteMonitor {
            paths: Arc::default(),
            xdp_index,
            notifications: RouteNotifications::subscribe()?,
            links: Vec::new(),
            gateways: BTreeSet::new(),
            outdated: TableChange::Routes,
            paused_until: Instant::now(),
        };
        monitor.refresh(sources)?;
        Ok(monitor)
    }

    /// Updates the copy if the kernel's tables or the listen addresses `sources` have changed. Fails with
    /// `QuotaExceeded` if there are too many routes. After any error, all responses go through sockets until a
    /// later call succeeds.
    pub(in crate::xdp) fn refresh(&mut self, sources: &BTreeSet<SocketAddr>) -> io::Result<()> {
        self.outdated = self.outdated.max(self.notifications.take_changes());
        if !self.paths.load().routes.iter().map(|(source, _)| source).eq(sources) {
            self.outdated = TableChange::Routes;
        }
        self.paths.load().request_verification();
        let started = Instant::now();
        if self.outdated == TableChange::None || started < self.paused_until {
            return Ok(());
        }
        let (paths, result) = match self.read_outdated_tables(sources) {
            Ok(paths) => (paths, Ok(())),
            Err(error) => (ReturnPaths::default(), Err(error)),
        };
        paths.request_verification();
        self.paths.store(Arc::new(paths));
        self.outdated = if result.is_ok() { TableChange::None } else { TableChange::Routes };
        self.paused_until = Instant::now() + started.elapsed() * PAUSE_FACTOR;
        result
    }

    /// Returns whether the copy reflects all changes that the kernel had reported at the last refresh.
    pub(in crate::xdp) fn is_current(&self) -> bool {
        self.outdated == TableChange::None
    }

    /// Reads the neighbors, and also the links and routes if they may have changed. Returns the new copy.
    fn read_outdated_tables(&mut self, sources: &BTreeSet<SocketAddr>) -> io::Result<ReturnPaths> {
        let mut client = NetlinkClient::open()?;
        if self.outdated == TableChange::Neighbors {
            let previous = self.paths.load();
            let neighbors = read_neighbors(&mut client, &self.links)?;
            let paths = ReturnPaths { routes: previous.routes.clone(), neighbors };
            // The kernel switches between IPv6 routers when one becomes unreachable, and reports no route change.
            let is_unchanged = |&(link, key): &(u32, u128)| {
                paths.find_neighbor(link, key).is_some() == previous.find_neighbor(link, key).is_some()
            };
            if self.gateways.iter().all(is_unchanged) {
                return Ok(paths);
            }
        }
        self.links = read_egress_links(&mut client, self.xdp_index)?;
        let routes = read_routes(&mut client, &self.links, sources)?;
        self.gateways = list_gateways(&routes);

        Ok(ReturnPaths { routes, neighbors: read_neighbors(&mut client, &self.links)? })
    }
}

/// Returns the interface index and [`address_key`] of each router in `routes`.
fn list_gateways(routes: &[(SocketAddr, RouteRanges)]) -> BTreeSet<(u32, u128)> {
    // Most listen addresses share their routes.
    let mut seen = BTreeSet::new();
    let distinct = routes.iter().filter(|(_, ranges)| seen.insert(ranges.as_ptr()));
    let next_hops = distinct.flat_map(|(_, ranges)| ranges.iter()).flat_map(|(_, route)| match route {
        KernelRoute::NextHops(next_hops) => &next_hops[..],
        KernelRoute::Missing | KernelRoute::Rejected => &[],
    });
    next_hops.filter_map(|hop| Some((hop.link.index, address_key(hop.gateway?)))).collect()
}
