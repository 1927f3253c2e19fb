//! The control socket: a Unix socket in the state directory that CLI commands use to reach the server. Only
//! its owner and root can open it.

use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use axum::extract::connect_info::Connected;
use axum::serve::IncomingStream;
use tokio::net::{UnixListener, UnixStream};

use super::authorization::AdminPeer;
use super::backend::SharedBackend;
use super::http::with_drain_deadline;
use super::routes::build_router;
use crate::private_dir;

/// The socket's file name in the state directory.
pub const SOCKET_FILE: &str = "control.sock";

pub fn socket_path(state_dir: &Path) -> PathBuf {
    state_dir.join(SOCKET_FILE)
}

/// Returns whether a server is running with this state directory and the current user can send it commands.
pub fn is_server_reachable(state_dir: &Path) -> bool {
    std::os::unix::net::UnixStream::connect(socket_path(state_dir)).is_ok()
}

/// An error creating the control socket, with a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ControlBindError {
    /// The server must not start: another server is using the state directory, or `state` is not a usable
    /// directory path.
    Fatal(String),
    /// The socket cannot be created now (a full disk, for example), but a retry may succeed. The server
    /// starts without it.
    Transient(String),
}

/// Binds the control socket, replacing a stale one. Creates the directory with owner-only permissions if it
/// is missing.
pub async fn bind(path: &Path) -> Result<UnixListener, ControlBindError> {
    let directory = path.parent().unwrap_or(Path::new("."));
    let dir_name = directory.display();
    private_dir::create_private_dir(directory).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists | io::ErrorKind::NotADirectory => {
            ControlBindError::Fatal(format!("invalid `state`: `{dir_name}` is not a directory"))
        }
        _ => ControlBindError::Transient(format!("cannot create state directory `{dir_name}`: {error}")),
    })?;

    if path.exists() {
        if UnixStream::connect(path).await.is_ok() {
            return Err(ControlBindError::Fatal(format!(
                "another server is already running with `state = \"{dir_name}\"`"
            )));
        }
        std::fs::remove_file(path).map_err(|error| {
            ControlBindError::Transient(format!(
                "cannot remove the stale control socket in `{dir_name}`: {error}"
            ))
        })?;
    }

    let listener = UnixListener::bind(path).map_err(|error| match error.kind() {
        io::ErrorKind::PermissionDenied => ControlBindError::Transient(format!(
            "cannot create the control socket in `{dir_name}`: permission denied"
        )),
        io::ErrorKind::InvalidInput => ControlBindError::Fatal(format!(
            "invalid `state`: path `{dir_name}` is too long for a Unix socket"
        )),
        _ => {
            ControlBindError::Transient(format!("cannot create the control socket in `{dir_name}`: {error}"))
        }
    })?;

    let owner_only = std::fs::Permissions::from_mode(0o600);
    std::fs::set_permissions(path, owner_only).map_err(|error| {
        ControlBindError::Transient(format!("cannot set the permissions of `{}`: {error}", path.display()))
    })?;
    Ok(listener)
}

/// Serves admin requests until `shutdown` completes, then deletes the socket unless another server has
/// replaced it or `is_passed_on` says that another server will continue to use it.
pub async fn serve(
    listener: UnixListener,
    path: &Path,
    backend: SharedBackend,
    shutdown: impl Future<Output = ()> + Send + 'static,
    is_passed_on: impl FnOnce() -> bool,
) -> io::Result<()> {
    let inode = |path: &Path| std::fs::metadata(path).map(|metadata| metadata.ino()).ok();
    let bound_inode = inode(path);
    let service = build_router(backend).into_make_service_with_connect_info::<AdminPeer>();
    let (shutdown, drain_deadline) = with_drain_deadline(shutdown);
    let served = axum::serve(listener, service).with_graceful_shutdown(shutdown);
    let served = tokio::select! {
        served = served.into_future() => served,
        () = drain_deadline => Ok(()),
    };
    if inode(path) == bound_inode && !is_passed_on() {
        let _ = std::fs::remove_file(path);
    }
    served
}

impl Connected<IncomingStream<'_, UnixListener>> for AdminPeer {
    fn connect_info(stream: IncomingStream<'_, UnixListener>) -> AdminPeer {
        AdminPeer::ControlSocket(stream.io().peer_cred().ok().map(|credentials| credentials.uid()))
    }
}
