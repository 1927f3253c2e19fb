//! Building blocks for the records of a response, which follow the question and precede the OPT record.

use super::exchange::SteeringDecision;
use crate::dns::wire::edns::ExtendedError;
use crate::dns::wire::query::{HEADER_LEN, Query};
use crate::dns::wire::response::ResponseHeader;
use crate::dns::zone::lookup::NO_ZONE;
use crate::dns::zone::record::CLASS_IN;

/// Describes the records written after the question, and the header fields that go with them. The OPT record
/// is added later.
#[derive(Clone, Copy, Debug)]
pub(super) struct ResponseBody {
    /// The offset at which the records end.
    pub(super) end: usize,
    pub(super) header: ResponseHeader,
    /// The upper eight bits of the RCODE, which go in the OPT record (RFC 6891 §6.1.3).
    pub(super) extended_rcode: u8,
    /// The ECS SCOPE PREFIX-LENGTH of the response.
    pub(super) scope_len: u8,
    pub(super) decision: Option<SteeringDecision>,
    /// The index of the zone that answers, or [`NO_ZONE`].
    pub(super) zone: u32,
    pub(super) error: Option<&'static ExtendedError>,
}

impl ResponseBody {
    /// Creates a response with an RCODE and no records.
    #[cold]
    pub(super) fn from_rcode(query: &Query, rcode: u16) -> ResponseBody {
        let header = ResponseHeader::new(rcode);
        // Do not echo a question that is missing or could not be parsed.
        let header = if query.question_end == HEADER_LEN { header.without_question() } else { header };
        let body = ResponseBody::new_unsteered(query.question_end, header);
        ResponseBody { extended_rcode: (rcode >> 4) as u8, ..body }
    }

    /// Creates a body with an ECS scope of 0, for a response that is the same for all clients. Its records
    /// end at offset `end`.
    #[inline]
    pub(super) fn new_unsteered(end: usize, header: ResponseHeader) -> ResponseBody {
        ResponseBody {
            end,
            header,
            extended_rcode: 0,
            scope_len: 0,
            decision: None,
            zone: NO_ZONE,
            error: None,
        }
    }

    pub(super) fn with_error(self, error: &'static ExtendedError) -> ResponseBody {
        ResponseBody { error: Some(error), ..self }
    }

    /// Returns the full RCODE, including the extended bits.
    pub(super) fn rcode(&self) -> u16 {
        u16::from(self.extended_rcode) << 4 | self.header.rcode()
    }
}

/// The position in a response at which a service's records start, after any CNAMEs that lead to it.
#[derive(Clone, Copy, Debug)]
pub(super) struct AnswerCursor {
    /// The offset of the service's first record.
    pub(super) offset: usize,
    /// The number of records that precede the service's.
    pub(super) answer_count: u16,
    /// The owner of the service's records, as a compression pointer.
    pub(super) owner: [u8; 2],
}

/// The fixed-size part (owner pointer, type, TTL, RDLENGTH) of a record that is built at query time.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordHeader {
    pub(super) owner: [u8; 2],
    pub(super) rtype: u16,
    pub(super) ttl_secs: u32,
    pub(super) rdata_len: u16,
}

/// Appends records to a buffer, up to a size limit.
pub(super) struct RecordWriter<'b> {
    pub(super) buf: &'b mut [u8],
    pub(super) offset: usize,
    pub(super) limit: usize,
}

impl RecordWriter<'_> {
    /// Appends `bytes`. Returns `None` if they do not fit.
    #[inline]
    pub(super) fn write_bytes(&mut self, bytes: &[u8]) -> Option<()> {
        let end = self.offset + bytes.len();
        if end > self.limit {
            return None;
        }
        self.buf[self.offset..end].copy_from_slice(bytes);
        self.offset = end;
        Some(())
    }
}

/// Length of a record header: owner pointer, type, class, TTL and RDLENGTH.
pub(super) const RECORD_HEADER_LEN: usize = 12;

impl RecordHeader {
    /// Encodes the header in wire format, with class IN.
    #[inline]
    pub(super) fn to_bytes(self) -> [u8; RECORD_HEADER_LEN] {
        let [o0, o1] = self.owner;
        let [t0, t1] = self.rtype.to_be_bytes();
        let [c0, c1] = CLASS_IN.to_be_bytes();
        let [s0, s1, s2, s3] = self.ttl_secs.to_be_bytes();
        let [l0, l1] = self.rdata_len.to_be_bytes();
        [o0, o1, t0, t1, c0, c1, s0, s1, s2, s3, l0, l1]
    }
}
