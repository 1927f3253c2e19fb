//! The first phase of startup: binds the sockets, while the process still has its privileges.

use super::StartMode;
use crate::admin::bind_admin_listener;
use crate::error::StartError;
use crate::listeners::BoundListeners;
use crate::listeners::bind_policy::log_missing_addresses;
use crate::listeners::start_gate::StartGate;
use crate::process::file_budget::{FileBudget, raise_open_file_limit};
use crate::start::early_serve::{EarlyServer, ListenerState};
use crate::stats::ServerStats;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Instant;
use steerdns_config::server::ServerConfig;
use steerdns_core::authority::snapshot::SnapshotCell;
use steerdns_io::admin::responses::ReplaceState;
use steerdns_io::clock::unix_now;
use steerdns_net::socket_pool::SocketPool;

/// The sockets of a server that is starting.
pub(super) struct BoundServer {
    pub(super) snapshot_cell: Arc<SnapshotCell>,
    pub(super) stats: Arc<ServerStats>,
    pub(super) listener_state: ListenerState,
    pub(super) admin_listener: Option<TcpListener>,
    /// The control socket that a takeover inherits.
    pub(super) control_listener: Option<OwnedFd>,
    pub(super) replace_state: ReplaceState,
    pub(super) file_budget: FileBudget,
}

pub(super) fn bind_sockets(
    mode: StartMode,
    config: &ServerConfig,
    sockets: &Arc<SocketPool>,
) -> Result<BoundServer, StartError> {
    let (early_server, control_listener, gate, replace_state) = match mode {
        StartMode::Ordinary(early) => {
            (early.map(|early| *early), None, StartGate::default(), ReplaceState::Idle)
        }
        StartMode::Takeover { control_listener, gate } => {
            (None, Some(control_listener), gate, ReplaceState::Running)
        }
    };

    let file_budget = raise_open_file_limit(config);
    let (snapshot_cell, stats, listener_state) =
        match early_server.and_then(|early_server| early_server.reuse_or_stop(config)) {
            Some(EarlyServer { snapshot_cell, stats, dns_threads, .. }) => {
                (snapshot_cell, stats, ListenerState::Serving(Box::new(dns_threads)))
            }
            None => {
                // An early server that failed or was stopped may have used some of the sockets.
                sockets.release_all();
                let stats = ServerStats::new(Instant::now()).with_start_time(unix_now());
                let mut listeners = BoundListeners::bind(config, sockets)?;
                listeners.gate = gate;
                (Arc::default(), Arc::new(stats), ListenerState::Bound(listeners))
            }
        };

    let admin_listener = bind_remaining_sockets(config, listener_state.addresses(), sockets, &stats)?;
    Ok(BoundServer {
        snapshot_cell,
        stats,
        listener_state,
        admin_listener,
        control_listener,
        replace_state,
        file_budget,
    })
}

/// Completes `sockets` once the DNS listeners are bound to `dns_addresses`: binds the admin and fleet
/// listeners, closes the inherited sockets that are no longer configured, and reports addresses that the
/// machine does not have. Returns the admin listener, if there is one.
fn bind_remaining_sockets(
    config: &ServerConfig,
    dns_addresses: &[SocketAddr],
    sockets: &SocketPool,
    stats: &ServerStats,
) -> Result<Option<TcpListener>, StartError> {
    let admin_listener = bind_admin_listener(config, sockets, stats)?;
    let fleet_address = config.fleet.as_ref().and_then(|fleet| fleet.value.listen);
    if let Some(address) = fleet_address.filter(|address| address.port() != 0) {
        sockets.reserve_tcp(address);
    }
    for address in sockets.close_unused() {
        tracing::info!(
            "closed the inherited sockets on `{address}` because no configured listener uses them"
        );
    }
    log_missing_addresses(&sockets.addresses_in_use());
    stats.state.listeners.set_dns_addresses(dns_addresses);
    // A missing `[https]` address is only logged: standby machines normally lack it.
    let admin_address = admin_listener.as_ref().and_then(|listener| listener.local_addr().ok());
    stats
        .state
        .listeners
        .watch_addresses(dns_addresses.iter().copied().chain(admin_address).chain(fleet_address));
    Ok(admin_listener)
}
