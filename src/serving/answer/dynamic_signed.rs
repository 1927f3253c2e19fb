//! Signed answers of a dynamic zone. Records and proofs come from one Snapshot, so each answer is valid whatever is written meanwhile.

use super::body::Body;
use super::dnssec::{Asked, Dnssec, Ending, Signed, records};
use super::rewritten::Sections;
use crate::dns::dnssec::signer::{CoveredRrset, MissingSignatureError};
use crate::dns::wire::name::Name;
use crate::dns::zone::compile::{ANY_RDATA, ANY_TTL_SECS};
use crate::dns::zone::denial::remove_type;
use crate::dns::zone::record::{Record, rtype};
use crate::serving::dynamic::zone::{DynamicZone, Matched};

impl Asked<'_> {
    /// Signs an answer of a dynamic zone: one RRset at the question's name, or a SOA. Leaves that of an unsigned zone as it is.
    ///
    /// # Errors
    /// A signature is missing, and this thread makes none.
    pub(super) fn of_dynamic(
        &self,
        buf: &mut [u8],
        limit: usize,
        body: &Body,
    ) -> Result<Ending, MissingSignatureError> {
        let (header, start, qtype) = (body.header, self.query.question_end, self.query.qtype);
        let count = if header.answer_count() > 0 { header.answer_count() } else { header.authority_count() };
        let (Some(signed), Some(zone), Some(name), Some(set)) = (
            self.signed(body.zone),
            self.snapshot.written(body.zone),
            Name::from_wire(&self.name.to_vec()),
            records(&buf[..body.end], &mut { start }, count),
        ) else {
            return Ok((body.end, header));
        };
        let Matched { holding, encloser, closer } = zone.find(name.as_wire());
        let (above, closer) = (&name.as_wire()[encloser..], &name.as_wire()[closer..]);
        let wildcard = [b"\x01*", above].concat();
        let source = if encloser == 0 {
            name.clone()
        } else {
            Name::from_wire(&wildcard).ok_or(MissingSignatureError)?
        };
        let has_records = holding.is_some_and(|holding| holding.has_records()) || name == *zone.origin();
        let mut sections = Sections::default();
        let family_down_ttl_s = body.is_family_down().then(|| set[0].ttl_secs);
        let own_link = family_down_ttl_s.and_then(|_| zone.link(source.as_wire(), signed.denial.ttl_secs));
        // RFC 4035 §3.1.3.3, RFC 5155 §7.2.6: an answer by a wildcard proves that the name itself does not exist.
        let mut proven: Vec<&[u8]> = (encloser > 0).then_some(closer).into_iter().collect();
        if header.answer_count() > 0 {
            let service = body.steered.map(|of| &self.snapshot.plan.services[of.service.0 as usize]);
            let in_zone_s = service.map_or(set[0].ttl_secs, |service| service.ttl_secs);
            sections.answer = self.with_rrsigs(signed, set, &source, in_zone_s)?;
        } else if let Some(own) = asked_for(signed, zone, &source, qtype).filter(|_| has_records) {
            let (own, in_zone_s) = (Record { owner: name.clone(), ..own.clone() }, own.ttl_secs);
            sections.answer = self.with_rrsigs(signed, vec![own], &source, in_zone_s)?;
            sections.answer.retain(|record| record.rtype == qtype || record.rtype == rtype::RRSIG);
        } else {
            sections.authority = self.with_rrsigs(signed, set, zone.origin(), signed.denial.soa_ttl_secs)?;
            // RFC 4035 §3.1.3, RFC 5155 §7.2.2 to §7.2.5: what the name or its wildcard has, and for NSEC3 the closest encloser.
            proven.push(source.as_wire());
            proven.extend((encloser > 0 && signed.denial.rtype() == rtype::NSEC3).then_some(above));
        }
        for link in proven
            .into_iter()
            .filter(|_| self.wants())
            .filter_map(|name| zone.link(name, signed.denial.ttl_secs))
        {
            let link = match family_down_ttl_s.filter(|_| own_link.as_ref() == Some(&link)) {
                Some(ttl_s) => Record { ttl_secs: ttl_s, ..remove_type(link, qtype) },
                None => link,
            };
            if !sections.authority.contains(&link) {
                let (owner, ttl_s) = (link.owner.clone(), link.ttl_secs);
                sections.authority.extend(self.with_rrsigs(signed, vec![link], &owner, ttl_s)?);
            }
        }
        Ok(self.lay(buf, start..limit, header, &sections))
    }

    /// An RRset with its RRSIG records, if the client wants them. The zone has it at `source`, with the TTL `in_zone_s`.
    fn with_rrsigs(
        &self,
        signed: Signed<'_>,
        mut set: Vec<Record>,
        source: &Name,
        in_zone_s: u32,
    ) -> Result<Vec<Record>, MissingSignatureError> {
        let is_wanted = self.wants() || self.query.qtype == rtype::RRSIG && set[0].rtype != rtype::SOA;
        if !is_wanted {
            return Ok(set);
        }
        let (first, Dnssec { unix_s, may_make }) = (set[0].clone(), self.dnssec);
        let rdatas: Vec<&[u8]> = set.iter().map(|record| &*record.rdata).collect();
        let covered = CoveredRrset::new(source, first.rtype, in_zone_s);
        let rrsigs =
            signed.signer.sign_rrset(&self.snapshot.signing.cache, &covered, &rdatas, unix_s, may_make)?;
        set.extend(rrsigs.into_iter().map(|rdata| Record { rtype: rtype::RRSIG, rdata, ..first.clone() }));
        Ok(set)
    }
}

/// The record that answers a query for NSEC at a name with records, or whose signature answers one for RRSIG (RFC 8482 §4.1).
fn asked_for(signed: Signed<'_>, zone: &DynamicZone, name: &Name, qtype: u16) -> Option<Record> {
    match (signed.denial.rtype(), qtype) {
        (rtype::NSEC, rtype::NSEC | rtype::RRSIG) => zone.link(name.as_wire(), signed.denial.ttl_secs),
        (_, rtype::RRSIG) => Some(Record {
            owner: name.clone(),
            rtype: rtype::HINFO,
            ttl_secs: ANY_TTL_SECS,
            rdata: ANY_RDATA.into(),
        }),
        _ => None,
    }
}
