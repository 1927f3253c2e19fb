//! Tests three laws on random platforms, each before and after one change:
//!
//! 1. An unrelated addition changes no other service's TTL, probes, answers, predictions or alerts.
//! 2. Two ways to write a platform behave alike.
//! 3. A healthy platform has no warning, failing probe or alert.
//!
//! `STEERDNS_SEEDS=2000` runs more seeds, and `STEERDNS_FIRST_SEED` reproduces a failure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use steerdns_config::diagnostic::Severity;
use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::authority::impact::baseline::{DemandModel, ImpactBaseline};
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::authority::publisher::simulate_balance::is_load_known;
use steerdns_core::dns::wire::client::OutgoingQuery;
use steerdns_core::health::target::ProbeTarget;
use steerdns_core::observability::alert::condition::AlertKind;
use steerdns_core::topology::geo::location_table::LocationTable;
use steerdns_core::topology::node_list::{InventoryEntry, NodeList};

use crate::alerts::alert_conditions::{active_conditions, config_files};
use crate::support::dns_client::TestQuery;
use crate::support::quick_or_full;
use crate::support::seeded_rng::SeededRng;
use crate::support::sim_server::{MemoryFiles, SimServer};

/// The first site is the one that fails.
const SITES: [&str; 3] = ["sin", "fra", "iad"];
const NODE_COUNT: u8 = 4;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Feature {
    Load,
    SlowLoadCheck,
    Cdn,
    CdnAfter,
    Regions,
    Staging,
    StagingCapacity,
    IngestRole,
    IngestScript,
    TwentyNames,
    BackupName,
    Inventory,
    Percentage,
    TotalCapacity,
    ViewerUnits,
    CheckOnClusters,
    NamedPolicy,
    IngestAvoids,
}
use Feature::*;

/// Each feature, with the beginnings of the facts that it is meant to change.
const FEATURES: [(Feature, &[&str]); 18] = [
    (Load, &["load"]),
    (SlowLoadCheck, &[]),
    // Even an idle CDN gets a failed site's clients before another continent does.
    (Cdn, &["failover", "prediction"]),
    (CdnAfter, &[]),
    (Regions, &[]),
    (Staging, &[]),
    (StagingCapacity, &[]),
    (IngestRole, &[]),
    (IngestScript, &[]),
    (TwentyNames, &[]),
    (BackupName, &[]),
    (Inventory, &[]),
    (Percentage, &[]),
    (TotalCapacity, &[]),
    (ViewerUnits, &[]),
    (CheckOnClusters, &[]),
    (NamedPolicy, &[]),
    (IngestAvoids, &[]),
];

#[derive(Clone, Debug)]
struct Platform(Vec<Feature>);

/// What viewers and operators see of the service `play`, by subject.
type Facts = BTreeMap<String, String>;

fn node_address(site: usize, number: u8) -> IpAddr {
    [192, 0, 2, 10 * site as u8 + number].into()
}

impl Platform {
    fn has(&self, feature: Feature) -> bool {
        self.0.contains(&feature)
    }

    fn text_if(&self, feature: Feature, text: &'static str) -> &'static str {
        if self.has(feature) { text } else { "" }
    }

    fn capacity(&self, gigabits: u8) -> String {
        if self.has(ViewerUnits) { format!("{gigabits}00") } else { format!("'{gigabits} Gbit/s'") }
    }

    fn write_checks(&self) -> String {
        let mut text = "check.web = { kind = 'http' }\n".to_owned();
        if self.has(Load) {
            let interval = self.text_if(SlowLoadCheck, "interval = '5s', ");
            let rate = if self.has(ViewerUnits) { "" } else { ", rate = true" };
            text += &format!(
                "check.traffic = {{ kind = 'http', port = 9100, {interval}load = {{ json = '/sent'{rate} }} }}\n"
            );
        }
        if self.has(IngestRole) {
            let kind =
                if self.has(IngestScript) { "'exec', command = ['/bin/true']" } else { "'tcp', port = 1935" };
            text += &format!("check.push = {{ kind = {kind} }}\n");
        }
        text
    }

    fn write_clusters(&self) -> String {
        let mut text = self.write_checks();
        let check = self.text_if(CheckOnClusters, "check = 'web'\n");
        for (site, name) in SITES.iter().enumerate() {
            let roles = format!("['edge'{}]", self.text_if(IngestRole, ", 'ingest'"));
            let min_nodes = if self.has(Percentage) { "'50%'" } else { "2" };
            writeln!(
                text,
                "[cluster.{name}]\nplace = '{name}'\n{check}roles = {roles}\nmin_nodes = {min_nodes}"
            )
            .unwrap();
            if self.has(Regions) {
                writeln!(text, "region = 'around-{name}'").unwrap();
            }

            let is_listed = site == 0 && self.has(Inventory);
            if self.has(TotalCapacity) && !is_listed {
                writeln!(text, "capacity = {}", self.capacity(10 * NODE_COUNT)).unwrap();
            } else {
                writeln!(text, "capacity_per_node = {}", self.capacity(10)).unwrap();
            }
            if is_listed {
                text += "inventory = { file = 'sin.json', networks = ['192.0.2.0/29'], max = 4 }\n";
            }
            for number in (1..=NODE_COUNT).filter(|_| !is_listed) {
                writeln!(text, "node.{name}-{number} = ['{}']", node_address(site, number)).unwrap();
            }
        }

        if self.has(Cdn) {
            text += &format!("[cluster.cdn]\ntarget = 'play.cdn.example.net'\n{check}");
        }
        if self.has(Staging) {
            text += "[cluster.stg]\nplace = 'sin'\nroles = ['staging']\nnode.stg-1 = ['203.0.113.1']\n";
            if self.has(StagingCapacity) {
                writeln!(text, "capacity = {}", self.capacity(1)).unwrap();
            }
        }
        text
    }

    fn write_services(&self) -> String {
        let mut clusters = format!("clusters = ['sin', 'fra', 'iad'{}]\n", self.text_if(Cdn, ", 'cdn'"));
        if self.has(CdnAfter) && !self.has(Cdn) {
            clusters += "cdn_after = '5ms'\n";
        }
        let (mut text, choice) = match self.has(NamedPolicy) {
            true => (format!("[policy.viewers]\n{clusters}"), "policy = 'viewers'\n"),
            false => (String::new(), &*clusters),
        };

        let check = if self.has(CheckOnClusters) { "" } else { "check = 'web'\n" };
        let keys = format!("role = 'edge'\n{choice}{check}{}", self.text_if(Load, "load = 'traffic'\n"));
        text += &format!("[service.play]\n{keys}{}", self.text_if(BackupName, "backup = 'backup'\n"));
        for number in (0..20).filter(|_| self.has(TwentyNames)) {
            text += &format!("[service.channel{number}]\n{keys}");
        }
        text +=
            self.text_if(IngestRole, "[service.ingest]\nrole = 'ingest'\ncheck = 'push'\ndemand = 0.01\n");
        if self.has(IngestRole) {
            text += self.text_if(IngestAvoids, "rule = [{ from.continent = ['AS'], avoid = ['sin'] }]\n");
        }
        text + self.text_if(Staging, "[service.staging]\nrole = 'staging'\ncheck = 'web'\ncritical = false\n")
    }

    fn files(&self) -> MemoryFiles {
        let mut files = config_files(&self.write_clusters());
        files.insert("zones/live.example.com.toml", &self.write_services());
        files
    }

    /// `failing_count` nodes of the first site fail, and its inventory then delists them.
    fn observe(&self, failing_count: u8) -> Facts {
        let loaded = self.files().load().unwrap_or_else(|errors| panic!("{self:?}: {errors}"));
        let warning = loaded.diagnostics.iter().find(|diagnostic| diagnostic.severity != Severity::Note);
        assert!(warning.is_none() && loaded.expectations.failures.is_empty(), "{self:?}: {warning:?}");

        let mut sim = SimServer::from_plan(Arc::new(loaded.plan));
        list_nodes(&mut sim, NODE_COUNT);
        let targets = sim.snapshot.plan.targets.clone();
        for target in &targets {
            assert!(&*target.spec.key.cluster != "cdn" || target.spec.probe_addr.port() == 80, "{self:?}");
            sim.bring_up(target);
        }
        sim.advance(Duration::from_secs(300));
        assert_eq!(active_conditions(&sim), [], "{self:?}");

        let mut facts = describe_plan(&sim);
        facts.extend(predict_failure(&sim, loaded.locations.as_ref().unwrap()));
        facts.extend(resolve(&sim, "answer"));

        let failing = Vec::from_iter((0..failing_count).map(|index| node_address(0, NODE_COUNT - index)));
        for target in targets.iter().filter(|target| failing.contains(&target.spec.key.address)) {
            sim.bring_down(target);
        }
        list_nodes(&mut sim, NODE_COUNT - failing_count);
        sim.advance(Duration::from_secs(20));
        facts.extend(resolve(&sim, "failover"));

        let is_site_short = active_conditions(&sim).iter().any(|condition| {
            matches!(condition.identity.kind, AlertKind::ClusterDown | AlertKind::ClusterShort)
        });
        facts.insert("alerts".into(), is_site_short.to_string());
        facts
    }
}

fn list_nodes(sim: &mut SimServer, count: u8) {
    let plan = Arc::clone(&sim.snapshot.plan);
    let entries =
        Vec::from_iter((1..=count).map(|number| InventoryEntry::new(node_address(0, number), None)));
    for cluster in plan.inventory.clusters.iter().filter(|cluster| cluster.discovery.is_some()) {
        let list = NodeList::from_entries(cluster, &entries).unwrap();
        sim.handle_event(PublisherEvent::NodesListed(cluster.key.clone(), list));
    }
}

fn describe_plan(sim: &SimServer) -> Facts {
    let plan = &sim.snapshot.plan;
    let play = plan.services.iter().find(|service| service.owner.to_string().starts_with("play.")).unwrap();
    let web = plan.checks.iter().find(|check| &*check.key == "web").unwrap();
    let probed_by = |check: &str| {
        let keys = plan.targets.iter().map(|target| &target.spec.key);
        let own = keys.filter(|key| *key.check == *check && !["cdn", "stg"].contains(&&*key.cluster));
        format!("{:?}", BTreeSet::from_iter(own.map(|key| key.address)))
    };

    Facts::from([
        ("ttl".into(), play.ttl_secs.to_string()),
        ("timing".into(), format!("{:?} {:?} {}", web.interval, web.timeout, web.rise)),
        ("probes".into(), probed_by("web")),
        (
            "balanced".into(),
            plan.policy(play.policy).clusters.iter().all(|id| plan.is_balanced(*id)).to_string(),
        ),
        ("load probes".into(), probed_by("traffic")),
        ("load is predicted".into(), is_load_known(plan).to_string()),
    ])
}

/// An ingest role must never be predicted to be full.
fn predict_failure(sim: &SimServer, locations: &LocationTable) -> Facts {
    let is_down = |target: &ProbeTarget| target.spec.site_key() == SITES[0];
    let after = sim.publisher().simulate_failure(is_down, sim.now);
    let baseline = ImpactBaseline::new(&sim.snapshot, locations, &DemandModel::ClusterSize, 0.6);

    let mut facts = Facts::new();
    for load in baseline.compute_impact(&after, None).clusters {
        assert!(!load.cluster.ends_with("-ingest") || !load.exceeds_capacity(), "{load:?}");
        let site = load.cluster.trim_end_matches("-edge");
        if SITES.contains(&site) {
            facts.insert(
                format!("prediction {site}"),
                format!("{:.2?} {:.2?}", load.full_before, load.full_after),
            );
        }
    }
    facts
}

/// Returns the site that a client in each country gets.
fn resolve(sim: &SimServer, subject: &str) -> Facts {
    let mut facts = Facts::new();
    for network in (0..13).map(|country| format!("11.{}.0.0/24", 16 * country)) {
        let lookup = |name: &str| {
            TestQuery::new(name, "A").with_subnet(&network).resolve(
                &sim.snapshot,
                &mut Worker::default(),
                sim.now,
            )
        };
        let mut response = lookup("play.live.example.com.");
        if let Some(target) =
            OutgoingQuery::find_alias_target(&response.bytes).filter(|_| response.addresses().is_empty())
        {
            response = lookup(&target.to_string());
        }

        let addresses = response.addresses();
        let site = (0..SITES.len())
            .find(|site| (1..=NODE_COUNT).any(|number| addresses.contains(&node_address(*site, number))));
        facts.insert(format!("{subject} {network}"), site.map_or("none", |site| SITES[site]).into());
    }
    facts
}

#[test]
fn features_change_only_what_they_are_meant_to() {
    let env_number = |name, default| std::env::var(name).map_or(default, |text| text.parse::<u64>().unwrap());
    let first = env_number("STEERDNS_FIRST_SEED", 0);
    for seed in first..first + env_number("STEERDNS_SEEDS", quick_or_full(32, 160)) {
        let mut rng = SeededRng::new(seed);
        let (changed, expected) = FEATURES[seed as usize % FEATURES.len()];
        let others = FEATURES.iter().map(|(feature, _)| *feature).filter(|feature| *feature != changed);
        let mut platform = Platform(others.filter(|_| rng.next_bool(60)).collect());
        let failing_count = 1 + rng.next_below(NODE_COUNT.into()) as u8;

        let mut before = platform.observe(failing_count);
        platform.0.push(changed);
        let mut after = platform.observe(failing_count);

        for facts in [&mut before, &mut after] {
            facts.retain(|subject, _| !expected.iter().any(|start| subject.starts_with(start)));
        }
        assert_eq!(before, after, "seed {seed}: {platform:?} with {failing_count} nodes down");
    }
}

#[test]
fn slow_load_check_keeps_the_digest_of_the_last_release() {
    let digest = |ttl: &str| {
        let mut files = Platform(vec![Load, SlowLoadCheck]).files();
        files.append("zones/live.example.com.toml", ttl);
        files.load().unwrap().plan.settings.settings_digest
    };
    // 0.8.0 derived this TTL from the load check.
    assert_eq!(digest(""), digest("ttl = '11s'"));
    assert_ne!(digest(""), digest("ttl = '12s'"));
}

#[test]
fn ambiguous_platforms_fail_a_check_but_still_start() {
    let count_failures = |clusters: &str, services: &str| {
        let mut files = config_files(&format!("check.web.kind = 'http'\n{clusters}"));
        files.insert("zones/live.example.com.toml", services);
        files.load().unwrap().expectations.failures.len()
    };

    let sites = "cluster.fra = { place = 'fra', node.a = ['192.0.2.1'] }\ncluster.stg = { place = 'sin', node.b = ['192.0.2.2'] }";
    for (production, staging, expected) in [
        ("", "clusters = ['stg']", 1),
        ("clusters = ['fra']", "clusters = ['stg']", 0),
        ("", "", 0),
        ("", "clusters = ['fra', 'stg']", 0),
    ] {
        let services = format!(
            "[service.play]\ncheck = 'web'\n{production}\n[service.test]\ncheck = 'web'\ncritical = false\n{staging}"
        );
        assert_eq!(count_failures(sites, &services), expected, "{services}");
    }

    let services =
        "service.play = { check = 'web', role = 'edge' }\nservice.push = { check = 'web', role = 'ingest' }";
    for (capacity, roles, expected) in
        [("'20 Gbit/s'", "['edge']", 1), ("'20 Gbit/s'", "['edge', 'ingest']", 0), ("2000", "['edge']", 0)]
    {
        let site = format!(
            "[cluster.fra]\nplace = 'fra'\nroles = ['edge', 'ingest']\ncapacity = {capacity}\nnode.a = ['192.0.2.1']\n\
             node.b = {{ addresses = ['192.0.2.2'], roles = {roles} }}"
        );
        assert_eq!(count_failures(&site, services), expected, "{site}");
    }
}
