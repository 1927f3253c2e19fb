//! The new process's side of a handover: validates the configuration, and takes over from the old process.

use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::parent_id;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::channel::{HandoverChannel, HandoverMessage, PREDECESSOR_VARIABLE, PredecessorInfo};
use super::environment::find_config_obstacle;
use super::takeover::{finish_takeover, start_next_to_suspended};
use crate::config::git_sync::configured_mirror;
use crate::config::initial_config::{InitialConfig, load_without_fallback};
use crate::config::load::ConfigLoadFn;
use crate::error::StartError;
use crate::lifecycle::Server;
use crate::listeners::format_bind_error;
use steerdns_config::server::ServerConfig;
use steerdns_core::authority::plan::input::VERSION;
use steerdns_io::admin::backend::{AuditActor, AuditContext};
use steerdns_net::socket_pool::SocketPool;
use steerdns_net::tls_cert::CertResolver;

/// How many times the configuration is loaded if it keeps changing during the load.
const MAX_LOADS: usize = 3;
/// The maximum length of the failure reason that is sent to the old process.
const MAX_REASON_CHARS: usize = 50_000;
/// How long the report of success waits for the old process, which needs a few seconds at most to finish its
/// responses.
const MAX_RETIREMENT_WAIT: Duration = Duration::from_secs(10);
/// Why a handover fails if the old process may be serving a newer configuration than the new one has loaded.
const CONFIG_CHANGED: &str = "the configuration changed during the handover; run `steerdns replace` again";

/// The old process of a handover, as the new one sees it.
#[derive(Debug)]
pub struct PredecessorProcess {
    channel: HandoverChannel,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum ListenerProtocol {
    Udp,
    Tcp,
}

impl PredecessorProcess {
    /// Returns the server process that started this one as its replacement, or `None` after an ordinary
    /// start. The connection to that process arrives as standard input, which becomes /dev/null.
    pub fn connect() -> io::Result<Option<PredecessorProcess>> {
        if !std::env::var(PREDECESSOR_VARIABLE).is_ok_and(|pid| pid == parent_id().to_string()) {
            return Ok(None);
        }
        let stream = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
        nix::unistd::dup2_stdin(File::open("/dev/null")?)?;
        Ok(Some(PredecessorProcess { channel: HandoverChannel::new(stream) }))
    }

    /// Loads the configuration, receives the old process's sockets, and starts the server. Blocks until this
    /// process is the service's main process. A failure is also reported to the old process, which keeps
    /// serving.
    pub fn take_over(
        self,
        config_path: &Path,
        loader: &ConfigLoadFn,
        sockets: &Arc<SocketPool>,
    ) -> Result<Server, StartError> {
        let (server, predecessor) = self.start_server(config_path, loader, sockets).inspect_err(|error| {
            let reason = error.0.chars().take(MAX_REASON_CHARS).collect();
            let _ = self.channel.send(&HandoverMessage::Failed { reason });
        })?;
        // Errors mean that the old process is gone, so this one must keep serving.
        let _ = self.channel.send(&HandoverMessage::Ready);
        let _ = self.channel.receive();
        let PredecessorInfo { pid, version, who, from, params, .. } = predecessor;
        let outcome =
            format!("replaced process {pid} ({version}) with process {} ({VERSION})", std::process::id());
        let audit = AuditContext { actor: AuditActor::new(who, from), params };
        let tracker = Arc::clone(&server.handle.handover);
        let channel = self.channel;
        let finish = finish_takeover(server.handle.clone());
        server.runtime.spawn(async move {
            // The old process closes the channel once it has stopped answering.
            let waiting_channel = channel.clone();
            let closed = tokio::task::spawn_blocking(move || waiting_channel.receive());
            let _ = tokio::time::timeout(MAX_RETIREMENT_WAIT, closed).await;
            channel.close();
            tokio::join!(finish, tracker.finish(audit, Ok(outcome)));
        });
        Ok(server)
    }

    /// Performs the steps of a handover that can fail. Also returns the old process's description of itself.
    fn start_server(
        &self,
        config_path: &Path,
        loader: &ConfigLoadFn,
        sockets: &Arc<SocketPool>,
    ) -> Result<(Server, PredecessorInfo), StartError> {
        let channel_error =
            |error: io::Error| StartError(format!("cannot communicate with the old process: {error}"));
        let unexpected = || StartError("the old process sent an unexpected message".into());
        let HandoverMessage::Prepare(predecessor) = self.channel.receive().map_err(channel_error)? else {
            return Err(unexpected());
        };
        let initial = load_stable_config(config_path, loader)?;
        check_settings(&initial.loaded.server, &predecessor).map_err(StartError)?;
        self.channel.send(&HandoverMessage::Loaded).map_err(channel_error)?;

        let HandoverMessage::Start { socket_count } = self.channel.receive().map_err(channel_error)? else {
            return Err(unexpected());
        };
        let control_listener = self.channel.receive_descriptor().map_err(channel_error)?;
        for _ in 0..socket_count {
            self.channel
                .receive_descriptor()
                .and_then(|socket| sockets.adopt(socket))
                .map_err(channel_error)?;
        }
        // The old process could reload until a moment ago.
        if has_config_changed(&initial) {
            return Err(StartError(CONFIG_CHANGED.into()));
        }
        Ok((start_next_to_suspended(initial, loader, sockets, control_listener)?, *predecessor))
    }
}

pub(super) fn configured_user(config: &ServerConfig) -> Option<(String, Option<String>)> {
    config.user.as_ref().map(|user| (user.value.user.clone(), user.value.group.clone()))
}

/// Returns the address and protocol of every listener in `config`: plain and encrypted DNS, the admin
/// listener and the fleet's.
pub(super) fn configured_listeners(config: &ServerConfig) -> Vec<(SocketAddr, ListenerProtocol)> {
    let mut udp = config.listen.clone();
    let mut tcp = config.listen.clone();
    if let Some(https) = &config.https {
        udp.extend(&https.value.doq);
        tcp.extend(https.value.listen.iter().chain(&https.value.dot));
    }
    tcp.extend(config.admin.as_ref().map(|admin| admin.value.listen));
    tcp.extend(config.fleet.as_ref().and_then(|fleet| fleet.value.listen));
    let udp = udp.into_iter().map(|address| (address, ListenerProtocol::Udp));
    udp.chain(tcp.into_iter().map(|address| (address, ListenerProtocol::Tcp))).collect()
}

/// Repeats the load if the configuration changed in the meantime, because the old process may have applied
/// that change.
fn load_stable_config(config_path: &Path, loader: &ConfigLoadFn) -> Result<InitialConfig, StartError> {
    for _ in 0..MAX_LOADS {
        let initial = load_without_fallback(config_path, loader)?;
        if !has_config_changed(&initial) {
            return Ok(initial);
        }
    }
    Err(StartError(CONFIG_CHANGED.into()))
}

/// Returns whether a configuration file has changed, or another Git commit has become active, since `initial`
/// was loaded.
fn has_config_changed(initial: &InitialConfig) -> bool {
    let loaded = &initial.loaded.server;
    let loaded_commit = loaded.working_copy.as_deref().and_then(|tree| tree.file_name()?.to_str());
    initial.file_versions.rescan().first_changed_path(&initial.file_versions).is_some()
        || configured_mirror(loaded).is_some_and(|mirror| mirror.active_commit().as_deref() != loaded_commit)
}

/// Checks that this process can serve with the settings `config` at least as well as the old process,
/// `predecessor`, although it may lack the privileges that the old process started with.
fn check_settings(config: &ServerConfig, predecessor: &PredecessorInfo) -> Result<(), String> {
    let obstacle = if config.state != predecessor.state_dir {
        Some("`state` has changed")
    } else if configured_user(config) != predecessor.user {
        Some("`user` has changed")
    } else {
        find_config_obstacle(config)
    };
    if let Some(obstacle) = obstacle {
        return Err(format!("{obstacle}; restart the server instead"));
    }
    for (table, _, files) in config.tls_identities() {
        let loaded = CertResolver::new(files.certificate.clone(), files.key.clone()).reload_if_changed();
        loaded.map_err(|message| format!("cannot load the {table} certificate: {message}"))?;
    }
    let mut added = configured_listeners(config);
    added.retain(|(address, _)| !predecessor.addresses.contains(address));
    added.into_iter().try_for_each(|(address, protocol)| check_bindable(address, protocol, predecessor))
}

/// Checks that this process can open a newly configured listener on `address`. A port that the old process,
/// `predecessor`, holds on an overlapping wildcard or specific address is rejected too: its socket hides any
/// conflict with a third process until the old process has stopped, and could then not resume either.
fn check_bindable(
    address: SocketAddr,
    protocol: ListenerProtocol,
    predecessor: &PredecessorInfo,
) -> Result<(), String> {
    let trial = match protocol {
        ListenerProtocol::Udp => SocketPool::default().bind(address, 1, 0),
        ListenerProtocol::Tcp => SocketPool::default().bind(address, 0, 1),
    };
    let overlaps = |old: &SocketAddr| {
        old.port() == address.port() && (old.ip().is_unspecified() || address.ip().is_unspecified())
    };
    match trial {
        Ok(_) => Ok(()),
        Err(error)
            if error.kind() == io::ErrorKind::AddrInUse && predecessor.addresses.iter().any(overlaps) =>
        {
            Err(format!("`{address}` overlaps an address that is already open; restart the server instead"))
        }
        Err(error) => Err(format_bind_error(address, &error)),
    }
}
