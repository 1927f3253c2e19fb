//! The client side of DNS, for DNS health checks and drills: builds queries and parses responses.

use super::edns::{self, ClientSubnet, OPT};
use super::name::Name;
use super::query::HEADER_LEN;
use super::records::{MessageRecord, RecordSection, read_records};

/// The advertised UDP payload size in bytes, which is enough for a health check. With IP and UDP headers it
/// fits the minimum IPv6 MTU of 1280 bytes, so responses are never fragmented (RFC 9715).
const UDP_PAYLOAD_SIZE: u16 = 1232;
const CNAME: u16 = 5;
/// Buffer size for a query's OPT record. One with an IPv6 client subnet takes 35 bytes.
const OPT_LEN_MAX: usize = 64;
const CLASS_IN: u16 = 1;
/// The EDNS option that ends a drill's queries, so that the server does not count them as client traffic. Its
/// code, 65001, is reserved for local use (RFC 6891 §9).
pub const DRILL_OPTION: &[u8] = b"\xfd\xe9\0\x05drill";
/// The offsets of fields in an OPT record.
const OPT_FLAGS_OFFSET: usize = 7;
const OPT_RDLENGTH_OFFSET: usize = 9;

/// A query with an OPT record. RD is clear, since it is sent to an authoritative server.
#[derive(Clone, Debug)]
pub struct OutgoingQuery {
    name: Name,
    rtype: u16,
    bytes: Vec<u8>,
}

/// The parts of a response that probes and drills use.
#[derive(Debug, PartialEq, Eq)]
pub struct ParsedResponse<'m> {
    /// The RCODE, with its upper bits from the OPT record (RFC 6891 §6.1.3).
    pub rcode: u16,
    /// The AA flag.
    pub authoritative: bool,
    /// The TC flag.
    pub truncated: bool,
    /// The records in the answer section that have the query type.
    pub records: Vec<AnswerRecord<'m>>,
}

/// A record in the answer section.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AnswerRecord<'m> {
    /// How long the record may be cached, in seconds.
    pub ttl_secs: u32,
    pub rdata: &'m [u8],
}

/// Why a message is not a valid response to a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseParseError {
    /// The message is not a response, or its ID or question does not match the query.
    Unrelated,
    /// The message matches the query, but has fewer records than its header claims.
    Malformed,
}

impl OutgoingQuery {
    /// Builds a query for `name` and `rtype`, with an optional client subnet (RFC 7871).
    pub fn new(name: &Name, rtype: u16, subnet: Option<&ClientSubnet>) -> OutgoingQuery {
        let mut bytes = vec![0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 1];
        bytes.extend(name.as_wire());
        bytes.extend(rtype.to_be_bytes());
        bytes.extend(CLASS_IN.to_be_bytes());
        let mut opt = [0; OPT_LEN_MAX];
        let length = edns::write_opt(&mut opt, UDP_PAYLOAD_SIZE, 0, false, subnet.map(|subnet| (subnet, 0)));
        bytes.extend(&opt[..length]);
        OutgoingQuery { name: name.clone(), rtype, bytes }
    }

    /// Sets the DO flag, which requests signatures (RFC 3225).
    pub fn with_dnssec_ok(mut self) -> OutgoingQuery {
        let offset = HEADER_LEN + self.name.as_wire().len() + 4 + OPT_FLAGS_OFFSET;
        self.bytes[offset] |= 0x80;
        self
    }

    pub fn with_drill_option(mut self) -> OutgoingQuery {
        let offset = HEADER_LEN + self.name.as_wire().len() + 4 + OPT_RDLENGTH_OFFSET;
        self.bytes.extend(DRILL_OPTION);
        let rdata_len = (self.bytes.len() - offset - 2) as u16;
        self.bytes[offset..][..2].copy_from_slice(&rdata_len.to_be_bytes());
        self
    }

    /// Sets the message ID and returns the encoded query, which is at most 315 bytes.
    pub fn encode_with_id(&mut self, id: [u8; 2]) -> &[u8] {
        self.bytes[..2].copy_from_slice(&id);
        &self.bytes
    }

    /// Parses the response to the query that [`OutgoingQuery::encode_with_id`] last returned.
    pub fn parse_response<'m>(&self, message: &'m [u8]) -> Result<ParsedResponse<'m>, ResponseParseError> {
        let header = message.first_chunk::<HEADER_LEN>().ok_or(ResponseParseError::Unrelated)?;
        let is_response = header[2] & 0x80 != 0 && header[2] & 0x78 == 0;
        if header[..2] != self.bytes[..2] || !is_response {
            return Err(ResponseParseError::Unrelated);
        }
        let matches_question = match u16::from_be_bytes([header[4], header[5]]) {
            1 => read_question(message).is_some_and(|(name, rtype, class)| {
                (rtype, class) == (self.rtype, CLASS_IN) && name == self.name
            }),
            // A server that cannot parse the question omits it from its error response (RFC 1035 §4.1.1).
            // NOERROR without a question is unrelated.
            0 => header[3] & 0x0F != 0,
            _ => false,
        };
        if !matches_question {
            return Err(ResponseParseError::Unrelated);
        }
        let (records, extended_rcode) = self.parse_records(message).ok_or(ResponseParseError::Malformed)?;
        Ok(ParsedResponse {
            rcode: u16::from(header[3] & 0x0F) | extended_rcode << 4,
            authoritative: header[2] & 4 != 0,
            truncated: header[2] & 2 != 0,
            records,
        })
    }

    /// Returns the target of the last CNAME record in the answer section of a valid response.
    pub fn find_alias_target(message: &[u8]) -> Option<Name> {
        let records = read_records(message)?.map_while(|record| record);
        let alias = records
            .filter(|record| record.section == RecordSection::Answer && record.rtype == CNAME)
            .last()?;
        Name::from_message(message, &mut (alias.end - alias.rdata.len()))
    }

    /// Returns the answer records that have the query type, and the upper bits of the RCODE.
    fn parse_records<'m>(&self, message: &'m [u8]) -> Option<(Vec<AnswerRecord<'m>>, u16)> {
        let mut answers = Vec::new();
        let mut extended_rcode = 0;
        for record in read_records(message)? {
            let MessageRecord { section, owner, rtype, ttl_secs, rdata, .. } = record?;
            match section {
                RecordSection::Answer if rtype == self.rtype => {
                    answers.push(AnswerRecord { ttl_secs, rdata })
                }
                RecordSection::Additional if rtype == OPT && owner == Name::root() => {
                    extended_rcode = u16::from(ttl_secs.to_be_bytes()[0]);
                }
                _ => {}
            }
        }
        Some((answers, extended_rcode))
    }
}

/// Returns the name, type and class of the first question.
fn read_question(message: &[u8]) -> Option<(Name, u16, u16)> {
    let mut offset = HEADER_LEN;
    let name = Name::from_message(message, &mut offset)?;
    let [a, b, c, d] = *message.get(offset..)?.first_chunk::<4>()?;
    Some((name, u16::from_be_bytes([a, b]), u16::from_be_bytes([c, d])))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop, proptest};

    use super::*;

    const A: [u8; 16] = [0xC0, 12, 0, 1, 0, 1, 0, 0, 0, 20, 0, 4, 192, 0, 2, 1];

    fn build_query(subnet: Option<&ClientSubnet>) -> OutgoingQuery {
        let mut query = OutgoingQuery::new(&Name::parse("play.example.com.", None).unwrap(), 1, subnet);
        query.encode_with_id([1, 2]);
        query
    }

    /// Builds a response to the test query from its flags, section counts and records.
    fn build_response(flags: [u8; 2], sections: [u16; 3], records: &[u8]) -> Vec<u8> {
        let bytes = build_query(None).bytes;
        let counts = sections.map(u16::to_be_bytes).concat();
        let question_section = &bytes[HEADER_LEN..bytes.len() - edns::EMPTY_OPT_LEN];
        [&[1, 2], &flags[..], &[0, 1], &counts, question_section, records].concat()
    }

    #[test]
    fn query_includes_client_subnet() {
        let subnet = ClientSubnet::new("203.0.113.7".parse().unwrap(), 24).unwrap();
        let end = [0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 11, 0, 8, 0, 7, 0, 1, 24, 0, 203, 0, 113];
        assert!(build_query(Some(&subnet)).bytes.ends_with(&end));
        assert!(build_query(None).bytes.ends_with(&[0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 0]));
    }

    #[test]
    fn wrong_id_wrong_question_and_own_query_are_unrelated() {
        let good = build_response([0x80, 0], [1, 0, 0], &A);
        let query = build_query(None);
        let altered = |offset: usize, byte: u8| {
            let mut bytes = good.clone();
            bytes[offset] = byte;
            query.parse_response(&bytes).err()
        };
        for (offset, byte, case) in [
            (1, 3, "different ID"),
            (13, b'q', "different name"),
            (31, 28, "different type"),
            (2, 0, "not a response"),
        ] {
            assert_eq!(altered(offset, byte), Some(ResponseParseError::Unrelated), "{case}");
        }
        assert_eq!(altered(13, b'P'), None, "names are case-insensitive");
    }

    #[test]
    fn missing_records_make_response_malformed() {
        let query = build_query(None);
        let response = |count, records: &[u8]| {
            let bytes = build_response([0x80, 0], [count, 0, 0], records);
            query.parse_response(&bytes).map(|response| response.records.len())
        };
        assert_eq!(response(1, &A), Ok(1));
        assert_eq!(response(2, &A), Err(ResponseParseError::Malformed));
        assert_eq!(response(1, &A[..15]), Err(ResponseParseError::Malformed));
    }

    proptest! {
        // Parsing never panics.
        #[test]
        fn arbitrary_bytes_do_not_panic(
            sections in any::<[u16; 3]>(),
            records in prop::collection::vec(any::<u8>(), 0..80),
            cut in 0usize..120,
        ) {
            let bytes = build_response([0x80, 0], sections, &records);
            let _ = build_query(None).parse_response(&bytes[..cut.min(bytes.len())]);
        }
    }
}
