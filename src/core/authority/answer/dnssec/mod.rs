//! Signs responses (RFC 4035 §3.1): adds RRSIG records and denial-of-existence proofs to a finished response.
//!
//! ```text
//! one RRset at the query name   appends its signature, then a proof if a wildcard synthesized it
//! no records                    appends the SOA's signature and the proofs, cached from the first such response
//! a dynamic zone                dynamic: its proofs change with each update
//! everything else               rewrite: parses the response and writes it again
//! ```
//!
//! Signed responses have no additional records except the glue of referrals.

pub(super) mod dnskey;
mod dynamic;
mod rewrite;

use std::sync::Arc;

use arc_swap::Guard;

use self::rewrite::original_ttl;
use super::body::{RECORD_HEADER_LEN, RecordHeader, RecordWriter, ResponseBody};
use super::context::SigningParams;
use crate::authority::snapshot::Snapshot;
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

/// The offset at which the records of a signed response end, and its header.
type SignedRecords = (usize, ResponseHeader);

/// Signs a response from a signed zone in place, and leaves others unchanged. The records must end by offset
/// `limit`. Fails if a signature is not cached, and this thread may not compute it.
#[inline(never)]
pub(super) fn sign_response(
    snapshot: &Snapshot,
    query: &Query,
    name: &QueryName,
    buf: &mut [u8],
    limit: usize,
    body: &mut ResponseBody,
    params: SigningParams,
) -> Result<(), MissingSignatureError> {
    let response_signer = ResponseSigner { snapshot, query, name, params };
    let result = match (body.header.answer_count(), body.header.authority_count()) {
        (0, 0) => return Ok(()),
        // The DS records at the apex belong to the parent zone.
        (answers, _)
            if snapshot.plan.dynamic_config(body.zone).is_some()
                && (query.qtype != rtype::DS || answers == 0) =>
        {
            Some(response_signer.sign_dynamic_response(buf, limit, body))
        }
        _ if !response_signer.is_dnssec_ok() => None,
        _ if body.is_family_down() => None,
        (0, 1) => response_signer.sign_negative_response(buf, limit, body),
        (_, 0) => response_signer.sign_single_rrset(buf, limit, body),
        _ => None,
    };
    match result.unwrap_or_else(|| response_signer.sign_by_rewriting(buf, limit, body)) {
        // The random number generator failed. SERVFAIL is better than a response that validators reject as
        // bogus.
        Err(MissingSignatureError) if params.may_sign => {
            *body = ResponseBody { zone: body.zone, ..ResponseBody::from_rcode(query, rcode::SERVFAIL) };
        }
        result => (body.end, body.header) = result?,
    }
    Ok(())
}

/// Signs the response to one query.
struct ResponseSigner<'q> {
    snapshot: &'q Snapshot,
    query: &'q Query,
    name: &'q QueryName,
    params: SigningParams,
}

/// The signer and the NSEC or NSEC3 chain of a signed zone.
#[derive(Clone, Copy)]
struct SignedZone<'q> {
    signer: &'q ZoneSigner,
    denial: &'q DenialChain,
}

impl SignedZone<'_> {
    fn denial_record(&self, link: NsecId) -> Record {
        self.signer.omit_absent_cds(self.denial.record(link))
    }

    /// Returns the NSEC or NSEC3 records that prove an NXDOMAIN or NODATA response for `name`.
    fn denial_proofs(&self, name: &[u8], response_code: u16) -> DenialProof {
        if response_code == rcode::NXDOMAIN {
            self.denial.prove_nxdomain(name)
        } else {
            self.denial.prove_nodata(name)
        }
    }
}

/// The compression pointer to the query name.
const QNAME_POINTER: [u8; 2] = [0xc0, HEADER_LEN as u8];

impl<'q> ResponseSigner<'q> {
    fn is_dnssec_ok(&self) -> bool {
        self.query.edns.as_ref().is_some_and(|edns| edns.dnssec_ok)
    }

    /// Returns the signer and denial chain of a zone, or `None` if it is unsigned or has no usable keys.
    fn signed_zone(&self, zone: u32) -> Option<SignedZone<'q>> {
        let signer = self.snapshot.signing.signer(zone)?;
        Some(SignedZone { signer, denial: self.snapshot.plan.zones.denial_chain(zone)? })
    }

    /// Signs a response that consists of one RRset at the query name, without parsing and rewriting it.
    /// Returns `None` if this shortcut does not apply, as for DS records or an unsigned zone.
    fn sign_single_rrset(
        &self,
        buf: &mut [u8],
        limit: usize,
        body: &ResponseBody,
    ) -> Option<Result<SignedRecords, MissingSignatureError>> {
        let ResponseSigner { snapshot, query, name, params } = *self;
        let signed_zone = self.signed_zone(body.zone)?;
        let SignedZone { signer, denial } = signed_zone;
        let mut rr_header: [u8; RECORD_HEADER_LEN] = *buf.get(query.question_end..)?.first_chunk()?;
        let [q0, q1, t0, t1, _, _, s0, s1, s2, s3, ..] = rr_header;
        let rtype = u16::from_be_bytes([t0, t1]);
        if rtype == rtype::DS {
            return None; // DS belongs to the parent, although the response counts for the child if we serve both zones.
        }

        // The TTL in a response may be lower than the service's TTL, which is the one that was signed.
        let service = body.decision.as_ref().map(|decision| snapshot.plan.service(decision.service));
        let ttl_secs = service.map_or(u32::from_be_bytes([s0, s1, s2, s3]), |service| service.ttl_secs);
        let name_exists = snapshot.plan.zones.has_exact_name(name);
        // If RDATA has compressed names, the same bytes may mean different names after another record or in a
        // wildcard response.
        if (body.header.answer_count() > 1 || !name_exists) && compressible_name_layout(rtype, &[]).1 > 0 {
            return None;
        }

        let mut wildcard = None;
        let (hash, labels, proof) = match name_exists {
            true => (name.hash(), name.label_count() - usize::from(name.is_wildcard()), None),
            false => {
                let mut name_bytes = [0_u8; size_of::<NameBuffer>()];
                let name_bytes = name.write_to(&mut name_bytes);
                let (encloser_offset, link) = denial.match_wildcard(name_bytes)?;
                let source = wildcard.insert(QueryName::wildcard_under(&name_bytes[encloser_offset..])?);
                (source.hash(), source.label_count() - 1, Some(link))
            }
        };

        let mut offset = query.question_end;
        let answers = body.header.answer_count();
        let mut fingerprinter = RrsetHasher::new(hash, rtype, ttl_secs);
        for _ in 0..answers {
            let record = buf.get(offset..body.end)?;
            let header_bytes: &[u8; RECORD_HEADER_LEN] = record.first_chunk()?;
            if header_bytes[..4] != [q0, q1, t0, t1] || [q0, q1] != QNAME_POINTER {
                return None;
            }
            let end =
                header_bytes.len() + usize::from(u16::from_be_bytes([header_bytes[10], header_bytes[11]]));
            fingerprinter.add_rdata(record.get(header_bytes.len()..end)?);
            offset += end;
        }

        let signing_keys = signer.keys_for_type(rtype);
        let rrsig_len = signer.rrsig_len();
        if offset + signing_keys.len() * (rr_header.len() + rrsig_len) > limit {
            return Some(Ok(truncate_response(query, body.header)));
        }
        rr_header[2..4].copy_from_slice(&rtype::RRSIG.to_be_bytes());
        rr_header[10..].copy_from_slice(&(rrsig_len as u16).to_be_bytes());
        let rrsig_fields = RrsigFields { rtype, labels: labels as u8, ttl_secs };

        for signing_key in signing_keys {
            let fingerprint = fingerprinter.finish(signing_key.salt);
            let SigningParams { unix_secs, may_sign } = params;
            let cached_signature =
                signer.cached_signature(&snapshot.signing.cache, fingerprint, unix_secs, may_sign);
            let signature = match cached_signature {
                Some(signature) => signature,
                // Names generated for clusters can also have a lower TTL than the signed one.
                None if service.is_none() && is_ttl_lowered(snapshot, name, rtype, ttl_secs) => return None,
                None if !params.may_sign => return Some(Err(MissingSignatureError)),
                None => {
                    let owner = Name::from_wire(&wildcard.as_ref().unwrap_or(name).to_vec())?;
                    let covered = CoveredRrset { owner_hash: hash, owner: &owner, rtype, ttl_secs };
                    let records = parse_records(&buf[..body.end], &mut { query.question_end }, answers)?;
                    match self.compute_signature(signer, signing_key, fingerprint, &covered, &records) {
                        Ok(signature) => signature,
                        Err(_) => return Some(Err(MissingSignatureError)),
                    }
                }
            };

            let (header_buf, rdata) =
                buf[offset..offset + rr_header.len() + rrsig_len].split_at_mut(rr_header.len());
            header_buf.copy_from_slice(&rr_header);
            signer.write_rrsig(rdata, signing_key, &rrsig_fields, &signature);
            offset += rr_header.len() + rrsig_len;
        }

        let answers = answers + signing_keys.len() as u16;
        let mut out = RecordWriter { buf, offset, limit };
        let mut proof_count = 0;
        if let Some(link) = proof {
            // The apex is a suffix of the query name.
            let apex = HEADER_LEN + name.wire_len() - signer.origin.as_wire().len();
            match self.write_denial_proof(signed_zone, link, (0xc000 | apex as u16).to_be_bytes(), &mut out) {
                Err(MissingSignatureError) => return Some(Err(MissingSignatureError)),
                Ok(None) => return Some(Ok(truncate_response(query, body.header))),
                Ok(Some(records)) => proof_count = records,
            }
        }

        let header = body.header.with_counts(answers, proof_count, 0);
        Some(Ok((out.offset, header)))
    }

    /// Also caches the signature under `fingerprint`. `covered` gives the owner, type and original TTL to
    /// sign.
    #[cold]
    #[inline(never)]
    fn compute_signature(
        &self,
        signer: &ZoneSigner,
        signing_key: &SigningKey,
        fingerprint: RrsetFingerprint,
        covered: &CoveredRrset<'_>,
        records: &[Record],
    ) -> Result<RrsetSignature, RngError> {
        let rdatas: Vec<&[u8]> = records.iter().map(|record| &*record.rdata).collect();
        signer.sign_and_cache(
            &self.snapshot.signing.cache,
            signing_key,
            fingerprint,
            covered,
            &rdatas,
            self.params.unix_secs,
        )
    }

    /// Signs a response whose only record is a SOA, and appends the NSEC or NSEC3 proofs, without rewriting
    /// the response. Returns `None` if this shortcut does not apply, as for NSEC and RRSIG queries or an
    /// unsigned zone.
    fn sign_negative_response(
        &self,
        buf: &mut [u8],
        limit: usize,
        body: &ResponseBody,
    ) -> Option<Result<SignedRecords, MissingSignatureError>> {
        let start = self.query.question_end;
        let signed_zone = self.signed_zone(body.zone)?;
        let [q0, q1, t0, t1] = *buf.get(start..)?.first_chunk()?;
        let is_dnssec_qtype = matches!(self.query.qtype, rtype::NSEC | rtype::RRSIG);
        if is_dnssec_qtype || q0 < 0xc0 || [t0, t1] != rtype::SOA.to_be_bytes() {
            return None;
        }
        let result = (|| {
            let serial = self.snapshot.serial(body.zone);
            let soa = || parse_records(&buf[..body.end], &mut { start }, 1)?.pop();
            let signatures = self.cached_signed_record(signed_zone, None, serial, soa)?;
            let mut out = RecordWriter { buf, offset: body.end, limit };
            let rrsigs = signatures.as_ref().map_or(&[][..], |cached| &cached.rrsigs);
            let mut record_count = rrsigs
                .iter()
                .try_fold(1, |count, rrsig| write_with_owner(&mut out, [q0, q1], rrsig).map(|()| count + 1));
            let mut name_bytes = [0_u8; size_of::<NameBuffer>()];
            for link in signed_zone.denial_proofs(self.name.write_to(&mut name_bytes), body.rcode()).ids() {
                let Some(count) = record_count else { break };
                record_count =
                    self.write_denial_proof(signed_zone, link, [q0, q1], &mut out)?.map(|more| count + more);
            }
            Ok(record_count.map_or_else(
                || truncate_response(self.query, body.header),
                |count| (out.offset, body.header.with_counts(0, count, 0)),
            ))
        })();
        Some(result)
    }

    /// Writes the NSEC or NSEC3 record with the ID `link` in `signed_zone`, and its signatures, to `out`.
    /// Returns the number of records written, or `Ok(None)` if they do not fit. `apex` is a compression
    /// pointer to the zone name.
    fn write_denial_proof(
        &self,
        signed_zone: SignedZone<'_>,
        link: NsecId,
        apex: [u8; 2],
        out: &mut RecordWriter<'_>,
    ) -> Result<Option<u16>, MissingSignatureError> {
        let cached =
            self.cached_signed_record(signed_zone, Some(link), 0, || Some(signed_zone.denial_record(link)))?;
        let Some(cached) = cached.as_ref() else { return Err(MissingSignatureError) };
        let offset = out.offset;
        let can_compress_owner = !cached.owner_prefix.is_empty() && offset <= POINTER_OFFSET_MAX;
        let owner = if can_compress_owner { (0xc000 | offset as u16).to_be_bytes() } else { apex };
        let mut write = || {
            out.write_bytes(&cached.owner_prefix)?;
            write_with_owner(out, apex, &cached.record)?;
            for rrsig in &cached.rrsigs {
                if !can_compress_owner {
                    out.write_bytes(&cached.owner_prefix)?;
                }
                write_with_owner(out, owner, rrsig)?;
            }
            Some(1 + cached.rrsigs.len() as u16)
        };
        Ok(write())
    }

    /// Returns the signed NSEC or NSEC3 record with the ID `link`, or the SOA's signatures if `link` is
    /// `None`. If the cache has no valid entry for `serial` (the SOA serial, or 0 for other records), calls
    /// `build_record`, signs the record and caches it.
    fn cached_signed_record(
        &self,
        signed_zone: SignedZone<'_>,
        link: Option<NsecId>,
        serial: u32,
        build_record: impl Fn() -> Option<Record>,
    ) -> Result<Guard<Option<Arc<PresignedRecord>>>, MissingSignatureError> {
        let cache_slot = signed_zone.denial.cache_slot(link);
        let salt = signed_zone.signer.salt;
        let current = cache_slot.load();
        let is_valid = |cached: &Arc<PresignedRecord>| {
            (cached.salt, cached.serial) == (salt, serial)
                && cached.usable_period.contains(&self.params.unix_secs)
        };
        if current.as_ref().is_some_and(is_valid) {
            return Ok(current);
        }

        let Record { owner, rtype, ttl_secs, rdata } = build_record().ok_or(MissingSignatureError)?;
        let zone_ttl_secs = if link.is_none() { signed_zone.denial.soa_ttl_secs } else { ttl_secs };
        let covered = CoveredRrset::new(&owner, rtype, zone_ttl_secs);
        let SigningParams { unix_secs, may_sign } = self.params;
        let signatures = &self.snapshot.signing.cache;
        let rrsigs = signed_zone.signer.sign_rrset(signatures, &covered, &[&rdata], unix_secs, may_sign)?;

        let read_time =
            |rrsig: &[u8], offset: usize| rrsig.get(offset..)?.first_chunk().copied().map(u32::from_be_bytes);
        let expiration = rrsigs.iter().filter_map(|rrsig| read_time(rrsig, 8)).min().unwrap_or_default();
        let inception = rrsigs.iter().filter_map(|rrsig| read_time(rrsig, 12)).max().unwrap_or_default();
        let labels_len = owner.as_wire().len() - signed_zone.signer.origin.as_wire().len();
        let cached = PresignedRecord {
            salt,
            serial,
            // An entry whose signatures are due for renewal is checked again in the next second.
            usable_period: u64::from(inception)
                ..u64::from(expiration).saturating_sub(RENEW_BEFORE_EXPIRY_SECS).max(unix_secs + 1),
            owner_prefix: owner.as_wire()[..labels_len].into(),
            record: if link.is_none() {
                Box::default()
            } else {
                encode_without_owner(rtype, ttl_secs, &rdata)
            },
            rrsigs: rrsigs.iter().map(|rrsig| encode_without_owner(rtype::RRSIG, ttl_secs, rrsig)).collect(),
        };

        let cached = Some(Arc::new(cached));
        cache_slot.store(cached.clone());
        // Do not reload `cache_slot`: another thread may be answering from a Snapshot with a different
        // serial.
        Ok(Guard::from_inner(cached))
    }
}

/// Returns whether `ttl_secs`, the TTL of a record in a response, differs from its configured TTL. Only
/// records that are built at query time, such as a service's addresses, can have a lower one.
#[cold]
fn is_ttl_lowered(snapshot: &Snapshot, name: &QueryName, rtype: u16, ttl_secs: u32) -> bool {
    original_ttl(&snapshot.plan, name, rtype).is_some_and(|zone_ttl_secs| zone_ttl_secs != ttl_secs)
}

/// Writes a record from its owner pointer and the bytes that follow it. Returns `None` if it does not fit.
#[inline]
fn write_with_owner(out: &mut RecordWriter<'_>, owner: [u8; 2], rest: &[u8]) -> Option<()> {
    out.write_bytes(&owner)?;
    out.write_bytes(rest)
}

/// Encodes a record without its owner name, starting at the type field.
fn encode_without_owner(rtype: u16, ttl_secs: u32, rdata: &[u8]) -> Box<[u8]> {
    let rr_header =
        RecordHeader { owner: QNAME_POINTER, rtype, ttl_secs, rdata_len: rdata.len() as u16 }.to_bytes();
    [&rr_header[QNAME_POINTER.len()..], rdata].concat().into()
}

/// Returns a response with TC and no records, so that the client retries over TCP.
fn truncate_response(query: &Query, header: ResponseHeader) -> SignedRecords {
    (query.question_end, header.with_counts(0, 0, 0).with_truncated())
}

/// Parses `count` records at `offset`, decompresses their RDATA, and advances `offset`. Returns `None` if
/// they are malformed.
fn parse_records(message: &[u8], offset: &mut usize, count: u16) -> Option<Vec<Record>> {
    let parse_record = |_| {
        let owner = Name::from_message(message, offset)?;
        let &[t0, t1, _, _, s0, s1, s2, s3, l0, l1] = message.get(*offset..)?.first_chunk()?;
        let rtype = u16::from_be_bytes([t0, t1]);
        let start = *offset + RECORD_HEADER_LEN - QNAME_POINTER.len();
        *offset = start + usize::from(u16::from_be_bytes([l0, l1]));
        let raw_rdata = message.get(start..*offset)?;
        let (fixed_len, name_count) = compressible_name_layout(rtype, raw_rdata);
        let mut rdata = raw_rdata[..fixed_len].to_vec();
        let mut pos = start + fixed_len;
        for _ in 0..name_count {
            rdata.extend(decompress_name(message, &mut pos)?);
        }
        rdata.extend(message.get(pos..*offset)?);
        Some(Record { owner, rtype, ttl_secs: u32::from_be_bytes([s0, s1, s2, s3]), rdata: rdata.into() })
    };
    (0..count).map(parse_record).collect()
}
