//! Starts a server while the DNS threads of a suspended one still answer on the same sockets.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::config::initial_config::InitialConfig;
use crate::config::load::ConfigLoadFn;
use crate::error::StartError;
use crate::handle::ServerHandle;
use crate::lifecycle::Server;
use crate::listeners::start_gate::StartGate;
use crate::start::{StartMode, start_in_mode};
use steerdns_core::fleet::local::LocalMember;
use steerdns_net::socket_pool::SocketPool;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Starts this process's server on the suspended old process's `sockets` and `control_listener`. Queries are
/// left to the old process until the new one can answer all of them immediately, and this function blocks
/// until then.
pub(super) fn start_next_to_suspended(
    initial: InitialConfig,
    loader: &ConfigLoadFn,
    sockets: &Arc<SocketPool>,
    control_listener: OwnedFd,
) -> Result<Server, StartError> {
    let gate = StartGate::new_closed();
    let mode = StartMode::Takeover { control_listener, gate: gate.clone() };
    let server = start_in_mode(mode, initial, loader, sockets)?;
    let readiness = &server.handle.context.stats.state.readiness;
    while !readiness.update(|lifecycle| lifecycle.may_answer(&server.snapshot_cell().load(), Instant::now()))
    {
        server.block_on(async { tokio::time::sleep(POLL_INTERVAL).await });
    }
    gate.open();
    Ok(server)
}

/// Lets this server and its peers confirm updates again, once the suspended server has stopped answering.
pub(super) async fn finish_takeover(server: ServerHandle) {
    server.context.stats.state.readiness.update(|lifecycle| lifecycle.has_predecessor = false);
    if let Some(fleet) = server.fleet.wait_for_join().await {
        fleet.update(LocalMember::end_handover);
    }
}
