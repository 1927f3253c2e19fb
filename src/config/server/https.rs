//! Parses `[https]` in steerdns.toml: the listeners for encrypted queries.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use super::take_connection_limits;
use crate::diagnostic::Diagnostic;
use crate::document::{SpannedValue, TableReader, reject_duplicates};
use crate::text::networks::take_prefix_list;
use crate::text::values::{parse_listen_address, take_ttl};
use steerdns_core::authority::content_steering::PathwayMode;
use steerdns_core::steering::client::unroutable_prefix_len;
use steerdns_core::topology::geo::location::Prefix;

/// The settings of the HTTPS, DNS over TLS and DNS over QUIC listeners.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpsConfig {
    /// The listen addresses for HTTP requests: DNS over HTTPS, HTTPDNS and Content Steering.
    pub listen: Vec<SocketAddr>,
    /// The listen addresses for DNS over TLS.
    pub dot: Vec<SocketAddr>,
    /// The listen addresses for DNS over QUIC.
    pub doq: Vec<SocketAddr>,
    /// The certificate and key; `None` if a proxy terminates TLS and `listen` serves plain HTTP.
    pub identity: Option<TlsIdentityFiles>,
    /// The networks of trusted proxies, which pass the client address by the PROXY protocol or a header.
    pub proxies: Vec<Prefix>,
    /// The header in which proxies pass the client address; `None` accepts either.
    pub client_header: Option<ClientHeader>,
    /// How long a connection may be idle before it is closed.
    pub idle_timeout: Duration,
    /// Maximum connections per client; at most `max_connections`.
    pub max_per_client: u32,
    /// Maximum connections to `listen` and `dot` combined, and separately to each `doq` address.
    pub max_connections: u32,
    /// Maximum TTL of steering manifests, in seconds. Players that poll too often get a longer one.
    pub ttl_secs: u32,
    /// How long players take to leave a drained cluster or node, or to fail back to a better cluster.
    pub drain: Duration,
    /// Whether steering manifests list clusters or nodes.
    pub pathways: PathwayMode,
}

/// A header in which a proxy passes the client address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientHeader {
    /// `Forwarded` (RFC 7239).
    Forwarded,
    /// `X-Forwarded-For`.
    XForwardedFor,
}

impl ClientHeader {
    pub(crate) const ALL: [(&'static str, ClientHeader); 2] =
        [("forwarded", ClientHeader::Forwarded), ("x-forwarded-for", ClientHeader::XForwardedFor)];
}

/// The files of a TLS certificate and its private key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsIdentityFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// Parses `certificate` and `key`.
pub(super) fn take_tls_identity(table: &mut TableReader<'_>) -> Option<TlsIdentityFiles> {
    let certificate = table.take("certificate").and_then(|value| value.parse_path());
    let key = table.take("key").and_then(|value| value.parse_path());

    match (certificate, key) {
        (Some(certificate), Some(key)) => {
            Some(TlsIdentityFiles { certificate: certificate.value, key: key.value })
        }
        (Some(unpaired), None) | (None, Some(unpaired)) => {
            let diagnostic = Diagnostic::error(unpaired.span, "`certificate` and `key` must be set together");
            table.report(
                diagnostic
                    .with_hint("for example, `certificate = \"fullchain.pem\"` and `key = \"privkey.pem\"`"),
            );
            None
        }
        (None, None) => None,
    }
}

/// Returns `None` if there is no listen address.
pub(super) fn parse_https(mut table: TableReader<'_>) -> Option<SpannedValue<HttpsConfig>> {
    let diagnostics = table.diagnostics();
    let span = table.span().clone();
    let mut all_addresses: Vec<SpannedValue<SocketAddr>> = Vec::new();

    let mut take_addresses = |table: &mut TableReader<'_>, key| {
        let addresses =
            table.take_list(key, |element| Some(element.with_span(parse_listen_address(element)?)));
        all_addresses.extend(addresses.iter().cloned());
        addresses
    };
    let listen = take_addresses(&mut table, "listen");
    let dot = take_addresses(&mut table, "dot_listen");
    let doq = reject_duplicates(take_addresses(&mut table, "doq_listen"), diagnostics);

    if all_addresses.is_empty() {
        let diagnostic = Diagnostic::error(span.clone(), "`[https]` has no listen address");
        diagnostics.push(diagnostic.with_hint("for example, `listen = [\"0.0.0.0:443\", \"[::]:443\"]`"));
    }
    // `listen` and `dot_listen` both use TCP, so they cannot share an address. Port 0 is exempt: each gets a
    // different port.
    let tcp_addresses = listen.iter().chain(&dot).filter(|address| address.value.port() != 0);
    reject_duplicates(tcp_addresses.cloned().collect(), diagnostics);

    let proxies = take_prefix_list(&mut table, "proxies");
    let client_header = table.take("client_header").and_then(|value| value.parse_enum(&ClientHeader::ALL));

    let has_identity_keys = table.peek("certificate").is_some() || table.peek("key").is_some();
    let identity = take_tls_identity(&mut table);
    if !has_identity_keys {
        let tls_listener = dot.first().or(doq.first());
        if let Some(tls_listener) = tls_listener {
            let diagnostic = Diagnostic::error(
                tls_listener.span.clone(),
                "DNS over TLS and DNS over QUIC require a certificate",
            );
            diagnostics.push(
                diagnostic
                    .with_hint("for example, `certificate = \"fullchain.pem\"` and `key = \"privkey.pem\"`"),
            );
        }
        let public_listener = listen.iter().find(|address| {
            address.value.ip().is_unspecified() || unroutable_prefix_len(address.value.ip()).is_none()
        });
        if let Some(public_listener) = public_listener
            && tls_listener.is_none()
        {
            let message = format!(
                "`{}` serves plain HTTP, which is intended only for use behind a TLS-terminating proxy",
                public_listener.value
            );
            let hint = "set `certificate` and `key`, or listen on an address that only the proxy can reach";
            diagnostics.push(Diagnostic::warning(public_listener.span.clone(), message).with_hint(hint));
        } else if let Some(listener) = listen.first()
            && tls_listener.is_none()
            && proxies.is_empty()
        {
            let message = "`proxies` is empty, but a listener without `certificate` must run behind a \
                               TLS-terminating proxy; all clients will appear to have the proxy's address";
            let diagnostic = Diagnostic::warning(listener.span.clone(), message);
            diagnostics
                .push(diagnostic.with_hint("add the proxy's address, such as `proxies = [\"127.0.0.1\"]`"));
        }
    }

    let (max_per_client, max_connections) = take_connection_limits(&mut table);
    let listen_is_empty = listen.is_empty();
    let values = |addresses: Vec<SpannedValue<SocketAddr>>| {
        addresses.into_iter().map(|address| address.value).collect()
    };
    let https = HttpsConfig {
        listen: values(listen),
        dot: values(dot),
        doq: values(doq),
        identity,
        proxies,
        client_header,
        idle_timeout: table.take_duration("idle"),
        max_per_client,
        max_connections,
        ttl_secs: take_ttl(&mut table, &span).value,
        drain: table.take_duration("drain"),
        pathways: table.take_enum("pathways", &PathwayMode::ALL),
    };

    if !listen_is_empty && https.idle_timeout.as_secs() <= https.ttl_secs.into() {
        let message = format!(
            "players poll every {}s, but idle connections are closed after {}s, \
             so each request may need a new connection",
            https.ttl_secs,
            https.idle_timeout.as_secs()
        );
        diagnostics.push(
            Diagnostic::warning(span.clone(), message).with_hint("set `idle` to a value greater than `ttl`"),
        );
    }
    table.finish();

    (!all_addresses.is_empty()).then_some(SpannedValue { value: https, span })
}
