//! Zone versions: a zone's records at one serial, as secondaries receive them, with the IXFR diffs from
//! earlier serials.

use std::sync::Arc;

use super::record::{Record, rtype};
use super::transfer_data::{self, WireRecord, WireRecordList};
use super::transfer_status::TransferLog;
use crate::dns::wire::digest::stable_digest;
use crate::dns::wire::name::Name;

/// The maximum number of diffs retained. A secondary that is further behind gets a full transfer.
const DIFFS_MAX: usize = 100;

/// A zone's records at one serial, with the diffs that led to them. Immutable.
#[derive(Clone, Debug)]
pub struct ZoneVersion {
    serial: u32,
    soa: Record,
    records: Arc<WireRecordList>,
    /// The diffs between consecutive serials. The last one ends at this version.
    diffs: Vec<Arc<ZoneDiff>>,
    /// Serials up to this one may have been published with different records, so no diff starts from them.
    tainted_serial: Option<u32>,
    /// The transfers of this zone to each secondary.
    transfers: Arc<TransferLog>,
    /// The version of the dynamic zone that the records came from; `None` for other zones.
    dynamic_version: Option<u64>,
}

/// What is stored in the state directory about a zone's latest version, for the next start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ZoneCheckpoint {
    pub serial: u32,
    /// The first 64 bits of the SHA-256 of the records.
    pub digest: u64,
    /// Serials up to this one may have been published with different records.
    pub tainted_serial: Option<u32>,
    /// For a zone that follows health (`export = "health"`), the Unix time in seconds at which it got this
    /// serial.
    pub assigned_unix_secs: Option<u64>,
}

/// The maximum serial increase at a restart. It is half of the largest increase that RFC 1982 §3.2 counts as
/// newer, which leaves headroom for later serials.
const SERIAL_JUMP_MAX: u64 = 1 << 30;

impl ZoneCheckpoint {
    /// Returns the first SOA serial after a restart, for a zone whose records change with node health, by
    /// adding the seconds since this checkpoint. The serial increases at most once per second, so the result
    /// is newer than any secondary's, even if the checkpoint comes from an old backup.
    pub(crate) fn serial_after_restart(&self, unix_secs: u64) -> u32 {
        let elapsed_secs = self.assigned_unix_secs.map_or(0, |assigned| unix_secs.saturating_sub(assigned));
        self.serial.wrapping_add(elapsed_secs.clamp(1, SERIAL_JUMP_MAX) as u32)
    }
}

/// The difference between two consecutive serials.
#[derive(Debug)]
pub(crate) struct ZoneDiff {
    /// The SOA record before the change.
    pub old_soa: Box<[u8]>,
    /// The serial before the change.
    pub old_serial: u32,
    /// Records that were removed.
    pub removed: WireRecordList,
    /// The SOA record after the change.
    pub new_soa: Box<[u8]>,
    /// Records that were added.
    pub added: WireRecordList,
}

impl ZoneVersion {
    /// Creates a version without a known predecessor, and so without IXFR diffs.
    pub(crate) fn new(soa: Record, serial: u32, records: WireRecordList) -> ZoneVersion {
        let soa = with_serial(soa, serial);
        let records = Arc::new(records);
        ZoneVersion {
            serial,
            soa,
            records,
            diffs: Vec::new(),
            tainted_serial: None,
            transfers: Arc::default(),
            dynamic_version: None,
        }
    }

    /// If the previous run published different records under this serial or a newer one, it is unknown which
    /// records secondaries have, so the checkpoint's serial is marked as tainted: no IXFR diff starts from
    /// it.
    pub(crate) fn resume_from(self, checkpoint: ZoneCheckpoint) -> ZoneVersion {
        let conflicting = self.conflicts_with(checkpoint).then_some(checkpoint.serial);
        let tainted_serial = match (conflicting, checkpoint.tainted_serial) {
            (Some(conflicting), Some(tainted_serial)) if is_newer_serial(tainted_serial, conflicting) => {
                Some(tainted_serial)
            }
            (conflicting, tainted_serial) => conflicting.or(tainted_serial),
        };
        ZoneVersion { tainted_serial, ..self }
    }

    /// Returns whether this version's serial or records differ from those that a previous run saved in
    /// `checkpoint`, although its serial is not newer. Secondaries would ignore such a version.
    pub fn conflicts_with(&self, checkpoint: ZoneCheckpoint) -> bool {
        !is_newer_serial(self.serial, checkpoint.serial)
            && (self.serial, self.checkpoint().digest) != (checkpoint.serial, checkpoint.digest)
    }

    pub fn checkpoint(&self) -> ZoneCheckpoint {
        let soa = transfer_data::encode_record(&with_serial(self.soa.clone(), 0));
        ZoneCheckpoint {
            serial: self.serial,
            digest: stable_digest([&soa, self.records.as_bytes()]),
            tainted_serial: self.tainted_serial,
            assigned_unix_secs: None,
        }
    }

    /// Creates the next version with the given serial. Retains at most `DIFFS_MAX` diffs, and only while they
    /// are smaller than the zone (RFC 1995 §5). If the serial does not increase, all diffs are dropped: a
    /// secondary at an earlier serial could have either set of records, so it gets a full transfer.
    pub(crate) fn next_version(&self, soa: Record, serial: u32, records: WireRecordList) -> ZoneVersion {
        let soa = with_serial(soa, serial);
        let (removed, added) = self.records.diff(&records);
        let diff = ZoneDiff {
            old_soa: transfer_data::encode_record(&self.soa).into(),
            old_serial: self.serial,
            removed,
            new_soa: transfer_data::encode_record(&soa).into(),
            added,
        };

        let mut diffs = self.diffs.clone();
        let mut tainted_serial = self.tainted_serial;
        if !is_newer_serial(serial, self.serial) {
            diffs.clear();
            tainted_serial = tainted_serial
                .filter(|tainted_serial| is_newer_serial(*tainted_serial, self.serial))
                .or(Some(self.serial));
        } else if tainted_serial.is_none_or(|tainted_serial| is_newer_serial(self.serial, tainted_serial)) {
            diffs.push(Arc::new(diff));
        }

        let mut total_bytes = 0;
        let fitting = diffs.iter().rev().take(DIFFS_MAX).take_while(|diff| {
            total_bytes += diff.removed.byte_len() + diff.added.byte_len();
            total_bytes <= records.byte_len()
        });
        let retained = fitting.count();
        diffs.drain(..diffs.len() - retained);

        ZoneVersion {
            serial,
            soa,
            records: Arc::new(records),
            diffs,
            tainted_serial,
            transfers: Arc::clone(&self.transfers),
            dynamic_version: None,
        }
    }

    /// Records which version of a dynamic zone the records came from, so that the next one can be built from
    /// only the names changed since.
    pub(crate) fn with_dynamic_version(self, dynamic_version: Option<u64>) -> ZoneVersion {
        ZoneVersion { dynamic_version, ..self }
    }

    pub(crate) fn dynamic_version(&self) -> Option<u64> {
        self.dynamic_version
    }

    /// Returns the serial under which a previous run published different records, if it is not older than
    /// this version's. Secondaries that have that serial ignore this version.
    pub fn shadowing_serial(&self) -> Option<u32> {
        self.tainted_serial.filter(|tainted_serial| !is_newer_serial(self.serial, *tainted_serial))
    }

    /// All versions of a zone share this log.
    pub fn transfers(&self) -> &TransferLog {
        &self.transfers
    }

    pub fn serial(&self) -> u32 {
        self.serial
    }

    pub fn origin(&self) -> &Name {
        &self.soa.owner
    }

    pub(crate) fn soa(&self) -> &Record {
        &self.soa
    }

    /// Returns all records except the SOA.
    pub(crate) fn records(&self) -> &Arc<WireRecordList> {
        &self.records
    }

    /// Returns `None` if no retained diff starts at `serial`.
    pub(crate) fn diffs_since(&self, serial: u32) -> Option<&[Arc<ZoneDiff>]> {
        let index = self.diffs.iter().position(|diff| diff.old_serial == serial)?;
        Some(&self.diffs[index..])
    }

    /// Returns whether this version has the given records and SOA, ignoring the serial.
    pub(crate) fn has_same_content(&self, soa: &Record, records: &WireRecordList) -> bool {
        with_serial(soa.clone(), self.serial) == self.soa && *self.records == *records
    }
}

/// Returns whether `serial` is newer than `than` in serial number arithmetic (RFC 1982 §3.2).
pub fn is_newer_serial(serial: u32, than: u32) -> bool {
    serial.wrapping_sub(than).cast_signed() > 0
}

pub(crate) fn with_serial(mut soa: Record, serial: u32) -> Record {
    if soa.rtype == rtype::SOA
        && let Some(offset) = soa.rdata.len().checked_sub(20)
    {
        soa.rdata[offset..offset + 4].copy_from_slice(&serial.to_be_bytes());
    }
    soa
}

/// Reads the serial from SOA RDATA, compressed or not. It is the first of the five numbers at the end.
pub(crate) fn read_soa_serial(rdata: &[u8]) -> Option<u32> {
    let offset = rdata.len().checked_sub(20)?;
    Some(u32::from_be_bytes(rdata[offset..offset + 4].try_into().ok()?))
}

impl ZoneDiff {
    /// Returns the record at `index` in IXFR order (RFC 1995 §4): the old SOA, removed records, the new SOA,
    /// then added records.
    pub(crate) fn record_at(&self, index: usize) -> Option<WireRecord<'_>> {
        let removed_count = self.removed.len();
        let added_count = self.added.len();
        match index {
            0 => Some(WireRecord::from_wire(&self.old_soa)),
            index if index <= removed_count => Some(self.removed.record_at(index - 1)),
            index if index == removed_count + 1 => Some(WireRecord::from_wire(&self.new_soa)),
            index if index < removed_count + 2 + added_count => {
                Some(self.added.record_at(index - removed_count - 2))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build_record(owner: &str, rtype: u16, rdata: &[u8]) -> Record {
        Record { owner: Name::parse(owner, None).unwrap(), rtype, ttl_secs: 60, rdata: rdata.into() }
    }

    fn soa_record() -> Record {
        build_record("example.", rtype::SOA, &[&b"\0\0"[..], &[0; 20]].concat())
    }

    fn host_records(hosts: impl IntoIterator<Item = u8>) -> WireRecordList {
        WireRecordList::new(
            hosts.into_iter().map(|host| build_record("a.example.", rtype::A, &[192, 0, 2, host])),
        )
    }

    #[test]
    fn diffs_lead_from_an_old_serial_to_the_current_one() {
        let first = ZoneVersion::new(soa_record(), 7, host_records(0..50));
        let second = first.next_version(soa_record(), 8, host_records(1..50));
        let third = second.next_version(soa_record(), 10, host_records(1..51));
        assert_eq!(third.serial(), 10);
        assert_eq!(read_soa_serial(&third.soa().rdata), Some(10));
        let diffs = third.diffs_since(7).unwrap();
        assert_eq!(diffs.iter().map(|diff| diff.old_serial).collect::<Vec<_>>(), [7, 8]);
        assert_eq!((diffs[0].removed.len(), diffs[0].added.len()), (1, 0));
        assert_eq!((diffs[1].removed.len(), diffs[1].added.len()), (0, 1));
        assert_eq!(third.diffs_since(8).unwrap().len(), 1);
        assert!(third.diffs_since(9).is_none() && third.diffs_since(10).is_none());
    }

    #[test]
    fn diffs_are_dropped_if_too_large_too_many_or_serial_does_not_increase() {
        let first = ZoneVersion::new(soa_record(), 7, host_records(0..10));
        assert!(
            first.next_version(soa_record(), 8, host_records(100..110)).diffs_since(7).is_none(),
            "the diff is twice the size of the zone"
        );
        assert!(
            first.next_version(soa_record(), 6, host_records(0..9)).diffs_since(7).is_none(),
            "the serial decreased"
        );
        assert!(
            first.next_version(soa_record(), 7, host_records(0..9)).diffs_since(7).is_none(),
            "the serial is unchanged"
        );
        let many =
            (8..300).fold(ZoneVersion::new(soa_record(), 7, host_records(0..200)), |version, serial| {
                version.next_version(soa_record(), serial, host_records((serial % 2) as u8..200))
            });
        assert_eq!(many.diffs_since(299 - DIFFS_MAX as u32).map(<[_]>::len), Some(DIFFS_MAX));
        assert!(many.diffs_since(298 - DIFFS_MAX as u32).is_none());
    }

    /// A secondary whose serial was published twice would get an empty diff and keep the wrong records.
    #[test]
    fn no_diff_starts_from_a_reused_serial() {
        for serials in [[7, 7, 8, 9], [10, 9, 10, 11]] {
            let mut version = ZoneVersion::new(soa_record(), serials[0], host_records(0..50));
            for (serial, hosts) in serials[1..].iter().zip(1..) {
                version = version.next_version(soa_record(), *serial, host_records(hosts..50));
            }
            assert!(
                version.diffs_since(serials[0]).is_none() && version.diffs_since(serials[1]).is_none(),
                "{serials:?}"
            );
            assert_eq!(version.shadowing_serial(), None, "{serials:?}");
            let last = version.next_version(soa_record(), 20, host_records(0..50));
            assert!(last.diffs_since(serials[3]).is_some(), "{serials:?}: diff from a new serial");
        }
    }

    #[test]
    fn checkpoint_of_previous_run_decides_whether_serial_is_trusted() {
        let before = ZoneVersion::new(soa_record(), 7, host_records(0..50)).checkpoint();
        let same = ZoneVersion::new(soa_record(), 7, host_records(0..50));
        assert!(!same.conflicts_with(before));
        assert!(
            same.resume_from(before)
                .next_version(soa_record(), 8, host_records(1..50))
                .diffs_since(7)
                .is_some()
        );
        let other = ZoneVersion::new(soa_record(), 7, host_records(1..50));
        assert!(other.conflicts_with(before));
        assert!(
            other
                .resume_from(before)
                .next_version(soa_record(), 8, host_records(0..49))
                .diffs_since(7)
                .is_none()
        );
        assert!(!ZoneVersion::new(soa_record(), 8, host_records(1..50)).conflicts_with(before));
        // A restart without a stored checkpoint must not make the serial trustworthy.
        let forgotten =
            ZoneVersion::new(soa_record(), 7, host_records(1..50)).resume_from(before).checkpoint();
        let restarted = ZoneVersion::new(soa_record(), 7, host_records(1..50)).resume_from(forgotten);
        assert!(restarted.next_version(soa_record(), 8, host_records(2..50)).diffs_since(7).is_none());
    }

    #[test]
    fn server_restored_from_old_backup_starts_ahead_of_all_secondaries() {
        let backup = ZoneCheckpoint {
            serial: 2_026_010_107,
            digest: 0,
            tainted_serial: None,
            assigned_unix_secs: Some(1_000),
        };
        // Since the backup, the zone changed every second, and its secondaries have those serials.
        let newest = backup.serial + 86_400;
        assert!(is_newer_serial(backup.serial_after_restart(1_000 + 86_401), newest));
        assert_eq!(backup.serial_after_restart(1_000), backup.serial + 1);
        for checkpoint in [ZoneCheckpoint { assigned_unix_secs: None, ..backup }, backup] {
            assert!(
                is_newer_serial(checkpoint.serial_after_restart(u64::MAX), checkpoint.serial)
                    && is_newer_serial(checkpoint.serial_after_restart(0), checkpoint.serial)
            );
        }
    }

    /// RFC 1982 §3.2.
    #[test]
    fn serials_wrap_around() {
        assert!(
            is_newer_serial(0, u32::MAX)
                && is_newer_serial(5, 4)
                && !is_newer_serial(4, 5)
                && !is_newer_serial(4, 4)
        );
    }

    #[test]
    fn diff_records_are_in_ixfr_order() {
        let diff = ZoneVersion::new(soa_record(), 7, host_records(0..9)).next_version(
            soa_record(),
            8,
            host_records(1..10),
        );
        let diff = &diff.diffs_since(7).unwrap()[0];
        let rows: Vec<_> = (0..).map_while(|index| diff.record_at(index)).map(|row| row.rtype()).collect();
        assert_eq!(rows, [rtype::SOA, rtype::A, rtype::SOA, rtype::A]);
        assert_eq!(read_soa_serial(diff.record_at(0).unwrap().rdata()), Some(7));
        assert_eq!(read_soa_serial(diff.record_at(2).unwrap().rdata()), Some(8));
    }
}
