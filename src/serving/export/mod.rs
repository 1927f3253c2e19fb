//! Makes the content of zones for secondaries: their records, with the answers that an unknown client would get for steered names.
//!
//! ```text
//! plan     as if every node were up, except those that the files exclude; the serial is the file's
//! health   as it is now; the serial is the time of the last change
//! ```
//!
//! The serial of a signed zone is the time of the last change in either case, since signatures are renewed between
//! reloads.
//!
//! Answers come from [`respond`], so that a secondary never serves what this server would not.

pub mod dynamic;
pub mod notice;
pub mod secondaries;
mod signed;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Instant;

use self::dynamic::Rows;
use self::signed::Signed;
use crate::dns::wire::name::Name;
use crate::dns::wire::query::{BUFFER_LEN_MIN, HEADER_LEN, rcode};
use crate::dns::zone::record::{CLASS_IN, Record, rtype};
use crate::dns::zone::transfer_data::WireRecordList;
use crate::dns::zone::version::{ZoneCheckpoint, ZoneVersion, is_newer_serial, with_serial};
use crate::serving::answer::respond::respond;
use crate::serving::answer::worker::{Now, Reply, Transport, Worker};
use crate::serving::plan::Plan;
use crate::serving::snapshot::Snapshot;

/// The longest DNS message.
const MESSAGE: usize = 65_535;
/// The address of a client without a known place.
const UNKNOWN: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// Gives an edition to each zone that secondaries may transfer: the next one after `last`, if there was one.
///
/// A zone with serials of its own (it follows health, or is signed) begins as if all nodes were up. Its
/// serial is the newest of `unix_secs`, the serial of its file, which secondaries may have from before, and
/// the one that follows the serial that was `kept`.
pub fn editions(
    plan: Plan,
    last: &dyn Fn(&Name) -> Option<Arc<ZoneVersion>>,
    kept: &dyn Fn(&Name) -> Option<ZoneCheckpoint>,
    now: Instant,
    unix_s: u64,
) -> Plan {
    if plan.served.iter().all(|zone| zone.records.is_empty()) {
        return plan;
    }
    let snapshot = Snapshot::all_up(Arc::new(plan));
    let editions = (0..).zip(&snapshot.plan.served).map(|(number, zone)| {
        let last = last(&zone.origin);
        if zone.has_own_serials() {
            // The server makes the next edition from the Snapshot in force (`server::exporting`). Until then the last
            // one stays.
            let last = last.filter(|_| !zone.records.is_empty());
            let first = || first(&snapshot, &snapshot, number, kept(&zone.origin), now, unix_s).map(Arc::new);
            // The files have none of a dynamic zone's records: secondaries must not get it empty.
            return if zone.dynamic.is_some() { last } else { last.or_else(first) };
        }
        let (soa, made) = content(&snapshot, &snapshot, number, zone.serial, now, unix_s)?;
        Some(match last {
            Some(last) if last.serial() == zone.serial && last.has_same_content(&soa, &made) => last,
            Some(last) => Arc::new(last.next_version(soa, zone.serial, made)),
            None => {
                let first = ZoneVersion::new(soa, zone.serial, made);
                Arc::new(match kept(&zone.origin) {
                    Some(mark) => first.resume_from(mark),
                    None => first,
                })
            }
        })
    });
    let editions = editions.collect();
    let mut plan = Arc::into_inner(snapshot.plan).expect("the Snapshot was made here, and is gone");
    plan.editions = editions;
    plan
}

/// The newer of two serials (RFC 1982).
fn newer(a: u32, b: u32) -> u32 {
    if is_newer_serial(b, a) { b } else { a }
}

/// The serial with which a zone with serials of its own starts.
pub fn first_serial(of_file: u32, kept: Option<ZoneCheckpoint>, unix_s: u64) -> u32 {
    kept.map(|kept| kept.serial_after_restart(unix_s)).into_iter().fold(newer(unix_s as u32, of_file), newer)
}

/// The first edition since the server's start, of a zone with serials of its own; `kept` is what the state directory
/// has of the one before.
pub fn first(
    snapshot: &Snapshot,
    all_up: &Snapshot,
    zone: u32,
    kept: Option<ZoneCheckpoint>,
    now: Instant,
    unix_s: u64,
) -> Option<ZoneVersion> {
    let served = &snapshot.plan.served[zone as usize];
    let serial = served.initial_serial.into_iter().fold(first_serial(served.serial, kept, unix_s), newer);
    let (soa, made) = content(snapshot, all_up, zone, serial, now, unix_s)?;
    Some(
        ZoneVersion::new(soa, serial, made)
            .with_dynamic_version(snapshot.written(zone).map(|zone| zone.version())),
    )
}

/// The next edition of a zone with serials of its own: if its content changed, or in any case where
/// `whatever` is set. Its serial is `unix_secs`, but newer than that of the last edition.
pub fn next(
    snapshot: &Snapshot,
    all_up: &Snapshot,
    zone: u32,
    last: &ZoneVersion,
    whatever: bool,
    now: Instant,
    unix_s: u64,
) -> Option<ZoneVersion> {
    let (soa, same) = content(snapshot, all_up, zone, last.serial(), now, unix_s)?;
    if !whatever && last.has_same_content(&soa, &same) {
        return None;
    }
    let serial = newer(unix_s as u32, last.serial().wrapping_add(1));
    let (soa, made) = content(snapshot, all_up, zone, serial, now, unix_s)?;
    Some(
        last.next_version(soa, serial, made)
            .with_dynamic_version(snapshot.written(zone).map(|zone| zone.version())),
    )
}

/// A zone's SOA and its other records, whose signatures fit the serial; `None` where nobody may transfer it, or where it is to be signed and its
/// keys cannot be used: secondaries then keep what they have. Where `snapshot` gives SERVFAIL because all is down, takes the answer of
/// `all_up`, since the existence of names must not depend on health.
fn content(
    snapshot: &Snapshot,
    all_up: &Snapshot,
    number: u32,
    serial: u32,
    now: Instant,
    unix_s: u64,
) -> Option<(Record, WireRecordList)> {
    let (soa, mut records, signed) = of_files(snapshot, all_up, number, now, unix_s)?;
    let numbered = with_serial(soa.clone(), serial);
    let content = match (snapshot.written(number), signed) {
        (Some(zone), signed) => {
            records.push(numbered);
            Rows { snapshots: [snapshot, all_up], number, zone, signed }
                .content(zone.names().map(|(name, _)| name), records)
        }
        (None, Some(signed)) => signed.content(&numbered, records),
        (None, None) => WireRecordList::new(records),
    };
    Some((soa, content))
}

/// A zone's SOA, the other records that its files give it, and what signs it; `None` as for [`content`].
fn of_files<'s>(
    snapshot: &'s Snapshot,
    all_up: &Snapshot,
    number: u32,
    now: Instant,
    unix_s: u64,
) -> Option<(Record, Vec<Record>, Option<Signed<'s>>)> {
    let zone = &snapshot.plan.served[number as usize];
    let soa = zone.records.iter().find(|record| record.rtype == rtype::SOA)?.clone();
    let signed = Signed::new(snapshot, number, unix_s);
    if signed.is_none() && zone.dnssec.is_some() {
        return None;
    }
    let mut records: Vec<Record> =
        zone.records.iter().filter(|record| record.rtype != rtype::SOA).cloned().collect();
    let mut buf = vec![0; MESSAGE];
    for (owner, ttl_s, types) in &zone.steered {
        for &rtype in types {
            let answer = [snapshot, all_up].iter().find_map(|snapshot| {
                let answer = ask(snapshot, &mut buf, owner, rtype, now)?;
                // NODATA for an address type means that this family is down, and the other one works.
                (!answer.is_empty() || matches!(rtype, rtype::A | rtype::AAAA)).then_some(answer)
            });
            let answer = answer.into_iter().flatten();
            records.extend(answer.map(|rdata| Record {
                owner: owner.clone(),
                rtype,
                ttl_secs: *ttl_s,
                rdata,
            }));
        }
    }
    Some((soa, records, signed))
}

/// The RDATA of a type (or of ANY) that an unknown client gets; `None` where there is no answer now.
pub fn given(snapshot: &Snapshot, owner: &Name, rtype: u16, now: Instant) -> Option<Vec<Box<[u8]>>> {
    ask(snapshot, &mut vec![0; MESSAGE], owner, rtype, now)
}

/// Queries as an unknown client, and returns the RDATA of the answer, without CNAMEs that lead to it.
fn ask(
    snapshot: &Snapshot,
    buf: &mut [u8],
    owner: &Name,
    asked: u16,
    now: Instant,
) -> Option<Vec<Box<[u8]>>> {
    let question = [owner.as_wire(), &asked.to_be_bytes(), &CLASS_IN.to_be_bytes()].concat();
    let len = HEADER_LEN + question.len();
    buf[..BUFFER_LEN_MIN].fill(0);
    buf[5] = 1;
    buf[HEADER_LEN..len].copy_from_slice(&question);
    let now = Now { instant: now, unix_s: 0 };
    let snapshot = &Snapshot { warming: false, ..snapshot.clone() };
    let reply = respond(snapshot, &mut Worker::default(), now, buf, len, UNKNOWN, Transport::Tcp);
    let Reply::Done(end, fact) = reply else { return None };
    if fact.rcode != rcode::NOERROR {
        return None;
    }
    let (message, answers) = (&buf[..end], u16::from_be_bytes([buf[6], buf[7]]));
    let mut at = len;
    let mut rdatas = Vec::new();
    for _ in 0..answers {
        let is_own = Name::from_message(message, &mut at)? == *owner;
        let &[high, low, .., len_high, len_low] = message.get(at..)?.first_chunk::<10>()?;
        let rdata_len = usize::from(u16::from_be_bytes([len_high, len_low]));
        let rdata = message.get(at + 10..at + 10 + rdata_len)?;
        if is_own && (asked == rtype::ANY || asked == u16::from_be_bytes([high, low])) {
            rdatas.push(rdata.into());
        }
        at += 10 + rdata_len;
    }
    Some(rdatas)
}
