//! For whom a request asks, and whether its address gives rights.

use std::net::Ipv4Addr;
use std::sync::atomic::Ordering;

use hyper::header::{self, HeaderMap, HeaderName};

use super::{Context, Site};
use crate::files::server::https::ClientHeader;
use crate::io::net::proxied::{forwarded, forwarded_for, is_among};
use crate::serving::answer::query_tap::ExchangeEndpoints;

/// The header in which many proxies name their clients instead of `Forwarded`.
pub(super) const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// The client of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Client {
    /// The client's address, as far as a proxy names it, and this server's.
    pub(super) ends: ExchangeEndpoints,
    /// Whether the client may have rights by that address, such as to `_why`.
    pub(super) has_rights: bool,
    /// Whether the proxy names the client, if it comes through one.
    pub(super) is_named: bool,
}

impl Client {
    /// The client of a request with these headers.
    pub(super) fn of<R>(context: &Context<R>, headers: &HeaderMap) -> Client {
        // A page of another site asks with the address of whoever looks at it. This server has no pages.
        let is_page = headers.contains_key(header::ORIGIN)
            || headers.get("sec-fetch-site").is_some_and(|site| site.as_bytes() != b"none");
        let (ends, site) = (context.ends, &context.site);
        if !is_among(ends.peer.ip(), &site.proxies) {
            return Client { ends, has_rights: !is_page, is_named: true };
        }
        let all = |name| headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
        let by = |kind: ClientHeader| match kind {
            _ if site.client_header.is_some_and(|own| own != kind) => None,
            ClientHeader::Forwarded => headers
                .contains_key(header::FORWARDED)
                .then(|| forwarded(all(header::FORWARDED), &site.proxies)),
            ClientHeader::XForwardedFor => {
                headers.contains_key(FORWARDED_FOR).then(|| forwarded_for(all(FORWARDED_FOR), &site.proxies))
            }
        };
        let [first, second] = [ClientHeader::Forwarded, ClientHeader::XForwardedFor].map(by);
        let Some(named) = first.or(second) else {
            return Client { ends, has_rights: false, is_named: false };
        };
        // If the header names no client, or the proxy itself, the client gets the address 0.0.0.0: the proxy may have
        // rights that its clients lack. Where two headers differ, one may be the client's own.
        let client = named.filter(|client| *client != ends.peer.ip());
        let mut own = ends;
        own.peer.set_ip(client.unwrap_or(Ipv4Addr::UNSPECIFIED.into()));
        let has_rights = !is_page && second.is_none_or(|second| second == named);
        Client { ends: own, has_rights, is_named: true }
    }

    /// Logs once that a proxy does not name its clients.
    pub(super) fn tell_if_unnamed(&self, site: &Site) {
        if !self.is_named && !site.silent.swap(true, Ordering::Relaxed) {
            let proxy = self.ends.peer.ip().to_canonical();
            tracing::warn!(
                target: "steerdns::net::http::client",
                %proxy,
                "this proxy of `[https]` names no client: all of them get the answers for its address. Let it write X-Forwarded-For"
            );
        }
    }
}
