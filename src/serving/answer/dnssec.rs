//! Signed answers (RFC 4035 §3.1): adds to a finished answer its RRSIG records, and the proofs that what it lacks does not exist.
//!
//! ```text
//! one RRset at the question's name   its signature goes behind it, and the proof behind that if a wildcard gave the name its records
//! no records                         the signature of the SOA and the proofs go behind it, as they were made for the first such answer
//! a dynamic zone                     dynamic_signed: its proofs change with each update
//! everything else                    rewritten: read, and written again
//! ```
//!
//! Signed answers have no additional records but the glue of referrals.

use std::sync::Arc;

use arc_swap::Guard;

use super::body::{Body, FIXED, Fixed, Page};
use super::rewritten::ttl_in_zone;
use super::worker::Now;
use crate::dns::dnssec::key::RngError;
use crate::dns::dnssec::rrset::{RrsetFingerprint, RrsetHasher};
use crate::dns::dnssec::signature_cache::RrsetSignature;
use crate::dns::dnssec::signer::{
    CoveredRrset, MissingSignatureError, RENEW_BEFORE_EXPIRY_SECS, RrsigFields, SigningKey, ZoneSigner,
};
use crate::dns::wire::compression::{POINTER_OFFSET_MAX, compressible_name_layout};
use crate::dns::wire::name::{Name, decompress_name};
use crate::dns::wire::qname::{NameBuffer, QueryName};
use crate::dns::wire::query::{HEADER_LEN, Query, rcode};
use crate::dns::wire::response::ResponseHeader;
use crate::dns::zone::denial::{DenialChain, DenialProof, NsecId, PresignedRecord};
use crate::dns::zone::record::{Record, rtype};
use crate::serving::snapshot::Snapshot;

/// How an answer is signed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Dnssec {
    /// The time, in seconds since 1970.
    pub(super) unix_s: u64,
    /// Whether this thread makes missing signatures.
    pub(super) may_make: bool,
}

impl Dnssec {
    /// How to sign the answer to a query that wants signatures, or asks for records that only a signed zone has; `None`
    /// for other queries.
    #[inline]
    pub(super) fn of(query: &Query, now: Now, may_make: bool) -> Option<Dnssec> {
        let wants = query.edns.as_ref().is_some_and(|edns| edns.dnssec_ok);
        let asks = matches!(query.qtype, rtype::RRSIG | rtype::NSEC);
        (wants || asks).then_some(Dnssec { unix_s: now.unix_s, may_make })
    }
}

/// Where the records of a signed answer end, and its header.
pub(super) type Ending = (usize, ResponseHeader);

/// Signs an answer from signed zones; leaves others as they are. Its records must end at `limit`.
///
/// # Errors
/// A signature is missing, and this thread makes none.
#[inline(never)]
pub(super) fn sign(
    snapshot: &Snapshot,
    query: &Query,
    name: &QueryName,
    buf: &mut [u8],
    limit: usize,
    body: &mut Body,
    dnssec: Dnssec,
) -> Result<(), MissingSignatureError> {
    let asked = Asked { snapshot, query, name, dnssec };
    let signed = match (body.header.answer_count(), body.header.authority_count()) {
        (0, 0) => return Ok(()),
        // The DS records at the apex are the parent's.
        (answers, _)
            if snapshot.plan.dynamic(body.zone).is_some() && (query.qtype != rtype::DS || answers == 0) =>
        {
            Some(asked.of_dynamic(buf, limit, body))
        }
        _ if !asked.wants() => None,
        _ if body.is_family_down() => None,
        (0, 1) => asked.denied(buf, limit, body),
        (_, 0) => asked.given(buf, limit, body),
        _ => None,
    };
    match signed.unwrap_or_else(|| asked.rewrite(buf, limit, body)) {
        // No random numbers: better no answer than one that validators take for forged.
        Err(MissingSignatureError) if dnssec.may_make => {
            *body = Body { zone: body.zone, ..Body::bare(query, rcode::SERVFAIL) };
        }
        signed => (body.end, body.header) = signed?,
    }
    Ok(())
}

/// A query whose answer is signed.
pub(super) struct Asked<'q> {
    pub(super) snapshot: &'q Snapshot,
    pub(super) query: &'q Query,
    pub(super) name: &'q QueryName,
    pub(super) dnssec: Dnssec,
}

/// A signed zone.
#[derive(Clone, Copy)]
pub(super) struct Signed<'q> {
    pub(super) signer: &'q ZoneSigner,
    pub(super) denial: &'q DenialChain,
}

impl Signed<'_> {
    /// The links to the NSEC or NSEC3 records that prove a negative answer for a name.
    pub(super) fn proofs(&self, name: &[u8], code: u16) -> DenialProof {
        if code == rcode::NXDOMAIN {
            self.denial.prove_nxdomain(name)
        } else {
            self.denial.prove_nodata(name)
        }
    }
}

/// The pointer to the question's name.
const QUESTION: [u8; 2] = [0xc0, HEADER_LEN as u8];

impl<'q> Asked<'q> {
    /// Whether the client wants signatures.
    pub(super) fn wants(&self) -> bool {
        self.query.edns.as_ref().is_some_and(|edns| edns.dnssec_ok)
    }

    pub(super) fn signed(&self, zone: u32) -> Option<Signed<'q>> {
        let signer = self.snapshot.signing.signer(zone)?;
        Some(Signed { signer, denial: self.snapshot.plan.zones.denial_chain(zone)? })
    }

    /// Signs one RRset at the question's name; `None`: the answer has others.
    fn given(
        &self,
        buf: &mut [u8],
        limit: usize,
        body: &Body,
    ) -> Option<Result<Ending, MissingSignatureError>> {
        let Asked { snapshot, query, name, dnssec } = *self;
        let signed = self.signed(body.zone)?;
        let Signed { signer, denial } = signed;
        let mut front: [u8; FIXED] = *buf.get(query.question_end..)?.first_chunk()?;
        let [q0, q1, t0, t1, _, _, s0, s1, s2, s3, ..] = front;
        let rtype = u16::from_be_bytes([t0, t1]);
        if rtype == rtype::DS {
            return None; // The parent's, though the answer counts for the child where both zones are ours.
        }
        // An answer's TTL may be lower than the service's, which is what was signed.
        let service = body.steered.as_ref().map(|of| &snapshot.plan.services[of.service.0 as usize]);
        let ttl_s = service.map_or(u32::from_be_bytes([s0, s1, s2, s3]), |service| service.ttl_secs);
        let owns = snapshot.plan.zones.has_exact_name(name);
        // Compressed names in RDATA: behind another record, or in an answer by a wildcard, the same octets may stand
        // for different names.
        if (body.header.answer_count() > 1 || !owns) && compressible_name_layout(rtype, &[]).1 > 0 {
            return None;
        }
        let mut wildcard = None;
        let (hash, labels, proof) = match owns {
            true => (name.hash(), name.label_count() - usize::from(name.is_wildcard()), None),
            false => {
                let mut octets: NameBuffer = [0; _];
                let octets = name.write_to(&mut octets);
                let (replaced, link) = denial.match_wildcard(octets)?;
                let source = wildcard.insert(QueryName::wildcard_under(&octets[replaced..])?);
                (source.hash(), source.label_count() - 1, Some(link))
            }
        };
        let (mut at, answers) = (query.question_end, body.header.answer_count());
        let mut printing = RrsetHasher::new(hash, rtype, ttl_s);
        for _ in 0..answers {
            let record = buf.get(at..body.end)?;
            let fixed: &[u8; FIXED] = record.first_chunk()?;
            if fixed[..4] != [q0, q1, t0, t1] || [q0, q1] != QUESTION {
                return None;
            }
            let end = fixed.len() + usize::from(u16::from_be_bytes([fixed[10], fixed[11]]));
            printing.add_rdata(record.get(fixed.len()..end)?);
            at += end;
        }
        let (signs, len) = (signer.keys_for_type(rtype), signer.rrsig_len());
        if at + signs.len() * (front.len() + len) > limit {
            return Some(Ok(truncated(query, body.header)));
        }
        front[2..4].copy_from_slice(&rtype::RRSIG.to_be_bytes());
        front[10..].copy_from_slice(&(len as u16).to_be_bytes());
        let fixed = RrsigFields { rtype, labels: labels as u8, ttl_secs: ttl_s };
        for signs in signs {
            let print = printing.finish(signs.salt);
            let Dnssec { unix_s, may_make } = dnssec;
            let known = signer.cached_signature(&snapshot.signing.cache, print, unix_s, may_make);
            let signature = match known {
                Some(signature) => signature,
                // Names that were made for clusters have lower TTLs, too, while a node is in doubt.
                None if service.is_none() && is_lowered(snapshot, name, rtype, ttl_s) => return None,
                None if !dnssec.may_make => return Some(Err(MissingSignatureError)),
                None => {
                    let owner = Name::from_wire(&wildcard.as_ref().unwrap_or(name).to_vec())?;
                    let covered = CoveredRrset { owner_hash: hash, owner: &owner, rtype, ttl_secs: ttl_s };
                    let records = records(&buf[..body.end], &mut { query.question_end }, answers)?;
                    match self.make(signer, signs, print, &covered, &records) {
                        Ok(signature) => signature,
                        Err(_) => return Some(Err(MissingSignatureError)),
                    }
                }
            };
            let (head, rdata) = buf[at..at + front.len() + len].split_at_mut(front.len());
            head.copy_from_slice(&front);
            signer.write_rrsig(rdata, signs, &fixed, &signature);
            at += front.len() + len;
        }
        let answers = answers + signs.len() as u16;
        let (mut page, mut proofs) = (Page { buf, at, limit }, 0);
        if let Some(link) = proof {
            // The apex stands at the end of the question's name.
            let apex = HEADER_LEN + name.wire_len() - signer.origin.as_wire().len();
            match self.prove(signed, link, (0xc000 | apex as u16).to_be_bytes(), &mut page) {
                Err(MissingSignatureError) => return Some(Err(MissingSignatureError)),
                Ok(None) => return Some(Ok(truncated(query, body.header))),
                Ok(Some(records)) => proofs = records,
            }
        }
        let header = body.header.with_counts(answers, proofs, 0);
        Some(Ok((page.at, header)))
    }

    /// Makes the signature of an RRset for the first time, or anew.
    #[cold]
    #[inline(never)]
    fn make(
        &self,
        signer: &ZoneSigner,
        signs: &SigningKey,
        print: RrsetFingerprint,
        covered: &CoveredRrset<'_>,
        records: &[Record],
    ) -> Result<RrsetSignature, RngError> {
        let rdatas: Vec<&[u8]> = records.iter().map(|record| &*record.rdata).collect();
        signer.sign_and_cache(
            &self.snapshot.signing.cache,
            signs,
            print,
            covered,
            &rdatas,
            self.dnssec.unix_s,
        )
    }

    /// Signs an answer that has no record but a SOA; `None`: it has another.
    fn denied(
        &self,
        buf: &mut [u8],
        limit: usize,
        body: &Body,
    ) -> Option<Result<Ending, MissingSignatureError>> {
        let (start, signed) = (self.query.question_end, self.signed(body.zone)?);
        let [q0, q1, t0, t1] = *buf.get(start..)?.first_chunk()?;
        let asks = matches!(self.query.qtype, rtype::NSEC | rtype::RRSIG);
        if asks || q0 < 0xc0 || [t0, t1] != rtype::SOA.to_be_bytes() {
            return None;
        }
        let signed = (|| {
            let serial = self.snapshot.serial(body.zone);
            let soa = || records(&buf[..body.end], &mut { start }, 1)?.pop();
            let signatures = self.piece(signed, None, serial, soa)?;
            let mut page = Page { buf, at: body.end, limit };
            let rrsigs = signatures.as_ref().map_or(&[][..], |piece| &piece.rrsigs);
            let mut records =
                rrsigs.iter().try_fold(1, |count, rrsig| put(&mut page, [q0, q1], rrsig).map(|()| count + 1));
            let mut octets: NameBuffer = [0; _];
            for link in signed.proofs(self.name.write_to(&mut octets), body.rcode()).ids() {
                let Some(count) = records else { break };
                records = self.prove(signed, link, [q0, q1], &mut page)?.map(|more| count + more);
            }
            Ok(records.map_or_else(
                || truncated(self.query, body.header),
                |count| (page.at, body.header.with_counts(0, count, 0)),
            ))
        })();
        Some(signed)
    }

    /// Writes the NSEC or NSEC3 record of a link with its signatures. Returns how many records that are; `Ok(None)`:
    /// they do not fit. `apex` is a pointer to the zone's name.
    fn prove(
        &self,
        signed: Signed<'_>,
        link: NsecId,
        apex: [u8; 2],
        page: &mut Page<'_>,
    ) -> Result<Option<u16>, MissingSignatureError> {
        let piece = self.piece(signed, Some(link), 0, || Some(signed.denial.record(link)))?;
        let Some(piece) = piece.as_ref() else { return Err(MissingSignatureError) };
        let at = page.at;
        let is_near = !piece.owner_prefix.is_empty() && at <= POINTER_OFFSET_MAX;
        let owner = if is_near { (0xc000 | at as u16).to_be_bytes() } else { apex };
        let mut write = || {
            page.put(&piece.owner_prefix)?;
            put(page, apex, &piece.record)?;
            for rrsig in &piece.rrsigs {
                if !is_near {
                    page.put(&piece.owner_prefix)?;
                }
                put(page, owner, rrsig)?;
            }
            Some(1 + piece.rrsigs.len() as u16)
        };
        Ok(write())
    }

    /// The signed record of a link, or the signatures of the SOA record. `record` gives the record if it must be signed
    /// first.
    fn piece(
        &self,
        signed: Signed<'_>,
        link: Option<NsecId>,
        serial: u32,
        record: impl Fn() -> Option<Record>,
    ) -> Result<Guard<Option<Arc<PresignedRecord>>>, MissingSignatureError> {
        let (place, salt) = (signed.denial.cache_slot(link), signed.signer.salt);
        let known = place.load();
        let holds = |piece: &Arc<PresignedRecord>| {
            (piece.salt, piece.serial) == (salt, serial) && piece.usable_period.contains(&self.dnssec.unix_s)
        };
        if known.as_ref().is_some_and(holds) {
            return Ok(known);
        }
        let Record { owner, rtype, ttl_secs: ttl_s, rdata } = record().ok_or(MissingSignatureError)?;
        let zone_ttl_s = if link.is_none() { signed.denial.soa_ttl_secs } else { ttl_s };
        let covered = CoveredRrset::new(&owner, rtype, zone_ttl_s);
        let Dnssec { unix_s, may_make } = self.dnssec;
        let signatures = &self.snapshot.signing.cache;
        let rrsigs = signed.signer.sign_rrset(signatures, &covered, &[&rdata], unix_s, may_make)?;
        let time = |rrsig: &[u8], at: usize| rrsig.get(at..)?.first_chunk().copied().map(u32::from_be_bytes);
        let until = rrsigs.iter().filter_map(|rrsig| time(rrsig, 8)).min().unwrap_or_default();
        let from = rrsigs.iter().filter_map(|rrsig| time(rrsig, 12)).max().unwrap_or_default();
        let labels = owner.as_wire().len() - signed.signer.origin.as_wire().len();
        let piece = PresignedRecord {
            salt,
            serial,
            // A piece whose signatures are due for renewal is checked again in the next second.
            usable_period: u64::from(from)
                ..u64::from(until).saturating_sub(RENEW_BEFORE_EXPIRY_SECS).max(unix_s + 1),
            owner_prefix: owner.as_wire()[..labels].into(),
            record: if link.is_none() { Box::default() } else { behind_owner(rtype, ttl_s, &rdata) },
            rrsigs: rrsigs.iter().map(|rrsig| behind_owner(rtype::RRSIG, ttl_s, rrsig)).collect(),
        };
        let piece = Some(Arc::new(piece));
        place.store(piece.clone());
        // Not what `place` holds now: another thread may answer from another Snapshot, with another serial.
        Ok(Guard::from_inner(piece))
    }
}

/// Whether an answer's TTL is not that of the zone.
#[cold]
fn is_lowered(snapshot: &Snapshot, name: &QueryName, rtype: u16, ttl_s: u32) -> bool {
    ttl_in_zone(&snapshot.plan, name, rtype).is_some_and(|in_zone_s| in_zone_s != ttl_s)
}

/// Writes a record: the pointer to its owner, and what stands behind that.
#[inline]
fn put(page: &mut Page<'_>, owner: [u8; 2], behind: &[u8]) -> Option<()> {
    page.put(&owner)?;
    page.put(behind)
}

/// A record from its type on.
fn behind_owner(rtype: u16, ttl_s: u32, rdata: &[u8]) -> Box<[u8]> {
    let fixed = Fixed { owner: QUESTION, rtype, ttl_s, rdata_len: rdata.len() as u16 }.octets();
    [&fixed[QUESTION.len()..], rdata].concat().into()
}

/// An answer without records, whose client asks again over TCP.
pub(super) fn truncated(query: &Query, header: ResponseHeader) -> Ending {
    (query.question_end, header.with_counts(0, 0, 0).with_truncated())
}

/// The records of a section that begins at `at`, with uncompressed RDATA; `None` where they cannot be read.
pub(super) fn records(message: &[u8], at: &mut usize, count: u16) -> Option<Vec<Record>> {
    let record = |_| {
        let owner = Name::from_message(message, at)?;
        let &[t0, t1, _, _, s0, s1, s2, s3, l0, l1] = message.get(*at..)?.first_chunk()?;
        let (rtype, start) = (u16::from_be_bytes([t0, t1]), *at + FIXED - QUESTION.len());
        *at = start + usize::from(u16::from_be_bytes([l0, l1]));
        let written = message.get(start..*at)?;
        let (fixed, names) = compressible_name_layout(rtype, written);
        let mut rdata = written[..fixed].to_vec();
        let mut here = start + fixed;
        for _ in 0..names {
            rdata.extend(decompress_name(message, &mut here)?);
        }
        rdata.extend(message.get(here..*at)?);
        Some(Record { owner, rtype, ttl_secs: u32::from_be_bytes([s0, s1, s2, s3]), rdata: rdata.into() })
    };
    (0..count).map(record).collect()
}
