//! Copies precompiled responses (templates) into a message.

use super::body::ResponseBody;
use crate::authority::plan::Plan;
use crate::authority::snapshot::Snapshot;
use crate::dns::wire::qname::QueryName;
use crate::dns::wire::query::Query;
use crate::dns::wire::response::ResponseHeader;
use crate::dns::zone::precompiled::{ResponseTemplate, TemplateId};

/// Copies a precompiled response after the question, and truncates it if it would end beyond offset `limit`.
#[inline(always)]
pub(super) fn copy_precompiled(
    snapshot: &Snapshot,
    name: &QueryName,
    query: &Query,
    buf: &mut [u8],
    limit: usize,
    id: TemplateId,
) -> ResponseBody {
    let plan = &*snapshot.plan;
    let template = plan.zones.template(id);
    let mut len = usize::from(template.body_len);
    let mut header = template.header();
    let offset = query.question_end;
    if offset + len > limit {
        (len, header) = truncate_template(template, limit.saturating_sub(offset));
    }

    let delta = (name.wire_len() as u16).wrapping_sub(u16::from(template.name_len));
    let end = copy_template(plan, buf, offset, template, len, delta);
    if template.serial_offset != 0 {
        patch_serial(snapshot, &mut buf[offset..end], template);
    }
    ResponseBody { zone: template.zone, ..ResponseBody::new_unsteered(end, header) }
}

/// Overwrites the SOA serial in `body`, a copy of the precompiled response `template`, with the zone's
/// current serial.
#[cold]
pub(super) fn patch_serial(snapshot: &Snapshot, body: &mut [u8], template: &ResponseTemplate) {
    // The SOA may be missing because it did not fit.
    if let Some(serial_bytes) =
        body.get_mut(usize::from(template.serial_offset)..).and_then(<[u8]>::first_chunk_mut)
    {
        *serial_bytes = snapshot.serial(template.zone).to_be_bytes();
    }
}

/// Truncates a precompiled response (`template`) that exceeds `available` bytes: drops the additional
/// section, or all records if that is not enough. Returns how many bytes to keep, and the matching header,
/// with TC set if required records were dropped.
#[cold]
pub(super) fn truncate_template(template: &ResponseTemplate, available: usize) -> (usize, ResponseHeader) {
    let header = template.header();
    let authority_end = usize::from(template.authority_end);
    if authority_end <= available {
        // RFC 9471 §3: only missing glue that a referral requires sets TC; other additional records are
        // optional.
        let header = header.with_counts(header.answer_count(), header.authority_count(), 0);
        (authority_end, if template.has_required_glue { header.with_truncated() } else { header })
    } else {
        (0, header.with_counts(0, 0, 0).with_truncated())
    }
}

/// Copies the first `len` bytes of a precompiled response (`template`) to `offset` in `buf`. Shifts its
/// compression pointers by `delta`, the number of bytes by which the query name is longer than the name that
/// it was compiled for. Returns the end offset.
#[inline(always)]
pub(super) fn copy_template(
    plan: &Plan,
    buf: &mut [u8],
    offset: usize,
    template: &ResponseTemplate,
    len: usize,
    delta: u16,
) -> usize {
    let templates = plan.zones.templates();
    let body = &mut buf[offset..offset + len];
    body.copy_from_slice(&templates.body(template)[..len]);
    if delta != 0 {
        for &fixup in templates.fixups(template) {
            let Some(pointer) = body[usize::from(fixup).min(len)..].first_chunk_mut() else { break };
            *pointer = u16::from_be_bytes(*pointer).wrapping_add(delta).to_be_bytes();
        }
    }
    offset + len
}
