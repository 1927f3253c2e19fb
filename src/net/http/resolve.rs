//! DNS resolution for the HTTP APIs: builds a query from its parts, follows CNAMEs, and computes the
//! response's TTL.

use std::net::IpAddr;

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{RData, Record};

use super::HttpConnectionContext;
use super::client::RequestClient;
use steerdns_core::dns::wire::edns::{CLIENT_SUBNET, ECS_PREFIX_LEN_MAX, EMPTY_OPT_LEN, OPT};
use steerdns_core::dns::wire::name::{Name, decompress_name};
use steerdns_core::dns::wire::query::HEADER_LEN;
use steerdns_core::dns::zone::record::{CLASS_IN, rtype};
use steerdns_core::topology::geo::location::Prefix;

/// The maximum number of CNAMEs to follow.
const MAX_CNAME_CHAIN: usize = 8;

/// A DNS question taken from the parameters of an HTTP request.
pub(super) struct HttpDnsQuestion {
    pub(super) name: Name,
    pub(super) qtype: u16,
    /// The DO bit: whether DNSSEC records are requested.
    pub(super) dnssec_ok: bool,
    /// The client network that the response is for.
    pub(super) client_subnet: Prefix,
}

impl HttpDnsQuestion {
    pub(super) fn to_wire_query(&self) -> Vec<u8> {
        let mut query = vec![0; HEADER_LEN];
        query[5] = 1; // one question
        query[11] = 1; // an OPT record
        query.extend(self.name.as_wire());
        query.extend([self.qtype, CLASS_IN].map(u16::to_be_bytes).as_flattened());
        let subnet = encode_ecs_option(self.client_subnet);
        let flags = if self.dnssec_ok { 0x80 } else { 0 };
        let [high, low] = (subnet.len() as u16).to_be_bytes();
        let opt: [u8; EMPTY_OPT_LEN] = [0, 0, OPT as u8, 0xff, 0xff, 0, 0, flags, 0, high, low];
        query.extend(opt);
        query.extend(subnet);
        query
    }
}

/// Encodes `network` as an EDNS Client Subnet option (RFC 7871 §6).
fn encode_ecs_option(network: Prefix) -> Vec<u8> {
    let (family, bytes) = match network.address() {
        IpAddr::V4(v4) => (1, v4.octets().to_vec()),
        IpAddr::V6(v6) => (2, v6.octets().to_vec()),
    };
    let bytes = &bytes[..usize::from(network.prefix_len()).div_ceil(8)];
    let fixed = [0, CLIENT_SUBNET as u8, 0, 4 + bytes.len() as u8, 0, family, network.prefix_len(), 0];
    [&fixed[..], bytes].concat()
}

/// Truncates `address` to the prefix that resolvers send as its client subnet (RFC 7871 §11.1).
fn default_client_subnet(address: IpAddr) -> Prefix {
    let address = address.to_canonical();
    Prefix::new_masked(address, ECS_PREFIX_LEN_MAX[usize::from(address.is_ipv6())])
}

/// Returns the client subnet to answer for: `requested` if given, otherwise `client_ip` truncated as a
/// resolver would. A client therefore gets the same cluster over DNS and HTTP. Returns `None` if `requested`
/// is invalid.
pub(super) fn select_client_subnet(requested: Option<&str>, client_ip: IpAddr) -> Option<Prefix> {
    requested.map_or_else(|| Some(default_client_subnet(client_ip)), parse_client_subnet)
}

/// Parses a CIDR prefix, or a bare address, which [`default_client_subnet`] truncates.
fn parse_client_subnet(text: &str) -> Option<Prefix> {
    match text.parse::<IpAddr>() {
        Ok(address) => Some(default_client_subnet(address)),
        Err(_) => {
            let (address, prefix_len) = text.split_once('/')?;
            let address = address.parse::<IpAddr>().ok()?;
            let prefix_len = prefix_len.parse().ok()?;
            (prefix_len <= if address.is_ipv4() { 32 } else { 128 })
                .then(|| Prefix::new_masked(address, prefix_len))
        }
    }
}

/// The response to a [`HttpDnsQuestion`]: the requested records, preceded by any CNAMEs that lead to them.
pub(super) struct ResolvedResponse {
    pub(super) message: Message,
    /// How long the whole response may be cached: the minimum TTL of its records.
    pub(super) ttl_secs: u32,
}

/// Answers `question`, following CNAMEs as a resolver would. A response for a client subnet may stop at the
/// first CNAME, because the target's records have their own scope (RFC 7871 §7.2.1), so the target is queried
/// next. Returns `None` if any query gets no response, or an unparsable one.
pub(super) async fn resolve_question(
    context: &HttpConnectionContext,
    mut question: HttpDnsQuestion,
    client: RequestClient,
) -> Option<ResolvedResponse> {
    let answer = context.answer_dns_query(&question.to_wire_query(), client).await?;
    let mut resolved =
        ResolvedResponse { message: Message::from_vec(&answer).ok()?, ttl_secs: min_ttl_secs(&answer) };
    for _ in 0..MAX_CNAME_CHAIN {
        let Some(target) = unresolved_cname_target(&resolved.message.answers, question.qtype) else { break };
        question.name = target;
        let answer = context.answer_dns_query(&question.to_wire_query(), client).await?;
        let message = Message::from_vec(&answer).ok()?;
        if message.metadata.response_code == ResponseCode::Refused {
            break; // Another server is authoritative for the target.
        }
        let is_end = message.answers.is_empty();
        resolved.message.metadata.response_code = message.metadata.response_code;
        resolved.message.answers.extend(message.answers);
        resolved.message.authorities.extend(message.authorities);
        resolved.ttl_secs = resolved.ttl_secs.min(min_ttl_secs(&answer));
        if is_end {
            break;
        }
    }
    Some(resolved)
}

/// Returns the target of the last CNAME in `records` if it still has to be resolved: there is no record of
/// type `qtype`, and none owned by the target.
fn unresolved_cname_target(records: &[Record], qtype: u16) -> Option<Name> {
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

/// Returns the minimum TTL of the answer and authority records in `message`, in seconds. Returns 0 if there
/// are none, so that clients do not cache errors.
pub(super) fn min_ttl_secs(message: &[u8]) -> u32 {
    let count =
        |pos: usize| message.get(pos..pos + 2).map_or(0, |pair| u16::from_be_bytes([pair[0], pair[1]]));
    let mut pos = HEADER_LEN;
    let mut min_ttl = None;
    for _ in 0..count(4) {
        if decompress_name(message, &mut pos).is_none() {
            return 0;
        }
        pos += 4;
    }
    for _ in 0..u32::from(count(6)) + u32::from(count(8)) {
        let fixed = decompress_name(message, &mut pos).and_then(|_| message.get(pos..)?.first_chunk());
        let Some(&[_, _, _, _, t0, t1, t2, t3, l0, l1]) = fixed else { return 0 };
        let ttl_secs = u32::from_be_bytes([t0, t1, t2, t3]);
        min_ttl = Some(min_ttl.map_or(ttl_secs, |min_ttl: u32| min_ttl.min(ttl_secs)));
        pos += 10 + usize::from(u16::from_be_bytes([l0, l1]));
    }
    min_ttl.unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use steerdns_core::dns::wire::qname::QueryName;
    use steerdns_core::dns::wire::query::{self, Query};

    #[test]
    fn encoded_question_round_trips() {
        let round_trip = |client: &str| {
            let name = Name::parse("play.live.example.com", Some(&Name::root())).unwrap();
            let bytes = HttpDnsQuestion {
                name,
                qtype: rtype::AAAA,
                dnssec_ok: true,
                client_subnet: parse_client_subnet(client)?,
            }
            .to_wire_query();
            let mut name = QueryName::default();
            let mut query = Query::default();
            let mut buf = bytes.clone();
            buf.resize(query::BUFFER_LEN_MIN, 0);
            query::parse_query_into(&buf, bytes.len(), &mut name, &mut query).unwrap();
            let edns = query.edns.unwrap();
            assert!(edns.dnssec_ok && query.qtype == rtype::AAAA);
            let subnet = edns.subnet.unwrap();
            Some((subnet.address().map(|address| address.to_string()), subnet.source_len()))
        };
        assert_eq!(round_trip("198.51.100.7"), Some((Some("198.51.100.0".into()), 24)));
        assert_eq!(round_trip("2001:db8:1:2::3"), Some((Some("2001:db8:1::".into()), 56)));
        assert_eq!(round_trip("198.51.100.7/32"), Some((Some("198.51.100.7".into()), 32)));
        assert_eq!(round_trip("0.0.0.0/0"), Some((None, 0)));
        for invalid in ["", "x", "198.51.100.7/33", "198.51.100.0/-1"] {
            assert_eq!(round_trip(invalid), None);
        }
    }

    #[test]
    fn response_ttl_is_the_minimum_record_ttl() {
        let record = |ttl: u8| [&[0xc0, 12, 0, 1, 0, 1, 0, 0, 0, ttl, 0, 4][..], &[192, 0, 2, 1]].concat();
        let message = |ttls: &[u8]| {
            let head = [0, 0, 0x84, 0, 0, 1, 0, ttls.len() as u8, 0, 0, 0, 0, 1, b'a', 0, 0, 1, 0, 1];
            [&head[..], &ttls.iter().flat_map(|ttl| record(*ttl)).collect::<Vec<_>>()].concat()
        };
        assert_eq!(min_ttl_secs(&message(&[30, 20, 60])), 20);
        assert_eq!(min_ttl_secs(&message(&[])), 0);
        assert_eq!(min_ttl_secs(&message(&[30])[..25]), 0);
    }
}
