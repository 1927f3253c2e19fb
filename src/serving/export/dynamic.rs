//! The content of a dynamic zone for its secondaries: what a client without a known place gets.

use std::collections::HashSet;
use std::net::IpAddr;
use std::time::Instant;

use super::signed::Signed;
use super::{UNKNOWN, newer, of_files};
use crate::dns::wire::name::Name;
use crate::dns::zone::content::Content;
use crate::dns::zone::denial::without_type;
use crate::dns::zone::edition::{Edition, with_serial};
use crate::dns::zone::record::{Record, rtype};
use crate::serving::answer::dynamic::steered_route;
use crate::serving::dynamic::zone::DynamicZone;
use crate::serving::snapshot::Snapshot;
use crate::steering::choose::NoCluster;
use crate::steering::deal::members;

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
    ) -> Content {
        let mut records = of_files;
        for name in names {
            self.add(name, &mut records);
        }
        match &self.signed {
            Some(signed) => signed.with_rrsigs(records, |_| true),
            None => Content::new(records),
        }
    }

    fn add(&self, name: &Name, records: &mut Vec<Record>) {
        let Some(holding) = self.zone.holding(name.octets()) else { return };
        let record = |rtype, ttl_s, rdata| Record { owner: name.clone(), rtype, ttl_s, rdata };
        for set in &holding.plain {
            records
                .extend(set.rdatas.iter().map(|rdata| record(set.subject.rtype, set.ttl_s, rdata.clone())));
        }
        let plan = &*self.snapshots[0].plan;
        let mut types_down = Vec::new();
        for rtype in [rtype::A, rtype::AAAA] {
            let Some(route) = steered_route(plan, self.number, holding, rtype) else { continue };
            let route = plan.route(route);
            let client = plan.client(route, None, UNKNOWN);
            let placed = plan.place(route, &client);
            let mut picks = self.snapshots.iter().map(|of| of.pick(route, holding, &placed, client.whose, 0));
            let picked = picks.find(|picked| !matches!(picked, Err(NoCluster::AllDown)));
            let addresses: Vec<IpAddr> = match picked {
                Some(Err(_)) => {
                    types_down.push(rtype);
                    continue;
                }
                Some(Ok(picked)) => {
                    members(picked.members).map(|at| picked.addresses[usize::from(at)]).collect()
                }
                // A rule keeps this client from all clusters that wrote the name. The name must exist all the same.
                None => holding
                    .steered
                    .iter()
                    .filter(|of| of.subject.rtype == rtype)
                    .take(1)
                    .flat_map(|of| of.addresses())
                    .collect(),
            };
            records.extend(addresses.into_iter().map(|address| match address {
                IpAddr::V4(v4) => record(rtype, route.ttl_s, v4.octets().into()),
                IpAddr::V6(v6) => record(rtype, route.ttl_s, v6.octets().into()),
            }));
        }
        let signed = self.signed.as_ref().filter(|_| self.zone.has_link(name));
        let link = signed.and_then(|signed| self.zone.link(name.octets(), signed.link_ttl_s()));
        records.extend(link.map(|link| types_down.into_iter().fold(link, without_type)));
    }
}

/// The next edition of a dynamic zone whose files and keys are those of `last`: makes and signs only the names that
/// were written since. `None`: nothing was written, or the zone's keys cannot be used.
pub fn next_written(
    all_up: &Snapshot,
    number: u32,
    last: &Edition,
    now: Instant,
    unix_s: u64,
) -> Option<Edition> {
    let zone = all_up.written(number).filter(|zone| Some(zone.version()) != last.version())?;
    let Some(mut names) = last.version().and_then(|version| zone.touched_since(version)) else {
        return super::next(all_up, all_up, number, last, true, now, unix_s);
    };
    names.insert(zone.origin());
    let serial = newer(unix_s as u32, last.serial().wrapping_add(1));
    let (soa, mut records, signed) = of_files(all_up, all_up, number, now, unix_s)?;
    records.push(with_serial(soa.clone(), serial));
    let proof = all_up.plan.served[number as usize].dnssec.as_ref().map(|policy| policy.proof);
    let links: Vec<Name> = names.iter().filter_map(|name| Some(proof?.owner(zone.origin(), name))).collect();
    let owners: HashSet<&[u8]> = names.iter().copied().chain(&links).map(Name::octets).collect();
    let rows = Rows { snapshots: [all_up; 2], number, zone, signed };
    let content = last.content().replaced(&owners, &rows.content(names.into_iter(), records));
    Some(last.next(soa, serial, content).of_version(Some(zone.version())))
}
