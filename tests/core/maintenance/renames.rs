//! Tests that a reload which only renames things changes no answer, at any point of an incident.

use std::net::IpAddr;
use std::time::Duration;

use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::health::overrides::{ClearScope, NodeSelector, OverrideChange};
use steerdns_core::health::target::ProbeTarget;

use crate::support::quick_or_full;
use crate::support::sim_fleet::exchange_votes;
use crate::support::sim_server::{MemoryFiles, SimServer};

const CLUSTERS: &str = r#"
check.web = { kind = "http" }
check.port = { kind = "tcp", port = 1935 }
check.both = { kind = "all", of = ["port", "web"] }
[cluster.fra]
place = "Frankfurt"
region = "europe"
failback = "FAILBACK"
node = { one = ["192.0.2.11"], two = ["192.0.2.12"] }
[cluster.sin]
place = "Singapore"
node = { three = ["192.0.2.21"] }
"#;
const SERVICES: &str = "service.play.check = \"web\"\nservice.ingest.check = \"port\"\n";

/// Pairs of words that are swapped in both files.
type Renaming = &'static [(&'static str, &'static str)];
const RENAMINGS: [Renaming; 8] = [
    &[("one", "uno")],
    &[("one", "two")],
    &[("fra", "frankfurt")],
    &[("fra", "sin")],
    &[("web", "page")],
    &[("web", "port"), ("port = 1935", "web = 1935")],
    &[("europe", "eu")],
    &[("one", "uno"), ("fra", "frankfurt"), ("web", "page"), ("europe", "eu")],
];

#[derive(Clone, Copy, Debug)]
enum Step {
    Fail,
    Recover,
    Wait(u64),
    Override(&'static str, &'static str),
}
use Step::{Fail, Override, Recover, Wait};

const INCIDENTS: [(&str, &[Step]); 7] = [
    ("manual", &[Fail, Wait(5), Recover, Wait(60), Wait(600)]),
    ("auto", &[Fail, Wait(5), Recover, Wait(10), Fail, Wait(5), Recover, Wait(40), Wait(20), Wait(600)]),
    ("auto", &[Override("drain", "fra/one"), Wait(5), Wait(60)]),
    ("auto", &[Override("hold-down", "fra"), Wait(5), Wait(60)]),
    ("auto", &[Override("drain", "region:europe"), Wait(5), Wait(60)]),
    ("auto", &[Override("drain", "*/on*"), Wait(5), Wait(60)]),
    ("auto", &[Override("hold-up", "fra/two"), Fail, Wait(5), Recover, Wait(60)]),
];

pub(super) fn files(failback: &str, edit: impl Fn(&str) -> String) -> MemoryFiles {
    let mut files = MemoryFiles::default();
    files.insert(
        "steerdns.toml",
        "listen = ['127.0.0.1:0']\n[geoip]\nbuiltin = 'countries'\ndatabases = ['nowhere.mmdb']\n",
    );
    files.insert("zones/clusters.toml", &edit(&CLUSTERS.replace("FAILBACK", failback)));
    files.insert("zones/x.test.toml", &edit(SERVICES));
    files.insert("zones/x.test.zone", "$TTL 1h\n@ SOA ns.example. h 1 1h 15m 2w 5m\n@ NS ns.example.\n");
    files
}

fn rename(text: &str, renaming: Renaming) -> String {
    let swap = |text: String, (a, b): &(&str, &str)| text.replace(a, "\0").replace(b, a).replace('\0', b);
    renaming.iter().fold(text.to_owned(), swap)
}

fn start(files: &MemoryFiles, count: usize) -> Vec<SimServer> {
    let mut servers: Vec<SimServer> = (0..count).map(|_| SimServer::start(files).unwrap()).collect();
    servers.iter_mut().for_each(SimServer::bring_all_up);
    apply(&mut servers, Wait(60));
    servers
}

fn apply(servers: &mut [SimServer], step: Step) {
    for server in servers.iter_mut() {
        // The web check of the first cluster, under any name.
        let is_affected =
            |target: &&ProbeTarget| target.cluster.0 == 0 && target.spec.probe_addr.port() == 80;
        let targets: Vec<ProbeTarget> =
            server.snapshot.plan.targets.iter().filter(is_affected).cloned().collect();
        match step {
            Fail => targets.iter().for_each(|target| server.bring_down(target)),
            Recover => targets.iter().for_each(|target| server.bring_up(target)),
            Wait(seconds) => server.advance(Duration::from_secs(seconds)),
            Override(action, target) => server.apply_override(action, target, None).unwrap(),
        }
    }
    if servers.len() > 1 {
        exchange_votes(servers);
    }
}

/// Describes all that answers depend on, without names.
fn routing_state(server: &SimServer) -> Vec<String> {
    let plan = &server.snapshot.plan;
    let mut state = Vec::new();
    for (cluster, pools) in plan.inventory.clusters.iter().zip(&server.snapshot.pools) {
        for (node, effective) in cluster.nodes.iter().zip(&pools.overrides) {
            state.push(format!(
                "{} {:?}",
                node.addresses[0].ip,
                effective.as_ref().map(|effective| effective.kind)
            ));
        }
        for pool in &pools.pools {
            state.push(format!("{:?} {}", pool.pool, pool.failback_pending.is_some()));
        }
    }
    state
}

fn overridden_addresses(server: &SimServer) -> Vec<IpAddr> {
    let clusters = server.snapshot.plan.inventory.clusters.iter().zip(&server.snapshot.pools);
    let nodes = clusters.flat_map(|(cluster, pools)| cluster.nodes.iter().zip(&pools.overrides));
    nodes.filter(|(_, effective)| effective.is_some()).map(|(node, _)| node.addresses[0].ip).collect()
}

#[test]
fn renaming_changes_no_answer_at_any_point_of_an_incident() {
    for (count, (failback, steps), renaming) in [1, 3]
        .into_iter()
        .flat_map(|count| INCIDENTS.map(|incident| (count, incident)))
        .flat_map(|(count, incident)| RENAMINGS.map(|renaming| (count, incident, renaming)))
        // The sample has every incident and every renaming.
        .step_by(quick_or_full(RENAMINGS.len() + 1, 1))
    {
        // A pattern also selects whatever gets a matching name.
        if matches!(steps[0], Override(_, "*/on*")) && renaming == [("one", "two")] {
            continue;
        }
        // Members exchange their waits for failback by name, so names must not swap their meanings during a rollout.
        let swaps_pools = matches!(renaming[0], ("web", "port") | ("fra", "sin"));
        if count > 1 && failback == "manual" && swaps_pools {
            continue;
        }

        let original = files(failback, str::to_owned);
        let renamed = files(failback, |text| rename(text, renaming));

        for reload_after in 0..steps.len() {
            let [mut usual, mut reloaded] = [(); 2].map(|()| start(&original, count));
            for (index, step) in steps.iter().enumerate() {
                apply(&mut usual, *step);
                apply(&mut reloaded, *step);

                // The members reload one step apart, and the last two together.
                for member in (0..count).filter(|member| index == reload_after + (*member).min(1)) {
                    reloaded[member].reload(&renamed).unwrap();
                }
                for (usual, reloaded) in usual.iter().zip(&reloaded) {
                    let context = format!(
                        "{count} servers, {renaming:?} after step {reload_after}, {:?}",
                        &steps[..=index]
                    );
                    assert_eq!(routing_state(reloaded), routing_state(usual), "{context}");
                }
            }
        }
    }
}

#[test]
fn cluster_awaits_failback_after_its_service_gets_another_check() {
    let is_waiting = |servers: &[SimServer]| servers[0].snapshot.pools[0].failback_pending_since().is_some();
    let with_both =
        |failback| files(failback, |text| text.replace("play.check = \"web\"", "play.check = \"both\""));
    for ending in ["clear", "auto"] {
        let mut servers = start(&files("manual", str::to_owned), 1);
        [Fail, Wait(5), Recover, Wait(5)].into_iter().for_each(|step| apply(&mut servers, step));
        servers[0].reload(&with_both("manual")).unwrap();
        servers[0].bring_all_up();
        apply(&mut servers, Wait(60));
        assert!(is_waiting(&servers));

        match ending {
            "clear" => apply(&mut servers, Override("clear", "fra")),
            _ => servers[0].reload(&with_both("auto")).unwrap(),
        }
        assert!(!is_waiting(&servers), "{ending}");
    }
}

#[test]
fn new_machines_do_not_inherit_state_with_a_name() {
    let mut servers = start(&files("manual", str::to_owned), 1);
    [Fail, Wait(5), Recover, Override("drain", "fra/one")]
        .into_iter()
        .for_each(|step| apply(&mut servers, step));

    let mut successor = files("manual", |text| text.replace("cluster.fra", "cluster.old"));
    successor.append(
        "zones/clusters.toml",
        "[cluster.fra]\nplace = 'Paris'\nfailback = 'manual'\nnode.one = ['192.0.2.31']\n",
    );
    let server = &mut servers[0];
    server.reload(&successor).unwrap();
    server.advance(Duration::from_secs(2));
    server.bring_all_up();

    let waiting = server.snapshot.pools.iter().map(|pools| pools.failback_pending_since().is_some());
    assert_eq!(waiting.collect::<Vec<_>>(), [true, false, false]);
    assert_eq!(overridden_addresses(server), [IpAddr::from([192, 0, 2, 11])]);
}

#[test]
fn drain_ends_with_its_node_and_does_not_return_with_the_address() {
    let mut servers = start(&files("auto", str::to_owned), 1);
    apply(&mut servers, Override("drain", "fra/one"));
    for edit in [", ", "four = [\"192.0.2.11\"], "] {
        let edited =
            files("auto", |text| text.replace("one = [\"192.0.2.11\"], ", edit.trim_start_matches(", ")));
        servers[0].reload(&edited).unwrap();
        apply(&mut servers, Wait(2));
        assert_eq!(overridden_addresses(&servers[0]), [] as [IpAddr; 0]);
    }
}

#[test]
fn clear_can_keep_a_maintenance_window() {
    let mut servers = start(&files("auto", str::to_owned), 1);
    let server = &mut servers[0];
    server.schedule_override("drain", "fra", Some(Duration::from_secs(3600)), None).unwrap();
    server.apply_override("drain", "fra", None).unwrap();

    let start_ms = server.snapshot.scheduled[0].scheduled_start.unwrap().unix_ms;
    let clear =
        OverrideChange::Clear(NodeSelector::parse("fra").unwrap(), ClearScope::StartedBy(start_ms - 1));
    server.handle_event(PublisherEvent::Override(clear));
    assert_eq!((server.snapshot.overrides.len(), server.snapshot.scheduled.len()), (0, 1));
}

#[test]
fn nodes_that_leave_a_drained_cluster_do_not_drain_their_new_one() {
    let mut servers = start(&files("auto", str::to_owned), 1);
    apply(&mut servers, Override("drain", "fra"));
    let node = ", two = [\"192.0.2.12\"]";
    let moved = files("auto", |text| text.replace(node, "").replace(".21\"]", &format!(".21\"]{node}")));
    servers[0].reload(&moved).unwrap();
    apply(&mut servers, Wait(2));
    assert_eq!(overridden_addresses(&servers[0]), [IpAddr::from([192, 0, 2, 11])]);
}

#[test]
fn clearing_the_override_of_a_renamed_cluster_ends_its_wait_for_failback() {
    let mut servers = start(&files("manual", str::to_owned), 1);
    [Fail, Wait(5), Recover, Wait(60), Override("drain", "fra")]
        .into_iter()
        .for_each(|step| apply(&mut servers, step));
    servers[0].reload(&files("manual", |text| rename(text, &[("fra", "frankfurt")]))).unwrap();
    [Wait(2), Override("clear", "fra"), Wait(2)].into_iter().for_each(|step| apply(&mut servers, step));
    assert_eq!(servers[0].snapshot.pools[0].failback_pending_since(), None);
    assert_eq!(overridden_addresses(&servers[0]), [] as [IpAddr; 0]);
}

#[test]
fn machine_in_two_clusters_stays_drained_when_both_of_its_nodes_are_renamed() {
    let with_twin = |text: &str| text.replace("{ three", "{ one = [\"192.0.2.11\"], three");
    let mut servers = start(&files("auto", with_twin), 1);
    ["fra/one", "sin/one"].into_iter().for_each(|target| apply(&mut servers, Override("drain", target)));

    servers[0].reload(&files("auto", |text| with_twin(text).replace("one", "uno"))).unwrap();
    apply(&mut servers, Wait(2));
    assert_eq!(overridden_addresses(&servers[0]), [IpAddr::from([192, 0, 2, 11]); 2]);
}

#[test]
fn indistinguishable_clusters_stay_drained_only_if_both_were() {
    let twin = "[cluster.fra-in]\nplace = 'Frankfurt'\nnode = { one = ['192.0.2.11'], two = ['192.0.2.12'] }\n[cluster.sin]";
    for (targets, count) in [(&["fra", "fra-in"][..], 4), (&["fra"], 0)] {
        let mut servers = start(&files("auto", |text| text.replace("[cluster.sin]", twin)), 1);
        targets.iter().for_each(|target| apply(&mut servers, Override("drain", target)));

        servers[0]
            .reload(&files("auto", |text| text.replace("[cluster.sin]", twin).replace(".fra", ".de")))
            .unwrap();
        apply(&mut servers, Wait(2));
        assert_eq!(overridden_addresses(&servers[0]).len(), count, "{targets:?}");
    }
}

#[test]
fn roles_of_a_renamed_site_keep_their_own_overrides() {
    let with_roles = |site: &str, network: &str| {
        let mut files = files("auto", str::to_owned);
        let clusters = CLUSTERS
            .replace("failback = \"FAILBACK\"", "roles = ['edge', 'ingest']")
            .replace("\"Singapore\"", "'Singapore'\nroles = ['edge', 'ingest']")
            .replace("cluster.fra", &format!("cluster.{site}"))
            .replace("192.0.2.1", network);
        files.insert("zones/clusters.toml", &clusters);
        files.insert(
            "zones/x.test.toml",
            &format!("{SERVICES}service.play.role = 'edge'\nservice.ingest.role = 'ingest'"),
        );
        files
    };

    for (network, expected) in [("192.0.2.1", &["frankfurt-edge"][..]), ("198.51.100.1", &[])] {
        let mut server = start(&with_roles("fra", "192.0.2.1"), 1).remove(0);
        server.apply_override("drain", "fra-edge", None).unwrap();
        server.reload(&with_roles("frankfurt", network)).unwrap();
        server.bring_all_up();
        server.advance(Duration::from_secs(60));

        let clusters = server.snapshot.plan.inventory.clusters.iter().zip(&server.snapshot.pools);
        let drained = clusters.filter(|(_, pools)| pools.overrides.iter().any(Option::is_some));
        assert_eq!(Vec::from_iter(drained.map(|(cluster, _)| &*cluster.key)), expected);
    }
}

#[test]
fn late_drain_finds_a_node_with_an_added_address_in_a_renamed_cluster() {
    let mut issuer = start(&files("auto", str::to_owned), 1);
    apply(&mut issuer, Override("drain", "fra/one"));

    let edit =
        |text: &str| text.replace("cluster.fra", "cluster.de").replace(".11\"", ".11\", \"192.0.2.15\"");
    let mut joined = start(&files("auto", edit), 1);
    let drain = OverrideChange::Set((*issuer[0].snapshot.overrides[0]).clone());
    joined[0].handle_event(PublisherEvent::Override(drain));
    assert_eq!(overridden_addresses(&joined[0]), [IpAddr::from([192, 0, 2, 11])]);
}
