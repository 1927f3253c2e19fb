//! Serves zone transfers: the whole zone (AXFR, RFC 5936) or its changes (IXFR, RFC 1995).
//!
//! The transport pulls a [`ZoneTransfer`] message by message, as fast as the client reads. A transfer holds
//! the zone version that was current when it started, so a reload does not affect it.

use std::sync::Arc;

use super::body::ResponseBody;
use super::context::{QueryContext, QueryOptions};
use super::exchange::Transport;
use super::{dynamic, ede};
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

/// A message is sent once its records reach this many bytes. Compression pointers reach no farther
/// (RFC 5936 §3.4), and the thread's other connections wait for at most one message.
const TARGET_MESSAGE_LEN: usize = POINTER_OFFSET_MAX;
/// Maximum message size in bytes.
const MESSAGE_MAX: usize = 65_535;

/// The response to a meta query. Only a zone transfer can need several messages.
pub(super) enum MetaResponse {
    Single(ResponseBody),
    Stream(Box<ZoneTransfer>),
}

/// Answers an AXFR or IXFR query of `len` bytes.
pub(super) fn answer_transfer(ctx: &QueryContext<'_>, buf: &mut [u8], len: usize) -> MetaResponse {
    let QueryContext {
        snapshot,
        query,
        name,
        peer,
        transport,
        size_limit,
        options: QueryOptions { tsig, .. },
        ..
    } = *ctx;
    let plan = &*snapshot.plan;
    let Some(zone) = plan.find_zone_by_apex(name) else {
        return MetaResponse::Single(
            ResponseBody::from_rcode(query, rcode::NOTAUTH).with_error(&ede::NOT_A_ZONE),
        );
    };

    let writer = dynamic::writer_for_key(plan, zone, tsig);
    let is_allowed = writer.is_some()
        || plan.served_zones[zone as usize]
            .secondaries
            .grants
            .iter()
            .any(|grant| grant.allows_client(transport.acl_address(peer), tsig));
    if !is_allowed {
        return MetaResponse::Single(
            ResponseBody::from_rcode(query, rcode::REFUSED).with_error(&ede::TRANSFER_DENIED),
        );
    }
    if transport == Transport::LegacyTls && plan.served_zones[zone as usize].secondaries.strict_tls {
        return MetaResponse::Single(
            ResponseBody::from_rcode(query, rcode::REFUSED).with_error(&ede::STRICT_TLS_REQUIRED),
        );
    }

    if snapshot.dynamic.is_catching_up && plan.dynamic_config(zone).is_some() {
        return MetaResponse::Single(
            ResponseBody::from_rcode(query, rcode::SERVFAIL).with_error(&ede::CATCHING_UP),
        );
    }
    if writer.is_none() && snapshot.zone_version(zone).is_none() {
        let is_pending =
            plan.dynamic_config(zone).is_some() && plan.served_zones[zone as usize].dnssec.is_none();
        return MetaResponse::Single(
            ResponseBody::from_rcode(query, rcode::SERVFAIL).with_error(if is_pending {
                &ede::ZONE_NOT_READY
            } else {
                &ede::NO_KEYS
            }),
        );
    }
    if writer.is_none()
        && snapshot.is_warming_up
        && plan.served_zones[zone as usize].secondaries.follows_health
    {
        return MetaResponse::Single(
            ResponseBody::from_rcode(query, rcode::SERVFAIL).with_error(&ede::HEALTH_UNKNOWN),
        );
    }

    // UDP is the only transport without transfers that has a form of IXFR (RFC 1995 §2).
    let is_transport_supported =
        transport.supports_transfers() || query.qtype == rtype::IXFR && transport.is_udp();
    if !is_transport_supported {
        return MetaResponse::Single(
            ResponseBody::from_rcode(query, rcode::REFUSED).with_error(&ede::NEEDS_STREAM),
        );
    }

    let apex_version = writer.as_ref().and_then(|_| dynamic::apex_only_version(snapshot, zone)).map(Arc::new);
    let Some(version) = apex_version.as_ref().or(snapshot.zone_version(zone)) else {
        return MetaResponse::Single(ResponseBody::from_rcode(query, rcode::SERVFAIL));
    };
    let parts = if writer.is_some() && !transport.supports_transfers() {
        vec![soa_part(version)]
    } else if let Some(writer) = &writer {
        // A writer gets all its records for IXFR too, because no diffs are stored for them.
        let mut parts = axfr_parts(version);
        let writes = dynamic::collect_writer_rrsets(snapshot, zone, writer);
        parts.splice(
            2..2,
            writes.chunks(RRSETS_PER_PART).map(|writes| TransferPart::Dynamic(writes.to_vec())),
        );
        parts
    } else if query.qtype == rtype::AXFR {
        axfr_parts(version)
    } else {
        let Some(client_serial) = parse_client_serial(&buf[..len], query) else {
            return MetaResponse::Single(ResponseBody::from_rcode(query, rcode::FORMERR));
        };
        ixfr_parts(version, client_serial)
    };
    let mut records = TransferCursor::new(parts);

    // RFC 1995 §2, §4: over UDP, send the whole transfer if it fits in one message; otherwise send only the
    // SOA, which makes the client use TCP. A client with the latest serial gets only the SOA over either
    // transport.
    if !transport.supports_transfers() || records.parts.len() == 1 {
        let space = query.question_end..size_limit.records_end;
        let full_result = records.write_single_message(buf, space.clone());
        let soa_only = || TransferCursor::new(vec![soa_part(version)]).write_single_message(buf, space);
        let Some((end, record_count)) = full_result.or_else(soa_only) else {
            let header = ResponseHeader::new(rcode::NOERROR).with_authoritative().with_truncated();
            return MetaResponse::Single(ResponseBody::new_unsteered(query.question_end, header));
        };
        let header = ResponseHeader::new(rcode::NOERROR).with_authoritative().with_counts(record_count, 0, 0);
        return MetaResponse::Single(ResponseBody::new_unsteered(end, header));
    }

    let mut header = [0; HEADER_LEN];
    header.copy_from_slice(&buf[..HEADER_LEN]);
    MetaResponse::Stream(Box::new(ZoneTransfer {
        records,
        qtype: query.qtype,
        version: Arc::clone(version),
        header,
        question: buf[HEADER_LEN..query.question_end].into(),
        opt: query.edns.as_ref().map(|edns| (plan.settings.payload_max, edns.dnssec_ok)),
        signer: None,
        has_started: false,
    }))
}

/// Returns the client's serial from the SOA in the authority section of an IXFR query (RFC 1995 §3).
fn parse_client_serial(message: &[u8], query: &Query) -> Option<u32> {
    if message[6..8] != [0, 0] || message[8..10] == [0, 0] {
        return None;
    }
    let mut offset = query.question_end;
    let owner = Name::from_message(message, &mut offset)?;
    let mut qname_offset = HEADER_LEN;
    let rr_header = message.get(offset..offset + 10)?;
    let rdata_len = usize::from(u16::from_be_bytes([rr_header[8], rr_header[9]]));
    let is_soa = rr_header[..2] == rtype::SOA.to_be_bytes()
        && Name::from_message(message, &mut qname_offset)? == owner;
    if is_soa { read_soa_serial(message.get(offset + 10..offset + 10 + rdata_len)?) } else { None }
}

fn soa_part(version: &ZoneVersion) -> TransferPart {
    TransferPart::Soa(transfer_data::encode_record(version.soa()).into())
}

/// Returns the parts of a full transfer: the whole zone between two copies of its SOA (RFC 5936 §2.2).
fn axfr_parts(version: &Arc<ZoneVersion>) -> Vec<TransferPart> {
    vec![soa_part(version), TransferPart::Content(Arc::clone(version.records())), soa_part(version)]
}

/// Returns the parts of an incremental transfer: the diffs since `client_serial` (RFC 1995 §4). Returns the
/// whole zone if those are no longer stored, and only the SOA if the client is up to date.
fn ixfr_parts(version: &Arc<ZoneVersion>, client_serial: u32) -> Vec<TransferPart> {
    if !is_newer_serial(version.serial(), client_serial) {
        return vec![soa_part(version)];
    }
    let Some(diffs) = version.diffs_since(client_serial) else { return axfr_parts(version) };
    let diffs = diffs.iter().map(|diff| TransferPart::Diff(Arc::clone(diff)));
    [soa_part(version)].into_iter().chain(diffs).chain([soa_part(version)]).collect()
}

/// Number of dynamic RRsets that are converted to records at a time.
const RRSETS_PER_PART: usize = 256;

/// A run of records within a transfer.
#[derive(Debug)]
enum TransferPart {
    Soa(Box<[u8]>),
    Content(Arc<WireRecordList>),
    Diff(Arc<ZoneDiff>),
    /// Converted to `WireRecordList` only when the transfer reaches it, so that a large zone does not stall
    /// the thread's other connections.
    Dynamic(Vec<Arc<RrsetWrite>>),
}

impl TransferPart {
    /// Returns `None` past the end, or for dynamic RRsets that are not yet converted.
    fn record_at(&self, index: usize) -> Option<WireRecord<'_>> {
        match self {
            TransferPart::Soa(bytes) => (index == 0).then(|| WireRecord::from_wire(bytes)),
            TransferPart::Content(content) => (index < content.len()).then(|| content.record_at(index)),
            TransferPart::Diff(diff) => diff.record_at(index),
            TransferPart::Dynamic(_) => None,
        }
    }
}

/// The records of a transfer, and the position reached so far.
#[derive(Debug)]
struct TransferCursor {
    parts: Vec<TransferPart>,
    /// The position of the next record: the index of its part, and its index within that part.
    position: (usize, usize),
    body: Vec<u8>,
    suffixes: NameCompressor,
}

impl TransferCursor {
    /// The first record must be a SOA.
    fn new(parts: Vec<TransferPart>) -> TransferCursor {
        TransferCursor {
            parts,
            position: (0, 0),
            body: Vec::new(),
            suffixes: NameCompressor::new_case_sensitive(),
        }
    }

    /// Returns the next record to send, without advancing.
    fn current_record(&self) -> Option<WireRecord<'_>> {
        self.parts.get(self.position.0)?.record_at(self.position.1)
    }

    fn is_finished(&self) -> bool {
        self.position.0 >= self.parts.len()
    }

    /// Refills `body` with the next records until it reaches `target_len` bytes, without exceeding
    /// `capacity`. `base_offset` is its offset in the message, for name compression. Returns the record
    /// count.
    fn fill_body(&mut self, base_offset: usize, capacity: usize, target_len: usize) -> u16 {
        let mut count = 0;
        self.body.clear();
        while self.body.len() < target_len && count < u16::MAX {
            let Some(row) = self.parts.get(self.position.0).and_then(|part| part.record_at(self.position.1))
            else {
                break;
            };
            // Check the uncompressed length; compression can only shorten the record.
            if self.body.len() + row.bytes.len() > capacity {
                break;
            }
            write_compressed_record(row, &mut self.body, &mut self.suffixes, base_offset);
            self.advance();
            count += 1;
        }
        count
    }

    /// Skips empty parts, so that `is_finished` is true right after the last record.
    fn advance(&mut self) {
        self.position.1 += 1;
        while !self.is_finished() && self.current_record().is_none() {
            self.position = (self.position.0 + 1, 0);
            if let Some(TransferPart::Dynamic(writes)) = self.parts.get(self.position.0) {
                self.parts[self.position.0] =
                    TransferPart::Content(Arc::new(dynamic::rrsets_to_content(writes)));
            }
        }
    }

    /// Writes all records into the `space` range of `buf`, after the question. Returns the end offset and the
    /// record count, or `None` if they do not fit.
    fn write_single_message(
        &mut self,
        buf: &mut [u8],
        space: std::ops::Range<usize>,
    ) -> Option<(usize, u16)> {
        self.suffixes.clear();
        let (name, _) = buf.get(HEADER_LEN..space.start)?.split_at_checked(space.start - HEADER_LEN - 4)?;
        self.suffixes.register_name(name, HEADER_LEN);
        let count = self.fill_body(space.start, space.len(), usize::MAX);
        let end = space.start + self.body.len();
        if !self.is_finished() {
            return None;
        }
        buf[space.start..end].copy_from_slice(&self.body);
        Some((end, count))
    }
}

/// Appends a record to `body` with name compression. `base_offset` is the offset of `body` in the message.
pub(super) fn write_compressed_record(
    row: WireRecord<'_>,
    body: &mut Vec<u8>,
    suffixes: &mut NameCompressor,
    base_offset: usize,
) {
    let mut write_name = |bytes: &[u8], body: &mut Vec<u8>| {
        suffixes.write_name(bytes, body, base_offset, POINTER_OFFSET_MAX);
    };
    write_name(row.owner(), body);
    body.extend(row.type_class_ttl());
    let len_offset = body.len();
    body.extend([0, 0]);
    let (fixed_len, name_count) = compressible_name_layout(row.rtype(), row.rdata());
    let (front, mut rest) = row.rdata().split_at(fixed_len);
    body.extend(front);
    for _ in 0..name_count {
        let Some(len) = crate::dns::wire::name::wire_len(rest) else { break };
        let (bytes, tail) = rest.split_at(len);
        write_name(bytes, body);
        rest = tail;
    }
    body.extend(rest);
    let len = (body.len() - len_offset - 2) as u16;
    body[len_offset..len_offset + 2].copy_from_slice(&len.to_be_bytes());
}

/// An outgoing zone transfer in progress.
#[derive(Debug)]
pub struct ZoneTransfer {
    records: TransferCursor,
    version: Arc<ZoneVersion>,
    qtype: u16,
    /// The header of the query.
    header: [u8; HEADER_LEN],
    question: Box<[u8]>,
    /// The payload size and DO bit for the OPT record of the first message.
    opt: Option<(u16, bool)>,
    signer: Option<TsigSigner>,
    has_started: bool,
}

impl ZoneTransfer {
    /// Call this if the request was signed.
    pub(super) fn set_signer(&mut self, signer: TsigSigner) {
        self.signer = Some(signer);
    }

    pub fn zone_version(&self) -> &ZoneVersion {
        &self.version
    }

    /// Returns the query type: AXFR or IXFR.
    pub fn qtype(&self) -> u16 {
        self.qtype
    }

    /// Returns whether [`ZoneTransfer::write_next_message`] has written the last message.
    pub fn is_finished(&self) -> bool {
        self.records.is_finished()
    }

    /// Writes the next message to `buf`, which must fit a maximum-size message. Returns its length, or `None`
    /// at the end of the transfer.
    pub fn write_next_message(&mut self, buf: &mut [u8], unix_secs: u64) -> Option<usize> {
        if self.records.is_finished() {
            return None;
        }

        buf[..HEADER_LEN].copy_from_slice(&self.header);
        self.records.suffixes.clear();
        let mut offset = HEADER_LEN;
        let mut header = ResponseHeader::new(rcode::NOERROR).with_authoritative();
        // RFC 5936 §2.2.1, §2.2.5: only the first message has the question and an OPT.
        let opt = if self.has_started { None } else { self.opt };
        if self.has_started {
            header = header.without_question();
        } else {
            offset += self.question.len();
            buf[HEADER_LEN..offset].copy_from_slice(&self.question);
            self.records.suffixes.register_name(&self.question[..self.question.len() - 4], HEADER_LEN);
        }
        self.has_started = true;

        let reserved_len = opt.map_or(0, |_| edns::EMPTY_OPT_LEN)
            + self.signer.as_ref().map_or(0, TsigSigner::max_record_len);
        let capacity = buf.len().min(MESSAGE_MAX).saturating_sub(offset + reserved_len);
        let count = self.records.fill_body(offset, capacity, TARGET_MESSAGE_LEN);
        if count == 0 {
            // End the transfer at a record that fits in no message. The loader rejects such records, so this
            // should not happen.
            self.records.position = (self.records.parts.len(), 0);
            return None;
        }

        let mut end = offset + self.records.body.len();
        buf[offset..end].copy_from_slice(&self.records.body);
        header = header.with_counts(count, 0, 0);
        if let Some((payload, dnssec_ok)) = opt {
            end += edns::write_opt(&mut buf[end..], payload, rcode::NOERROR, dnssec_ok, None);
            header.add_additional();
        }
        header.write_to(buf);
        if let Some(signer) = &mut self.signer {
            end = signer.sign(buf, end, unix_secs);
        }
        Some(end)
    }
}
