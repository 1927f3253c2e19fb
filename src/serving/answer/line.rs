//! Lines of the query log: who asked for what, what the answer was, and why.

use std::borrow::Cow;
use std::net::IpAddr;

use super::tally::{RCODES, TYPES};
use super::witness::{Exchange, Fate};
use super::worker::Fact;
use crate::dns::wire::edns::ECS_PREFIX_LEN_MAX;
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::QueryName;
use crate::dns::wire::query::{self, BUFFER_LEN_MIN, rcode};
use crate::places::cluster::AnswerCounterId;
use crate::places::geo::location::Prefix;

/// A query as a line of the log.
#[derive(Clone, Debug, PartialEq)]
pub struct Line {
    /// The network of the client subnet, or else the resolver's.
    pub client: Prefix,
    /// The network of the resolver.
    pub resolver: Prefix,
    /// `udp`, `tcp`, `tls`, `https` or `quic`.
    pub transport: &'static str,
    /// The queried name, in lower case; `None` where the question could not be read.
    pub name: Option<Name>,
    /// The type: `A`, `TYPE65280`; empty without a name.
    pub qtype: Cow<'static, str>,
    /// The response code; `None`: there was no answer.
    pub rcode: Option<Cow<'static, str>>,
    /// The cluster whose addresses were answered.
    pub cluster: Option<AnswerCounterId>,
    /// Why that cluster was chosen. Without a cluster: `servfail`, `limited`, `dropped`, `panic` or `transfer`; `None`
    /// for all other answers.
    pub reason: Option<&'static str>,
}

impl Line {
    /// The line for an exchange. `cut` reduces addresses to their networks.
    pub fn of(exchange: &Exchange<'_>, cut: bool) -> Line {
        let mut message = exchange.query.to_vec();
        message.resize(message.len().max(BUFFER_LEN_MIN), 0);
        let mut name = QueryName::default();
        let query = query::parse_query(&message, exchange.query.len(), &mut name).ok();
        let subnet = query.as_ref().and_then(|query| query.edns.as_ref()?.subnet);
        let network = |address: IpAddr, bits: u8| {
            let most = if cut { ECS_PREFIX_LEN_MAX[usize::from(address.is_ipv6())] } else { u8::MAX };
            Prefix::new_masked(address, bits.min(most))
        };
        let resolver = network(exchange.ends.peer.ip().to_canonical(), u8::MAX);
        let client = subnet.and_then(|subnet| Some(network(subnet.address()?, subnet.source_len())));
        let (rcode, steered, reason) = match exchange.fate {
            Fate::Answered(Fact { rcode, steered, slipped, .. }) => {
                let reason = match steered {
                    Some(steered) => Some(steered.reason.name()),
                    None if slipped => Some(LIMITED),
                    // The word that `explain` uses where all nodes are down.
                    None if rcode == rcode::SERVFAIL => Some("servfail"),
                    None => None,
                };
                (Some(rcode), steered, reason)
            }
            Fate::Panicked => (Some(rcode::SERVFAIL), None, Some("panic")),
            Fate::Transferred => (Some(rcode::NOERROR), None, Some("transfer")),
            Fate::Limited => (None, None, Some(LIMITED)),
            Fate::Dropped => (None, None, Some("dropped")),
        };
        Line {
            client: client.unwrap_or(resolver),
            resolver,
            transport: exchange.ends.transport.word(),
            qtype: query.as_ref().map_or(Cow::Borrowed(""), |query| type_word(query.qtype)),
            name: query.and_then(|_| Name::from_wire(&name.to_vec())),
            rcode: rcode.map(rcode_word),
            cluster: steered.map(|steered| steered.counted),
            reason,
        }
    }
}

/// The reason in lines of rate-limited queries.
const LIMITED: &str = "limited";

fn type_word(qtype: u16) -> Cow<'static, str> {
    let known = TYPES.iter().find(|(number, _)| *number == qtype && qtype != 0);
    known.map_or_else(|| format!("TYPE{qtype}").into(), |(_, word)| Cow::Borrowed(*word))
}

fn rcode_word(rcode: u16) -> Cow<'static, str> {
    let known = RCODES.get(usize::from(rcode)).filter(|word| !word.is_empty());
    known.map_or_else(|| format!("RCODE{rcode}").into(), |word| Cow::Borrowed(*word))
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "a test has a clock")]
mod tests {
    use std::sync::Arc;
    use std::time::Instant;

    use super::*;
    use crate::serving::answer::witness::{Ends, Wanted, Witness};
    use crate::serving::answer::worker::Transport;

    /// The line for a query from this peer.
    fn line(query: &[u8], peer: &str, fate: Fate, cut: bool) -> Line {
        let wanted = Arc::<Wanted>::default();
        wanted.want([1.0, 0.0]);
        let (mut witness, mut queue) = Witness::new(wanted, 1);
        assert!(witness.look(query));
        let (peer, local) = (peer.parse().unwrap(), "192.0.2.53:53".parse().unwrap());
        let now = Instant::now();
        witness.tell(Ends { peer, local, transport: Transport::Udp }, now, now, fate, &[]);
        Line::of(&queue.next(&mut Vec::new()).unwrap(), cut)
    }

    /// A question for `name`, with a client subnet of 192.0.2.128/25.
    fn query(name: &[u8], qtype: u16) -> Vec<u8> {
        let mut query = b"\x12\x34\x01\0\0\x01\0\0\0\0\0\x01".to_vec();
        query.extend(name);
        query.extend(qtype.to_be_bytes());
        query.extend(b"\0\x01\0\0\x29\x04\xd0\0\0\0\0\0\x0c\0\x08\0\x08\0\x01\x19\0\xc0\0\x02\x80");
        query
    }

    fn fact() -> Fact {
        Fact { rcode: 3, qtype: 1, ..Fact::default() }
    }

    #[test]
    fn addresses_are_cut_to_their_networks_unless_they_are_wanted_whole() {
        let query = query(b"\x04Play\x04live\0", 28);
        let shown = line(&query, "[2001:db8:1:2ff::1]:5353", Fate::Answered(fact()), true);
        assert_eq!(
            (shown.client.to_string(), shown.resolver.to_string()),
            ("192.0.2.0/24".into(), "2001:db8:1:200::/56".into())
        );
        let shown = line(&query, "198.51.100.7:5353", Fate::Limited, false);
        assert_eq!(
            (shown.client.to_string(), shown.resolver.to_string()),
            ("192.0.2.128/25".into(), "198.51.100.7/32".into())
        );
        assert_eq!((shown.rcode, shown.reason), (None, Some("limited")));
    }

    #[test]
    fn a_name_cannot_forge_a_line() {
        let shown = line(&query(b"\x07a\n\x1b[0m \0", 65280), "198.51.100.7:1", Fate::Answered(fact()), true);
        assert_eq!(shown.name.unwrap().to_string(), "a\\010\\027[0m\\032.");
        assert_eq!((&*shown.qtype, shown.rcode.as_deref()), ("TYPE65280", Some("NXDOMAIN")));
        let shown = line(b"\n\n\n", "198.51.100.7:1", Fate::Dropped, true);
        assert_eq!((shown.name, &*shown.qtype, shown.reason), (None, "", Some("dropped")));
    }
}
