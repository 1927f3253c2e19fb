//! What new files take away from viewers. The comparison needs no geography, so that each reload and each start can
//! afford it.
//!
//! ```text
//! Plan       -> Offer: services, and the addresses of their clusters
//! two Offers -> Losses: the services that are gone, and which losses are great
//! ```
//!
//! The names and nodes of a dynamic zone change all the time. So an Offer has only the settings that decide which of them are served, and
//! both Offers are applied to the current records.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::dns::dynamic::rrset_write::RrsetWrite;
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::QueryName;
use crate::dns::zone::lookup::LookupResult;
use crate::dns::zone::record::rtype;
use crate::places::cluster::{ClusterId, IpFamily};
use crate::places::geo::location::Prefix;
use crate::serving::dynamic::DynamicZones;
use crate::serving::dynamic::zone::DynamicZone;
use crate::serving::plan::Plan;

/// A zone loses much if at least one in this many of its services is gone: a file that was cut off lacks the last ones.
const SERVICES_PART: usize = 4;
/// How many names a sentence lists; it counts the others.
const NAMED_MAX: usize = 3;

/// What files offer viewers, in brief.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// The services of each zone.
    pub services: BTreeMap<Arc<str>, BTreeSet<Arc<str>>>,
    /// The clusters that services use, with their numbers of IPv4 and IPv6 addresses. Host names count as addresses.
    pub clusters: BTreeMap<Arc<str>, [usize; 2]>,
    /// Which records each dynamic zone serves.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub dynamic: BTreeMap<Arc<str>, DynamicFilter>,
}

/// The settings of a dynamic zone that decide which of its records are served.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DynamicFilter {
    /// The keys of the clusters in `[dynamic.from]`.
    clusters: BTreeSet<Arc<str>>,
    /// `networks`.
    networks: BTreeSet<String>,
}

/// The records of a dynamic zone that are served.
#[derive(Default)]
struct ServedRecords<'z> {
    /// The names with addresses of clusters, and those with other records. They count apart, since a TXT record replaces no address.
    names: [BTreeSet<&'z Name>; 2],
    /// The addresses of each cluster.
    addresses: BTreeMap<&'z Arc<str>, BTreeSet<IpAddr>>,
}

impl DynamicFilter {
    fn apply<'z>(&self, zone: &'z DynamicZone) -> ServedRecords<'z> {
        let networks: Vec<Prefix> =
            self.networks.iter().filter_map(|network| Prefix::parse(network)).collect();
        let is_allowed = |ip: &IpAddr| networks.iter().any(|network| network.contains(*ip));
        let mut served = ServedRecords::default();
        for write in zone.names().flat_map(|(_, holding)| &holding.written) {
            let RrsetWrite { key: subject, .. } = &**write;
            match subject.writer.cluster() {
                Some(key) if !self.clusters.contains(key) => {}
                Some(key) if write.is_steered() => {
                    for ip in write.addresses().filter(is_allowed) {
                        served.addresses.entry(key).or_default().insert(ip);
                        served.names[0].insert(&subject.owner);
                    }
                }
                _ => _ = served.names[1].insert(&subject.owner),
            }
        }
        served
    }
}

impl Offer {
    /// The offer of a Plan.
    pub fn of(plan: &Plan) -> Offer {
        let mut offer = Offer::default();
        let (mut used, mut zones) =
            (BTreeSet::<ClusterId>::new(), BTreeMap::<u32, BTreeSet<Arc<str>>>::new());
        let (mut last, routes) = (None, plan.routes.iter().filter(|route| route.steers()));
        // The routes of a service follow each other.
        for route in routes.filter(|route| last.replace(route.service) != Some(route.service)) {
            let service = &plan.services[route.service.0 as usize];
            // Without a name pattern, its names fall back to the zone's default service.
            if plan.dynamic(route.zone).is_some_and(|dynamic| dynamic.services[0].pattern != service.owner) {
                continue;
            }
            zones.entry(route.zone).or_default().insert(service.owner.to_string().into());
            used.extend(&plan.policies[usize::from(service.policy.0)].clusters);
            used.extend(service.all_down.fallback_cluster());
        }
        let named = |(zone, services)| (plan.served[zone as usize].origin.to_string().into(), services);
        offer.services = zones.into_iter().map(named).collect();
        for cluster in used.into_iter().map(|id| plan.inventory.cluster(id)) {
            let count = |family| match cluster.target {
                Some(_) => 1,
                None => cluster.members(family).count(),
            };
            offer.clusters.insert(Arc::clone(&cluster.key), IpFamily::ALL.map(count));
        }
        for served in &plan.served {
            let Some(dynamic) = &served.dynamic else { continue };
            let clusters = dynamic.clusters.iter().map(|cluster| Arc::clone(&cluster.key)).collect();
            let networks = dynamic.networks.iter().map(ToString::to_string).collect();
            offer.dynamic.insert(served.origin.to_string().into(), DynamicFilter { clusters, networks });
        }
        offer
    }

    /// Whether `now` may serve fewer dynamic records, so that [`Offer::record_losses`] needs to read them.
    pub fn filters_differently(&self, now: &Offer) -> bool {
        self.dynamic.iter().any(|(zone, filter)| now.dynamic.get(zone) != Some(filter))
    }

    /// Adds to `losses` the great ones among dynamic records, by the same measures as for services and clusters.
    pub fn record_losses(&self, now: &Offer, plan: &Plan, records: &DynamicZones, losses: &mut Losses) {
        for zone in records.all() {
            let origin = zone.origin().to_string();
            let [Some(was), is] = [self, now].map(|offer| offer.dynamic.get(&*origin)) else { continue };
            if is == Some(was) {
                continue;
            }
            let (was, is) = (was.apply(zone), is.map(|filter| filter.apply(zone)).unwrap_or_default());
            let mut gone = BTreeSet::new();
            for (was, is) in was.names.iter().zip(&is.names) {
                let names = was.difference(is).map(|name| Arc::<str>::from(name.to_string()));
                let names: Vec<_> = names.filter(|name| !is_answered(plan, name)).collect();
                if is_much_of(names.len(), was.len()) {
                    gone.extend(names);
                }
            }
            if !gone.is_empty() {
                losses.much.push(format!("{} answered no more", named(&Vec::from_iter(gone))));
            }
            for (key, was) in &was.addresses {
                let counts = |all: Option<&BTreeSet<IpAddr>>| {
                    IpFamily::ALL.map(|family| {
                        all.into_iter().flatten().filter(|ip| IpFamily::from_address(**ip) == family).count()
                    })
                };
                losses.much.extend(fewer_addresses(key, counts(Some(was)), counts(is.addresses.get(key))));
            }
        }
    }

    /// What the files of `plan`, whose offer is `now`, take away.
    pub fn losses(&self, now: &Offer, plan: &Plan) -> Losses {
        let (mut services, mut is_much) = (Vec::new(), false);
        for (zone, names) in &self.services {
            let left = now.services.get(zone);
            let gone = names.iter().filter(|name| left.is_none_or(|left| !left.contains(*name)));
            let gone: Vec<&Arc<str>> = gone.filter(|name| !is_answered(plan, name)).collect();
            is_much |= is_much_of(gone.len(), names.len());
            services.extend(gone.into_iter().cloned());
        }
        let mut much = Vec::new();
        if is_much {
            much.push(format!("{} answered no more", named(&services)));
        }
        let was = self.clusters.len();
        let gone = was.saturating_sub(now.clusters.len());
        // Counts clusters, and compares no names, since a cluster may get another one.
        if gone > 0 && gone * 2 >= was {
            let keys: Vec<_> = self.clusters.keys().filter(|key| !now.clusters.contains_key(*key)).collect();
            let is = if gone == 1 { "is" } else { "are" };
            much.push(format!("{gone} of {was} clusters {is} gone ({})", listed(&keys)));
        }
        for (key, was) in &self.clusters {
            much.extend(now.clusters.get(key).and_then(|is| fewer_addresses(key, *was, *is)));
        }
        Losses { services, much }
    }
}

/// Whether the loss of `gone` of a zone's `all` names is great.
fn is_much_of(gone: usize, all: usize) -> bool {
    gone > 0 && gone * SERVICES_PART >= all
}

/// A clause if a cluster loses more than half of its addresses of a family.
fn fewer_addresses(cluster: &str, was: [usize; 2], is: [usize; 2]) -> Option<String> {
    let family = IpFamily::ALL.into_iter().find(|family| is[*family as usize] * 2 < was[*family as usize])?;
    let (is, was) = (is[family as usize], was[family as usize]);
    Some(format!("{cluster} has {is} of {was} {} addresses left", family.name()))
}

/// Whether a name still has addresses or a CNAME, of its own or by a wildcard.
fn is_answered(plan: &Plan, name: &str) -> bool {
    let Ok(name) = Name::parse(name, None) else { return false };
    let found =
        |rtype| plan.zones.lookup(&QueryName::from_wire(name.as_wire()), &mut QueryName::default(), rtype);
    [rtype::A, rtype::AAAA].into_iter().map(found).any(|found| match found {
        LookupResult::Steered(_) | LookupResult::Alias(_) | LookupResult::Dname(_) => true,
        LookupResult::Template(template) => plan.zones.template(template).header().answer_count() > 0,
        LookupResult::Binding(_) => plan.route_of(found).is_some(),
        LookupResult::OutOfZone => false,
    })
}

/// What new files take away.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Losses {
    /// The services that are answered no more.
    pub services: Vec<Arc<str>>,
    /// The great losses, a clause each: a quarter of a zone's services, half of the clusters, more than half of a
    /// cluster's addresses. Empty: none is that great.
    much: Vec<String>,
}

impl Losses {
    /// The great losses in one sentence; `None` without any.
    pub fn much(&self) -> Option<String> {
        let more = self.much.len().saturating_sub(NAMED_MAX);
        let mut sentence = self.much.iter().take(NAMED_MAX).cloned().collect::<Vec<_>>().join("; ");
        if more > 0 {
            sentence += &format!("; and {more} more");
        }
        (!sentence.is_empty()).then_some(sentence)
    }
}

/// `a is`, `a and b are`, `a, b, c and 4 more are`.
pub fn named(names: &[Arc<str>]) -> String {
    let names: Vec<&Arc<str>> = names.iter().collect();
    format!("{} {}", listed(&names), if names.len() == 1 { "is" } else { "are" })
}

fn listed(names: &[&Arc<str>]) -> String {
    let mut shown: Vec<String> = names.iter().take(NAMED_MAX).map(ToString::to_string).collect();
    let more = names.len().saturating_sub(NAMED_MAX);
    let last = if more > 0 { format!("{more} more") } else { shown.pop().unwrap_or_default() };
    if shown.is_empty() { last } else { format!("{} and {last}", shown.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offer(services: &[&str], clusters: &[(&str, usize)]) -> Offer {
        let services = services.iter().map(|name| Arc::from(*name)).collect::<BTreeSet<_>>();
        Offer {
            services: BTreeMap::from([("x.test.".into(), services)]),
            clusters: clusters.iter().map(|(key, nodes)| (Arc::from(*key), [*nodes, 0])).collect(),
            dynamic: BTreeMap::new(),
        }
    }

    fn much(before: &Offer, now: &Offer) -> Option<String> {
        before.losses(now, &Plan::default()).much()
    }

    #[test]
    fn a_zone_without_its_last_services_and_a_cut_list_of_clusters_are_much() {
        let before = offer(&["a.x.test.", "b.x.test."], &[("fra", 4), ("iad", 2), ("sin", 2)]);
        let cut = offer(&["a.x.test."], &[("fra", 1)]);
        assert_eq!(
            much(&before, &cut).unwrap(),
            "b.x.test. is answered no more; 2 of 3 clusters are gone (iad and sin); fra has 1 of 4 IPv4 addresses left"
        );
        assert_eq!(
            much(&before, &Offer::default()).unwrap(),
            "a.x.test. and b.x.test. are answered no more; 3 of 3 clusters are gone (fra, iad and sin)"
        );
    }

    #[test]
    fn everyday_changes_are_not_much() {
        let names = ["a.x.test.", "b.x.test.", "c.x.test.", "d.x.test.", "e.x.test."];
        let before = offer(&names, &[("fra", 4), ("iad", 2), ("sin", 2)]);
        assert_eq!(much(&before, &before), None);
        let fewer = offer(&names[1..], &[("fra", 2), ("iad", 1)]);
        let losses = before.losses(&fewer, &Plan::default());
        assert_eq!((losses.much(), losses.services), (None, vec!["a.x.test.".into()]));
        let renamed = offer(&names, &[("frankfurt", 4), ("ashburn", 2), ("singapore", 2)]);
        assert_eq!(much(&before, &renamed), None);
    }
}
