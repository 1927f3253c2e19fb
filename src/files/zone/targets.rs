//! Names in RDATA that were meant as something else: a whole name without its final dot, an address, a URL.

use std::net::{IpAddr, Ipv6Addr};

use crate::dns::wire::name::Name;
use crate::dns::zone::record::{Record, rtype};
use crate::files::zone::rdata::a;
use crate::files::zone::reverse::is_reverse;

/// Top-level domains that hardly anybody uses as a label within a zone, as people do with `de`, `dev` or `app`.
const TOP_LEVEL: [&str; 7] = ["arpa", "biz", "com", "edu", "gov", "net", "org"];

/// Whether a name ends with a well-known top-level domain.
pub(in crate::files) fn has_top_level(name: &str) -> bool {
    name.rsplit_once('.').is_some_and(|(_, last)| TOP_LEVEL.iter().any(|top| top.eq_ignore_ascii_case(last)))
}

/// Whether a name without a dot at its end was meant as a whole one: it ends with the name of the zone, or with a top-level domain.
pub(super) fn looks_whole(relative: &str, zone: &Name) -> bool {
    has_top_level(relative)
        || Name::parse(relative, Some(&Name::root())).is_ok_and(|name| name.is_within(zone))
}

/// The text of a target before the name of the zone; all of it if it lies outside.
fn front(target: &Name, zone: &Name) -> String {
    let own = target.label_count() - if target.is_within(zone) { zone.label_count() } else { 0 };
    target.labels().take(own).map(String::from_utf8_lossy).collect::<Vec<_>>().join(".")
}

/// The beginnings of a name that end with a label, the longest first. Under an `$ORIGIN`, one of them is what was written.
fn beginnings(name: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(name), |name| Some(name.rsplit_once('.')?.0))
}

/// What a target that no record of the zone owns was meant as, if that was no name; and the remedy.
pub(super) fn no_name(record: &Record, target: &Name, zone: &Name) -> Option<(String, String)> {
    let (front, owner, of) = (front(target, zone), &record.owner, a(record.rtype));
    let is_alias = record.rtype == rtype::CNAME;
    // Aliases in reverse zones lead to names of numbers and slashes (RFC 2317).
    if is_alias && is_reverse(owner) {
        return None;
    }
    // `192.0.2.80.sslip.io.` is a name of its own.
    let written = beginnings(&front).take(if target.is_within(zone) { usize::MAX } else { 1 });
    if let Some(address) = written.into_iter().find_map(|written| written.parse::<IpAddr>().ok()) {
        let rtype = if address.is_ipv4() { "A" } else { "AAAA" };
        let what = format!("`{address}` is an address, and {of} leads to a name");
        return Some(match (is_alias, record.rtype) {
            (true, _) => (what, format!("write an {rtype} record: `{owner} {rtype} {address}`")),
            (_, rtype::PTR) => (what, "write the name of the host".into()),
            _ => (what, format!("write the name of a host here, and give that an {rtype} record")),
        });
    }
    let is_url = front.contains(':') && front.parse::<Ipv6Addr>().is_err()
        || front.contains('/') && !is_reverse(target);
    if is_url {
        let what = format!("`{target}` has parts of a URL, and {of} leads to a name");
        return Some((what, "write the name of the host alone: no scheme, port or path".into()));
    }
    let (relative, _) = front.split_once(".@")?;
    let what = format!(
        "the `@` in `{target}` is a letter of the name: it means the origin only where it stands alone"
    );
    Some((what, format!("write `{}`", relative.escape_debug())))
}

/// The whole name that a target within the zone was meant as, where its labels show that.
pub(super) fn undotted(target: &Name, zone: &Name) -> Option<String> {
    let front = front(target, zone);
    let whole = beginnings(&front).find(|written| looks_whole(written, zone));
    // No host has its name in a reverse zone.
    let whole = whole.or_else(|| (is_reverse(zone) && front.contains('.')).then_some(&*front));
    whole.map(|whole| format!("{}.", whole.escape_debug()))
}

/// The part of a target before the name of the zone, as a whole name; `None` where that is a single label.
pub(super) fn dotted(target: &Name, zone: &Name) -> Option<String> {
    let front = front(target, zone);
    front.contains('.').then(|| format!("{}.", front.escape_debug()))
}
