//! One POST over a fresh connection.

use std::convert::Infallible;
use std::error::Error;
use std::io;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::{CONNECTION, CONTENT_TYPE, HOST, HeaderMap, RETRY_AFTER, USER_AGENT};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use super::refusal::{self, AFTER_MAX, Response};
use super::secrets::Secrets;
use super::{Failure, SAID_MAX, tls, within};
use crate::base::io_error;
use crate::insight::alert::condition::sanitize_line;
use crate::insight::alert::receiver::{ChatPlatform, SecretString, WebhookEndpoint};
use crate::io::clock::since_1970;

/// The longest response head, in octets.
const HEAD_MAX: usize = 64 * 1024;
/// The deadline of one POST.
const ATTEMPT: Duration = Duration::from_secs(15);
/// How long the body of a response may take, unless only the body can confirm the delivery.
const BODY_WITHIN: Duration = Duration::from_secs(2);
/// The deadline for connecting to one address, and the most addresses of a host that are tried.
const CONNECT: Duration = Duration::from_secs(3);
const ADDRESSES_MAX: usize = 4;

/// Posts a body to a path of the hook, and judges the response, that of a robot by its `messenger`. Redirects are not followed.
pub(super) async fn post(
    hook: &WebhookEndpoint,
    path: &SecretString,
    body: String,
    messenger: Option<ChatPlatform>,
) -> Result<(), Failure> {
    let request = request(hook, path, body)?;
    let body_within = if messenger.is_some() || hook.expect.is_some() { ATTEMPT } else { BODY_WITHIN };
    let mut response = None;
    let exchanged = async {
        let stream = connect(&hook.host, hook.port).await?;
        if hook.is_tls {
            let stream =
                tls::handshake(stream, &hook.host, hook.root_certs.as_deref(), &["http/1.1"]).await?;
            exchange(stream, request, body_within, &mut response).await
        } else {
            exchange(stream, request, body_within, &mut response).await
        }
    };
    let exchanged = within(ATTEMPT, exchanged).await;
    // A status counts, even if the deadline passes during the body.
    let Some(response) = response else { return exchanged };
    refusal::judge(&response, messenger, hook.expect.as_ref(), &Secrets::of_request(hook, path))
}

fn request(
    hook: &WebhookEndpoint,
    path: &SecretString,
    body: String,
) -> Result<Request<Full<Bytes>>, Failure> {
    let host = if hook.host.contains(':') { format!("[{}]", hook.host) } else { hook.host.clone() };
    let usual = if hook.is_tls { 443 } else { 80 };
    let host = if hook.port == usual { host } else { format!("{host}:{}", hook.port) };
    let mut request = Request::post(&path.0)
        .header(HOST, host)
        .header(CONNECTION, "close")
        .header(USER_AGENT, concat!("steerdns/", env!("CARGO_PKG_VERSION")));
    for (name, value) in &hook.headers {
        request = request.header(name, &value.0);
    }
    if !hook.headers.iter().any(|(name, _)| name == CONTENT_TYPE.as_str()) {
        request = request.header(CONTENT_TYPE, "application/json");
    }
    let body = Full::new(Bytes::from(body));
    request.body(body).map_err(|error| Failure::Passing(format!("the request cannot be made: {error}")))
}

/// Connects to the first address of a host that answers.
pub(super) async fn connect(host: &str, port: u16) -> Result<TcpStream, Failure> {
    let found = lookup_host((host, port)).await;
    let found = found.map_err(|error| {
        Failure::Passing(format!("no address found for `{host}`: {}", io_error::describe_error(&error)))
    })?;
    let mut failure = Failure::Passing(format!("`{host}` has no address"));
    for address in found.take(ADDRESSES_MAX) {
        match timeout(CONNECT, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => {
                failure = Failure::Passing(format!("{address}: {}", io_error::describe_error(&error)))
            }
            Err(_) => {
                failure = Failure::Passing(format!("{address}: no answer within {} s", CONNECT.as_secs()))
            }
        }
    }
    Err(failure)
}

/// The pause that `Retry-After` asks for at the time `now`, since 1970: seconds, or a date (RFC 9110 §10.2.3).
fn after(headers: &HeaderMap, now: Duration) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    if let Ok(seconds) = text.parse() {
        return refusal::pause(seconds);
    }
    let date = httpdate::parse_http_date(text).ok()?.duration_since(UNIX_EPOCH).ok()?;
    Some(date.saturating_sub(now).min(AFTER_MAX))
}

/// One HTTP/1.1 exchange. Unless it fails, `response` has the head, and as much of the body as came in time.
async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Full<Bytes>>,
    body_within: Duration,
    response: &mut Option<Response>,
) -> Result<(), Failure> {
    let mut builder = http1::Builder::new();
    let opened = builder.max_buf_size(HEAD_MAX).handshake(TokioIo::new(stream)).await;
    let (mut asking, connection) = opened.map_err(|error| words(&error))?;
    let answered = async {
        let (head, body) = asking.send_request(request).await.map_err(|error| words(&error))?.into_parts();
        let after = after(&head.headers, since_1970());
        let response = response.insert(Response { status: head.status.as_u16(), body: Vec::new(), after });
        let _ = timeout(body_within, read(body, &mut response.body)).await;
        Ok(())
    };
    // Runs the connection beside the exchange, whose result alone counts.
    let driven = async {
        let _ = connection.await;
        std::future::pending::<Infallible>().await
    };
    tokio::select! {
        biased;
        answered = answered => answered,
        never = driven => match never {},
    }
}

/// Reads the first [`SAID_MAX`] octets of a body.
async fn read(mut body: Incoming, read: &mut Vec<u8>) {
    while read.len() < SAID_MAX {
        let Some(Ok(frame)) = body.frame().await else { break };
        let Some(more) = frame.data_ref() else { continue };
        read.extend_from_slice(&more[..more.len().min(SAID_MAX - read.len())]);
    }
}

/// Describes an error of hyper in an operator's words.
fn words(error: &hyper::Error) -> Failure {
    let io = error.source().and_then(|source| source.downcast_ref::<io::Error>());
    Failure::Passing(match io {
        Some(io) => sanitize_line(&io_error::describe_error(io)),
        None if error.is_parse() => format!("not HTTP/1.1: {error}"),
        None if error.is_incomplete_message() || error.is_closed() => {
            "closed before the end of the answer".into()
        }
        None => sanitize_line(&error.to_string()),
    })
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_error_counts_though_its_body_never_comes() {
        let (ours, mut theirs) = duplex(1 << 14);
        let receiver = tokio::spawn(async move {
            let _ = theirs.read(&mut [0; 1024]).await;
            theirs.write_all(b"HTTP/1.1 400 Bad Request\r\ncontent-length: 100\r\n\r\nx").await.unwrap();
            std::future::pending::<()>().await;
        });
        let request = Request::post("/").body(Full::new(Bytes::from("{}"))).unwrap();
        let mut response = None;
        exchange(ours, request, BODY_WITHIN, &mut response).await.unwrap();
        assert_eq!(response.map(|response| (response.status, response.body)), Some((400, b"x".into())));
        receiver.abort();
    }

    #[test]
    fn retry_after_is_read_and_limited() {
        let after = |value: &str| {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, value.parse().unwrap())]);
            super::after(&headers, Duration::from_secs(1_795_000_000)).map(|after| after.as_secs())
        };
        assert_eq!((after("30"), after("86400"), after("soon")), (Some(30), Some(600), None));
        assert_eq!(
            (after("Wed, 18 Nov 2026 11:07:00 GMT"), after("2.5"), after("NaN")),
            (Some(20), Some(2), None)
        );
        assert_eq!(super::after(&HeaderMap::new(), Duration::ZERO), None);
    }
}
