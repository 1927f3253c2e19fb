//! HTTP endpoints: DNS over HTTPS (RFC 8484), two HTTPDNS formats, and Content Steering for video players.
//!
//! ```text
//! /dns-query                 doh               one DNS message in, one out
//! /resolve?name=             json              the format of Google's and Cloudflare's resolvers
//! /<account>/d?host=         httpdns           Alibaba's format, used by clients in apps
//! /steering/<service>        content_steering  a manifest for players
//! ```
//!
//! DNS responses are the same as the client would get over UDP. Any response may depend on the client, so
//! shared caches must not store it.

mod client;
mod content_steering;
mod doh;
mod httpdns;
mod json;
pub mod player_stats;
mod resolve;

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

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

use self::client::{RequestClient, X_FORWARDED_FOR};
use self::player_stats::PlayerStats;
use crate::acl::mask_client_if_privileged;
use crate::proxy_protocol::is_in_networks;
use crate::stream::{CloseReason, ConnectionLimits, ThreadResponder, answer_single_query, monotonic_now};
use steerdns_config::server::https::ClientHeader;
use steerdns_core::authority::answer::counters::QueryCounters;
use steerdns_core::authority::answer::query_tap::ExchangeEndpoints;
use steerdns_core::authority::content_steering::PathwaySettings;
use steerdns_core::topology::geo::location::Prefix;

type HttpResponse = hyper::Response<Full<Bytes>>;

/// The maximum size of a request's headers.
const MAX_HEADER_BYTES: usize = 16 * 1024;
/// The maximum number of concurrent requests per connection.
const MAX_CONCURRENT_STREAMS: u32 = 64;
/// The maximum length of an origin (scheme, host and port) that is echoed in responses.
const MAX_ORIGIN_LEN: usize = 300;
/// The maximum number of query parameters that are parsed. Real clients send about ten, and each takes more
/// memory here than on the wire.
const MAX_QUERY_PARAMS: usize = 32;

/// The settings of the HTTPS listener.
#[derive(Debug, Default)]
pub struct HttpListenerConfig {
    /// The networks of trusted proxies, which report their clients' addresses.
    pub proxies: Vec<Prefix>,
    /// The header in which proxies report the client; `None` means `Forwarded`, falling back to
    /// `X-Forwarded-For`.
    pub client_header: Option<ClientHeader>,
    /// Whether the one-time warning about a proxy that does not report its clients has been logged.
    pub proxy_warning_logged: AtomicBool,
    /// The maximum TTL of steering manifests, in seconds. Players that poll too often, or request a service
    /// that no longer exists, get a longer one.
    pub max_ttl_secs: u32,
    /// What the pathways of steering manifests are, and how fast players leave drained ones.
    pub pathways: PathwaySettings,
    /// Statistics reported by players.
    pub player_stats: Arc<PlayerStats>,
}

pub(crate) struct HttpConnectionContext {
    pub(crate) responder: Rc<RefCell<ThreadResponder>>,
    pub(crate) counters: Arc<QueryCounters>,
    pub(crate) endpoints: ExchangeEndpoints,
    /// Whether TLS terminates here and no PROXY protocol header named another client.
    pub(crate) is_direct: bool,
    pub(crate) config: Arc<HttpListenerConfig>,
    /// When the last request was answered, or initially when the connection was opened.
    pub(crate) last_active: Rc<Cell<Instant>>,
}

/// Runs a connection's tasks on the current thread.
#[derive(Clone, Copy)]
struct LocalExecutor;

impl<F: Future<Output = ()> + 'static> Executor<F> for LocalExecutor {
    /// Spawns on the current thread, so that `task` need not be `Send`.
    fn execute(&self, task: F) {
        spawn_local(task);
    }
}

/// Serves HTTP requests on `stream` until the connection closes, and returns why it closed. `draining` turns
/// true at shutdown.
pub(crate) async fn serve_http_connection(
    stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
    context: HttpConnectionContext,
    limits: &ConnectionLimits,
    mut draining: watch::Receiver<bool>,
) -> CloseReason {
    let context = Rc::new(context);
    let idle_timeout = limits.idle_timeout;
    let mut builder = Builder::new(LocalExecutor);
    builder.http1().timer(TokioTimer::new()).header_read_timeout(idle_timeout).max_buf_size(MAX_HEADER_BYTES);
    let mut http2 = builder.http2();
    http2.max_header_list_size(MAX_HEADER_BYTES as u32).max_concurrent_streams(MAX_CONCURRENT_STREAMS);

    let service_context = Rc::clone(&context);
    let service = service_fn(move |request| {
        let context = Rc::clone(&service_context);
        async move {
            // The timeout also covers requests whose body never completes.
            let result = timeout(idle_timeout, context.handle_request(request)).await;
            let response = result.unwrap_or_else(|_| {
                let mut response = text_response(StatusCode::REQUEST_TIMEOUT, "request timed out");
                add_cors_headers(response.headers_mut(), None, None);
                response
            });
            context.last_active.set(monotonic_now());
            Ok::<_, Infallible>(response)
        }
    });

    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    let mut close_deadline = None;
    loop {
        let deadline = close_deadline.unwrap_or_else(|| context.last_active.get() + idle_timeout);
        let is_draining = *draining.borrow();
        tokio::select! {
            _ = connection.as_mut() => return if close_deadline.is_some() && !is_draining { CloseReason::Idle } else { CloseReason::ClientClosed },
            _ = draining.changed(), if !is_draining => {
                connection.as_mut().graceful_shutdown();
                close_deadline = Some(monotonic_now() + limits.drain_timeout);
            }
            () = sleep_until(deadline) => match close_deadline {
                Some(_) => return if is_draining { CloseReason::Drained } else { CloseReason::Idle },
                None if context.last_active.get() + idle_timeout <= monotonic_now() => {
                    connection.as_mut().graceful_shutdown();
                    close_deadline = Some(monotonic_now() + limits.drain_timeout);
                }
                None => {}
            }
        }
    }
}

impl HttpConnectionContext {
    /// Routes `request` to its endpoint and adds CORS headers to the response.
    async fn handle_request(&self, request: Request<Incoming>) -> HttpResponse {
        let method = request.method().clone();
        let headers = request.headers();
        if request.version() == Version::HTTP_11 && !has_valid_host(headers) {
            // RFC 9112 §3.2.
            return text_response(
                StatusCode::BAD_REQUEST,
                "an HTTP/1.1 request must have exactly one valid Host header",
            );
        }

        let origin = headers.get(header::ORIGIN).filter(|origin| origin.len() <= MAX_ORIGIN_LEN).cloned();
        if method == Method::POST && request.uri().path().trim_matches('/') == "dns-query" {
            let client = RequestClient::from_headers(self, headers);
            client.warn_if_unidentified(&self.config);
            let mut response = doh::handle_post(self, client, request).await;
            add_cors_headers(response.headers_mut(), origin, None);
            return response;
        }

        let requested_headers = headers.get(header::ACCESS_CONTROL_REQUEST_HEADERS).cloned();
        let info = self.parse_request_info(&request);
        let path = request.uri().path().trim_matches('/').to_owned();
        let parts: Vec<&str> = path.split('/').collect();
        let is_get_or_head = matches!(method, Method::GET | Method::HEAD);
        // A proxy's own health checks have no client to report.
        if *parts != ["healthz"] {
            info.client.warn_if_unidentified(&self.config);
        }

        let mut response = match *parts {
            _ if method == Method::OPTIONS => allowed_methods_response(StatusCode::NO_CONTENT, ""),
            _ if !is_get_or_head => allowed_methods_response(
                StatusCode::METHOD_NOT_ALLOWED,
                "method not allowed; use GET (/dns-query also accepts POST)",
            ),
            ["dns-query"] if info.param("name").is_none() => doh::handle_get(self, &info).await,
            ["dns-query" | "resolve"] => json::handle_get(self, &info).await,
            ["steering", service] => content_steering::handle_get(self, &info, service).await,
            [_, "d"] => httpdns::handle_get(self, &info).await,
            ["healthz"] => text_response(StatusCode::OK, "ok"),
            _ => text_response(
                StatusCode::NOT_FOUND,
                "not found; available endpoints: /dns-query, /resolve?name=, /<account>/d?host=, \
                 /steering/<service>, /healthz",
            ),
        };

        add_cors_headers(response.headers_mut(), origin, requested_headers);
        if method == Method::HEAD {
            // Over HTTP/2, hyper would send the body.
            let body = std::mem::take(response.body_mut());
            let len = body.size_hint().lower();
            response.headers_mut().insert(header::CONTENT_LENGTH, len.into());
        }
        response
    }

    /// Extracts the query parameters, public URL and client of `request`.
    fn parse_request_info<B>(&self, request: &Request<B>) -> HttpRequestInfo {
        let uri = request.uri();
        let headers = request.headers();
        let query = uri.query().unwrap_or_default().to_owned();
        let params = form_urlencoded::parse(query.as_bytes()).into_owned().take(MAX_QUERY_PARAMS).collect();
        let host = || headers.get(header::HOST)?.to_str().ok();
        let host = uri.authority().map(|authority| authority.as_str()).or_else(host);
        let is_direct = self.is_direct
            && !is_in_networks(self.endpoints.peer.ip(), &self.config.proxies)
            && ![header::VIA, header::FORWARDED, X_FORWARDED_FOR]
                .iter()
                .any(|name| headers.contains_key(name));
        let url = if is_direct { host.map(|host| format!("https://{host}{}", uri.path())) } else { None };
        HttpRequestInfo {
            query_string: query,
            params,
            url,
            client: RequestClient::from_headers(self, headers),
        }
    }

    /// Answers the DNS message `query` on behalf of `client`. Returns `None` if there is no response, for
    /// example because the message is not a query.
    async fn answer_dns_query(&self, query: &[u8], client: RequestClient) -> Option<Vec<u8>> {
        let endpoints = if client.is_address_trusted {
            client.endpoints
        } else {
            mask_client_if_privileged(query, client.endpoints)
        };
        answer_single_query(&self.responder, &self.counters, query, endpoints).await
    }
}

/// The parts of an HTTP request that handlers need, without the body.
struct HttpRequestInfo {
    query_string: String,
    /// The decoded query parameters.
    params: Vec<(String, String)>,
    /// The URL that the client requested, without the query string. `None` behind a proxy, which may use a
    /// different host and path.
    url: Option<String>,
    client: RequestClient,
}

impl HttpRequestInfo {
    fn param(&self, key: &str) -> Option<&str> {
        self.params.iter().find(|(name, _)| name == key).map(|(_, value)| value.as_str())
    }

    /// Returns the value of the query parameter `key`, treating an empty value as absent.
    fn non_empty_param(&self, key: &str) -> Option<&str> {
        self.param(key).filter(|value| !value.is_empty())
    }
}

/// Returns whether there is exactly one `Host` header and it is valid.
fn has_valid_host(headers: &HeaderMap) -> bool {
    let mut hosts = headers.get_all(header::HOST).iter();
    let first = hosts.next().map(HeaderValue::as_bytes);
    let is_valid = first.is_some_and(|host| host.is_empty() || Authority::try_from(host).is_ok());
    is_valid && hosts.next().is_none()
}

/// Builds a plain-text response whose body is `text` as one line.
fn text_response(status: StatusCode, text: &str) -> HttpResponse {
    let line = if text.is_empty() { String::new() } else { format!("{text}\n") };
    build_response(status, "text/plain; charset=utf-8", line.into())
}

/// Adds CORS headers that let browser players and apps on any site read the response. Credentials and any
/// `requested_headers` are allowed too, since pages add them to every request and nothing here depends on
/// them.
fn add_cors_headers(
    headers: &mut HeaderMap,
    origin: Option<HeaderValue>,
    requested_headers: Option<HeaderValue>,
) {
    if let Some(requested_headers) = requested_headers {
        headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, requested_headers);
    }
    if origin.is_some() {
        headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
        headers.insert(header::VARY, HeaderValue::from_static("Origin"));
    }
    let any = HeaderValue::from_static("*");
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin.unwrap_or(any));
}

/// A [`text_response`] that also lists the allowed methods, for CORS preflight and 405 responses.
fn allowed_methods_response(status: StatusCode, text: &str) -> HttpResponse {
    let mut response = text_response(status, text);
    let headers = response.headers_mut();
    let methods = HeaderValue::from_static("GET, HEAD, POST, OPTIONS");
    headers.insert(header::ALLOW, methods.clone());
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
    headers.insert(header::ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("86400"));
    response
}

/// Builds a response with `Content-Type` and `X-Content-Type-Options: nosniff`.
fn build_response(status: StatusCode, content_type: &'static str, body: Vec<u8>) -> HttpResponse {
    let mut response = HttpResponse::new(Full::new(body.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// Builds a 200 response that the client may cache for `ttl_secs`, but shared caches may not (RFC 8484 §5.1).
fn privately_cacheable_response(content_type: &'static str, ttl_secs: u32, body: Vec<u8>) -> HttpResponse {
    let mut response = build_response(StatusCode::OK, content_type, body);
    let cache_control = HeaderValue::try_from(format!("private, max-age={ttl_secs}"))
        .expect("the header value is printable ASCII");
    response.headers_mut().insert(header::CACHE_CONTROL, cache_control);
    response
}
