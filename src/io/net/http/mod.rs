//! HTTP: DNS over HTTPS (RFC 8484), HTTPDNS in two forms, and Content Steering for players.
//!
//! ```text
//! /dns-query                 doh       a DNS message in, one out
//! /resolve?name=             json      the form of Google's and Cloudflare's resolvers
//! /<account>/d?host=         httpdns   the form that clients in apps have from Alibaba
//! /steering/<service>        steering  a manifest for players
//! ```
//!
//! Answers to DNS questions are those that the same client gets over UDP. Any answer may depend on the client, so shared caches must
//! not keep it.

mod client;
mod doh;
mod httpdns;
mod json;
pub mod players;
mod question;
mod steering;

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::{Body, Incoming};
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::http::uri::Authority;
use hyper::rt::Executor;
use hyper::service::service_fn;
use hyper::{Method, Request, StatusCode, Version};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep_until, timeout};

use self::client::{Client, FORWARDED_FOR};
use self::players::Players;
use super::answering::Respond;
use super::proxied::is_among;
use super::rights::withheld;
use super::stream::{Desk, End, Limits, answer, now};
use crate::files::server::https::ClientHeader;
use crate::places::geo::location::Prefix;
use crate::serving::answer::counters::QueryCounters;
use crate::serving::answer::query_tap::ExchangeEndpoints;

type Response = hyper::Response<Full<Bytes>>;

/// The longest head of a request.
const HEAD_MAX: usize = 16 * 1024;
/// The most requests of one connection at a time.
const STREAMS: u32 = 64;
/// The longest origin that is repeated in responses: a scheme, a name and a port.
const ORIGIN_MAX: usize = 300;
/// The most pairs of a query string. Those of clients have some ten; each takes more memory here than a client needs to send it.
const PAIRS_MAX: usize = 32;

/// The settings of the HTTPS listener.
#[derive(Debug, Default)]
pub struct Site {
    /// The networks of proxies, which name their clients.
    pub proxies: Vec<Prefix>,
    /// The header by which proxies name their clients; `None`: `Forwarded`, else `X-Forwarded-For`.
    pub client_header: Option<ClientHeader>,
    /// Whether the log has told of a proxy that does not name its clients: it does so once.
    pub silent: AtomicBool,
    /// The greatest TTL of manifests, in seconds. Players that ask too often, or for a service that is gone, get a longer
    /// one.
    pub ttl_s: u32,
    /// How long players take to leave a drained cluster.
    pub drain: Duration,
    /// What players report.
    pub players: Arc<Players>,
}

/// A connection, as its requests see it.
pub(super) struct Context<R> {
    pub(super) desk: Rc<RefCell<Desk<R>>>,
    pub(super) tally: Arc<QueryCounters>,
    pub(super) ends: ExchangeEndpoints,
    /// Whether TLS ends here, and no PROXY protocol names another client.
    pub(super) is_direct: bool,
    pub(super) site: Arc<Site>,
    /// When the connection's last request was answered; before that, when the connection began.
    pub(super) active: Rc<Cell<Instant>>,
}

/// Runs the tasks of a connection on its thread.
#[derive(Clone, Copy)]
struct Here;

impl<F: Future<Output = ()> + 'static> Executor<F> for Here {
    fn execute(&self, task: F) {
        spawn_local(task);
    }
}

/// Serves the requests of a connection until it ends.
pub(super) async fn serve<R: Respond>(
    stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
    context: Context<R>,
    limits: &Limits,
    mut draining: watch::Receiver<bool>,
) -> End {
    let (context, patience) = (Rc::new(context), limits.idle);
    let mut builder = Builder::new(Here);
    builder.http1().timer(TokioTimer::new()).header_read_timeout(patience).max_buf_size(HEAD_MAX);
    let mut http2 = builder.http2();
    http2.max_header_list_size(HEAD_MAX as u32).max_concurrent_streams(STREAMS);
    let own = Rc::clone(&context);
    let service = service_fn(move |request| {
        let context = Rc::clone(&own);
        async move {
            // Also ends requests whose body never comes to its end.
            let answered = timeout(patience, context.answer(request)).await;
            let response = answered.unwrap_or_else(|_| {
                let mut response = said(StatusCode::REQUEST_TIMEOUT, "the request did not end");
                share(response.headers_mut(), None, None);
                response
            });
            context.active.set(now());
            Ok::<_, Infallible>(response)
        }
    });
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    let mut ends_at = None;
    loop {
        let until = ends_at.unwrap_or_else(|| context.active.get() + patience);
        let is_draining = *draining.borrow();
        tokio::select! {
            _ = connection.as_mut() => return if ends_at.is_some() && !is_draining { End::Idle } else { End::Theirs },
            _ = draining.changed(), if !is_draining => {
                connection.as_mut().graceful_shutdown();
                ends_at = Some(now() + limits.drain);
            }
            () = sleep_until(until) => match ends_at {
                Some(_) => return if is_draining { End::Drained } else { End::Idle },
                None if context.active.get() + patience <= now() => {
                    connection.as_mut().graceful_shutdown();
                    ends_at = Some(now() + limits.drain);
                }
                None => {}
            }
        }
    }
}

impl<R: Respond> Context<R> {
    async fn answer(&self, request: Request<Incoming>) -> Response {
        let (method, headers) = (request.method().clone(), request.headers());
        if request.version() == Version::HTTP_11 && !has_host(headers) {
            // RFC 9112 §3.2.
            return said(StatusCode::BAD_REQUEST, "a request of HTTP/1.1 has one valid Host");
        }
        let origin = headers.get(header::ORIGIN).filter(|origin| origin.len() <= ORIGIN_MAX).cloned();
        if method == Method::POST && request.uri().path().trim_matches('/') == "dns-query" {
            let client = Client::of(self, headers);
            client.tell_if_unnamed(&self.site);
            let mut response = doh::post(self, client, request).await;
            share(response.headers_mut(), origin, None);
            return response;
        }
        let wanted = headers.get(header::ACCESS_CONTROL_REQUEST_HEADERS).cloned();
        let asked = self.asked(&request);
        let path = request.uri().path().trim_matches('/').to_owned();
        let parts: Vec<&str> = path.split('/').collect();
        let is_reading = matches!(method, Method::GET | Method::HEAD);
        // A proxy's own health checks have no client to name.
        if *parts != ["healthz"] {
            asked.client.tell_if_unnamed(&self.site);
        }
        let mut response = match *parts {
            _ if method == Method::OPTIONS => allowed(StatusCode::NO_CONTENT, ""),
            _ if !is_reading => allowed(StatusCode::METHOD_NOT_ALLOWED, "GET, or POST to /dns-query"),
            ["dns-query"] if asked.value("name").is_none() => doh::get(self, &asked).await,
            ["dns-query" | "resolve"] => json::get(self, &asked).await,
            ["steering", service] => steering::get(self, &asked, service).await,
            [_, "d"] => httpdns::get(self, &asked).await,
            ["healthz"] => said(StatusCode::OK, "ok"),
            _ => said(
                StatusCode::NOT_FOUND,
                "here are /dns-query, /resolve?name=, /<account>/d?host=, /steering/<service> and /healthz",
            ),
        };
        share(response.headers_mut(), origin, wanted);
        if method == Method::HEAD {
            // Over HTTP/2, hyper would send the body.
            let body = std::mem::take(response.body_mut());
            let len = body.size_hint().lower();
            response.headers_mut().insert(header::CONTENT_LENGTH, len.into());
        }
        response
    }

    /// Reads what a request asks for, and for whom.
    fn asked<B>(&self, request: &Request<B>) -> Asked {
        let (uri, headers) = (request.uri(), request.headers());
        let query = uri.query().unwrap_or_default().to_owned();
        let pairs = form_urlencoded::parse(query.as_bytes()).into_owned().take(PAIRS_MAX).collect();
        let host = || headers.get(header::HOST)?.to_str().ok();
        let host = uri.authority().map(|authority| authority.as_str()).or_else(host);
        let is_direct = self.is_direct
            && !is_among(self.ends.peer.ip(), &self.site.proxies)
            && ![header::VIA, header::FORWARDED, FORWARDED_FOR].iter().any(|name| headers.contains_key(name));
        let url = host.filter(|_| is_direct).map(|host| format!("https://{host}{}", uri.path()));
        Asked { query, pairs, url, client: Client::of(self, headers) }
    }

    /// The answer to a DNS message; `None`: it gets none, e.g. because it is no query.
    async fn ask(&self, query: &[u8], client: Client) -> Option<Vec<u8>> {
        let ends = if client.has_rights { client.ends } else { withheld(query, client.ends) };
        answer(&self.desk, &self.tally, query, ends).await
    }
}

/// A request without its body.
struct Asked {
    /// The request's query string.
    query: String,
    /// The pairs of the query string.
    pairs: Vec<(String, String)>,
    /// The client's URL without its query string; `None`: behind a proxy, which may have another host and path for it.
    url: Option<String>,
    client: Client,
}

impl Asked {
    /// The value of a key in the query string.
    fn value(&self, key: &str) -> Option<&str> {
        self.pairs.iter().find(|(own, _)| own == key).map(|(_, value)| value.as_str())
    }

    /// The value of a key in the query string; `None` also where the value is empty.
    fn given(&self, key: &str) -> Option<&str> {
        self.value(key).filter(|value| !value.is_empty())
    }
}

/// Whether a request has one Host, and a valid one.
fn has_host(headers: &HeaderMap) -> bool {
    let mut hosts = headers.get_all(header::HOST).iter();
    let first = hosts.next().map(HeaderValue::as_bytes);
    let is_valid = first.is_some_and(|host| host.is_empty() || Authority::try_from(host).is_ok());
    is_valid && hosts.next().is_none()
}

/// A response with one sentence.
fn said(status: StatusCode, text: &str) -> Response {
    let line = if text.is_empty() { String::new() } else { format!("{text}\n") };
    made(status, "text/plain; charset=utf-8", line.into())
}

/// Lets players and apps in browsers read a response from pages of any site, also with headers and credentials that their pages add to
/// every request: nothing here depends on either.
fn share(headers: &mut HeaderMap, origin: Option<HeaderValue>, wanted: Option<HeaderValue>) {
    if let Some(wanted) = wanted {
        headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, wanted);
    }
    if origin.is_some() {
        headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
        headers.insert(header::VARY, HeaderValue::from_static("Origin"));
    }
    let any = HeaderValue::from_static("*");
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin.unwrap_or(any));
}

/// [`said`], with the methods that browsers may use.
fn allowed(status: StatusCode, text: &str) -> Response {
    let mut response = said(status, text);
    let headers = response.headers_mut();
    let methods = HeaderValue::from_static("GET, HEAD, POST, OPTIONS");
    headers.insert(header::ALLOW, methods.clone());
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
    headers.insert(header::ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("86400"));
    response
}

fn made(status: StatusCode, kind: &'static str, body: Vec<u8>) -> Response {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// An answer that the client may cache for `ttl_s` seconds, but no shared cache (RFC 8484 §5.1).
fn kept(kind: &'static str, ttl_s: u32, body: Vec<u8>) -> Response {
    let mut response = made(StatusCode::OK, kind, body);
    let kept = HeaderValue::try_from(format!("private, max-age={ttl_s}")).expect("digits are visible ASCII");
    response.headers_mut().insert(header::CACHE_CONTROL, kept);
    response
}
