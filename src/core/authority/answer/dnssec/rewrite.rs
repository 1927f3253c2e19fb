//! Signs complex responses: records of several names, wildcards after CNAMEs, and referrals. Parses the
//! finished response and writes it again with RRSIG records and denial-of-existence proofs.

use std::ops::Range;

use super::{ResponseSigner, SignedRecords, SignedZone, parse_records, truncate_response};
use crate::authority::answer::body::ResponseBody;
use crate::authority::answer::context::SigningParams;
use crate::authority::answer::transfer::write_compressed_record;
use crate::authority::plan::{ComputedAnswer, Plan};
use crate::dns::dnssec::signer::{CoveredRrset, DNSKEY_TTL_SECS, MissingSignatureError};
use crate::dns::wire::compression::NameCompressor;
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::QueryName;
use crate::dns::wire::query::HEADER_LEN;
use crate::dns::wire::response::ResponseHeader;
use crate::dns::zone::acme_challenge;
use crate::dns::zone::compile::{ANY_RDATA, ANY_TTL_SECS};
use crate::dns::zone::denial::{NsecId, remove_type};
use crate::dns::zone::lookup::LookupResult;
use crate::dns::zone::record::{Record, rtype};
use crate::dns::zone::transfer_data::{WireRecord, encode_record};

/// The records of each section, and the distinct NSEC and NSEC3 records that the response still needs.
#[derive(Default)]
pub(super) struct ResponseSections {
    pub(super) answer: Vec<Record>,
    pub(super) authority: Vec<Record>,
    additional: Vec<Record>,
    proofs: Vec<(u32, NsecId)>,
}

impl ResponseSections {
    /// Adds `link` of the zone with index `zone`, unless it is already listed.
    fn add_proof(&mut self, zone: u32, link: NsecId) {
        if !self.proofs.contains(&(zone, link)) {
            self.proofs.push((zone, link));
        }
    }
}

impl<'q> ResponseSigner<'q> {
    /// Leaves responses from unsigned zones unchanged. Fails if a signature is not cached, and this thread
    /// may not compute it.
    pub(super) fn sign_by_rewriting(
        &self,
        buf: &mut [u8],
        limit: usize,
        body: &ResponseBody,
    ) -> Result<SignedRecords, MissingSignatureError> {
        let header = body.header;
        let start = self.query.question_end;
        let unchanged = (body.end, header);
        let mut offset = start;
        let mut parse_section = |count: u16| parse_records(&buf[..body.end], &mut offset, count);
        let sections = [
            parse_section(header.answer_count()),
            parse_section(header.authority_count()),
            parse_section(header.additional_count()),
        ];
        let [Some(answer), Some(authority), Some(additional)] = sections else { return Ok(unchanged) };
        let Some(qname) = Name::from_wire(&self.name.to_vec()) else { return Ok(unchanged) };

        let mut sections = ResponseSections::default();
        let final_name = self.sign_answer_section(&answer, &qname, &mut sections)?;
        let is_signed = self.sign_authority_section(&authority, &final_name, body.rcode(), &mut sections)?;
        if !is_signed && sections.answer.len() == answer.len() {
            return Ok(unchanged);
        }

        for (zone, link) in std::mem::take(&mut sections.proofs) {
            let Some(signed_zone) = self.signed_zone(zone) else { continue };
            let mut proof = signed_zone.denial_record(link);
            if body.is_family_down() && zone == body.zone {
                let source =
                    signed_zone.denial.find_wildcard_source(&final_name).map(|(wildcard, _)| wildcard);
                if signed_zone.denial.find_matching(source.as_ref().unwrap_or(&final_name).as_wire())
                    == Some(link)
                {
                    proof = remove_type(proof, self.query.qtype);
                }
            }
            let rrsigs = self.sign_rrset(signed_zone, std::slice::from_ref(&proof), None)?;
            sections.authority.extend([proof].into_iter().chain(rrsigs));
        }

        // Only a referral's additional records are needed.
        if authority.first().is_some_and(|record| record.rtype == rtype::NS) {
            sections.additional = additional;
        }
        Ok(self.write_sections(buf, start..limit, header, &sections))
    }

    /// Returns the index and signer of the zone that holds a record, if that zone is signed.
    fn find_signed_zone(&self, owner: &Name, rtype: u16) -> Option<(u32, SignedZone<'q>)> {
        let zone = self.snapshot.plan.find_enclosing_zone(&QueryName::from_wire(owner.as_wire()), rtype)?;
        Some((zone, self.signed_zone(zone)?))
    }

    /// Copies the answer section into `sections` and signs it. Returns the name that its CNAMEs lead to.
    fn sign_answer_section(
        &self,
        answer: &[Record],
        qname: &Name,
        sections: &mut ResponseSections,
    ) -> Result<Name, MissingSignatureError> {
        let mut final_name = qname.clone();
        let mut dnames: Vec<&Name> = Vec::new();
        for rrset in split_rrsets(answer) {
            let Record { owner, rtype, rdata, .. } = &rrset[0];
            sections.answer.extend(rrset.iter().cloned());
            // RFC 6672 §5.3.1: a CNAME synthesized from a DNAME is not signed.
            let is_synthesized =
                *rtype == rtype::CNAME && dnames.iter().any(|dname_owner| owner.is_within(dname_owner));
            if *rtype == rtype::CNAME && *owner == final_name {
                final_name = Name::from_wire(rdata).unwrap_or(final_name);
            }
            if *rtype == rtype::DNAME {
                dnames.push(owner);
            }
            if is_synthesized {
                continue;
            }

            let Some((zone, signed_zone)) = self.find_signed_zone(owner, *rtype) else {
                continue;
            };
            let (source, proof) = signed_zone.denial.find_wildcard_source(owner).unzip();
            sections.answer.extend(self.sign_rrset(signed_zone, rrset, source.as_ref())?);
            proof.into_iter().for_each(|link| sections.add_proof(zone, link));
        }
        Ok(final_name)
    }

    /// Copies `authority` into `sections` with signatures and the DS, NSEC or NSEC3 records that validators
    /// need. `final_name` is the query name after CNAMEs. Returns whether the zone is signed and the response
    /// needs DNSSEC records.
    fn sign_authority_section(
        &self,
        authority: &[Record],
        final_name: &Name,
        response_code: u16,
        sections: &mut ResponseSections,
    ) -> Result<bool, MissingSignatureError> {
        let Some(Record { owner, rtype, .. }) = authority.first() else { return Ok(false) };
        sections.authority.extend(authority.iter().cloned());
        let zone = match *rtype {
            // The parent's side of the delegation.
            rtype::NS => self.find_signed_zone(owner, rtype::DS),
            _ => self.snapshot.plan.apexes.get(owner).and_then(|&zone| Some((zone, self.signed_zone(zone)?))),
        };
        let Some((zone, signed_zone)) = zone else { return Ok(false) };

        if *rtype == rtype::NS {
            let Some(link) = signed_zone.denial.find_matching(owner.as_wire()) else { return Ok(true) };
            match signed_zone.denial.ds_rrset(link) {
                Some(ds) => {
                    let ttl_secs = ds.ttl_secs;
                    let record = |rdata| Record { owner: owner.clone(), rtype: rtype::DS, ttl_secs, rdata };
                    let ds: Vec<Record> = ds.rdatas.iter().cloned().map(record).collect();
                    let rrsigs = self.sign_rrset(signed_zone, &ds, None)?;
                    sections.authority.extend(ds.into_iter().chain(rrsigs));
                }
                None => sections.add_proof(zone, link),
            }
            return Ok(true);
        }

        if matches!(self.query.qtype, rtype::NSEC | rtype::RRSIG)
            && self.answer_dnssec_qtype(zone, signed_zone, final_name, sections)?
        {
            return Ok(true);
        }
        if !self.is_dnssec_ok() {
            return Ok(false);
        }

        sections.authority.extend(self.sign_rrset(signed_zone, authority, None)?);
        signed_zone
            .denial_proofs(final_name.as_wire(), response_code)
            .ids()
            .for_each(|link| sections.add_proof(zone, link));
        Ok(true)
    }

    /// Answers an NSEC or RRSIG query in `sections`, if `final_name` (the query name after following CNAMEs)
    /// has records, directly or through a wildcard. Returns whether there are such records. One RRSIG is
    /// enough (RFC 8482 §4.1), and it is sent alone: validators reject other records next to it as bogus.
    fn answer_dnssec_qtype(
        &self,
        zone: u32,
        signed_zone: SignedZone<'_>,
        final_name: &Name,
        sections: &mut ResponseSections,
    ) -> Result<bool, MissingSignatureError> {
        let denial = signed_zone.denial;
        let (source, proof) = denial.find_wildcard_source(final_name).unzip();
        let source_link = denial.find_matching(source.as_ref().unwrap_or(final_name).as_wire());
        let Some(link) = source_link.filter(|link| denial.has_type(*link, rtype::RRSIG)) else {
            return Ok(false);
        };
        let (rtype, ttl_secs, rdata) = match (denial.rtype(), self.query.qtype) {
            (rtype::NSEC, _) => (rtype::NSEC, denial.ttl_secs, signed_zone.denial_record(link).rdata),
            // NSEC3 records have their own owner names, so use the HINFO record that represents a name in ANY
            // responses.
            (_, rtype::RRSIG) => (rtype::HINFO, ANY_TTL_SECS, ANY_RDATA.into()),
            _ => return Ok(false),
        };
        let record = Record { owner: final_name.clone(), rtype, ttl_secs, rdata };
        let rrsigs = self.sign_rrset(signed_zone, std::slice::from_ref(&record), source.as_ref())?;
        sections.authority.clear();
        if rtype == self.query.qtype {
            sections.answer.push(record);
        }
        sections.answer.extend(rrsigs);
        if self.is_dnssec_ok()
            && let Some(link) = proof
        {
            sections.add_proof(zone, link);
        }
        Ok(true)
    }

    /// Returns the RRSIG records of `rrset`, or none if the client did not request them. `wildcard` is the
    /// wildcard name that the RRset was synthesized from, if any, which is signed in place of its owner.
    fn sign_rrset(
        &self,
        signed_zone: SignedZone<'_>,
        rrset: &[Record],
        wildcard: Option<&Name>,
    ) -> Result<Vec<Record>, MissingSignatureError> {
        if !self.is_dnssec_ok() && self.query.qtype != rtype::RRSIG {
            return Ok(Vec::new());
        }
        let Record { owner, rtype, ttl_secs, .. } = &rrset[0];
        let zone_ttl_secs = match *rtype {
            rtype::SOA => signed_zone.denial.soa_ttl_secs,
            rtype::NSEC | rtype::NSEC3 => *ttl_secs,
            _ => original_ttl(&self.snapshot.plan, &QueryName::from_wire(owner.as_wire()), *rtype)
                .unwrap_or(*ttl_secs),
        };
        let covered = CoveredRrset::new(wildcard.unwrap_or(owner), *rtype, zone_ttl_secs);
        let rdatas: Vec<&[u8]> = rrset.iter().map(|record| &*record.rdata).collect();
        let SigningParams { unix_secs, may_sign } = self.params;
        let rrsigs = signed_zone.signer.sign_rrset(
            &self.snapshot.signing.cache,
            &covered,
            &rdatas,
            unix_secs,
            may_sign,
        )?;
        let record = |rdata| Record { owner: owner.clone(), rtype: rtype::RRSIG, ttl_secs: *ttl_secs, rdata };
        Ok(rrsigs.into_iter().map(record).collect())
    }

    /// Writes the sections into the `space` range of `buf`, after the question. Sets TC if they do not all
    /// fit.
    pub(super) fn write_sections(
        &self,
        buf: &mut [u8],
        space: Range<usize>,
        header: ResponseHeader,
        sections: &ResponseSections,
    ) -> SignedRecords {
        let ResponseSections { answer, authority, additional, .. } = sections;
        let mut bytes = Vec::new();
        let mut suffixes = NameCompressor::default();
        let name_end = self.query.question_end - 4;
        suffixes.register_name(&buf[HEADER_LEN..name_end], HEADER_LEN);
        let mut append = |records: &[Record]| {
            records.iter().for_each(|record| append_record(record, &mut bytes, &mut suffixes, space.start));
            bytes.len()
        };
        let required_len = [append(answer), append(authority)][1];
        let total_len = append(additional);
        let (end, additionals, is_complete) = match space.len() {
            available if total_len <= available => (total_len, additional.len(), true),
            // RFC 9471 §3: a referral without its glue is truncated.
            available if required_len <= available => (required_len, 0, false),
            _ => return truncate_response(self.query, header),
        };
        buf[space.start..space.start + end].copy_from_slice(&bytes[..end]);
        let [answers, authorities] = [answer.len() as u16, authority.len() as u16];
        let header = header.with_counts(answers, authorities, additionals as u16);
        let header = if is_complete { header } else { header.with_truncated() };
        (space.start + end, header)
    }
}

/// Appends a record to `out` with name compression. `base_offset` is the offset of `out` in the message.
fn append_record(record: &Record, out: &mut Vec<u8>, suffixes: &mut NameCompressor, base_offset: usize) {
    write_compressed_record(WireRecord::from_wire(&encode_record(record)), out, suffixes, base_offset);
}

/// Splits a section into RRsets. The records of each RRset must be adjacent.
fn split_rrsets(records: &[Record]) -> impl Iterator<Item = &[Record]> {
    records.chunk_by(|a, b| a.rtype == b.rtype && a.owner == b.owner)
}

/// Returns the configured TTL of records that are built at query time, such as a service's addresses, whose
/// TTL in a response may be lower. Returns `None` for other records.
pub(super) fn original_ttl(plan: &Plan, owner: &QueryName, rtype: u16) -> Option<u32> {
    let route = match plan.zones.lookup(owner, &mut QueryName::default(), rtype) {
        LookupResult::Steered(route) => route,
        LookupResult::Binding(binding) => match plan.computed_answer(binding) {
            ComputedAnswer::ServiceBinding(binding_answer) => {
                binding_answer.routes.into_iter().flatten().next()?
            }
            ComputedAnswer::Alias(alias) => alias.route,
            ComputedAnswer::MultiCluster(multi_cluster) => multi_cluster.route,
            ComputedAnswer::Challenge(..) => return Some(acme_challenge::CHALLENGE_TTL_SECS),
            ComputedAnswer::DnssecKeys(_) => return Some(DNSKEY_TTL_SECS),
            ComputedAnswer::Dynamic(_) => return None,
        },
        _ => return None,
    };
    Some(plan.route(route).ttl_secs)
}
