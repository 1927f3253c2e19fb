//! Server startup: creates the sockets, threads and tasks in order.

mod bind;
pub(crate) mod early_serve;
mod restore;
mod spawn;

use std::os::fd::OwnedFd;
use std::sync::Arc;

use self::bind::bind_sockets;
use self::restore::restore_state;
use self::spawn::spawn_tasks;
use crate::config::initial_config::InitialConfig;
use crate::config::load::ConfigLoadFn;
use crate::error::StartError;
use crate::lifecycle::Server;
use crate::listeners::start_gate::StartGate;
use crate::listeners::xdp::drop_capabilities;
use crate::process::privileges::drop_privileges;
use crate::start::early_serve::EarlyServer;
use steerdns_config::diagnostic::{Diagnostic, Severity, render};
use steerdns_io::load::LoadedConfig;
use steerdns_net::panics;
use steerdns_net::socket_pool::SocketPool;

/// Binds the sockets and starts serving `initial`. `loader` loads the configuration for each reload.
pub fn start_server(initial: InitialConfig, loader: &ConfigLoadFn) -> Result<Server, StartError> {
    start_with_early_server(None, initial, loader, &Arc::default())
}

/// Like [`start_server`], but takes over the sockets and DNS threads of the [`EarlyServer`], if one was
/// started. Listeners use the inherited `sockets` where possible, and the others are closed.
pub fn start_with_early_server(
    early_server: Option<EarlyServer>,
    initial: InitialConfig,
    loader: &ConfigLoadFn,
    sockets: &Arc<SocketPool>,
) -> Result<Server, StartError> {
    start_in_mode(StartMode::Ordinary(early_server.map(Box::new)), initial, loader, sockets)
}

/// What is already running when a server starts.
pub(crate) enum StartMode {
    /// At most the temporary server that answers for static names during a slow initial load.
    Ordinary(Option<Box<EarlyServer>>),
    /// A server that is suspended for a handover. Its control socket is inherited, and its DNS threads answer
    /// all queries until `gate` opens.
    Takeover { control_listener: OwnedFd, gate: StartGate },
}

/// Binds the sockets, drops privileges, restores the stored state, and starts the tasks. The order matters:
/// binding may need privileges, and the state files must belong to the unprivileged user.
pub(crate) fn start_in_mode(
    mode: StartMode,
    initial: InitialConfig,
    loader: &ConfigLoadFn,
    sockets: &Arc<SocketPool>,
) -> Result<Server, StartError> {
    let meets_expectations = log_load_diagnostics(&initial.loaded);
    panics::install_panic_hook();
    let bound = bind_sockets(mode, &initial.loaded.server, sockets)?;
    drop_privileges(&initial.loaded.server, &initial.file_versions)?;
    drop_capabilities(&initial.loaded.server, &initial.loaded.plan);
    let restored = restore_state(initial, meets_expectations, &bound.stats)?;
    spawn_tasks(bound, restored, loader, sockets)
}

/// Logs the warnings, notes and failed expectations. Returns whether all expectations are met.
fn log_load_diagnostics(loaded: &LoadedConfig) -> bool {
    let (notes, warnings): (Vec<Diagnostic>, Vec<Diagnostic>) =
        loaded.diagnostics.iter().cloned().partition(|diagnostic| diagnostic.severity == Severity::Note);
    if !warnings.is_empty() {
        tracing::warn!(
            "{}",
            render::render_diagnostics(&warnings, render::DiagnosticFormat::Short).trim_end()
        );
    }
    if !notes.is_empty() {
        tracing::info!("{}", render::render_diagnostics(&notes, render::DiagnosticFormat::Short).trim_end());
    }
    let failed = &loaded.expectations.failures;
    if !failed.is_empty() {
        let failed = render::render_diagnostics(failed, render::DiagnosticFormat::Short);
        tracing::error!("serving a configuration that fails its expectations:\n{}", failed.trim_end());
    }
    loaded.expectations.failures.is_empty()
}
