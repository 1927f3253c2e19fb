//! `[fleet]` of steerdns.toml: the other nameservers of the same zones. `[vantage]` of clusters.toml: where they are.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::files::clusters::place::place_of;
use crate::files::document::{Table, Value, Written};
use crate::files::issue::{At, Issue};
use crate::files::text::values::listener;
use crate::files::text::words::{key_fault, shown};
use crate::places::geo::location::GeoPoint;

/// The other nameservers of the same zones, and this one's place among them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fleet {
    /// The name of this server: one label.
    pub name: Arc<str>,
    /// The region of this server; `None`: all servers without one are one region.
    pub region: Option<Arc<str>>,
    /// Where the other nameservers connect; `None`: this server only connects to them.
    pub listen: Option<SocketAddr>,
    /// Servers to connect to: `host:port`.
    pub peers: Vec<Arc<str>>,
}

/// A region of a fleet's nameservers.
#[derive(Clone, Debug)]
pub struct WrittenVantage {
    /// The region's name, to which `region` of steerdns.toml refers.
    pub key: Written<Arc<str>>,
    /// Where the region's nameservers are.
    pub place: GeoPoint,
    /// Where `place` is written.
    pub place_at: At,
}

pub(in crate::files) fn vantage(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<WrittenVantage> {
    let key = value.label("vantage", issues);
    let mut table = value.named("vantage", issues)?;
    let place = table.need("place", issues).and_then(|value| Some((place_of(&value, issues)?, value.at)));
    table.finish(issues);
    place.map(|(place, place_at)| WrittenVantage { key, place, place_at })
}

pub(super) fn fleet(mut table: Table<'_>, issues: &mut Vec<Issue>) -> Written<Fleet> {
    let at = table.at().clone();
    let name = table.need("name", issues).and_then(|value| value.label_text(issues));
    let region = table.take("region").and_then(|value| value.label_text(issues)).map(|region| region.value);
    let listen = table.take("listen").and_then(|value| listener(&value, issues));
    let peers = table.take("peers").map(|value| value.list(issues)).unwrap_or_default();
    let peers: Vec<Arc<str>> = peers.iter().filter_map(|value| peer(value, issues)).collect();
    table.finish(issues);
    if listen.is_none() && peers.is_empty() {
        let issue =
            Issue::warning(at.clone(), "`[fleet]` has neither `listen` nor `peers`: this server stays alone");
        issues.push(issue.remedy("e.g. `listen = \"[::]:7946\"`, and `peers` on the others"));
    }
    let name = name.map_or_else(|| Arc::from(""), |name| name.value);
    Written { value: Fleet { name, region, listen, peers }, at }
}

/// `host:port`, where the host is a name or an address.
fn peer(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<Arc<str>> {
    let text = value.filled(issues)?;
    let is_name = |host: &str| {
        let host = host.strip_suffix('.').unwrap_or(host);
        !host.is_empty() && host.split('.').all(|label| key_fault(label).is_none())
    };
    let is_peer = match (text.parse::<SocketAddr>(), text.rsplit_once(':')) {
        (Ok(socket), _) => socket.port() != 0,
        (_, Some((host, port))) => is_name(host) && port.parse::<u16>().is_ok_and(|port| port != 0),
        _ => false,
    };
    if !is_peer {
        let what = format!("`{}` is not a host and a port", shown(text));
        issues.push(
            Issue::error(value.at.clone(), what)
                .remedy("e.g. `\"ns2.example.com:7946\"` or `\"[2001:db8::2]:7946\"`"),
        );
        return None;
    }
    Some(text.into())
}
