//! Walks the records of a message. It allocates, so it is not for the query path.

use std::iter::repeat_n;

use super::name::Name;
use super::query::HEADER_LEN;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecordSection {
    Answer,
    Authority,
    Additional,
}

pub(crate) struct MessageRecord<'m> {
    pub(crate) section: RecordSection,
    /// The offset of the record's first byte.
    pub(crate) start: usize,
    /// The offset after its last byte.
    pub(crate) end: usize,
    pub(crate) owner: Name,
    pub(crate) rtype: u16,
    pub(crate) ttl_secs: u32,
    /// Names in it may be compressed.
    pub(crate) rdata: &'m [u8],
}

/// Returns `None` if the header or a question's name is malformed. Yields `None` for a malformed record, at which the caller
/// must stop.
pub(crate) fn read_records(message: &[u8]) -> Option<impl Iterator<Item = Option<MessageRecord<'_>>>> {
    let header = message.first_chunk::<HEADER_LEN>()?;
    let [questions, answers, authorities, additionals] =
        [4, 6, 8, 10].map(|at: usize| usize::from(u16::from_be_bytes([header[at], header[at + 1]])));

    let mut offset = HEADER_LEN;
    for _ in 0..questions {
        Name::from_message(message, &mut offset)?;
        // The type and the class.
        offset += 4;
    }

    let sections = repeat_n(RecordSection::Answer, answers)
        .chain(repeat_n(RecordSection::Authority, authorities))
        .chain(repeat_n(RecordSection::Additional, additionals));
    Some(sections.map(move |section| read_record(message, &mut offset, section)))
}

fn read_record<'m>(
    message: &'m [u8],
    offset: &mut usize,
    section: RecordSection,
) -> Option<MessageRecord<'m>> {
    let start = *offset;
    let owner = Name::from_message(message, offset)?;
    let (fields, rest) = message.get(*offset..)?.split_first_chunk::<10>()?;
    let [t0, t1, _, _, s0, s1, s2, s3, l0, l1] = *fields;
    let rdata = rest.get(..usize::from(u16::from_be_bytes([l0, l1])))?;
    *offset += fields.len() + rdata.len();

    let rtype = u16::from_be_bytes([t0, t1]);
    let ttl_secs = u32::from_be_bytes([s0, s1, s2, s3]);
    Some(MessageRecord { section, start, end: *offset, owner, rtype, ttl_secs, rdata })
}
