//! Performs an ICE connectivity check (RFC 8445 §7): a STUN Binding request (RFC 8489) with the credentials
//! of both peers.

use std::net::SocketAddr;

use hmac::{Hmac, KeyInit, Mac};
use sha1::Sha1;

use super::sdp::IceCredentials;
use super::stun::{BINDING_ERROR, BINDING_REQUEST, BINDING_SUCCESS, ERROR_CODE, MAGIC_COOKIE};
use crate::probe::deadline::ProbeDeadline;
use crate::probe::error::ProbeError;
use crate::probe::udp;

const LAYER: &str = "ice";

const USERNAME: u16 = 0x0006;
const MESSAGE_INTEGRITY: u16 = 0x0008;
const PRIORITY: u16 = 0x0024;
const FINGERPRINT: u16 = 0x8028;
const ICE_CONTROLLING: u16 = 0x802A;
/// The priority of a peer-reflexive candidate (RFC 8445 §5.1.2.1), which is how the peer sees this server.
const LOCAL_PRIORITY: u32 = (110 << 24) | (65_535 << 8) | 255;

pub(super) struct IceNonces {
    pub(super) transaction_id: [u8; 12],
    pub(super) tie_breaker: [u8; 8],
}

pub(super) async fn check_connectivity(
    address: SocketAddr,
    local: &IceCredentials,
    remote: &IceCredentials,
    nonces: &IceNonces,
    deadline: &ProbeDeadline,
) -> Result<(), ProbeError> {
    let request = build_request(local, remote, nonces);
    let socket = udp::connect(address).await?;
    let result = socket
        .send_request(LAYER, &request, deadline, |datagram| validate_response(datagram, remote, nonces))
        .await?;
    result.map_err(|reason| ProbeError::at_layer(LAYER, reason))
}

/// Builds the STUN Binding request for an ICE connectivity check (RFC 8445 §7.1).
fn build_request(local: &IceCredentials, remote: &IceCredentials, nonces: &IceNonces) -> Vec<u8> {
    let mut message =
        [&BINDING_REQUEST.to_be_bytes()[..], &[0, 0], &MAGIC_COOKIE, &nonces.transaction_id].concat();
    append_attribute(&mut message, USERNAME, format!("{}:{}", remote.ufrag, local.ufrag).as_bytes());
    append_attribute(&mut message, PRIORITY, &LOCAL_PRIORITY.to_be_bytes());
    append_attribute(&mut message, ICE_CONTROLLING, &nonces.tie_breaker);
    // RFC 8489 §14.5, §14.7: the hashed length field includes the attribute that will contain the hash.
    let integrity = compute_integrity(&message, &remote.password).finalize().into_bytes();
    append_attribute(&mut message, MESSAGE_INTEGRITY, &integrity);
    set_length(&mut message, 8);
    let fingerprint = crc32fast::hash(&message) ^ 0x5354_554E;
    append_attribute(&mut message, FINGERPRINT, &fingerprint.to_be_bytes());
    message
}

/// Appends a padded STUN attribute and updates the message length.
fn append_attribute(message: &mut Vec<u8>, kind: u16, value: &[u8]) {
    let length = u16::try_from(value.len()).unwrap_or(u16::MAX);
    message.extend(kind.to_be_bytes());
    message.extend(length.to_be_bytes());
    message.extend(value);
    message.resize(message.len().next_multiple_of(4), 0);
    set_length(message, 0);
}

/// Sets the length field in a STUN message's header to the size of the body plus `extra_len` bytes that will
/// be appended.
fn set_length(message: &mut [u8], extra_len: usize) {
    let length = u16::try_from(message.len() - 20 + extra_len).unwrap_or(u16::MAX);
    message[2..4].copy_from_slice(&length.to_be_bytes());
}

/// Computes MESSAGE-INTEGRITY over `preceding`, the bytes before that attribute (RFC 8489 §14.5).
fn compute_integrity(preceding: &[u8], password: &str) -> Hmac<Sha1> {
    let mut message = preceding.to_vec();
    set_length(&mut message, 24);
    let mac = <Hmac<Sha1> as KeyInit>::new_from_slice(password.as_bytes());
    let mut mac = mac.expect("HMAC accepts keys of any length");
    mac.update(&message);
    mac
}

/// Also validates MESSAGE-INTEGRITY. Returns `None` if the datagram is not a response to our request.
fn validate_response(
    datagram: &[u8],
    remote: &IceCredentials,
    nonces: &IceNonces,
) -> Option<Result<(), String>> {
    let (head, mut rest) = datagram.split_first_chunk::<20>()?;
    let kind = u16::from_be_bytes([head[0], head[1]]);
    let length = usize::from(u16::from_be_bytes([head[2], head[3]]));
    if head[4..8] != MAGIC_COOKIE || head[8..] != nonces.transaction_id || length != rest.len() {
        return None;
    }

    let mut error_code = None;
    while let Some((attribute, remainder)) = rest.split_first_chunk::<4>() {
        let [a, b, c, d] = *attribute;
        let name = u16::from_be_bytes([a, b]);
        let length = usize::from(u16::from_be_bytes([c, d]));
        let value = remainder.get(..length)?;
        match name {
            MESSAGE_INTEGRITY if kind == BINDING_SUCCESS => {
                let preceding = &datagram[..datagram.len() - rest.len()];
                return match compute_integrity(preceding, &remote.password).verify_slice(value) {
                    Ok(()) => Some(Ok(())),
                    Err(_) => Some(Err(
                        "invalid MESSAGE-INTEGRITY in the response (not signed with the ICE password)".into(),
                    )),
                };
            }
            ERROR_CODE => error_code = value.split_first_chunk::<4>(),
            _ => {}
        }
        rest = remainder.get(length.next_multiple_of(4)..).unwrap_or_default();
    }

    match (kind, error_code) {
        (BINDING_SUCCESS, _) => Some(Err("response has no MESSAGE-INTEGRITY".into())),
        (BINDING_ERROR, Some(([_, _, class, number], reason))) => {
            let code = u16::from(class & 7) * 100 + u16::from(*number);
            Some(Err(format!("connectivity check rejected: {code} {}", String::from_utf8_lossy(reason))))
        }
        (BINDING_ERROR, None) => Some(Err("connectivity check rejected".into())),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop, proptest};

    use super::*;

    fn make_credentials(ufrag: &str, password: &str) -> IceCredentials {
        IceCredentials { ufrag: ufrag.into(), password: password.into() }
    }

    /// The request from RFC 5769 §2.1, with the same username, password, priority, tie-breaker and
    /// transaction ID, but without SOFTWARE and padded with zeros instead of spaces.
    #[test]
    fn request_matches_the_rfc_test_vector() {
        let nonces = IceNonces {
            transaction_id: [0xB7, 0xE7, 0xA7, 0x01, 0xBC, 0x34, 0xD6, 0x86, 0xFA, 0x87, 0xDF, 0xAE],
            tie_breaker: [0x93, 0x2F, 0xF9, 0xB1, 0x51, 0x26, 0x3B, 0x36],
        };
        let remote = make_credentials("evtj", "VOkJxbRl1RmTxUk/WvJxBt");
        let message = build_request(&make_credentials("h6vY", "unused"), &remote, &nonces);
        assert_eq!(&message[..8], [0, 1, 0, 68, 0x21, 0x12, 0xA4, 0x42]);
        assert_eq!(&message[20..36], [&[0, 6, 0, 9][..], b"evtj:h6vY\0\0\0"].concat());
        assert_eq!(&message[36..44], [0, 0x24, 0, 4, 0x6E, 0xFF, 0xFF, 0xFF]);
        assert_eq!(&message[44..48], [0x80, 0x2A, 0, 8]);
        assert_eq!(&message[56..60], [0, 8, 0, 20]);
        assert_eq!(&message[80..84], [0x80, 0x28, 0, 4]);
        assert_eq!(message.len(), 88);
    }

    /// The IPv4 response from RFC 5769 §2.2, which uses the password from §2.
    #[rustfmt::skip]
    const RESPONSE: [u8; 80] = [
        0x01, 0x01, 0x00, 0x3c, 0x21, 0x12, 0xa4, 0x42, 0xb7, 0xe7, 0xa7, 0x01, 0xbc, 0x34, 0xd6, 0x86, 0xfa, 0x87, 0xdf, 0xae,
        0x80, 0x22, 0x00, 0x0b, 0x74, 0x65, 0x73, 0x74, 0x20, 0x76, 0x65, 0x63, 0x74, 0x6f, 0x72, 0x20,
        0x00, 0x20, 0x00, 0x08, 0x00, 0x01, 0xa1, 0x47, 0xe1, 0x12, 0xa6, 0x43,
        0x00, 0x08, 0x00, 0x14, 0x2b, 0x91, 0xf5, 0x99, 0xfd, 0x9e, 0x90, 0xc3, 0x8c, 0x74, 0x89, 0xf9, 0x2a, 0xf9, 0xba, 0x53, 0xf0, 0x6b, 0xe7, 0xd7,
        0x80, 0x28, 0x00, 0x04, 0xc0, 0x7d, 0x4c, 0x96,
    ];

    fn validate_with_password(datagram: &[u8], password: &str) -> Option<Result<(), String>> {
        let transaction_id = [0xB7, 0xE7, 0xA7, 0x01, 0xBC, 0x34, 0xD6, 0x86, 0xFA, 0x87, 0xDF, 0xAE];
        validate_response(
            datagram,
            &make_credentials("evtj", password),
            &IceNonces { transaction_id, tie_breaker: [0; 8] },
        )
    }

    #[test]
    fn the_rfcs_response_is_accepted_only_with_its_password() {
        assert_eq!(validate_with_password(&RESPONSE, "VOkJxbRl1RmTxUk/WvJxBt"), Some(Ok(())));
        let wrong = validate_with_password(&RESPONSE, "another").unwrap().unwrap_err();
        assert!(wrong.contains("MESSAGE-INTEGRITY"), "{wrong}");
        for offset in [8, 30, 44, 60] {
            let mut changed = RESPONSE;
            changed[offset] ^= 1;
            assert_ne!(
                validate_with_password(&changed, "VOkJxbRl1RmTxUk/WvJxBt"),
                Some(Ok(())),
                "byte {offset}"
            );
        }
        assert_eq!(validate_with_password(&RESPONSE[..79], "VOkJxbRl1RmTxUk/WvJxBt"), None);
    }

    #[test]
    fn error_response_reports_its_code() {
        let mut message =
            [&BINDING_ERROR.to_be_bytes()[..], &[0, 0], &MAGIC_COOKIE, &RESPONSE[8..20]].concat();
        append_attribute(&mut message, ERROR_CODE, &[&[0, 0, 4, 1][..], b"Unauthorized"].concat());
        assert_eq!(
            validate_with_password(&message, "p"),
            Some(Err("connectivity check rejected: 401 Unauthorized".into()))
        );
    }

    proptest! {
        // Parsing never panics and never accepts a forged response.
        #[test]
        fn arbitrary_datagrams_are_never_accepted(tail in prop::collection::vec(any::<u8>(), 0..100)) {
            let mut message = [&BINDING_SUCCESS.to_be_bytes()[..], &[0, 0], &MAGIC_COOKIE, &RESPONSE[8..20], &tail].concat();
            set_length(&mut message, 0);
            assert_ne!(validate_with_password(&message, "p"), Some(Ok(())));
            assert_ne!(validate_with_password(&tail, "p"), Some(Ok(())));
        }
    }
}
