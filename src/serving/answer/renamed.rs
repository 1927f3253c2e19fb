//! Answers names below a DNAME (RFC 6672): the DNAME, the CNAME that it implies for the name, and the target's records.
//!
//! The target's records come from a template that was made for a question with the target's own name. They are copied, and
//! every compression pointer is adjusted: those into the question now lead to the CNAME's target, and the others move by as
//! much as the records.

use super::asking::Asking;
use super::body::{Body, Fixed, Head};
use super::bound;
use super::respond::{cut, has_subnet, put_serial};
use super::steered::steer;
use crate::dns::wire::compression::{POINTER_OFFSET_MAX, compressible_name_layout};
use crate::dns::wire::name::{LABEL_LEN_MAX, NAME_LEN_MAX};
use crate::dns::wire::qname::QueryName;
use crate::dns::wire::query::{HEADER_LEN, rcode};
use crate::dns::wire::response::ResponseHeader;
use crate::dns::zone::cname_chain::CNAME_CHAIN_MAX;
use crate::dns::zone::lookup::{AliasEnd, DnameId, DnameRecord, LookupResult};
use crate::dns::zone::precompiled::TemplateId;
use crate::dns::zone::record::rtype;
use crate::dns::zone::tree::SteeredKind;

/// Answers the name to which `head` leads, which is below a DNAME.
#[cold]
pub(super) fn renamed(
    asking: &Asking<'_>,
    scratch: &mut QueryName,
    turns: &mut [u32; 3],
    buf: &mut [u8],
    head: Head,
    dname: DnameId,
) -> Body {
    let Asking { snapshot, query, peer, .. } = *asking;
    let zones = &snapshot.plan.zones;
    let has_subnet = has_subnet(&snapshot.plan, query, peer);
    let mut laid = Laid { end: head.at, answers: head.answers };
    let (mut met, mut dname) = ([None; CNAME_CHAIN_MAX], dname);
    let Some(mut name) = Standing::at(buf, usize::from(u16::from_be_bytes(head.owner) & 0x3fff)) else {
        return laid.body(rcode::NOERROR);
    };
    for hop in 0..CNAME_CHAIN_MAX {
        let again = met[..hop].contains(&Some(dname));
        met[hop] = Some(dname);
        name = match laid.rename(asking, buf, &name, zones.dname(dname), again) {
            Renamed::To(target) => target,
            Renamed::TooLong => return laid.body(rcode::YXDOMAIN),
            Renamed::NoRoom => return truncated(asking),
        };
        // The CNAME that a DNAME implies answers CNAME and ANY queries, like any other CNAME.
        let had = matches!(query.qtype, rtype::CNAME | rtype::ANY);
        if had || laid.holds(buf, query.question_end, rtype::CNAME, &name) || name.at > POINTER_OFFSET_MAX {
            break;
        }
        let lowered = QueryName::from_wire(name.octets());
        match zones.lookup(&lowered, scratch, query.qtype) {
            LookupResult::Dname(further) => dname = further,
            LookupResult::OutOfZone => break,
            // The resolver asks for a written name itself, as for the target of any CNAME that leads there.
            found if snapshot.plan.dynamic_zone(found).is_some() => break,
            LookupResult::Template(template) => return laid.graft(asking, buf, &name, template).0,
            LookupResult::Steered(_) | LookupResult::Binding(_) if has_subnet => break, // RFC 7871 §7.2.1
            LookupResult::Steered(route) => {
                return laid.steer(asking, turns, buf, SteeredKind::Addresses(route), name.at);
            }
            LookupResult::Binding(binding) => {
                return laid.steer(asking, turns, buf, SteeredKind::Binding(binding), name.at);
            }
            LookupResult::Alias(alias) => {
                let alias = zones.alias(alias);
                let (body, delta) = laid.graft(asking, buf, &name, alias.chain);
                if body.header.is_truncated() {
                    return body;
                }
                let to = usize::from(u16::from_be_bytes(alias.target_pointer.shift_by(delta)) & 0x3fff);
                let target = moved(to, &name, laid.end);
                laid = Laid { end: body.end, answers: body.header.answer_count() };
                let Some(target) = target else { break };
                match alias.end {
                    AliasEnd::Steered(_) if has_subnet => break,
                    AliasEnd::Steered(way) => return laid.steer(asking, turns, buf, way, target),
                    AliasEnd::Dname(further) => {
                        let Some(standing) = Standing::at(buf, target) else { break };
                        (name, dname) = (standing, further);
                        if laid.holds(buf, query.question_end, rtype::CNAME, &name) {
                            break;
                        }
                    }
                }
            }
        }
    }
    laid.body(rcode::NOERROR)
}

/// A name in the message: the question's, or one in a later record.
#[derive(Clone, Copy)]
struct Standing {
    /// The name's offset in the message.
    at: usize,
    octets: [u8; NAME_LEN_MAX],
    len: usize,
    /// Whether the message has the name uncompressed.
    whole: bool,
    /// Where the name ends in the message.
    end: usize,
}

impl Standing {
    /// The name at an offset; `None` where there is none.
    fn at(buf: &[u8], at: usize) -> Option<Standing> {
        let (mut octets, mut len, mut here, mut pointed) = ([0; NAME_LEN_MAX], 0, at, None);
        loop {
            let label = usize::from(*buf.get(here)?);
            if label > LABEL_LEN_MAX {
                let pointer = u16::from_be_bytes(*buf.get(here..)?.first_chunk()?);
                let to = usize::from(pointer & 0x3fff);
                pointed.get_or_insert(here + 2);
                here = Some(to).filter(|to| *to < here)?;
                continue;
            }
            let end = len + 1 + label;
            octets.get_mut(len..end)?.copy_from_slice(buf.get(here..here + 1 + label)?);
            (len, here) = (end, here + 1 + label);
            if label == 0 {
                let (whole, end) = (pointed.is_none(), pointed.unwrap_or(here));
                return Some(Standing { at, octets, len, whole, end });
            }
        }
    }

    fn octets(&self) -> &[u8] {
        &self.octets[..self.len]
    }
}

/// Records of the answer section that were written behind the question.
#[derive(Clone, Copy)]
struct Laid {
    end: usize,
    answers: u16,
}

/// The result of applying a DNAME to a name.
#[expect(
    clippy::large_enum_variant,
    reason = "it is matched where it is made; a box would allocate for each answer"
)]
enum Renamed {
    To(Standing),
    /// The new name would be too long (RFC 6672 §2.2).
    TooLong,
    NoRoom,
}

impl Laid {
    /// Writes a DNAME, unless the answer has it already, and the CNAME that it implies for a name.
    fn rename(
        &mut self,
        asking: &Asking<'_>,
        buf: &mut [u8],
        from: &Standing,
        dname: &DnameRecord,
        again: bool,
    ) -> Renamed {
        let kept = from.len - dname.owner.len();
        let owner = (0xc000 | from.at as u16).to_be_bytes();
        if !again {
            let pointer = (0xc000 | (from.at + kept) as u16).to_be_bytes();
            let pointed = from.whole && from.at + kept <= POINTER_OFFSET_MAX;
            let owner = if pointed { &pointer[..] } else { &dname.owner };
            if self.put(asking, buf, [owner, &dname.target, &[]], rtype::DNAME, dname.ttl_secs).is_none() {
                return Renamed::NoRoom;
            }
        }
        if kept + dname.target.len() > NAME_LEN_MAX {
            return Renamed::TooLong;
        }
        let parts = [&owner, &from.octets[..kept], &*dname.target];
        match self.put(asking, buf, parts, rtype::CNAME, dname.ttl_secs) {
            Some(at) => Standing::at(buf, at).map_or(Renamed::NoRoom, Renamed::To),
            None => Renamed::NoRoom,
        }
    }

    /// Whether the answer has a record of this type and owner already.
    fn holds(self, buf: &[u8], start: usize, rtype: u16, name: &Standing) -> bool {
        records(buf, start, self.answers)
            .any(|(_, owner, of)| of == rtype && owner.octets().eq_ignore_ascii_case(name.octets()))
    }

    /// Writes a record: its owner, and RDATA in two parts. Returns where the RDATA begins.
    fn put(
        &mut self,
        asking: &Asking<'_>,
        buf: &mut [u8],
        [owner, first, second]: [&[u8]; 3],
        rtype: u16,
        ttl_s: u32,
    ) -> Option<usize> {
        let rdata_len = (first.len() + second.len()) as u16;
        let fixed = Fixed { owner: [0; 2], rtype, ttl_s, rdata_len }.octets();
        let parts = [owner, &fixed[2..], first, second];
        if self.end + parts.iter().map(|part| part.len()).sum::<usize>() > asking.room.records {
            return None;
        }
        for part in parts {
            buf[self.end..self.end + part.len()].copy_from_slice(part);
            self.end += part.len();
        }
        self.answers += 1;
        Some(self.end - usize::from(rdata_len))
    }

    /// The finished answer, with the records written so far.
    fn body(self, rcode: u16) -> Body {
        Body::unsteered(
            self.end,
            ResponseHeader::new(rcode).with_authoritative().with_counts(self.answers, 0, 0),
        )
    }

    /// Appends the addresses of a service, with the name at that offset as owner.
    fn steer(
        self,
        asking: &Asking<'_>,
        turns: &mut [u32; 3],
        buf: &mut [u8],
        way: SteeredKind,
        owner: usize,
    ) -> Body {
        let Asking { snapshot, query, peer, now, room, .. } = *asking;
        let owner = (0xc000 | owner as u16).to_be_bytes();
        let head = Head { at: self.end, answers: self.answers, owner };
        match way {
            SteeredKind::Addresses(route) => {
                let route = snapshot.plan.route(route);
                steer(snapshot, query, buf, room.records, route, peer, turns, now, head)
            }
            SteeredKind::Binding(binding) => bound::answer(asking, buf, binding, head, turns),
        }
    }

    /// Appends a template, adjusted to a name that stands uncompressed in the message. Also returns by how much that name is
    /// longer than the template's.
    fn graft(self, asking: &Asking<'_>, buf: &mut [u8], name: &Standing, id: TemplateId) -> (Body, u16) {
        let Asking { snapshot, room, .. } = *asking;
        let zones = &snapshot.plan.zones;
        let template = zones.template(id);
        let delta = (name.len as u16).wrapping_sub(u16::from(template.name_len));
        let (mut len, mut header) = (usize::from(template.body_len), template.header());
        if self.end + len > room.records {
            (len, header) = cut(template, room.records.saturating_sub(self.end));
            if len == 0 && header.is_truncated() {
                return (truncated(asking), delta);
            }
        }
        let (at, end) = (self.end, self.end + len);
        buf[at..end].copy_from_slice(&zones.templates().body(template)[..len]);
        if delta != 0 {
            for &fixup in zones.templates().fixups(template) {
                let Some(pointer) = buf[at..end][usize::from(fixup).min(len)..].first_chunk_mut() else {
                    break;
                };
                *pointer = u16::from_be_bytes(*pointer).wrapping_add(delta).to_be_bytes();
            }
        }
        if repoint(&mut buf[at..end], at, name).is_none() {
            return (self.body(rcode::NOERROR), delta); // beyond the reach of pointers: the client must query the target
        }
        if template.serial_offset != 0 {
            put_serial(snapshot, &mut buf[at..end], template);
        }
        // A query for the DNAME itself: the answer has it already.
        let last = records(buf, at, header.answer_count()).last();
        if let Some((start, owner, rtype::DNAME)) = last
            && self.holds(buf, asking.query.question_end, rtype::DNAME, &owner)
        {
            let laid = Laid { end: start, answers: self.answers + header.answer_count() - 1 };
            return (laid.body(rcode::NOERROR), delta);
        }
        let answers = self.answers + header.answer_count();
        let header = header.with_counts(answers, header.authority_count(), header.additional_count());
        (Body::unsteered(end, header.with_authoritative()), delta)
    }
}

/// The `count` records from `start` on: offset, owner and type of each.
fn records(buf: &[u8], start: usize, count: u16) -> impl Iterator<Item = (usize, Standing, u16)> {
    let mut at = start;
    (0..count).map_while(move |_| {
        let (start, owner) = (at, Standing::at(buf, at)?);
        let &[high, low, .., len_high, len_low] = buf[owner.end..].first_chunk::<10>()?;
        at = owner.end + 10 + usize::from(u16::from_be_bytes([len_high, len_low]));
        Some((start, owner, u16::from_be_bytes([high, low])))
    })
}

/// An answer with TC, so that the client retries over TCP.
fn truncated(asking: &Asking<'_>) -> Body {
    let header = ResponseHeader::new(rcode::NOERROR).with_authoritative().with_truncated();
    Body::unsteered(asking.query.question_end, header)
}

/// The new target of a pointer in records that were copied to `at` to answer for `name`. `to` is the old target, in a message
/// whose question had that name. `None` where a pointer cannot reach it.
fn moved(to: usize, name: &Standing, at: usize) -> Option<usize> {
    let behind_question = HEADER_LEN + name.len + 4;
    let moved = if to < behind_question { name.at + to - HEADER_LEN } else { at + to - behind_question };
    (moved <= POINTER_OFFSET_MAX).then_some(moved)
}

/// Adjusts every pointer in `records`, which begin at offset `at`; `None` where one cannot reach its target.
fn repoint(records: &mut [u8], at: usize, name: &Standing) -> Option<()> {
    let mut here = 0;
    while here < records.len() {
        here = repoint_name(records, here, at, name)?;
        let &[type_high, type_low, .., len_high, len_low] = records.get(here..)?.first_chunk::<10>()?;
        let rdata_len = usize::from(u16::from_be_bytes([len_high, len_low]));
        here += 10;
        let rdata = records.get(here..here + rdata_len)?;
        let (fixed, names) = compressible_name_layout(u16::from_be_bytes([type_high, type_low]), rdata);
        let mut in_rdata = here + fixed;
        for _ in 0..names {
            in_rdata = repoint_name(records, in_rdata, at, name)?;
        }
        here += rdata_len;
    }
    Some(())
}

/// Adjusts the pointer at the end of the name at `here`, if it has one; returns where the name ends.
fn repoint_name(records: &mut [u8], mut here: usize, at: usize, name: &Standing) -> Option<usize> {
    loop {
        match *records.get(here)? {
            0 => return Some(here + 1),
            0xc0.. => {
                let pointer: &mut [u8; 2] = records.get_mut(here..)?.first_chunk_mut()?;
                let to = usize::from(u16::from_be_bytes(*pointer) & 0x3fff);
                *pointer = (0xc000 | moved(to, name, at)? as u16).to_be_bytes();
                return Some(here + 2);
            }
            label => here += 1 + usize::from(label),
        }
    }
}
