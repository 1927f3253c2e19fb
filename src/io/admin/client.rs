//! Sends requests to one server, over its control socket or its admin listener.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{ACCEPT, CONNECTION, HOST, LOCATION};
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tokio::time::{sleep, timeout};

use super::problem::ReceivedProblem;
use super::remote::RemoteServer;

/// How long a request may take before the client starts to check that the server is alive, and the time between checks.
const LIVENESS_INTERVAL: Duration = Duration::from_secs(1);
/// How many checks in a row must fail before a change is abandoned, because that leaves its outcome unknown.
const CHANGE_LIVENESS_FAILURES: u32 = 3;

/// Where a server accepts requests. Displayed as the path or URL.
#[derive(Clone, Debug)]
pub enum AdminEndpoint {
    Socket(PathBuf),
    Remote(RemoteServer),
}

/// Why a request failed.
#[derive(Debug, derive_more::Display)]
pub enum CallError {
    /// Nothing was sent.
    Unreachable(io::Error),
    /// No response arrived, so the server may have executed the request.
    NoResponse(io::Error),
    /// The token is missing or invalid.
    Unauthenticated(String),
    /// The token's role or the URL does not allow the request.
    Denied(String),
    /// The server rejected the request with this message.
    Rejected(String),
    /// The server rejected the request with this message, but would accept it if it were confirmed.
    Unconfirmed(String),
}

impl AdminEndpoint {
    /// Returns the response body.
    pub async fn call(&self, method: &str, uri: &str, body: String) -> Result<String, CallError> {
        let exchange = async {
            let response = self.send_request(method, uri, "application/json", body).await?;
            read_body_text(require_success(response).await?).await
        };
        let max_failures = if method == "GET" { 1 } else { CHANGE_LIVENESS_FAILURES };

        tokio::select! {
            result = exchange => result,
            error = self.wait_for_failure(max_failures) => Err(error),
        }
    }

    /// Passes each event of the stream at `uri` to `on_event` as JSON, until the server stops or `on_event`
    /// returns `false`.
    pub async fn follow_events(
        &self,
        uri: &str,
        on_event: impl FnMut(&str) -> bool,
    ) -> Result<(), CallError> {
        let exchange = async {
            let response = self.send_request("GET", uri, "text/event-stream", String::new()).await?;
            read_events(require_success(response).await?.into_body(), on_event).await
        };

        tokio::select! {
            result = exchange => result,
            error = self.wait_for_failure(1) => Err(error),
        }
    }

    /// Checks that a remote server responds in time. The kernel accepts connections for one that hangs, and so does a proxy for
    /// one that is dead.
    pub async fn check_liveness(&self) -> Result<(), CallError> {
        let AdminEndpoint::Remote(server) = self else { return Ok(()) };
        self.request_health(server.timeout).await
    }

    async fn request_health(&self, limit: Duration) -> Result<(), CallError> {
        let response = timeout(limit, self.send_request("GET", "/healthz", "*/*", String::new())).await;
        let timed_out = |_| {
            CallError::Unreachable(io::Error::new(io::ErrorKind::TimedOut, "the server is not responding"))
        };
        let status = response.map_err(timed_out)??.status();

        if status.is_server_error() || status == StatusCode::NOT_FOUND {
            return Err(CallError::Unreachable(io::Error::other(format!("HTTP status {status}"))));
        }
        Ok(())
    }

    /// Completes once `max_failures` liveness checks in a row have failed. A request may take minutes, and a machine that
    /// loses power closes no connection.
    async fn wait_for_failure(&self, max_failures: u32) -> CallError {
        let AdminEndpoint::Remote(server) = self else { return std::future::pending().await };

        let mut failures = 0;
        while failures < max_failures {
            sleep(LIVENESS_INTERVAL).await;
            let is_alive =
                self.request_health(server.timeout.saturating_sub(LIVENESS_INTERVAL)).await.is_ok();
            failures = if is_alive { 0 } else { failures + 1 };
        }
        CallError::NoResponse(io::Error::new(io::ErrorKind::TimedOut, "the server is not responding"))
    }

    async fn send_request(
        &self,
        method: &str,
        uri: &str,
        accept: &str,
        body: String,
    ) -> Result<Response<Incoming>, CallError> {
        let (sender, request) = match self {
            AdminEndpoint::Socket(path) => {
                let stream = UnixStream::connect(path).await.map_err(CallError::Unreachable)?;
                (start_http(stream).await, Request::builder().uri(uri).header(HOST, "steerdns"))
            }
            AdminEndpoint::Remote(server) => {
                let stream = server.connect().await.map_err(CallError::Unreachable)?;
                (start_http(stream).await, server.start_request(uri))
            }
        };
        let mut sender = sender.map_err(CallError::Unreachable)?;

        let request = request.method(method).header(ACCEPT, accept).header(CONNECTION, "close");
        let request = request.body(Full::new(Bytes::from(body)));
        let request = request.map_err(|error| CallError::Rejected(format!("invalid request: {error}")))?;
        sender.send_request(request).await.map_err(lost_response)
    }
}

impl fmt::Display for AdminEndpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AdminEndpoint::Socket(path) => path.display().fmt(formatter),
            AdminEndpoint::Remote(server) => server.fmt(formatter),
        }
    }
}

async fn start_http(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> io::Result<SendRequest<Full<Bytes>>> {
    let (sender, connection) = handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    // This task ends with the response.
    tokio::spawn(connection);
    Ok(sender)
}

fn lost_response(error: hyper::Error) -> CallError {
    if error.is_parse() {
        return CallError::NoResponse(io::Error::other(
            "the response is not HTTP; check the port, and use `https://` if `[admin]` has a certificate",
        ));
    }
    CallError::NoResponse(io::Error::other(error))
}

async fn require_success(response: Response<Incoming>) -> Result<Response<Incoming>, CallError> {
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    if status.is_redirection() {
        let location = response.headers().get(LOCATION).and_then(|value| value.to_str().ok()).unwrap_or("?");
        return Err(CallError::Denied(format!(
            "it redirects to `{location}`, but commands do not follow redirects; use the final URL"
        )));
    }

    let body = read_body_text(response).await?;
    let Ok(ReceivedProblem { detail, needs_confirmation }) = serde_json::from_str(&body) else {
        let message = format!("HTTP status {status} from a proxy or another program");
        return Err(if status.is_server_error() {
            CallError::NoResponse(io::Error::other(message))
        } else {
            CallError::Denied(message)
        });
    };

    Err(match status {
        StatusCode::UNAUTHORIZED => CallError::Unauthenticated(detail),
        StatusCode::FORBIDDEN | StatusCode::MISDIRECTED_REQUEST | StatusCode::TOO_MANY_REQUESTS => {
            CallError::Denied(detail)
        }
        _ if needs_confirmation => CallError::Unconfirmed(detail),
        _ => CallError::Rejected(detail),
    })
}

async fn read_body_text(response: Response<Incoming>) -> Result<String, CallError> {
    let body = response.into_body().collect().await.map_err(lost_response)?.to_bytes();
    Ok(String::from_utf8_lossy(&body).into_owned())
}

async fn read_events(mut body: Incoming, mut on_event: impl FnMut(&str) -> bool) -> Result<(), CallError> {
    let mut buffer = Vec::new();
    while let Some(frame) = body.frame().await {
        buffer.extend_from_slice(&frame.map_err(lost_response)?.into_data().unwrap_or_default());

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
