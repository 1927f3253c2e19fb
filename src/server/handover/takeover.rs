//! Starts a server while the DNS threads of a suspended one still answer on the same sockets.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use crate::config::initial_config::InitialConfig;
use crate::lifecycle::Server;
use crate::listeners::start_gate::StartGate;
use crate::start::{ConfigLoadFn, StartError, StartMode, start_in_mode};
use steerdns_net::socket_pool::SocketPool;

/// The maximum wait for the first health checks (at most 1 s) and the fleet's dynamic records (at most 7 s
/// if a peer is down).
const MAX_WARMUP_WAIT: Duration = Duration::from_secs(10);

/// Starts this process's server with the configuration `initial` during a handover from an old process, which
/// is suspended: it only answers queries. Uses the old process's listening `sockets` and its control socket,
/// `control_listener`. `loader` loads the configuration for each reload.
///
/// Queries are left to the old process until the new one can answer all of them immediately, and this
/// function blocks until then.
pub(super) fn start_next_to_suspended(
    initial: InitialConfig,
    loader: &ConfigLoadFn,
    sockets: &Arc<SocketPool>,
    control_listener: OwnedFd,
) -> Result<Server, StartError> {
    let gate = StartGate::new_closed();
    let mode = StartMode::Takeover { control_listener, gate: gate.clone() };
    let server = start_in_mode(mode, initial, loader, sockets)?;
    let is_starting = || {
        let snapshot = server.snapshot_cell().load();
        snapshot.is_warming_up || snapshot.dynamic.is_catching_up
    };
    server.block_on(async {
        let warmup = async {
            while is_starting() {
                server.wait_for_heartbeat().await;
            }
        };
        let _ = tokio::time::timeout(MAX_WARMUP_WAIT, warmup).await;
    });
    gate.open();
    Ok(server)
}
