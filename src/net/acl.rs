//! Address-based access control for clients whose address cannot be trusted: those behind a proxy that does
//! not report them, and cross-site pages in an authorized user's browser.
//!
//! Such clients get the responses for the connection's address, except that privileged queries are answered
//! as if they came from 0.0.0.0.

use std::net::Ipv4Addr;

use steerdns_core::authority::answer::query_tap::ExchangeEndpoints;
use steerdns_core::dns::wire::query::HEADER_LEN;
use steerdns_core::dns::zone::record::rtype;

/// Returns `endpoints` with the client address replaced by 0.0.0.0 if `query` is malformed or [needs
/// permission](is_privileged_query).
pub(crate) fn mask_client_if_privileged(query: &[u8], endpoints: ExchangeEndpoints) -> ExchangeEndpoints {
    let mut endpoints = endpoints;
    if is_privileged_query(query).unwrap_or(true) {
        endpoints.peer.set_ip(Ipv4Addr::UNSPECIFIED.into());
    }
    endpoints
}

/// Returns whether `query` has the first label `_why`, is a zone transfer, or has an opcode other than QUERY;
/// `None` if it is malformed.
fn is_privileged_query(query: &[u8]) -> Option<bool> {
    const OPCODE_MASK: u8 = 0b0111_1000;
    if query.get(2)? & OPCODE_MASK != 0 {
        return Some(true);
    }
    let mut pos = HEADER_LEN;
    let first_label = query.get(pos + 1..pos + 1 + usize::from(*query.get(pos)?))?;
    while *query.get(pos)? != 0 {
        pos += 1 + usize::from(query[pos]);
    }
    let qtype = u16::from_be_bytes(*query.get(pos + 1..)?.first_chunk()?);
    Some(first_label.eq_ignore_ascii_case(b"_why") || [rtype::AXFR, rtype::IXFR].contains(&qtype))
}

#[cfg(test)]
mod tests {
    use super::*;
    use steerdns_core::authority::answer::worker::Transport;

    #[test]
    fn client_address_is_masked_only_for_privileged_queries() {
        let query = |flags: u8, name: &[u8], qtype: u16| {
            let header = [0, 1, flags, 0, 0, 1, 0, 0, 0, 0, 0, 0];
            [&header[..], name, &qtype.to_be_bytes(), &[0, 1]].concat()
        };
        let play = b"\x04play\x07example\x00";
        let loopback = ([127, 0, 0, 1], 53).into();
        let endpoints = ExchangeEndpoints { peer: loopback, local: loopback, transport: Transport::Tls };
        let is_masked = |query: &[u8]| mask_client_if_privileged(query, endpoints).peer.ip().is_unspecified();
        for qtype in [1, 16, 28, 255] {
            assert!(!is_masked(&query(1, play, qtype)), "{qtype}");
        }
        for privileged in [
            query(1, b"\x04_WhY\x04play\x07example\x00", 16),
            query(1, play, rtype::AXFR),
            query(1, play, rtype::IXFR),
            query(0x28, play, 6),
            query(1, b"\x3fplay", 1),
            Vec::new(),
        ] {
            assert!(is_masked(&privileged), "{privileged:?}");
        }
    }
}
