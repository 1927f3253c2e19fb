//! Tests when the nodes of a `drain` or `down` override are reported as safe to stop.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use steerdns_core::health::overrides::RuntimeOverride;
use steerdns_core::health::probe_details::ProbeDetail;
use steerdns_core::observability::status::{DrainInputs, DrainProgress, DrainTracker, SteeringDrainTiming};

use crate::support::signed_zone::config_files;
use crate::support::sim_server::{MemoryFiles, SimServer};

/// The Unix time at which the server starts: 2027-01-15 08:00 UTC.
const START_TIME: Duration = Duration::from_secs(1_800_000_000);

const CLUSTERS_TOML: &str = r#"
    [check.edge]
    kind = "tcp"
    port = 80
    [check.count]
    kind = "http"
    interval = "1s"
    timeout = "2s"
    load = { json = "/open", max = 100, clients = true, baseline = 1 }
    [cluster.sin]
    place = [1.35, 103.82]
    node.sin-1 = ["192.0.2.11", "192.0.2.21"]
    node.sin-2 = ["192.0.2.12"]
    [cluster.fra]
    place = [50.11, 8.68]
    node.fra-1 = ["203.0.113.11"]
    [cluster.lhr]
    place = [51.51, -0.13]
    node.lhr-1 = ["203.0.113.21"]
"#;

/// Returns a `[service]` table. `clusters` is a TOML array.
fn service(name: &str, clusters: &str, check: &str, ttl_secs: u64) -> String {
    format!("[service.{name}]\nclusters = {clusters}\ncheck = \"{check}\"\nttl = \"{ttl_secs}s\"\n")
}

/// Returns the service `play`, which uses `sin` and `fra`.
fn play(check: &str, ttl_secs: u64) -> String {
    service("play", r#"["sin", "fra"]"#, check, ttl_secs)
}

/// Returns a configuration whose zone has this TOML file.
fn files_with_zone(zone_toml: &str) -> MemoryFiles {
    let mut files = config_files("");
    files.insert("zones/clusters.toml", CLUSTERS_TOML);
    files.insert("zones/live.example.com.toml", zone_toml);
    files
}

/// A server in virtual time, and the tracker of its overrides.
struct DrainFixture {
    sim: SimServer,
    tracker: DrainTracker,
    steering: Option<SteeringDrainTiming>,
    pending_servers: Vec<Arc<str>>,
    pending_evictions: BTreeSet<IpAddr>,
}

impl DrainFixture {
    /// Starts a server with all nodes up.
    fn new(zone_toml: &str) -> DrainFixture {
        DrainFixture::from_files(&files_with_zone(zone_toml))
    }

    fn from_files(files: &MemoryFiles) -> DrainFixture {
        let mut sim = SimServer::start(files).unwrap();
        sim.bring_all_up();
        let tracker = DrainTracker::new(sim.now);
        DrainFixture {
            sim,
            tracker,
            steering: None,
            pending_servers: Vec::new(),
            pending_evictions: BTreeSet::new(),
        }
    }

    /// Starts a server with all nodes up. `checks` is added to clusters.toml.
    fn with_checks(checks: &str, zone_toml: &str) -> DrainFixture {
        let mut files = files_with_zone(zone_toml);
        files.append("zones/clusters.toml", checks);
        DrainFixture::from_files(&files)
    }

    /// Sets an override, and returns the progress of the oldest one.
    fn set_override(&mut self, action: &str, target: &str) -> DrainProgress {
        self.sim.apply_override(action, target, None).unwrap();
        self.advance(0)
    }

    /// Lets time pass, and returns the progress of the oldest override.
    fn advance(&mut self, seconds: u64) -> DrainProgress {
        self.try_advance(seconds).unwrap()
    }

    /// Lets time pass, and returns the progress of the oldest override, if it has any.
    fn try_advance(&mut self, seconds: u64) -> Option<DrainProgress> {
        self.sim.advance(Duration::from_secs(seconds));
        let pending_servers = |_: &RuntimeOverride| self.pending_servers.clone();
        let inputs = DrainInputs {
            snapshot: &self.sim.snapshot,
            steering: self.steering,
            pending_servers: &pending_servers,
            lost_servers: &["dead".into()],
            loads: &[],
            pending_evictions: &self.pending_evictions,
            now: self.sim.now,
            unix_now: START_TIME + self.sim.uptime(),
        };
        self.tracker.update(inputs).remove(0)
    }

    /// Asserts that the nodes of the oldest override can be stopped in exactly `seconds` if browsers are ignored.
    fn assert_safe_without_browsers_after(&mut self, seconds: u64) {
        let early = self.advance(seconds - 1);
        assert!(!early.safe_except_for_browsers && !early.safe_to_stop, "{early:?}");
        let due = self.advance(1);
        assert!(due.safe_except_for_browsers, "{due:?}");
    }

    /// Asserts that the nodes of the oldest override can be stopped in exactly `seconds`.
    fn assert_safe_after(&mut self, seconds: u64) {
        let early = self.advance(seconds - 1);
        assert!(!early.safe_to_stop, "{early:?}");
        let due = self.advance(1);
        assert!(due.safe_to_stop, "{due:?}");
    }

    /// Reports a client count for all addresses of the selected nodes.
    fn report_clients(&mut self, selector: &str, clients: Option<u32>) {
        for target in self.sim.select_targets(selector, Some("count")) {
            self.sim.record_detail(&target, ProbeDetail::Clients(clients));
        }
    }
}

#[test]
fn nodes_can_be_stopped_after_the_longest_ttl_of_their_own_services() {
    let ingest = service("ingest", r#"["sin", "fra"]"#, "edge", 137);
    let elsewhere = service("vod", r#"["fra", "lhr"]"#, "edge", 900);
    for action in ["drain", "hold-down"] {
        let mut fixture = DrainFixture::new(&format!("{}{ingest}{elsewhere}", play("edge", 20)));
        let expected = DrainProgress {
            cache_time_s: 137,
            caches_expire: "2027-01-15T08:02:18.000Z".into(),
            caches_expire_in_s: 138,
            browser_caches_expire_in_s: 197,
            unmeasured: vec!["sin/sin-1".into(), "sin/sin-2".into()],
            ..DrainProgress::default()
        };
        assert_eq!(fixture.set_override(action, "sin"), expected);
        fixture.assert_safe_without_browsers_after(138);
        assert_eq!(fixture.advance(60).caches_expire, expected.caches_expire);
    }
}

#[test]
fn drain_waits_until_browsers_have_dropped_the_last_answer() {
    for (action, target) in [("drain", "sin"), ("drain", "sin/sin-1"), ("hold-down", "sin")] {
        let mut fixture = DrainFixture::new(&play("edge", 5));
        assert!(!fixture.set_override(action, target).safe_except_for_browsers);
        assert!(fixture.advance(6).safe_except_for_browsers);
        fixture.assert_safe_after(59);
    }
}

#[test]
fn only_services_that_browsers_cannot_use_skip_the_wait_for_them() {
    let checks = "[check.rtmp]\nkind = \"rtmp\"\n[check.ping]\nkind = \"icmp\"\n\
                  [check.port]\nkind = \"tcp\"\nport = 1935\n\
                  [check.ingest]\nkind = \"all\"\nof = [\"ping\", \"rtmp\"]\n\
                  [check.both]\nkind = \"all\"\nof = [\"edge\", \"rtmp\"]\n";
    let elsewhere = service("vod", r#"["fra", "lhr"]"#, "edge", 5);
    for (check, seconds) in [("rtmp", 6), ("port", 6), ("ingest", 6), ("ping", 65), ("both", 65)] {
        let mut fixture = DrainFixture::with_checks(checks, &format!("{}{elsewhere}", play(check, 5)));
        fixture.set_override("drain", "sin");
        fixture.assert_safe_after(seconds);
    }
}

#[test]
fn longest_ttl_covers_exposed_names_fallbacks_and_cnames() {
    let max_ttl_secs = |zone_toml: &str, cluster: &str| {
        let mut files = files_with_zone(zone_toml);
        files.append("zones/clusters.toml", "[cluster.cdn]\ntarget = \"play.cdn.example.net\"\n");
        let plan = files.load().unwrap().plan;
        plan.max_ttl_for_cluster(plan.inventory.find_id(cluster).unwrap()).as_secs()
    };
    assert_eq!(max_ttl_secs(&play("edge", 30), "lhr"), 0);
    let expose = "expose = { names = \"clusters\", check = \"edge\", ttl = \"90s\" }\n";
    let capped = max_ttl_secs(&format!("{expose}{}", play("edge", 30)), "sin");
    assert_eq!(capped, 30, "a cluster's hostname has at most the TTL of its services");
    assert_eq!(
        max_ttl_secs(&format!("{}all_down = {{ fallback = \"lhr\" }}\n", play("edge", 30)), "lhr"),
        30
    );
    assert_eq!(max_ttl_secs(&service("play", r#"["sin", "cdn"]"#, "edge", 30), "sin"), 60);
}

#[test]
fn client_count_cannot_be_a_rate_and_its_baseline_requires_it() {
    for (keys, message) in
        [("clients = true, rate = true", "cannot have both"), ("baseline = 1", "no effect")]
    {
        let mut files = files_with_zone(&play("count", 20));
        files.insert("zones/clusters.toml", &CLUSTERS_TOML.replace("clients = true, baseline = 1", keys));
        let errors = files.load().map(drop).unwrap_err();
        assert!(errors.contains(message), "{errors}");
    }
}

#[test]
fn scheduled_drain_counts_from_its_start() {
    let mut fixture = DrainFixture::new(&play("edge", 20));
    fixture.sim.schedule_override("drain", "sin", Some(Duration::from_secs(3600)), None).unwrap();
    let scheduled = fixture.advance(0);
    assert_eq!((scheduled.caches_expire_in_s, scheduled.in_rotation.len()), (3621, 0));
    fixture.assert_safe_without_browsers_after(3621);
}

#[test]
fn reload_with_a_shorter_ttl_does_not_shorten_the_wait() {
    let mut fixture = DrainFixture::new(&play("edge", 300));
    fixture.set_override("drain", "sin");
    fixture.sim.reload(&files_with_zone(&play("edge", 20))).unwrap();
    fixture.assert_safe_without_browsers_after(301);
    assert_eq!(fixture.sim.snapshot.plan.services[0].ttl_secs, 20);
}

#[test]
fn content_steering_extends_the_wait_only_if_it_keeps_players_on_the_nodes() {
    let cache_time_secs = |expose: &str, has_node_pathways: bool, action: &str, target: &str| {
        let mut fixture = DrainFixture::new(&format!("{expose}\n{}", play("edge", 20)));
        let (drain_time, manifest_ttl) = (Duration::from_secs(300), Duration::from_secs(10));
        fixture.steering = Some(SteeringDrainTiming { drain_time, manifest_ttl, has_node_pathways });
        let progress = fixture.set_override(action, target);
        fixture.assert_safe_without_browsers_after(
            progress.cache_time_s + u64::from(!progress.content_steering),
        );
        progress.cache_time_s
    };
    let expose = "expose = { names = \"nodes\", check = \"edge\", ttl = \"20s\" }";
    assert_eq!(cache_time_secs(expose, false, "drain", "sin"), 310);
    assert_eq!(cache_time_secs(expose, true, "drain", "sin/sin-1"), 310);
    assert_eq!(cache_time_secs(expose, false, "drain", "sin/sin-1"), 20);
    assert_eq!(cache_time_secs(expose, false, "hold-down", "sin"), 20);
    assert_eq!(cache_time_secs("", false, "drain", "sin"), 20);
}

#[test]
fn wait_for_a_last_resort_starts_when_another_cluster_recovers() {
    let mut fixture = DrainFixture::new(&play("edge", 20));
    let fra = fixture.sim.select_targets("fra", None).remove(0);
    fixture.sim.bring_down(&fra);
    assert_eq!(fixture.set_override("drain", "sin").in_rotation, ["sin/sin-1", "sin/sin-2"]);
    assert!(!fixture.advance(25).safe_except_for_browsers);
    fixture.sim.bring_up(&fra);
    assert!(fixture.advance(0).in_rotation.is_empty());
    fixture.assert_safe_without_browsers_after(21);
}

#[test]
fn newer_up_override_keeps_a_drained_node_in_rotation() {
    let mut fixture = DrainFixture::new(&play("edge", 20));
    fixture.set_override("drain", "sin");
    assert_eq!(fixture.set_override("hold-up", "sin/sin-2").in_rotation, ["sin/sin-2"]);
    assert!(!fixture.advance(25).safe_except_for_browsers);
}

#[test]
fn wait_starts_when_the_last_nameserver_has_the_override() {
    let mut fixture = DrainFixture::new(&play("edge", 20));
    fixture.pending_servers.push("ns3".into());
    fixture.set_override("drain", "sin");
    let pending = fixture.advance(25);
    assert_eq!((pending.safe_except_for_browsers, pending.pending_servers.len()), (false, 1));
    fixture.pending_servers.clear();
    fixture.advance(0);
    fixture.assert_safe_without_browsers_after(21);
}

#[test]
fn dead_nameserver_is_waited_for_unless_a_count_would_show_its_clients() {
    let mut uncounted = DrainFixture::new(&play("edge", 20));
    uncounted.pending_servers.push("dead".into());
    uncounted.set_override("drain", "sin");
    assert!(!uncounted.advance(600).safe_except_for_browsers);

    let mut fixture = DrainFixture::new(&play("count", 20));
    fixture.pending_servers = vec!["dead".into(), "slow".into()];
    fixture.report_clients("sin", Some(0));
    fixture.set_override("drain", "sin");
    assert_eq!(fixture.advance(600).pending_servers, ["slow".into()]);

    fixture.pending_servers.pop();
    fixture.report_clients("sin", Some(1));
    fixture.advance(0);
    assert!(!fixture.advance(600).safe_except_for_browsers);
    fixture.report_clients("sin", Some(0));
    assert!(fixture.advance(1).safe_to_stop);
}

#[test]
fn nodes_with_clients_or_an_unreadable_count_cannot_be_stopped() {
    let mut fixture = DrainFixture::new(&play("count", 20));
    fixture.report_clients("sin/sin-1", Some(16));
    fixture.report_clients("sin/sin-2", Some(1));
    fixture.report_clients("fra", Some(99));
    fixture.set_override("drain", "sin");
    let busy = fixture.advance(25);
    assert_eq!((busy.clients, busy.safe_except_for_browsers), (Some(17), false), "two addresses count once");
    fixture.report_clients("sin/sin-1", Some(0));
    fixture.report_clients("sin/sin-2", None);
    let unreadable = fixture.advance(1);
    assert_eq!(unreadable.uncounted, ["sin/sin-2"]);
    assert!(!unreadable.safe_except_for_browsers);
    let sin_2 = fixture.sim.select_targets("sin/sin-2", None).remove(0);
    fixture.sim.bring_down(&sin_2);
    // A node keeps its clients if it fails its health check only briefly.
    fixture.assert_safe_without_browsers_after(30);
}

#[test]
fn wait_lasts_until_the_eviction_hook_has_run_unless_no_client_is_counted() {
    for (check, is_safe) in [("edge", false), ("count", true)] {
        let mut fixture = DrainFixture::new(&play(check, 10));
        fixture.pending_evictions.insert([192, 0, 2, 11].into());
        if check == "count" {
            fixture.report_clients("sin/sin-1", Some(0));
        }
        fixture.set_override("drain", "sin/sin-1");
        assert_eq!(fixture.advance(100).safe_to_stop, is_safe);

        fixture.pending_evictions.clear();
        assert!(fixture.advance(0).safe_to_stop);
    }
}

#[test]
fn count_of_one_service_does_not_decide_for_another() {
    let bytes = "[check.bytes]\nkind = 'http'\nload = { json = '/sent', rate = true, max = 1e9 }\n";
    let counted = service("ingest", r#"["sin", "fra"]"#, "count", 10);
    for (services, needs_traffic) in
        [(format!("{counted}{}", play("edge", 10)), true), (counted.clone(), false)]
    {
        let mut fixture = DrainFixture::with_checks(bytes, &format!("{services}load = 'bytes'\n"));
        fixture.report_clients("sin/sin-1", Some(0));
        fixture.set_override("drain", "sin/sin-1");
        assert_eq!(fixture.advance(100).safe_to_stop, !needs_traffic, "{services}");
    }
}

#[test]
fn wait_starts_again_after_a_restart() {
    let mut fixture = DrainFixture::new(&play("edge", 20));
    let fra = fixture.sim.select_targets("fra", None).remove(0);
    fixture.sim.bring_down(&fra);
    fixture.set_override("drain", "sin");
    assert!(!fixture.advance(25).in_rotation.is_empty());
    fixture.sim.bring_up(&fra);
    fixture.tracker = DrainTracker::new(fixture.sim.now);
    fixture.assert_safe_without_browsers_after(21);
}

#[test]
fn override_whose_node_has_left_the_configuration_has_no_progress() {
    let mut fixture = DrainFixture::new(&play("edge", 20));
    fixture.set_override("drain", "sin/sin-2");
    let mut files = files_with_zone(&play("edge", 20));
    files.insert("zones/clusters.toml", &CLUSTERS_TOML.replace(r#"node.sin-2 = ["192.0.2.12"]"#, ""));
    fixture.sim.reload(&files).unwrap();
    assert_eq!(fixture.try_advance(25), None);
}

/// A client can connect after the last probe and before caches expire.
#[test]
fn count_of_zero_must_be_read_after_caches_have_expired() {
    let mut fixture = DrainFixture::new(&play("count", 20));
    fixture.report_clients("sin", Some(0));
    fixture.set_override("drain", "sin");
    // The TTL, the check's interval and timeout, and a second to publish the count.
    fixture.assert_safe_without_browsers_after(21 + 1 + 2 + 1);
}

#[test]
fn drain_waits_for_the_answers_of_an_earlier_configuration() {
    let without_sin = service("play", r#"["fra"]"#, "edge", 20);
    // The edit, the seconds until the drain, and until resolvers have dropped the nodes.
    for (edited, delay_secs, expected_secs) in [
        (&without_sin, 0, 301),
        (&without_sin, 100, 201),
        (&play("edge", 20), 0, 301),
        (&play("edge", 20), 290, 21),
    ] {
        for is_restart in [false, true] {
            let mut fixture = DrainFixture::new(&play("edge", 300));
            if is_restart {
                let earlier = std::mem::replace(&mut fixture, DrainFixture::new(edited));
                fixture.sim.continue_from(&earlier.sim);
            } else {
                fixture.sim.reload(&files_with_zone(edited)).unwrap();
            }

            fixture.sim.advance(Duration::from_secs(delay_secs));
            fixture.set_override("drain", "sin");
            fixture.assert_safe_without_browsers_after(expected_secs);
        }
    }
}

#[test]
fn earlier_configuration_delays_no_drain_whose_answers_have_expired() {
    let mut fixture = DrainFixture::new(&play("edge", 300));
    assert!(fixture.set_override("drain", "lhr").safe_to_stop, "no service has used lhr");

    let mut fixture = DrainFixture::new(&play("edge", 300));
    fixture.set_override("drain", "sin");
    assert!(fixture.advance(400).safe_to_stop);
    fixture.sim.reload(&files_with_zone(&service("play", r#"["fra"]"#, "edge", 20))).unwrap();
    assert!(fixture.advance(1).safe_to_stop);
}
