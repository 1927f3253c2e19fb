//! Tests which nodes a service returns while all of them are down.

use std::time::Duration;

use steerdns_core::authority::answer::worker::{QueryTime, Worker};
use steerdns_core::authority::content_steering::{PathwaySettings, SteeredPlayer, rank_pathways};
use steerdns_core::dns::wire::name::Name;
use steerdns_core::health::verdict::{FailureCause, ProbeResult};

use crate::alerts::alert_conditions::{CLUSTERS, active_conditions, config_files};
use crate::support::dns_client::TestQuery;
use crate::support::sim_server::SimServer;

const SINGAPORE: [&str; 2] = ["192.0.2.11", "192.0.2.12"];
const FRANKFURT: [&str; 1] = ["192.0.2.21"];

/// Clients prefer Singapore.
fn start_server() -> SimServer {
    let mut files = config_files(CLUSTERS);
    files.insert(
        "zones/live.example.com.toml",
        "expose = \"clusters\"\n[service.play]\nbackup = \"backup\"\n[[service.play.rule]]\nonly = [\"sin\", \"fra\"]\n",
    );
    let mut sim = SimServer::start(&files).unwrap();
    sim.bring_all_up();
    sim
}

fn start_with_stopped_monitor_stream() -> SimServer {
    let mut sim = start_server();
    fail(&mut sim, "all", "playlist", 3);
    sim
}

/// `cause` is a layer or an HTTP status.
fn fail(sim: &mut SimServer, selector: &str, cause: &'static str, count: usize) {
    let targets = sim.select_targets(selector, None);
    let result = ProbeResult::Failed(match cause.parse() {
        Ok(code) => FailureCause::http_status(code, cause),
        Err(_) => FailureCause::new(cause, cause),
    });
    (0..count).for_each(|_| sim.record_result_for_all(&targets, &result));
}

/// Also checks that the backup name and Content Steering agree.
fn answer(sim: &SimServer) -> Vec<String> {
    let [own, backup] = ["play.live.example.com.", "backup.live.example.com."].map(|name| {
        let mut addresses =
            TestQuery::new(name, "A").resolve(&sim.snapshot, &mut Worker::default(), sim.now).addresses();
        addresses.sort();
        addresses.iter().map(ToString::to_string).collect::<Vec<_>>()
    });
    assert_eq!(own, backup);
    let service = Name::parse("play.live.example.com.", None).unwrap();
    let player = SteeredPlayer { address: [11, 0, 0, 1].into(), network: None, current_pathway: None };
    let now = QueryTime { instant: sim.now, unix_secs: 0 };
    let ranking = rank_pathways(&sim.snapshot, &service, player, PathwaySettings::default(), now).unwrap();
    assert_eq!(
        &*sim.snapshot.plan.inventory.cluster(ranking.available[0].0.cluster).key == "fra",
        own == FRANKFURT
    );
    own
}

#[test]
fn nodes_that_respond_are_preferred_within_and_between_clusters() {
    for layer in ["connect", "tls", "request"] {
        let mut sim = start_with_stopped_monitor_stream();
        assert_eq!(answer(&sim), SINGAPORE);
        for (dead, expected) in [("sin/sin-1", &SINGAPORE[1..]), ("sin", &FRANKFURT), ("fra", &SINGAPORE)] {
            fail(&mut sim, dead, layer, 3);
            assert_eq!(answer(&sim), expected, "{dead} fails at {layer}");
            assert_eq!(answer(&sim.restart_after(Duration::from_secs(1))), expected);
        }
    }
}

#[test]
fn symptoms_decide_whichever_cluster_failed_first() {
    for (first, first_cause, second, second_cause, expected) in [
        ("sin", "502", "fra", "playlist", &FRANKFURT[..]),
        ("sin", "502", "fra", "404", &FRANKFURT[..]),
        ("sin", "connect", "fra", "500", &FRANKFURT[..]),
        ("fra", "503", "sin", "request", &SINGAPORE[..]),
        ("fra", "playlist", "sin", "request", &FRANKFURT[..]),
        ("sin", "request", "fra", "playlist", &FRANKFURT[..]),
        ("sin", "500", "fra", "500", &SINGAPORE[..]),
        ("sin", "404", "fra", "503", &SINGAPORE[..]),
    ] {
        let mut sim = start_server();
        fail(&mut sim, first, first_cause, 3);
        sim.advance(Duration::from_secs(40));
        fail(&mut sim, second, second_cause, 3);
        assert_eq!(answer(&sim), expected, "{first_cause}, then {second_cause}");
        assert_eq!(answer(&sim.restart_after(Duration::from_secs(1))), expected, "{first_cause}, restarted");
        fail(&mut sim, first, "connect", 1);
        sim.advance(Duration::from_secs(1));
        assert_eq!(answer(&sim), expected, "{first_cause}, and a lost probe");
    }
}

#[test]
fn server_error_of_a_minority_attracts_no_clients() {
    for broken in ["sin/sin-1", "fra"] {
        let mut sim = start_server();
        fail(&mut sim, "all", "request", 3);
        fail(&mut sim, broken, "502", 3);
        assert_eq!(answer(&sim), SINGAPORE, "{broken}");
    }
}

#[test]
fn crashed_nodes_do_not_outvote_a_shared_server_error() {
    let mut sim = start_server();
    fail(&mut sim, "fra", "500", 3);
    sim.select_targets("sin", None).iter().for_each(|target| sim.bring_down(target));
    assert_eq!(answer(&sim), FRANKFURT);
}

#[test]
fn large_dead_site_loses_its_clients_only_if_the_stream_has_stopped_elsewhere() {
    let nodes: String = (11..19).map(|host| format!("node.sin-{host} = ['192.0.2.{host}']\n")).collect();
    let mut files = config_files(&format!(
        "check.edge = {{ kind = 'hls', path = '/monitor.m3u8' }}\n\
         [cluster.sin]\nplace = 'sin'\ncheck = 'edge'\n{nodes}\
         [cluster.fra]\nplace = 'fra'\ncheck = 'edge'\nnode.fra-1 = ['192.0.2.21']\n"
    ));
    let service =
        "expose = 'clusters'\n[service.play]\nbackup = 'backup'\nrule = [{ only = ['sin', 'fra'] }]\n";
    files.insert("zones/live.example.com.toml", service);

    for (cause, has_moved) in [("playlist", true), ("404", true), ("403", false)] {
        let mut sim = SimServer::start(&files).unwrap();
        sim.bring_all_up();
        fail(&mut sim, "sin", "connect", 5);
        fail(&mut sim, "fra", cause, 5);
        assert_eq!(answer(&sim) == FRANKFURT, has_moved, "{cause}");
    }
}

#[test]
fn last_cluster_to_fail_gets_no_clients_only_if_it_is_failing_with_the_others() {
    // When the last cluster becomes suspect, in seconds relative to the failure of the others.
    for (suspect_at, expected) in
        [(Some(-1), &SINGAPORE[..]), (Some(0), &["192.0.2.31"]), (None, &["192.0.2.31"])]
    {
        let mut files = config_files(&format!(
            "{CLUSTERS}[cluster.gru]\nplace = 'gru'\ncheck = 'edge'\nnode.gru-1 = ['192.0.2.31']"
        ));
        files.insert(
            "zones/live.example.com.toml",
            "expose = 'clusters'\nservice.play = { backup = 'backup', ipv6 = 'off', rule = [{ only = ['sin', 'fra', 'gru'] }] }",
        );
        let mut sim = SimServer::start(&files).unwrap();
        sim.bring_all_up();

        let last = sim.select_targets("gru", None).remove(0);
        for second in [-1, 0] {
            sim.advance(Duration::from_secs(1));
            if second == 0 {
                fail(&mut sim, "sin", "connect", 3);
                fail(&mut sim, "fra", "connect", 3);
            }
            if suspect_at == Some(second) {
                sim.record_failure(&last);
            }
        }
        assert_eq!(answer(&sim), expected, "{suspect_at:?}");
    }
}

#[test]
fn single_results_change_nothing() {
    for (usual, rare, expected) in
        [("playlist", "connect", &SINGAPORE[..]), ("connect", "playlist", &FRANKFURT)]
    {
        let mut sim = start_with_stopped_monitor_stream();
        fail(&mut sim, "sin", usual, 3);
        for layer in [rare, rare, usual].repeat(3) {
            fail(&mut sim, "sin", layer, 1);
            assert_eq!(answer(&sim), expected);
        }
    }
}

#[test]
fn drained_node_is_not_returned_because_it_responds() {
    let mut sim = start_with_stopped_monitor_stream();
    fail(&mut sim, "sin", "connect", 3);
    sim.apply_override("drain", "fra", None).unwrap();
    assert_eq!(answer(&sim), SINGAPORE);
}

#[test]
fn dead_cluster_is_not_returned_while_the_others_recover() {
    let mut sim = start_with_stopped_monitor_stream();
    fail(&mut sim, "sin", "connect", 3);
    sim.select_targets("fra", None).iter().for_each(|target| sim.bring_up(target));
    assert!(sim.snapshot.recovering.contains(&true));
    assert_eq!(answer(&sim), FRANKFURT);
}

#[test]
fn recovered_cluster_does_not_lose_its_clients_to_one_that_only_responds() {
    let mut sim = start_with_stopped_monitor_stream();
    fail(&mut sim, "sin", "connect", 3);
    sim.select_targets("sin", None).iter().for_each(|target| sim.bring_up(target));
    assert_eq!(answer(&sim), SINGAPORE);
}

#[test]
fn page_points_to_a_shared_cause_only_if_most_nodes_respond() {
    let has_hint =
        |sim: &SimServer| active_conditions(sim).iter().any(|alert| alert.summary.contains("fail alike"));
    let mut sim = start_with_stopped_monitor_stream();
    assert!(has_hint(&sim));
    fail(&mut sim, "fra", "connect", 3);
    assert!(has_hint(&sim));
    fail(&mut sim, "all", "connect", 3);
    assert!(!has_hint(&sim));
}

#[test]
fn nodes_of_another_service_do_not_change_the_answers() {
    let nodes: String = (31..39).map(|host| format!("node.edge-{host} = ['192.0.2.{host}']\n")).collect();
    let mut files = config_files(&format!(
        "check.web = {{ kind = 'http' }}\ncheck.other = {{ kind = 'http', port = 8080 }}\n\
         [cluster.sin]\nplace = 'sin'\ncheck = 'web'\nnode = {{ sin-1 = ['192.0.2.11'], sin-2 = ['192.0.2.12'], \
         sin-3 = ['192.0.2.13'], sin-4 = ['192.0.2.14'] }}\n\
         [cluster.fra]\nplace = 'fra'\ncheck = 'other'\nnode.fra-1 = ['192.0.2.21']\n\
         [cluster.edge]\nplace = 'sin'\ncheck = 'web'\n{nodes}"
    ));
    files.insert(
        "zones/live.example.com.toml",
        "expose = 'clusters'\n[service.vod]\nclusters = ['edge']\n\
         [service.play]\nclusters = ['sin', 'fra']\nbackup = 'backup'\nrule = [{ prefer = ['sin'] }]\n",
    );
    let mut sim = SimServer::start(&files).unwrap();
    sim.bring_all_up();
    fail(&mut sim, "fra", "404", 5);
    fail(&mut sim, "sin", "request", 5);
    fail(&mut sim, "edge", "404", 5);
    assert_eq!(answer(&sim).len(), 4);

    fail(&mut sim, "sin", "connect", 5);
    fail(&mut sim, "sin/sin-1", "404", 5);
    assert_eq!(answer(&sim), ["192.0.2.11"], "clusters with different checks are still compared");
}
