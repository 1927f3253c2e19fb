//! The part of an answer behind the question, before its OPT is written.

use super::worker::Steered;
use crate::dns::wire::edns::ExtendedError;
use crate::dns::wire::query::{HEADER_LEN, Query};
use crate::dns::wire::response::ResponseHeader;
use crate::dns::zone::lookup::NO_ZONE;
use crate::dns::zone::record::CLASS_IN;

/// The records behind the question, and the fields of the header that describe them. The OPT is still missing.
#[derive(Clone, Copy, Debug)]
pub(super) struct Body {
    /// Where the records end.
    pub(super) end: usize,
    pub(super) header: ResponseHeader,
    /// The upper eight bits of the RCODE, which stand in the OPT (RFC 6891 §6.1.3).
    pub(super) extended: u8,
    /// SCOPE PREFIX-LENGTH of the answer.
    pub(super) scope: u8,
    pub(super) steered: Option<Steered>,
    /// The zone of the answer, as an index among the zones, or [`NO_ZONE`].
    pub(super) zone: u32,
    pub(super) error: Option<&'static ExtendedError>,
}

impl Body {
    /// An answer with an RCODE and no records.
    #[cold]
    pub(super) fn bare(query: &Query, rcode: u16) -> Body {
        let header = ResponseHeader::new(rcode);
        // Echoes no question where there was none, or none that could be read.
        let header = if query.question_end == HEADER_LEN { header.without_question() } else { header };
        let body = Body::unsteered(query.question_end, header);
        Body { extended: (rcode >> 4) as u8, ..body }
    }

    /// Sets scope 0, for an answer that is equal for all clients.
    #[inline]
    pub(super) fn unsteered(end: usize, header: ResponseHeader) -> Body {
        Body { end, header, extended: 0, scope: 0, steered: None, zone: NO_ZONE, error: None }
    }

    /// Adds an extended error that explains the answer.
    pub(super) fn because(self, error: &'static ExtendedError) -> Body {
        Body { error: Some(error), ..self }
    }

    /// The whole RCODE.
    pub(super) fn rcode(&self) -> u16 {
        u16::from(self.extended) << 4 | self.header.rcode()
    }
}

/// The beginning of a steered answer, before the service's records.
#[derive(Clone, Copy, Debug)]
pub(super) struct Head {
    /// Where the service's records begin.
    pub(super) at: usize,
    /// How many records precede the service's.
    pub(super) answers: u16,
    /// The owner of the service's records, as a compression pointer.
    pub(super) owner: [u8; 2],
}

/// The fixed part of a record that is made at query time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fixed {
    pub(super) owner: [u8; 2],
    pub(super) rtype: u16,
    pub(super) ttl_s: u32,
    pub(super) rdata_len: u16,
}

/// A buffer for consecutive records, up to a limit.
pub(super) struct Page<'b> {
    pub(super) buf: &'b mut [u8],
    pub(super) at: usize,
    pub(super) limit: usize,
}

impl Page<'_> {
    /// Appends octets; `None`: they do not fit.
    #[inline]
    pub(super) fn put(&mut self, octets: &[u8]) -> Option<()> {
        let end = self.at + octets.len();
        if end > self.limit {
            return None;
        }
        self.buf[self.at..end].copy_from_slice(octets);
        self.at = end;
        Some(())
    }
}

/// Length of the fixed part: pointer to the owner, type, class, TTL, RDLENGTH.
pub(super) const FIXED: usize = 12;

impl Fixed {
    #[inline]
    pub(super) fn octets(self) -> [u8; FIXED] {
        let ([o0, o1], [t0, t1], [c0, c1]) = (self.owner, self.rtype.to_be_bytes(), CLASS_IN.to_be_bytes());
        let ([s0, s1, s2, s3], [l0, l1]) = (self.ttl_s.to_be_bytes(), self.rdata_len.to_be_bytes());
        [o0, o1, t0, t1, c0, c1, s0, s1, s2, s3, l0, l1]
    }
}
