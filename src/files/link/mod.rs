//! All checked files -> one world in which every name that links two files is a dense id, or Issues.
//!
//! ```text
//! expose        names of clusters and nodes, as services and records
//! names         keys of clusters and checks -> ids
//! layers        names of checks within checks -> ids
//! policies      keys of clusters in rules -> ids; equal policies become one
//! services      policy, check, fallback -> ids; collisions with records
//! shares        names of clusters in shares -> ids
//! outside       services that may lead to a name outside: what cannot stand beside their CNAMEs, or lead to them
//! challenges    TSIG keys of challenge names; collisions with records
//! dynamic       keys and clusters of dynamic zones; the clusters whose nodes are written addresses
//! coverage      whether each service's policy has clusters, addresses and checks
//! promise       the one-TTL check
//! probes        names of checks in the `probe` of nodes; ports there that vouch for several services
//! expectations  whether the clusters and nodes that they name exist
//! receivers     the regions that receivers of alerts choose
//! signed        delegations and keys' records of signed zones
//! secondaries   TSIG keys and their secrets; the secondaries of each zone
//! replicas      dynamic zones whose other nameservers do not receive the records
//! access        tokens of the admin listener, and their roles
//! usage         warnings: unused checks and policies, clusters without clients, repeated addresses
//! places        places in the sea, or with swapped numbers
//! browsers      HTTPS records of services that are checked by plain HTTP
//! ```

use std::collections::HashSet;
use std::sync::Arc;

use crate::dns::wire::cookie::{COOKIE_SECRET_LEN, CookieSecrets};
use crate::dns::wire::name::Name;
use crate::dns::wire::tsig::TsigKey;
use crate::dns::zone::compile::AdditionalRecords;
use crate::files::clusters::ClustersFile;
use crate::files::clusters::checks::WrittenCheck;
use crate::files::document::Wholeness;
use crate::files::expect::WrittenExpectation;
use crate::files::issue::{At, Issue, is_grave};
use crate::files::server::ServerFile;
use crate::files::text::words::listed;
use crate::health::check::CheckKind;
use crate::insight::alert::receiver::AlertingConfig;
use crate::places::cluster::{Cluster, Inventory};
use crate::serving::plan::access::AdminAccess;
use crate::serving::plan::input::{self, PlanInput, RrlConfig, ServiceInput, VERSION, ZoneInput};
use crate::serving::plan::zones::SecondariesConfig;
use crate::steering::balance::settings::BalanceConfig;
use crate::steering::node_assignment::AssignmentCache;

mod access;
mod browsers;
mod challenges;
mod check_secrets;
mod coverage;
mod dynamic;
mod expectations;
mod expose;
mod layers;
mod names;
mod outside;
mod places;
mod policies;
mod probes;
mod promise;
mod receivers;
mod replicas;
mod secondaries;
mod services;
mod shares;
mod signed;
mod usage;
mod world;

use self::policies::Shared;
pub use policies::POLICIES_MAX;
pub use world::{Includes, World, WrittenZone};

/// All files, linked: ids have replaced the names by which they refer to each other.
#[derive(Clone, Debug)]
pub struct Linked {
    /// steerdns.toml.
    pub server: ServerFile,
    /// The input of the Plan; the loader adds the networks of geofeeds, and the orders of nodes that an earlier load
    /// made.
    pub parts: PlanInput,
    /// Names of clusters and nodes that are among the zones' records.
    pub exposed: HashSet<Name>,
    /// The operators' expectations.
    pub expectations: Vec<WrittenExpectation>,
    /// Who gets alerts, and when.
    pub alerts: AlertingConfig,
    /// Where services, rules and nodes are written, for warnings about those that have no effect in the compiled Plan.
    pub written_at: WrittenAt,
}

/// Where services, rules and nodes are written.
#[derive(Clone, Debug, Default)]
pub struct WrittenAt {
    /// For each service, where it is written.
    pub services: Vec<At>,
    /// For each policy, where its rules are written.
    pub rules: Vec<Vec<At>>,
    /// For each cluster, where its nodes are written.
    pub nodes: Vec<Vec<At>>,
    /// For each cluster, where its place is written.
    pub places: Vec<Option<At>>,
}

/// Links the files. `None` if `issues` contains an error, be it from linking or from reading.
pub fn link(mut world: World, issues: &mut Vec<Issue>) -> Option<Linked> {
    dynamic::require_nodes(&mut world, issues);
    expose::expand(&mut world, issues);
    signed::shorten_expire(&mut world, issues);
    let names = names::Names::of(&world.clusters);
    let inventory = inventory(&world.clusters, &names, issues);
    let checks = layers::checks(&world, &names, issues);
    let balance = balance(&world.clusters, issues);
    let policies = policies::Policies::resolve(&world, &names, issues);
    let services = services::resolve(&world, &names, &policies, issues);
    coverage::check(&world, &names, &inventory, &policies, &services, issues);
    promise::check(&world, &inventory, &checks, &policies, &services, issues);
    probes::check(&world, &names, (&inventory, &checks), &policies, &services, issues);
    outside::check(&world, &inventory, &policies, &services, issues);
    usage::check(&world, &policies, &services, issues);
    expectations::check(&world, &dynamic::with_writers(&world, &inventory), issues);
    browsers::check(&world, (&inventory, &checks), &policies, &services, issues);
    region(&world, issues);
    receivers::check(&world, issues);
    let keys = secondaries::keys(&world, issues);
    let cookies = secondaries::cookies(&world, issues);
    let access = access::access(&world, issues);
    secondaries::of_server(&world, &keys, issues);
    let secondaries: Vec<SecondariesConfig> =
        world.zones.iter().map(|zone| secondaries::of(&world, zone, &keys, issues)).collect();
    let challenges = challenges::resolve(&world, &keys, issues);
    let dynamic = dynamic::resolve(&world, &inventory, &keys, &secondaries, issues);
    replicas::check(&world, &secondaries, issues);
    signed::check(&world, issues);
    if is_grave(issues) {
        return None;
    }
    let used = services.iter().filter_map(|service| service.policy).collect();
    let Shared { policies, ids, rules_at } = policies.shared(&used, issues)?;
    let nodes_at =
        world.clusters.clusters.iter().map(|cluster| {
            cluster.nodes.iter().filter_map(|node| node.addresses_at.first().cloned()).collect()
        });
    let written_at = WrittenAt {
        services: services.iter().map(|service| service.written.owner.at.clone()).collect(),
        rules: rules_at,
        nodes: nodes_at.collect(),
        places: world.clusters.clusters.iter().map(|cluster| cluster.place_at.clone()).collect(),
    };
    let mut steered = vec![Vec::new(); world.zones.len()];
    for service in services {
        let (zone, bindings) = (service.zone, service.bindings(&world));
        steered[zone].push(ServiceInput { service: service.linked(&ids)?, bindings });
    }
    let written = world.zones.iter_mut().flat_map(|zone| std::mem::take(&mut zone.expectations));
    let expectations = written.map(|written| expectations::settled(written, &inventory)).collect();
    let exposed = world.zones.iter_mut().flat_map(|zone| std::mem::take(&mut zone.exposed)).collect();
    let zones =
        world.zones.into_iter().zip(steered).zip(secondaries).zip(challenges.into_iter().zip(dynamic));
    let zones = zones.map(|(((zone, services), secondaries), (challenges, dynamic))| ZoneInput {
        origin: zone.origin,
        records: zone.records,
        services,
        challenges,
        secondaries,
        dnssec: zone.steering.dnssec.map(|policy| policy.value),
        dynamic,
    });
    let (zones, server) = (zones.collect(), world.server);
    let vantages = world.clusters.vantages.iter().map(|vantage| Arc::clone(&vantage.key.value)).collect();
    let settings = input::AuthoritySettings { vantages, ..settings(&server, keys, cookies, access) };
    let distrust = server.distrust.clone();
    let mut parts = PlanInput {
        zones,
        inventory,
        checks,
        policies,
        settings,
        isolation: distrust,
        balance,
        geofeed_prefixes: Vec::new(),
        previous_orders: AssignmentCache::new(),
    };
    dynamic::seat(&mut parts, issues)?;
    Some(Linked { server, parts, exposed, expectations, alerts: world.includes.alerts, written_at })
}

/// Reports a `region` of `[fleet]` that clusters.toml does not have among its vantages.
fn region(world: &World, issues: &mut Vec<Issue>) {
    let Some(fleet) = &world.server.fleet else { return };
    let vantages: Vec<&str> = world.clusters.vantages.iter().map(|vantage| &*vantage.key.value).collect();
    let known = |region: &Arc<str>| vantages.contains(&&**region);
    if world.clusters.wholeness != Wholeness::Whole || fleet.value.region.as_ref().is_some_and(known) {
        return;
    }
    let what = match &fleet.value.region {
        Some(region) if vantages.is_empty() => {
            let what = format!("region `{region}` has no place, so no client belongs to it");
            let remedy = format!("in clusters.toml: `vantage.{region} = {{ place = [50.11, 8.68] }}`");
            issues.push(Issue::warning(fleet.at.clone(), what).remedy(remedy));
            return;
        }
        Some(region) => format!("no vantage in clusters.toml is called `{region}`"),
        None if vantages.is_empty() => return,
        None => "`[fleet]` has no `region`, and clusters.toml has vantages".into(),
    };
    let remedy = format!("write `region = \"…\"` with one of {}", listed(&vantages, "or"));
    issues.push(Issue::error(fleet.at.clone(), what).remedy(remedy));
}

/// The server's part of the Plan's input.
fn settings(
    server: &ServerFile,
    keys: Vec<Arc<TsigKey>>,
    cookies: Vec<[u8; COOKIE_SECRET_LEN]>,
    access: AdminAccess,
) -> input::AuthoritySettings {
    let rrl = &server.rrl;
    input::AuthoritySettings {
        nsid: server.nsid.as_deref().unwrap_or_default().as_bytes().into(),
        version: VERSION.into(),
        commit: None,
        payload_max: server.edns_size,
        ecs_distrust: server.ecs_distrust.clone(),
        why_networks: server.explain_allow.clone(),
        cookies: CookieSecrets::new(cookies),
        rrl: (rrl.rate > 0)
            .then(|| RrlConfig::new(rrl.rate, rrl.slip, rrl.ipv4, rrl.ipv6, rrl.allow.clone())),
        keepalive_100ms: u16::try_from(server.tcp.idle.as_millis() / 100).unwrap_or(u16::MAX),
        keys,
        access: Arc::new(access),
        extras: if server.minimal_responses { AdditionalRecords::None } else { AdditionalRecords::Addresses },
        vantages: Vec::new(),
        resolvers: server.resolvers.as_slice().into(),
    }
}

/// How load is balanced; `None` unless each cluster with nodes of its own has a capacity.
fn balance(file: &ClustersFile, issues: &mut Vec<Issue>) -> Option<BalanceConfig> {
    let own = file.clusters.iter().filter(|cluster| cluster.target.is_none() && cluster.no_nodes.is_none());
    let (with, without): (Vec<_>, Vec<_>) = own.partition(|cluster| cluster.capacity.is_some());
    if file.balancing.is_off {
        return None;
    }
    if with.is_empty() {
        if let Some(at) = file.balancing.at.clone().filter(|_| !file.clusters.is_empty()) {
            let issue = Issue::warning(at, "no cluster has a `capacity`: load is not balanced");
            issues.push(issue.remedy("say what each cluster can carry"));
        }
        return None;
    }
    let Some(first) = without.first() else {
        rare_reports(file, issues);
        return Some(file.balancing.settings);
    };
    // If there are errors, the missing capacity may be written, but unreadable.
    if !is_grave(issues) {
        let what =
            format!("`{}` has no `capacity`, and other clusters have: load is not balanced", first.key.value);
        let issue = Issue::warning(first.key.at.clone(), what);
        issues.push(issue.remedy("say what each cluster can carry, or write `[balance] enabled = false`"));
    }
    None
}

/// Warns of checks whose reports of load expire before the next probe.
fn rare_reports(file: &ClustersFile, issues: &mut Vec<Issue>) {
    let expiry = file.balancing.settings.report_expiry;
    for WrittenCheck { key, check, .. } in &file.checks {
        let tells =
            matches!(&check.kind, CheckKind::Http(http) | CheckKind::Https(http, _) if http.load.is_some());
        if tells && check.interval > expiry {
            let what =
                format!("`{}` reads the load less often than it expires: `expiry` is {expiry:?}", key.value);
            let issue = Issue::warning(key.at.clone(), what);
            issues.push(issue.remedy("`[balance] expiry` should be twice the `interval`"));
        }
    }
}

/// Clusters with the ids of their checks.
fn inventory(file: &ClustersFile, names: &names::Names<'_>, issues: &mut Vec<Issue>) -> Inventory {
    let mut clusters = Vec::new();
    // A CDN carries as much as all others together, unless the file says something else.
    let all = file.clusters.iter().filter_map(|cluster| cluster.capacity).reduce(u64::saturating_add);
    for written in &file.clusters {
        clusters.push(Cluster {
            key: written.key.value.clone(),
            location: written.place,
            target: written.target.clone(),
            region: written.region.clone(),
            capacity: written.capacity.or_else(|| written.target.as_ref().and(all)),
            check: written.check.as_ref().and_then(|check| names.check(check, issues)),
            min_nodes: written.min_nodes.value,
            slow_start: written.ramp,
            failback: written.failback,
            static_override: written.pinned.clone(),
            nodes: written.nodes.iter().map(|node| node.node.clone()).collect(),
            writer: None,
        });
    }
    Inventory { clusters }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::clusters;
    use crate::files::issue::Source;
    use crate::files::issue::show;
    use crate::files::server;
    use crate::files::steering;
    use crate::steering::rules::RuleOrder;
    use crate::steering::service::{AllDownAction, Service};

    const CLUSTERS: &str = "
        check = { tcp = { kind = \"tcp\", port = 80 }, other = { kind = \"http\" } }
        [cluster.bkk]
        region = \"asia\"
        place = [13.76, 100.50]
        check = \"other\"
        node = { n1 = [\"192.0.2.31\"] }
        [cluster.ams]
        region = \"eu\"
        place = [52.37, 4.90]
        check = \"tcp\"
        node = { n1 = [\"192.0.2.41\"] }
        [policy.asia]
        clusters = [\"bkk\"]
        [policy.all]
        rule = [{ from = { country = [\"NL\"] }, prefer = [\"ams\"] }]
    ";

    /// Links CLUSTERS with a zone.
    fn linked(zone: &str) -> (Option<Linked>, String) {
        let source = |path: &str, text: &str| Arc::new(Source { path: path.into(), text: text.into() });
        let mut issues = Vec::new();
        let origin = Name::parse("example.com.", None).unwrap();
        let zone = steering::read(&source("example.com.toml", zone), &origin, &mut issues);
        let world = World {
            server: server::read(&source("steerdns.toml", "listen = [\"[::1]:0\"]"), &mut issues),
            clusters: clusters::read(&source("clusters.toml", CLUSTERS), &mut issues),
            zones: vec![WrittenZone {
                origin,
                records: Vec::new(),
                records_at: Vec::new(),
                steering: zone,
                expectations: Vec::new(),
                exposed: HashSet::new(),
            }],
            includes: Includes::default(),
        };
        let linked = link(world, &mut issues);
        (linked, show::issues(&issues, show::Format::Short))
    }

    #[test]
    fn names_become_ids_in_the_order_of_the_file() {
        let (linked, said) = linked(
            "[service.a]\npolicy = \"all\"\ncheck = \"other\"\nall_down = { fallback = \"ams\" }\n\
             [service.b]\npolicy = \"asia\"\n",
        );
        assert_eq!(said, "");
        let linked = linked.unwrap().parts;
        let (bkk, ams) = (linked.inventory.find_id("bkk").unwrap(), linked.inventory.find_id("ams").unwrap());
        assert_eq!((bkk.0, ams.0), (0, 1));
        let services: Vec<&Service> = linked.services().collect();
        let [a, b] = services[..] else { panic!("two services") };
        assert_eq!(a.all_down, AllDownAction::Fallback(ams));
        assert_eq!(a.check.map(|check| &*linked.checks[usize::from(check.0)].key), Some("other"));
        assert_eq!(b.check, None);
        let policy = |service: &Service| &linked.policies[usize::from(service.policy.0)];
        assert_eq!(policy(a).clusters, [bkk, ams]);
        assert_eq!(policy(a).rules[0].order, RuleOrder::Prefer(vec![ams]));
        assert_eq!(policy(b).clusters, [bkk]);
    }

    #[test]
    fn services_with_equal_policies_share_one() {
        let (linked, said) = linked(
            "[service.a]\npolicy = \"asia\"\n[service.b]\nclusters = [\"bkk\"]\n[service.c]\n[service.d]\npolicy = \"all\"\n\
             [service.e]\npolicy = \"own\"\n[policy.own]\necs = false",
        );
        assert_eq!(said, "");
        let linked = linked.unwrap().parts;
        let keys: Vec<&str> = linked.policies.iter().map(|policy| &*policy.key).collect();
        assert_eq!(keys, ["asia", "all", "example.com/own", "service c.example.com."]);
        let policies: Vec<u16> = linked.services().map(|service| service.policy.0).collect();
        assert_eq!(policies, [0, 0, 3, 1, 2]);
    }

    #[test]
    fn services_share_a_map_of_regions_each_with_its_own_clusters() {
        let map = "[policy.map]\nrule = [{ from = { country = [\"NL\"] }, only = [\"eu\", \"asia\"] }, { only = [[\"asia\", \"eu\"]] }]\n\
                   [service.c]\npolicy = \"asia\"\n[service.d]\npolicy = \"all\"\n[service.a]\npolicy = \"map\"\n";
        let (found, said) = linked(&format!(
            "{map}clusters = [\"ams\"]\n[service.b]\npolicy = \"map\"\nclusters = [\"ams\", \"bkk\"]\n"
        ));
        assert_eq!(said, "");
        let found = found.unwrap().parts;
        let services: Vec<&Service> = found.services().collect();
        let (bkk, ams) = (found.inventory.find_id("bkk").unwrap(), found.inventory.find_id("ams").unwrap());
        let rules = |service: usize| {
            let policy = &found.policies[usize::from(services[service].policy.0)];
            policy
                .rules
                .iter()
                .map(|rule| (rule.order.clone(), rule.distance_groups.clone()))
                .collect::<Vec<_>>()
        };
        assert_eq!(rules(2), [(RuleOrder::Only(vec![ams]), vec![]), (RuleOrder::Only(vec![ams]), vec![])]);
        assert_eq!(
            rules(3),
            [(RuleOrder::Only(vec![ams, bkk]), vec![]), (RuleOrder::Only(vec![bkk, ams]), vec![0..2])]
        );
        let (_, said) = linked(&format!("{map}clusters = [\"par\"]\n"));
        assert!(said.contains("no cluster is called `par`"), "{said}");
    }

    #[test]
    fn before_the_first_service_nothing_is_said_to_be_unused() {
        let (linked, said) = linked("");
        assert_eq!(said, "");
        assert!(linked.unwrap().parts.policies.is_empty());
    }
}
