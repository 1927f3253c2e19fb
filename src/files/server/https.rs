//! `[https]` of steerdns.toml: the listeners for encrypted questions.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use crate::files::document::{Table, Written, each_once};
use crate::files::issue::Issue;
use crate::files::text::networks::prefixes;
use crate::files::text::values::{listener, ttl};
use crate::places::geo::location::Prefix;
use crate::steering::client::unroutable_prefix_len;

/// The listeners for HTTPS, DNS over TLS and DNS over QUIC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Https {
    /// Where HTTP requests are answered: DNS over HTTPS, HTTPDNS, Content Steering.
    pub listen: Vec<SocketAddr>,
    /// Where DNS over TLS is answered.
    pub dot: Vec<SocketAddr>,
    /// Where DNS over QUIC is answered.
    pub doq: Vec<SocketAddr>,
    /// The certificate; `None`: a proxy ends TLS, and `listen` gets its HTTP.
    pub identity: Option<Identity>,
    /// The networks of proxies that name the client, by the PROXY protocol or a header.
    pub proxies: Vec<Prefix>,
    /// The header by which proxies name the client; `None`: either.
    pub client_header: Option<ClientHeader>,
    /// A connection without a question is closed after this long.
    pub idle: Duration,
    /// The most connections of one client; at most `connections`.
    pub per_client: u32,
    /// The most connections to `listen` and `dot` together, and as many to each address of `doq`.
    pub connections: u32,
    /// The greatest TTL of manifests for players, in seconds; players that ask too often get a longer one.
    pub ttl_s: u32,
    /// How long players take to leave a drained cluster, or to go back to a better one that was out.
    pub drain: Duration,
}

/// A header by which a proxy names its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientHeader {
    /// `Forwarded` (RFC 7239).
    Forwarded,
    /// `X-Forwarded-For`.
    XForwardedFor,
}

impl ClientHeader {
    /// Both headers, with their words in steerdns.toml.
    pub const ALL: [(&'static str, ClientHeader); 2] =
        [("forwarded", ClientHeader::Forwarded), ("x-forwarded-for", ClientHeader::XForwardedFor)];
}

/// The files of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The certificate and its chain.
    pub certificate: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

pub(super) fn https(mut table: Table<'_>, issues: &mut Vec<Issue>) -> Option<Written<Https>> {
    let at = table.at().clone();
    let mut all: Vec<Written<SocketAddr>> = Vec::new();
    let mut sockets = |table: &mut Table<'_>, key, issues: &mut Vec<Issue>| {
        let elements = table.take(key).map(|value| value.list(issues)).unwrap_or_default();
        let own: Vec<_> =
            elements.iter().filter_map(|element| Some(element.written(listener(element, issues)?))).collect();
        all.extend(own.iter().cloned());
        own
    };
    let listen = sockets(&mut table, "listen", issues);
    let dot = sockets(&mut table, "dot_listen", issues);
    let doq = each_once(sockets(&mut table, "doq_listen", issues), issues);
    if all.is_empty() {
        let issue = Issue::error(at.clone(), "`[https]` names no address");
        issues.push(issue.remedy("e.g. `listen = [\"0.0.0.0:443\", \"[::]:443\"]`"));
    }
    // `listen` and `dot_listen` are both TCP, so no address may stand in both. Each port 0 becomes another one.
    let streams = listen.iter().chain(&dot).filter(|own| own.value.port() != 0);
    each_once(streams.cloned().collect(), issues);
    let proxies = prefixes(&mut table, "proxies", issues);
    let client_header = table.take("client_header").and_then(|value| value.word(&ClientHeader::ALL, issues));
    let mut path = |key, issues: &mut Vec<Issue>| table.take(key).and_then(|value| value.path(issues));
    let identity = match (path("certificate", issues), path("key", issues)) {
        (Some(certificate), Some(key)) => Some(Identity { certificate: certificate.value, key: key.value }),
        (Some(alone), None) | (None, Some(alone)) => {
            let issue = Issue::error(alone.at, "a certificate and its key belong together");
            issues.push(issue.remedy("`certificate = \"fullchain.pem\"` and `key = \"privkey.pem\"`"));
            None
        }
        (None, None) => {
            let needing = dot.first().or(doq.first());
            if let Some(needing) = needing {
                let issue = Issue::error(needing.at.clone(), "DNS over TLS and QUIC need a certificate");
                issues.push(issue.remedy("`certificate = \"fullchain.pem\"` and `key = \"privkey.pem\"`"));
            }
            let open = listen.iter().find(|own| {
                own.value.ip().is_unspecified() || unroutable_prefix_len(own.value.ip()).is_none()
            });
            if let Some(open) = open.filter(|_| needing.is_none()) {
                let what =
                    format!("`{}` answers HTTP without TLS: that is for a proxy which ends TLS", open.value);
                let remedy = "name a `certificate` and its `key`, or listen where only the proxy connects";
                issues.push(Issue::warning(open.at.clone(), what).remedy(remedy));
            } else if let Some(listener) = listen.first().filter(|_| needing.is_none() && proxies.is_empty())
            {
                let what = "without a `certificate`, a proxy must end TLS, but `proxies` names none: all its clients would have its address";
                let issue = Issue::warning(listener.at.clone(), what);
                issues.push(issue.remedy("name it, e.g. `proxies = [\"127.0.0.1\"]`"));
            }
            None
        }
    };
    let per_client = table.peek("per_client");
    let listen_is_empty = listen.is_empty();
    let values = |own: Vec<Written<SocketAddr>>| own.into_iter().map(|own| own.value).collect();
    let https = Https {
        listen: values(listen),
        dot: values(dot),
        doq: values(doq),
        identity,
        proxies,
        client_header,
        idle: table.duration("idle", issues),
        per_client: table.whole("per_client", issues),
        connections: table.whole("connections", issues),
        ttl_s: ttl(&mut table, &at, issues).value,
        drain: table.duration("drain", issues),
    };
    if !listen_is_empty && https.idle.as_secs() <= https.ttl_s.into() {
        let what = format!(
            "players ask again after {} s, and their connections end when they were idle for {} s: each request may need a new one",
            https.ttl_s,
            https.idle.as_secs()
        );
        issues.push(Issue::warning(at.clone(), what).remedy("let `idle` be longer than `ttl`"));
    }
    table.finish(issues);
    if let Some(value) = per_client.filter(|_| https.per_client > https.connections) {
        let what =
            format!("`per_client` is {}, and there are only {} in all", https.per_client, https.connections);
        issues.push(Issue::error(value.at, what).remedy("`per_client` must not exceed `connections`"));
    }
    (!all.is_empty()).then_some(Written { value: https, at })
}
