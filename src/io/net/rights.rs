//! Rights by address, for clients whose address is not known: those of a proxy that does not name them, and pages of other sites in the browser
//! of somebody who has rights.
//!
//! Such clients get the answers for the address of the connection. Only queries that take rights are answered as for
//! the address 0.0.0.0.

use std::net::Ipv4Addr;

use crate::dns::wire::query::HEADER_LEN;
use crate::dns::zone::record::rtype;
use crate::serving::answer::query_tap::ExchangeEndpoints;

/// The ends of a query, with 0.0.0.0 as the client's address if the query takes rights.
pub(super) fn withheld(query: &[u8], ends: ExchangeEndpoints) -> ExchangeEndpoints {
    let mut ends = ends;
    if takes_rights(query).unwrap_or(true) {
        ends.peer.set_ip(Ipv4Addr::UNSPECIFIED.into());
    }
    ends
}

/// Whether the answer may depend on the client's rights: those to `_why`, to transfers, and to whatever is no plain
/// query. `None`: the query is malformed.
fn takes_rights(query: &[u8]) -> Option<bool> {
    const OPCODE: u8 = 0b0111_1000;
    if query.get(2)? & OPCODE != 0 {
        return Some(true);
    }
    let mut at = HEADER_LEN;
    let first = query.get(at + 1..at + 1 + usize::from(*query.get(at)?))?;
    while *query.get(at)? != 0 {
        at += 1 + usize::from(query[at]);
    }
    let qtype = u16::from_be_bytes(*query.get(at + 1..)?.first_chunk()?);
    Some(first.eq_ignore_ascii_case(b"_why") || [rtype::AXFR, rtype::IXFR].contains(&qtype))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serving::answer::worker::Transport;

    #[test]
    fn who_is_not_known_gets_everything_that_takes_no_rights() {
        let query = |second: u8, name: &[u8], qtype: u16| {
            let header = [0, 1, second, 0, 0, 1, 0, 0, 0, 0, 0, 0];
            [&header[..], name, &qtype.to_be_bytes(), &[0, 1]].concat()
        };
        let play = b"\x04play\x07example\x00";
        let loopback = ([127, 0, 0, 1], 53).into();
        let ends = ExchangeEndpoints { peer: loopback, local: loopback, transport: Transport::Tls };
        let is_nobody = |query: &[u8]| withheld(query, ends).peer.ip().is_unspecified();
        for qtype in [1, 16, 28, 255] {
            assert!(!is_nobody(&query(1, play, qtype)), "{qtype}");
        }
        for asks in [
            query(1, b"\x04_WhY\x04play\x07example\x00", 16),
            query(1, play, rtype::AXFR),
            query(1, play, rtype::IXFR),
            query(0x28, play, 6),
            query(1, b"\x3fplay", 1),
            Vec::new(),
        ] {
            assert!(is_nobody(&asks), "{asks:?}");
        }
    }
}
