//! Downloads a list of nodes from an endpoint that implements Prometheus's `http_sd`.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use url::{Host, Position, Url};

use super::file::read_file;
use super::{FETCH_TIMEOUT, MAX_LIST_BYTES, oversized_message};
use crate::notifier::http::{connect_tcp, convert_hyper_error, exchange};
use crate::notifier::tls;
use steerdns_config::read::secrets::parse_bearer_token;
use steerdns_core::topology::discovery::DiscoveryEndpoint;

/// Uses a new connection. Does not follow redirects, which could send the request's credentials to another
/// host. An error contains neither the URL nor the response body, because both may contain secrets.
pub(super) async fn download_list(
    endpoint: &DiscoveryEndpoint,
    interval: Duration,
) -> Result<Vec<u8>, String> {
    let Some(path) = &endpoint.token_file else {
        return send_request(endpoint, &endpoint.headers, interval).await;
    };

    // If the disk hangs, the request still has most of the time.
    let read = tokio::time::timeout(FETCH_TIMEOUT / 10, read_file(path)).await;
    match read
        .unwrap_or_else(|_| Err("reading the file timed out".into()))
        .and_then(|bytes| parse_bearer_token(&bytes).map_err(|reason| format!("the file {reason}")))
    {
        Ok(token) => {
            let mut headers = endpoint.headers.clone();
            headers.retain(|(name, _)| !name.eq_ignore_ascii_case("authorization"));
            headers.push(("Authorization".into(), format!("Bearer {token}")));
            send_request(endpoint, &headers, interval).await
        }
        // The file may be in the middle of a rotation, so the token from the last reload gets a chance.
        Err(reason) => {
            let result = send_request(endpoint, &endpoint.headers, interval).await;
            result.map_err(|error| format!("{error}; `token_file` is unusable ({reason})"))
        }
    }
}

async fn send_request(
    endpoint: &DiscoveryEndpoint,
    headers: &[(String, String)],
    interval: Duration,
) -> Result<Vec<u8>, String> {
    let url = Url::parse(&endpoint.url).map_err(|error| format!("invalid URL: {error}"))?;
    let host = match url.host() {
        Some(Host::Ipv6(ip)) => ip.to_string(),
        Some(host) => host.to_string(),
        None => return Err("invalid URL: the host is missing".into()),
    };
    let port = url.port_or_known_default().ok_or("invalid URL: the port is missing")?;
    let request = build_request(&url, headers, interval)?;
    let response = async {
        let stream = connect_tcp(&host, port).await?;
        if url.scheme() == "https" {
            let stream = tls::handshake(stream, &host, endpoint.roots.as_deref(), &["http/1.1"]).await?;
            exchange(stream, request, read_response).await
        } else {
            exchange(stream, request, read_response).await
        }
    };
    response.await.map_err(|error| error.to_string())?
}

/// The configured `headers` replace default headers of the same name. `interval`, the time between two
/// requests, is sent in a Prometheus header.
fn build_request(
    url: &Url,
    headers: &[(String, String)],
    interval: Duration,
) -> Result<Request<Full<Bytes>>, String> {
    let interval_secs = interval.as_secs().to_string();
    let defaults = [
        ("host", &url[Position::BeforeHost..Position::AfterPort]),
        ("connection", "close"),
        ("accept", "application/json"),
        ("user-agent", concat!("steerdns/", env!("CARGO_PKG_VERSION"))),
        ("x-prometheus-refresh-interval-seconds", interval_secs.as_str()),
    ];
    let mut request = Request::get(&url[Position::BeforePath..Position::AfterQuery]);
    for (name, value) in defaults {
        if !headers.iter().any(|(configured, _)| configured.eq_ignore_ascii_case(name)) {
            request = request.header(name, value);
        }
    }
    for (name, value) in headers {
        request = request.header(name, value);
    }
    request.body(Full::new(Bytes::new())).map_err(|error| format!("cannot build the request: {error}"))
}

/// Returns the complete body of an HTTP response, if its status is 200 and the body has at most
/// [`MAX_LIST_BYTES`] bytes.
async fn read_response(response: Response<Incoming>) -> Result<Vec<u8>, String> {
    let status = response.status();
    if status != StatusCode::OK {
        let note = if status.is_redirection() { " (redirects are not followed)" } else { "" };
        return Err(format!("unexpected HTTP status {}{note}", status.as_u16()));
    }
    let mut body = response.into_body();
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| format!("incomplete response: {}", convert_hyper_error(&error)))?;
        let Some(data) = frame.data_ref() else { continue };
        if bytes.len() + data.len() > MAX_LIST_BYTES {
            return Err(oversized_message());
        }
        bytes.extend_from_slice(data);
    }
    Ok(bytes)
}
