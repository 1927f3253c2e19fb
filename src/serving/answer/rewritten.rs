//! Signed answers with records of several names, wildcards behind CNAMEs, and referrals: reads the finished answer, and writes it again with its
//! RRSIG records, and the proofs that what it lacks does not exist.

use std::ops::Range;

use super::body::Body;
use super::dnssec::{Asked, Dnssec, Ending, Signed, records, truncated};
use super::transfer::write;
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
use crate::serving::plan::{Bound, Plan};

/// The records of each section, and the links to the NSEC and NSEC3 records that the answer needs, each once.
#[derive(Default)]
pub(super) struct Sections {
    pub(super) answer: Vec<Record>,
    pub(super) authority: Vec<Record>,
    additional: Vec<Record>,
    proofs: Vec<(u32, NsecId)>,
}

impl Sections {
    fn prove(&mut self, zone: u32, link: NsecId) {
        if !self.proofs.contains(&(zone, link)) {
            self.proofs.push((zone, link));
        }
    }
}

impl<'q> Asked<'q> {
    /// Signs any answer; leaves those of unsigned zones as they are.
    ///
    /// # Errors
    /// A signature is missing, and this thread makes none.
    pub(super) fn rewrite(
        &self,
        buf: &mut [u8],
        limit: usize,
        body: &Body,
    ) -> Result<Ending, MissingSignatureError> {
        let (header, start) = (body.header, self.query.question_end);
        let as_it_is = (body.end, header);
        let mut at = start;
        let mut section = |count: u16| records(&buf[..body.end], &mut at, count);
        let sections = [
            section(header.answer_count()),
            section(header.authority_count()),
            section(header.additional_count()),
        ];
        let [Some(answer), Some(authority), Some(additional)] = sections else { return Ok(as_it_is) };
        let Some(asked) = Name::from_wire(&self.name.to_vec()) else { return Ok(as_it_is) };
        let mut sections = Sections::default();
        let last = self.answered(&answer, &asked, &mut sections)?;
        let is_signed = self.authority(&authority, &last, body.rcode(), &mut sections)?;
        if !is_signed && sections.answer.len() == answer.len() {
            return Ok(as_it_is);
        }
        for (zone, link) in std::mem::take(&mut sections.proofs) {
            let Some(signed) = self.signed(zone) else { continue };
            let mut proof = signed.denial.record(link);
            if let Some(soa) = authority.first().filter(|_| body.is_family_down() && zone == body.zone) {
                let source = signed.denial.find_wildcard_source(&last).map(|(wildcard, _)| wildcard);
                if signed.denial.find_matching(source.as_ref().unwrap_or(&last).as_wire()) == Some(link) {
                    proof = Record { ttl_secs: soa.ttl_secs, ..remove_type(proof, self.query.qtype) };
                }
            }
            let rrsigs = self.rrsigs(signed, std::slice::from_ref(&proof), None)?;
            sections.authority.extend([proof].into_iter().chain(rrsigs));
        }
        // Only a referral's additional records are needed.
        if authority.first().is_some_and(|record| record.rtype == rtype::NS) {
            sections.additional = additional;
        }
        Ok(self.lay(buf, start..limit, header, &sections))
    }

    /// The zone that holds a record, if it is signed.
    fn home(&self, owner: &Name, rtype: u16) -> Option<(u32, Signed<'q>)> {
        let zone = self.snapshot.plan.zone_of(&QueryName::from_wire(owner.as_wire()), rtype)?;
        Some((zone, self.signed(zone)?))
    }

    /// Signs the answer section. Returns the name to which its CNAMEs lead.
    fn answered(
        &self,
        answer: &[Record],
        asked: &Name,
        into: &mut Sections,
    ) -> Result<Name, MissingSignatureError> {
        let mut last = asked.clone();
        let mut dnames: Vec<&Name> = Vec::new();
        for set in sets(answer) {
            let Record { owner, rtype, rdata, .. } = &set[0];
            into.answer.extend(set.iter().cloned());
            // RFC 6672 §5.3.1: a CNAME that a DNAME implies is not signed.
            let is_implied = *rtype == rtype::CNAME && dnames.iter().any(|above| owner.is_within(above));
            if *rtype == rtype::CNAME && *owner == last {
                last = Name::from_wire(rdata).unwrap_or(last);
            }
            dnames.extend((*rtype == rtype::DNAME).then_some(owner));
            let Some((zone, signed)) = self.home(owner, *rtype).filter(|_| !is_implied) else { continue };
            let (source, proof) = signed.denial.find_wildcard_source(owner).unzip();
            into.answer.extend(self.rrsigs(signed, set, source.as_ref())?);
            proof.into_iter().for_each(|link| into.prove(zone, link));
        }
        Ok(last)
    }

    /// Signs the authority section: that of a referral, or of an answer without the records asked for. Returns whether its zone is signed.
    fn authority(
        &self,
        authority: &[Record],
        last: &Name,
        code: u16,
        into: &mut Sections,
    ) -> Result<bool, MissingSignatureError> {
        let Some(Record { owner, rtype, .. }) = authority.first() else { return Ok(false) };
        into.authority.extend(authority.iter().cloned());
        let zone = match *rtype {
            // The parent's side of the delegation.
            rtype::NS => self.home(owner, rtype::DS),
            _ => self.snapshot.plan.apexes.get(owner).and_then(|&zone| Some((zone, self.signed(zone)?))),
        };
        let Some((zone, signed)) = zone else { return Ok(false) };
        if *rtype == rtype::NS {
            let Some(link) = signed.denial.find_matching(owner.as_wire()) else { return Ok(true) };
            match signed.denial.ds_rrset(link) {
                Some(ds) => {
                    let ttl_s = ds.ttl_secs;
                    let record =
                        |rdata| Record { owner: owner.clone(), rtype: rtype::DS, ttl_secs: ttl_s, rdata };
                    let ds: Vec<Record> = ds.rdatas.iter().cloned().map(record).collect();
                    let rrsigs = self.rrsigs(signed, &ds, None)?;
                    into.authority.extend(ds.into_iter().chain(rrsigs));
                }
                None => into.prove(zone, link),
            }
            return Ok(true);
        }
        if matches!(self.query.qtype, rtype::NSEC | rtype::RRSIG)
            && self.asked_for(zone, signed, last, into)?
        {
            return Ok(true);
        }
        if !self.wants() {
            return Ok(false);
        }
        into.authority.extend(self.rrsigs(signed, authority, None)?);
        signed.proofs(last.as_wire(), code).ids().for_each(|link| into.prove(zone, link));
        Ok(true)
    }

    /// Answers a query for NSEC or RRSIG itself at a name that has records, its own or those of a wildcard; returns whether there are such
    /// records. Of all RRSIG records one is enough (RFC 8482 §4.1), and it stands alone: validators take others beside it for forged.
    fn asked_for(
        &self,
        zone: u32,
        signed: Signed<'_>,
        last: &Name,
        into: &mut Sections,
    ) -> Result<bool, MissingSignatureError> {
        let denial = signed.denial;
        let (source, proof) = denial.find_wildcard_source(last).unzip();
        let holder = denial.find_matching(source.as_ref().unwrap_or(last).as_wire());
        let Some(link) = holder.filter(|link| denial.has_type(*link, rtype::RRSIG)) else { return Ok(false) };
        let (rtype, ttl_s, rdata) = match (denial.rtype(), self.query.qtype) {
            (rtype::NSEC, _) => (rtype::NSEC, denial.ttl_secs, denial.rdata(link).into()),
            // NSEC3 records have names of their own. The record that stands for all of a name in answers to ANY does so here, too.
            (_, rtype::RRSIG) => (rtype::HINFO, ANY_TTL_SECS, ANY_RDATA.into()),
            _ => return Ok(false),
        };
        let record = Record { owner: last.clone(), rtype, ttl_secs: ttl_s, rdata };
        let rrsigs = self.rrsigs(signed, std::slice::from_ref(&record), source.as_ref())?;
        into.authority.clear();
        into.answer.extend((rtype == self.query.qtype).then_some(record).into_iter().chain(rrsigs));
        proof.into_iter().filter(|_| self.wants()).for_each(|link| into.prove(zone, link));
        Ok(true)
    }

    /// The RRSIG records of an RRset, which a wildcard may have given its name. None for a client that does not want them.
    fn rrsigs(
        &self,
        signed: Signed<'_>,
        set: &[Record],
        wildcard: Option<&Name>,
    ) -> Result<Vec<Record>, MissingSignatureError> {
        if !self.wants() && self.query.qtype != rtype::RRSIG {
            return Ok(Vec::new());
        }
        let Record { owner, rtype, ttl_secs: ttl_s, .. } = &set[0];
        let in_zone_s = match *rtype {
            rtype::SOA => signed.denial.soa_ttl_secs,
            rtype::NSEC | rtype::NSEC3 => *ttl_s,
            _ => ttl_in_zone(&self.snapshot.plan, &QueryName::from_wire(owner.as_wire()), *rtype)
                .unwrap_or(*ttl_s),
        };
        let covered = CoveredRrset::new(wildcard.unwrap_or(owner), *rtype, in_zone_s);
        let rdatas: Vec<&[u8]> = set.iter().map(|record| &*record.rdata).collect();
        let Dnssec { unix_s, may_make } = self.dnssec;
        let rrsigs =
            signed.signer.sign_rrset(&self.snapshot.signing.cache, &covered, &rdatas, unix_s, may_make)?;
        let record = |rdata| Record { owner: owner.clone(), rtype: rtype::RRSIG, ttl_secs: *ttl_s, rdata };
        Ok(rrsigs.into_iter().map(record).collect())
    }

    /// Writes the sections behind the question.
    pub(super) fn lay(
        &self,
        buf: &mut [u8],
        space: Range<usize>,
        header: ResponseHeader,
        sections: &Sections,
    ) -> Ending {
        let Sections { answer, authority, additional, .. } = sections;
        let (mut octets, mut suffixes) = (Vec::new(), NameCompressor::default());
        let name_end = self.query.question_end - 4;
        suffixes.register_name(&buf[HEADER_LEN..name_end], HEADER_LEN);
        let mut put = |records: &[Record]| {
            records.iter().for_each(|record| put(record, &mut octets, &mut suffixes, space.start));
            octets.len()
        };
        let needed = [put(answer), put(authority)][1];
        let all = put(additional);
        let (end, additionals, is_whole) = match space.len() {
            room if all <= room => (all, additional.len(), true),
            // RFC 9471 §3: a referral without its glue is truncated.
            room if needed <= room => (needed, 0, false),
            _ => return truncated(self.query, header),
        };
        buf[space.start..space.start + end].copy_from_slice(&octets[..end]);
        let [answers, authorities] = [answer.len() as u16, authority.len() as u16];
        let header = header.with_counts(answers, authorities, additionals as u16);
        let header = if is_whole { header } else { header.with_truncated() };
        (space.start + end, header)
    }
}

fn put(record: &Record, into: &mut Vec<u8>, suffixes: &mut NameCompressor, before: usize) {
    write(WireRecord::from_wire(&encode_record(record)), into, suffixes, before);
}

/// The RRsets of a section, whose records stand together.
fn sets(records: &[Record]) -> impl Iterator<Item = &[Record]> {
    records.chunk_by(|a, b| a.rtype == b.rtype && a.owner == b.owner)
}

/// The TTL that the zone has for records made at query time, whose TTL in an answer may be lower; `None` for others.
pub(super) fn ttl_in_zone(plan: &Plan, owner: &QueryName, rtype: u16) -> Option<u32> {
    let route = match plan.zones.lookup(owner, &mut QueryName::default(), rtype) {
        LookupResult::Steered(route) => route,
        LookupResult::Binding(binding) => match plan.bound(binding) {
            Bound::Service(bound) => bound.routes.into_iter().flatten().next()?,
            Bound::Alias(alias) => alias.route,
            Bound::Gathered(gathered) => gathered.route,
            Bound::Challenge(..) => return Some(acme_challenge::CHALLENGE_TTL_SECS),
            Bound::Keys(_) => return Some(DNSKEY_TTL_SECS),
            Bound::Dynamic(_) => return None,
        },
        _ => return None,
    };
    Some(plan.route(route).ttl_s)
}
