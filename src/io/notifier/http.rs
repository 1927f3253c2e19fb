//! Sends a single HTTP POST to a receiver on a new connection.

use std::convert::Infallible;
use std::error::Error;
use std::io;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::{CONNECTION, CONTENT_TYPE, HOST, HeaderMap, RETRY_AFTER, USER_AGENT};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use super::redact::SecretRedactor;
use super::response::{self, MAX_RETRY_AFTER, WebhookResponse};
use super::{DeliveryError, MAX_RESPONSE_BYTES, proxy, tls, with_timeout};
use crate::clock::unix_now;
use crate::connect::{ConnectError, connect_to_any};
use crate::detached::detach_blocking;
use steerdns_core::base::io_error;
use steerdns_core::observability::alert::condition::sanitize_line;
use steerdns_core::observability::alert::delivery::receiver::{ChatPlatform, SecretString, WebhookEndpoint};

/// Maximum size of the response status line and headers.
const MAX_HEAD_BYTES: usize = 64 * 1024;
/// Overall timeout for one POST.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for the response body, unless the body is needed to confirm delivery.
const BODY_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for connecting to one address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Posts `body` to `path` on the endpoint and classifies the response. For a chat bot, `platform` determines
/// how the response must confirm delivery. Does not follow redirects.
pub(super) async fn post(
    endpoint: &WebhookEndpoint,
    path: &SecretString,
    body: String,
    platform: Option<ChatPlatform>,
) -> Result<(), DeliveryError> {
    let request = build_request(endpoint, path, body)?;
    let body_timeout =
        if platform.is_some() || endpoint.expect.is_some() { REQUEST_TIMEOUT } else { BODY_TIMEOUT };
    let mut response = None;
    let result = async {
        let stream = match &endpoint.proxy {
            Some(via) => proxy::connect(via, endpoint).await?,
            None => connect_tcp(&endpoint.host, endpoint.port).await?,
        };
        if endpoint.is_tls {
            let stream =
                tls::handshake(stream, &endpoint.host, endpoint.root_certs.as_deref(), &["http/1.1"]).await?;
            send_request(stream, request, body_timeout, &mut response).await
        } else {
            send_request(stream, request, body_timeout, &mut response).await
        }
    };
    let result = with_timeout(REQUEST_TIMEOUT, result).await;
    // A received status is used even if the timeout expires while reading the body.
    let Some(response) = response else { return result };
    response::classify_response(
        &response,
        platform,
        endpoint.expect.as_ref(),
        &SecretRedactor::for_request(endpoint, path),
    )
}

/// Adds the endpoint's configured headers. The content type defaults to JSON.
fn build_request(
    endpoint: &WebhookEndpoint,
    path: &SecretString,
    body: String,
) -> Result<Request<Full<Bytes>>, DeliveryError> {
    let host = format_host(&endpoint.host);
    let default_port = if endpoint.is_tls { 443 } else { 80 };
    let host = if endpoint.port == default_port { host } else { format!("{host}:{}", endpoint.port) };
    let request = match &endpoint.proxy {
        // The proxy forwards a plaintext request (RFC 9112 §3.2.2). In a tunnel, the receiver would get the
        // proxy's credentials.
        Some(via) if !endpoint.is_tls => {
            proxy::authorize(Request::post(format!("http://{host}{}", path.0)), via)
        }
        _ => Request::post(&path.0),
    };
    let mut request = request
        .header(HOST, host)
        .header(CONNECTION, "close")
        .header(USER_AGENT, concat!("steerdns/", env!("CARGO_PKG_VERSION")));
    for (name, value) in &endpoint.headers {
        request = request.header(name, &value.0);
    }
    if !endpoint.headers.iter().any(|(name, _)| name == CONTENT_TYPE.as_str()) {
        request = request.header(CONTENT_TYPE, "application/json");
    }
    let body = Full::new(Bytes::from(body));
    request.body(body).map_err(|error| DeliveryError::Transient(format!("cannot build the request: {error}")))
}

/// Formats a hostname or IP address as it appears in a URL: an IPv6 address gets brackets.
pub(super) fn format_host(host: &str) -> String {
    if host.contains(':') { format!("[{host}]") } else { host.to_owned() }
}

/// Resolves `host` and connects to the first address that accepts the connection.
pub(crate) async fn connect_tcp(host: &str, port: u16) -> Result<TcpStream, DeliveryError> {
    let addresses = detach_blocking(lookup_host((host, port))).await;
    let addresses = addresses.map_err(|error| {
        DeliveryError::Transient(format!("cannot resolve `{host}`: {}", io_error::describe_error(&error)))
    })?;
    let message = match connect_to_any(addresses.collect(), CONNECT_TIMEOUT).await {
        Ok((stream, _)) => return Ok(stream),
        Err(ConnectError::NoAddress) => format!("cannot resolve `{host}`: no addresses found"),
        Err(ConnectError::Failed(address, error)) => {
            format!("cannot connect to {address}: {}", io_error::describe_error(&error))
        }
    };
    Err(DeliveryError::Transient(message))
}

/// Returns the delay requested by the `Retry-After` header, which holds seconds or a date (RFC 9110 §10.2.3).
/// `now` is the Unix time.
fn parse_retry_after(headers: &HeaderMap, now: Duration) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    if let Ok(seconds) = text.parse() {
        return response::capped_retry_delay(seconds);
    }
    let date = httpdate::parse_http_date(text).ok()?.duration_since(UNIX_EPOCH).ok()?;
    Some(date.saturating_sub(now).min(MAX_RETRY_AFTER))
}

/// Sends one HTTP/1.1 request. On success, `response` holds the status and as much of the body as arrived
/// within `body_timeout`.
async fn send_request(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<Full<Bytes>>,
    body_timeout: Duration,
    response: &mut Option<WebhookResponse>,
) -> Result<(), DeliveryError> {
    let read_response = move |received: Response<Incoming>| async move {
        let (head, body) = received.into_parts();
        let retry_after = parse_retry_after(&head.headers, unix_now());
        let response =
            response.insert(WebhookResponse { status: head.status.as_u16(), body: Vec::new(), retry_after });
        let _ = timeout(body_timeout, read_body(body, &mut response.body)).await;
    };
    exchange(stream, request, read_response).await
}

/// Sends one HTTP/1.1 request on `stream`, and returns the result of `read_response`, which is called as soon
/// as the response headers have arrived.
pub(crate) async fn exchange<Reading: Future>(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<Full<Bytes>>,
    read_response: impl FnOnce(Response<Incoming>) -> Reading,
) -> Result<Reading::Output, DeliveryError> {
    let mut builder = http1::Builder::new();
    builder.allow_obsolete_multiline_headers_in_responses(true);
    let handshake = builder.max_buf_size(MAX_HEAD_BYTES).handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(|error| convert_hyper_error(&error))?;
    let round_trip = async {
        let response = sender.send_request(request).await.map_err(|error| convert_hyper_error(&error))?;
        Ok(read_response(response).await)
    };
    // Drive the connection concurrently, until it closes or becomes a tunnel. Only the result of the exchange matters.
    let driver = async {
        let _ = connection.with_upgrades().await;
        std::future::pending::<Infallible>().await
    };
    tokio::select! {
        biased;
        result = round_trip => result,
        never = driver => match never {},
    }
}

/// Reads until the body ends or fails, or `buf` holds [`MAX_RESPONSE_BYTES`] bytes.
async fn read_body(mut body: Incoming, buf: &mut Vec<u8>) {
    while buf.len() < MAX_RESPONSE_BYTES {
        let Some(Ok(frame)) = body.frame().await else { break };
        let Some(data) = frame.data_ref() else { continue };
        buf.extend_from_slice(&data[..data.len().min(MAX_RESPONSE_BYTES - buf.len())]);
    }
}

pub(crate) fn convert_hyper_error(error: &hyper::Error) -> DeliveryError {
    let io = error.source().and_then(|source| source.downcast_ref::<io::Error>());
    DeliveryError::Transient(match io {
        Some(io) => sanitize_line(&io_error::describe_error(io)),
        None if error.is_parse() => format!("invalid HTTP/1.1 response: {error}"),
        None if error.is_incomplete_message() || error.is_closed() => {
            "connection closed before the response was complete".into()
        }
        None => sanitize_line(&error.to_string()),
    })
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn error_status_is_used_even_if_the_body_never_completes() {
        let (client, mut server) = duplex(1 << 14);
        let receiver = tokio::spawn(async move {
            let _ = server.read(&mut [0; 1024]).await;
            server.write_all(b"HTTP/1.1 400 Bad Request\r\ncontent-length: 100\r\n\r\nx").await.unwrap();
            std::future::pending::<()>().await;
        });
        let request = Request::post("/").body(Full::new(Bytes::from("{}"))).unwrap();
        let mut response = None;
        send_request(client, request, BODY_TIMEOUT, &mut response).await.unwrap();
        assert_eq!(response.map(|response| (response.status, response.body)), Some((400, b"x".into())));
        receiver.abort();
    }

    #[test]
    fn retry_after_is_parsed_and_capped() {
        let delay_secs = |value: &str| {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, value.parse().unwrap())]);
            super::parse_retry_after(&headers, Duration::from_secs(1_795_000_000))
                .map(|delay_secs| delay_secs.as_secs())
        };
        assert_eq!((delay_secs("30"), delay_secs("86400"), delay_secs("soon")), (Some(30), Some(600), None));
        assert_eq!(
            (delay_secs("Wed, 18 Nov 2026 11:07:00 GMT"), delay_secs("2.5"), delay_secs("NaN")),
            (Some(20), Some(2), None)
        );
        assert_eq!(super::parse_retry_after(&HeaderMap::new(), Duration::ZERO), None);
    }
}
