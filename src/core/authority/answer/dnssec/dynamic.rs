//! Signs responses from dynamic zones. Records and proofs come from one Snapshot, so each response is valid
//! despite concurrent updates.

use super::rewrite::ResponseSections;
use super::{ResponseSigner, SignedRecords, SignedZone, parse_records};
use crate::authority::answer::body::ResponseBody;
use crate::authority::answer::context::SigningParams;
use crate::authority::dynamic::zone::{DynamicMatch, DynamicZone};
use crate::dns::dnssec::signer::{CoveredRrset, MissingSignatureError};
use crate::dns::wire::name::Name;
use crate::dns::zone::compile::{ANY_RDATA, ANY_TTL_SECS};
use crate::dns::zone::denial::remove_type;
use crate::dns::zone::record::{Record, rtype};

impl ResponseSigner<'_> {
    /// Signs one RRset at the query name, or a SOA, unless the zone is unsigned. Fails if a signature is not
    /// cached, and this thread may not compute it.
    pub(super) fn sign_dynamic_response(
        &self,
        buf: &mut [u8],
        limit: usize,
        body: &ResponseBody,
    ) -> Result<SignedRecords, MissingSignatureError> {
        let header = body.header;
        let start = self.query.question_end;
        let qtype = self.query.qtype;
        let count = if header.answer_count() > 0 { header.answer_count() } else { header.authority_count() };
        let (Some(signed_zone), Some(zone), Some(name), Some(rrset)) = (
            self.signed_zone(body.zone),
            self.snapshot.dynamic_zone(body.zone),
            Name::from_wire(&self.name.to_vec()),
            parse_records(&buf[..body.end], &mut { start }, count),
        ) else {
            return Ok((body.end, header));
        };

        let DynamicMatch { entry, encloser_offset, next_closer_offset: next_closer } =
            zone.lookup(name.as_wire());
        let closest_encloser = &name.as_wire()[encloser_offset..];
        let next_closer = &name.as_wire()[next_closer..];
        let wildcard = [b"\x01*", closest_encloser].concat();
        let source = if encloser_offset == 0 {
            name.clone()
        } else {
            Name::from_wire(&wildcard).ok_or(MissingSignatureError)?
        };
        let has_records = entry.is_some_and(|entry| entry.has_records()) || name == *zone.origin();

        let mut sections = ResponseSections::default();
        let family_down_nsec =
            body.is_family_down().then(|| denial_record(signed_zone, zone, source.as_wire())).flatten();
        // RFC 4035 §3.1.3.3, RFC 5155 §7.2.6: a wildcard response must prove that the name itself does not
        // exist.
        let mut names_to_prove: Vec<&[u8]> =
            (encloser_offset > 0).then_some(next_closer).into_iter().collect();

        if header.answer_count() > 0 {
            let service = body.decision.map(|decision| self.snapshot.plan.service(decision.service));
            let zone_ttl_secs = service.map_or(rrset[0].ttl_secs, |service| service.ttl_secs);
            sections.answer = self.append_rrsigs(signed_zone, rrset, &source, zone_ttl_secs)?;
        } else if has_records && let Some(record) = record_for_dnssec_qtype(signed_zone, zone, &source, qtype)
        {
            let record = Record { owner: name.clone(), ..record };
            let zone_ttl_secs = record.ttl_secs;
            sections.answer = self.append_rrsigs(signed_zone, vec![record], &source, zone_ttl_secs)?;
            sections.answer.retain(|record| record.rtype == qtype || record.rtype == rtype::RRSIG);
        } else {
            sections.authority =
                self.append_rrsigs(signed_zone, rrset, zone.origin(), signed_zone.denial.soa_ttl_secs)?;
            // RFC 4035 §3.1.3, RFC 5155 §7.2.2 to §7.2.5: prove which types the name or its wildcard has, and
            // for NSEC3 the closest encloser.
            names_to_prove.push(source.as_wire());
            if encloser_offset > 0 && signed_zone.denial.rtype() == rtype::NSEC3 {
                names_to_prove.push(closest_encloser);
            }
        }

        if !self.is_dnssec_ok() {
            names_to_prove.clear();
        }
        for nsec in names_to_prove.into_iter().filter_map(|name| denial_record(signed_zone, zone, name)) {
            let nsec = if family_down_nsec.as_ref() == Some(&nsec) { remove_type(nsec, qtype) } else { nsec };
            if !sections.authority.contains(&nsec) {
                let owner = nsec.owner.clone();
                let ttl_secs = nsec.ttl_secs;
                sections.authority.extend(self.append_rrsigs(signed_zone, vec![nsec], &owner, ttl_secs)?);
            }
        }

        Ok(self.write_sections(buf, start..limit, header, &sections))
    }

    /// Returns `rrset` with its RRSIG records appended if the client requested them. `source` and
    /// `zone_ttl_secs` are the RRset's owner and TTL as stored in the zone, which the signature covers;
    /// `source` may be a wildcard.
    fn append_rrsigs(
        &self,
        signed_zone: SignedZone<'_>,
        mut rrset: Vec<Record>,
        source: &Name,
        zone_ttl_secs: u32,
    ) -> Result<Vec<Record>, MissingSignatureError> {
        let needs_rrsigs =
            self.is_dnssec_ok() || self.query.qtype == rtype::RRSIG && rrset[0].rtype != rtype::SOA;
        if !needs_rrsigs {
            return Ok(rrset);
        }
        let first = rrset[0].clone();
        let SigningParams { unix_secs, may_sign } = self.params;
        let rdatas: Vec<&[u8]> = rrset.iter().map(|record| &*record.rdata).collect();
        let covered = CoveredRrset::new(source, first.rtype, zone_ttl_secs);
        let rrsigs = signed_zone.signer.sign_rrset(
            &self.snapshot.signing.cache,
            &covered,
            &rdatas,
            unix_secs,
            may_sign,
        )?;
        rrset.extend(rrsigs.into_iter().map(|rdata| Record { rtype: rtype::RRSIG, rdata, ..first.clone() }));
        Ok(rrset)
    }
}

/// Returns the record that answers an NSEC query at a name with records, or whose signature answers an RRSIG
/// query (RFC 8482 §4.1).
fn record_for_dnssec_qtype(
    signed_zone: SignedZone<'_>,
    zone: &DynamicZone,
    name: &Name,
    qtype: u16,
) -> Option<Record> {
    match (signed_zone.denial.rtype(), qtype) {
        (rtype::NSEC, rtype::NSEC | rtype::RRSIG) => denial_record(signed_zone, zone, name.as_wire()),
        (_, rtype::RRSIG) => Some(Record {
            owner: name.clone(),
            rtype: rtype::HINFO,
            ttl_secs: ANY_TTL_SECS,
            rdata: ANY_RDATA.into(),
        }),
        _ => None,
    }
}

fn denial_record(signed_zone: SignedZone<'_>, zone: &DynamicZone, name: &[u8]) -> Option<Record> {
    Some(signed_zone.signer.omit_absent_cds(zone.nsec_record(name, signed_zone.denial.ttl_secs)?))
}
