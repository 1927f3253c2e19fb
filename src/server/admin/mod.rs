//! Starts the admin listener and the control socket. `backend` connects their routes to the server.

mod activity;
pub(crate) mod backend;
mod withdrawal;
pub(crate) mod world_map;

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::context::ServerContext;
use crate::error::StartError;
use crate::handle::ServerHandle;
use crate::listeners::bind_policy::is_first_start;
use crate::listeners::certificate::{load_certificate, watch_certificate};
use crate::listeners::format_bind_error;
use crate::process::threads::spawn_dedicated_task;
use crate::stats::ServerStats;
use steerdns_config::server::ServerConfig;
use steerdns_io::admin::backend::SharedBackend;
use steerdns_io::admin::control::{self, ControlBindError, SOCKET_FILE};
use steerdns_io::admin::http;
use steerdns_io::clock::unix_now;
use steerdns_net::socket_pool::SocketPool;

/// Gets the socket of the admin listener from `sockets`, if one is configured. An error is fatal only on the
/// first start with a state directory. Later it raises an alert, because DNS must not depend on this
/// listener.
pub(crate) fn bind_admin_listener(
    config: &ServerConfig,
    sockets: &SocketPool,
    stats: &ServerStats,
) -> Result<Option<TcpListener>, StartError> {
    let Some(admin) = config.admin.as_ref().map(|admin| &admin.value) else { return Ok(None) };
    if let Some(files) = &admin.identity {
        _ = stats.state.admin_certificate.set(load_certificate("`[admin]`", files));
    }

    match sockets.bind_tcp(admin.listen).map_err(|error| format_bind_error(admin.listen, &error)) {
        Ok(listener) => Ok(Some(listener)),
        Err(message) if is_first_start(config) => Err(StartError(message)),
        Err(message) => {
            tracing::error!("skipped the admin listener: {message}");
            stats.state.listeners.record_closed(message.into(), unix_now());
            Ok(None)
        }
    }
}

/// Serves the dashboard and the API on `listener`, if there is one. Returns its address and a task that
/// finishes after the last response is sent.
pub(crate) fn start_admin_listener(
    runtime: &Runtime,
    listener: Option<TcpListener>,
    backend: &SharedBackend,
    stats: &ServerStats,
    shutdown: &watch::Receiver<bool>,
) -> Result<Option<(SocketAddr, JoinHandle<()>)>, StartError> {
    let Some(listener) = listener else { return Ok(None) };
    let start_error = |error: io::Error| StartError(format!("cannot start the admin listener: {error}"));
    let address = listener.local_addr().map_err(start_error)?;
    let listener = runtime.block_on(async { tokio::net::TcpListener::from_std(listener) });
    let listener = listener.map_err(start_error)?;

    let mut tls = None;
    if let Some(certificate) = stats.state.admin_certificate.get() {
        tls = Some(certificate.build_server_config(&[b"http/1.1"]).map_err(StartError)?);
        let shutdown = shutdown.clone();
        spawn_dedicated_task(
            "certificate",
            watch_certificate(Arc::clone(certificate), move || *shutdown.borrow()),
        )?;
    }

    let mut shutdown = shutdown.clone();
    let backend = backend.clone();
    let stopped = async move { _ = shutdown.wait_for(|shutdown| *shutdown).await };
    let task = runtime.spawn(async move {
        if let Err(error) = http::serve(listener, tls, backend, stopped).await {
            tracing::error!("the admin listener failed: {error}");
        }
    });
    Ok(Some((address, task)))
}

/// Delay between attempts to create the control socket.
const BIND_RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Starts the control socket and returns a task that finishes after the last response is sent. If a disk
/// error prevents creating the socket, the server still starts and keeps retrying. In a handover,
/// `inherited` is the previous server's listener, with the commands that are queued in it.
pub(crate) fn start_control_socket(
    runtime: &Runtime,
    config: &ServerConfig,
    backend: &SharedBackend,
    handle: &ServerHandle,
    inherited: Option<OwnedFd>,
) -> Result<JoinHandle<()>, StartError> {
    let ServerContext { stats, shutdown, .. } = &handle.context;
    let path = control::socket_path(&config.state);
    let handover = Arc::clone(&handle.handover);

    let opened = runtime.block_on(async {
        match inherited {
            Some(listener) => tokio::net::UnixListener::from_std(listener.into()).map_err(|error| {
                ControlBindError::Fatal(format!("cannot use the inherited control socket: {error}"))
            }),
            None => control::bind(&path).await,
        }
    });
    let initial = match opened {
        Ok(listener) => Some(listener),
        Err(ControlBindError::Fatal(message)) => return Err(StartError(message)),
        Err(ControlBindError::Transient(message)) => {
            let fallback = match &config.admin {
                Some(admin) => {
                    format!("commands are accepted only on the admin listener ({})", admin.value.listen)
                }
                None => "commands are unavailable because `[admin]` is not configured".into(),
            };
            tracing::error!("{message}; state will not be saved across restarts, and {fallback}");
            stats.state.write_errors.record_failure(SOCKET_FILE, &message, unix_now());
            None
        }
    };

    let mut shutdown = shutdown.clone();
    let backend = backend.clone();
    let stats = Arc::clone(stats);
    Ok(runtime.spawn(async move {
        let mut bound = initial;
        let listener = loop {
            if let Some(listener) = bound {
                break listener;
            }
            tokio::select! {
                () = tokio::time::sleep(BIND_RETRY_INTERVAL) => {}
                _ = shutdown.wait_for(|shutdown| *shutdown) => return,
            }
            bound = control::bind(&path).await.ok();
        };
        if stats.state.write_errors.record_success(SOCKET_FILE, Instant::now()) {
            tracing::info!("the control socket `{}` is now available", path.display());
        }

        handover.keep_control_listener(listener.as_fd());
        let events = Arc::clone(backend.events());
        let stopped = async move {
            let _ = shutdown.wait_for(|shutdown| *shutdown).await;
            // Clients that stream events must not block shutdown.
            events.close();
        };
        let is_passed_on = move || handover.is_running();
        if let Err(error) = control::serve(listener, &path, backend, stopped, is_passed_on).await {
            tracing::error!("the control socket failed: {error}");
        }
    }))
}
