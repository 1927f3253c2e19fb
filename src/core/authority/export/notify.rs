//! Messages to a zone's secondaries: NOTIFY (RFC 1996), which announces a new version, and the SOA query that
//! asks which version they have.

use std::sync::Arc;

use crate::dns::wire::name::Name;
use crate::dns::wire::query::{HEADER_LEN, TSIG};
use crate::dns::wire::records::{RecordSection, read_records};
use crate::dns::wire::tsig::{TsigKey, TsigSigner};
use crate::dns::zone::record::{CLASS_IN, rtype};
use crate::dns::zone::version::{ZoneVersion, read_soa_serial};

/// Opcode NOTIFY with AA set, because the sender is authoritative for the zone.
const NOTIFY_FLAGS: u8 = 4 << 3 | 4;
/// Maximum size of a NOTIFY in bytes: the zone name twice, a SOA and a TSIG.
const NOTIFY_LEN_MAX: usize = 2048;

/// A NOTIFY or SOA query to a secondary that awaits its response.
#[derive(Debug)]
pub struct SecondaryRequest {
    message: Vec<u8>,
    signer: Option<TsigSigner>,
}

impl SecondaryRequest {
    /// Builds a NOTIFY for a zone version, with its SOA in the answer section as a hint (RFC 1996 §3.7).
    pub fn notify(
        version: &ZoneVersion,
        id: u16,
        key: Option<Arc<TsigKey>>,
        unix_secs: u64,
    ) -> SecondaryRequest {
        let id = id.to_be_bytes();
        let mut bytes = vec![id[0], id[1], NOTIFY_FLAGS, 0, 0, 1, 0, 1, 0, 0, 0, 0];
        bytes.extend(version.origin().as_wire());
        bytes.extend(rtype::SOA.to_be_bytes());
        bytes.extend(CLASS_IN.to_be_bytes());
        let soa = version.soa();
        bytes.extend([0xc0, HEADER_LEN as u8]);
        bytes.extend(rtype::SOA.to_be_bytes());
        bytes.extend(CLASS_IN.to_be_bytes());
        bytes.extend(soa.ttl_secs.to_be_bytes());
        bytes.extend((soa.rdata.len() as u16).to_be_bytes());
        bytes.extend(&soa.rdata);
        SecondaryRequest::from_message(bytes, key, unix_secs)
    }

    /// Builds a query for a zone's SOA record.
    pub fn soa_query(origin: &Name, id: u16, key: Option<Arc<TsigKey>>, unix_secs: u64) -> SecondaryRequest {
        let id = id.to_be_bytes();
        let mut bytes = vec![id[0], id[1], 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        bytes.extend(origin.as_wire());
        bytes.extend(rtype::SOA.to_be_bytes());
        bytes.extend(CLASS_IN.to_be_bytes());
        SecondaryRequest::from_message(bytes, key, unix_secs)
    }

    /// Signs the message with TSIG if there is a `key`.
    fn from_message(mut bytes: Vec<u8>, key: Option<Arc<TsigKey>>, unix_secs: u64) -> SecondaryRequest {
        let id = [bytes[0], bytes[1]];
        let mut signer = key.map(|key| TsigSigner::for_query(key, id));
        if let Some(signer) = &mut signer {
            let len = bytes.len();
            bytes.resize(NOTIFY_LEN_MAX, 0);
            let end = signer.sign(&mut bytes, len, unix_secs);
            bytes.truncate(end);
        }
        SecondaryRequest { message: bytes, signer }
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.message
    }

    /// Returns the RCODE of `message` if it is the response to this request. If the request is signed, only
    /// an error response may be unsigned.
    pub fn match_response(&self, message: &[u8], unix_secs: u64) -> Option<u16> {
        let header = message.first_chunk::<HEADER_LEN>()?;
        let is_match = header[..2] == self.message[..2] && header[2] & 0xf8 == 0x80 | self.message[2] & 0x78;
        if !is_match {
            return None;
        }
        let rcode = u16::from(header[3] & 0x0f);
        match &self.signer {
            // A secondary without the key sends an unsigned error.
            Some(signer) if rcode == 0 => {
                signer.verify_response(message, find_tsig_offset(message)?, unix_secs).then_some(rcode)
            }
            _ => Some(rcode),
        }
    }
}

/// The result of querying a secondary for a zone's SOA record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SoaQueryResult {
    /// The secondary has this serial.
    Serial(u32),
    /// The secondary does not serve the zone.
    NoZone,
    /// The secondary does not reveal its serial; hidden secondaries refuse all queries.
    Undisclosed,
    /// The secondary does not respond.
    NoResponse,
}

impl SoaQueryResult {
    pub fn from_response(message: &[u8], rcode: u16) -> SoaQueryResult {
        let is_truncated = message.get(2).is_some_and(|flags| flags & 2 != 0);
        match rcode {
            0 if is_truncated => SoaQueryResult::Undisclosed,
            0 => parse_soa_serial(message).map_or(SoaQueryResult::NoZone, |(serial, is_authoritative)| {
                // A cache may have an old serial.
                if is_authoritative { SoaQueryResult::Serial(serial) } else { SoaQueryResult::Undisclosed }
            }),
            // SERVFAIL: it could not transfer the zone, or the zone has expired. NXDOMAIN: it serves the
            // parent.
            2 | 3 => SoaQueryResult::NoZone,
            _ => SoaQueryResult::Undisclosed,
        }
    }
}

/// Returns the serial of the first SOA record in the answer section, and whether the response is
/// authoritative.
fn parse_soa_serial(message: &[u8]) -> Option<(u32, bool)> {
    for record in read_records(message)? {
        let record = record?;
        if record.section == RecordSection::Answer && record.rtype == rtype::SOA {
            return Some((read_soa_serial(record.rdata)?, message[2] & 4 != 0));
        }
    }
    None
}

/// Returns the offset of a message's TSIG record, which must be the last record.
fn find_tsig_offset(message: &[u8]) -> Option<usize> {
    let mut last = None;
    for record in read_records(message)? {
        last = Some(record?);
    }

    let last = last?;
    (last.rtype == TSIG && last.end == message.len()).then_some(last.start)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::wire::query::{Query, parse_query_into};
    use crate::dns::wire::tsig::{TsigAlgorithm, verify_query};
    use crate::dns::zone::record::Record;
    use crate::dns::zone::transfer_data::WireRecordList;

    fn test_version() -> ZoneVersion {
        let origin = Name::parse("live.example.com.", None).unwrap();
        let rdata = [origin.as_wire(), origin.as_wire(), &[0; 20]].concat().into();
        let soa = Record { owner: origin, rtype: rtype::SOA, ttl_secs: 60, rdata };
        ZoneVersion::new(soa, 2026, WireRecordList::default())
    }

    fn test_key() -> Arc<TsigKey> {
        Arc::new(TsigKey::new(Name::parse("sin.", None).unwrap(), TsigAlgorithm::Sha256, &[7; 32]))
    }

    #[test]
    fn notify_contains_the_zone_and_its_serial() {
        let request = SecondaryRequest::notify(&test_version(), 0xabcd, None, 0);
        let bytes = request.as_bytes();
        assert_eq!(bytes[..8], [0xab, 0xcd, 0x24, 0, 0, 1, 0, 1]);
        assert_eq!(bytes[bytes.len() - 20..bytes.len() - 16], 2026u32.to_be_bytes());
        let mut answer = bytes[..HEADER_LEN + 22].to_vec();
        (answer[2], answer[7]) = (0xa4, 0);
        assert_eq!(request.match_response(&answer, 0), Some(0));
        answer[3] = 5;
        assert_eq!(request.match_response(&answer, 0), Some(5));
        answer[0] = 0;
        assert_eq!(request.match_response(&answer, 0), None, "another ID");
        assert_eq!(request.match_response(bytes, 0), None, "not a response");
        assert_eq!(request.match_response(&[0xab], 0), None);
    }

    #[test]
    fn signed_notify_verifies_and_requires_a_signed_response() {
        let request = SecondaryRequest::notify(&test_version(), 7, Some(test_key()), 1_800_000_000);
        let now = 1_800_000_000;
        let mut message = request.as_bytes().to_vec();
        let offset = find_tsig_offset(&message).unwrap();
        let mut signer = verify_query(&[test_key()], &message, offset, now).unwrap();
        // The secondary's response: the question and a TSIG.
        let len = HEADER_LEN + 18 + 4;
        (message[2], message[7], message[11]) = (0xa4, 0, 0);
        let unsigned = message[..len].to_vec();
        let end = signer.sign(&mut message, len, now);
        assert_eq!(request.match_response(&message[..end], now), Some(0));
        assert_eq!(request.match_response(&message[..end], now + 1000), None, "too old");
        assert_eq!(request.match_response(&unsigned, now), None, "forged");
        // We do not serve NOTIFY as a query, so it is rejected.
        message.resize(4096, 0);
        assert!(parse_query_into(&message, end, &mut Default::default(), &mut Query::default()).is_err());
    }
    #[test]
    fn soa_response_yields_serial_no_zone_or_undisclosed() {
        let version = test_version();
        let question = SecondaryRequest::soa_query(version.origin(), 7, None, 0);
        // The response has the same bytes as a NOTIFY, except for its header.
        let mut answer = SecondaryRequest::notify(&version, 7, None, 0).as_bytes().to_vec();
        answer[2] = 0x84;
        assert_eq!(question.match_response(&answer, 0), Some(0));
        assert_eq!(SoaQueryResult::from_response(&answer, 0), SoaQueryResult::Serial(2026));
        answer[2] = 0x80;
        assert_eq!(SoaQueryResult::from_response(&answer, 0), SoaQueryResult::Undisclosed, "a cache");
        answer[7] = 0;
        assert_eq!(SoaQueryResult::from_response(&answer, 0), SoaQueryResult::NoZone);
        assert_eq!(
            [2, 3, 5, 9].map(|rcode| SoaQueryResult::from_response(&answer, rcode)),
            [
                SoaQueryResult::NoZone,
                SoaQueryResult::NoZone,
                SoaQueryResult::Undisclosed,
                SoaQueryResult::Undisclosed
            ]
        );
        answer[2] = 0xa4;
        assert_eq!(question.match_response(&answer, 0), None, "the answer to a NOTIFY");
        answer.truncate(30);
        (answer[2], answer[7]) = (0x84, 1);
        assert_eq!(SoaQueryResult::from_response(&answer, 0), SoaQueryResult::NoZone, "truncated response");
    }
}
