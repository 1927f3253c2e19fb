//! Tests sites whose machines have different roles, and the hostnames of clusters.

use std::sync::Arc;
use std::time::Duration;

use steerdns_config::clusters::selectors::{parse_unambiguous_selector, resolve_selector};
use steerdns_config::diagnostic::{Severity, render};
use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::authority::content_steering::{PathwayIds, PathwaySettings, SteeredPlayer, rank_pathways};
use steerdns_core::authority::impact::change::{ChangeReport, DiffSide};
use steerdns_core::authority::impact::map_overlay::MapOverlays;
use steerdns_core::authority::impact::removals::RemovalBaseline;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::health::overrides::NodeSelector;

use crate::support::dns_client::{TestQuery, test_now};
use crate::support::quick_or_full;
use crate::support::seeded_rng::SeededRng;
use crate::support::sim_server::{MemoryFiles, SimServer};

const CHECKS: &str = "check.web = { kind = 'tcp', port = 80 }\ncheck.push = { kind = 'tcp', port = 1935 }\n";
const SITES: &str = "
[cluster.fra]
place = 'Frankfurt'
ramp = '0s'
roles = ['edge', 'ingest']
node.fra-1 = ['192.0.2.11']
node.fra-2 = { addresses = ['192.0.2.12'], roles = ['edge'] }
node.fra-9 = { addresses = ['192.0.2.19'], roles = ['ingest'] }
[cluster.sin]
place = 'Singapore'
roles = ['edge', 'ingest']
node.sin-1 = ['192.0.2.21']
";
const SERVICES: &str =
    "service.ingest = { check = 'push', role = 'ingest' }\nservice.play = { check = 'web', role = 'edge' }\n";
/// A network in each of the countries of the geofeed.
const CLIENTS: [&str; 4] = ["20.1.0.0/24", "20.2.0.0/24", "20.3.0.0/24", "20.4.0.0/24"];
const GERMANY: &str = CLIENTS[0];

pub(super) fn config_files(clusters: &str, services: &str) -> MemoryFiles {
    let mut files = MemoryFiles::default();
    files.insert(
        "steerdns.toml",
        "listen = ['127.0.0.1:0']\ngeoip = { builtin = 'countries', databases = ['nowhere.mmdb'], geofeeds = ['own.csv'] }\n",
    );
    files.insert("own.csv", "20.1.0.0/16,DE,,,\n20.2.0.0/16,SG,,,\n20.3.0.0/16,BR,,,\n20.4.0.0/16,JP,,,\n");
    files.insert("zones/clusters.toml", &format!("{CHECKS}{clusters}"));
    files.insert("zones/x.test.toml", services);
    files.insert("zones/x.test.zone", "$TTL 1h\n@ SOA ns h 1 1h 15m 2w 5m\n@ NS ns\nns A 192.0.2.1\n");
    files
}

pub(super) fn start(clusters: &str, services: &str) -> SimServer {
    let mut sim =
        SimServer::start(&config_files(clusters, services)).unwrap_or_else(|error| panic!("{error}"));
    sim.bring_all_up();
    sim
}

/// Returns the sorted records, with their TTLs.
fn resolve(sim: &SimServer, label: &str, rtype: &str, client: &str) -> Vec<String> {
    let query = TestQuery::new(&format!("{label}.x.test."), rtype).with_subnet(client);
    let response = query.resolve(&sim.snapshot, &mut Worker::default(), sim.now);
    let mut records = response.answers();
    records.sort();
    records
}

/// Returns the last bytes of the addresses that a client in Germany gets.
pub(super) fn hosts(sim: &SimServer, label: &str) -> Vec<u8> {
    let records = resolve(sim, label, "A", GERMANY);
    let mut hosts: Vec<u8> =
        records.iter().map(|record| record.rsplit('.').next().unwrap().parse().unwrap()).collect();
    hosts.sort_unstable();
    hosts
}

pub(super) fn fail(sim: &mut SimServer, selector: &str, check: &str) {
    sim.select_targets(selector, Some(check)).iter().for_each(|target| sim.bring_down(target));
}

/// Returns the errors and warnings.
pub(super) fn problems(clusters: &str, services: &str) -> String {
    match config_files(clusters, services).load() {
        Ok(loaded) => {
            let warnings =
                loaded.diagnostics.iter().filter(|diagnostic| diagnostic.severity == Severity::Warning);
            warnings.map(|warning| warning.message.clone()).collect()
        }
        Err(errors) => errors,
    }
}

const ROLES: [&str; 3] = ["edge", "ingest", "staging"];

/// The same random deployment, written with roles and split by hand.
#[derive(Default)]
struct Deployment {
    clusters: [String; 2],
    services: [String; 2],
    rtt_tables: [String; 2],
    /// Each site, with the role and the key of each of its clusters.
    sites: Vec<(&'static str, Vec<(&'static str, String)>)>,
}

impl Deployment {
    fn random(rng: &mut SeededRng) -> Deployment {
        let mut deployment = Deployment::default();
        for (number, site) in ["fra", "sin", "gru", "nrt"].into_iter().enumerate() {
            // The first site has every role, so that each service has a cluster.
            let mut roles: Vec<&str> =
                ROLES.into_iter().filter(|_| number == 0 || rng.next_bool(60)).collect();
            if roles.is_empty() {
                roles.push(rng.choose(&ROLES));
            }
            deployment.add_site(rng, site, number, &roles);
        }
        deployment.add_services(rng);
        deployment
    }

    fn add_site(&mut self, rng: &mut SeededRng, site: &'static str, number: usize, roles: &[&'static str]) {
        let mut settings = format!("place = '{site}'\nregion = 'r{}'\ncapacity_per_node = 10\n", number % 2);
        settings += rng.choose(&["", "ramp = '0s'\n", "failback = 'manual'\n"]);
        let has_ipv6 = number == 0 || rng.next_bool(60);

        // The first two nodes have all roles.
        let mut nodes = Vec::new();
        for index in 0..2 + rng.next_below(4) {
            let ipv6 = if has_ipv6 { format!(", '2001:db8:{number}::{}'", index + 1) } else { String::new() };
            let keys = format!(
                "addresses = ['192.0.2.{}{index}'{ipv6}], weight = {}",
                number + 1,
                1 + rng.next_below(2)
            );
            let own: Vec<&str> = roles.iter().copied().filter(|_| index >= 2 && rng.next_bool(50)).collect();
            nodes.push((format!("node.{site}-{index}"), keys, own));
        }

        self.clusters[0] += &format!("[cluster.{site}]\n{settings}");
        for (name, keys, own) in &nodes {
            let own = if own.is_empty() { String::new() } else { format!(", roles = {own:?}") };
            self.clusters[0] += &format!("{name} = {{ {keys}{own} }}\n");
        }

        let mut parts = Vec::new();
        for role in roles {
            let min_nodes = format!("min_nodes = {}", 1 + rng.next_below(2));
            let key = if roles.len() > 1 { format!("{site}-{role}") } else { site.to_owned() };
            self.clusters[0] += &format!("roles.{role}.{min_nodes}\n");
            self.clusters[1] += &format!("[cluster.{key}]\n{settings}{min_nodes}\n");
            for (name, keys, _) in nodes.iter().filter(|(_, _, own)| own.is_empty() || own.contains(role)) {
                self.clusters[1] += &format!("{name} = {{ {keys} }}\n");
            }
            parts.push((*role, key));
        }

        let rtt_ms = 5 + rng.next_below(300);
        self.rtt_tables[0] += &format!("JP,{site},{rtt_ms}\n");
        self.rtt_tables[1].extend(parts.iter().map(|(_, key)| format!("JP,{key},{rtt_ms}\n")));
        self.sites.push((site, parts));
    }

    /// The services with roles share one policy.
    fn add_services(&mut self, rng: &mut SeededRng) {
        let preferred = rng.choose(&["fra", "sin", "gru", "nrt"]);
        let percent = rng.next_below(100);
        let policy = |preferred: Option<&str>, first: &str| {
            let prefer =
                preferred.map_or_default(|key| format!("{{ from.country = ['BR'], prefer = ['{key}'] }},"));
            let only = format!("{{ from.country = ['SG'], only = ['{first}'] }}");
            format!(
                "rtt = 'rtt.csv'\nrule = [{prefer} {only}]\nshare = {{ {first} = {percent}, r1 = {} }}\n",
                100 - percent
            )
        };
        let has_share =
            ROLES.iter().all(|role| ["sin", "nrt"].iter().any(|site| self.key(site, role).is_some()));
        let policy = |preferred: Option<&str>, first: &str| {
            let text = policy(preferred, first);
            if has_share { text } else { text[..text.find("share").unwrap()].to_owned() }
        };

        self.services[0] += &format!("[policy.geo]\n{}", policy(Some(preferred), "fra"));
        for (role, check) in ROLES.into_iter().zip(["web", "push", "web"]) {
            let mut settings = format!("[service.{role}]\ncheck = '{check}'\nipv6 = 'far'\n");
            settings += rng.choose(&["", "answers = 1\n", "spread_answers = 2\n", "all_down = 'servfail'\n"]);
            let keys: Vec<&str> = self.sites.iter().filter_map(|(site, _)| self.key(site, role)).collect();
            let own_policy = policy(self.key(preferred, role), self.key("fra", role).unwrap());

            let by_hand = format!("{settings}clusters = {keys:?}\n{own_policy}");
            self.services[0] += &format!("{settings}role = '{role}'\npolicy = 'geo'\n");
            self.services[1] += &by_hand;
        }
    }

    fn key(&self, site: &str, role: &str) -> Option<&str> {
        let (_, parts) = self.sites.iter().find(|(name, _)| *name == site)?;
        parts.iter().find(|(own, _)| *own == role).map(|(_, key)| key.as_str())
    }

    fn start(&self, side: usize) -> SimServer {
        let mut files = config_files(&self.clusters[side], &self.services[side]);
        files.insert("zones/rtt.csv", &format!("from,cluster,ms\n{}", self.rtt_tables[side]));
        let mut sim = SimServer::start(&files).unwrap_or_else(|error| panic!("{error}"));
        sim.bring_all_up();
        sim
    }
}

#[test]
fn roles_answer_exactly_like_clusters_that_are_split_by_hand() {
    for seed in 0..quick_or_full(8, 60) {
        let mut rng = SeededRng::new(seed);
        let deployment = Deployment::random(&mut rng);
        let [mut with_roles, mut by_hand] = [0, 1].map(|side| deployment.start(side));

        for step in 0..30 {
            let (site, parts) = &deployment.sites[rng.next_below(4)];
            let node =
                if rng.next_bool(50) { format!("/{site}-{}", rng.next_below(2)) } else { String::new() };
            let action = rng.choose(&["fail", "fail", "recover", "drain", "hold-down", "clear"]);
            let check = [None, Some("web"), Some("push")][rng.next_below(3)];

            if matches!(action, "fail" | "recover") {
                let (_, key) = &parts[rng.next_below(parts.len())];
                for sim in [&mut with_roles, &mut by_hand] {
                    for target in sim.select_targets(&format!("{key}{node}"), check) {
                        if action == "fail" { sim.bring_down(&target) } else { sim.bring_up(&target) }
                    }
                }
            } else {
                with_roles.apply_override(action, &format!("{site}{node}"), None).unwrap();
                for (_, key) in parts {
                    by_hand.apply_override(action, &format!("{key}{node}"), None).unwrap();
                }
            }

            let pause = Duration::from_secs(rng.next_u64_below(20));
            with_roles.advance(pause);
            by_hand.advance(pause);
            for (role, client) in ROLES.into_iter().flat_map(|role| CLIENTS.map(|client| (role, client))) {
                for rtype in ["A", "AAAA"] {
                    assert_eq!(
                        resolve(&with_roles, role, rtype, client),
                        resolve(&by_hand, role, rtype, client),
                        "seed {seed}, step {step} ({action} {site}{node}): {role} {rtype} from {client}"
                    );
                }
            }
        }
    }
}

#[test]
fn mistakes_with_roles_are_reported() {
    assert_eq!(problems(SITES, SERVICES), "");

    let edit_sites = |old: &str, new: &str| problems(&SITES.replacen(old, new, 1), SERVICES);
    let add_site =
        |keys: &str| problems(&format!("{SITES}{keys}place = 'iad'\nnode.a = ['192.0.2.31']\n"), SERVICES);
    let add_service = |keys: &str| problems(SITES, &format!("{SERVICES}{keys}\n"));
    for (actual, expected) in [
        (edit_sites("roles = ['ingest']", "roles = ['injest']"), "did you mean `ingest`?"),
        (edit_sites("['edge', 'ingest']", "['edge', 'ingest', 'edge']"), "duplicate role `edge`"),
        (
            edit_sites("['edge', 'ingest']", "{ edge = {}, ingest.min_nodes = 3 }"),
            "cluster `fra-ingest` has only 2",
        ),
        (
            edit_sites("sin-1 = ['192.0.2.21']", "a = { addresses = ['192.0.2.21'], roles = ['edge'] }"),
            "has role `ingest`",
        ),
        (edit_sites("192.0.2.19", "192.0.2.12"), "already used by node `fra-2`"),
        (add_site("[cluster.fra-edge]\n"), "`fra-edge`, which is already in use"),
        (add_site("[cluster.stg]\n"), "cluster `stg` is never selected"),
        (add_site("[cluster.stg]\nroles = ['staging']\n"), "cluster `stg` is never selected"),
        (add_service("service.api.check = 'web'"), "has no cluster without `roles`"),
        (add_service("service.api = { check = 'web', role = 'egde' }"), "did you mean `edge`?"),
        (
            add_service("service.a = { check = 'web', role = 'edge', rule = [{ only = ['fra-ingest'] }] }"),
            "allows no cluster",
        ),
        (
            add_service("service.a = { check = 'web', role = 'edge', clusters = ['sin', 'fra-ingest'] }"),
            "ignores cluster",
        ),
        (
            add_service("service.a = { check = 'web', role = 'edge', all_down.fallback = 'fra-ingest' }"),
            "does not have the role",
        ),
        (add_service("expose = 'clusters'"), "`expose` needs a `role`"),
    ] {
        assert!(actual.contains(expected), "expected {expected}, got: {actual}");
    }
}

#[test]
fn machine_in_two_clusters_has_one_name() {
    let clusters = |node: &str| {
        format!(
            "cluster.a = {{ place = 'fra', node.m = ['192.0.2.11'] }}\ncluster.b = {{ place = 'sin', node.{node} }}\n"
        )
    };
    let services = "service.play.check = 'web'\nservice.ingest.check = 'push'\n";
    let select = |node: &str, target: &str| {
        let plan = config_files(&clusters(node), services).load().unwrap().plan;
        resolve_selector(&NodeSelector::parse(target).unwrap(), &plan.inventory)
            .ok()
            .map(|found| found.to_string())
    };

    assert_eq!(problems(&clusters("m = ['192.0.2.11']"), services), "");
    assert_eq!(select("m = ['192.0.2.11']", "m").unwrap(), "*/m");
    assert_eq!(select("m = ['192.0.2.11']", "192.0.2.11").unwrap(), "*/m");

    assert!(problems(&clusters("n = ['192.0.2.11']"), services).contains("already used"));
    assert_eq!(select("n = ['192.0.2.11']", "192.0.2.11"), None);
    assert_eq!(select("m = ['192.0.2.12']", "m"), None);
}

#[test]
fn name_of_a_role_and_a_machine_is_refused_unless_the_role_has_all_of_its_nodes() {
    let parse = |roles: &str, target: &str| {
        let clusters = format!(
            "[cluster.fra]\nplace = 'fra'\nroles = ['edge', 'ingest']\nnode.fra-1 = ['192.0.2.11']\n\
             node.fra-ingest = {{ addresses = ['192.0.2.12'], roles = {roles} }}\n"
        );
        let plan = config_files(&clusters, SERVICES).load().unwrap().plan;
        parse_unambiguous_selector(target, &plan.inventory)
    };

    let error = parse("['edge', 'ingest']", "fra-ingest").unwrap_err();
    assert!(error.contains("`fra/fra-ingest`") && error.contains("`fra-ingest/*`"), "{error}");
    assert!(parse("['edge']", "FRA-ingest").is_err());
    assert!(parse("['edge', 'ingest']", "fra-ingest/*").is_ok());
    assert!(parse("['ingest']", "fra-ingest").is_ok());
}

#[test]
fn site_hostname_serves_the_exposed_role_and_names_all_nodes() {
    let sim = start(SITES, &format!("expose = {{ names = 'nodes', role = 'edge' }}\n{SERVICES}"));
    assert_eq!(hosts(&sim, "fra"), [11, 12]);
    assert_eq!(hosts(&sim, "fra-ingest"), [11, 19]);
    assert_eq!(hosts(&sim, "fra-1.fra"), [11]);
    assert_eq!(hosts(&sim, "fra-9.fra"), [19]);

    for (service, label) in [("play", "fra"), ("ingest", "fra-ingest")] {
        let service = Name::parse(&format!("{service}.x.test."), None).unwrap();
        let player = SteeredPlayer { address: [20, 1, 0, 1].into(), network: None, current_pathway: None };
        let ranking =
            rank_pathways(&sim.snapshot, &service, player, PathwaySettings::default(), test_now(sim.now));
        let (pathway, host) = ranking.unwrap().available.remove(0);

        let ids = PathwayIds::for_service(&sim.snapshot.plan, Some(&service));
        assert_eq!(ids.format(pathway), label);
        assert_eq!(ids.parse(label), Some(pathway));
        assert_eq!(host.to_string(), format!("{label}.x.test."));
    }
}

#[test]
fn cluster_hostname_follows_every_check_that_players_depend_on() {
    let clusters = "check.api = { kind = 'tcp', port = 8080 }\ncheck.exporter = { kind = 'tcp', port = 9100 }\n\
                    check.optional = { kind = 'any', of = ['exporter', 'web'] }\n\
                    check.loaded = { kind = 'all', of = ['optional', 'web'] }\n\
                    [cluster.fra]\nplace = 'fra'\nramp = '0s'\n\
                    node = { a = ['192.0.2.11'], b = ['192.0.2.12'], c = ['192.0.2.13'] }\n";
    let services = "expose = { names = 'clusters', ttl = '1h' }\nservice.ingest.check = 'push'\n\
                    service.api = { check = 'api', ttl = '30s' }\nservice.play = { check = 'loaded', ttl = '20s' }\n";
    let mut sim = start(clusters, services);
    assert_eq!(resolve(&sim, "fra", "A", GERMANY)[0], "fra.x.test. 20 A 192.0.2.11");

    fail(&mut sim, "fra/c", "push");
    fail(&mut sim, "fra/c", "exporter");
    assert_eq!(hosts(&sim, "fra"), [11, 12, 13]);

    fail(&mut sim, "fra/a", "web");
    fail(&mut sim, "fra/b", "api");
    assert_eq!(hosts(&sim, "fra"), [13]);

    fail(&mut sim, "fra", "api");
    assert_eq!(hosts(&sim, "fra"), [12, 13], "the other service still works");
}

/// Frankfurt's machines without roles, with only one role, and with both.
fn site_versions() -> [MemoryFiles; 3] {
    let nodes = "node.a = ['192.0.2.11']\nnode.b = ['192.0.2.12']\n";
    let version = |fra: &str, sin: &str, services: &str| {
        let fra = format!("[cluster.fra]\nplace = 'fra'\nramp = '0s'\n{fra}\n{nodes}");
        config_files(
            &format!("{fra}[cluster.sin]\nplace = 'sin'\n{sin}\nnode.c = ['192.0.2.21']\n"),
            services,
        )
    };
    let both = "roles = ['ingest', 'edge']";
    [
        version("", "", "service.play.check = 'web'\nservice.ingest.check = 'push'\n"),
        version("roles = ['edge']", both, SERVICES),
        version(both, both, SERVICES),
    ]
}

#[test]
fn splitting_a_site_into_roles_and_the_revert_move_and_remove_nothing() {
    let [plain, _, split] = site_versions().map(|files| {
        let loaded = files.load().unwrap();
        (Snapshot::all_up(Arc::new(loaded.plan)), loaded.geo_data.build_location_table())
    });

    for versions in [[&plain, &split], [&split, &plain]] {
        let [before, after] = versions.map(|(snapshot, locations)| DiffSide {
            snapshot,
            locations,
            zones: &[],
            format_record: &render::format_record,
        });
        assert_eq!(
            ChangeReport::new(&before, &after, None, &mut MapOverlays::new(after.locations)).moved,
            0.0
        );

        let [old, new] = versions.map(|(snapshot, _)| RemovalBaseline::from_plan(&snapshot.plan));
        assert_eq!(old.find_removals(&new, &after.snapshot.plan).destructive_summary(), None);
    }
}

#[test]
fn drains_and_failures_outlast_a_change_of_roles() {
    let versions = site_versions();
    for (old, new) in [(0, 2), (1, 2), (2, 0), (2, 1)] {
        for (drained, expected) in [("fra", [21]), ("fra/a", [12]), ("", [12])] {
            let mut sim = SimServer::start(&versions[old]).unwrap();
            sim.bring_all_up();
            if drained.is_empty() {
                let targets = sim.select_targets("all", None);
                targets
                    .iter()
                    .filter(|target| &*target.spec.key.node == "a")
                    .for_each(|target| sim.bring_down(target));
            } else {
                sim.apply_override("drain", drained, None).unwrap();
            }

            sim.reload(&versions[new]).unwrap();
            assert_eq!(hosts(&sim, "play"), expected, "{old} to {new}, `{drained}`");
            if !drained.is_empty() && new != 1 {
                sim.bring_all_up();
                assert_eq!(hosts(&sim, "ingest"), expected, "{old} to {new}, `{drained}`");
            }
        }
    }
}

#[test]
fn drain_of_a_role_does_not_pass_to_the_role_that_remains() {
    let [_, only_edges, split] = site_versions();
    for (drained, expected) in [("fra-ingest", &[11, 12][..]), ("fra-edge", &[21])] {
        let mut sim = SimServer::start(&split).unwrap();
        sim.bring_all_up();
        sim.apply_override("drain", drained, None).unwrap();

        sim.reload(&only_edges).unwrap();
        assert_eq!(hosts(&sim, "play"), expected, "{drained}");
    }
}
