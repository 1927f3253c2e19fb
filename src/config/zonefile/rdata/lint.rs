//! Warns about RDATA that is valid for its type but almost certainly wrong.

use crate::zonefile::rdata::layout::{DigestTypes, RdataField};
use crate::zonefile::rdata::svcb;
use crate::zonefile::rdata::types::{rdata_layout, type_mnemonic};
use steerdns_core::dns::wire::name::Name;

/// Returns a warning message and a hint if the uncompressed RDATA of a record in `zone` has a common mistake:
/// a mailbox written as an email address, a digest of the wrong length, or SVCB parameters that leave no
/// protocol.
pub(crate) fn lint_rdata(rtype: u16, rdata: &[u8], zone: &Name) -> Option<(String, String)> {
    let mut offset = 0;
    for (_, field) in rdata_layout(rtype)? {
        // A zone file may contain an empty digest, `""`, which `end_offset` rejects.
        let end = field.end_offset(rdata, offset).unwrap_or(rdata.len());
        let bytes = rdata.get(offset..end)?;
        let warning = match field {
            RdataField::Mailbox => lint_mailbox(rtype, bytes, zone),
            RdataField::Digest(digest_types) => {
                lint_digest_length(rtype, rdata[offset - 1], bytes.len(), digest_types)
            }
            RdataField::ServiceBinding if svcb::lacks_protocol(bytes) => Some((
                format!(
                    "{} record has `no-default-alpn` but no `alpn`, so it offers no protocols",
                    type_mnemonic(rtype)
                ),
                "add a protocol, such as `alpn=h2`; clients ignore records that offer no protocols (RFC \
             9460 §7.1.1)"
                    .into(),
            )),
            _ => None,
        };
        if warning.is_some() {
            return warning;
        }
        offset = end;
    }
    None
}

/// Returns the domain names in uncompressed RDATA, each with the name of its field. Skips the root, which
/// means "none", and mailboxes mistakenly written as email addresses, which [`lint_rdata`] warns about.
pub(crate) fn embedded_names(rtype: u16, rdata: &[u8]) -> impl Iterator<Item = (&'static str, Name)> {
    let mut next = Some(0);
    let fields = rdata_layout(rtype).unwrap_or_default().iter().filter_map(move |(role, field)| {
        let offset = next?;
        next = field.end_offset(rdata, offset);
        let (role, offset) = match field {
            RdataField::Name => (*role, offset),
            RdataField::Mailbox if lint_mailbox(rtype, rdata.get(offset..)?, &Name::root()).is_none() => {
                (*role, offset)
            }
            RdataField::ServiceBinding => ("target", offset + 2),
            RdataField::Gateway if rdata.get(1) == Some(&3) => (*role, offset),
            _ => return None,
        };
        Some((role, Name::from_wire(rdata.get(offset..)?)?))
    });
    fields.filter(|(_, name)| name.as_wire().len() > 1)
}

/// A digest of the wrong length suggests an incomplete copy. Returns a message and hint.
fn lint_digest_length(
    rtype: u16,
    digest_type: u8,
    actual_len: usize,
    digest_types: DigestTypes,
) -> Option<(String, String)> {
    let (_, name, expected_len) = digest_types
        .iter()
        .find(|(known, _, expected_len)| *known == digest_type && *expected_len != actual_len)?;
    let message = format!(
        "wrong digest length in {} record: expected {expected_len} bytes for {name}, found {actual_len}",
        type_mnemonic(rtype)
    );
    Some((message, "copy the complete digest again; verification fails if the length is wrong".into()))
}

/// Returns a message and hint if a mailbox is written as an email address. In a domain name, the first dot
/// replaces the `@` (RFC 1035 §3.3.13).
fn lint_mailbox(rtype: u16, wire: &[u8], zone: &Name) -> Option<(String, String)> {
    let name = Name::from_wire(wire)?;
    let labels: Vec<&[u8]> = name.labels().collect();
    let host = labels.iter().position(|label| label.contains(&b'@'))?;
    let offset = labels[host].iter().position(|byte| *byte == b'@')?;
    // Everything before the `@` is one label, even if it contains a dot, as in `first.last@example.com`.
    let user = [&labels[..host], &[&labels[host][..offset]]].concat().join(&b'.');
    let parent =
        labels[host + 1..].iter().rev().try_fold(Name::root(), |name, label| name.prepend_label(label))?;
    let intended = parent.prepend_label(&labels[host][offset + 1..])?.prepend_label(&user)?.to_string();
    // The zone name was appended to `admin@example.com` if it had no trailing dot.
    let zone = zone.to_string();
    let intended = intended.strip_suffix(&zone).filter(|front| front.ends_with(&zone)).unwrap_or(&intended);
    let message = format!("mailbox in {} record contains `@`", type_mnemonic(rtype));
    Some((
        message,
        format!("use `{intended}`; in a mailbox name, `@` is written as a dot (RFC 1035 §3.3.13)"),
    ))
}
