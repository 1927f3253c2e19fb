//! DNS probes: a query over UDP or TCP, and the judgement of its response.

use std::io;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::fault::Fault;
use super::{Probe, udp};
use crate::dns::wire::client::{OutgoingQuery, ParsedResponse, ResponseParseError};
use crate::health::check::{DnsCheck, DnsCheckTransport, RCODES};

const LAYER: &str = "answer";

/// Sends the query and judges the response.
pub(super) async fn ask(probe: &Probe<'_>, dns: &DnsCheck) -> Result<(), Fault> {
    let (to, deadline) = (probe.aim.probe_addr, &probe.deadline);
    let id = super::random()?;
    let mut question = OutgoingQuery::new(&dns.name, dns.rtype, None);
    let query = question.encode_with_id(id).to_vec();
    match dns.transport {
        DnsCheckTransport::Udp => {
            let asking = udp::connect(to).await?;
            asking.ask("query", &query, deadline, |octets| judged(octets, &question, dns)).await?
        }
        DnsCheckTransport::Tcp => {
            let mut stream = probe.connect().await?;
            let asked =
                async { exchange(&mut stream, &query).await.map_err(|error| Fault::io("query", &error)) };
            let octets = deadline.step("query", asked).await?;
            judged(&octets, &question, dns)
                .unwrap_or_else(|| Err(Fault::at(LAYER, "the response is to another question")))
        }
    }
}

/// Sends a message over TCP and reads the next one, each behind its length (RFC 1035 §4.2.2).
///
/// # Errors
/// The connection breaks, or ends before the answer.
pub async fn exchange(stream: &mut TcpStream, query: &[u8]) -> io::Result<Vec<u8>> {
    let length = u16::try_from(query.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), query].concat()).await?;
    let mut octets = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut octets).await?;
    Ok(octets)
}

/// Judges a message; `None` where it answers another question.
fn judged(message: &[u8], question: &OutgoingQuery, dns: &DnsCheck) -> Option<Result<(), Fault>> {
    match question.parse_response(message) {
        Ok(response) => Some(judge(&response, dns)),
        Err(ResponseParseError::Malformed) => Some(Err(Fault::at(LAYER, "the response is malformed"))),
        Err(ResponseParseError::Unrelated) => None,
    }
}

fn judge(answer: &ParsedResponse<'_>, dns: &DnsCheck) -> Result<(), Fault> {
    let word = |rcode: u16| match RCODES.iter().find(|(_, known)| *known == rcode) {
        Some((word, _)) => (*word).into(),
        None => format!("RCODE {rcode}"),
    };
    if answer.rcode != dns.rcode {
        return Err(Fault::at(LAYER, format!("{}, not {}", word(answer.rcode), word(dns.rcode))));
    }
    if dns.authoritative && !answer.authoritative {
        return Err(Fault::at(LAYER, "not authoritative"));
    }
    let (records, wanted) = (answer.records.len(), usize::from(dns.min_answers));
    match records >= wanted {
        true => Ok(()),
        false if answer.truncated => {
            Err(Fault::at(LAYER, format!("truncated after {records} of {wanted}: ask with `tcp = true`")))
        }
        false => Err(Fault::at(LAYER, format!("{records} of {wanted} records"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::wire::name::Name;
    use crate::dns::wire::query::HEADER_LEN;

    fn dns() -> DnsCheck {
        let name = Name::parse("play.example.com.", None).unwrap();
        DnsCheck {
            name,
            rtype: 1,
            transport: DnsCheckTransport::Udp,
            rcode: 0,
            min_answers: 1,
            authoritative: false,
        }
    }

    fn question() -> (OutgoingQuery, Vec<u8>) {
        let mut question = OutgoingQuery::new(&dns().name, 1, None);
        let octets = question.encode_with_id([1, 2]).to_vec();
        (question, octets)
    }

    /// An answer to our query: flags, then records as they stand.
    fn answer(flags: [u8; 2], sections: [u16; 3], records: &[u8]) -> Vec<u8> {
        let (_, query) = question();
        let counts = sections.map(u16::to_be_bytes).concat();
        [&[1, 2], &flags[..], &[0, 1], &counts, &query[HEADER_LEN..query.len() - 11], records].concat()
    }

    const A: [u8; 16] = [0xC0, 12, 0, 1, 0, 1, 0, 0, 0, 20, 0, 4, 192, 0, 2, 1];

    fn outcome(octets: &[u8], dns: &DnsCheck) -> String {
        match judged(octets, &question().0, dns) {
            Some(Ok(())) => "succeeded".into(),
            Some(Err(Fault::Target(cause))) => cause.to_string(),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn an_answer_is_judged_by_rcode_records_and_authority() {
        let good = answer([0x80, 0], [1, 0, 0], &A);
        assert_eq!(outcome(&good, &dns()), "succeeded");
        assert_eq!(outcome(&good, &DnsCheck { min_answers: 2, ..dns() }), "answer: 1 of 2 records");
        assert_eq!(outcome(&good, &DnsCheck { authoritative: true, ..dns() }), "answer: not authoritative");
        assert_eq!(
            outcome(&good, &DnsCheck { rcode: 3, min_answers: 0, ..dns() }),
            "answer: NOERROR, not NXDOMAIN"
        );
        assert_eq!(outcome(&answer([0x84, 2], [0, 0, 0], &[]), &dns()), "answer: SERVFAIL, not NOERROR");
        let cut = outcome(&answer([0x82, 0], [0, 0, 0], &[]), &dns());
        assert_eq!(cut, "answer: truncated after 0 of 1: ask with `tcp = true`");
    }

    #[test]
    fn an_alias_alone_is_no_address() {
        let alias = [0xC0, 12, 0, 5, 0, 1, 0, 0, 0, 20, 0, 2, 0xC0, 12];
        assert_eq!(outcome(&answer([0x80, 0], [1, 0, 0], &alias), &dns()), "answer: 0 of 1 records");
        let both = [&alias[..], &A].concat();
        assert_eq!(outcome(&answer([0x80, 0], [2, 0, 0], &both), &dns()), "succeeded");
    }

    #[test]
    fn the_upper_bits_of_the_rcode_count() {
        // BADVERS: 16, whose lower bits are those of NOERROR.
        let opt = [0, 0, 41, 4, 208, 1, 0, 0, 0, 0, 0];
        let ended = outcome(&answer([0x80, 0], [0, 0, 1], &opt), &DnsCheck { min_answers: 0, ..dns() });
        assert_eq!(ended, "answer: RCODE 16, not NOERROR");
    }

    #[test]
    fn a_refusal_without_the_question_and_missing_records_are_failures() {
        let nothing = [&[1, 2, 0x80, 1], &[0; 8][..]].concat();
        assert_eq!(outcome(&nothing, &dns()), "answer: FORMERR, not NOERROR");
        assert_eq!(outcome(&answer([0x80, 0], [2, 0, 0], &A), &dns()), "answer: the response is malformed");
    }
}
