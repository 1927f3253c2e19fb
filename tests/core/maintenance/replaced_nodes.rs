//! Tests the alerts about a cluster whose nodes an autoscaler replaces.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::observability::alert::condition::inventory::add_node_list_conditions;
use steerdns_core::observability::alert::condition::measurements::MeasurementMonitor;
use steerdns_core::observability::alert::condition::{AlertCondition, AlertKind};
use steerdns_core::topology::cluster::IpFamily;
use steerdns_core::topology::node_list::{InventoryEntry, NodeList};
use steerdns_server::stats::ServerStats;

use crate::alerts::alert_conditions::{NOW, active_conditions, config_files};
use crate::support::dns_client::TestQuery;
use crate::support::sim_server::SimServer;

const CLUSTERS: &str = r#"
check.edge = { kind = "tcp", port = 80, rise = 2, fall = 2, hold_down = "0s" }
policy.everywhere.rule = [{ prefer = ["sin"] }]
[cluster.sin]
place = [1.35, 103.82]
check = "edge"
ramp = "0s"
min_nodes = 2
inventory = { file = "sin.json", networks = ["192.0.2.0/24", "2001:db8:1::/48"], max = 10 }
[cluster.fra]
place = [50.11, 8.68]
check = "edge"
node.fra-1 = ["198.51.100.1", "2001:db8:2::1"]
"#;
const STEP_SECS: u64 = 5;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Image {
    Working,
    Broken,
    BrokenIn(IpFamily),
    /// Only the first node works, which is below `min_nodes`.
    BrokenOnMostNodes,
    WithoutIpv6,
}

struct Autoscaler {
    sim: SimServer,
    listed: Vec<InventoryEntry>,
    running: BTreeSet<IpAddr>,
    next_host: u8,
}

impl Autoscaler {
    fn start(service: &str) -> Autoscaler {
        let mut files = config_files(CLUSTERS);
        files.append("zones/live.example.com.toml", service);
        let sim = SimServer::start(&files).unwrap();
        let mut autoscaler = Autoscaler { sim, listed: Vec::new(), running: BTreeSet::new(), next_host: 1 };
        autoscaler.running = autoscaler.launch(Image::Working);
        autoscaler.run(30);
        autoscaler
    }

    /// Lists three new nodes instead of the old ones, and returns their addresses that work once they have booted.
    fn launch(&mut self, image: Image) -> BTreeSet<IpAddr> {
        self.listed.clear();
        let mut working = BTreeSet::new();
        for index in 0..3 {
            let host = self.next_host + index;
            for address in [format!("192.0.2.{host}"), format!("2001:db8:1::{host}")] {
                let ip: IpAddr = address.parse().unwrap();
                let works = match image {
                    Image::WithoutIpv6 if ip.is_ipv6() => continue,
                    Image::Working | Image::WithoutIpv6 => true,
                    Image::Broken => false,
                    Image::BrokenIn(family) => IpFamily::from_address(ip) != family,
                    Image::BrokenOnMostNodes => index == 0,
                };
                self.listed.push(InventoryEntry {
                    name: Some(format!("sin-{host}")),
                    ..InventoryEntry::new(ip, None)
                });
                working.extend(works.then_some(ip));
            }
        }
        self.next_host += 3;
        working
    }

    /// Returns the kinds of all conditions in that time.
    fn run(&mut self, seconds: u64) -> BTreeSet<AlertKind> {
        let mut kinds = BTreeSet::new();
        for _ in 0..seconds / STEP_SECS {
            let list =
                NodeList::from_entries(&self.sim.snapshot.plan.inventory.clusters[0], &self.listed).unwrap();
            self.sim.handle_event(PublisherEvent::NodesListed("sin".into(), list));
            for target in self.sim.snapshot.plan.targets.clone() {
                let key = &target.spec.key;
                match &*key.cluster == "fra" || self.running.contains(&key.address) {
                    true => self.sim.bring_up(&target),
                    false => self.sim.bring_down(&target),
                }
            }
            self.sim.advance(Duration::from_secs(STEP_SECS));
            kinds.extend(self.conditions().iter().map(|condition| condition.identity.kind));
        }
        kinds
    }

    fn conditions(&self) -> Vec<AlertCondition> {
        let mut conditions = active_conditions(&self.sim);
        add_node_list_conditions(&mut conditions, &self.sim.snapshot, self.sim.now, NOW);
        conditions
    }

    fn are_clients_elsewhere(&self) -> bool {
        let frankfurt = self.sim.select_targets("fra", None);
        IpFamily::ALL.into_iter().any(|family| {
            let query = TestQuery::new("play.live.example.com.", family.rtype());
            let addresses =
                query.resolve(&self.sim.snapshot, &mut Worker::default(), self.sim.now).addresses();
            frankfurt.iter().any(|target| addresses.contains(&target.spec.key.address))
        })
    }
}

#[test]
fn problem_follows_whenever_a_replacement_moves_the_clients() {
    use Image::{Broken, BrokenIn, BrokenOnMostNodes, WithoutIpv6, Working};
    let images =
        [Working, Broken, BrokenIn(IpFamily::V4), BrokenIn(IpFamily::V6), BrokenOnMostNodes, WithoutIpv6];
    for image in images {
        // The restart is before or after the old nodes stop.
        for restart_step in [None, Some(0), Some(1)] {
            let context = format!("{image:?}, restart {restart_step:?}");
            let mut autoscaler = Autoscaler::start("");
            let working = autoscaler.launch(image);
            let mut kinds = autoscaler.run(20);
            autoscaler.running.extend(&working);

            for step in 0..2 {
                kinds.extend(autoscaler.run(20));
                if restart_step == Some(step) {
                    autoscaler.sim = autoscaler.sim.restart_after(Duration::from_secs(1));
                }
                autoscaler.running.clone_from(&working);
            }
            kinds.extend(autoscaler.run(if restart_step.is_some() { 250 } else { 5 }));
            assert_eq!(kinds.is_empty(), image == Working, "{context}: {kinds:?}");

            for _ in 0..3 {
                assert_eq!(autoscaler.are_clients_elsewhere(), image != Working, "{context}");
                let summaries: Vec<String> =
                    autoscaler.conditions().into_iter().map(|alert| alert.summary).collect();
                let cause = if image == WithoutIpv6 { "no IPv6 address" } else { "connect: refused" };
                let is_reported =
                    summaries.iter().any(|text| text.contains("cluster sin") && text.contains(cause));
                assert_eq!(is_reported, image != Working, "{context}: {summaries:?}");
                autoscaler.run(200);
            }

            autoscaler.running = autoscaler.launch(Working);
            autoscaler.run(20);
            assert!(autoscaler.conditions().is_empty() && !autoscaler.are_clients_elsewhere(), "{context}");
        }
    }
}

#[test]
fn start_from_zero_is_a_problem_only_if_no_node_boots_for_five_minutes() {
    for image in [Image::Working, Image::Broken] {
        let mut autoscaler = Autoscaler::start("");
        autoscaler.listed.clear();
        let mut kinds = autoscaler.run(10);
        autoscaler.running.clear();
        kinds.extend(autoscaler.run(400));

        // The autoscaler replaces each node that has not booted after two minutes.
        autoscaler.launch(image);
        kinds.extend(autoscaler.run(120));
        let working = autoscaler.launch(image);
        kinds.extend(autoscaler.run(120));
        assert_eq!(kinds, BTreeSet::new(), "{image:?}");

        autoscaler.running = working;
        if image == Image::Broken {
            autoscaler.launch(image);
        }
        assert_eq!(autoscaler.run(70).contains(&AlertKind::InventoryUnusable), image == Image::Broken);
    }
}

#[test]
fn broken_nodes_of_a_drained_cluster_are_no_problem() {
    let mut autoscaler = Autoscaler::start("");
    autoscaler.sim.apply_override("drain", "sin", None).unwrap();
    autoscaler.launch(Image::Broken);
    autoscaler.run(10);
    autoscaler.running.clear();
    assert_eq!(autoscaler.run(400), BTreeSet::new());

    autoscaler.sim.apply_override("clear", "sin", None).unwrap();
    assert_eq!(autoscaler.run(5), [AlertKind::InventoryUnusable].into());
}

#[test]
fn node_that_serves_only_ipv4_counts_as_in_rotation() {
    let mut autoscaler = Autoscaler::start("");
    autoscaler.running = autoscaler.launch(Image::BrokenIn(IpFamily::V6));
    autoscaler.run(20);

    let SimServer { snapshot, now, .. } = &autoscaler.sim;
    let sin = &ServerStats::new(*now).build_status(snapshot, *now).clusters[0];
    assert_eq!((sin.count_nodes().in_rotation, sin.rotation_ratio()), (3, Some(0.5)));
}

#[test]
fn inventory_may_lack_ipv6_if_the_service_says_so() {
    for service in ["ipv6 = 'far'\n", "ipv6 = 'off'\n"] {
        let mut autoscaler = Autoscaler::start(service);
        let working = autoscaler.launch(Image::WithoutIpv6);
        autoscaler.running.extend(working);
        assert_eq!(autoscaler.run(400), BTreeSet::new(), "{service}");
    }
}

#[test]
fn silence_of_a_cluster_counts_only_while_it_is_in_rotation() {
    let minute = Duration::from_secs(60);
    let mut files = config_files(
        &crate::alerts::alert_conditions::CLUSTERS
            .replace("[policy.everywhere]\n", "[policy.everywhere]\nrtt = 'rtt.csv'\n"),
    );
    // The table stays current. The log of fra ended two hours before `NOW`.
    let comments = "# measured until 2027-01-16T00:00:00Z\n# stale clusters: fra=2027-01-15T06:00:00Z\n";
    files.insert("zones/rtt.csv", &format!("{comments}from,cluster,ms\nSG,sin,10\nSG,fra,170\n"));
    let mut sim = SimServer::start(&files).unwrap();
    sim.bring_all_up();

    let mut unix_time = NOW;
    let mut is_reported = |monitor: &mut MeasurementMonitor, sim: &SimServer, minutes: u32| {
        let mut conditions = Vec::new();
        for _ in 0..minutes {
            unix_time += minute;
            conditions = monitor.update(&sim.snapshot, 60 * minute, unix_time);
        }
        conditions.iter().any(|condition| condition.summary.contains("of cluster fra"))
    };

    // The cluster was in rotation during its silence.
    let monitor = &mut MeasurementMonitor::default();
    assert!(is_reported(monitor, &sim, 1));
    sim.apply_override("hold-down", "fra", None).unwrap();
    assert!(!is_reported(monitor, &sim, 1));
    sim.apply_override("clear", "fra", None).unwrap();
    assert!(is_reported(monitor, &sim, 1));

    let monitor = &mut MeasurementMonitor::default();
    // A second absence does not start the hour again.
    for expected in [false, true] {
        sim.apply_override("hold-down", "fra", None).unwrap();
        assert!(!is_reported(monitor, &sim, 120));
        sim.apply_override("clear", "fra", None).unwrap();
        assert!(!is_reported(monitor, &sim, 1));
        assert_eq!(is_reported(monitor, &sim, 40), expected);
    }
}
