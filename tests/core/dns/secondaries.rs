//! Tests the detection of lagging secondaries: they are reported within minutes of a change, with no false
//! positives.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use steerdns_core::authority::export::build_next_version;
use steerdns_core::authority::export::notify::SoaQueryResult;
use steerdns_core::authority::export::secondaries::SecondaryMonitor;
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::observability::alert::condition::AlertCondition;
use steerdns_core::observability::alert::condition::secondaries::{
    RestoredSecondaryAlerts, old_tls_conditions,
};
use steerdns_core::observability::alert::manager::StoredAlert;
use steerdns_core::observability::alert::notification::AlertGroup;
use steerdns_io::state::{read_secondaries, write_secondaries};

use crate::support::sim_server::{MemoryFiles, SimServer};

const ZONE: &str = "live.example.com.";
const SECOND: Duration = Duration::from_secs(1);

fn config_files(serial: u32, text: &str, export: &str) -> MemoryFiles {
    let mut files = MemoryFiles::default();
    files.insert(
        "steerdns.toml",
        "listen = [\"127.0.0.1:0\"]\n[transfer]\nallow = [\"192.0.2.0/24\"]\nnotify = [\"192.0.2.53\"]\n",
    );
    let zone =
        format!("$TTL 1h\n@ SOA ns1 ops {serial} 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.1\nt TXT {text}\n");
    files.insert("zones/live.example.com.zone", &zone);
    files.insert("zones/live.example.com.toml", export);
    files
}

/// A primary server with one secondary.
struct PrimaryFixture {
    sim: SimServer,
    secondaries: SecondaryMonitor,
    has_fleet_peers: bool,
}

impl PrimaryFixture {
    fn new(export: &str) -> PrimaryFixture {
        let sim = SimServer::start(&config_files(7, "a", export)).unwrap();
        PrimaryFixture { sim, secondaries: SecondaryMonitor::default(), has_fleet_peers: false }
    }

    fn secondary_addr() -> SocketAddr {
        "192.0.2.53:53".parse().unwrap()
    }

    fn reload_zone(&mut self, serial: u32, text: &str) {
        self.sim.reload(&config_files(serial, text, "")).unwrap();
    }

    /// Records that the secondary transferred the current zone version.
    fn record_transfer(&self) {
        let version = self.sim.snapshot.zone_version(0).unwrap();
        version.transfers().record_transfer(
            PrimaryFixture::secondary_addr().ip(),
            version.serial(),
            self.sim.now,
            false,
        );
    }

    /// Advances time by `seconds`, and answers each SOA query to the secondary with `reply`. Returns the
    /// first problem reported for the secondary.
    fn run_for(
        &mut self,
        seconds: u32,
        mut reply: impl FnMut(&mut SimServer) -> SoaQueryResult,
    ) -> Option<String> {
        let (origin, mut problem) = (Name::parse(ZONE, None).unwrap(), None);
        for second in 0..seconds {
            self.sim.now += SECOND;
            let now = self.sim.now;
            self.secondaries.sync_with_snapshot(&self.sim.snapshot, now);
            if second % 30 == 0 {
                let result = reply(&mut self.sim);
                self.secondaries.sync_with_snapshot(&self.sim.snapshot, now);
                self.secondaries.record_soa_result(&origin, PrimaryFixture::secondary_addr(), result, now);
            }
            let behind = self.secondaries.collect_lagging(self.has_fleet_peers, now);
            problem =
                problem.or(behind.first().map(|behind| format!("{} {}", behind.address, behind.description)));
        }
        problem
    }
}

fn reply_with_serial(serial: u32) -> impl Fn(&mut SimServer) -> SoaQueryResult {
    move |_| SoaQueryResult::Serial(serial)
}

#[test]
fn secondary_with_an_old_serial_is_reported_minutes_after_a_change() {
    let mut primary = PrimaryFixture::new("");
    assert_eq!(primary.run_for(3600, reply_with_serial(7)), None);
    primary.reload_zone(8, "b");
    assert_eq!(primary.run_for(120, reply_with_serial(7)), None, "still within the grace period");
    assert_eq!(
        primary.run_for(120, reply_with_serial(7)).unwrap(),
        "192.0.2.53:53 has serial 7 for live.example.com., but the current serial is 8"
    );
    assert_eq!(primary.run_for(3600, reply_with_serial(8)), None);
}

#[test]
fn secondary_that_missed_a_change_gets_a_notify_when_it_is_back() {
    let mut primary = PrimaryFixture::new("");
    let origin = Name::parse(ZONE, None).unwrap();
    primary.run_for(300, reply_with_serial(7));
    primary.reload_zone(8, "b");
    primary.run_for(300, |_| SoaQueryResult::NoResponse);
    let needs = |primary: &mut PrimaryFixture| {
        let now = primary.sim.now;
        primary.secondaries.needs_notify(&origin, PrimaryFixture::secondary_addr(), false, now)
    };
    assert!(!needs(&mut primary), "the secondary is unreachable");
    primary.run_for(1, reply_with_serial(7));
    assert_eq!([needs(&mut primary), needs(&mut primary)], [true, false]);
    primary.run_for(1, reply_with_serial(8));
    assert!(!needs(&mut primary));
}

#[test]
fn secondary_that_ignores_a_decreased_serial_is_reported() {
    let mut primary = PrimaryFixture::new("");
    assert_eq!(primary.run_for(600, reply_with_serial(7)), None);
    primary.reload_zone(5, "b");
    let problem = primary.run_for(360, reply_with_serial(7)).unwrap();
    assert_eq!(
        problem,
        "192.0.2.53:53 has serial 7 for live.example.com., but the current serial is only 5; the secondary \
         will ignore changes until the zone's serial exceeds 7"
    );
}

#[test]
fn secondary_with_stale_records_under_the_same_serial_is_reported_until_it_transfers() {
    let mut primary = PrimaryFixture::new("");
    assert_eq!(primary.run_for(600, reply_with_serial(7)), None);
    primary.reload_zone(7, "b");
    assert!(
        primary
            .run_for(300, reply_with_serial(7))
            .unwrap()
            .contains("stale records for live.example.com. despite having the current serial 7")
    );
    primary.record_transfer();
    primary.run_for(1, reply_with_serial(7));
    assert_eq!(primary.run_for(600, reply_with_serial(7)), None);
}

#[test]
fn unreachable_secondary_is_reported_once_it_misses_a_change() {
    let mut primary = PrimaryFixture::new("");
    primary.run_for(300, reply_with_serial(7));
    assert_eq!(primary.run_for(3600, |_| SoaQueryResult::NoResponse), None, "the secondary is up to date");
    primary.reload_zone(8, "b");
    assert!(
        primary
            .run_for(300, |_| SoaQueryResult::NoResponse)
            .unwrap()
            .contains("7 for live.example.com., but the current serial is 8")
    );
    let mut primary = PrimaryFixture::new("");
    assert!(
        primary
            .run_for(300, |_| SoaQueryResult::NoResponse)
            .unwrap()
            .contains("not responding and has not transferred")
    );
    assert!(
        PrimaryFixture::new("")
            .run_for(300, |_| SoaQueryResult::NoZone)
            .unwrap()
            .contains("does not serve live.example.com.")
    );
}

#[test]
fn secondary_that_refuses_soa_queries_is_evaluated_by_its_transfers() {
    let refuses = |_: &mut SimServer| SoaQueryResult::Undisclosed;
    let mut primary = PrimaryFixture::new("");
    assert_eq!(primary.run_for(3600, refuses), None, "the secondary may use another primary");
    primary.record_transfer();
    assert_eq!(primary.run_for(3600, refuses), None);
    primary.reload_zone(8, "b");
    assert!(
        primary
            .run_for(300, refuses)
            .unwrap()
            .contains("7 for live.example.com., but the current serial is 8")
    );
    primary.record_transfer();
    primary.run_for(1, refuses);
    assert_eq!(primary.run_for(3600, refuses), None);

    let mut primary = PrimaryFixture::new("");
    let now = primary.sim.now;
    primary.secondaries.record_notify_result(
        &Name::parse(ZONE, None).unwrap(),
        PrimaryFixture::secondary_addr(),
        false,
        now,
    );
    assert!(primary.run_for(300, refuses).unwrap().contains("rejects NOTIFY"));
}

/// The exported zone follows node health, so its serial changes every few seconds.
#[test]
fn constantly_changing_serial_causes_no_alert() {
    let mut primary = PrimaryFixture::new("export = \"health\"\n");
    let mut unix_secs = 1_800_000_000;
    let mut serials = Vec::new();
    let lagging = move |sim: &mut SimServer| {
        for _ in 0..5 {
            unix_secs += 6;
            let all_up = Snapshot::all_up(sim.snapshot.plan.clone());
            let last = sim.snapshot.zone_version(0).unwrap();
            serials.push(last.serial());
            let version =
                build_next_version(&sim.snapshot, &all_up, 0, last, true, sim.now, unix_secs).unwrap();
            sim.handle_event(PublisherEvent::ZoneUpdated(version.into()));
        }
        // The secondary is one minute behind.
        SoaQueryResult::Serial(serials[serials.len().saturating_sub(10)])
    };
    assert_eq!(primary.run_for(450, lagging), None);
    assert!(
        primary.run_for(300, reply_with_serial(1_800_000_001)).is_some(),
        "the secondary stopped updating"
    );
}

/// Each server in a fleet assigns its own serials to a zone that follows health.
#[test]
fn secondary_of_another_fleet_member_causes_no_alert() {
    let mut primary =
        PrimaryFixture { has_fleet_peers: true, ..PrimaryFixture::new("export = \"health\"\n") };
    assert_eq!(primary.run_for(3600, reply_with_serial(1_700_000_000)), None);
    primary.record_transfer();
    assert!(primary.run_for(300, reply_with_serial(1_700_000_000)).is_some(), "this server is its primary");
}

#[test]
fn stale_secondary_is_reported_after_a_restart_until_it_follows_another_member() {
    let [mut before, mut after] = [(); 2]
        .map(|()| PrimaryFixture { has_fleet_peers: true, ..PrimaryFixture::new("export = 'health'\n") });
    before.record_transfer();
    before.run_for(1, reply_with_serial(1_700_000_000));

    let state = tempfile::tempdir().unwrap();
    write_secondaries(state.path(), before.secondaries.own_secondaries()).unwrap();
    after.secondaries.restore_own_secondaries(read_secondaries(state.path()).unwrap());
    assert!(after.run_for(300, reply_with_serial(1_700_000_000)).is_some());

    assert_eq!(after.run_for(3600, reply_with_serial(1_700_000_500)), None);
    assert!(after.secondaries.own_secondaries().is_empty());
}

#[test]
fn health_export_adds_no_diagnostic() {
    let [plan, health] = ["", "export = 'health'\n"]
        .map(|export| config_files(7, "a", export).load().unwrap().diagnostics.len());
    assert_eq!(health, plan);
}

#[test]
fn startup_and_removed_secondary_cause_no_alert() {
    let mut primary = PrimaryFixture::new("");
    assert_eq!(primary.run_for(120, reply_with_serial(6)), None, "the first NOTIFY was just sent");
    assert!(primary.run_for(120, reply_with_serial(6)).is_some());
    let mut without = config_files(7, "a", "");
    without.insert("steerdns.toml", "listen = [\"127.0.0.1:0\"]\n[transfer]\nallow = [\"192.0.2.0/24\"]\n");
    primary.sim.reload(&without).unwrap();
    assert_eq!(primary.run_for(600, reply_with_serial(6)), None);
    primary.reload_zone(7, "a");
    assert_eq!(primary.run_for(120, reply_with_serial(6)), None, "the secondary was just added");
}

#[test]
fn old_tls_alert_survives_a_restart_and_ends_on_an_upgrade_or_after_idle_days() {
    const DAY: Duration = Duration::from_secs(86_400);
    let mut primary = PrimaryFixture::new("");
    let (start, unix_time) = (primary.sim.now, 100 * DAY);
    let fetch = |primary: &PrimaryFixture, is_old_tls| {
        let version = primary.sim.snapshot.zone_version(0).unwrap();
        version.transfers().record_transfer(
            PrimaryFixture::secondary_addr().ip(),
            version.serial(),
            primary.sim.now,
            is_old_tls,
        );
    };
    let alerts = |primary: &PrimaryFixture| -> Vec<AlertCondition> {
        let elapsed = primary.sim.now.duration_since(start);
        old_tls_conditions(&primary.sim.snapshot, primary.sim.now, unix_time + elapsed).collect()
    };
    assert_eq!(alerts(&primary), []);
    fetch(&primary, true);
    primary.sim.now += 7 * DAY;
    fetch(&primary, true);
    let conditions = alerts(&primary);
    let summary = "secondary 192.0.2.53 transfers live.example.com. over a TLS connection that does not meet RFC 9103 (TLS 1.3 with ALPN `dot`)";
    assert_eq!((conditions.len(), &*conditions[0].summary, conditions[0].since), (1, summary, unix_time));
    primary.sim.now += 9 * DAY;
    assert_eq!(alerts(&primary), [], "an idle secondary may have been removed");

    // After a restart, only the persisted alert remains.
    let restarted = PrimaryFixture::new("");
    let group = AlertGroup { name: "SecondaryOldTls/1".into(), scope: None };
    let stored = [StoredAlert { condition: conditions[0].clone(), group: Arc::new(group), at: unix_time }];
    let mut restored = RestoredSecondaryAlerts::from_stored(&stored, restarted.sim.now);
    let mut firing_count = |primary: &PrimaryFixture, after: Duration| {
        restored.active_conditions(&primary.sim.snapshot, &alerts(primary), primary.sim.now + after).len()
    };
    assert_eq!((firing_count(&restarted, DAY), firing_count(&restarted, 7 * DAY)), (1, 1));
    fetch(&restarted, false);
    assert_eq!(firing_count(&restarted, DAY), 0);
}
