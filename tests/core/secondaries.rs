//! Secondaries that are behind: found minutes after a change, and never without reason.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use steerdns::dns::wire::name::Name;
use steerdns::insight::alert::condition::AlertCondition;
use steerdns::insight::alert::manager::StoredAlert;
use steerdns::insight::alert::notification::AlertGroup;
use steerdns::insight::alert::secondaries::{RestoredSecondaryAlerts, old_tls_conditions};
use steerdns::serving::export::build_next_version;
use steerdns::serving::export::notify::SoaQueryResult;
use steerdns::serving::export::secondaries::SecondaryMonitor;
use steerdns::serving::publisher::PublisherEvent;
use steerdns::serving::snapshot::Snapshot;

use crate::support::world::{Files, World};

const ZONE: &str = "live.example.com.";
const SECOND: Duration = Duration::from_secs(1);

fn files(serial: u32, text: &str, export: &str) -> Files {
    let mut files = Files::default();
    files.put(
        "steerdns.toml",
        "listen = [\"127.0.0.1:0\"]\n[transfer]\nallow = [\"192.0.2.0/24\"]\nnotify = [\"192.0.2.53\"]\n",
    );
    let zone =
        format!("$TTL 1h\n@ SOA ns1 ops {serial} 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.1\nt TXT {text}\n");
    files.put("zones/live.example.com.zone", &zone);
    files.put("zones/live.example.com.toml", export);
    files
}

/// A server and its secondary.
struct Site {
    world: World,
    secondaries: SecondaryMonitor,
    has_others: bool,
}

impl Site {
    fn new(export: &str) -> Site {
        let world = World::start(&files(7, "a", export)).unwrap();
        Site { world, secondaries: SecondaryMonitor::default(), has_others: false }
    }

    fn secondary() -> SocketAddr {
        "192.0.2.53:53".parse().unwrap()
    }

    fn load(&mut self, serial: u32, text: &str) {
        self.world.reload(&files(serial, text, "")).unwrap();
    }

    /// The secondary fetches the current edition.
    fn fetch(&self) {
        let edition = self.world.snapshot.zone_version(0).unwrap();
        edition.transfers().record_transfer(Site::secondary().ip(), edition.serial(), self.world.now, false);
    }

    /// Lets time pass, while the secondary says this each time that it is asked. Returns what is wrong with it at any time.
    fn pass(&mut self, seconds: u32, mut says: impl FnMut(&mut World) -> SoaQueryResult) -> Option<String> {
        let (origin, mut found) = (Name::parse(ZONE, None).unwrap(), None);
        for second in 0..seconds {
            self.world.now += SECOND;
            let now = self.world.now;
            self.secondaries.sync_with_snapshot(&self.world.snapshot, now);
            if second % 30 == 0 {
                let told = says(&mut self.world);
                self.secondaries.sync_with_snapshot(&self.world.snapshot, now);
                self.secondaries.record_soa_result(&origin, Site::secondary(), told, now);
            }
            let behind = self.secondaries.collect_lagging(self.has_others, now);
            found =
                found.or(behind.first().map(|behind| format!("{} {}", behind.address, behind.description)));
        }
        found
    }
}

fn has(serial: u32) -> impl Fn(&mut World) -> SoaQueryResult {
    move |_| SoaQueryResult::Serial(serial)
}

#[test]
fn one_that_keeps_an_old_serial_is_named_minutes_after_the_change() {
    let mut site = Site::new("");
    assert_eq!(site.pass(3600, has(7)), None);
    site.load(8, "b");
    assert_eq!(site.pass(120, has(7)), None, "it may take so long");
    assert_eq!(site.pass(120, has(7)).unwrap(), "192.0.2.53:53 has live.example.com. 7, and not 8");
    assert_eq!(site.pass(3600, has(8)), None);
}

#[test]
fn one_that_was_down_during_a_change_gets_a_notify_when_it_is_back() {
    let mut site = Site::new("");
    let origin = Name::parse(ZONE, None).unwrap();
    site.pass(300, has(7));
    site.load(8, "b");
    site.pass(300, |_| SoaQueryResult::NoResponse);
    let needs = |site: &mut Site| {
        let now = site.world.now;
        site.secondaries.needs_notify(&origin, Site::secondary(), false, now)
    };
    assert!(!needs(&mut site), "nobody would hear it");
    site.pass(1, has(7));
    assert_eq!([needs(&mut site), needs(&mut site)], [true, false]);
    site.pass(1, has(8));
    assert!(!needs(&mut site));
}

#[test]
fn one_that_ignores_a_serial_which_went_back_is_named() {
    let mut site = Site::new("");
    assert_eq!(site.pass(600, has(7)), None);
    site.load(5, "b");
    let said = site.pass(360, has(7)).unwrap();
    assert_eq!(
        said,
        "192.0.2.53:53 has live.example.com. 7, and takes no change until the serial, now 5, is higher"
    );
}

#[test]
fn one_that_has_earlier_records_under_the_same_serial_is_named_unless_it_fetched_them_since() {
    let mut site = Site::new("");
    assert_eq!(site.pass(600, has(7)), None);
    site.load(7, "b");
    assert!(site.pass(300, has(7)).unwrap().contains("has earlier records of live.example.com. 7"));
    site.fetch();
    site.pass(1, has(7));
    assert_eq!(site.pass(600, has(7)), None);
}

#[test]
fn one_that_is_gone_is_named_once_it_lacks_something() {
    let mut site = Site::new("");
    site.pass(300, has(7));
    assert_eq!(site.pass(3600, |_| SoaQueryResult::NoResponse), None, "it has everything");
    site.load(8, "b");
    assert!(site.pass(300, |_| SoaQueryResult::NoResponse).unwrap().contains("7, and not 8"));
    let mut site = Site::new("");
    assert!(
        site.pass(300, |_| SoaQueryResult::NoResponse)
            .unwrap()
            .contains("does not answer, and has not fetched")
    );
    assert!(
        Site::new("")
            .pass(300, |_| SoaQueryResult::NoZone)
            .unwrap()
            .contains("does not serve live.example.com.")
    );
}

#[test]
fn one_that_refuses_to_tell_is_judged_by_what_it_fetched_here() {
    let refuses = |_: &mut World| SoaQueryResult::Undisclosed;
    let mut site = Site::new("");
    assert_eq!(site.pass(3600, refuses), None, "it may have another primary");
    site.fetch();
    assert_eq!(site.pass(3600, refuses), None);
    site.load(8, "b");
    assert!(site.pass(300, refuses).unwrap().contains("7, and not 8"));
    site.fetch();
    site.pass(1, refuses);
    assert_eq!(site.pass(3600, refuses), None);

    let mut site = Site::new("");
    let now = site.world.now;
    site.secondaries.record_notify_result(&Name::parse(ZONE, None).unwrap(), Site::secondary(), false, now);
    assert!(site.pass(300, refuses).unwrap().contains("rejects NOTIFY"));
}

/// A zone that follows health, and gets another serial every few seconds.
#[test]
fn serials_that_change_all_the_time_are_no_reason() {
    let mut site = Site::new("export = \"health\"\n");
    let mut unix_s = 1_800_000_000;
    let mut held = Vec::new();
    let late = move |world: &mut World| {
        for _ in 0..5 {
            unix_s += 6;
            let all_up = Snapshot::all_up(world.snapshot.plan.clone());
            let last = world.snapshot.zone_version(0).unwrap();
            held.push(last.serial());
            let edition =
                build_next_version(&world.snapshot, &all_up, 0, last, true, world.now, unix_s).unwrap();
            world.handle(PublisherEvent::ZoneUpdated(edition.into()));
        }
        // It is a minute behind.
        SoaQueryResult::Serial(held[held.len().saturating_sub(10)])
    };
    assert_eq!(site.pass(450, late), None);
    assert!(site.pass(300, has(1_800_000_001)).is_some(), "now it has stopped");
}

/// Each server of a fleet gives such a zone serials of its own.
#[test]
fn one_that_follows_another_primary_of_the_fleet_is_no_reason() {
    let mut site = Site { has_others: true, ..Site::new("export = \"health\"\n") };
    assert_eq!(site.pass(3600, has(1_700_000_000)), None);
    site.fetch();
    assert!(site.pass(300, has(1_700_000_000)).is_some(), "it follows this one");
}

#[test]
fn a_start_and_a_secondary_that_is_removed_are_no_reason() {
    let mut site = Site::new("");
    assert_eq!(site.pass(120, has(6)), None, "it gets its NOTIFY just now");
    assert!(site.pass(120, has(6)).is_some());
    let mut without = files(7, "a", "");
    without.put("steerdns.toml", "listen = [\"127.0.0.1:0\"]\n[transfer]\nallow = [\"192.0.2.0/24\"]\n");
    site.world.reload(&without).unwrap();
    assert_eq!(site.pass(600, has(6)), None);
    site.load(7, "a");
    assert_eq!(site.pass(120, has(6)), None, "it is new");
}

#[test]
fn one_with_old_tls_is_named_until_it_transfers_by_another_or_not_for_days_also_after_a_restart() {
    const DAY: Duration = Duration::from_secs(86_400);
    let mut site = Site::new("");
    let (begun, unix) = (site.world.now, 100 * DAY);
    let fetch = |site: &Site, is_old_tls| {
        let edition = site.world.snapshot.zone_version(0).unwrap();
        edition.transfers().record_transfer(
            Site::secondary().ip(),
            edition.serial(),
            site.world.now,
            is_old_tls,
        );
    };
    let named = |site: &Site| -> Vec<AlertCondition> {
        let passed = site.world.now.duration_since(begun);
        old_tls_conditions(&site.world.snapshot, site.world.now, unix + passed).collect()
    };
    assert_eq!(named(&site), []);
    fetch(&site, true);
    site.world.now += 7 * DAY;
    fetch(&site, true);
    let told = named(&site);
    let words = "the secondary 192.0.2.53 transfers live.example.com. over TLS, but not by TLS 1.3 with the ALPN `dot`";
    assert_eq!((told.len(), &*told[0].summary, told[0].since), (1, words, unix));
    site.world.now += 9 * DAY;
    assert_eq!(named(&site), [], "it may be gone");

    // The next life has the alert alone.
    let next = Site::new("");
    let group = AlertGroup { name: "SecondaryOldTls/1".into(), scope: None };
    let kept = [StoredAlert { condition: told[0].clone(), group: Arc::new(group), at: unix }];
    let mut earlier = RestoredSecondaryAlerts::from_stored(&kept, next.world.now);
    let mut still = |site: &Site, after: Duration| {
        earlier.active_conditions(&site.world.snapshot, &named(site), site.world.now + after).len()
    };
    assert_eq!((still(&next, DAY), still(&next, 7 * DAY)), (1, 1));
    fetch(&next, false);
    assert_eq!(still(&next, DAY), 0);
}
