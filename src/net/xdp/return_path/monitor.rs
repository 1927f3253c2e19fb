//! Keeps the queue threads' copy of the kernel's routes and neighbors up to date.
#![allow(clippy::disallowed_methods, reason = "I/O layer: limits the time spent on reading routes")]

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use arc_swap::ArcSwap;

pub(in crate::xdp) use super::kernel_tables::MAX_ROUTES;
use super::kernel_tables::{read_egress_links, read_neighbors, read_routes};
use super::netlink::{NetlinkClient, RouteNotifications, TableChange};
use super::{EgressLink, ReturnPaths};

/// After reading the kernel's tables, the monitor pauses for this many times as long as that took, so that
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
        let started = Instant::now();
        if self.outdated == TableChange::None || started < self.paused_until {
            return Ok(());
        }
        let (paths, result) = match self.read_outdated_tables(sources) {
            Ok(paths) => (paths, Ok(())),
            Err(error) => (ReturnPaths::default(), Err(error)),
        };
        self.paths.store(Arc::new(paths));
        self.outdated = if result.is_ok() { TableChange::None } else { TableChange::Routes };
        self.paused_until = Instant::now() + started.elapsed() * PAUSE_FACTOR;
        result
    }

    /// Reads the kernel's neighbors, and also its links and its routes from the listen addresses `sources` if
    /// they have changed. Returns the new copy.
    fn read_outdated_tables(&mut self, sources: &BTreeSet<SocketAddr>) -> io::Result<ReturnPaths> {
        let mut client = NetlinkClient::open()?;
        let routes = if self.outdated == TableChange::Routes {
            self.links = read_egress_links(&mut client, self.xdp_index)?;
            read_routes(&mut client, &self.links, sources)?
        } else {
            self.paths.load().routes.clone()
        };
        Ok(ReturnPaths { routes, neighbors: read_neighbors(&mut client, &self.links)? })
    }
}
