//! The header of a response (RFC 1035 §4.1.1).

const QR: u16 = 1 << 15;
const AA: u16 = 1 << 10;
const TC: u16 = 1 << 9;
/// The flags that a response copies from the query: opcode, RD and CD (RFC 4035 §3.1.6).
const COPIED_FLAGS: u16 = 0x7910;
const RCODE_MASK: u16 = 0x000f;

/// The flags and counts of a response header, packed as on the wire so that a precompiled header costs a
/// single load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResponseHeader {
    flags: u16,
    /// QDCOUNT, ANCOUNT, NSCOUNT, ARCOUNT, 16 bits each.
    counts: u64,
}

impl ResponseHeader {
    /// Returns the flags and the packed section counts, for storage.
    #[inline]
    pub(crate) fn to_parts(self) -> (u16, u64) {
        (self.flags, self.counts)
    }

    /// The inverse of [`ResponseHeader::to_parts`].
    #[inline]
    pub(crate) fn from_parts(flags: u16, counts: u64) -> ResponseHeader {
        ResponseHeader { flags, counts }
    }

    /// Creates a header with one question, no records, and the low four bits of `rcode`. The OPT record
    /// carries the other bits.
    #[inline]
    pub(crate) const fn new(rcode: u16) -> ResponseHeader {
        ResponseHeader { flags: QR | rcode & RCODE_MASK, counts: 1 << 48 }
    }

    /// Sets the AA flag.
    #[inline]
    pub(crate) const fn with_authoritative(self) -> ResponseHeader {
        ResponseHeader { flags: self.flags | AA, ..self }
    }

    /// Sets the TC flag.
    #[inline]
    pub(crate) const fn with_truncated(self) -> ResponseHeader {
        ResponseHeader { flags: self.flags | TC, ..self }
    }

    /// Sets the counts of the answer, authority and additional sections.
    #[inline]
    pub(crate) const fn with_counts(
        self,
        answers: u16,
        authorities: u16,
        additionals: u16,
    ) -> ResponseHeader {
        let questions = self.counts >> 48 << 48;
        let counts = questions | (answers as u64) << 32 | (authorities as u64) << 16 | additionals as u64;
        ResponseHeader { counts, ..self }
    }

    /// Sets QDCOUNT to 0, for a response that does not echo the question.
    #[inline]
    pub(crate) const fn without_question(self) -> ResponseHeader {
        ResponseHeader { counts: self.counts & !(0xffff << 48), ..self }
    }

    /// Increments ARCOUNT.
    #[inline]
    pub(crate) const fn add_additional(&mut self) {
        self.counts += 1;
    }

    /// Returns ANCOUNT.
    #[inline]
    pub(crate) const fn answer_count(&self) -> u16 {
        (self.counts >> 32) as u16
    }

    /// Returns NSCOUNT.
    #[inline]
    pub(crate) const fn authority_count(&self) -> u16 {
        (self.counts >> 16) as u16
    }

    /// Returns ARCOUNT.
    #[inline]
    pub(crate) const fn additional_count(&self) -> u16 {
        self.counts as u16
    }

    /// Returns whether AA is set.
    #[inline]
    pub(crate) const fn is_authoritative(&self) -> bool {
        self.flags & AA != 0
    }

    /// Returns the low four bits of the RCODE.
    #[inline]
    pub(crate) const fn rcode(&self) -> u16 {
        self.flags & RCODE_MASK
    }

    /// Returns whether TC is set.
    #[inline]
    pub(crate) const fn is_truncated(&self) -> bool {
        self.flags & TC != 0
    }

    /// Turns the query header in `buf` into this response header. Keeps the ID, opcode, RD and CD, and
    /// overwrites everything else.
    #[inline]
    pub fn write_to(self, buf: &mut [u8]) {
        let Some([_, _, high, low, counts @ ..]) = buf.first_chunk_mut::<12>() else { return };
        let flags = u16::from_be_bytes([*high, *low]) & COPIED_FLAGS | self.flags;
        [*high, *low] = flags.to_be_bytes();
        *counts = self.counts.to_be_bytes();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_copies_only_id_opcode_rd_and_cd_from_query() {
        let mut buf = [0xab, 0xcd, 0xff, 0xff, 9, 9, 9, 9, 9, 9, 9, 9];
        let mut header = ResponseHeader::new(3).with_authoritative().with_counts(1, 2, 3);
        header.add_additional();
        header.write_to(&mut buf);
        assert_eq!(buf, [0xab, 0xcd, 0b1111_1101, 0b0001_0011, 0, 1, 0, 1, 0, 2, 0, 4]);
        ResponseHeader::new(1).with_truncated().without_question().write_to(&mut buf);
        assert_eq!(buf, [0xab, 0xcd, 0b1111_1011, 0b0001_0001, 0, 0, 0, 0, 0, 0, 0, 0]);
        assert!(!header.is_truncated() && ResponseHeader::new(0).with_truncated().is_truncated());
        assert_eq!((header.rcode(), header.answer_count(), header.authority_count()), (3, 1, 2));
    }
}
