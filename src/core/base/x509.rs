//! Reads individual fields of X.509 certificates of any version (RFC 5280 §4.1).
//!
//! webpki rejects an entire certificate because of its version or an unknown critical extension. This module
//! decodes a field only when it is needed, so other fields cannot cause an error.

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
    /// Splits a DER certificate into its fields. Returns `None` if it is malformed.
    pub(super) fn parse(der: &'c [u8]) -> Option<CertificateFields<'c>> {
        let fields = der_children(der_children(der)?.first()?)?;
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

    /// Returns the encoded notBefore and notAfter dates.
    pub(super) fn validity_dates(&self) -> Option<[&'c [u8]; 2]> {
        der_children(self.validity)?.try_into().ok()
    }

    /// Returns the host names and addresses in subjectAltName, or the common names if there are none
    /// (RFC 6125 §6.4.4).
    pub(super) fn subject_names(&self) -> Option<Vec<SubjectName<'c>>> {
        let names = self.alternative_names()?;
        if names.is_empty() { self.common_names() } else { Some(names) }
    }

    /// Returns the DNS names and IP addresses in subjectAltName, or `None` if the DER is malformed.
    fn alternative_names(&self) -> Option<Vec<SubjectName<'c>>> {
        let mut names = Vec::new();
        let Some(extensions) = self.extensions else { return Some(names) };
        for extension in der_children(der_content(extensions)?)? {
            let [SUBJECT_ALT_NAME, .., value] = der_children(extension)?[..] else { continue };
            for name in der_children(der_content(value)?)? {
                match *name.first()? {
                    DNS_NAME => names.push(SubjectName::Dns(der_content(name)?)),
                    IP_ADDRESS => names.push(SubjectName::Ip(der_content(name)?)),
                    _ => {}
                }
            }
        }
        Some(names)
    }

    /// Returns the subject's common names (CN), or `None` if the DER is malformed.
    fn common_names(&self) -> Option<Vec<SubjectName<'c>>> {
        let mut names = Vec::new();
        for set in der_children(self.subject)? {
            for attribute in der_children(set)? {
                if let [COMMON_NAME, value] = der_children(attribute)?[..] {
                    names.push(SubjectName::Common(der_content(value)?));
                }
            }
        }
        Some(names)
    }
}

/// Returns the content of a DER value, without its tag and length.
fn der_content(der: &[u8]) -> Option<&[u8]> {
    AnyRef::from_der(der).ok().map(AnyRef::value)
}

/// Returns the encoded elements of a SEQUENCE or SET.
fn der_children(der: &[u8]) -> Option<Vec<&[u8]>> {
    let mut reader = SliceReader::new(der_content(der)?).ok()?;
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
        fn a_corrupted_certificate_causes_no_panic(index in 0..300usize, byte in any::<u8>()) {
            let mut der = rcgen::generate_simple_self_signed(["a.example".into()]).unwrap().cert.der().to_vec();
            der[index] = byte;
            let _ = CertificateFields::parse(&der).map(|fields| (fields.validity_dates(), fields.subject_names()));
        }
    }
}
