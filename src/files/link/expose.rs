//! Names of clusters and nodes, as `expose` of a zone asks for them.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

use super::names::Names;
use super::services::Standing;
use super::world::{World, WrittenZone};
use crate::dns::wire::name::Name;
use crate::dns::zone::record::{Record, rtype};
use crate::files::clusters::policies::WrittenPolicy;
use crate::files::clusters::{ClustersFile, WrittenCluster};
use crate::files::document::Written;
use crate::files::issue::{At, Issue};
use crate::files::steering::expose::{Clusters, WrittenExpose};
use crate::files::steering::{ServicePolicy, SteeringFile, WrittenAllDown, WrittenService};
use crate::health::check::CheckKind;
use crate::places::cluster::FailbackMode;

use crate::steering::service::Ipv6Mode;

/// The most addresses in an answer for a cluster's name.
const ANSWERS: u8 = 8;

/// Adds names for clusters and nodes to each zone with `expose`. A cluster's name becomes a service, or plain records if `clusters` is
/// `plain` or there is no check. A node's name becomes plain records. Reports names that the zone already has.
pub(super) fn expand(world: &mut World, issues: &mut Vec<Issue>) {
    let World { server, clusters, zones, .. } = world;
    let names = Names::of(clusters);
    let has_players = server.https.as_ref().is_some_and(|https| !https.value.listen.is_empty());
    for zone in zones {
        let Some(mut expose) = zone.steering.expose.clone() else { continue };
        // Reports an unknown check once, and not for each cluster.
        expose.check = expose.check.filter(|check| names.check(check, issues).is_some());
        if has_players {
            issues.extend(unchecked(&expose, &zone.steering, clusters));
        }
        let made = Made::of(&expose, zone, clusters, issues);
        let taken = collisions(&made, zone, &expose.at, issues);
        let plain = made.plain.into_iter().filter(|(name, _)| !taken.contains(name));
        for (owner, stands) in plain {
            zone.exposed.insert(owner.clone());
            zone.records.push(record(owner, expose.ttl_s.value, stands));
            zone.records_at.push(expose.at.clone());
        }
        zone.steering.services.extend(made.services);
    }
}

/// Whether a service may choose a cluster.
fn leads_to(
    service: &WrittenService,
    cluster: &WrittenCluster,
    zone: &SteeringFile,
    file: &ClustersFile,
) -> bool {
    let policy = match &service.policy {
        ServicePolicy::Named(key) => {
            zone.policies.iter().chain(&file.policies).find(|policy| policy.key.value == key.value)
        }
        ServicePolicy::Inline(own) => Some(&**own),
        ServicePolicy::Unread => None,
    };
    let listed = service.clusters.as_ref().or(policy.and_then(|policy| policy.clusters.as_ref()));
    let region = cluster.region.as_deref();
    let is_it = |key: &Written<Arc<str>>| key.value == cluster.key.value || region == Some(&*key.value);
    listed.is_none_or(|listed| listed.value.iter().any(is_it))
}

/// Warns of a cluster's name that leads players to dead nodes, too, although the check of a service knows which are up.
fn unchecked(expose: &WrittenExpose, zone: &SteeringFile, file: &ClustersFile) -> Option<Issue> {
    // Players fetch by HTTP.
    let is_web = |key: &Arc<str>| {
        let check = file.checks.iter().find(|check| check.key.value == *key);
        check.is_some_and(|own| matches!(own.check.kind, CheckKind::Http(_) | CheckKind::Https(..)))
    };
    if expose.clusters == Clusters::Plain || expose.check.is_some() {
        return None;
    }
    let (cluster, check) = zone.services.iter().find_map(|service| {
        let check = service.check.as_ref().filter(|check| is_web(&check.value))?;
        let is_blind = |cluster: &&WrittenCluster| {
            cluster.check.is_none() && cluster.nodes.len() > 1 && leads_to(service, cluster, zone, file)
        };
        Some((file.clusters.iter().find(is_blind)?, check))
    })?;
    let what =
        format!("the name of `{}` leads players to dead nodes, too: it has no check", cluster.key.value);
    let remedy = format!("e.g. `expose = {{ names = \"clusters\", check = \"{}\" }}`", check.value);
    Some(Issue::warning(expose.at.clone(), what).remedy(remedy))
}

/// The names that `expose` adds to one zone.
#[derive(Default)]
struct Made {
    services: Vec<WrittenService>,
    plain: Vec<(Name, Stands)>,
}

/// What a name has as a plain record.
enum Stands {
    Address(IpAddr),
    /// A CNAME to the host name by which a cluster is reached.
    Alias(Name),
}

impl Made {
    fn of(expose: &WrittenExpose, zone: &WrittenZone, file: &ClustersFile, issues: &mut Vec<Issue>) -> Made {
        let (mut made, zone, origin) = (Made::default(), &zone.steering, &zone.origin);
        // The check counts only for clusters to which a service with it leads: others may serve something else.
        let check = expose.check.as_ref();
        let has_it = |service: &&WrittenService| {
            service.check.as_ref().is_some_and(|own| check.is_some_and(|check| own.value == check.value))
        };
        let having: Vec<&WrittenService> = zone.services.iter().filter(has_it).collect();
        if let Some(check) = check.filter(|_| having.is_empty()) {
            let what = format!("no service of this zone has the check `{}`", check.value);
            let issue = Issue::warning(check.at.clone(), what);
            issues.push(issue.remedy("name that of the service whose players use these names"));
        }
        let below = |above: &Name, key: &str, issues: &mut Vec<Issue>| {
            let name = above.prepend_label(key.as_bytes());
            if name.is_none() {
                let what = format!("`{key}.{above}` would be longer than 255 octets");
                issues.push(Issue::error(expose.at.clone(), what));
            }
            name
        };
        for cluster in file.clusters.iter().filter(|cluster| cluster.no_nodes.is_none()) {
            let Some(name) = below(origin, &cluster.key.value, issues) else { continue };
            if let Some(target) = &cluster.target {
                made.plain.push((name, Stands::Alias(target.clone())));
                continue;
            }
            let addresses = cluster.nodes.iter().flat_map(|node| &node.node.addresses);
            let check = check.filter(|_| having.iter().any(|service| leads_to(service, cluster, zone, file)));
            if expose.clusters == Clusters::Steered && (check.is_some() || cluster.check.is_some()) {
                made.services.push(service(expose, name.clone(), cluster, check));
            } else {
                made.plain.extend(addresses.map(|address| (name.clone(), Stands::Address(address.ip))));
            }
            for node in cluster.nodes.iter().filter(|_| expose.nodes) {
                let Some(name) = below(&name, &node.node.key, issues) else { continue };
                let addresses = node.node.addresses.iter();
                made.plain.extend(addresses.map(|address| (name.clone(), Stands::Address(address.ip))));
            }
        }
        made
    }
}

/// A cluster's name as a service, which answers all clients with the cluster's nodes that are up under `check`; `None`:
/// under the cluster's own check.
fn service(
    expose: &WrittenExpose,
    owner: Name,
    cluster: &WrittenCluster,
    check: Option<&Written<Arc<str>>>,
) -> WrittenService {
    let here = |value: Arc<str>| Written { value, at: expose.at.clone() };
    let only = here(cluster.key.value.clone());
    let (key, clusters) = (
        here(format!("cluster {}", cluster.key.value).into()),
        Written { value: vec![only], at: expose.at.clone() },
    );
    let policy = WrittenPolicy { ecs: false, ..WrittenPolicy::nearest(key, clusters) };
    WrittenService {
        owner: Written { value: owner, at: expose.at.clone() },
        policy: ServicePolicy::Inline(Box::new(policy)),
        clusters: None,
        check: check.cloned(),
        ttl_s: expose.ttl_s.clone(),
        answers: ANSWERS,
        spread_answers: 1,
        all_down: WrittenAllDown::ServeAll,
        ipv6: Some(Ipv6Mode::Far),
        sticky: false,
        failback: FailbackMode::Auto,
        demand: 1.0,
        detect_within: None,
        bindings: Vec::new(),
        is_exposed: true,
    }
}

/// Reports and returns the names of plain records that the zone already has. The new services are checked later, with all others.
fn collisions(made: &Made, zone: &WrittenZone, at: &At, issues: &mut Vec<Issue>) -> HashSet<Name> {
    let records = Standing::of(zone);
    let services: HashMap<&Name, &At> =
        zone.steering.services.iter().map(|service| (&service.owner.value, &service.owner.at)).collect();
    let clusters: HashSet<&Name> = made.services.iter().map(|service| &service.owner.value).collect();
    let mut taken = HashSet::new();
    for (name, _) in &made.plain {
        let above = name.parent();
        // An error of a cluster's name is reported once, not for all its nodes.
        let told = above.as_ref().is_some_and(|above| {
            let of_service =
                clusters.contains(above) && records.fault(above, at, "exposed", &[], &zone.origin).is_some();
            taken.contains(above) || of_service
        });
        if told || taken.contains(name) {
            taken.insert(name.clone());
        } else if let Some(service) = services.get(name) {
            let issue = Issue::error(at.clone(), format!("`{name}` is exposed, and is a service"));
            issues
                .push(issue.also((*service).clone(), "the service").remedy("give the service another name"));
            taken.insert(name.clone());
        } else if let Some(fault) =
            records.fault(name, at, "exposed", &[rtype::A, rtype::AAAA, rtype::CNAME], &zone.origin)
        {
            issues.push(fault);
            taken.insert(name.clone());
        }
    }
    taken
}

fn record(owner: Name, ttl_s: u32, stands: Stands) -> Record {
    let (rtype, rdata) = match stands {
        Stands::Address(IpAddr::V4(v4)) => (rtype::A, v4.octets().into()),
        Stands::Address(IpAddr::V6(v6)) => (rtype::AAAA, v6.octets().into()),
        Stands::Alias(target) => (rtype::CNAME, target.as_wire().into()),
    };
    Record { owner, rtype, ttl_secs: ttl_s, rdata }
}
