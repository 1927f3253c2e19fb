//! The records that a signed zone has beside its data: RRSIG, and NSEC or NSEC3.

use std::collections::HashSet;
use std::sync::Arc;

use crate::dns::dnssec::signer::{CoveredRrset, ZoneSigner};
use crate::dns::zone::denial::{DenialChain, NsecId, remove_type};
use crate::dns::zone::record::{Record, rtype};
use crate::dns::zone::transfer_data::WireRecordList;
use crate::serving::snapshot::Snapshot;

const ADDRESS_TYPES: [u16; 2] = [rtype::A, rtype::AAAA];

/// What signs a zone for its secondaries.
pub(super) struct Signed<'s> {
    snapshot: &'s Snapshot,
    signer: &'s Arc<ZoneSigner>,
    denial: &'s DenialChain,
    unix_s: u64,
}

impl<'s> Signed<'s> {
    /// What signs this zone; `None`: the zone is not signed, or its keys cannot be used.
    pub(super) fn new(snapshot: &'s Snapshot, zone: u32, unix_s: u64) -> Option<Signed<'s>> {
        let (signer, denial) = (snapshot.signing.signer(zone)?, snapshot.plan.zones.denial_chain(zone)?);
        Some(Signed { snapshot, signer, denial, unix_s })
    }

    /// All records of the zone but the SOA, with their signatures and that of `soa`, which must have its new serial.
    pub(super) fn content(&self, soa: &Record, records: Vec<Record>) -> WireRecordList {
        let present: HashSet<(Option<NsecId>, u16)> = records
            .iter()
            .filter(|record| ADDRESS_TYPES.contains(&record.rtype))
            .map(|record| (self.denial.find_matching(record.owner.as_wire()), record.rtype))
            .collect();
        // An address family that is down has no records, so its type must leave the proof too.
        let proofs = self.denial.ids().map(|link| {
            let is_missing =
                |rtype: &u16| self.denial.has_type(link, *rtype) && !present.contains(&(Some(link), *rtype));
            ADDRESS_TYPES.into_iter().filter(is_missing).fold(self.denial.record(link), remove_type)
        });
        let mut records: Vec<Record> = records.into_iter().chain(proofs).collect();
        records.push(soa.clone());
        self.with_rrsigs(records, |record| self.is_signed(record))
    }

    /// The TTL of the zone's NSEC or NSEC3 records.
    pub(super) fn link_ttl_s(&self) -> u32 {
        self.denial.ttl_secs
    }

    /// These records but the SOA, with the signatures of each RRset whose first record `is_signed`.
    pub(super) fn with_rrsigs(
        &self,
        mut records: Vec<Record>,
        is_signed: impl Fn(&Record) -> bool,
    ) -> WireRecordList {
        records.sort_by(|a, b| (&a.owner, a.rtype).cmp(&(&b.owner, b.rtype)));
        let sets = records.chunk_by(|a, b| a.owner == b.owner && a.rtype == b.rtype);
        let rrsigs: Vec<Record> =
            sets.filter(|set| is_signed(&set[0])).flat_map(|set| self.rrsigs(set)).collect();
        records.extend(rrsigs);
        WireRecordList::new(records)
    }

    /// Whether a record is signed: neither glue, nor the NS records of a delegation (RFC 4035 §2.2).
    fn is_signed(&self, record: &Record) -> bool {
        if record.rtype == self.denial.rtype() {
            return true;
        }
        let Some(link) = self.denial.find_matching(record.owner.as_wire()) else { return false };
        let is_apex = record.owner == self.signer.origin;
        let is_cut = || !is_apex && self.denial.has_type(link, rtype::NS);
        is_apex || record.rtype == rtype::DS || !is_cut()
    }

    fn rrsigs(&self, set: &[Record]) -> Vec<Record> {
        let Record { owner, rtype, .. } = &set[0];
        // RFC 2181 §5.2: all records of a set have one TTL, the least.
        let ttl_s = set.iter().map(|record| record.ttl_secs).min().unwrap_or_default();
        let covered = CoveredRrset::new(owner, *rtype, ttl_s);
        let rdatas: Vec<&[u8]> = set.iter().map(|record| &*record.rdata).collect();
        let signatures = &self.snapshot.signing.cache;
        let made =
            self.signer.sign_rrset(signatures, &covered, &rdatas, self.unix_s, true).unwrap_or_default();
        let record = |rdata| Record { owner: owner.clone(), rtype: rtype::RRSIG, ttl_secs: ttl_s, rdata };
        made.into_iter().map(record).collect()
    }
}
