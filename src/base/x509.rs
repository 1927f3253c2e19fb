//! Reads single fields of X.509 certificates of any version (RFC 5280 §4.1).
//!
//! webpki rejects a whole certificate for its version or for an unknown critical extension. Here a field is only decoded when it is
//! needed, so the others cannot cause an error.

use der::asn1::AnyRef;
use der::{Decode, Reader, SliceReader, Tag, Tagged};

/// The encoded object identifiers of commonName (2.5.4.3) and subjectAltName (2.5.29.17).
const COMMON_NAME: &[u8] = &[6, 3, 85, 4, 3];
const SUBJECT_ALT_NAME: &[u8] = &[6, 3, 85, 29, 17];
/// The first byte of `extensions` in a certificate, and of `dNSName` and `iPAddress` in a GeneralName.
const EXTENSIONS: u8 = 0xa3;
const DNS_NAME: u8 = 0x82;
const IP_ADDRESS: u8 = 0x87;

/// The fields of a certificate, each still in DER.
pub(super) struct CertificateFields<'c> {
    validity: &'c [u8],
    subject: &'c [u8],
    /// The SubjectPublicKeyInfo.
    pub(super) public_key: &'c [u8],
    extensions: Option<&'c [u8]>,
}

/// A name for which a certificate was issued.
pub(super) enum SubjectName<'c> {
    /// A host name, which may start with `*.`.
    Dns(&'c [u8]),
    /// An IP address: 4 or 16 bytes.
    Ip(&'c [u8]),
    /// A common name: a host name, or an IP address as text.
    Common(&'c [u8]),
}

impl<'c> CertificateFields<'c> {
    /// Splits a DER certificate into its fields; `None` if it is malformed.
    pub(super) fn parse(der: &'c [u8]) -> Option<CertificateFields<'c>> {
        let fields = children(children(der)?.first()?)?;
        // Version 1 has no version field.
        let has_version = AnyRef::from_der(fields.first()?).ok()?.tag() != Tag::Integer;
        let [_serial, _signature, _issuer, validity, subject, public_key, optional @ ..] =
            &fields[usize::from(has_version)..]
        else {
            return None;
        };
        let extensions = optional.iter().copied().find(|field| field.first() == Some(&EXTENSIONS));
        Some(CertificateFields { validity, subject, public_key, extensions })
    }

    /// The encoded dates notBefore and notAfter.
    pub(super) fn dates(&self) -> Option<[&'c [u8]; 2]> {
        children(self.validity)?.try_into().ok()
    }

    /// The host names and addresses in subjectAltName, or the common names if there are none (RFC 6125 §6.4.4).
    pub(super) fn names(&self) -> Option<Vec<SubjectName<'c>>> {
        let names = self.alternative_names()?;
        if names.is_empty() { self.common_names() } else { Some(names) }
    }

    fn alternative_names(&self) -> Option<Vec<SubjectName<'c>>> {
        let mut names = Vec::new();
        let Some(extensions) = self.extensions else { return Some(names) };
        for extension in children(content(extensions)?)? {
            let [SUBJECT_ALT_NAME, .., value] = children(extension)?[..] else { continue };
            for name in children(content(value)?)? {
                match *name.first()? {
                    DNS_NAME => names.push(SubjectName::Dns(content(name)?)),
                    IP_ADDRESS => names.push(SubjectName::Ip(content(name)?)),
                    _ => {}
                }
            }
        }
        Some(names)
    }

    fn common_names(&self) -> Option<Vec<SubjectName<'c>>> {
        let mut names = Vec::new();
        for set in children(self.subject)? {
            for attribute in children(set)? {
                if let [COMMON_NAME, value] = children(attribute)?[..] {
                    names.push(SubjectName::Common(content(value)?));
                }
            }
        }
        Some(names)
    }
}

/// The content of a DER value, without tag and length.
fn content(der: &[u8]) -> Option<&[u8]> {
    AnyRef::from_der(der).ok().map(AnyRef::value)
}

/// The encoded elements of a SEQUENCE or SET.
fn children(der: &[u8]) -> Option<Vec<&[u8]>> {
    let mut reader = SliceReader::new(content(der)?).ok()?;
    let mut elements = Vec::new();
    while !reader.is_finished() {
        elements.push(reader.tlv_bytes().ok()?);
    }
    Some(elements)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, proptest};

    use super::*;

    proptest! {
        #[test]
        fn a_corrupted_certificate_causes_no_panic(at in 0..300usize, byte in any::<u8>()) {
            let mut der = rcgen::generate_simple_self_signed(["a.example".into()]).unwrap().cert.der().to_vec();
            der[at] = byte;
            let _ = CertificateFields::parse(&der).map(|fields| (fields.dates(), fields.names()));
        }
    }
}
