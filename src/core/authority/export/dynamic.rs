//! Builds the content of a dynamic zone for its secondaries: what a client of unknown location gets.

use std::collections::HashSet;
use std::time::Instant;

use super::dnssec::ExportSigner;
use super::{UNKNOWN_CLIENT, collect_configured_records, newer_serial};
use crate::authority::dynamic::zone::DynamicZone;
use crate::authority::snapshot::Snapshot;
use crate::authority::snapshot::view::ServiceView;
use crate::dns::wire::name::Name;
use crate::dns::zone::denial::remove_type;
use crate::dns::zone::record::{Record, rtype};
use crate::dns::zone::transfer_data::WireRecordList;
use crate::dns::zone::version::{ZoneVersion, with_serial};
use crate::steering::choose::NoClusterReason;

/// Builds the records that secondaries get for the names of a dynamic zone.
pub(super) struct DynamicZoneExporter<'s> {
    /// The Snapshot that chooses the addresses of steered names, and one with all nodes up for when the first
    /// gives SERVFAIL.
    pub(super) snapshots: [&'s Snapshot; 2],
    pub(super) zone_index: u32,
    pub(super) zone: &'s DynamicZone,
    pub(super) signer: Option<ExportSigner<'s>>,
}

impl DynamicZoneExporter<'_> {
    /// Builds the zone transfer records of `names` in a dynamic zone, with their signatures and NSEC or NSEC3
    /// records if it is signed. `configured_records` are included too: the SOA with its new serial, and the
    /// other configured records of the apex.
    pub(super) fn build_content<'n>(
        &self,
        names: impl Iterator<Item = &'n Name>,
        configured_records: Vec<Record>,
    ) -> WireRecordList {
        let mut records = configured_records;
        for name in names {
            self.append_name_records(name, &mut records);
        }
        match &self.signer {
            Some(signer) => signer.sign_records(records, |_| true),
            None => WireRecordList::new(records),
        }
    }

    /// Appends the served RRsets of `name`, and its NSEC or NSEC3 record, to `records`.
    fn append_name_records(&self, name: &Name, records: &mut Vec<Record>) {
        let Some(entry) = self.zone.entry(name.as_wire()) else { return };
        let record = |rtype, ttl_secs, rdata| Record { owner: name.clone(), rtype, ttl_secs, rdata };
        for rrset in &entry.unsteered {
            records.extend(
                rrset.rdatas.iter().map(|rdata| record(rrset.key.rtype, rrset.ttl_secs, rdata.clone())),
            );
        }

        let mut types_down = Vec::new();
        for rtype in [rtype::A, rtype::AAAA, rtype::CNAME] {
            let Some(any_write) = entry.steered.iter().find(|write| write.key.rtype == rtype) else {
                continue;
            };
            let services =
                self.snapshots.map(|snapshot| snapshot.dynamic_service_view(self.zone_index, entry, rtype));
            let [Some(current), Some(all_up)] = services else { continue };
            let mut answers = [current, all_up].into_iter().map(|service| steered_rdatas(service, rtype));
            let rdatas = match answers.find(|answer| *answer != Err(NoClusterReason::AllDown)) {
                Some(Ok(rdatas)) => rdatas,
                Some(Err(_)) => {
                    types_down.push(rtype);
                    continue;
                }
                // A rule excludes this client from all clusters that wrote the name. The name must still
                // exist.
                None => any_write.rdatas.clone(),
            };
            records.extend(rdatas.into_iter().map(|rdata| record(rtype, current.route.ttl_secs, rdata)));
        }

        let signer = if self.zone.has_nsec(name) { self.signer.as_ref() } else { None };
        let nsec = signer.and_then(|signer| self.zone.nsec_record(name.as_wire(), signer.nsec_ttl_secs()));
        records.extend(nsec.map(|nsec| types_down.into_iter().fold(nsec, remove_type)));
    }
}

/// Returns the RDATA that a client of unknown location gets: addresses of type `rtype`, or the CNAME target.
fn steered_rdatas(service: ServiceView<'_>, rtype: u16) -> Result<Vec<Box<[u8]>>, NoClusterReason> {
    let ServiceView { snapshot, route, .. } = service;
    let client = snapshot.plan.identify_client(route, None, UNKNOWN_CLIENT);
    let mapping = snapshot.plan.map_client(route, &client);
    let pools = snapshot.pools_for_client(route, &mapping);
    let mut buffer = None;
    let choice = service.choose_cluster_in_pools(pools, &mapping)?;
    if let Some(target) = service.cname_target(pools, &choice, mapping.node_slot) {
        return Ok(vec![target.as_wire().into()]);
    }
    let addresses =
        service.select_addresses(pools, &choice, (mapping.node_slot, client.source, 0), &mut buffer);
    Ok(addresses.as_bytes().chunks_exact(if rtype == rtype::AAAA { 16 } else { 4 }).map(Box::from).collect())
}

/// Rebuilds and signs only the names written since `previous`, whose configuration and keys must be
/// unchanged. Returns `None` if nothing was written or the keys are unusable.
pub fn build_incremental_version(
    all_up: &Snapshot,
    zone_index: u32,
    previous: &ZoneVersion,
    now: Instant,
    unix_secs: u64,
) -> Option<ZoneVersion> {
    let zone =
        all_up.dynamic_zone(zone_index).filter(|zone| Some(zone.version()) != previous.dynamic_version())?;
    let Some(mut names) = previous.dynamic_version().and_then(|version| zone.names_changed_since(version))
    else {
        return super::build_next_version(all_up, all_up, zone_index, previous, true, now, unix_secs);
    };
    names.insert(zone.origin());
    let serial = newer_serial(unix_secs as u32, previous.serial().wrapping_add(1));
    let (soa, mut records, signer) = collect_configured_records(all_up, all_up, zone_index, now, unix_secs)?;
    records.push(with_serial(soa.clone(), serial));
    let denial_method =
        all_up.plan.served_zones[zone_index as usize].dnssec.as_ref().map(|policy| policy.denial_method);
    let nsec_owners: Vec<Name> =
        names.iter().filter_map(|name| Some(denial_method?.record_owner(zone.origin(), name))).collect();
    let owners: HashSet<&[u8]> = names.iter().copied().chain(&nsec_owners).map(Name::as_wire).collect();
    let exporter = DynamicZoneExporter { snapshots: [all_up; 2], zone_index, zone, signer };
    let content =
        previous.records().replace_owners(&owners, &exporter.build_content(names.into_iter(), records));
    Some(previous.next_version(soa, serial, content).with_dynamic_version(Some(zone.version())))
}
