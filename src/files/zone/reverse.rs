//! Names in reverse zones (RFC 1035 §3.5, RFC 3596 §2.5).

use std::net::IpAddr;

use crate::dns::wire::name::Name;
use crate::files::text::words::counted;
use crate::places::geo::location::Prefix;

const IPV4: &[u8] = b"\x07in-addr\x04arpa\0";
const IPV6: &[u8] = b"\x03ip6\x04arpa\0";
/// How many labels stand for an IPv6 address: one for each hexadecimal digit.
const NIBBLES: usize = 32;

/// Whether a name lies in `in-addr.arpa` or `ip6.arpa`.
pub(in crate::files) fn is_reverse(name: &Name) -> bool {
    name.as_wire().ends_with(IPV4) || name.as_wire().ends_with(IPV6)
}

/// The reverse name of the whole octets (IPv6: hexadecimal digits) of a prefix, without the dot at its end.
pub(in crate::files) fn name_of(prefix: Prefix) -> String {
    let bits = usize::from(prefix.prefix_len());
    let (labels, top): (Vec<String>, _) = match prefix.address() {
        IpAddr::V4(v4) => (v4.octets().iter().take(bits / 8).map(u8::to_string).collect(), "in-addr.arpa"),
        IpAddr::V6(v6) => (
            format!("{:032x}", u128::from(v6)).chars().take(bits / 4).map(String::from).collect(),
            "ip6.arpa",
        ),
    };
    labels.iter().fold(top.to_owned(), |above, label| format!("{label}.{above}"))
}

/// Why no client asks for the owner of a PTR in `zone`, and the remedy. `written` is the owner as it stands in the file.
pub(super) fn unasked(written: &str, owner: &Name, zone: &Name) -> Option<(String, String)> {
    let is_of_address = match owner.as_wire() {
        v4 if v4.ends_with(IPV4) => owner.label_count() <= 4 + 2,
        v6 if v6.ends_with(IPV6) => owner.label_count() == NIBBLES + 2,
        _ => true,
    };
    if is_of_address {
        return None;
    }
    let what = format!("`{owner}` is the name of no address");
    if let Ok(address) = written.parse::<IpAddr>() {
        let whole = format!("{}.", name_of(Prefix::new_masked(address, u8::MAX)));
        let turned = format!("{written}.in-addr.arpa.");
        let within = [&whole, &turned].into_iter().find(|name| name.ends_with(&format!(".{zone}")));
        return Some((what, format!("write `{}`", within.unwrap_or(&whole))));
    }
    // Classless zones (RFC 2317) have a label more, and wildcards and DNS-SD (RFC 6763 §11) have labels of their own.
    let digits = owner.label_count() - 2;
    let is_of_digits = owner.labels().take(digits).all(|label| label.iter().all(u8::is_ascii_hexdigit));
    let remedy = format!(
        "an IPv6 address has {NIBBLES} labels of one digit each, and this name has {}",
        counted(digits, "label")
    );
    (is_of_digits && owner.as_wire().ends_with(IPV6)).then_some((what, remedy))
}
