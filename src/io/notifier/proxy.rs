//! Reaches a receiver through an HTTP proxy. The proxy resolves the receiver's hostname.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{HOST, PROXY_AUTHORIZATION};
use hyper::http::request::Builder;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use super::DeliveryError;
use super::http::{connect_tcp, convert_hyper_error, exchange, format_host};
use steerdns_core::observability::alert::delivery::receiver::{HttpProxy, WebhookEndpoint};

/// Connects to an HTTP `proxy` for a request to `endpoint`. If the endpoint uses TLS, the connection is a
/// tunnel to it. Otherwise, the proxy expects a request with an absolute URL.
pub(super) async fn connect(
    proxy: &HttpProxy,
    endpoint: &WebhookEndpoint,
) -> Result<TcpStream, DeliveryError> {
    let connecting = async {
        let stream = connect_tcp(&proxy.host, proxy.port).await?;
        if endpoint.is_tls { open_tunnel(stream, proxy, endpoint).await } else { Ok(stream) }
    };
    connecting.await.map_err(|error| {
        DeliveryError::Transient(format!("proxy {}:{}: {error}", format_host(&proxy.host), proxy.port))
    })
}

/// Adds the `Proxy-Authorization` header to a request for an HTTP `proxy`, if that has credentials.
pub(super) fn authorize(request: Builder, proxy: &HttpProxy) -> Builder {
    match encode_credentials(proxy) {
        Some(credentials) => request.header(PROXY_AUTHORIZATION, format!("Basic {credentials}")),
        None => request,
    }
}

/// Returns the user and password of an HTTP `proxy` as Basic authentication sends them (RFC 7617 §2), if it
/// has any.
pub(super) fn encode_credentials(proxy: &HttpProxy) -> Option<String> {
    proxy.login.as_ref().map(|(user, password)| STANDARD.encode(format!("{user}:{}", password.0)))
}

/// Requests a tunnel to `endpoint` on `stream`, a connection to an HTTP `proxy` (RFC 9110 §9.3.6). Returns
/// the connection once it leads to the endpoint. An error omits the proxy's response body, which may echo the
/// credentials.
async fn open_tunnel(
    stream: TcpStream,
    proxy: &HttpProxy,
    endpoint: &WebhookEndpoint,
) -> Result<TcpStream, DeliveryError> {
    let target = format!("{}:{}", format_host(&endpoint.host), endpoint.port);
    let request = authorize(Request::connect(target.as_str()).header(HOST, target.as_str()), proxy)
        .body(Full::new(Bytes::new()))
        .map_err(|error| DeliveryError::Transient(format!("cannot build the request: {error}")))?;

    let accept_tunnel = move |response: Response<Incoming>| async move {
        let status = response.status();
        if !status.is_success() {
            let hint = match status {
                // Tinyproxy responds to a wrong password with status 401.
                StatusCode::PROXY_AUTHENTICATION_REQUIRED | StatusCode::UNAUTHORIZED => {
                    "; check `proxy_user` and `proxy_password_file`"
                }
                _ => "",
            };
            let reason = format!("`CONNECT {target}` failed with status {}{hint}", status.as_u16());
            return Err(DeliveryError::Transient(reason));
        }
        hyper::upgrade::on(response).await.map_err(|error| convert_hyper_error(&error))
    };

    let upgraded = exchange(stream, request, accept_tunnel).await??;

    // A TLS server sends nothing before the client has, so nothing may be buffered.
    let parts = upgraded.downcast::<TokioIo<TcpStream>>().ok().filter(|parts| parts.read_buf.is_empty());
    parts
        .map(|parts| parts.io.into_inner())
        .ok_or_else(|| DeliveryError::Transient("unexpected data after the response to `CONNECT`".into()))
}
