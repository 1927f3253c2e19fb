//! HTTP connections: 1.1 or 2, plain or over TLS.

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
use tokio::task::JoinSet;

use super::deadline::Deadline;
use super::fault::Fault;
use super::{Probe, reference, tcp, tls};
use crate::base::io_error;
use crate::base::lock::lock_ignore_poison;
use crate::health::check::{HttpVersion, ProxyProtocol};
use crate::health::probe_details::ProbeDetail;

/// The default port of `http`.
const DEFAULT_PORT: u16 = 80;
/// The default port of `https`.
const DEFAULT_TLS_PORT: u16 = 443;
/// The longest response head, in octets.
const HEAD_MAX: usize = 64 * 1024;
/// The flow-control window of HTTP/2, in octets: how much of a body may arrive before it is read.
const WINDOW: u32 = 64 * 1024;

/// The protocols that are offered for a version (ALPN, RFC 7301), best first.
pub(super) fn protocols(version: HttpVersion) -> Vec<Vec<u8>> {
    let words: &[&[u8]] = match version {
        HttpVersion::Http1 => &[b"http/1.1"],
        HttpVersion::Http2 => &[b"h2"],
        HttpVersion::Any => &[b"h2", b"http/1.1"],
    };
    words.iter().map(|word| word.to_vec()).collect()
}

/// A server, and all that is needed to connect to it.
#[derive(Clone)]
pub(super) struct Origin {
    to: SocketAddr,
    proxy_protocol: Option<ProxyProtocol>,
    tls: Option<(tls::Usable, ServerName<'static>)>,
    version: HttpVersion,
    /// The Host header: the check's, else the address, with its port unless that is the scheme's default.
    authority: String,
}

/// An HTTP connection.
pub(super) struct Conversation {
    asking: Asking,
    authority: String,
    scheme: &'static str,
    /// The tasks that drive the connection. They end with it, so that a probe leaves nothing behind.
    _driving: Driving,
}

enum Asking {
    One(http1::SendRequest<Full<Bytes>>),
    Two(http2::SendRequest<Full<Bytes>>),
}

/// A request.
pub(super) struct Question<'q> {
    pub(super) method: Method,
    /// The path with its query.
    pub(super) path: &'q str,
    /// Additional headers.
    pub(super) headers: &'q [(String, String)],
    pub(super) body: Bytes,
}

impl<'q> Question<'q> {
    /// A `GET` without additional headers.
    pub(super) fn get(path: &'q str) -> Question<'q> {
        Question { method: Method::GET, path, headers: &[], body: Bytes::new() }
    }
}

impl Origin {
    /// The server that a probe addresses, over TLS if its check says so. `host` is the Host header; `None`: the address.
    pub(super) fn of(probe: &Probe<'_>, host: Option<&str>, version: HttpVersion) -> Result<Origin, Fault> {
        let to = probe.aim.probe_addr;
        let tls = match probe.aim.check.kind.tls() {
            Some(how) => Some((probe.prepared.tls()?.clone(), tls::server_name(how, host, to.ip())?)),
            None => None,
        };
        let default_port = if tls.is_some() { DEFAULT_TLS_PORT } else { DEFAULT_PORT };
        let proxy_protocol = probe.aim.check.proxy_protocol;
        Ok(Origin { to, proxy_protocol, tls, version, authority: authority(host, to, default_port) })
    }

    /// Resolves a reference in the document at `base` to a path on this server.
    ///
    /// # Errors
    /// Why a probe cannot follow the reference.
    pub(super) fn resolve(&self, reference: &[u8], base: &str) -> Result<String, &'static str> {
        let server =
            reference::Server { scheme: self.scheme(), authority: &self.authority, address: self.to };
        reference::resolve(reference, base, &server)
    }

    /// `http` or `https`.
    fn scheme(&self) -> &'static str {
        if self.tls.is_some() { "https" } else { "http" }
    }

    /// Connects.
    pub(super) async fn open(
        &self,
        deadline: &Deadline,
        notes: &mut Vec<ProbeDetail>,
    ) -> Result<Conversation, Fault> {
        let stream = tcp::connect(self.to, self.proxy_protocol, deadline).await?;
        let Some((config, name)) = &self.tls else {
            return self.over(stream, self.version == HttpVersion::Http2, deadline).await;
        };
        let stream = tls::handshake(stream, config, name.clone(), deadline, notes).await?;
        let two = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        if self.version == HttpVersion::Http2 && !two {
            return Err(Fault::at("tls", "the server does not choose HTTP/2"));
        }
        self.over(stream, two, deadline).await
    }

    async fn over(
        &self,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        two: bool,
        deadline: &Deadline,
    ) -> Result<Conversation, Fault> {
        let (io, driving) = (TokioIo::new(stream), Driving::default());
        let asking = if two {
            let mut builder = http2::Builder::new(driving.executor());
            builder
                .initial_stream_window_size(WINDOW)
                .initial_connection_window_size(WINDOW)
                .max_header_list_size(HEAD_MAX as u32);
            let opened = async { builder.handshake(io).await.map_err(|error| words("request", &error)) };
            let (asking, connection) = deadline.step("request", opened).await?;
            driving.drive(connection);
            Asking::Two(asking)
        } else {
            let mut builder = http1::Builder::new();
            builder.max_buf_size(HEAD_MAX);
            let opened = async { builder.handshake(io).await.map_err(|error| words("request", &error)) };
            let (asking, connection) = deadline.step("request", opened).await?;
            driving.drive(connection);
            Asking::One(asking)
        };
        let (authority, scheme) = (self.authority.clone(), self.scheme());
        Ok(Conversation { asking, authority, scheme, _driving: driving })
    }
}

impl Conversation {
    /// Sends a request, and returns the head of the response.
    pub(super) async fn ask(
        &mut self,
        question: Question<'_>,
        deadline: &Deadline,
    ) -> Result<Response<Incoming>, Fault> {
        let request = self
            .request(question)
            .map_err(|error| Fault::Local(format!("the request cannot be made: {error}").into()))?;
        let answered = async {
            let answer = match &mut self.asking {
                Asking::One(asking) => asking.send_request(request).await,
                Asking::Two(asking) => asking.send_request(request).await,
            };
            answer.map_err(|error| words("request", &error))
        };
        deadline.step("request", answered).await
    }

    fn request(&self, question: Question<'_>) -> Result<Request<Full<Bytes>>, hyper::http::Error> {
        let Question { method, path, headers, body } = question;
        let request = Request::builder().method(method);
        // RFC 9113 §8.3.1: HTTP/2 has scheme and authority in the request itself, and neither Host nor Connection.
        let mut request = match self.asking {
            Asking::One(_) => request.uri(path).header(HOST, &self.authority),
            Asking::Two(_) => request.uri(format!("{}://{}{path}", self.scheme, self.authority)),
        };
        for (name, value) in headers {
            request = request.header(name, value);
        }
        let has =
            |name: HeaderName| headers.iter().any(|(other, _)| other.eq_ignore_ascii_case(name.as_str()));
        if !has(USER_AGENT) {
            request = request.header(USER_AGENT, concat!("steerdns/", env!("CARGO_PKG_VERSION")));
        }
        if matches!(self.asking, Asking::One(_)) && !has(CONNECTION) {
            request = request.header(CONNECTION, "close");
        }
        request.body(Full::new(body))
    }
}

/// The Host header: the given one, else the address, with its port unless that is the scheme's default.
fn authority(host: Option<&str>, to: SocketAddr, default_port: u16) -> String {
    match (host, to) {
        (Some(host), _) => host.into(),
        _ if to.port() != default_port => to.to_string(),
        (None, SocketAddr::V4(v4)) => v4.ip().to_string(),
        (None, SocketAddr::V6(v6)) => format!("[{}]", v6.ip()),
    }
}

/// Tasks that run beside an exchange and end with it.
#[derive(Default)]
struct Driving(Arc<Mutex<JoinSet<()>>>);

/// Spawns the tasks of HTTP/2 into [`Driving`]. The reference is weak, since those tasks may own it.
#[derive(Clone)]
struct Beside(Weak<Mutex<JoinSet<()>>>);

impl Driving {
    /// Runs the connection. Its errors are ignored here, since the pending request fails with them.
    fn drive<E>(&self, connection: impl Future<Output = Result<(), E>> + Send + 'static) {
        let ended = async {
            let _ = connection.await;
        };
        lock_ignore_poison(&self.0).spawn(ended);
    }

    fn executor(&self) -> Beside {
        Beside(Arc::downgrade(&self.0))
    }
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Beside {
    fn execute(&self, future: F) {
        if let Some(driving) = self.0.upgrade() {
            lock_ignore_poison(&driving).spawn(future);
        }
    }
}

/// Describes an error of hyper in an operator's words.
pub(super) fn words(layer: &'static str, error: &hyper::Error) -> Fault {
    if let Some(io) = error.source().and_then(|source| source.downcast_ref::<io::Error>()) {
        return Fault::at(layer, io_error::describe_error(io));
    }
    if error.is_incomplete_message() || error.is_closed() || error.is_canceled() {
        return Fault::at(layer, "closed before the end of the answer");
    }
    if error.is_parse() {
        return Fault::at(layer, format!("not HTTP/1.1: {error}"));
    }
    match error.source() {
        Some(source) => Fault::at(layer, format!("{error}: {source}")),
        None => Fault::at(layer, error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_named_with_the_port_where_it_is_not_the_schemes_own() {
        let named = |to: &str| authority(None, to.parse().unwrap(), 80);
        assert_eq!(named("192.0.2.1:80"), "192.0.2.1");
        assert_eq!(named("192.0.2.1:8080"), "192.0.2.1:8080");
        assert_eq!(named("[2001:db8::1]:80"), "[2001:db8::1]");
        assert_eq!(named("[2001:db8::1]:81"), "[2001:db8::1]:81");
        assert_eq!(authority(Some("a.example"), "192.0.2.1:81".parse().unwrap(), 80), "a.example");
    }
}
