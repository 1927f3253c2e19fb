//! The control socket: a Unix socket in the state directory, through which commands reach the server. Only its owner
//! and root may open it.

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

use super::caller::Peer;
use super::desk::Desk;
use super::http::with_drain;
use super::problem;
use super::routes::router;
use crate::base::private_dir;

/// The socket's name in the state directory.
pub const SOCKET: &str = "control.sock";

/// The socket of the server whose state directory this is.
pub fn socket(state: &Path) -> PathBuf {
    state.join(SOCKET)
}

/// Whether a server runs with this state directory, and this user may send it commands.
pub fn is_served(state: &Path) -> bool {
    std::os::unix::net::UnixStream::connect(socket(state)).is_ok()
}

/// Why there is no socket, in a sentence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unbound {
    /// The server must not start: another one uses the state directory, or `state` names none.
    Wrong(String),
    /// The socket cannot be made now, as on a full disk, but perhaps later: the server starts without it.
    Disk(String),
}

/// Creates the socket, and replaces a stale one. Creates the directory, for its owner alone, if it is missing.
///
/// # Errors
/// Why there is no socket.
pub async fn bind(path: &Path) -> Result<UnixListener, Unbound> {
    let directory = path.parent().unwrap_or(Path::new("."));
    let shown = directory.display();
    private_dir::create_private_dir(directory).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists | io::ErrorKind::NotADirectory => {
            Unbound::Wrong(format!("`state`: `{shown}` is no directory"))
        }
        _ => Unbound::Disk(format!("`{shown}` cannot be made: {error}")),
    })?;
    if path.exists() {
        if UnixStream::connect(path).await.is_ok() {
            return Err(Unbound::Wrong(format!("another server runs with `state = \"{shown}\"`")));
        }
        std::fs::remove_file(path)
            .map_err(|error| Unbound::Disk(format!("an old socket stays in `{shown}`: {error}")))?;
    }
    let listener = UnixListener::bind(path).map_err(|error| match error.kind() {
        io::ErrorKind::PermissionDenied => {
            Unbound::Disk(format!("`{shown}` cannot be written to by this user"))
        }
        io::ErrorKind::InvalidInput => {
            Unbound::Wrong(format!("`state`: `{shown}` is too long a path for a socket"))
        }
        _ => Unbound::Disk(format!("no socket can be made in `{shown}`: {error}")),
    })?;
    let own = std::fs::Permissions::from_mode(0o600);
    std::fs::set_permissions(path, own)
        .map_err(|error| Unbound::Disk(format!("`{}`: {error}", path.display())))?;
    Ok(listener)
}

/// Answers until `stopped`, then deletes the socket unless another server has replaced it.
pub async fn serve(
    listener: UnixListener,
    path: &Path,
    desk: Desk,
    stopped: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    let inode = |path: &Path| std::fs::metadata(path).map(|metadata| metadata.ino()).ok();
    let own = inode(path);
    let service = router(desk).into_make_service_with_connect_info::<Peer>();
    let (stopped, overdue) = with_drain(stopped);
    let served = axum::serve(listener, service).with_graceful_shutdown(stopped);
    let served = tokio::select! {
        served = served.into_future() => served,
        () = overdue => Ok(()),
    };
    if inode(path) == own {
        let _ = std::fs::remove_file(path);
    }
    served
}

impl Connected<IncomingStream<'_, UnixListener>> for Peer {
    fn connect_info(stream: IncomingStream<'_, UnixListener>) -> Peer {
        Peer::Process(stream.io().peer_cred().ok().map(|who| who.uid()))
    }
}

/// Sends a request to the server behind a socket. The inner error is the server's own, as a sentence.
///
/// # Errors
/// No server answers.
pub async fn ask(path: &Path, method: &str, what: &str, body: String) -> io::Result<Result<String, String>> {
    let response = send(path, method, what, "application/json", body).await?;
    match response.status().is_success() {
        true => text(response).await.map(Ok),
        false => rejection(response).await.map(Err),
    }
}

/// Reads events as JSON, one by one, until the server ends or `heard` returns `false`.
///
/// # Errors
/// No server answers, it refuses one more reader, or the connection breaks.
pub async fn follow_events(path: &Path, what: &str, mut heard: impl FnMut(&str) -> bool) -> io::Result<()> {
    let response = send(path, "GET", what, "text/event-stream", String::new()).await?;
    if !response.status().is_success() {
        return Err(io::Error::other(rejection(response).await?));
    }
    let (mut body, mut text) = (response.into_body(), Vec::new());
    while let Some(frame) = body.frame().await {
        text.extend_from_slice(&frame.map_err(io::Error::other)?.into_data().unwrap_or_default());
        while let Some(end) = text.iter().position(|octet| *octet == b'\n') {
            let line: Vec<u8> = text.drain(..=end).collect();
            let event = std::str::from_utf8(&line).ok().and_then(|line| line.strip_prefix("data: "));
            if event.is_some_and(|event| !heard(event.trim_end())) {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// The server's reason for rejecting a request, as a sentence.
async fn rejection(response: hyper::Response<Incoming>) -> io::Result<String> {
    let words = text(response).await?;
    Ok(problem::detail(&words).unwrap_or(words))
}

async fn text(response: hyper::Response<Incoming>) -> io::Result<String> {
    let body = response.into_body().collect().await.map_err(io::Error::other)?.to_bytes();
    Ok(String::from_utf8_lossy(&body).into_owned())
}

async fn send(
    path: &Path,
    method: &str,
    what: &str,
    accepted: &str,
    body: String,
) -> io::Result<hyper::Response<Incoming>> {
    let io = TokioIo::new(UnixStream::connect(path).await?);
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(io).await.map_err(io::Error::other)?;
    // This task ends with the response.
    tokio::spawn(connection);
    let request = hyper::Request::builder().method(method).uri(what);
    let request = request.header("host", "steerdns").header("accept", accepted).header("connection", "close");
    let request = request.body(Full::new(Bytes::from(body))).map_err(io::Error::other)?;
    sender.send_request(request).await.map_err(io::Error::other)
}
