//! DNS probes: sends a query over UDP or TCP and validates the response.

use std::io;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::error::ProbeError;
use super::{ProbeContext, udp};
use steerdns_core::dns::wire::client::{OutgoingQuery, ParsedResponse, ResponseParseError};
use steerdns_core::health::check::{DnsCheck, DnsCheckTransport, RCODES};

const LAYER: &str = "answer";

pub(super) async fn probe_dns(probe: &ProbeContext<'_>, check: &DnsCheck) -> Result<(), ProbeError> {
    let address = probe.spec.probe_addr;
    let deadline = &probe.deadline;
    let id = super::random_bytes()?;
    let mut question = OutgoingQuery::new(&check.name, check.rtype, None);
    let query = question.encode_with_id(id).to_vec();
    match check.transport {
        DnsCheckTransport::Udp => {
            let socket = udp::connect(address).await?;
            socket
                .send_request("query", &query, deadline, |bytes| evaluate_message(bytes, &question, check))
                .await?
        }
        DnsCheckTransport::Tcp => {
            let mut stream = probe.connect().await?;
            let exchange = async {
                exchange_over_tcp(&mut stream, &query)
                    .await
                    .map_err(|error| ProbeError::from_io("query", &error))
            };
            let bytes = deadline.run_step("query", exchange).await?;
            evaluate_message(&bytes, &question, check)
                .unwrap_or_else(|| Err(ProbeError::at_layer(LAYER, "response does not match the query")))
        }
    }
}

/// Sends `query` and returns the next message received. Both are length-prefixed (RFC 1035 §4.2.2).
pub async fn exchange_over_tcp(stream: &mut TcpStream, query: &[u8]) -> io::Result<Vec<u8>> {
    let length = u16::try_from(query.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), query].concat()).await?;
    let mut bytes = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}

/// Returns `None` if the message is not the response to `question`.
fn evaluate_message(
    message: &[u8],
    question: &OutgoingQuery,
    check: &DnsCheck,
) -> Option<Result<(), ProbeError>> {
    match question.parse_response(message) {
        Ok(response) => Some(validate_response(&response, check)),
        Err(ResponseParseError::Malformed) => Some(Err(ProbeError::at_layer(LAYER, "malformed response"))),
        Err(ResponseParseError::Unrelated) => None,
    }
}

/// Checks that a DNS response has the rcode, the AA flag and the minimum number of answer records that the
/// health check expects.
fn validate_response(response: &ParsedResponse<'_>, check: &DnsCheck) -> Result<(), ProbeError> {
    let rcode_name = |rcode: u16| match RCODES.iter().find(|(_, known)| *known == rcode) {
        Some((name, _)) => (*name).into(),
        None => format!("RCODE {rcode}"),
    };
    if response.rcode != check.rcode {
        return Err(ProbeError::at_layer(
            LAYER,
            format!("expected {}, got {}", rcode_name(check.rcode), rcode_name(response.rcode)),
        ));
    }
    if check.authoritative && !response.authoritative {
        return Err(ProbeError::at_layer(LAYER, "response is not authoritative"));
    }
    let records = response.records.len();
    let expected = usize::from(check.min_answers);
    if records >= expected {
        return Ok(());
    }

    let mut message = format!("too few records (expected at least {expected}, got {records})");
    if response.truncated {
        message = format!("truncated response has {message}; set `tcp = true`");
    }
    Err(ProbeError::at_layer(LAYER, message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use steerdns_core::dns::wire::name::Name;
    use steerdns_core::dns::wire::query::HEADER_LEN;

    fn dns_check() -> DnsCheck {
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

    fn build_query() -> (OutgoingQuery, Vec<u8>) {
        let mut question = OutgoingQuery::new(&dns_check().name, 1, None);
        let bytes = question.encode_with_id([1, 2]).to_vec();
        (question, bytes)
    }

    /// Builds a response to the test query from header flags, section counts and raw records.
    fn build_response(flags: [u8; 2], sections: [u16; 3], records: &[u8]) -> Vec<u8> {
        let (_, query) = build_query();
        let counts = sections.map(u16::to_be_bytes).concat();
        [&[1, 2], &flags[..], &[0, 1], &counts, &query[HEADER_LEN..query.len() - 11], records].concat()
    }

    const A_RECORD: [u8; 16] = [0xC0, 12, 0, 1, 0, 1, 0, 0, 0, 20, 0, 4, 192, 0, 2, 1];

    fn evaluate_to_string(bytes: &[u8], check: &DnsCheck) -> String {
        match evaluate_message(bytes, &build_query().0, check) {
            Some(Ok(())) => "succeeded".into(),
            Some(Err(ProbeError::Target(cause))) => cause.to_string(),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn response_is_validated_by_rcode_record_count_and_authority() {
        let good = build_response([0x80, 0], [1, 0, 0], &A_RECORD);
        assert_eq!(evaluate_to_string(&good, &dns_check()), "succeeded");
        assert_eq!(
            evaluate_to_string(&good, &DnsCheck { min_answers: 2, ..dns_check() }),
            "answer: too few records (expected at least 2, got 1)"
        );
        assert_eq!(
            evaluate_to_string(&good, &DnsCheck { authoritative: true, ..dns_check() }),
            "answer: response is not authoritative"
        );
        assert_eq!(
            evaluate_to_string(&good, &DnsCheck { rcode: 3, min_answers: 0, ..dns_check() }),
            "answer: expected NXDOMAIN, got NOERROR"
        );
        assert_eq!(
            evaluate_to_string(&build_response([0x84, 2], [0, 0, 0], &[]), &dns_check()),
            "answer: expected NOERROR, got SERVFAIL"
        );
        let truncated = evaluate_to_string(&build_response([0x82, 0], [0, 0, 0], &[]), &dns_check());
        assert_eq!(
            truncated,
            "answer: truncated response has too few records (expected at least 1, got 0); set `tcp = true`"
        );
    }

    #[test]
    fn cname_does_not_count_as_an_address_record() {
        let cname = [0xC0, 12, 0, 5, 0, 1, 0, 0, 0, 20, 0, 2, 0xC0, 12];
        assert_eq!(
            evaluate_to_string(&build_response([0x80, 0], [1, 0, 0], &cname), &dns_check()),
            "answer: too few records (expected at least 1, got 0)"
        );
        let both = [&cname[..], &A_RECORD].concat();
        assert_eq!(
            evaluate_to_string(&build_response([0x80, 0], [2, 0, 0], &both), &dns_check()),
            "succeeded"
        );
    }

    #[test]
    fn extended_rcode_bits_are_included() {
        // BADVERS is 16, so its lower bits are the same as NOERROR.
        let opt = [0, 0, 41, 4, 208, 1, 0, 0, 0, 0, 0];
        let result = evaluate_to_string(
            &build_response([0x80, 0], [0, 0, 1], &opt),
            &DnsCheck { min_answers: 0, ..dns_check() },
        );
        assert_eq!(result, "answer: expected NOERROR, got RCODE 16");
    }

    #[test]
    fn error_without_question_section_and_missing_records_are_failures() {
        let header_only = [&[1, 2, 0x80, 1], &[0; 8][..]].concat();
        assert_eq!(evaluate_to_string(&header_only, &dns_check()), "answer: expected NOERROR, got FORMERR");
        assert_eq!(
            evaluate_to_string(&build_response([0x80, 0], [2, 0, 0], &A_RECORD), &dns_check()),
            "answer: malformed response"
        );
    }
}
