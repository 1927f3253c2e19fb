//! Response templates: the sections after the question, precompiled to wire format at load time and
//! compressed against the question.
//!
//! A template is built for one query name but may answer a longer one: below a wildcard or delegation, or a
//! nonexistent name. The two names share a suffix at the end of the question, and the records follow the
//! question. So every pointer target shifts by the same delta, the difference in name length, and
//! [`TemplateStore::fixups`] lists the pointers to adjust. Only the pointer to the full query name (`C0 0C`)
//! stays fixed.

use std::num::TryFromIntError;

use crate::dns::wire::compression::{NameCompressor, compressible_name_layout};
use crate::dns::wire::query::HEADER_LEN;
use crate::dns::wire::response::ResponseHeader;

/// The offset of the query name, which `C0 0C` points to.
const QNAME_OFFSET: usize = HEADER_LEN;
/// Length in bytes of the question's type and class.
const QUESTION_FIXED_LEN: usize = 4;
/// The highest offset of a pointer in a template: 14 bits (RFC 1035 §4.1.4), minus the largest delta.
const POINTER_MAX: usize = 0x3fff - 255;
/// The space left in a TCP message after the header, the question and an OPT record with all options.
pub const BODY_LEN_MAX: usize = 65_535 - 1024;

/// An index into the [`TemplateStore`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TemplateId(pub u32);

/// The number of bytes stored inline in a template: enough for an address record of either family.
const INLINE_LEN: usize = 32;

/// The precompiled part of a response after the question. It fits in one cache line, since each line costs a
/// cache miss for a name that was not queried recently.
#[derive(Clone, Copy, Debug)]
#[repr(align(64))]
pub struct ResponseTemplate {
    counts: u64,
    body_offset: u32,
    fixups_start: u32,
    /// The index of the zone that the answer belongs to. For a CNAME chain, this is the zone of its target.
    pub zone: u32,
    flags: u16,
    fixup_count: u16,
    /// The offset of a SOA serial that is replaced with the current zone version's at query time, or 0 if
    /// there is none.
    pub serial_offset: u16,
    /// Length of the answer and authority sections.
    pub authority_end: u16,
    /// Length of all three sections.
    pub body_len: u16,
    /// Length of the query name that the template was built for.
    pub name_len: u8,
    /// Whether the additional section has glue that a referral requires (RFC 9471 §3).
    pub has_required_glue: bool,
    /// The template's bytes, if they fit. Otherwise they are in the [`TemplateStore`].
    inline_body: [u8; INLINE_LEN],
}

const _: () = assert!(size_of::<ResponseTemplate>() == 64);

impl ResponseTemplate {
    /// Returns the header: RCODE (0 or 3), AA and the section counts.
    #[inline]
    pub fn header(&self) -> ResponseHeader {
        ResponseHeader::from_parts(self.flags, self.counts)
    }
}

/// All templates and their wire data.
#[derive(Debug, Default)]
pub struct TemplateStore {
    templates: Vec<ResponseTemplate>,
    bodies: Vec<u8>,
    fixups: Vec<u16>,
}

impl TemplateStore {
    /// Creates a store with room for `count` templates.
    pub(crate) fn with_capacity(count: usize) -> TemplateStore {
        TemplateStore { templates: Vec::with_capacity(count), ..TemplateStore::default() }
    }

    #[inline]
    pub(crate) fn get(&self, id: TemplateId) -> &ResponseTemplate {
        &self.templates[id.0 as usize]
    }

    /// The compression pointers are valid for the query name that the template was built for.
    #[inline]
    pub fn body<'t>(&'t self, template: &'t ResponseTemplate) -> &'t [u8] {
        let end = usize::from(template.body_len);
        match template.inline_body.get(..end) {
            Some(bytes) => bytes,
            None => &self.bodies[template.body_offset as usize..][..end],
        }
    }

    /// Returns the ascending offsets of the pointers in the body that a longer query name shifts.
    #[inline]
    pub fn fixups(&self, template: &ResponseTemplate) -> &[u16] {
        &self.fixups[template.fixups_start as usize..][..usize::from(template.fixup_count)]
    }

    /// Returns the bytes of memory used by the precompiled responses.
    pub(crate) fn memory_bytes(&self) -> usize {
        size_of_val(&*self.templates) + self.bodies.capacity() + self.fixups.capacity() * 2
    }

    pub(crate) fn shrink_to_fit(&mut self) {
        // Shrinking `templates` would copy them, because they are overaligned.
        self.bodies.shrink_to_fit();
        self.fixups.shrink_to_fit();
    }
}

/// The query names that a template answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TemplateScope {
    /// Only the name that it was built for.
    Exact,
    /// Names that match a wildcard, whose `*` replaces one or more labels.
    Wildcard,
    /// The name that it was built for, and all names below it.
    Subtree,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MessageSection {
    Answer,
    Authority,
    Additional,
}

/// The working memory of a [`TemplateBuilder`], which is reused for all templates.
#[derive(Default)]
pub(crate) struct TemplateBuffers {
    body: Vec<u8>,
    fixups: Vec<u16>,
    compressor: NameCompressor,
}

/// Builds one template. All names are in lowercase wire format.
pub(crate) struct TemplateBuilder<'t> {
    store: &'t mut TemplateStore,
    name: &'t [u8],
    scope: TemplateScope,
    body: &'t mut Vec<u8>,
    fixups: &'t mut Vec<u16>,
    compressor: &'t mut NameCompressor,
    /// Whether `compressor` has been reset to the query name. Most templates never need it.
    is_compressor_ready: bool,
    section: MessageSection,
    authority_end: usize,
    counts: [u16; 3],
    /// The zone that the answer belongs to.
    zone: u32,
    /// The offset of a serial that is replaced at query time, or 0 if there is none.
    serial_offset: u16,
}

/// The answer does not fit in a DNS message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AnswerTooLargeError;

impl From<TryFromIntError> for AnswerTooLargeError {
    fn from(_: TryFromIntError) -> AnswerTooLargeError {
        AnswerTooLargeError
    }
}

impl<'t> TemplateBuilder<'t> {
    pub(crate) fn new(
        store: &'t mut TemplateStore,
        buffers: &'t mut TemplateBuffers,
        zone: u32,
        name: &'t [u8],
        scope: TemplateScope,
    ) -> TemplateBuilder<'t> {
        let TemplateBuffers { body, fixups, compressor } = buffers;
        body.clear();
        fixups.clear();
        TemplateBuilder {
            store,
            name,
            scope,
            body,
            fixups,
            compressor,
            is_compressor_ready: false,
            section: MessageSection::Answer,
            authority_end: 0,
            counts: [0; 3],
            zone,
            serial_offset: 0,
        }
    }

    /// Directs subsequent records to the authority section.
    pub(crate) fn start_authority(&mut self) {
        self.section = MessageSection::Authority;
    }

    /// Directs subsequent records to the additional section.
    pub(crate) fn start_additional(&mut self) {
        self.authority_end = self.body.len();
        self.section = MessageSection::Additional;
    }

    /// Adds a record. An `owner` that equals the query name becomes the pointer `C0 0C`.
    pub(crate) fn add_record(&mut self, owner: &[u8], rtype: u16, ttl_secs: u32, rdata: &[u8]) {
        self.write_owner(owner);
        self.body.extend(rtype.to_be_bytes());
        self.body.extend([0, 1]);
        self.body.extend(ttl_secs.to_be_bytes());
        let len_offset = self.body.len();
        self.body.extend([0, 0]);
        self.write_rdata(rtype, rdata);
        let len = self.body.len() - len_offset - 2;
        self.body[len_offset..len_offset + 2].copy_from_slice(&(len as u16).to_be_bytes());
        self.counts[self.section as usize] += 1;
    }

    /// Used when a CNAME chain ends in another zone.
    pub(crate) fn set_zone(&mut self, zone: u32) {
        self.zone = zone;
    }

    /// Marks the serial of the SOA just added, so that the current zone version's serial replaces it at query
    /// time.
    pub(crate) fn mark_serial_for_patching(&mut self) {
        // Four 32-bit numbers follow the serial.
        self.serial_offset = self.body.len().saturating_sub(20) as u16;
    }

    /// Returns the compression pointer to a name in an earlier record, for use as the owner of records added
    /// at query time.
    pub(crate) fn pointer_to(&mut self, name: &[u8]) -> OwnerPointer {
        if self.is_query_name(name) {
            return OwnerPointer { bytes: [0xc0, QNAME_OFFSET as u8], needs_shift: false };
        }
        self.prepare_compressor();
        let offset = self.compressor.find_offset(name);
        let offset = offset
            .expect("the owner name was already written at an offset that a compression pointer can reach");
        OwnerPointer {
            bytes: (0xc000 | offset).to_be_bytes(),
            needs_shift: self.scope != TemplateScope::Exact,
        }
    }

    /// Returns whether `owner` can be written as a compression pointer: it is the query name, or already
    /// appears in the response being precompiled.
    pub(crate) fn can_point_to(&mut self, owner: &[u8]) -> bool {
        self.prepare_compressor();
        self.is_query_name(owner) || self.compressor.find_offset(owner).is_some()
    }

    /// Adds the finished response to the [`TemplateStore`] and returns its ID, or fails if it is too large.
    /// `authoritative` sets AA, and `has_required_glue` means that the additional section must not be
    /// omitted.
    pub(crate) fn finish(
        mut self,
        rcode: u8,
        authoritative: bool,
        has_required_glue: bool,
    ) -> Result<TemplateId, AnswerTooLargeError> {
        if self.section != MessageSection::Additional {
            self.start_additional();
        }
        if self.body.len() > BODY_LEN_MAX {
            return Err(AnswerTooLargeError);
        }

        let [answers, authorities, additionals] = self.counts;
        let header = ResponseHeader::new(rcode.into()).with_counts(answers, authorities, additionals);
        let header = if authoritative { header.with_authoritative() } else { header };
        let id = TemplateId(u32::try_from(self.store.templates.len())?);
        let (flags, counts) = header.to_parts();

        let mut inline_body = [0; INLINE_LEN];
        let inline_slice = inline_body.get_mut(..self.body.len());
        let is_inline = inline_slice.map(|bytes| bytes.copy_from_slice(self.body)).is_some();
        self.store.templates.push(ResponseTemplate {
            counts,
            flags,
            inline_body,
            body_offset: u32::try_from(self.store.bodies.len())?,
            fixups_start: u32::try_from(self.store.fixups.len())?,
            fixup_count: self.fixups.len() as u16,
            serial_offset: self.serial_offset,
            zone: self.zone,
            authority_end: self.authority_end as u16,
            body_len: self.body.len() as u16,
            name_len: self.name.len() as u8,
            has_required_glue,
        });

        if !is_inline {
            self.store.bodies.extend_from_slice(self.body);
        }
        self.store.fixups.extend_from_slice(self.fixups);
        Ok(id)
    }

    /// Returns whether `name` can be written as a pointer to the question: it is the name that this response
    /// is built for, and the response does not also serve the subtree below it.
    fn is_query_name(&self, name: &[u8]) -> bool {
        self.scope != TemplateScope::Subtree && name == self.name
    }

    fn prepare_compressor(&mut self) {
        if !std::mem::replace(&mut self.is_compressor_ready, true) {
            // The query name does not contain the wildcard's `*`, so no pointer may refer to it.
            let skip = if self.scope == TemplateScope::Wildcard { 1 + usize::from(self.name[0]) } else { 0 };
            self.compressor.clear();
            self.compressor.register_name(&self.name[skip..], QNAME_OFFSET + skip);
        }
    }

    /// Writes a record's owner: a pointer to the question if it is the query name, or else a compressed name.
    fn write_owner(&mut self, owner: &[u8]) {
        if self.is_query_name(owner) {
            self.body.extend([0xc0, QNAME_OFFSET as u8]);
        } else {
            self.write_compressed_name(owner);
        }
    }

    /// Writes RDATA, with names compressed where RFC 3597 allows it.
    fn write_rdata(&mut self, rtype: u16, rdata: &[u8]) {
        let (prefix_len, name_count) = compressible_name_layout(rtype, rdata);
        let (prefix, mut rest) = rdata.split_at(prefix_len);
        self.body.extend(prefix);
        for _ in 0..name_count {
            let Some(len) = crate::dns::wire::name::wire_len(rest) else { break };
            let (name, tail) = rest.split_at(len);
            self.write_compressed_name(name);
            rest = tail;
        }
        self.body.extend(rest);
    }

    /// Writes a compressed name. If the response also serves longer query names, records where its
    /// compression pointer is, so that it can be adjusted at query time.
    fn write_compressed_name(&mut self, name: &[u8]) {
        let body_offset = QNAME_OFFSET + self.name.len() + QUESTION_FIXED_LEN;
        self.prepare_compressor();
        let pointer = self.compressor.write_name(name, self.body, body_offset, POINTER_MAX);
        if let Some(offset) = pointer
            && self.scope != TemplateScope::Exact
        {
            self.fixups.push(offset as u16);
        }
    }
}

/// A compression pointer used as the owner of records that are added at query time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnerPointer {
    /// The pointer for the query name that the template was built for.
    pub bytes: [u8; 2],
    /// Whether a longer query name shifts the pointer.
    pub needs_shift: bool,
}

impl OwnerPointer {
    /// `C0 0C`: the query name.
    pub(crate) const QUESTION: OwnerPointer =
        OwnerPointer { bytes: [0xc0, QNAME_OFFSET as u8], needs_shift: false };

    /// Returns the pointer for a query name that is `delta` bytes longer than the one that the template was
    /// built for.
    #[inline]
    pub(crate) fn shift_by(self, delta: u16) -> [u8; 2] {
        if self.needs_shift { (u16::from_be_bytes(self.bytes) + delta).to_be_bytes() } else { self.bytes }
    }
}
