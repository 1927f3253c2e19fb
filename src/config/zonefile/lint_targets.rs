//! Detects names in RDATA that were intended as something else: a fully qualified name without its trailing
//! dot, an address, or a URL.

use std::net::{IpAddr, Ipv6Addr};

use crate::zonefile::rdata::mnemonic_with_article;
use crate::zonefile::reverse::is_reverse_name;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::{Record, rtype};

/// Top-level domains that, unlike `de`, `dev` or `app`, are rarely used as a label within a zone.
const WELL_KNOWN_TLDS: [&str; 7] = ["arpa", "biz", "com", "edu", "gov", "net", "org"];

pub(crate) fn has_well_known_tld(name: &str) -> bool {
    name.rsplit_once('.')
        .is_some_and(|(_, last)| WELL_KNOWN_TLDS.iter().any(|tld| tld.eq_ignore_ascii_case(last)))
}

/// Returns whether a relative name was probably intended as fully qualified, because it ends with the zone
/// name or a top-level domain.
pub(super) fn looks_fully_qualified(relative: &str, zone: &Name) -> bool {
    has_well_known_tld(relative)
        || Name::parse(relative, Some(&Name::root())).is_ok_and(|name| name.is_within(zone))
}

/// Returns the labels of `target` before the zone name as text, or all labels if it is outside the zone.
fn strip_zone_suffix(target: &Name, zone: &Name) -> String {
    let label_count = target.label_count() - if target.is_within(zone) { zone.label_count() } else { 0 };
    target.labels().take(label_count).map(String::from_utf8_lossy).collect::<Vec<_>>().join(".")
}

/// Yields the prefixes of `name` that end at a label boundary, longest first: `a.b.c`, `a.b`, `a`. If the
/// zone file had a relative name, one of them is that name before `$ORIGIN` was appended.
fn label_prefixes(name: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(name), |name| Some(name.rsplit_once('.')?.0))
}

/// Returns a message and hint if `target`, which owns no record in the zone, is really an address, a URL, or
/// a name with a misplaced `@`.
pub(super) fn lint_non_hostname_target(
    record: &Record,
    target: &Name,
    zone: &Name,
) -> Option<(String, String)> {
    let relative_part = strip_zone_suffix(target, zone);
    let owner = &record.owner;
    let type_name = mnemonic_with_article(record.rtype);
    let is_alias = record.rtype == rtype::CNAME;
    // Aliases in reverse zones point to names with numbers and slashes (RFC 2317).
    if is_alias && is_reverse_name(owner) {
        return None;
    }
    // `192.0.2.80.sslip.io.` is a legitimate name.
    let raw = label_prefixes(&relative_part).take(if target.is_within(zone) { usize::MAX } else { 1 });
    if let Some(address) = raw.into_iter().find_map(|raw| raw.parse::<IpAddr>().ok()) {
        let rtype = if address.is_ipv4() { "A" } else { "AAAA" };
        let message = format!("{type_name} record must point to a name, but `{address}` is an IP address");
        return Some(match (is_alias, record.rtype) {
            (true, _) => (message, format!("use an {rtype} record instead: `{owner} {rtype} {address}`")),
            (_, rtype::PTR) => (message, "use the hostname instead".into()),
            _ => (message, format!("use a hostname here, and add an {rtype} record for that name")),
        });
    }
    let is_url = relative_part.contains(':') && relative_part.parse::<Ipv6Addr>().is_err()
        || relative_part.contains('/') && !is_reverse_name(target);
    if is_url {
        let message = format!("{type_name} record must point to a name, but `{target}` looks like a URL");
        return Some((message, "use only the hostname, without a scheme, port or path".into()));
    }
    let (relative, _) = relative_part.split_once(".@")?;
    let message =
        format!("`@` in `{target}` is a literal character; only a standalone `@` refers to the origin");
    Some((message, format!("did you mean `{}`?", relative.escape_debug())))
}

/// Returns `mail.example.net.` for `mail.example.net.<zone>`, if the labels suggest a missing trailing dot.
pub(super) fn guess_intended_fqdn(target: &Name, zone: &Name) -> Option<String> {
    let relative_part = strip_zone_suffix(target, zone);
    let fqdn = label_prefixes(&relative_part).find(|raw| looks_fully_qualified(raw, zone));
    // Host names are never in a reverse zone.
    let fqdn =
        fqdn.or_else(|| (is_reverse_name(zone) && relative_part.contains('.')).then_some(&*relative_part));
    fqdn.map(|fqdn| format!("{}.", fqdn.escape_debug()))
}

/// Returns `mail.example.net.` for `mail.example.net.<zone>`, or `None` if that name has only one label.
pub(super) fn relative_part_as_fqdn(target: &Name, zone: &Name) -> Option<String> {
    let relative_part = strip_zone_suffix(target, zone);
    relative_part.contains('.').then(|| format!("{}.", relative_part.escape_debug()))
}
