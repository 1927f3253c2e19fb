//! Zone transfers: the whole zone (AXFR, RFC 5936), or its changes (IXFR, RFC 1995).
//!
//! The transport pulls a [`Transfer`] message by message, as fast as the client reads. It holds the edition that was in force
//! when it began, so that a reload does not affect it.

use std::sync::Arc;

use super::asking::{Asking, Beside};
use super::body::Body;
use super::worker::{Reply, Transport};
use super::{dynamic, trouble};
use crate::dns::dynamic::rrset_write::RrsetWrite;
use crate::dns::wire::compression::{NameCompressor, POINTER_OFFSET_MAX, compressible_name_layout};
use crate::dns::wire::edns;
use crate::dns::wire::name::Name;
use crate::dns::wire::query::{HEADER_LEN, Query, rcode};
use crate::dns::wire::response::ResponseHeader;
use crate::dns::wire::tsig::TsigSigner;
use crate::dns::zone::record::rtype;
use crate::dns::zone::transfer_data::{self, WireRecord, WireRecordList};
use crate::dns::zone::version::{ZoneDiff, ZoneVersion, is_newer_serial, read_soa_serial};

/// A message is sent once its records have this many octets. Pointers reach no farther (RFC 5936 §3.4), and other connections
/// of the thread wait no longer than for one message.
const ENOUGH: usize = POINTER_OFFSET_MAX;
/// The longest message.
const MESSAGE_MAX: usize = 65_535;

/// Answers AXFR and IXFR; `Err` is the transfer.
pub(super) fn answer(asking: &Asking<'_>, buf: &mut [u8], len: usize) -> Result<Body, Reply> {
    let Asking { snapshot, query, name, peer, transport, room, beside: Beside { tsig, .. }, .. } = *asking;
    let plan = &*snapshot.plan;
    let Some(zone) = plan.apex(name) else {
        return Ok(Body::bare(query, rcode::NOTAUTH).because(&trouble::NOT_A_ZONE));
    };
    let writer = dynamic::writer(plan, zone, tsig);
    let granted = writer.is_some()
        || plan.served[zone as usize].secondaries.grants.iter().any(|grant| grant.fits(peer, tsig));
    if !granted {
        return Ok(Body::bare(query, rcode::REFUSED).because(&trouble::TRANSFER_DENIED));
    }
    if transport == Transport::OldTls && plan.served[zone as usize].secondaries.strict_tls {
        return Ok(Body::bare(query, rcode::REFUSED).because(&trouble::OLD_TLS));
    }
    if snapshot.dynamic.is_catching_up && plan.dynamic(zone).is_some() {
        return Ok(Body::bare(query, rcode::SERVFAIL).because(&trouble::CATCHING_UP));
    }
    if writer.is_none() && snapshot.edition(zone).is_none() {
        let is_due = plan.dynamic(zone).is_some() && plan.served[zone as usize].dnssec.is_none();
        return Ok(Body::bare(query, rcode::SERVFAIL).because(if is_due {
            &trouble::NO_EDITION
        } else {
            &trouble::NO_KEYS
        }));
    }
    if writer.is_none() && snapshot.warming && plan.served[zone as usize].secondaries.of_health {
        return Ok(Body::bare(query, rcode::SERVFAIL).because(&trouble::NOT_YET));
    }
    // Of all transports without transfers, UDP alone has a form of IXFR (RFC 1995 §2).
    let has_form = transport.carries_transfers() || query.qtype == rtype::IXFR && transport == Transport::Udp;
    if !has_form {
        return Ok(Body::bare(query, rcode::REFUSED).because(&trouble::NEEDS_STREAM));
    }
    let own = writer.as_ref().and_then(|_| dynamic::apex_edition(snapshot, zone)).map(Arc::new);
    let Some(edition) = own.as_ref().or(snapshot.edition(zone)) else {
        return Ok(Body::bare(query, rcode::SERVFAIL));
    };
    let parts = if writer.is_some() && !transport.carries_transfers() {
        vec![soa_of(edition)]
    } else if let Some(writer) = &writer {
        // A writer gets all of its records for IXFR, too: no steps are kept of them.
        let (mut parts, writes) = (whole(edition), dynamic::own_writes(snapshot, zone, writer));
        parts.splice(2..2, writes.chunks(WRITES_A_PART).map(|writes| Part::Written(writes.to_vec())));
        parts
    } else if query.qtype == rtype::AXFR {
        whole(edition)
    } else {
        let Some(theirs) = their_serial(&buf[..len], query) else {
            return Ok(Body::bare(query, rcode::FORMERR));
        };
        since(edition, theirs)
    };
    let mut rows = Rows::new(parts);
    // RFC 1995 §2, §4: over UDP, the whole transfer if it fits into one message, else only the SOA, which tells the client to
    // use TCP. A client with the newest serial gets only the SOA over either transport.
    if !transport.carries_transfers() || rows.parts.len() == 1 {
        let whole = query.question_end..room.records;
        let count = rows.put_all(buf, whole.clone());
        let alone = || Rows::new(vec![soa_of(edition)]).put_all(buf, whole);
        let Some((end, count)) = count.or_else(alone) else {
            let header = ResponseHeader::new(rcode::NOERROR).with_authoritative().with_truncated();
            return Ok(Body::unsteered(query.question_end, header));
        };
        let header = ResponseHeader::new(rcode::NOERROR).with_authoritative().with_counts(count, 0, 0);
        return Ok(Body::unsteered(end, header));
    }
    let mut header = [0; HEADER_LEN];
    header.copy_from_slice(&buf[..HEADER_LEN]);
    Err(Reply::Stream(Box::new(Transfer {
        rows,
        qtype: query.qtype,
        edition: Arc::clone(edition),
        header,
        question: buf[HEADER_LEN..query.question_end].into(),
        opt: query.edns.as_ref().map(|edns| (plan.settings.payload_max, edns.dnssec_ok)),
        signer: None,
        begun: false,
    })))
}

/// The serial that the client has: that of the SOA in the authority section (RFC 1995 §3).
fn their_serial(message: &[u8], query: &Query) -> Option<u32> {
    if message[6..8] != [0, 0] || message[8..10] == [0, 0] {
        return None;
    }
    let mut at = query.question_end;
    let owner = Name::from_message(message, &mut at)?;
    let mut of_question = HEADER_LEN;
    let fixed = message.get(at..at + 10)?;
    let rdata_len = usize::from(u16::from_be_bytes([fixed[8], fixed[9]]));
    let is_soa =
        fixed[..2] == rtype::SOA.to_be_bytes() && Name::from_message(message, &mut of_question)? == owner;
    read_soa_serial(message.get(at + 10..at + 10 + rdata_len)?).filter(|_| is_soa)
}

fn soa_of(edition: &ZoneVersion) -> Part {
    Part::Soa(transfer_data::encode_record(edition.soa()).into())
}

/// The whole zone, between two copies of its SOA (RFC 5936 §2.2).
fn whole(edition: &Arc<ZoneVersion>) -> Vec<Part> {
    vec![soa_of(edition), Part::Content(Arc::clone(edition.records())), soa_of(edition)]
}

/// The changes since a serial, step by step (RFC 1995 §4); the whole zone where they are not kept; the SOA alone where
/// the serial is the newest.
fn since(edition: &Arc<ZoneVersion>, theirs: u32) -> Vec<Part> {
    if !is_newer_serial(edition.serial(), theirs) {
        return vec![soa_of(edition)];
    }
    let Some(steps) = edition.diffs_since(theirs) else { return whole(edition) };
    let steps = steps.iter().map(|step| Part::Step(Arc::clone(step)));
    [soa_of(edition)].into_iter().chain(steps).chain([soa_of(edition)]).collect()
}

/// How many written RRsets are made into records at a time.
const WRITES_A_PART: usize = 256;

/// Some records of a transfer.
#[derive(Debug)]
enum Part {
    Soa(Box<[u8]>),
    Content(Arc<WireRecordList>),
    Step(Arc<ZoneDiff>),
    /// Becomes content when the transfer gets there, so that a large zone holds up no other connection of the thread.
    Written(Vec<Arc<RrsetWrite>>),
}

impl Part {
    fn row(&self, at: usize) -> Option<WireRecord<'_>> {
        match self {
            Part::Soa(octets) => (at == 0).then(|| WireRecord::from_wire(octets)),
            Part::Content(content) => (at < content.len()).then(|| content.record_at(at)),
            Part::Step(step) => step.record_at(at),
            Part::Written(_) => None,
        }
    }
}

/// The records of a transfer, and how far it has got.
#[derive(Debug)]
struct Rows {
    parts: Vec<Part>,
    /// The next record: its part, and its row there.
    next: (usize, usize),
    body: Vec<u8>,
    suffixes: NameCompressor,
}

impl Rows {
    /// `parts` begins with a SOA.
    fn new(parts: Vec<Part>) -> Rows {
        Rows { parts, next: (0, 0), body: Vec::new(), suffixes: NameCompressor::new_case_sensitive() }
    }

    fn row(&self) -> Option<WireRecord<'_>> {
        self.parts.get(self.next.0)?.row(self.next.1)
    }

    fn is_over(&self) -> bool {
        self.next.0 >= self.parts.len()
    }

    /// Writes the next records to `body`, which begins at offset `before` and may take `room` octets, until it has `enough`.
    /// Returns how many there are.
    fn fill(&mut self, before: usize, room: usize, enough: usize) -> u16 {
        let mut count = 0;
        self.body.clear();
        while self.body.len() < enough && count < u16::MAX {
            let Some(row) = self.parts.get(self.next.0).and_then(|part| part.row(self.next.1)) else { break };
            // Checks the uncompressed length; the record may get shorter.
            if self.body.len() + row.bytes.len() > room {
                break;
            }
            write(row, &mut self.body, &mut self.suffixes, before);
            self.advance();
            count += 1;
        }
        count
    }

    /// Moves on to the next record, over empty parts, so that `is_over` holds right after the last one.
    fn advance(&mut self) {
        self.next.1 += 1;
        while !self.is_over() && self.row().is_none() {
            self.next = (self.next.0 + 1, 0);
            if let Some(Part::Written(writes)) = self.parts.get(self.next.0) {
                self.parts[self.next.0] = Part::Content(Arc::new(dynamic::content(writes)));
            }
        }
    }

    /// Writes all records behind the question in `buf` if they fit; returns where they end and how many there are.
    fn put_all(&mut self, buf: &mut [u8], room: std::ops::Range<usize>) -> Option<(usize, u16)> {
        self.suffixes.clear();
        let (name, _) = buf.get(HEADER_LEN..room.start)?.split_at_checked(room.start - HEADER_LEN - 4)?;
        self.suffixes.register_name(name, HEADER_LEN);
        let count = self.fill(room.start, room.len(), usize::MAX);
        let end = room.start + self.body.len();
        if !self.is_over() {
            return None;
        }
        buf[room.start..end].copy_from_slice(&self.body);
        Some((end, count))
    }
}

/// Writes a record with compressed names.
pub(super) fn write(row: WireRecord<'_>, body: &mut Vec<u8>, suffixes: &mut NameCompressor, before: usize) {
    let mut name = |octets: &[u8], body: &mut Vec<u8>| {
        suffixes.write_name(octets, body, before, POINTER_OFFSET_MAX);
    };
    name(row.owner(), body);
    body.extend(row.type_class_ttl());
    let len_at = body.len();
    body.extend([0, 0]);
    let (fixed, names) = compressible_name_layout(row.rtype(), row.rdata());
    let (front, mut rest) = row.rdata().split_at(fixed);
    body.extend(front);
    for _ in 0..names {
        let Some(len) = crate::dns::wire::name::wire_len(rest) else { break };
        let (octets, behind) = rest.split_at(len);
        name(octets, body);
        rest = behind;
    }
    body.extend(rest);
    let len = (body.len() - len_at - 2) as u16;
    body[len_at..len_at + 2].copy_from_slice(&len.to_be_bytes());
}

/// A transfer under way.
#[derive(Debug)]
pub struct Transfer {
    rows: Rows,
    edition: Arc<ZoneVersion>,
    qtype: u16,
    /// The header of the query.
    header: [u8; HEADER_LEN],
    question: Box<[u8]>,
    /// Payload size and DO for the OPT record of the first message.
    opt: Option<(u16, bool)>,
    signer: Option<TsigSigner>,
    begun: bool,
}

impl Transfer {
    /// Adds a TSIG to each message.
    pub(super) fn sign_with(&mut self, signer: TsigSigner) {
        self.signer = Some(signer);
    }

    /// The edition that the client gets.
    pub fn edition(&self) -> &ZoneVersion {
        &self.edition
    }

    /// AXFR or IXFR.
    pub fn qtype(&self) -> u16 {
        self.qtype
    }

    /// Whether [`Transfer::next`] has written the last message.
    pub fn is_over(&self) -> bool {
        self.rows.is_over()
    }

    /// Writes the next message to `buf`, which must have room for the longest one; returns its length. `None` at the end.
    pub fn next(&mut self, buf: &mut [u8], unix_s: u64) -> Option<usize> {
        if self.rows.is_over() {
            return None;
        }
        buf[..HEADER_LEN].copy_from_slice(&self.header);
        self.rows.suffixes.clear();
        let mut at = HEADER_LEN;
        let mut header = ResponseHeader::new(rcode::NOERROR).with_authoritative();
        // RFC 5936 §2.2.1, §2.2.5: only the first message has the question and an OPT.
        let opt = if self.begun { None } else { self.opt };
        if self.begun {
            header = header.without_question();
        } else {
            at += self.question.len();
            buf[HEADER_LEN..at].copy_from_slice(&self.question);
            self.rows.suffixes.register_name(&self.question[..self.question.len() - 4], HEADER_LEN);
        }
        self.begun = true;
        let kept = opt.map_or(0, |_| edns::EMPTY_OPT_LEN)
            + self.signer.as_ref().map_or(0, TsigSigner::max_record_len);
        let room = buf.len().min(MESSAGE_MAX).saturating_sub(at + kept);
        let count = self.rows.fill(at, room, ENOUGH);
        if count == 0 {
            // Ends the transfer at a record that fits no message. Loading refuses such records, so that this should not happen.
            self.rows.next = (self.rows.parts.len(), 0);
            return None;
        }
        let mut end = at + self.rows.body.len();
        buf[at..end].copy_from_slice(&self.rows.body);
        header = header.with_counts(count, 0, 0);
        if let Some((payload, dnssec_ok)) = opt {
            end += edns::write_opt(&mut buf[end..], payload, rcode::NOERROR, dnssec_ok, None);
            header.add_additional();
        }
        header.write_to(buf);
        if let Some(signer) = &mut self.signer {
            end = signer.sign(buf, end, unix_s);
        }
        Some(end)
    }
}
