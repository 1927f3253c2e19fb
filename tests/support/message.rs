//! Parses DNS responses into record sets, so that responses from two servers can be compared. Independent of
//! both the code under test and hickory-proto.

use std::collections::{BTreeSet, HashSet};
use std::fmt;

use steerdns_core::dns::wire::name::{Name, wire_len};

/// The maximum number of compression pointers in one name. More would mean a loop.
const POINTERS_MAX: usize = 128;

/// A resource record whose names are decompressed and lowercased.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ParsedRecord {
    /// The owner name in wire format.
    pub owner: Vec<u8>,
    /// The record type.
    pub rtype: u16,
    /// The record class.
    pub class: u16,
    /// The RDATA.
    pub rdata: Vec<u8>,
    /// The TTL.
    pub ttl_secs: u32,
}

/// The fields of an OPT record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParsedOpt {
    /// The EDNS version.
    pub version: u8,
    /// The DO bit.
    pub dnssec_ok: bool,
}

/// A parsed DNS response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParsedMessage {
    /// The RCODE, including the extended bits.
    pub rcode: u16,
    /// The header flags that are set, in lowercase: `aa`, `tc`, `rd`, `ra`, `ad`, `cd`.
    pub flags: BTreeSet<&'static str>,
    /// The echoed question: lowercased name, type and class.
    pub question: Option<(Vec<u8>, u16, u16)>,
    /// The answer section.
    pub answer: BTreeSet<ParsedRecord>,
    /// The authority section.
    pub authority: BTreeSet<ParsedRecord>,
    /// The additional section, without the OPT record.
    pub additional: BTreeSet<ParsedRecord>,
    /// The OPT record.
    pub opt: Option<ParsedOpt>,
    /// Records that occur more than once in their section, with identical RDATA.
    pub duplicates: Vec<ParsedRecord>,
    /// The length of the message, in bytes.
    pub len: usize,
    /// The length of the additional section, in bytes.
    pub additional_len: usize,
}

impl ParsedMessage {
    /// Parses a response. The error describes how it is malformed.
    pub fn parse(bytes: &[u8]) -> Result<ParsedMessage, String> {
        let header = bytes.get(..12).ok_or("truncated header")?;
        let flag = |byte_index: usize, bit: u8, label| (header[byte_index] & bit != 0).then_some(label);
        let flags = [
            flag(2, 0x04, "aa"),
            flag(2, 0x02, "tc"),
            flag(2, 0x01, "rd"),
            flag(3, 0x80, "ra"),
            flag(3, 0x20, "ad"),
            flag(3, 0x10, "cd"),
        ];
        let mut message = ParsedMessage {
            rcode: u16::from(header[3] & 0x0f),
            flags: flags.into_iter().flatten().collect(),
            question: None,
            answer: BTreeSet::new(),
            authority: BTreeSet::new(),
            additional: BTreeSet::new(),
            opt: None,
            duplicates: Vec::new(),
            len: bytes.len(),
            additional_len: 0,
        };
        if header[2] & 0x80 == 0 {
            return Err("expected a response, found a query".into());
        }
        let read_count = |offset: usize| u16::from_be_bytes([header[offset], header[offset + 1]]);
        let mut offset = 12;
        for _ in 0..read_count(4) {
            let name = read_name(bytes, &mut offset)?;
            let (qtype, qclass) = (read_u16(bytes, &mut offset)?, read_u16(bytes, &mut offset)?);
            message.question = Some((name.to_ascii_lowercase(), qtype, qclass));
        }
        for (section, records) in [(0, read_count(6)), (1, read_count(8)), (2, read_count(10))] {
            message.additional_len = bytes.len() - offset;
            let mut seen = HashSet::new();
            for _ in 0..records {
                let start = offset;
                let Some(rr) = message.read_record(bytes, &mut offset)? else { continue };
                let raw_rdata = ParsedMessage::read_original_rdata(bytes, start)?;
                if !seen.insert((rr.owner.clone(), rr.rtype, raw_rdata)) {
                    message.duplicates.push(rr.clone());
                }
                [&mut message.answer, &mut message.authority, &mut message.additional][section].insert(rr);
            }
        }
        if offset == bytes.len() {
            Ok(message)
        } else {
            Err(format!("{} trailing bytes", bytes.len() - offset))
        }
    }

    /// Reads the record at `offset` and advances past it. An OPT record is stored in `self`, and yields
    /// `None`.
    fn read_record(&mut self, bytes: &[u8], offset: &mut usize) -> Result<Option<ParsedRecord>, String> {
        let owner = read_name(bytes, offset)?;
        let (rtype, class) = (read_u16(bytes, offset)?, read_u16(bytes, offset)?);
        let ttl_secs = u32::from(read_u16(bytes, offset)?) << 16 | u32::from(read_u16(bytes, offset)?);
        let len = usize::from(read_u16(bytes, offset)?);
        let end = *offset + len;
        if end > bytes.len() {
            return Err("truncated RDATA".into());
        }
        if rtype == 41 {
            if self.opt.is_some() {
                return Err("two OPT records".into());
            }
            self.rcode |= (ttl_secs >> 24 << 4) as u16;
            self.opt = Some(ParsedOpt { version: (ttl_secs >> 16) as u8, dnssec_ok: ttl_secs & 0x8000 != 0 });
            *offset = end;
            return Ok(None);
        }
        let rdata = read_rdata(bytes, offset, end, rtype)?;
        let lowercased = lowercase_rdata_names(rtype, &rdata);
        Ok(Some(ParsedRecord {
            owner: owner.to_ascii_lowercase(),
            rtype,
            class,
            rdata: lowercased,
            ttl_secs,
        }))
    }

    /// Returns the decompressed RDATA of the record at `offset`, in its original case.
    fn read_original_rdata(bytes: &[u8], mut offset: usize) -> Result<Vec<u8>, String> {
        read_name(bytes, &mut offset)?;
        let rtype = read_u16(bytes, &mut offset)?;
        offset += 6;
        let end = usize::from(read_u16(bytes, &mut offset)?) + offset;
        read_rdata(bytes, &mut offset, end, rtype)
    }

    /// Returns whether a header flag such as `aa` is set.
    pub fn has_flag(&self, flag: &str) -> bool {
        self.flags.contains(flag)
    }
}

/// Reads RDATA from `offset` to `end`, decompressing its names, and advances `offset`.
fn read_rdata(bytes: &[u8], offset: &mut usize, end: usize, rtype: u16) -> Result<Vec<u8>, String> {
    let mut rdata = Vec::new();
    let (fixed_len, strings, names) = rdata_layout(rtype);
    let mut prefix_len = fixed_len;
    for _ in 0..strings {
        prefix_len += 1 + usize::from(*bytes.get(*offset + prefix_len).ok_or("truncated character string")?);
    }
    rdata.extend(bytes.get(*offset..*offset + prefix_len).ok_or("truncated RDATA")?);
    *offset += prefix_len;
    for _ in 0..names {
        rdata.extend(read_name(bytes, offset)?);
    }
    if *offset > end {
        return Err(format!("RDATA of type {rtype} exceeds its RDLENGTH"));
    }
    rdata.extend(&bytes[*offset..end]);
    *offset = end;
    Ok(rdata)
}

/// Returns a copy of decompressed RDATA with its domain names lowercased.
fn lowercase_rdata_names(rtype: u16, rdata: &[u8]) -> Vec<u8> {
    let mut lowercased = rdata.to_vec();
    let (mut offset, strings, names) = rdata_layout(rtype);
    for _ in 0..strings {
        offset += 1 + usize::from(lowercased[offset]);
    }
    for _ in 0..names {
        let len = wire_len(&lowercased[offset..]).unwrap_or(0);
        lowercased[offset..offset + len].make_ascii_lowercase();
        offset += len;
    }
    lowercased
}

/// Returns how the RDATA of a type starts: the number of fixed bytes, then of character strings, then of
/// domain names.
fn rdata_layout(rtype: u16) -> (usize, usize, usize) {
    match rtype {
        2 | 5 | 7 | 8 | 9 | 12 | 39 => (0, 0, 1), // NS CNAME MB MG MR PTR DNAME
        6 | 14 | 17 => (0, 0, 2),                 // SOA MINFO RP
        15 | 18 | 21 | 36 | 107 => (2, 0, 1),     // MX AFSDB RT KX LP
        26 => (2, 0, 2),                          // PX
        33 => (6, 0, 1),                          // SRV
        35 => (4, 3, 1),                          // NAPTR
        64 | 65 => (2, 0, 1),                     // SVCB HTTPS
        _ => (0, 0, 0),
    }
}

/// Reads a big-endian `u16` at `offset` and advances past it.
fn read_u16(bytes: &[u8], offset: &mut usize) -> Result<u16, String> {
    let pair = bytes.get(*offset..*offset + 2).ok_or("truncated field")?;
    *offset += 2;
    Ok(u16::from_be_bytes([pair[0], pair[1]]))
}

/// Reads and decompresses the name at `offset`, and advances past it.
fn read_name(bytes: &[u8], offset: &mut usize) -> Result<Vec<u8>, String> {
    let mut name = Vec::new();
    let (mut pos, mut end, mut pointers) = (*offset, None, 0);
    loop {
        let len = *bytes.get(pos).ok_or("truncated name")?;
        match len {
            0 => break,
            1..=63 => {
                let label = bytes.get(pos..pos + 1 + usize::from(len)).ok_or("truncated label")?;
                name.extend(label);
                pos += label.len();
            }
            0xc0.. => {
                let low = *bytes.get(pos + 1).ok_or("truncated compression pointer")?;
                let target = usize::from(len & 0x3f) << 8 | usize::from(low);
                pointers += 1;
                if target >= pos || pointers > POINTERS_MAX {
                    return Err(format!("invalid compression pointer at {pos} to {target}"));
                }
                end.get_or_insert(pos + 2);
                pos = target;
            }
            _ => return Err(format!("invalid label type {len:#x}")),
        }
    }
    name.push(0);
    if name.len() > 255 {
        return Err("name exceeds 255 bytes".into());
    }
    *offset = end.unwrap_or(pos + 1);
    Ok(name)
}

impl fmt::Debug for ParsedRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let format_name = |bytes: &[u8]| Name::from_wire(bytes).map_or("?".into(), |name| name.to_string());
        write!(f, "{} {} TYPE{} ", format_name(&self.owner), self.ttl_secs, self.rtype)?;
        let (fixed_len, strings, names) = rdata_layout(self.rtype);
        if names > 0 && strings == 0 {
            write!(f, "{:02x?} {}", &self.rdata[..fixed_len], format_name(&self.rdata[fixed_len..]))
        } else {
            write!(f, "{:02x?}", &self.rdata[..self.rdata.len().min(40)])
        }
    }
}

impl fmt::Display for ParsedMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let flags: Vec<_> = self.flags.iter().copied().collect();
        write!(f, "rcode {} {} ({} bytes, {:?})", self.rcode, flags.join(" "), self.len, self.opt)?;
        for (label, section) in [("ans", &self.answer), ("aut", &self.authority), ("add", &self.additional)] {
            for rr in section.iter().take(5) {
                write!(f, "\n      {label} {rr:?}")?;
            }
            if section.len() > 5 {
                write!(f, "\n      {label} … {} in total", section.len())?;
            }
        }
        Ok(())
    }
}

/// Parses the record that starts at `offset`. Returns it and the offset of its end.
pub fn parse_record_at(bytes: &[u8], offset: usize) -> (ParsedRecord, usize) {
    let mut message = ParsedMessage::parse(&[0, 0, 0x80, 0, 0, 0, 0, 0, 0, 0, 0, 0]).unwrap();
    let mut end = offset;
    (message.read_record(bytes, &mut end).unwrap().unwrap(), end)
}

/// Returns the code and data of each EDNS option in a message, in order.
pub fn parse_edns_options(bytes: &[u8]) -> Vec<(u16, Vec<u8>)> {
    let mut offset = 12;
    let u16_at = |offset: usize| usize::from(u16::from_be_bytes([bytes[offset], bytes[offset + 1]]));
    for _ in 0..u16_at(4) {
        read_name(bytes, &mut offset).unwrap();
        offset += 4;
    }
    for _ in 0..u16_at(6) + u16_at(8) + u16_at(10) {
        read_name(bytes, &mut offset).unwrap();
        let (rtype, end) = (u16_at(offset), offset + 10 + u16_at(offset + 8));
        offset += 10;
        let mut options = Vec::new();
        while rtype == 41 && offset < end {
            let len = u16_at(offset + 2);
            options.push((u16_at(offset) as u16, bytes[offset + 4..offset + 4 + len].to_vec()));
            offset += 4 + len;
        }
        if rtype == 41 {
            return options;
        }
        offset = end;
    }
    Vec::new()
}

/// Prepends the two-byte length prefix of DNS over TCP.
pub fn with_length_prefix(message: &[u8]) -> Vec<u8> {
    [&u16::try_from(message.len()).unwrap().to_be_bytes(), message].concat()
}

pub fn message_id(message: &[u8]) -> u16 {
    u16::from_be_bytes([message[0], message[1]])
}
