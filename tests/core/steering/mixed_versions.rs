//! Tests that a service resolves while its nameservers run different versions of the configuration.

use std::net::IpAddr;

use crate::dns::answer_properties::{ecs_query, send_query};
use crate::support::dns_client::TestResponse;
use crate::support::quick_or_full;
use crate::support::seeded_rng::SeededRng;
use crate::support::sim_server::{MemoryFiles, SimServer};

const OWN: [&str; 4] = ["sin", "fra", "iad", "any"];
const CDNS: [&str; 2] = ["cdn", "cdn2"];
/// Each service, and a name that it answers. Some generate names that are also those of a cluster of `play`.
const SERVICES: [(&str, &str); 5] = [
    ("play", "play"),
    ("fra.play", "fra.play"),
    ("a.iad.play", "a.iad.play"),
    ("*.play", "b.play"),
    ("*", "c"),
];
/// Names that a wildcard service answers unless they have their own service.
const COVERED_NAMES: [&str; 4] = ["sports", "eu.news", "d.play", "sin.play"];

fn config_files(node_counts: [usize; 4], services: &str, records: &str) -> MemoryFiles {
    let mut clusters = String::from("check.up = { kind = 'tcp', port = 80 }\n");
    for (index, (key, count)) in OWN.into_iter().zip(node_counts).enumerate() {
        clusters += &format!("[cluster.{key}]\nplace = [0, {}]\ncheck = 'up'\n", 40 * index + 1);
        for node in 0..count {
            clusters += &format!("node.n{node} = ['192.0.2.1{index}{node}', '2001:db8::1{index}{node}']\n");
        }
    }
    clusters.extend(CDNS.map(|key| format!("[cluster.{key}]\ntarget = '{key}.example.net'\ncheck = 'up'\n")));

    let mut files = MemoryFiles::default();
    files.insert(
        "steerdns.toml",
        "listen = ['127.0.0.1:0']\ngeoip.builtin = 'countries'\ngeoip.databases = ['countries.mmdb']\n",
    );
    files.insert("zones/clusters.toml", &clusters);
    files.insert("zones/x.test.toml", services);
    files.insert(
        "zones/x.test.zone",
        &format!("$TTL 1h\n@ SOA ns h 1 1h 15m 2w 5m\n@ NS ns\nns A 192.0.2.1\n{records}\n"),
    );
    files
}

fn start(files: &MemoryFiles) -> SimServer {
    let mut sim = SimServer::start(files).unwrap();
    sim.bring_all_up();
    sim
}

fn query(sim: &SimServer, name: &str, qtype: &str, network: u8) -> TestResponse {
    send_query(sim, &ecs_query(name, qtype, (IpAddr::from([20, network, 0, 0]), 24)))
}

#[derive(Clone, Debug)]
struct Version {
    node_counts: [usize; 4],
    clusters: Vec<&'static str>,
    /// The kind and the clusters of the rule for 20.`n`.0.0/16. Those that the service lacks are ignored.
    rules: [(&'static str, [&'static str; 2]); 4],
    cdn_percent: Option<usize>,
    /// Which of [`COVERED_NAMES`] have their own service.
    has_service: [bool; 4],
}

impl Version {
    fn edit(&mut self, rng: &mut SeededRng) {
        let keys = [&OWN[..], &CDNS].concat();
        let key = rng.choose(&keys);
        match rng.next_below(8) {
            0 => self.node_counts[rng.next_below(4)] = 1 + rng.next_below(3),
            1 => self.rules[rng.next_below(4)] = (rng.choose(&["prefer", "only"]), [key, rng.choose(&keys)]),
            2 => self.cdn_percent = [None, Some(0), Some(50), Some(100)][rng.next_below(4)],
            3 | 4 => self.has_service[rng.next_below(4)] ^= true,
            _ if !self.clusters.contains(&key) => self.clusters.insert(0, key),
            _ if OWN.iter().any(|own| *own != key && self.clusters.contains(own)) => {
                self.clusters.retain(|other| *other != key)
            }
            _ => self.edit(rng),
        }
    }

    fn start(&self) -> SimServer {
        let mut text = format!("[policy.p]\nclusters = {:?}\n", self.clusters);
        if let Some(percent) = self.cdn_percent
            && self.clusters.contains(&"cdn")
        {
            text += &format!("share = {{ own = {}, cdn = {percent} }}\n", 100 - percent);
        }
        for (network, (kind, keys)) in self.rules.iter().enumerate() {
            let mut keys: Vec<_> = keys.iter().filter(|key| self.clusters.contains(key)).collect();
            keys.dedup();
            if !keys.is_empty() {
                text +=
                    &format!("[[policy.p.rule]]\nfrom.prefix = ['20.{network}.0.0/16']\n{kind} = {keys:?}\n");
            }
        }
        text.extend(SERVICES.map(|(owner, _)| format!("[service.'{owner}']\npolicy = 'p'\n")));
        for (owner, has_service) in COVERED_NAMES.into_iter().zip(self.has_service) {
            if has_service {
                text += &format!("[service.'{owner}']\npolicy = 'p'\n");
            }
        }
        start(&config_files(self.node_counts, &text, ""))
    }
}

/// Returns how many of the CNAMEs of `source` lead to a cluster.
fn assert_targets_resolve(source: &SimServer, other: &SimServer, context: &str) -> usize {
    let mut count = 0;
    for name in SERVICES.map(|(_, name)| name).into_iter().chain(COVERED_NAMES) {
        for network in 0..8 {
            let answers = query(source, &format!("{name}.x.test."), "A", network).answers();
            let target = answers[0].rsplit(' ').next().unwrap();
            if !target.ends_with(".x.test.") {
                continue;
            }

            count += 1;
            for (qtype, prefix) in [("A", "192.0.2.1"), ("AAAA", "2001:db8::1")] {
                let addresses = query(other, target, qtype, network).addresses();
                let are_nodes = addresses.iter().all(|address| address.to_string().starts_with(prefix));
                assert!(
                    are_nodes && !addresses.is_empty(),
                    "{target} {qtype} for network {network}: {addresses:?}\n{context}"
                );
            }
        }
    }
    count
}

#[test]
fn cname_from_either_version_resolves_on_the_other() {
    let mut count = 0;
    for seed in 0..quick_or_full(4, 40) {
        let mut rng = SeededRng::new(seed);
        let rules = OWN.map(|key| ("only", [key, "cdn"]));
        let mut version = Version {
            node_counts: [1; 4],
            clusters: vec!["sin"],
            rules,
            cdn_percent: None,
            has_service: [false; 4],
        };
        let mut old = version.start();
        for _ in 0..25 {
            let before = version.clone();
            version.edit(&mut rng);
            let new = version.start();

            let context = format!("seed {seed}: {before:?} -> {version:?}");
            count +=
                assert_targets_resolve(&old, &new, &context) + assert_targets_resolve(&new, &old, &context);
            old = new;
        }
    }
    assert!(count > 1000, "{count}");
}

#[test]
fn name_that_a_wildcard_service_covered_can_get_its_own_service_with_a_cdn() {
    let rules = OWN.map(|key| ("prefer", [key, "cdn"]));
    let old = Version {
        node_counts: [1; 4],
        clusters: vec!["sin", "cdn"],
        rules,
        cdn_percent: None,
        has_service: [false; 4],
    };
    let new = Version { has_service: [true; 4], ..old.clone() };
    let count = assert_targets_resolve(&new.start(), &old.start(), "");
    assert!(count >= SERVICES.len() + COVERED_NAMES.len(), "{count}");
}

#[test]
fn wildcard_yields_to_configured_names_and_is_not_counted() {
    let play = "service.play.clusters = ['sin']\n";
    let any = "service.'*'.clusters = ['sin']\n";
    let longest = format!("service.'{0}.{0}.{0}.{0}'.clusters = ['sin']\n", "a".repeat(60));
    // The services, the records, a name below `steerdns`, its address or rcode, and the number of names.
    for (services, records, name, expected, count) in [
        (play, "", "lhr.play", "192.0.2.100", 3),
        (play, "", "lhr.other", "NXDOMAIN aa", 3),
        (any, "", "lhr.sports", "192.0.2.100", 3),
        ("service.'*.tv'.clusters = ['sin']", "", "lhr.sports.tv", "192.0.2.100", 4),
        ("service.'*.tv'.clusters = ['sin']", "", "lhr.sports", "NXDOMAIN aa", 4),
        (play, "* A 192.0.2.80", "lhr.sports", "NXDOMAIN aa", 4),
        ("service = { play.clusters = ['sin'], '*'.clusters = ['fra'] }", "", "lhr.play", "192.0.2.100", 4),
        (play, "*.steerdns A 192.0.2.80", "lhr.play", "192.0.2.80", 5),
        (play, "*.play.steerdns A 192.0.2.80", "lhr.play", "192.0.2.80", 6),
        (&longest, "", "lhr", "NXDOMAIN aa", 6),
        ("service.'@'.clusters = ['sin']", "", "lhr", "NXDOMAIN aa", 2),
        ("service.play.clusters = ['cdn']", "", "lhr.play", "NXDOMAIN aa", 3),
        ("service = { any.clusters = ['sin'], '*'.clusters = ['fra'] }", "", "lhr.any", "192.0.2.110", 4),
        (
            "service = { any.clusters = ['sin', 'cdn'], '*'.clusters = ['fra'] }",
            "",
            "lhr.any",
            "192.0.2.100",
            7,
        ),
        (
            "service = { play.clusters = ['sin'], 'lhr.play'.clusters = ['fra'] }",
            "",
            "lhr.play",
            "192.0.2.100",
            4,
        ),
    ] {
        let sim = start(&config_files([1; 4], services, records));
        let response = query(&sim, &format!("{name}.steerdns.x.test."), "A", 0);
        let result = response.addresses().first().map_or_else(|| response.status(), IpAddr::to_string);
        assert_eq!((&*result, sim.snapshot.plan.name_count()), (expected, count), "{services} {records}");
    }
}
