//! The control socket: a Unix socket in the state directory that CLI commands use to reach the server. Only
//! its owner and root can open it.

use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use axum::extract::connect_info::Connected;
use axum::serve::IncomingStream;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::net::{UnixListener, UnixStream};

use super::authorization::AdminPeer;
use super::backend::SharedBackend;
use super::http::with_drain_deadline;
use super::problem::ReceivedProblem;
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

/// Why a request over the control socket failed.
#[derive(Debug, derive_more::From)]
pub enum CallError {
    /// The server cannot be reached, or the connection broke.
    #[from]
    Io(io::Error),
    /// The server rejected the request with this message.
    Rejected(String),
    /// The server rejected the request with this message, but would accept it if it were confirmed.
    Unconfirmed(String),
}

/// Sends a request to the server at the socket `path` and returns the response body.
pub async fn call_server(path: &Path, method: &str, uri: &str, body: String) -> Result<String, CallError> {
    let response = send_request(path, method, uri, "application/json", body).await?;
    if response.status().is_success() {
        return Ok(read_body_text(response).await?);
    }
    let ReceivedProblem { detail, needs_confirmation } = read_problem(response).await?;
    Err(match needs_confirmation {
        true => CallError::Unconfirmed(detail),
        false => CallError::Rejected(detail),
    })
}

/// Passes each event of the stream at `uri` to `on_event` as JSON, until the server stops or `on_event`
/// returns `false`. Fails if the server cannot be reached, it rejects another subscriber, or the connection
/// breaks.
pub async fn follow_events(path: &Path, uri: &str, mut on_event: impl FnMut(&str) -> bool) -> io::Result<()> {
    let response = send_request(path, "GET", uri, "text/event-stream", String::new()).await?;
    if !response.status().is_success() {
        return Err(io::Error::other(read_problem(response).await?.detail));
    }
    let mut body = response.into_body();
    let mut buffer = Vec::new();
    while let Some(frame) = body.frame().await {
        buffer.extend_from_slice(&frame.map_err(io::Error::other)?.into_data().unwrap_or_default());
        while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = buffer.drain(..=end).collect();
            let event = std::str::from_utf8(&line).ok().and_then(|line| line.strip_prefix("data: "));
            if event.is_some_and(|event| !on_event(event.trim_end())) {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Reads an error response. If it is not JSON, the whole body is the message.
async fn read_problem(response: hyper::Response<Incoming>) -> io::Result<ReceivedProblem> {
    let body = read_body_text(response).await?;
    Ok(serde_json::from_str(&body).unwrap_or(ReceivedProblem { detail: body, needs_confirmation: false }))
}

async fn read_body_text(response: hyper::Response<Incoming>) -> io::Result<String> {
    let body = response.into_body().collect().await.map_err(io::Error::other)?.to_bytes();
    Ok(String::from_utf8_lossy(&body).into_owned())
}

async fn send_request(
    path: &Path,
    method: &str,
    uri: &str,
    accept: &str,
    body: String,
) -> io::Result<hyper::Response<Incoming>> {
    let io = TokioIo::new(UnixStream::connect(path).await?);
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(io).await.map_err(io::Error::other)?;
    // This task ends with the response.
    tokio::spawn(connection);
    let request = hyper::Request::builder().method(method).uri(uri);
    let request = request.header("host", "steerdns").header("accept", accept).header("connection", "close");
    let request = request.body(Full::new(Bytes::from(body))).map_err(io::Error::other)?;
    sender.send_request(request).await.map_err(io::Error::other)
}
