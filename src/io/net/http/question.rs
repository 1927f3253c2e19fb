//! DNS messages for requests in other forms: the question from its parts, and for how long an answer holds.

use std::net::IpAddr;

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{RData, Record};

use super::Context;
use super::client::Client;
use crate::dns::wire::edns::{CLIENT_SUBNET, ECS_PREFIX_LEN_MAX, EMPTY_OPT_LEN, OPT};
use crate::dns::wire::name::{Name, decompress_name};
use crate::dns::wire::query::HEADER_LEN;
use crate::dns::zone::record::{CLASS_IN, rtype};
use crate::io::net::answering::Respond;
use crate::places::geo::location::Prefix;

/// How many CNAMEs are followed.
const CNAMES_MAX: usize = 8;

/// A question in parts.
pub(super) struct Question {
    pub(super) name: Name,
    pub(super) qtype: u16,
    /// DO: DNSSEC records are wanted.
    pub(super) dnssec_ok: bool,
    /// The network that the answer is for.
    pub(super) client: Prefix,
}

impl Question {
    /// The question as a DNS query.
    pub(super) fn octets(&self) -> Vec<u8> {
        let mut query = vec![0; HEADER_LEN];
        (query[5], query[11]) = (1, 1); // one question, and an OPT record
        query.extend(self.name.as_wire());
        query.extend([self.qtype, CLASS_IN].map(u16::to_be_bytes).as_flattened());
        let subnet = subnet(self.client);
        let flags = if self.dnssec_ok { 0x80 } else { 0 };
        let [high, low] = (subnet.len() as u16).to_be_bytes();
        let opt: [u8; EMPTY_OPT_LEN] = [0, 0, OPT as u8, 0xff, 0xff, 0, 0, flags, 0, high, low];
        query.extend(opt);
        query.extend(subnet);
        query
    }
}

/// A client subnet as an EDNS option (RFC 7871 §6).
fn subnet(network: Prefix) -> Vec<u8> {
    let (family, octets) = match network.address() {
        IpAddr::V4(v4) => (1, v4.octets().to_vec()),
        IpAddr::V6(v6) => (2, v6.octets().to_vec()),
    };
    let octets = &octets[..usize::from(network.prefix_len()).div_ceil(8)];
    let fixed = [0, CLIENT_SUBNET as u8, 0, 4 + octets.len() as u8, 0, family, network.prefix_len(), 0];
    [&fixed[..], octets].concat()
}

/// The network of an address that resolvers send as its client subnet (RFC 7871 §11.1).
fn around(address: IpAddr) -> Prefix {
    let address = address.to_canonical();
    Prefix::new_masked(address, ECS_PREFIX_LEN_MAX[usize::from(address.is_ipv6())])
}

/// The network for which a request asks: the one that it names, else its client's, as long as resolvers send it. So a
/// viewer gets the same cluster over DNS and over HTTP. `None`: `named` is no network.
pub(super) fn client(named: Option<&str>, own: IpAddr) -> Option<Prefix> {
    named.map_or_else(|| Some(around(own)), network)
}

/// The network that a client names; an address stands for the network [`around`] it.
fn network(text: &str) -> Option<Prefix> {
    match text.parse::<IpAddr>() {
        Ok(address) => Some(around(address)),
        Err(_) => {
            let (address, bits) = text.split_once('/')?;
            let (address, bits) = (address.parse::<IpAddr>().ok()?, bits.parse().ok()?);
            (bits <= if address.is_ipv4() { 32 } else { 128 }).then(|| Prefix::new_masked(address, bits))
        }
    }
}

/// The answer to a [`Question`]: the records of its name, behind the CNAMEs that lead to them.
pub(super) struct Resolved {
    pub(super) message: Message,
    /// For how long the whole answer holds: the least TTL of its records.
    pub(super) ttl_s: u32,
}

/// Asks as a resolver would: an answer for a client subnet may end at the first CNAME, since the records behind it have
/// a scope of their own (RFC 7871 §7.2.1). So this asks for the CNAME's target next. `None`: a query gets no answer, or
/// one that cannot be read.
pub(super) async fn resolve<R: Respond>(
    context: &Context<R>,
    mut question: Question,
    client: Client,
) -> Option<Resolved> {
    let answer = context.ask(&question.octets(), client).await?;
    let mut resolved = Resolved { message: Message::from_vec(&answer).ok()?, ttl_s: least_ttl_s(&answer) };
    for _ in 0..CNAMES_MAX {
        let Some(target) = target(&resolved.message.answers, question.qtype) else { break };
        question.name = target;
        let answer = context.ask(&question.octets(), client).await?;
        let message = Message::from_vec(&answer).ok()?;
        if message.metadata.response_code == ResponseCode::Refused {
            break; // Another server has the target.
        }
        let is_end = message.answers.is_empty();
        resolved.message.metadata.response_code = message.metadata.response_code;
        resolved.message.answers.extend(message.answers);
        resolved.message.authorities.extend(message.authorities);
        resolved.ttl_s = resolved.ttl_s.min(least_ttl_s(&answer));
        if is_end {
            break;
        }
    }
    Some(resolved)
}

/// The name to which the last CNAME leads, if the answer has nothing of this type, and no other CNAME of that name.
fn target(records: &[Record], qtype: u16) -> Option<Name> {
    if qtype == rtype::ANY || records.iter().any(|record| u16::from(record.record_type()) == qtype) {
        return None;
    }
    let target = records.iter().rev().find_map(|record| match &record.data {
        RData::CNAME(target) => Some(&target.0),
        _ => None,
    })?;
    let is_new = records.iter().all(|record| record.name != *target);
    is_new.then(|| Name::parse(&target.to_ascii(), Some(&Name::root())).ok())?
}

/// The least TTL of an answer's records, in seconds; 0 where it has no records, so that clients do not cache errors.
pub(super) fn least_ttl_s(message: &[u8]) -> u32 {
    let count = |at: usize| message.get(at..at + 2).map_or(0, |two| u16::from_be_bytes([two[0], two[1]]));
    let mut at = HEADER_LEN;
    let mut least = None;
    for _ in 0..count(4) {
        if decompress_name(message, &mut at).is_none() {
            return 0;
        }
        at += 4;
    }
    for _ in 0..u32::from(count(6)) + u32::from(count(8)) {
        let fixed = decompress_name(message, &mut at).and_then(|_| message.get(at..)?.first_chunk());
        let Some(&[_, _, _, _, t0, t1, t2, t3, l0, l1]) = fixed else { return 0 };
        let ttl_s = u32::from_be_bytes([t0, t1, t2, t3]);
        least = Some(least.map_or(ttl_s, |least: u32| least.min(ttl_s)));
        at += 10 + usize::from(u16::from_be_bytes([l0, l1]));
    }
    least.unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::wire::qname::QueryName;
    use crate::dns::wire::query::{self, Query};

    #[test]
    fn a_question_is_read_as_it_was_meant() {
        let asked = |client: &str| {
            let name = Name::parse("play.live.example.com", Some(&Name::root())).unwrap();
            let octets =
                Question { name, qtype: rtype::AAAA, dnssec_ok: true, client: network(client)? }.octets();
            let (mut name, mut query) = (QueryName::default(), Query::default());
            let mut buf = octets.clone();
            buf.resize(query::BUFFER_LEN_MIN, 0);
            query::parse_query_into(&buf, octets.len(), &mut name, &mut query).unwrap();
            let edns = query.edns.unwrap();
            assert!(edns.dnssec_ok && query.qtype == rtype::AAAA);
            let subnet = edns.subnet.unwrap();
            Some((subnet.address().map(|address| address.to_string()), subnet.source_len()))
        };
        assert_eq!(asked("198.51.100.7"), Some((Some("198.51.100.0".into()), 24)));
        assert_eq!(asked("2001:db8:1:2::3"), Some((Some("2001:db8:1::".into()), 56)));
        assert_eq!(asked("198.51.100.7/32"), Some((Some("198.51.100.7".into()), 32)));
        assert_eq!(asked("0.0.0.0/0"), Some((None, 0)));
        for wrong in ["", "x", "198.51.100.7/33", "198.51.100.0/-1"] {
            assert_eq!(asked(wrong), None);
        }
    }

    #[test]
    fn an_answer_holds_as_long_as_its_shortest_record() {
        let record = |ttl: u8| [&[0xc0, 12, 0, 1, 0, 1, 0, 0, 0, ttl, 0, 4][..], &[192, 0, 2, 1]].concat();
        let message = |ttls: &[u8]| {
            let head = [0, 0, 0x84, 0, 0, 1, 0, ttls.len() as u8, 0, 0, 0, 0, 1, b'a', 0, 0, 1, 0, 1];
            [&head[..], &ttls.iter().flat_map(|ttl| record(*ttl)).collect::<Vec<_>>()].concat()
        };
        assert_eq!(least_ttl_s(&message(&[30, 20, 60])), 20);
        assert_eq!(least_ttl_s(&message(&[])), 0);
        assert_eq!(least_ttl_s(&message(&[30])[..25]), 0);
    }
}
