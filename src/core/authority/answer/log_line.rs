//! Builds query log entries: the client, the query, the response, and the reason for it.

use std::borrow::Cow;
use std::net::IpAddr;

use super::counters::{COUNTED_TYPES, RCODE_NAMES};
use super::exchange::ResponseInfo;
use super::query_tap::{QueryOutcome, TappedExchange};
use crate::dns::wire::edns::ECS_PREFIX_LEN_MAX;
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::QueryName;
use crate::dns::wire::query::{self, BUFFER_LEN_MIN, rcode};
use crate::topology::cluster::AnswerCounterId;
use crate::topology::geo::location::Prefix;

/// One entry of the query log.
#[derive(Clone, Debug, PartialEq)]
pub struct QueryLogEntry {
    /// The client subnet if the query has one, otherwise the resolver's network.
    pub client: Prefix,
    /// The resolver's network.
    pub resolver: Prefix,
    /// `udp`, `tcp`, `tls`, `https` or `quic`.
    pub transport: &'static str,
    /// The query name in lowercase; `None` if the question could not be parsed.
    pub name: Option<Name>,
    /// The query type, such as `A` or `TYPE65280`; empty if there is no name.
    pub qtype: Cow<'static, str>,
    /// The response code; `None` if no response was sent.
    pub rcode: Option<Cow<'static, str>>,
    /// The counter of the cluster whose addresses were returned.
    pub cluster: Option<AnswerCounterId>,
    /// Why that cluster was chosen. Without a cluster: `servfail`, `limited`, `dropped`, `panic` or
    /// `transfer`; `None` for all other responses.
    pub reason: Option<&'static str>,
}

impl QueryLogEntry {
    /// With `anonymize`, addresses are truncated to their networks.
    pub fn from_exchange(exchange: &TappedExchange<'_>, anonymize: bool) -> QueryLogEntry {
        let mut message = exchange.query.to_vec();
        message.resize(message.len().max(BUFFER_LEN_MIN), 0);
        let mut name = QueryName::default();
        let query = query::parse_query(&message, exchange.query.len(), &mut name).ok();
        let subnet = query.as_ref().and_then(|query| query.edns.as_ref()?.subnet);

        let to_prefix = |address: IpAddr, bits: u8| {
            let max_bits =
                if anonymize { ECS_PREFIX_LEN_MAX[usize::from(address.is_ipv6())] } else { u8::MAX };
            Prefix::new_masked(address, bits.min(max_bits))
        };
        let resolver = to_prefix(exchange.endpoints.peer.ip().to_canonical(), u8::MAX);
        let client = subnet.and_then(|subnet| Some(to_prefix(subnet.address()?, subnet.source_len())));

        let (rcode, decision, reason) = match exchange.outcome {
            QueryOutcome::Answered(ResponseInfo { rcode, decision, slipped, .. }) => {
                let reason = match decision {
                    Some(decision) => Some(decision.reason.name()),
                    None if slipped => Some(RATE_LIMITED_REASON),
                    // The term that `explain` uses when all nodes are down.
                    None if rcode == rcode::SERVFAIL => Some("servfail"),
                    None => None,
                };
                (Some(rcode), decision, reason)
            }
            QueryOutcome::Panicked => (Some(rcode::SERVFAIL), None, Some("panic")),
            QueryOutcome::Transferred => (Some(rcode::NOERROR), None, Some("transfer")),
            QueryOutcome::RateLimited => (None, None, Some(RATE_LIMITED_REASON)),
            QueryOutcome::Dropped => (None, None, Some("dropped")),
        };

        QueryLogEntry {
            client: client.unwrap_or(resolver),
            resolver,
            transport: exchange.endpoints.transport.as_str(),
            qtype: query.as_ref().map_or(Cow::Borrowed(""), |query| format_qtype(query.qtype)),
            name: query.and_then(|_| Name::from_wire(&name.to_vec())),
            rcode: rcode.map(format_rcode),
            cluster: decision.map(|decision| decision.counter_id),
            reason,
        }
    }
}

const RATE_LIMITED_REASON: &str = "limited";

/// Returns the mnemonic of a query type, or `TYPE<n>` for an unlisted one.
fn format_qtype(qtype: u16) -> Cow<'static, str> {
    let known = COUNTED_TYPES.iter().find(|(number, _)| *number == qtype && qtype != 0);
    known.map_or_else(|| format!("TYPE{qtype}").into(), |(_, name)| Cow::Borrowed(*name))
}

/// Returns the mnemonic of a response code, or `RCODE<n>` for an unlisted one.
fn format_rcode(rcode: u16) -> Cow<'static, str> {
    let known = RCODE_NAMES.get(usize::from(rcode)).filter(|name| !name.is_empty());
    known.map_or_else(|| format!("RCODE{rcode}").into(), |name| Cow::Borrowed(*name))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Instant;

    use super::*;
    use crate::authority::answer::query_tap::{ExchangeEndpoints, QueryTap, TapSampling};
    use crate::authority::answer::worker::Transport;

    fn log_entry(query: &[u8], peer: &str, outcome: QueryOutcome, anonymize: bool) -> QueryLogEntry {
        let sampling = Arc::<TapSampling>::default();
        sampling.set_rates([1.0, 0.0]);
        let (mut tap, mut queue) = QueryTap::new(sampling, 1);
        assert!(tap.capture_query(query));
        let peer = peer.parse().unwrap();
        let local = "192.0.2.53:53".parse().unwrap();
        let now = Instant::now();
        tap.submit(ExchangeEndpoints { peer, local, transport: Transport::Udp }, now, now, outcome, &[]);
        QueryLogEntry::from_exchange(&queue.pop_exchange(&mut Vec::new()).unwrap(), anonymize)
    }

    /// Builds a query for `name` with the client subnet 192.0.2.128/25.
    fn build_query(name: &[u8], qtype: u16) -> Vec<u8> {
        let mut query = b"\x12\x34\x01\0\0\x01\0\0\0\0\0\x01".to_vec();
        query.extend(name);
        query.extend(qtype.to_be_bytes());
        query.extend(b"\0\x01\0\0\x29\x04\xd0\0\0\0\0\0\x0c\0\x08\0\x08\0\x01\x19\0\xc0\0\x02\x80");
        query
    }

    fn nxdomain_info() -> ResponseInfo {
        ResponseInfo { rcode: 3, qtype: 1, ..ResponseInfo::default() }
    }

    #[test]
    fn addresses_are_truncated_only_when_anonymizing() {
        let query = build_query(b"\x04Play\x04live\0", 28);
        let entry =
            log_entry(&query, "[2001:db8:1:2ff::1]:5353", QueryOutcome::Answered(nxdomain_info()), true);
        assert_eq!(
            (entry.client.to_string(), entry.resolver.to_string()),
            ("192.0.2.0/24".into(), "2001:db8:1:200::/56".into())
        );
        let entry = log_entry(&query, "198.51.100.7:5353", QueryOutcome::RateLimited, false);
        assert_eq!(
            (entry.client.to_string(), entry.resolver.to_string()),
            ("192.0.2.128/25".into(), "198.51.100.7/32".into())
        );
        assert_eq!((entry.rcode, entry.reason), (None, Some("limited")));
    }

    #[test]
    fn query_name_cannot_inject_log_lines() {
        let entry = log_entry(
            &build_query(b"\x07a\n\x1b[0m \0", 65280),
            "198.51.100.7:1",
            QueryOutcome::Answered(nxdomain_info()),
            true,
        );
        assert_eq!(entry.name.unwrap().to_string(), "a\\010\\027[0m\\032.");
        assert_eq!((&*entry.qtype, entry.rcode.as_deref()), ("TYPE65280", Some("NXDOMAIN")));
        let entry = log_entry(b"\n\n\n", "198.51.100.7:1", QueryOutcome::Dropped, true);
        assert_eq!((entry.name, &*entry.qtype, entry.reason), (None, "", Some("dropped")));
    }
}
