//! Adds DNSSEC records (RRSIG, and NSEC or NSEC3) to the zone content that secondaries get.

use std::collections::HashSet;
use std::sync::Arc;

use crate::authority::snapshot::Snapshot;
use crate::dns::dnssec::signer::{CoveredRrset, ZoneSigner};
use crate::dns::zone::denial::{DenialChain, NsecId, remove_type};
use crate::dns::zone::record::{Record, rtype};
use crate::dns::zone::transfer_data::WireRecordList;

const ADDRESS_TYPES: [u16; 2] = [rtype::A, rtype::AAAA];

/// Signs a zone's content for its secondaries.
pub(super) struct ExportSigner<'s> {
    snapshot: &'s Snapshot,
    signer: &'s Arc<ZoneSigner>,
    denial: &'s DenialChain,
    unix_secs: u64,
}

impl<'s> ExportSigner<'s> {
    /// Returns `None` if the zone is unsigned or its keys are unusable.
    pub(super) fn new(snapshot: &'s Snapshot, zone: u32, unix_secs: u64) -> Option<ExportSigner<'s>> {
        let signer = snapshot.signing.signer(zone)?;
        let denial = snapshot.plan.zones.denial_chain(zone)?;
        Some(ExportSigner { snapshot, signer, denial, unix_secs })
    }

    /// Returns the signed zone without its SOA: `records`, the denial chain, and all signatures, including
    /// that of `soa`, which must have its new serial.
    pub(super) fn sign_zone(&self, soa: &Record, records: Vec<Record>) -> WireRecordList {
        let present: HashSet<(Option<NsecId>, u16)> = records
            .iter()
            .filter(|record| ADDRESS_TYPES.contains(&record.rtype))
            .map(|record| (self.denial.find_matching(record.owner.as_wire()), record.rtype))
            .collect();
        // An address family that is down has no records, so its type must also be removed from the proof.
        let proofs = self.denial.ids().map(|link| {
            let is_missing =
                |rtype: &u16| self.denial.has_type(link, *rtype) && !present.contains(&(Some(link), *rtype));
            ADDRESS_TYPES.into_iter().filter(is_missing).fold(self.denial.record(link), remove_type)
        });
        let mut records: Vec<Record> = records.into_iter().chain(proofs).collect();
        records.push(soa.clone());
        self.sign_records(records, |record| self.needs_signature(record))
    }

    pub(super) fn nsec_ttl_secs(&self) -> u32 {
        self.denial.ttl_secs
    }

    /// Returns `records` without the SOA, plus signatures for each RRset whose first record satisfies
    /// `needs_signature`.
    pub(super) fn sign_records(
        &self,
        records: Vec<Record>,
        needs_signature: impl Fn(&Record) -> bool,
    ) -> WireRecordList {
        let mut records: Vec<Record> =
            records.into_iter().map(|record| self.signer.omit_absent_cds(record)).collect();
        records.sort_by(|a, b| (&a.owner, a.rtype).cmp(&(&b.owner, b.rtype)));
        let rrsets = records.chunk_by(|a, b| a.owner == b.owner && a.rtype == b.rtype);
        let rrsigs: Vec<Record> = rrsets
            .filter(|rrset| needs_signature(&rrset[0]))
            .flat_map(|rrset| self.sign_rrset(rrset))
            .collect();
        records.extend(rrsigs);
        WireRecordList::new(records)
    }

    /// Returns whether a record must be signed: it is neither glue nor a delegation's NS record
    /// (RFC 4035 §2.2).
    fn needs_signature(&self, record: &Record) -> bool {
        if record.rtype == self.denial.rtype() {
            return true;
        }
        let Some(link) = self.denial.find_matching(record.owner.as_wire()) else { return false };
        let is_apex = record.owner == self.signer.origin;
        let is_delegation = || !is_apex && self.denial.has_type(link, rtype::NS);
        is_apex || record.rtype == rtype::DS || !is_delegation()
    }

    /// Returns the RRSIG records of an RRset, or none if signing fails.
    fn sign_rrset(&self, rrset: &[Record]) -> Vec<Record> {
        let Record { owner, rtype, .. } = &rrset[0];
        // RFC 2181 §5.2: all records of an RRset have the same TTL, the lowest.
        let ttl_secs = rrset.iter().map(|record| record.ttl_secs).min().unwrap_or_default();
        let covered = CoveredRrset::new(owner, *rtype, ttl_secs);
        let rdatas: Vec<&[u8]> = rrset.iter().map(|record| &*record.rdata).collect();
        let signatures = &self.snapshot.signing.cache;
        let signed_rdatas =
            self.signer.sign_rrset(signatures, &covered, &rdatas, self.unix_secs, true).unwrap_or_default();
        let record = |rdata| Record { owner: owner.clone(), rtype: rtype::RRSIG, ttl_secs, rdata };
        signed_rdatas.into_iter().map(record).collect()
    }
}
