//! The HTTP client for probes: HTTP/1.1 or HTTP/2, with or without TLS.

use std::error::Error;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper::header::{CONNECTION, HOST, HeaderName, USER_AGENT};
use hyper::rt::Executor;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::probe::deadline::ProbeDeadline;
use crate::probe::error::ProbeError;
use crate::probe::tls::eof::LenientEof;
use crate::probe::{ProbeContext, tcp, tls, uri_reference};
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::health::check::{HttpVersion, ProxyProtocol};
use steerdns_core::health::probe_details::ProbeDetail;

const DEFAULT_PORT: u16 = 80;
const DEFAULT_TLS_PORT: u16 = 443;
/// Maximum size of the response status line and headers.
pub(super) const MAX_HEAD_BYTES: usize = 64 * 1024;
pub(super) const PROBE_USER_AGENT: &str = concat!("steerdns/", env!("CARGO_PKG_VERSION"));
pub(super) const CLOSED_EARLY: &str = "connection closed before the response was complete";
/// The HTTP/2 flow-control window: how much of a body may arrive before it is read.
const H2_WINDOW_BYTES: u32 = 64 * 1024;

/// Returns the ALPN protocols (RFC 7301) to offer for an HTTP version, in order of preference.
pub(crate) fn alpn_protocols(version: HttpVersion) -> Vec<Vec<u8>> {
    let ids: &[&[u8]] = match version {
        HttpVersion::Http1 => &[b"http/1.1"],
        HttpVersion::Http2 => &[b"h2"],
        HttpVersion::Any => &[b"h2", b"http/1.1"],
    };
    ids.iter().map(|id| id.to_vec()).collect()
}

/// An HTTP server and everything needed to connect to it.
#[derive(Clone)]
pub(crate) struct HttpOrigin {
    address: SocketAddr,
    proxy_protocol: Option<ProxyProtocol>,
    tls: Option<(tls::SharedTlsConfig, ServerName<'static>)>,
    version: HttpVersion,
    /// The Host header: the check's `host`, or else the address, with its port unless that is the scheme's
    /// default.
    authority: String,
}

pub(crate) struct HttpConnection {
    sender: RequestSender,
    authority: String,
    scheme: &'static str,
    /// The tasks that drive the connection. They are aborted on drop, so a probe leaves nothing running.
    _tasks: ConnectionTasks,
}

enum RequestSender {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

pub(crate) struct ProbeRequest<'q> {
    pub(crate) method: Method,
    /// The path, including the query string.
    pub(crate) path: &'q str,
    pub(crate) headers: &'q [(String, String)],
    pub(crate) body: Bytes,
}

impl<'q> ProbeRequest<'q> {
    pub(crate) fn get(path: &'q str) -> ProbeRequest<'q> {
        ProbeRequest { method: Method::GET, path, headers: &[], body: Bytes::new() }
    }
}

impl HttpOrigin {
    /// `host` is the Host header, which defaults to the address.
    pub(crate) fn from_probe(
        probe: &ProbeContext<'_>,
        host: Option<&str>,
        version: HttpVersion,
    ) -> Result<HttpOrigin, ProbeError> {
        let address = probe.spec.probe_addr;
        let tls = match probe.spec.check.kind.tls() {
            Some(tls_check) => Some((
                probe.check_state.tls_config()?.clone(),
                tls::choose_server_name(tls_check, host, address.ip())?,
            )),
            None => None,
        };
        let default_port = if tls.is_some() { DEFAULT_TLS_PORT } else { DEFAULT_PORT };
        let proxy_protocol = probe.spec.check.proxy_protocol;
        Ok(HttpOrigin {
            address,
            proxy_protocol,
            tls,
            version,
            authority: format_authority(host, address, default_port),
        })
    }

    /// Resolves a redirect or an HLS playlist entry to a path and query on this server. `base` is the path of
    /// the document that contains it. The error says why a probe cannot follow it.
    pub(crate) fn resolve_uri(&self, reference: &[u8], base: &str) -> Result<String, &'static str> {
        let server = uri_reference::DocumentOrigin {
            scheme: self.scheme(),
            authority: &self.authority,
            address: self.address,
        };
        uri_reference::resolve_uri(reference, base, &server)
    }

    /// Returns the same server with another name in the Host header and in SNI, or `None` if TLS cannot send that name.
    pub(crate) fn with_hostname(&self, hostname: String) -> Option<HttpOrigin> {
        let mut origin = self.clone();
        if let Some((_, name)) = &mut origin.tls {
            *name = ServerName::try_from(hostname.clone()).ok()?;
        }
        origin.authority = hostname;
        Some(origin)
    }

    pub(crate) fn is_host_of(&self, connection: &HttpConnection) -> bool {
        self.authority == connection.authority
    }

    fn scheme(&self) -> &'static str {
        if self.tls.is_some() { "https" } else { "http" }
    }

    /// Opens a connection, including the TLS and HTTP handshakes. Adds the certificate's expiry to `details`.
    pub(crate) async fn connect(
        &self,
        deadline: &ProbeDeadline,
        details: &mut Vec<ProbeDetail>,
    ) -> Result<HttpConnection, ProbeError> {
        let stream = tcp::connect(self.address, self.proxy_protocol, deadline).await?;
        let Some((config, name)) = &self.tls else {
            return self.start_http(stream, self.version == HttpVersion::Http2, deadline).await;
        };
        // Boxed, so that probes without TLS do not reserve space for it.
        Box::pin(self.start_https(stream, config, name, deadline, details)).await
    }

    async fn start_https(
        &self,
        stream: TcpStream,
        config: &tls::SharedTlsConfig,
        name: &ServerName<'static>,
        deadline: &ProbeDeadline,
        details: &mut Vec<ProbeDetail>,
    ) -> Result<HttpConnection, ProbeError> {
        let stream = tls::handshake(stream, config, name.clone(), deadline, details).await?;
        let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        if self.version == HttpVersion::Http2 && !is_http2 {
            return Err(ProbeError::at_layer("tls", "server did not negotiate HTTP/2"));
        }
        self.start_http(LenientEof(stream), is_http2, deadline).await
    }

    /// Performs the HTTP/1.1 or HTTP/2 handshake on a connected stream.
    async fn start_http(
        &self,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        is_http2: bool,
        deadline: &ProbeDeadline,
    ) -> Result<HttpConnection, ProbeError> {
        let io = TokioIo::new(stream);
        let tasks = ConnectionTasks::default();
        let sender = if is_http2 {
            let mut builder = http2::Builder::new(tasks.executor());
            builder
                .initial_stream_window_size(H2_WINDOW_BYTES)
                .initial_connection_window_size(H2_WINDOW_BYTES)
                .max_header_list_size(MAX_HEAD_BYTES as u32);
            let handshake =
                async { builder.handshake(io).await.map_err(|error| convert_hyper_error("request", &error)) };
            let (sender, connection) = Box::pin(deadline.run_step("request", handshake)).await?;
            tasks.spawn_connection(connection);
            RequestSender::Http2(sender)
        } else {
            let mut builder = http1::Builder::new();
            builder.max_buf_size(MAX_HEAD_BYTES).allow_obsolete_multiline_headers_in_responses(true);
            // HTTP/1.1 has no handshake on the wire, so this never waits.
            let (sender, connection) =
                builder.handshake(io).await.map_err(|error| convert_hyper_error("request", &error))?;
            tasks.spawn_connection(connection);
            RequestSender::Http1(sender)
        };
        let authority = self.authority.clone();
        let scheme = self.scheme();
        Ok(HttpConnection { sender, authority, scheme, _tasks: tasks })
    }
}

impl HttpConnection {
    /// Waits until the connection can take another request. Returns `false` if it is closed.
    pub(super) async fn wait_until_ready(&mut self) -> bool {
        match &mut self.sender {
            RequestSender::Http1(sender) => sender.ready().await.is_ok(),
            RequestSender::Http2(sender) => sender.ready().await.is_ok(),
        }
    }

    /// Sends a request and returns the response as soon as its headers arrive.
    pub(crate) async fn send_request(
        &mut self,
        request: ProbeRequest<'_>,
        deadline: &ProbeDeadline,
    ) -> Result<Response<Incoming>, ProbeError> {
        let request = self
            .build_request(request)
            .map_err(|error| ProbeError::Local(format!("cannot build the HTTP request: {error}").into()))?;
        let exchange = async {
            let response = match &mut self.sender {
                RequestSender::Http1(sender) => sender.send_request(request).await,
                RequestSender::Http2(sender) => sender.send_request(request).await,
            };
            response.map_err(|error| convert_hyper_error("request", &error))
        };
        deadline.run_step("request", exchange).await
    }

    /// Uses the form that this connection's HTTP version requires, and adds default headers such as
    /// `User-Agent` unless `request` sets them.
    fn build_request(&self, request: ProbeRequest<'_>) -> Result<Request<Full<Bytes>>, hyper::http::Error> {
        let ProbeRequest { method, path, headers, body } = request;
        let builder = Request::builder().method(method);
        // RFC 9113 §8.3.1: HTTP/2 carries the scheme and authority in the request itself, and has no Host or
        // Connection header.
        let mut builder = match self.sender {
            RequestSender::Http1(_) => builder.uri(path).header(HOST, &self.authority),
            RequestSender::Http2(_) => builder.uri(format!("{}://{}{path}", self.scheme, self.authority)),
        };
        for (name, value) in headers {
            builder = builder.header(name, value);
        }
        let has_header =
            |name: HeaderName| headers.iter().any(|(other, _)| other.eq_ignore_ascii_case(name.as_str()));
        if !has_header(USER_AGENT) {
            builder = builder.header(USER_AGENT, PROBE_USER_AGENT);
        }
        if matches!(self.sender, RequestSender::Http1(_)) && !has_header(CONNECTION) {
            builder = builder.header(CONNECTION, "close");
        }
        builder.body(Full::new(body))
    }
}

pub(super) fn format_plain_authority(host: Option<&str>, address: SocketAddr) -> String {
    format_authority(host, address, DEFAULT_PORT)
}

/// Returns the Host header: `host` if given, or else the address, with its port unless that is
/// `default_port`.
fn format_authority(host: Option<&str>, address: SocketAddr, default_port: u16) -> String {
    match (host, address) {
        (Some(host), _) => host.into(),
        _ if address.port() != default_port => address.to_string(),
        (None, SocketAddr::V4(v4)) => v4.ip().to_string(),
        (None, SocketAddr::V6(v6)) => format!("[{}]", v6.ip()),
    }
}

/// The background tasks of a connection. They are aborted on drop.
#[derive(Default)]
struct ConnectionTasks(Arc<Mutex<JoinSet<()>>>);

/// Spawns HTTP/2 tasks into [`ConnectionTasks`]. The reference is weak because those tasks may own the
/// executor.
#[derive(Clone)]
struct ConnectionExecutor(Weak<Mutex<JoinSet<()>>>);

impl ConnectionTasks {
    /// Errors of `connection` are ignored here, because the pending request reports them.
    fn spawn_connection<E>(&self, connection: impl Future<Output = Result<(), E>> + Send + 'static) {
        let task = async {
            let _ = connection.await;
        };
        lock_ignore_poison(&self.0).spawn(task);
    }

    /// Returns a hyper executor that adds its tasks to this set, without keeping the set alive.
    fn executor(&self) -> ConnectionExecutor {
        ConnectionExecutor(Arc::downgrade(&self.0))
    }
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for ConnectionExecutor {
    /// Drops `future` if the connection's task set no longer exists.
    fn execute(&self, future: F) {
        if let Some(tasks) = self.0.upgrade() {
            lock_ignore_poison(&tasks).spawn(future);
        }
    }
}

pub(crate) fn convert_hyper_error(layer: &'static str, error: &hyper::Error) -> ProbeError {
    if let Some(io) = error.source().and_then(|source| source.downcast_ref::<io::Error>()) {
        return ProbeError::from_target_io(layer, io);
    }
    if error.is_incomplete_message() || error.is_closed() || error.is_canceled() {
        return ProbeError::at_layer(layer, CLOSED_EARLY);
    }
    if error.is_parse() {
        return ProbeError::at_layer(layer, format!("invalid HTTP/1.1 response: {error}"));
    }
    match error.source() {
        Some(source) => ProbeError::at_layer(layer, format!("{error}: {source}")),
        None => ProbeError::at_layer(layer, error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn authority_includes_only_non_default_ports() {
        let authority_for = |address: &str| format_authority(None, address.parse().unwrap(), 80);
        assert_eq!(authority_for("192.0.2.1:80"), "192.0.2.1");
        assert_eq!(authority_for("192.0.2.1:8080"), "192.0.2.1:8080");
        assert_eq!(authority_for("[2001:db8::1]:80"), "[2001:db8::1]");
        assert_eq!(authority_for("[2001:db8::1]:81"), "[2001:db8::1]:81");
        assert_eq!(format_authority(Some("a.example"), "192.0.2.1:81".parse().unwrap(), 80), "a.example");
    }
}
