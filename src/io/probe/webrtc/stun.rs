//! STUN probes: sends a Binding request (RFC 8489) and expects our address in the response.

use std::net::SocketAddr;

use crate::probe::deadline::ProbeDeadline;
use crate::probe::error::ProbeError;
use crate::probe::udp::SourcePorts;

const LAYER: &str = "binding";
/// Length of the header, in bytes (§5).
const HEADER_LEN: usize = 20;
pub(super) const BINDING_REQUEST: u16 = 0x0001;
pub(super) const BINDING_SUCCESS: u16 = 0x0101;
pub(super) const BINDING_ERROR: u16 = 0x0111;
/// The magic cookie (§5).
pub(super) const MAGIC_COOKIE: [u8; 4] = [0x21, 0x12, 0xA4, 0x42];
pub(super) const ERROR_CODE: u16 = 0x0009;
const XOR_MAPPED_ADDRESS: u16 = 0x0020;

/// The transaction ID shared by a request and its response.
type StunTransactionId = [u8; 12];

/// Any valid mapped address is a success. Probes reuse their source ports, because ZLMediaKit keeps a socket
/// for each one and never closes it.
pub(crate) async fn probe_stun(
    address: SocketAddr,
    source_ports: &SourcePorts,
    deadline: &ProbeDeadline,
) -> Result<(), ProbeError> {
    let transaction_id: StunTransactionId = crate::probe::random_bytes()?;
    let [high, low] = BINDING_REQUEST.to_be_bytes();
    let request = [&[high, low, 0, 0], &MAGIC_COOKIE[..], &transaction_id].concat();
    let socket = source_ports.connect(address).await?;
    socket.send_request(LAYER, &request, deadline, |bytes| validate_response(bytes, &transaction_id)).await?
}

/// Requires a successful Binding response with a valid mapped address. Returns `None` if it is not a response
/// to `transaction_id`.
fn validate_response(bytes: &[u8], transaction_id: &StunTransactionId) -> Option<Result<(), ProbeError>> {
    let (header, rest) = bytes.split_first_chunk::<HEADER_LEN>()?;
    let kind = u16::from_be_bytes([header[0], header[1]]);
    let length = usize::from(u16::from_be_bytes([header[2], header[3]]));
    if header[4..8] != MAGIC_COOKIE
        || header[8..] != *transaction_id
        || !matches!(kind, BINDING_SUCCESS | BINDING_ERROR)
    {
        return None;
    }
    let Some(attributes) = rest.get(..length) else {
        return Some(Err(ProbeError::at_layer(LAYER, "truncated response")));
    };
    Some(match kind {
        BINDING_SUCCESS => match find_attribute(attributes, XOR_MAPPED_ADDRESS) {
            Some(value) if is_valid_address(value) => Ok(()),
            Some(_) => Err(ProbeError::at_layer(LAYER, "response has an invalid XOR-MAPPED-ADDRESS")),
            None => Err(ProbeError::at_layer(LAYER, "response has no XOR-MAPPED-ADDRESS")),
        },
        _ => Err(ProbeError::at_layer(LAYER, format_error_code(find_attribute(attributes, ERROR_CODE)))),
    })
}

/// Returns the value of the first STUN attribute of type `kind` (RFC 8489 §14).
fn find_attribute(mut bytes: &[u8], kind: u16) -> Option<&[u8]> {
    loop {
        let (head, rest) = bytes.split_first_chunk::<4>()?;
        let length = usize::from(u16::from_be_bytes([head[2], head[3]]));
        let value = rest.get(..length)?;
        if u16::from_be_bytes([head[0], head[1]]) == kind {
            return Some(value);
        }
        bytes = rest.get(length.next_multiple_of(4)..)?;
    }
}

/// Returns whether the value of a STUN attribute is an IPv4 or IPv6 address with a port (RFC 8489 §14.2).
fn is_valid_address(value: &[u8]) -> bool {
    matches!((value.get(1), value.len()), (Some(1), 8) | (Some(2), 20))
}

/// `value` is the ERROR-CODE attribute (RFC 8489 §14.8), or `None` if the error response has none.
fn format_error_code(value: Option<&[u8]>) -> String {
    match value {
        Some([_, _, class, number, reason @ ..]) => {
            let code = u16::from(class & 7) * 100 + u16::from(*number);
            format!("error {code} {}", String::from_utf8_lossy(reason)).trim_end().into()
        }
        _ => "error response without an error code".into(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop, proptest};

    use super::*;

    const TRANSACTION_ID: StunTransactionId = [7; 12];

    fn build_response(kind: u16, attributes: &[u8]) -> Vec<u8> {
        let length = attributes.len() as u16;
        [&kind.to_be_bytes()[..], &length.to_be_bytes(), &MAGIC_COOKIE, &TRANSACTION_ID, attributes].concat()
    }

    fn validate_to_string(bytes: &[u8]) -> String {
        match validate_response(bytes, &TRANSACTION_ID) {
            Some(Ok(())) => "succeeded".into(),
            Some(Err(ProbeError::Target(cause))) => cause.to_string(),
            other => format!("{other:?}"),
        }
    }

    /// As in RFC 5769 §2.2, SOFTWARE comes before the address.
    #[test]
    fn address_is_found_after_other_attributes() {
        let software = [&[0x80, 0x22, 0, 11][..], b"test vector ", &[][..]].concat();
        let v4 = [0, 0x20, 0, 8, 0, 1, 0xA1, 0x47, 0xE1, 0x12, 0xA6, 0x43];
        assert_eq!(
            validate_to_string(&build_response(BINDING_SUCCESS, &[&software[..], &v4].concat())),
            "succeeded"
        );
        let v6 = [&[0, 0x20, 0, 20, 0, 2, 0xA1, 0x47][..], &[9; 16]].concat();
        assert_eq!(validate_to_string(&build_response(BINDING_SUCCESS, &v6)), "succeeded");
    }

    #[test]
    fn failures_include_their_reason() {
        let error = [&[0, 9, 0, 16, 0, 0, 4, 1][..], b"Unauthorized"].concat();
        assert_eq!(
            validate_to_string(&build_response(BINDING_ERROR, &error)),
            "binding: error 401 Unauthorized"
        );
        assert_eq!(
            validate_to_string(&build_response(BINDING_ERROR, &[])),
            "binding: error response without an error code"
        );
        assert_eq!(
            validate_to_string(&build_response(BINDING_SUCCESS, &[])),
            "binding: response has no XOR-MAPPED-ADDRESS"
        );
        let short = [0, 0x20, 0, 4, 0, 1, 2, 3];
        assert_eq!(
            validate_to_string(&build_response(BINDING_SUCCESS, &short)),
            "binding: response has an invalid XOR-MAPPED-ADDRESS"
        );
        let truncated = build_response(BINDING_SUCCESS, &short);
        assert_eq!(validate_to_string(&truncated[..24]), "binding: truncated response");
    }

    #[test]
    fn datagrams_that_do_not_answer_our_request_are_ignored() {
        let mut other = build_response(BINDING_SUCCESS, &[]);
        other[19] = 8;
        assert!(validate_response(&other, &TRANSACTION_ID).is_none(), "another transaction");
        assert!(
            validate_response(&build_response(BINDING_REQUEST, &[]), &TRANSACTION_ID).is_none(),
            "a request"
        );
        assert!(validate_response(&[0; 20], &TRANSACTION_ID).is_none(), "not STUN");
    }

    proptest! {
        #[test]
        fn parsing_never_panics(attributes in prop::collection::vec(any::<u8>(), 0..80), len in 0usize..100) {
            let bytes = build_response(BINDING_SUCCESS, &attributes);
            let _ = validate_response(&bytes[..len.min(bytes.len())], &TRANSACTION_ID);
            let _ = validate_response(&build_response(BINDING_ERROR, &attributes), &TRANSACTION_ID);
        }
    }
}
