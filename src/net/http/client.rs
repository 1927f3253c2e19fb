//! Determines the client of an HTTP request, and whether its address can be trusted for access control.

use std::net::Ipv4Addr;
use std::sync::atomic::Ordering;

use hyper::header::{self, HeaderMap, HeaderName};

use super::{HttpConnectionContext, HttpListenerConfig};
use crate::proxy_protocol::{client_from_forwarded, client_from_x_forwarded_for, is_in_networks};
use steerdns_config::server::https::ClientHeader;
use steerdns_core::authority::answer::query_tap::ExchangeEndpoints;

/// The header that many proxies use instead of `Forwarded` to report the client.
pub(super) const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

#[derive(Clone, Copy, Debug)]
pub(super) struct RequestClient {
    /// The client's address (as reported by a proxy, if any) and this server's.
    pub(super) endpoints: ExchangeEndpoints,
    /// Whether that address may grant permissions, such as access to `_why`.
    pub(super) is_address_trusted: bool,
    /// False if the request came through a proxy that did not report the client.
    pub(super) is_identified: bool,
}

impl RequestClient {
    /// The client is the connection's peer, or the address in the forwarding headers if the peer is a trusted
    /// proxy.
    pub(super) fn from_headers(context: &HttpConnectionContext, headers: &HeaderMap) -> RequestClient {
        // A cross-site page sends requests from its visitor's address. This server hosts no pages.
        let is_from_web_page = headers.contains_key(header::ORIGIN)
            || headers.get("sec-fetch-site").is_some_and(|config| config.as_bytes() != b"none");
        let endpoints = context.endpoints;
        let config = &context.config;
        if !is_in_networks(endpoints.peer.ip(), &config.proxies) {
            return RequestClient { endpoints, is_address_trusted: !is_from_web_page, is_identified: true };
        }
        let header_values = |name| headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
        let client_from = |kind: ClientHeader| match kind {
            _ if config.client_header.is_some_and(|configured| configured != kind) => None,
            ClientHeader::Forwarded => headers
                .contains_key(header::FORWARDED)
                .then(|| client_from_forwarded(header_values(header::FORWARDED), &config.proxies)),
            ClientHeader::XForwardedFor => headers
                .contains_key(X_FORWARDED_FOR)
                .then(|| client_from_x_forwarded_for(header_values(X_FORWARDED_FOR), &config.proxies)),
        };
        let [first, second] = [ClientHeader::Forwarded, ClientHeader::XForwardedFor].map(client_from);
        let Some(reported) = first.or(second) else {
            return RequestClient { endpoints, is_address_trusted: false, is_identified: false };
        };
        // If the header reports no client, or the proxy itself, use 0.0.0.0: the proxy may have permissions
        // that its clients lack. If the two headers disagree, the client may have forged one.
        let client = reported.filter(|client| *client != endpoints.peer.ip());
        let mut client_endpoints = endpoints;
        client_endpoints.peer.set_ip(client.unwrap_or(Ipv4Addr::UNSPECIFIED.into()));
        let is_address_trusted = !is_from_web_page && second.is_none_or(|second| second == reported);
        RequestClient { endpoints: client_endpoints, is_address_trusted, is_identified: true }
    }

    /// Warns once if a trusted proxy did not forward the client's address, so that its clients are steered by
    /// the proxy's.
    pub(super) fn warn_if_unidentified(&self, config: &HttpListenerConfig) {
        if !self.is_identified && !config.proxy_warning_logged.swap(true, Ordering::Relaxed) {
            let proxy = self.endpoints.peer.ip().to_canonical();
            tracing::warn!(
                %proxy,
                "HTTPS proxy {proxy} does not forward client addresses, so its clients are routed based on \
                 the proxy's address; configure the proxy to send X-Forwarded-For or the header set in \
                 `[https] client_header`"
            );
        }
    }
}
