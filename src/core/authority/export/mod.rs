//! Builds zone content for secondaries: the zone's records, with steered names resolved as for a client of
//! unknown location.
//!
//! ```text
//! plan     as if every node were up, except those excluded by the configuration; uses the zone file's serial
//! health   reflects current health; the serial is the time of the last change
//! ```
//!
//! The serial of a signed zone is always the time of the last change, because signatures are renewed between
//! reloads.
//!
//! Answers come from [`respond`], so a secondary never serves anything that this server would not.

mod dnssec;
pub mod dynamic;
pub mod notify;
pub mod secondaries;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Instant;

use self::dnssec::ExportSigner;
use self::dynamic::DynamicZoneExporter;
use crate::authority::answer::respond::respond;
use crate::authority::answer::worker::{QueryTime, ReplyAction, Transport, Worker};
use crate::authority::plan::Plan;
use crate::authority::snapshot::Snapshot;
use crate::dns::wire::name::Name;
use crate::dns::wire::query::{BUFFER_LEN_MIN, HEADER_LEN, rcode};
use crate::dns::zone::record::{CLASS_IN, Record, rtype};
use crate::dns::zone::transfer_data::WireRecordList;
use crate::dns::zone::version::{ZoneCheckpoint, ZoneVersion, is_newer_serial, with_serial};

/// Maximum size of a DNS message, in bytes.
const MESSAGE_MAX: usize = 65_535;
/// The address used for a client of unknown location.
const UNKNOWN_CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// Returns the compiled configuration `plan` with a version (records and serial) of each zone that
/// secondaries may transfer. `find_previous` returns a zone's previous version, and `find_checkpoint` what
/// was saved of it on disk.
///
/// If the server generates a zone's serials (its records follow node health, or it is signed), the zone
/// starts as if all nodes were up. Its serial is the newest of `unix_secs`, the zone file's serial (which
/// secondaries may already have), and the successor of the saved serial.
pub fn attach_zone_versions(
    plan: Plan,
    find_previous: &dyn Fn(&Name) -> Option<Arc<ZoneVersion>>,
    find_checkpoint: &dyn Fn(&Name) -> Option<ZoneCheckpoint>,
    now: Instant,
    unix_secs: u64,
) -> Plan {
    if plan.served_zones.iter().all(|zone| zone.records.is_empty()) {
        return plan;
    }

    let snapshot = Snapshot::all_up(Arc::new(plan));
    let versions = (0..).zip(&snapshot.plan.served_zones).map(|(zone_index, zone)| {
        let previous = find_previous(&zone.origin);
        if zone.has_generated_serials() {
            // The server builds the next version from the current Snapshot
            // (`server::transfers::zone_export`). Until then, the previous one stays.
            let previous = if zone.records.is_empty() { None } else { previous };
            let build_initial = || {
                build_first_version(
                    &snapshot,
                    &snapshot,
                    zone_index,
                    find_checkpoint(&zone.origin),
                    now,
                    unix_secs,
                )
                .map(Arc::new)
            };
            // The configuration has neither a dynamic zone's records nor an inventory's nodes, and secondaries
            // must not get an empty zone or placeholders.
            let is_incomplete = zone.dynamic.is_some() || snapshot.plan.has_inventory_services(zone_index);
            return if is_incomplete { previous } else { previous.or_else(build_initial) };
        }

        let (soa, content) = build_content(&snapshot, &snapshot, zone_index, zone.serial, now, unix_secs)?;
        Some(match previous {
            Some(previous)
                if previous.serial() == zone.serial && previous.has_same_content(&soa, &content) =>
            {
                previous
            }
            Some(previous) => Arc::new(previous.next_version(soa, zone.serial, content)),
            None => {
                let initial = ZoneVersion::new(soa, zone.serial, content);
                Arc::new(match find_checkpoint(&zone.origin) {
                    Some(checkpoint) => initial.resume_from(checkpoint),
                    None => initial,
                })
            }
        })
    });
    let versions = versions.collect();

    let mut plan =
        Arc::into_inner(snapshot.plan).expect("the local snapshot holds the only reference to the plan");
    plan.zone_versions = versions;
    plan
}

/// Returns the newer of two serials (RFC 1982).
fn newer_serial(a: u32, b: u32) -> u32 {
    if is_newer_serial(b, a) { b } else { a }
}

/// For a zone with generated serials, returns the newest of the Unix time, the zone file's serial, and the
/// successor of the serial in `checkpoint`.
pub fn initial_serial(file_serial: u32, checkpoint: Option<ZoneCheckpoint>, unix_secs: u64) -> u32 {
    checkpoint
        .map(|checkpoint| checkpoint.serial_after_restart(unix_secs))
        .into_iter()
        .fold(newer_serial(unix_secs as u32, file_serial), newer_serial)
}

/// Builds the first version since startup of a zone with generated serials. `all_up` supplies the answers for
/// services that are down in `snapshot`. Returns `None` if the zone is not transferable or its keys are
/// unusable.
pub fn build_first_version(
    snapshot: &Snapshot,
    all_up: &Snapshot,
    zone: u32,
    checkpoint: Option<ZoneCheckpoint>,
    now: Instant,
    unix_secs: u64,
) -> Option<ZoneVersion> {
    let served = &snapshot.plan.served_zones[zone as usize];
    let serial = served
        .initial_serial
        .into_iter()
        .fold(initial_serial(served.serial, checkpoint, unix_secs), newer_serial);
    let (soa, content) = build_content(snapshot, all_up, zone, serial, now, unix_secs)?;
    Some(
        ZoneVersion::new(soa, serial, content)
            .with_dynamic_version(snapshot.dynamic_zone(zone).map(|zone| zone.version())),
    )
}

/// Builds the next version of a zone with generated serials, if its content changed or `force` is set. The
/// serial is `unix_secs`, but always newer than that of `previous`.
pub fn build_next_version(
    snapshot: &Snapshot,
    all_up: &Snapshot,
    zone: u32,
    previous: &ZoneVersion,
    force: bool,
    now: Instant,
    unix_secs: u64,
) -> Option<ZoneVersion> {
    let (soa, candidate) = build_content(snapshot, all_up, zone, previous.serial(), now, unix_secs)?;
    if !force && previous.has_same_content(&soa, &candidate) {
        return None;
    }
    let serial = newer_serial(unix_secs as u32, previous.serial().wrapping_add(1));
    let (soa, content) = build_content(snapshot, all_up, zone, serial, now, unix_secs)?;
    Some(
        previous
            .next_version(soa, serial, content)
            .with_dynamic_version(snapshot.dynamic_zone(zone).map(|zone| zone.version())),
    )
}

/// Builds a zone's SOA and its other records for a zone transfer, signed for `serial`. Returns `None` if the
/// zone is not transferable, or if it should be signed and its keys are unusable; secondaries then keep what
/// they have.
///
/// If `snapshot` gives SERVFAIL because all nodes are down, uses the answer from `all_up`, a snapshot with
/// all nodes healthy, because the existence of names must not depend on health.
fn build_content(
    snapshot: &Snapshot,
    all_up: &Snapshot,
    zone_index: u32,
    serial: u32,
    now: Instant,
    unix_secs: u64,
) -> Option<(Record, WireRecordList)> {
    // A node can be omitted several times a minute, which must not change the serial.
    let snapshot = &snapshot.with_omitted_nodes();
    let (soa, mut records, signer) =
        collect_configured_records(snapshot, all_up, zone_index, now, unix_secs)?;
    let versioned_soa = with_serial(soa.clone(), serial);
    let content = match (snapshot.dynamic_zone(zone_index), signer) {
        (Some(zone), signer) => {
            records.push(versioned_soa);
            DynamicZoneExporter { snapshots: [snapshot, all_up], zone_index, zone, signer }
                .build_content(zone.entries().map(|(name, _)| name), records)
        }
        (None, Some(signer)) => signer.sign_zone(&versioned_soa, records),
        (None, None) => WireRecordList::new(records),
    };
    Some((soa, content))
}

/// Returns the zone's SOA, its other configured records and its signer. See [`build_content`] for `all_up`
/// and `None`.
fn collect_configured_records<'s>(
    snapshot: &'s Snapshot,
    all_up: &Snapshot,
    zone_index: u32,
    now: Instant,
    unix_secs: u64,
) -> Option<(Record, Vec<Record>, Option<ExportSigner<'s>>)> {
    let zone = &snapshot.plan.served_zones[zone_index as usize];
    let soa = zone.records.iter().find(|record| record.rtype == rtype::SOA)?.clone();
    let signer = ExportSigner::new(snapshot, zone_index, unix_secs);
    if signer.is_none() && zone.dnssec.is_some() {
        return None;
    }
    let mut records: Vec<Record> =
        zone.records.iter().filter(|record| record.rtype != rtype::SOA).cloned().collect();
    let mut buf = vec![0; MESSAGE_MAX];
    for (owner, ttl_secs, types) in &zone.steered {
        for &rtype in types {
            let answer = [snapshot, all_up].iter().find_map(|snapshot| {
                let answer = query_rdatas(snapshot, &mut buf, owner, rtype, now)?;
                // NODATA for an address type means that this family is down, and the other one works.
                (!answer.is_empty() || matches!(rtype, rtype::A | rtype::AAAA)).then_some(answer)
            });
            let answer = answer.into_iter().flatten();
            records.extend(answer.map(|rdata| Record {
                owner: owner.clone(),
                rtype,
                ttl_secs: *ttl_secs,
                rdata,
            }));
        }
    }
    Some((soa, records, signer))
}

/// Returns the RDATA of a type (or ANY) that a client of unknown location gets, or `None` if the query
/// currently fails.
pub(crate) fn resolve_rdatas(
    snapshot: &Snapshot,
    owner: &Name,
    rtype: u16,
    now: Instant,
) -> Option<Vec<Box<[u8]>>> {
    query_rdatas(snapshot, &mut vec![0; MESSAGE_MAX], owner, rtype, now)
}

/// Queries `snapshot` as a client of unknown location. Returns the RDATA at `owner`, or `None` unless the
/// response is NOERROR. `buf` is scratch space.
fn query_rdatas(
    snapshot: &Snapshot,
    buf: &mut [u8],
    owner: &Name,
    qtype: u16,
    now: Instant,
) -> Option<Vec<Box<[u8]>>> {
    let question = [owner.as_wire(), &qtype.to_be_bytes(), &CLASS_IN.to_be_bytes()].concat();
    let len = HEADER_LEN + question.len();
    buf[..BUFFER_LEN_MIN].fill(0);
    buf[5] = 1;
    buf[HEADER_LEN..len].copy_from_slice(&question);
    let now = QueryTime { instant: now, unix_secs: 0 };
    let snapshot = &Snapshot { is_warming_up: false, ..snapshot.clone() };
    let reply = respond(snapshot, &mut Worker::default(), now, buf, len, UNKNOWN_CLIENT, Transport::Tcp);
    let ReplyAction::Send(end, info) = reply else { return None };
    if info.rcode != rcode::NOERROR {
        return None;
    }
    let message = &buf[..end];
    let answers = u16::from_be_bytes([buf[6], buf[7]]);
    let mut offset = len;
    let mut rdatas = Vec::new();
    for _ in 0..answers {
        let is_owner = Name::from_message(message, &mut offset)? == *owner;
        let &[high, low, .., len_high, len_low] = message.get(offset..)?.first_chunk::<10>()?;
        let rdata_len = usize::from(u16::from_be_bytes([len_high, len_low]));
        let rdata = message.get(offset + 10..offset + 10 + rdata_len)?;
        if is_owner && (qtype == rtype::ANY || qtype == u16::from_be_bytes([high, low])) {
            rdatas.push(rdata.into());
        }
        offset += 10 + rdata_len;
    }
    Some(rdatas)
}
