//! Warnings about RDATA that is valid for its type and almost certainly a mistake.

use crate::dns::wire::name::Name;
use crate::files::zone::rdata::layout::{Field, Kinds};
use crate::files::zone::rdata::svcb;
use crate::files::zone::rdata::types::{a, layout, mnemonic};

/// A warning about the uncompressed RDATA of a record in `zone`: what is odd, and the remedy.
pub(in crate::files) fn doubt(of: u16, rdata: &[u8], zone: &Name) -> Option<(String, String)> {
    let mut at = 0;
    for (_, field) in layout(of)? {
        // A file may give an empty digest, `""`, which `end` refuses.
        let end = field.end(rdata, at).unwrap_or(rdata.len());
        let octets = rdata.get(at..end)?;
        let doubt = match field {
            Field::Mailbox => mailbox(of, octets, zone),
            Field::Digest(kinds) => digest(of, rdata[at - 1], octets.len(), kinds),
            Field::Binding if svcb::lacks_protocol(octets) => Some((
                format!("`no-default-alpn` without `alpn` leaves this {} no protocol", mnemonic(of)),
                "name one, as in `alpn=h2`: clients pass over the record (RFC 9460 §7.1.1)".into(),
            )),
            _ => None,
        };
        if doubt.is_some() {
            return doubt;
        }
        at = end;
    }
    None
}

/// The names in the uncompressed RDATA of a record, each with the name of its field. Leaves out the root, which means "none", and
/// mailboxes that [`doubt`] warns of.
pub(in crate::files) fn names(of: u16, rdata: &[u8]) -> impl Iterator<Item = (&'static str, Name)> {
    let mut next = Some(0);
    let fields = layout(of).unwrap_or_default().iter().filter_map(move |(role, field)| {
        let at = next?;
        next = field.end(rdata, at);
        let (role, at) = match field {
            Field::Name => (*role, at),
            Field::Mailbox if mailbox(of, rdata.get(at..)?, &Name::root()).is_none() => (*role, at),
            Field::Binding => ("target", at + 2),
            Field::Gateway if rdata.get(1) == Some(&3) => (*role, at),
            _ => return None,
        };
        Some((role, Name::from_wire(rdata.get(at..)?)?))
    });
    fields.filter(|(_, name)| name.as_wire().len() > 1)
}

/// A digest of another length than its kind has: octets were lost in copying.
fn digest(of: u16, kind: u8, has: usize, kinds: Kinds) -> Option<(String, String)> {
    let (_, name, octets) = kinds.iter().find(|(known, _, octets)| *known == kind && *octets != has)?;
    let what = format!("the digest of this {} has {has} octets, and {name} has {octets}", mnemonic(of));
    Some((what, "copy it again: nothing can be verified by a part".into()))
}

/// A mailbox written as a mail address. In a name the first dot stands for the `@` (RFC 1035 §3.3.13).
fn mailbox(of: u16, wire: &[u8], zone: &Name) -> Option<(String, String)> {
    let name = Name::from_wire(wire)?;
    let labels: Vec<&[u8]> = name.labels().collect();
    let host = labels.iter().position(|label| label.contains(&b'@'))?;
    let at = labels[host].iter().position(|octet| *octet == b'@')?;
    // All that stands before the `@` is one label: `first.last@example.com` has a dot in it.
    let user = [&labels[..host], &[&labels[host][..at]]].concat().join(&b'.');
    let above =
        labels[host + 1..].iter().rev().try_fold(Name::root(), |name, label| name.prepend_label(label))?;
    let meant = above.prepend_label(&labels[host][at + 1..])?.prepend_label(&user)?.to_string();
    // `admin@example.com` without a dot at its end was completed by the zone.
    let zone = zone.to_string();
    let meant = meant.strip_suffix(&zone).filter(|front| front.ends_with(&zone)).unwrap_or(&meant);
    let what = format!("the mailbox of {} is written with an `@`", a(of));
    Some((what, format!("write `{meant}`: its first dot stands for the `@` (RFC 1035 §3.3.13)")))
}
