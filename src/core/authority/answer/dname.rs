//! Answers names below a DNAME (RFC 6672) with the DNAME, the synthesized CNAME, and the target's records.
//!
//! The target's records come from a template that was compiled for a query for the target name. They are
//! copied, and every compression pointer is adjusted: pointers into the question now point to the CNAME's
//! target, and the others move with the records.

use super::body::{AnswerCursor, RecordHeader, ResponseBody};
use super::computed::answer_computed;
use super::context::{QueryContext, has_trusted_subnet};
use super::steered::answer_steered;
use super::templates::{patch_serial, truncate_template};
use crate::dns::wire::compression::{POINTER_OFFSET_MAX, compressible_name_layout};
use crate::dns::wire::name::{NAME_LEN_MAX, decompress_name_into};
use crate::dns::wire::qname::QueryName;
use crate::dns::wire::query::{HEADER_LEN, rcode};
use crate::dns::wire::response::ResponseHeader;
use crate::dns::zone::cname_chain::CNAME_CHAIN_MAX;
use crate::dns::zone::lookup::{AliasEnd, DnameId, DnameRecord, LookupResult};
use crate::dns::zone::precompiled::TemplateId;
use crate::dns::zone::record::rtype;
use crate::dns::zone::tree::SteeredKind;

/// Writes the DNAME, its synthesized CNAME (RFC 6672) and the target's records. Follows further DNAMEs and
/// CNAMEs, up to the chain limit.
#[cold]
pub(super) fn substitute_dname(
    ctx: &QueryContext<'_>,
    scratch: &mut QueryName,
    rotations: &mut [u32; 3],
    buf: &mut [u8],
    cursor: AnswerCursor,
    dname: DnameId,
) -> ResponseBody {
    let QueryContext { snapshot, query, peer, .. } = *ctx;
    let zones = &snapshot.plan.zones;
    let has_subnet = has_trusted_subnet(&snapshot.plan, query, peer);
    let mut section = AnswerSection { end: cursor.offset, count: cursor.answer_count };
    let mut visited = [None; CNAME_CHAIN_MAX];
    let mut dname = dname;
    let Some(mut name) = MessageName::parse(buf, usize::from(u16::from_be_bytes(cursor.owner) & 0x3fff))
    else {
        return section.into_body(rcode::NOERROR);
    };
    for hop in 0..CNAME_CHAIN_MAX {
        let is_repeated = visited[..hop].contains(&Some(dname));
        visited[hop] = Some(dname);
        name = match section.apply_dname(ctx, buf, &name, zones.dname(dname), is_repeated) {
            DnameSubstitution::Target(target) => target,
            DnameSubstitution::TooLong => return section.into_body(rcode::YXDOMAIN),
            DnameSubstitution::NoSpace => return truncated_response(ctx),
        };
        // A synthesized CNAME answers CNAME and ANY queries like any other CNAME.
        let is_cname_query = matches!(query.qtype, rtype::CNAME | rtype::ANY);
        if is_cname_query
            || section.has_record(buf, query.question_end, rtype::CNAME, &name)
            || name.offset > POINTER_OFFSET_MAX
        {
            break;
        }
        let query_name = QueryName::from_wire(name.as_bytes());
        match zones.lookup(&query_name, scratch, query.qtype) {
            LookupResult::Dname(next_dname) => dname = next_dname,
            LookupResult::OutOfZone => break,
            // The resolver must query a dynamic name itself, as it does for any CNAME that leads there.
            found if snapshot.plan.dynamic_zone_for_lookup(found).is_some() => break,
            LookupResult::Template(template) => return section.append_template(ctx, buf, &name, template).0,
            LookupResult::Steered(_) | LookupResult::Binding(_) if has_subnet => break, // RFC 7871 §7.2.1
            LookupResult::Steered(route) => {
                return section.append_steered(
                    ctx,
                    rotations,
                    buf,
                    SteeredKind::Addresses(route),
                    name.offset,
                );
            }
            LookupResult::Binding(binding) => {
                return section.append_steered(
                    ctx,
                    rotations,
                    buf,
                    SteeredKind::Binding(binding),
                    name.offset,
                );
            }
            LookupResult::Alias(alias) => {
                let alias = zones.alias(alias);
                let (body, delta) = section.append_template(ctx, buf, &name, alias.chain);
                if body.header.is_truncated() {
                    return body;
                }
                let old_target =
                    usize::from(u16::from_be_bytes(alias.target_pointer.shift_by(delta)) & 0x3fff);
                let target = relocate_pointer(old_target, &name, section.end);
                section = AnswerSection { end: body.end, count: body.header.answer_count() };
                let Some(target) = target else { break };
                match alias.end {
                    AliasEnd::Steered(_) if has_subnet => break,
                    AliasEnd::Steered(kind) => {
                        return section.append_steered(ctx, rotations, buf, kind, target);
                    }
                    AliasEnd::Dname(next_dname) => {
                        let Some(target_name) = MessageName::parse(buf, target) else { break };
                        name = target_name;
                        dname = next_dname;
                        if section.has_record(buf, query.question_end, rtype::CNAME, &name) {
                            break;
                        }
                    }
                }
            }
        }
    }
    section.into_body(rcode::NOERROR)
}

/// A decompressed name and its position in the message: the query name, or a name in a later record.
#[derive(Clone, Copy)]
struct MessageName {
    /// The name's offset in the message.
    offset: usize,
    bytes: [u8; NAME_LEN_MAX],
    len: usize,
    /// Whether the name is uncompressed in the message.
    is_uncompressed: bool,
    /// The offset at which the name ends in the message.
    end: usize,
}

impl MessageName {
    fn parse(buf: &[u8], offset: usize) -> Option<MessageName> {
        let mut bytes = [0; NAME_LEN_MAX];
        let mut end = offset;
        let len = decompress_name_into(buf, &mut end, &mut bytes)?;

        // A pointer has two bytes, but no name does.
        let is_uncompressed = end - offset == len;
        Some(MessageName { offset, bytes, len, is_uncompressed, end })
    }

    fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

/// The end offset and record count of the answer section written so far.
#[derive(Clone, Copy)]
struct AnswerSection {
    end: usize,
    count: u16,
}

/// The result of applying a DNAME to a name.
#[expect(
    clippy::large_enum_variant,
    reason = "the value is matched immediately, and boxing would allocate for each answer"
)]
enum DnameSubstitution {
    Target(MessageName),
    /// The new name would be too long (RFC 6672 §2.2).
    TooLong,
    NoSpace,
}

impl AnswerSection {
    /// Appends `dname`, unless `is_repeated`, and the CNAME that it synthesizes for `source`, a name that is
    /// already in `buf`.
    fn apply_dname(
        &mut self,
        ctx: &QueryContext<'_>,
        buf: &mut [u8],
        source: &MessageName,
        dname: &DnameRecord,
        is_repeated: bool,
    ) -> DnameSubstitution {
        let prefix_len = source.len - dname.owner.len();
        let owner = (0xc000 | source.offset as u16).to_be_bytes();
        if !is_repeated {
            let pointer = (0xc000 | (source.offset + prefix_len) as u16).to_be_bytes();
            let can_compress = source.is_uncompressed && source.offset + prefix_len <= POINTER_OFFSET_MAX;
            let owner = if can_compress { &pointer[..] } else { &dname.owner };
            if self
                .write_record(ctx, buf, [owner, &dname.target, &[]], rtype::DNAME, dname.ttl_secs)
                .is_none()
            {
                return DnameSubstitution::NoSpace;
            }
        }
        if prefix_len + dname.target.len() > NAME_LEN_MAX {
            return DnameSubstitution::TooLong;
        }
        let parts = [&owner, &source.bytes[..prefix_len], &*dname.target];
        match self.write_record(ctx, buf, parts, rtype::CNAME, dname.ttl_secs) {
            Some(offset) => {
                MessageName::parse(buf, offset).map_or(DnameSubstitution::NoSpace, DnameSubstitution::Target)
            }
            None => DnameSubstitution::NoSpace,
        }
    }

    /// `start` is the offset of the answer section in `buf`. Ignores case.
    fn has_record(self, buf: &[u8], start: usize, rtype: u16, name: &MessageName) -> bool {
        scan_records(buf, start, self.count).any(|(_, owner, record_type)| {
            record_type == rtype && owner.as_bytes().eq_ignore_ascii_case(name.as_bytes())
        })
    }

    /// `owner` may be compressed, and `first` and `second` are concatenated as the RDATA. Returns the offset
    /// of the RDATA, or `None` if the record does not fit.
    fn write_record(
        &mut self,
        ctx: &QueryContext<'_>,
        buf: &mut [u8],
        [owner, first, second]: [&[u8]; 3],
        rtype: u16,
        ttl_secs: u32,
    ) -> Option<usize> {
        let rdata_len = (first.len() + second.len()) as u16;
        let rr_header = RecordHeader { owner: [0; 2], rtype, ttl_secs, rdata_len }.to_bytes();
        let parts = [owner, &rr_header[2..], first, second];
        if self.end + parts.iter().map(|part| part.len()).sum::<usize>() > ctx.size_limit.records_end {
            return None;
        }
        for part in parts {
            buf[self.end..self.end + part.len()].copy_from_slice(part);
            self.end += part.len();
        }
        self.count += 1;
        Some(self.end - usize::from(rdata_len))
    }

    /// Finishes an authoritative response with the records written so far.
    fn into_body(self, rcode: u16) -> ResponseBody {
        ResponseBody::new_unsteered(
            self.end,
            ResponseHeader::new(rcode).with_authoritative().with_counts(self.count, 0, 0),
        )
    }

    /// Finishes the response with a service's records, owned by the name at `owner_offset`.
    fn append_steered(
        self,
        ctx: &QueryContext<'_>,
        rotations: &mut [u32; 3],
        buf: &mut [u8],
        kind: SteeredKind,
        owner_offset: usize,
    ) -> ResponseBody {
        let QueryContext { snapshot, query, peer, now, size_limit, .. } = *ctx;
        let owner_pointer = (0xc000 | owner_offset as u16).to_be_bytes();
        let cursor = AnswerCursor { offset: self.end, answer_count: self.count, owner: owner_pointer };
        match kind {
            SteeredKind::Addresses(route) => {
                let route = snapshot.plan.route(route);
                answer_steered(
                    snapshot,
                    query,
                    buf,
                    size_limit.records_end,
                    route,
                    peer,
                    rotations,
                    now,
                    cursor,
                )
            }
            SteeredKind::Binding(binding) => answer_computed(ctx, buf, binding, cursor, rotations),
        }
    }

    /// Finishes the response with the precompiled records `id`, relocated to `name`, which must be
    /// uncompressed in `buf`. Also returns how many bytes longer `name` is than the name that they were
    /// compiled for.
    fn append_template(
        self,
        ctx: &QueryContext<'_>,
        buf: &mut [u8],
        name: &MessageName,
        id: TemplateId,
    ) -> (ResponseBody, u16) {
        let QueryContext { snapshot, size_limit, .. } = *ctx;
        let zones = &snapshot.plan.zones;
        let template = zones.template(id);
        let delta = (name.len as u16).wrapping_sub(u16::from(template.name_len));

        let mut len = usize::from(template.body_len);
        let mut header = template.header();
        if self.end + len > size_limit.records_end {
            (len, header) = truncate_template(template, size_limit.records_end.saturating_sub(self.end));
            if len == 0 && header.is_truncated() {
                return (truncated_response(ctx), delta);
            }
        }

        let offset = self.end;
        let end = self.end + len;
        buf[offset..end].copy_from_slice(&zones.templates().body(template)[..len]);
        if delta != 0 {
            for &fixup in zones.templates().fixups(template) {
                let Some(pointer) = buf[offset..end][usize::from(fixup).min(len)..].first_chunk_mut() else {
                    break;
                };
                *pointer = u16::from_be_bytes(*pointer).wrapping_add(delta).to_be_bytes();
            }
        }
        if relocate_pointers(&mut buf[offset..end], offset, name).is_none() {
            return (self.into_body(rcode::NOERROR), delta); // out of range for compression pointers: the client must query the target
        }
        if template.serial_offset != 0 {
            patch_serial(snapshot, &mut buf[offset..end], template);
        }

        // A query for the DNAME itself: the response already has that record.
        let last = scan_records(buf, offset, header.answer_count()).last();
        if let Some((start, owner, rtype::DNAME)) = last
            && self.has_record(buf, ctx.query.question_end, rtype::DNAME, &owner)
        {
            let section = AnswerSection { end: start, count: self.count + header.answer_count() - 1 };
            return (section.into_body(rcode::NOERROR), delta);
        }

        let answers = self.count + header.answer_count();
        let header = header.with_counts(answers, header.authority_count(), header.additional_count());
        (ResponseBody::new_unsteered(end, header.with_authoritative()), delta)
    }
}

/// Iterates over `count` records from `start`, yielding the offset, owner and type of each.
fn scan_records(buf: &[u8], start: usize, count: u16) -> impl Iterator<Item = (usize, MessageName, u16)> {
    let mut offset = start;
    (0..count).map_while(move |_| {
        let start = offset;
        let owner = MessageName::parse(buf, offset)?;
        let &[high, low, .., len_high, len_low] = buf[owner.end..].first_chunk::<10>()?;
        offset = owner.end + 10 + usize::from(u16::from_be_bytes([len_high, len_low]));
        Some((start, owner, u16::from_be_bytes([high, low])))
    })
}

/// Returns a response with TC, so that the client retries over TCP.
fn truncated_response(ctx: &QueryContext<'_>) -> ResponseBody {
    let header = ResponseHeader::new(rcode::NOERROR).with_authoritative().with_truncated();
    ResponseBody::new_unsteered(ctx.query.question_end, header)
}

/// Returns the new target of a pointer in records copied to `offset`, or `None` if it is out of range.
/// `old_target` is its target in a message whose question was `name`.
fn relocate_pointer(old_target: usize, name: &MessageName, offset: usize) -> Option<usize> {
    let question_end = HEADER_LEN + name.len + 4;
    let new_target = if old_target < question_end {
        name.offset + old_target - HEADER_LEN
    } else {
        offset + old_target - question_end
    };
    (new_target <= POINTER_OFFSET_MAX).then_some(new_target)
}

/// Rewrites the pointers in `records`, which were encoded as if `name` were the question and copied to
/// `offset`. Returns `None` if a record is truncated or a new target does not fit into 14 bits.
fn relocate_pointers(records: &mut [u8], offset: usize, name: &MessageName) -> Option<()> {
    let mut pos = 0;
    while pos < records.len() {
        pos = relocate_name_pointer(records, pos, offset, name)?;
        let &[type_high, type_low, .., len_high, len_low] = records.get(pos..)?.first_chunk::<10>()?;
        let rdata_len = usize::from(u16::from_be_bytes([len_high, len_low]));
        pos += 10;
        let rdata = records.get(pos..pos + rdata_len)?;
        let (fixed_len, name_count) =
            compressible_name_layout(u16::from_be_bytes([type_high, type_low]), rdata);
        let mut rdata_pos = pos + fixed_len;
        for _ in 0..name_count {
            rdata_pos = relocate_name_pointer(records, rdata_pos, offset, name)?;
        }
        pos += rdata_len;
    }
    Some(())
}

/// Relocates the pointer, if any, that ends the name at `pos`. Returns the position after that name, or
/// `None` if it is truncated or the new target is out of range.
fn relocate_name_pointer(
    records: &mut [u8],
    mut pos: usize,
    offset: usize,
    name: &MessageName,
) -> Option<usize> {
    loop {
        match *records.get(pos)? {
            0 => return Some(pos + 1),
            0xc0.. => {
                let pointer: &mut [u8; 2] = records.get_mut(pos..)?.first_chunk_mut()?;
                let old_target = usize::from(u16::from_be_bytes(*pointer) & 0x3fff);
                *pointer = (0xc000 | relocate_pointer(old_target, name, offset)? as u16).to_be_bytes();
                return Some(pos + 2);
            }
            label => pos += 1 + usize::from(label),
        }
    }
}
