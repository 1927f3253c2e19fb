//! The content of a dynamic zone for its secondaries: what a client without a known place gets.

use std::collections::HashSet;
use std::time::Instant;

use super::signed::Signed;
use super::{UNKNOWN, newer, of_files};
use crate::dns::wire::name::Name;
use crate::dns::zone::denial::remove_type;
use crate::dns::zone::record::{Record, rtype};
use crate::dns::zone::transfer_data::WireRecordList;
use crate::dns::zone::version::{ZoneVersion, with_serial};
use crate::serving::dynamic::zone::DynamicZone;
use crate::serving::snapshot::Snapshot;
use crate::serving::snapshot::view::ServiceView;
use crate::steering::choose::NoClusterReason;

/// Makes the records of a dynamic zone's names.
pub(super) struct Rows<'s> {
    /// The Snapshot that chooses the addresses of steered names, and the one with all nodes up, for where that gives SERVFAIL.
    pub(super) snapshots: [&'s Snapshot; 2],
    pub(super) number: u32,
    pub(super) zone: &'s DynamicZone,
    pub(super) signed: Option<Signed<'s>>,
}

impl Rows<'_> {
    /// The records of these names with their signatures and links. `of_files` has the SOA with its new serial, and what else the files give
    /// the apex.
    pub(super) fn content<'n>(
        &self,
        names: impl Iterator<Item = &'n Name>,
        of_files: Vec<Record>,
    ) -> WireRecordList {
        let mut records = of_files;
        for name in names {
            self.add(name, &mut records);
        }
        match &self.signed {
            Some(signed) => signed.with_rrsigs(records, |_| true),
            None => WireRecordList::new(records),
        }
    }

    fn add(&self, name: &Name, records: &mut Vec<Record>) {
        let Some(holding) = self.zone.holding(name.as_wire()) else { return };
        let record = |rtype, ttl_s, rdata| Record { owner: name.clone(), rtype, ttl_secs: ttl_s, rdata };
        for set in &holding.plain {
            records.extend(set.rdatas.iter().map(|rdata| record(set.key.rtype, set.ttl_secs, rdata.clone())));
        }
        let mut types_down = Vec::new();
        for rtype in [rtype::A, rtype::AAAA, rtype::CNAME] {
            let Some(any) = holding.steered.iter().find(|write| write.key.rtype == rtype) else {
                continue;
            };
            let services =
                self.snapshots.map(|snapshot| snapshot.dynamic_service(self.number, holding, rtype));
            let [Some(current), Some(all_up)] = services else { continue };
            let mut answers = [current, all_up].into_iter().map(|service| steered_rdatas(service, rtype));
            let rdatas = match answers.find(|answer| *answer != Err(NoClusterReason::AllDown)) {
                Some(Ok(rdatas)) => rdatas,
                Some(Err(_)) => {
                    types_down.push(rtype);
                    continue;
                }
                // A rule keeps this client from all clusters that wrote the name. The name must exist all the same.
                None => any.rdatas.clone(),
            };
            records.extend(rdatas.into_iter().map(|rdata| record(rtype, current.route.ttl_s, rdata)));
        }
        let signed = self.signed.as_ref().filter(|_| self.zone.has_link(name));
        let link = signed.and_then(|signed| self.zone.link(name.as_wire(), signed.link_ttl_s()));
        records.extend(link.map(|link| types_down.into_iter().fold(link, remove_type)));
    }
}

/// The RDATA of a steered RRset for a client without a known place.
fn steered_rdatas(service: ServiceView<'_>, rtype: u16) -> Result<Vec<Box<[u8]>>, NoClusterReason> {
    let ServiceView { snapshot, route, .. } = service;
    let client = snapshot.plan.client(route, None, UNKNOWN);
    let placed = snapshot.plan.place(route, &client);
    let (pools, mut buffer) = (snapshot.pools_for(route, &placed), None);
    let choice = service.choose_among(pools, &placed)?;
    if let Some(target) = service.target(pools, &choice, placed.slot) {
        return Ok(vec![target.as_wire().into()]);
    }
    let addresses = service.addresses(pools, &choice, (placed.slot, client.source, 0), &mut buffer);
    Ok(addresses.as_bytes().chunks_exact(if rtype == rtype::AAAA { 16 } else { 4 }).map(Box::from).collect())
}

/// The next edition of a dynamic zone whose files and keys are those of `last`: makes and signs only the names that
/// were written since. `None`: nothing was written, or the zone's keys cannot be used.
pub fn next_written(
    all_up: &Snapshot,
    number: u32,
    last: &ZoneVersion,
    now: Instant,
    unix_s: u64,
) -> Option<ZoneVersion> {
    let zone = all_up.written(number).filter(|zone| Some(zone.version()) != last.dynamic_version())?;
    let Some(mut names) = last.dynamic_version().and_then(|version| zone.touched_since(version)) else {
        return super::next(all_up, all_up, number, last, true, now, unix_s);
    };
    names.insert(zone.origin());
    let serial = newer(unix_s as u32, last.serial().wrapping_add(1));
    let (soa, mut records, signed) = of_files(all_up, all_up, number, now, unix_s)?;
    records.push(with_serial(soa.clone(), serial));
    let proof = all_up.plan.served[number as usize].dnssec.as_ref().map(|policy| policy.denial_method);
    let links: Vec<Name> =
        names.iter().filter_map(|name| Some(proof?.record_owner(zone.origin(), name))).collect();
    let owners: HashSet<&[u8]> = names.iter().copied().chain(&links).map(Name::as_wire).collect();
    let rows = Rows { snapshots: [all_up; 2], number, zone, signed };
    let content = last.records().replace_owners(&owners, &rows.content(names.into_iter(), records));
    Some(last.next_version(soa, serial, content).with_dynamic_version(Some(zone.version())))
}
