//! Tests the 5 s TTL of the files from `steerdns init`: its health checks detect every failure within the TTL and
//! keep healthy nodes in rotation, and the configuration is valid with and without a fleet.

use std::time::Duration;

use steerdns_config::diagnostic::Severity;
use steerdns_config::init::{CommentLanguage, InitCluster, InitConfig, input};
use steerdns_core::health::check::{CheckKind, HealthCheck};
use steerdns_core::health::detection_bound::MAX_PUBLICATION_DELAY;

use crate::probing::{
    FailureMode, HTTP_SEGMENTS, HTTPS_SEGMENTS, LossModel, PartialFault, ProbeSimulation,
    RTMP_HANDSHAKE_SEGMENTS, SimPath, TCP_SEGMENTS,
};
use crate::support::sim_server::MemoryFiles;

const TTL: Duration = Duration::from_secs(5);
const CLUSTERS_FILE: &str = "zones/clusters.toml";
const SERVICES_FILE: &str = "zones/live.example.com.toml";
pub(crate) const FLEET: &str =
    "[fleet]\nname = \"ns1\"\nlisten = \"127.0.0.1:7946\"\npeers = [\"127.0.0.2:7946\"]\n";

/// Returns the files that `init --service play=CHECK` writes, with a GeoIP database that loads quickly.
pub(crate) fn init_files(check: &str) -> MemoryFiles {
    let cluster = |key: &str, nodes: &str| InitCluster {
        key: key.into(),
        location: input::parse_location(key).unwrap(),
        nodes: input::parse_nodes(nodes).unwrap(),
    };
    let config = InitConfig {
        zone: "live.example.com".into(),
        clusters: vec![cluster("sin", "192.0.2.11"), cluster("fra", "192.0.2.21")],
        services: vec![input::parse_service(&format!("play={check}")).unwrap()],
        nameservers: Vec::new(),
        listen: vec!["127.0.0.1:5300".parse().unwrap()],
        admin: "127.0.0.1:9353".parse().unwrap(),
        state: "state",
        language: CommentLanguage::English,
    };
    let mut files = MemoryFiles(config.render_files().into_iter().collect());
    replace_text(
        &mut files,
        "steerdns.toml",
        "[geoip]",
        "[geoip]\nbuiltin = \"countries\"\ndatabases = [\"countries.mmdb\"]",
    );
    files
}

/// Replaces `old`, which must occur in the file at `path`, with `new`.
fn replace_text(files: &mut MemoryFiles, path: &str, old: &str, new: &str) {
    let text = files.0.get_mut(std::path::Path::new(path)).unwrap();
    assert!(text.contains(old), "{text}");
    *text = text.replace(old, new);
}

/// Returns the severity of each diagnostic of a configuration that loads.
fn severities(files: &MemoryFiles) -> Vec<Severity> {
    files.load().unwrap().diagnostics.iter().map(|diagnostic| diagnostic.severity).collect()
}

/// Returns the health check that `init --service play=CHECK` writes.
fn init_check(check: &str) -> HealthCheck {
    let plan = init_files(check).load().unwrap().plan;
    let service = &plan.services[0];
    assert_eq!(u64::from(service.ttl_secs), TTL.as_secs());
    HealthCheck::clone(&plan.checks[usize::from(service.check.unwrap().0)])
}

fn lossy_path(check: &HealthCheck, rtt_ms: u64, loss: f64) -> SimPath {
    let response_segments = match &check.kind {
        CheckKind::Tcp => TCP_SEGMENTS,
        CheckKind::Http(_) => HTTP_SEGMENTS,
        CheckKind::Https(..) => HTTPS_SEGMENTS,
        CheckKind::Rtmp(_) => RTMP_HANDSHAKE_SEGMENTS,
        other => panic!("`{}` checks are not simulated", other.as_str()),
    };
    let rtt = Duration::from_millis(rtt_ms);
    SimPath { loss: LossModel::Uniform(loss), rtt, jitter: 0.2, response_segments }
}

/// Simulates `nodes` healthy nodes until their probe timeouts have adapted to the path.
fn start_simulation(check: &HealthCheck, nodes: u32, rtt_ms: u64, loss: f64) -> ProbeSimulation {
    let mut sim = ProbeSimulation::new(nodes, check.clone(), lossy_path(check, rtt_ms, loss), 1);
    // This is also enough for a node to recover if its very first probe was lost.
    sim.run_for(Duration::from_secs(40));
    sim
}

/// Returns how often `check` removes a healthy node in `hours` at an RTT of 300 ms, with 1% packet loss in
/// each direction.
fn count_false_positives(check: &HealthCheck, hours: u64) -> u64 {
    let mut sim = start_simulation(check, 1, 300, 0.01);
    sim.run_for(Duration::from_secs(hours * 3600));
    assert!(sim.probes_started > hours * 3600, "{}", sim.probes_started);
    sim.removal_count
}

#[test]
fn tcp_check_keeps_a_distant_node_on_a_lossy_path_for_a_day() {
    assert_eq!(count_false_positives(&init_check("tcp:9000"), 24), 0);
}

#[test]
fn http_check_keeps_a_distant_node_on_a_lossy_path_for_a_day() {
    assert_eq!(count_false_positives(&init_check("http"), 24), 0);
}

#[test]
fn https_check_keeps_a_distant_node_on_a_lossy_path_for_a_day() {
    assert_eq!(count_false_positives(&init_check("https"), 24), 0);
}

#[test]
fn rtmp_check_keeps_a_distant_node_on_a_lossy_path_for_a_day() {
    assert_eq!(count_false_positives(&init_check("rtmp"), 24), 0);
}

#[test]
fn timeout_without_room_for_a_retransmission_removes_a_distant_node() {
    let check = HealthCheck { timeout: Duration::from_millis(1800), ..init_check("https") };
    assert!(count_false_positives(&check, 3) > 0);
}

#[test]
fn heavy_packet_loss_on_a_long_path_is_not_taken_for_hung_workers() {
    for loss in [0.03, 0.04] {
        let mut sim = start_simulation(&init_check("https"), 10, 326, 0.0);
        sim.set_path(lossy_path(&init_check("https"), 326, loss));
        sim.run_for(Duration::from_secs(3600));
        // Five probes in a row are lost now and then, which removes a node for a few seconds.
        assert_eq!(sim.removal_count, sim.failures.len() as u64, "{loss}");
        assert!(sim.removal_count <= 10, "{loss}: {}", sim.removal_count);
    }
}

#[test]
fn hung_worker_is_detected_on_a_long_path() {
    let mut sim = start_simulation(&init_check("https"), 1, 326, 0.0);
    sim.set_partial_fault(0, Some(PartialFault::HungWorker(3)));
    sim.run_for(Duration::from_secs(60));
    assert!(sim.is_down(0));
}

#[test]
fn busy_node_that_responds_within_the_timeout_stays_up() {
    let delays = [
        ("http", 1, 2100),
        ("https", 1, 1300),
        ("rtmp", 1, 2000),
        ("https", 100, 1800),
        ("https", 300, 1000),
    ];
    for (kind, rtt_ms, delay_ms) in delays {
        let mut sim = start_simulation(&init_check(kind), 4, rtt_ms, 0.0);
        sim.response_delay = Duration::from_millis(delay_ms);
        sim.run_for(Duration::from_secs(60));
        assert_eq!(sim.removal_count, 0, "{kind} at {rtt_ms} ms");
    }
}

#[test]
fn longer_timeout_keeps_a_slower_node_and_does_not_delay_the_removal_of_an_unreachable_one() {
    let check = HealthCheck { timeout: Duration::from_secs(10), ..init_check("http") };
    let mut sim = start_simulation(&check, 4, 1, 0.0);
    sim.kill(0, FailureMode::Silent);
    sim.run_for(TTL);
    sim.response_delay = Duration::from_secs(9);
    sim.run_for(Duration::from_secs(60));
    assert_eq!(sim.removal_count, 1);
    assert!(sim.detection_time(0).unwrap() <= Duration::from_millis(2100));
}

/// Fails all nodes within one interval, and asserts that each is removed from rotation within the TTL.
fn assert_removed_within_ttl(mut sim: ProbeSimulation, failure_mode: FailureMode, label: &str) {
    let nodes = 0..u32::try_from(sim.specs.len()).unwrap();
    nodes.clone().for_each(|node| sim.kill_at_random_time(node, failure_mode));
    sim.run_for(TTL * 2);
    for node in nodes {
        let removed_after = sim.detection_time(node).map(|time| time + MAX_PUBLICATION_DELAY);
        assert!(
            removed_after.is_some_and(|time| time <= TTL),
            "{label}, {failure_mode:?}: {removed_after:?}"
        );
    }
}

#[test]
fn every_kind_of_failure_is_detected_within_the_ttl() {
    let all = [FailureMode::Silent, FailureMode::Refusing, FailureMode::Hung, FailureMode::Erroring];
    // A `tcp` check sends no request, so it can detect only the first two.
    for (kind, failure_modes) in
        [("tcp:9000", &all[..2]), ("http", &all[..]), ("https", &all[..]), ("rtmp", &all[..])]
    {
        let check = init_check(kind);
        for failure_mode in failure_modes {
            for rtt_ms in [1, 100, 300] {
                let sim = start_simulation(&check, 8, rtt_ms, 0.01);
                assert_removed_within_ttl(sim, *failure_mode, &format!("{kind} at {rtt_ms} ms"));
            }
        }
    }
}

#[test]
fn mass_failure_that_exhausts_the_reprobes_is_detected_within_the_ttl() {
    let sim = start_simulation(&init_check("http"), 300, 300, 0.0);
    assert_removed_within_ttl(sim, FailureMode::Hung, "300 nodes");
}

#[test]
fn recovery_takes_about_five_seconds_as_with_the_default_timing() {
    let mut sim = start_simulation(&init_check("http"), 1, 20, 0.0);
    sim.kill(0, FailureMode::Refusing);
    sim.run_for(TTL);
    sim.revive(0);
    sim.run_for(Duration::from_secs(4));
    assert!(sim.is_down(0));
    sim.run_for(Duration::from_secs(2));
    assert!(!sim.is_down(0));
}

#[test]
fn every_check_is_valid_with_and_without_a_fleet() {
    let connection_checks = ["tcp:9000", "tls", "http", "https/ok", "rtmp", "rtmps", "srt:9000"];
    let stream_checks = ["hls/a.m3u8", "flv/a.flv"];
    for check in connection_checks.into_iter().chain(stream_checks) {
        let mut files = init_files(check);
        assert_eq!(severities(&files), [], "{check}");
        files.append("steerdns.toml", FLEET);
        assert_eq!(severities(&files), [], "{check} in a fleet");
    }
}

#[test]
fn ttl_that_is_too_short_only_for_a_fleet_gets_a_note_with_one_that_works() {
    let mut files = init_files("http");
    replace_text(&mut files, SERVICES_FILE, "[service.play]", "[service.play]\nttl = \"4s\"");
    assert!(severities(&files).is_empty());

    files.append("steerdns.toml", FLEET);
    let note = files.load().unwrap().diagnostics.remove(0);
    assert!(note.message.len() < 150, "{}", note.message);
    assert!(note.hint.unwrap().contains("ttl = \"5s\""));
    replace_text(&mut files, SERVICES_FILE, "ttl = \"4s\"", "ttl = \"5s\"");
    assert!(severities(&files).is_empty());
}

#[test]
fn placeholder_nameserver_addresses_get_a_warning_if_resolvers_may_query_the_server() {
    let count_warnings = |listen: &str, second_record: &str| {
        let mut files = init_files("http");
        replace_text(&mut files, "steerdns.toml", "127.0.0.1:5300", listen);
        replace_text(&mut files, "zones/live.example.com.zone", "A     203.0.113.53", second_record);
        files.append("zones/live.example.com.zone", "www A 192.0.2.80\n");
        severities(&files).iter().filter(|severity| **severity == Severity::Warning).count()
    };
    for listen in ["18.9.0.53:53", "18.9.0.53:5300", "10.0.0.53:53", "0.0.0.0:53", "0.0.0.0:5300", "[::]:53"]
    {
        assert_eq!(count_warnings(listen, "AAAA 2001:db8::53"), 2, "{listen}");
        assert_eq!(count_warnings(listen, "A 18.9.0.53"), 1, "{listen}");
    }
    for listen in ["127.0.0.1:53", "192.0.2.53:53", "[2001:db8::53]:53"] {
        assert_eq!(count_warnings(listen, "A 203.0.113.53"), 0, "{listen}");
    }
}

#[test]
fn hickory_on_a_wildcard_address_fails_a_reload_but_not_a_start() {
    for (engine, listen, errors) in [
        ("hickory", "0.0.0.0:53", 1),
        ("hickory", "[::]:53", 1),
        ("hickory", "10.0.0.53:53", 0),
        ("portable", "[::]:53", 0),
    ] {
        let mut files = init_files("http");
        replace_text(&mut files, "steerdns.toml", "127.0.0.1:5300", listen);
        files.append("steerdns.toml", &format!("[udp]\nengine = \"{engine}\"\n"));
        assert_eq!(files.load().unwrap().expectations.failures.len(), errors, "{engine} on {listen}");
    }
}

#[test]
fn check_that_is_too_slow_without_voting_is_rejected_with_the_derived_settings() {
    let mut files = init_files("http");
    let settings = ["interval = \"500ms\"", "timeout = \"2.2s\""];
    replace_text(
        &mut files,
        CLUSTERS_FILE,
        "[check.play]",
        "[check.play]\ninterval = \"1s\"\ntimeout = \"2.5s\"",
    );
    files.append(SERVICES_FILE, "ttl = \"5s\"\n");
    for fleet in ["", FLEET] {
        files.append("steerdns.toml", fleet);
        let error = files.load().err().unwrap();
        assert!(settings.iter().all(|setting| error.contains(setting)), "{error}");
    }
}

#[test]
fn explicit_detect_within_must_cover_the_voting_time() {
    let mut files = init_files("hls/a.m3u8");
    files.append(SERVICES_FILE, "detect_within = \"7s\"\n");
    assert_eq!(severities(&files), []);
    files.append("steerdns.toml", FLEET);
    let error = files.load().err().unwrap();
    assert!(error.contains("raise `detect_within` to at least \"9s\""), "{error}");
}
