//! Helpers for names in reverse zones (RFC 1035 §3.5, RFC 3596 §2.5).

use std::net::IpAddr;

use steerdns_core::base::text::format_count;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::topology::geo::location::Prefix;

const IN_ADDR_ARPA: &[u8] = b"\x07in-addr\x04arpa\0";
const IP6_ARPA: &[u8] = b"\x03ip6\x04arpa\0";
/// The number of labels in the reverse name of an IPv6 address: one per hexadecimal digit.
const IPV6_NIBBLES: usize = 32;

/// Returns whether a name is in `in-addr.arpa` or `ip6.arpa`.
pub(crate) fn is_reverse_name(name: &Name) -> bool {
    name.as_wire().ends_with(IN_ADDR_ARPA) || name.as_wire().ends_with(IP6_ARPA)
}

/// Returns the reverse name of a prefix without the trailing dot, using only its complete bytes (IPv4) or
/// nibbles (IPv6).
pub(crate) fn reverse_name(prefix: Prefix) -> String {
    let bits = usize::from(prefix.prefix_len());
    let (labels, top): (Vec<String>, _) = match prefix.address() {
        IpAddr::V4(v4) => (v4.octets().iter().take(bits / 8).map(u8::to_string).collect(), "in-addr.arpa"),
        IpAddr::V6(v6) => (
            format!("{:032x}", u128::from(v6)).chars().take(bits / 4).map(String::from).collect(),
            "ip6.arpa",
        ),
    };
    labels.iter().fold(top.to_owned(), |parent, label| format!("{label}.{parent}"))
}

/// Returns a message and hint if `owner` is not the reverse name of an address, since no client would query
/// it. `raw` is the owner as written.
pub(super) fn lint_ptr_owner(raw: &str, owner: &Name, zone: &Name) -> Option<(String, String)> {
    let is_address_name = match owner.as_wire() {
        v4 if v4.ends_with(IN_ADDR_ARPA) => owner.label_count() <= 4 + 2,
        v6 if v6.ends_with(IP6_ARPA) => owner.label_count() == IPV6_NIBBLES + 2,
        _ => true,
    };
    if is_address_name {
        return None;
    }
    let message = format!("`{owner}` is not a valid reverse name for an IP address");
    if let Ok(address) = raw.parse::<IpAddr>() {
        let fqdn = format!("{}.", reverse_name(Prefix::new_masked(address, u8::MAX)));
        let as_reversed = format!("{raw}.in-addr.arpa.");
        let in_zone = [&fqdn, &as_reversed].into_iter().find(|name| name.ends_with(&format!(".{zone}")));
        return Some((message, format!("did you mean `{}`?", in_zone.unwrap_or(&fqdn))));
    }
    // Classless zones (RFC 2317) have an extra label, and wildcards and DNS-SD (RFC 6763 §11) add their own
    // labels.
    let digits = owner.label_count() - 2;
    let is_all_hex = owner.labels().take(digits).all(|label| label.iter().all(u8::is_ascii_hexdigit));
    let hint = format!(
        "an IPv6 reverse name needs {IPV6_NIBBLES} single-digit labels before `ip6.arpa`, but this name \
         has {}",
        format_count(digits, "label")
    );
    (is_all_hex && owner.as_wire().ends_with(IP6_ARPA)).then_some((message, hint))
}
