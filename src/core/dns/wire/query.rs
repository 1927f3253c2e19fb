//! Parses a packet into a [`Query`] or a [`QueryRejection`] (RFC 1035 §4, RFC 6891, RFC 7871).

use super::edns::{self, Edns, ExtendedError};
use super::name::LABEL_LEN_MAX;
use super::qname::QueryName;
use super::update;

/// The length of a message header in bytes.
pub const HEADER_LEN: usize = 12;
/// The minimum size of a response buffer: the header, the longest name plus a spare word, and an OPT record.
pub const BUFFER_LEN_MIN: usize = 512;

/// The maximum number of records after the question; more get FORMERR. Real queries have at most one OPT and
/// one TSIG.
const RECORDS_MAX: u32 = 16;

/// A parsed question and its EDNS data.
#[derive(Clone, Copy, Debug, Default)]
pub struct Query {
    pub qtype: u16,
    pub qclass: u16,
    /// The offset of the end of the question section.
    pub question_end: usize,
    pub edns: Option<Edns>,
    /// The offset of the TSIG record, which is last in the message, or 0 if there is none.
    pub tsig_offset: u16,
}

impl Query {
    /// Returns whether the query qualifies for the fast path: it has no TSIG record, and no NSID, COOKIE, TCP
    /// keepalive or zone version option.
    #[inline]
    pub(crate) fn is_plain(&self) -> bool {
        self.tsig_offset == 0 && self.edns.as_ref().is_none_or(|edns| edns.requested.is_empty())
    }
}

/// A packet that is not answered from zone data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryRejection {
    /// Send no response: the packet is itself a response, or too short to be a query.
    Drop,
    /// Respond with this RCODE, the question echoed up to `question_end`, and an OPT record if the query had
    /// one.
    Respond {
        /// The RCODE, extended bits included.
        rcode: u16,
        /// The end of the echoed question, or the header length if none is echoed.
        question_end: usize,
        /// The extended error that explains the RCODE.
        error: Option<&'static ExtendedError>,
    },
    /// An UPDATE (RFC 2136).
    Update {
        /// The end of the zone section, or the header length if it cannot be parsed.
        question_end: usize,
        /// Whether the zone section and all records could be parsed.
        is_well_formed: bool,
    },
}

/// RCODEs (RFC 1035 §4.1.1, RFC 6891 §9).
pub mod rcode {
    pub const NOERROR: u16 = 0;
    pub const FORMERR: u16 = 1;
    pub const SERVFAIL: u16 = 2;
    pub const NXDOMAIN: u16 = 3;
    pub(crate) const NOTIMP: u16 = 4;
    pub const REFUSED: u16 = 5;
    pub const YXDOMAIN: u16 = 6;
    pub const YXRRSET: u16 = 7;
    pub const NXRRSET: u16 = 8;
    pub(crate) const NOTAUTH: u16 = 9;
    pub(crate) const NOTZONE: u16 = 10;
    pub(crate) const BADVERS: u16 = 16;
    pub(crate) const BADCOOKIE: u16 = 23;
}

/// Parses the query in the first `len` bytes of `buf` and stores its name in `name`.
pub(crate) fn parse_query(buf: &[u8], len: usize, name: &mut QueryName) -> Result<Query, QueryRejection> {
    let mut query = Query::default();
    parse_query_into(buf, len, name, &mut query)?;
    Ok(query)
}

/// Parses a query like [`parse_query`], but in place, so that the query path copies nothing.
///
/// After a rejection, `edns` holds as much of the OPT record as was parsed, and `tsig_offset` is valid.
/// `question_end` is also valid if there is a TSIG record. The other fields may be left over from an earlier
/// query.
#[inline(always)]
pub fn parse_query_into(
    buf: &[u8],
    len: usize,
    name: &mut QueryName,
    query: &mut Query,
) -> Result<(), QueryRejection> {
    // Any question fits in this fixed-size array, so parsing it needs no bounds checks.
    let Some(prefix) = buf.first_chunk::<BUFFER_LEN_MIN>() else { return Err(QueryRejection::Drop) };
    query.edns = None;
    query.tsig_offset = 0;
    if len < HEADER_LEN || buf.len() < len || prefix[2] & 0x80 != 0 {
        return Err(QueryRejection::Drop);
    }
    if prefix[2] & 0x78 != 0 {
        return Err(reject_other_opcode(buf, prefix, len, name, query));
    }

    let formerr = QueryRejection::Respond { rcode: rcode::FORMERR, question_end: HEADER_LEN, error: None };
    let [_, _, _, _, counts @ ..] =
        prefix.first_chunk::<HEADER_LEN>().expect("the query prefix is longer than a DNS header");
    let counts = u64::from_be_bytes(*counts);
    if counts >> 48 != 1 {
        return Err(reject_bad_question_count(buf, len, query));
    }

    let Some(name_end) = name.parse_from_query(prefix) else { return Err(formerr) };
    let question_end = name_end + 4;
    let Some(&[type_high, type_low, class_high, class_low]) = prefix[name_end..].first_chunk() else {
        return Err(formerr);
    };
    if question_end > len {
        return Err(formerr);
    }
    query.qtype = u16::from_be_bytes([type_high, type_low]);
    query.qclass = u16::from_be_bytes([class_high, class_low]);
    query.question_end = question_end;
    if counts == ONE_QUESTION && question_end == len {
        return Ok(());
    }

    let record =
        if counts == ONE_QUESTION_AND_OPT { edns::sole_opt_record(&buf[question_end..len]) } else { None };
    let record = match record {
        Some(record) => record,
        None => match scan_records_for_opt(buf, len, query)? {
            Some(record) => record,
            None => return Ok(()),
        },
    };

    let edns = query.edns.insert(Edns::default());
    match edns.parse_record(record) {
        Ok(()) if edns.version == 0 => Ok(()),
        Ok(()) => Err(QueryRejection::Respond { rcode: rcode::BADVERS, question_end, error: None }),
        Err(malformed) => Err(QueryRejection::Respond {
            rcode: rcode::FORMERR,
            question_end,
            error: Some(malformed.extended_error()),
        }),
    }
}

/// QDCOUNT 1, ANCOUNT 0, NSCOUNT 0, ARCOUNT 0.
const ONE_QUESTION: u64 = 1 << 48;
/// QDCOUNT 1, ANCOUNT 0, NSCOUNT 0, ARCOUNT 1.
const ONE_QUESTION_AND_OPT: u64 = ONE_QUESTION | 1;

/// Scans all records after the question and returns the OPT record, starting at its type field. Stores the
/// offset of any TSIG record in `query`, and ignores other types.
#[cold]
fn scan_records_for_opt<'b>(
    buf: &'b [u8],
    len: usize,
    query: &mut Query,
) -> Result<Option<&'b [u8]>, QueryRejection> {
    let formerr =
        QueryRejection::Respond { rcode: rcode::FORMERR, question_end: query.question_end, error: None };
    let count = |offset: usize| u32::from(u16::from_be_bytes([buf[offset], buf[offset + 1]]));
    let before_additional = count(6) + count(8);
    let records = before_additional + count(10);
    let max_records = if read_opcode(buf) == update::OPCODE { update::RECORDS_MAX } else { RECORDS_MAX };
    if records > max_records {
        return Err(formerr);
    }

    let mut offset = query.question_end;
    let mut opt = None;
    for record in 0..records {
        let (owner_end, is_root) = skip_name(buf, len, offset).ok_or(formerr)?;
        let fixed = buf[..len].get(owner_end..owner_end + 10).ok_or(formerr)?;
        let rtype = u16::from_be_bytes([fixed[0], fixed[1]]);
        let rdata_len = usize::from(u16::from_be_bytes([fixed[8], fixed[9]]));
        let next = owner_end + 10 + rdata_len;
        if next > len {
            return Err(formerr);
        }

        match rtype {
            // RFC 6891 §6.1.1: at most one, at the root, in the additional section.
            edns::OPT if opt.is_some() || !is_root || record < before_additional => return Err(formerr),
            edns::OPT => opt = Some(&buf[owner_end..next]),
            // RFC 8945 §5.1: last in the additional section, class ANY, TTL 0.
            TSIG if record < before_additional
                || record + 1 != records
                || fixed[2..8] != TSIG_CLASS_AND_TTL =>
            {
                return Err(formerr);
            }
            TSIG => query.tsig_offset = offset as u16,
            _ => {}
        }
        offset = next;
    }

    if offset != len {
        return Err(formerr);
    }
    Ok(opt)
}

pub(crate) const TSIG: u16 = 250;
/// Class ANY and TTL 0, which every TSIG record has (RFC 8945 §4.2).
const TSIG_CLASS_AND_TTL: [u8; 6] = [0, 255, 0, 0, 0, 0];

/// Handles a message that does not have exactly one question. With none, it may be a cookie request
/// (RFC 7873 §5.4); otherwise it is malformed (RFC 9619).
#[cold]
fn reject_bad_question_count(buf: &[u8], len: usize, query: &mut Query) -> QueryRejection {
    query.question_end = HEADER_LEN;
    let reject = |rcode| QueryRejection::Respond { rcode, question_end: HEADER_LEN, error: None };
    let has_no_question = buf[4..6] == [0, 0];
    let Ok(Some(record)) = (if has_no_question { scan_records_for_opt(buf, len, query) } else { Ok(None) })
    else {
        return reject(rcode::FORMERR);
    };
    let edns = query.edns.insert(Edns::default());
    match edns.parse_record(record) {
        Ok(()) if edns.version != 0 => reject(rcode::BADVERS),
        Ok(()) if edns.requested.has_cookie() => reject(rcode::NOERROR),
        _ => reject(rcode::FORMERR),
    }
}

/// Reads the OPCODE from the header. Panics if `message` is shorter than three bytes.
fn read_opcode(message: &[u8]) -> u8 {
    message[2] >> 3 & 15
}

/// Except for UPDATE, the result is NOTIMP, with the question and an OPT record if they can be parsed (RFC
/// 8906 §3.1.4, RFC 6891 §6.1.1). `prefix` is the start of `buf`. Stores what it can parse in `name` and
/// `query`.
#[cold]
fn reject_other_opcode(
    buf: &[u8],
    prefix: &[u8; BUFFER_LEN_MIN],
    len: usize,
    name: &mut QueryName,
    query: &mut Query,
) -> QueryRejection {
    let has_one_question = u16::from_be_bytes([prefix[4], prefix[5]]) == 1;
    let end = if has_one_question {
        name.parse_from_query(prefix).map(|end| end + 4).filter(|end| *end <= len)
    } else {
        None
    };
    let question_end = end.unwrap_or(HEADER_LEN);
    query.question_end = question_end;
    // NOTIFY and UPDATE have the same layout as queries, but other opcodes may not. If parsing fails, ignore
    // OPT and TSIG.
    let mut edns = Edns::default();
    let records = scan_records_for_opt(buf, len, query);
    match records {
        Ok(opt) => query.edns = opt.filter(|opt| edns.parse_record(opt).is_ok()).map(|_| edns),
        Err(_) => query.tsig_offset = 0,
    }
    if read_opcode(buf) == update::OPCODE {
        return QueryRejection::Update { question_end, is_well_formed: end.is_some() && records.is_ok() };
    }
    QueryRejection::Respond { rcode: rcode::NOTIMP, question_end, error: Some(&UNSUPPORTED_OPCODE_ERROR) }
}

pub(crate) static UNSUPPORTED_OPCODE_ERROR: ExtendedError =
    ExtendedError { code: edns::EDE_NOT_SUPPORTED, text: "unsupported opcode" };

/// Returns the end of the name at `offset`, and whether it is the root. Does not follow pointers.
fn skip_name(buf: &[u8], len: usize, mut offset: usize) -> Option<(usize, bool)> {
    let is_root = *buf[..len].get(offset)? == 0;
    loop {
        let label_len = usize::from(*buf[..len].get(offset)?);
        match label_len {
            0 => return Some((offset + 1, is_root)),
            1..=LABEL_LEN_MAX => offset += 1 + label_len,
            0xc0.. => return (offset + 2 <= len).then_some((offset + 2, false)),
            _ => return None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn build_packet(name: &str, qtype: u16, trailer: &[u8], additional: u8) -> (Vec<u8>, usize) {
        let mut buf = vec![0x12, 0x34, 1, 0, 0, 1, 0, 0, 0, 0, 0, additional];
        crate::dns::wire::name::encode_name(name.as_bytes(), None, &mut buf).unwrap();
        buf.extend(qtype.to_be_bytes());
        buf.extend([0, 1]);
        buf.extend(trailer);
        let len = buf.len();
        buf.resize(4096, 0xee);
        (buf, len)
    }

    #[test]
    fn parses_plain_query_and_lowercases_its_name() {
        let (buf, len) = build_packet("WwW.Example.COM.", 28, &[], 0);
        let mut name = QueryName::default();
        let query = parse_query(&buf, len, &mut name).unwrap();
        assert_eq!((query.qtype, query.qclass, query.question_end), (28, 1, len));
        assert!(query.edns.is_none());
        assert_eq!(name.to_vec(), b"\x03www\x07example\x03com\0");
        assert_eq!(name.label_count(), 3);
        assert_eq!(name.hash(), QueryName::from_wire(b"\x03www\x07example\x03com\0").hash());
    }

    #[test]
    fn non_queries_are_dropped_and_malformed_queries_get_formerr() {
        let mut name = QueryName::default();
        let (mut buf, len) = build_packet("www.example.com.", 1, &[], 0);
        buf[2] |= 0x80;
        assert_eq!(parse_query(&buf, len, &mut name).unwrap_err(), QueryRejection::Drop);
        buf[2] &= 0x7f;
        assert_eq!(parse_query(&buf, 11, &mut name).unwrap_err(), QueryRejection::Drop);
        let formerr =
            |reject: QueryRejection| matches!(reject, QueryRejection::Respond { rcode: rcode::FORMERR, .. });
        for cut in HEADER_LEN..len {
            assert!(formerr(parse_query(&buf, cut, &mut name).unwrap_err()), "truncated at {cut}");
        }
        assert!(formerr(parse_query(&buf, len + 1, &mut name).unwrap_err()), "one trailing byte");
        for questions in [0, 2] {
            buf[5] = questions;
            assert!(formerr(parse_query(&buf, len, &mut name).unwrap_err()));
        }
        buf[5] = 1;
        buf[2] = 0x20;
        let notimp = |reject| matches!(reject, QueryRejection::Respond { rcode: rcode::NOTIMP, question_end, .. } if question_end == len);
        assert!(notimp(parse_query(&buf, len, &mut name).unwrap_err()));
        buf[2] = update::OPCODE << 3;
        assert_eq!(
            parse_query(&buf, len, &mut name).unwrap_err(),
            QueryRejection::Update { question_end: len, is_well_formed: true }
        );
        buf[2] = 0;
        buf[12] = 0xc0;
        assert!(formerr(parse_query(&buf, len, &mut name).unwrap_err()), "a compressed question");
    }

    #[test]
    fn opt_record_is_found_anywhere_in_the_additional_section() {
        let opt = b"\0\0\x29\x04\xd0\0\0\x80\0\0\0";
        let other = b"\0\0\x10\0\x01\0\0\0\0\0\x02\x01a";
        let both = [&other[..], opt].concat();
        for (trailer, additional) in [(&opt[..], 1), (&both, 2)] {
            let (buf, len) = build_packet("a.example.", 1, trailer, additional);
            let edns = parse_query(&buf, len, &mut QueryName::default()).unwrap().edns.unwrap();
            assert_eq!((edns.payload_size, edns.dnssec_ok), (1232, true));
        }
        let (buf, len) = build_packet("a.example.", 1, &[&opt[..], opt].concat(), 2);
        assert!(parse_query(&buf, len, &mut QueryName::default()).is_err(), "two OPT records");
        let (mut buf, len) = build_packet("a.example.", 1, opt, 1);
        buf[11] = 0;
        buf[9] = 1;
        assert!(
            parse_query(&buf, len, &mut QueryName::default()).is_err(),
            "an OPT in the authority section"
        );
    }

    mod properties {
        use super::*;
        use proptest::prelude::*;

        proptest! {
            #[test]
            fn arbitrary_bytes_do_not_panic(mut bytes in prop::collection::vec(any::<u8>(), 0..600)) {
                let len = bytes.len();
                bytes.resize(4096, 0);
                let _ = parse_query(&bytes, len, &mut QueryName::default());
                bytes[..12.min(len)].copy_from_slice(&[1, 2, 1, 0, 0, 1, 0, 0, 0, 0, 0, 1][..12.min(len)]);
                let _ = parse_query(&bytes, len, &mut QueryName::default());
            }
        }
    }
}
