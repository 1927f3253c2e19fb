//! Dynamic records in real servers: fleets that restart and disagree, and journals that are old, copied or gone.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use steerdns::io::clock::unix_now;

use crate::support::ask::Question;
use crate::support::desk::Told;
use crate::support::ports::free_port;
use crate::support::served::{Served, client, exchange, steerdns, until};
use crate::support::site::{World, status};
use crate::support::updates::{K8S, K8S_ZONE, keys, signed, update, whole};

const DYNAMIC: &str = "[dynamic]\nkeys = [\"ci\"]\n";

/// The files of servers that share a dynamic zone.
struct Site {
    world: World,
}

impl Site {
    /// One server without a fleet.
    fn single(zone_settings: &str) -> Site {
        let site = Site { world: World::new() };
        site.world.write("zones/k8s.example.com.zone", K8S_ZONE);
        site.world.write("zones/k8s.example.com.toml", &format!("{DYNAMIC}{zone_settings}"));
        site.configure(1, "");
        site
    }

    /// Two servers. ns2 dials ns1 at the address that `route` makes of ns1's.
    fn pair(route: impl FnOnce(SocketAddr) -> SocketAddr) -> (Site, Served, Served) {
        let (site, address) = (Site::single(""), free_port());
        site.configure(1, &format!("[fleet]\nname = \"ns1\"\nlisten = \"{address}\"\n"));
        site.configure(2, &format!("[fleet]\nname = \"ns2\"\npeers = [\"{}\"]\n", route(address)));
        site.run(1, &["fleet", "init"]);
        site.run(2, &["fleet", "join", site.run(1, &["fleet", "add", "ns2"]).trim()]);
        let (ns1, ns2) = (site.start(1), site.start(2));
        until_agreed(&ns1);
        until_agreed(&ns2);
        (site, ns1, ns2)
    }

    fn configure(&self, number: usize, more: &str) {
        fs::create_dir_all(self.world.path(&format!("ns{number}"))).unwrap();
        let config = format!(
            "listen = [\"127.0.0.1:0\"]\nzones = \"../zones\"\n[geoip]\ndatabases = [\"../countries.mmdb\"]\n\
             geofeeds = [\"../own.csv\"]\n[admin]\nlisten = \"127.0.0.1:0\"\n{}{more}",
            keys(&["ci"])
        );
        self.world.write(&format!("ns{number}/steerdns.toml"), &config);
    }

    fn path(&self, number: usize, name: &str) -> PathBuf {
        self.world.path(&format!("ns{number}/{name}"))
    }

    fn run(&self, number: usize, words: &[&str]) -> String {
        let output = steerdns(words, &self.path(number, "steerdns.toml"));
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    fn start(&self, number: usize) -> Served {
        Served::start(&self.path(number, "steerdns.toml"))
    }
}

fn until_agreed(served: &Served) {
    until("both servers have the same records", || {
        let fleet = &status(served)["fleet"];
        fleet["servers"][1]["heard"] == true && !differs_in_records(fleet)
    });
}

fn differs_in_records(fleet: &Value) -> bool {
    fleet["differ"].as_array().is_some_and(|aspects| aspects.contains(&json!("records")))
}

/// Sends an UPDATE, and returns whether it was confirmed.
fn send(address: SocketAddr, lines: &[impl AsRef<str>]) -> bool {
    let message = signed("ci", &update(lines), unix_now().as_secs());
    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all(&[&(message.len() as u16).to_be_bytes()[..], &message].concat()).unwrap();
    let mut head = [0; 6];
    stream.read_exact(&mut head).is_ok() && head[5] & 15 == 0
}

fn confirm(served: &Served, lines: &[impl AsRef<str>]) {
    until("the UPDATE is confirmed", || send(served.addresses[0], lines));
}

fn answers(served: &Served, owner: &str, rtype: &str) -> Vec<String> {
    let answers = served.ask(&Question::new(&whole(owner), rtype)).answers();
    let mut data: Vec<String> =
        answers.iter().map(|line| line.rsplit(' ').next().unwrap().to_owned()).collect();
    data.sort();
    data
}

fn serial(served: &Served) -> u32 {
    served.ask(&Question::new(&whole("@"), "SOA")).answers()[0].split(' ').nth(5).unwrap().parse().unwrap()
}

/// A relay to `target` that passes on at most 16 KiB from it per `pause_ms`.
fn relay(target: SocketAddr, pause_ms: &Arc<AtomicU64>) -> SocketAddr {
    let (listener, pause_ms) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::clone(pause_ms));
    let address = listener.local_addr().unwrap();
    let copy = |mut from: TcpStream, mut to: TcpStream, pause_ms: Arc<AtomicU64>| {
        thread::spawn(move || {
            let mut buffer = [0; 16 << 10];
            while let Ok(len @ 1..) = from.read(&mut buffer)
                && to.write_all(&buffer[..len]).is_ok()
            {
                thread::sleep(Duration::from_millis((pause_ms.load(Ordering::Relaxed) * len as u64) >> 14));
            }
            let _ = to.shutdown(std::net::Shutdown::Both);
        })
    };
    thread::spawn(move || {
        for near in listener.incoming().flatten() {
            if let Ok(far) = TcpStream::connect(target) {
                copy(near.try_clone().unwrap(), far.try_clone().unwrap(), Arc::default());
                copy(far, near, Arc::clone(&pause_ms));
            }
        }
    });
    address
}

#[test]
fn a_restarted_server_on_a_slow_link_denies_no_name_and_loses_no_record() {
    let pause_ms = Arc::new(AtomicU64::new(0));
    let (site, ns1, ns2) = Site::pair(|address| relay(address, &pause_ms));
    confirm(&ns1, &["add pool 60 A 192.0.2.1"]);
    ns2.stop();
    // 500 KB, which take longer than a server waits for peers to connect.
    for batch in 0..5 {
        let large = |number| format!("add large-{batch}-{number} 60 TYPE1000 0x{}", "00".repeat(10_000));
        confirm(&ns1, &(0..5).map(large).collect::<Vec<_>>());
    }
    confirm(&ns1, &["add pool 60 A 192.0.2.2", "add new 60 A 192.0.2.9"]);
    pause_ms.store(220, Ordering::Relaxed);
    let ns2 = site.start(2);
    until("status shows the difference", || differs_in_records(&status(&ns2)["fleet"]));
    thread::scope(|scope| {
        let address = ns2.addresses[0];
        scope.spawn(move || until("it is confirmed", || send(address, &["add pool 60 A 192.0.2.3"])));
        until("the name is served", || {
            let answer = ns2.ask(&Question::new(&whole("new"), "A"));
            assert!(!answer.status().starts_with("NXDOMAIN"));
            !answer.answers().is_empty()
        });
    });
    for served in [&ns1, &ns2] {
        assert_eq!(answers(served, "pool", "A"), ["192.0.2.1", "192.0.2.2", "192.0.2.3"]);
    }
    until_agreed(&ns2);
}

#[test]
fn concurrent_additions_all_stay_and_concurrent_cnames_leave_one() {
    let (_site, ns1, ns2) = Site::pair(|address| address);
    thread::scope(|scope| {
        for (node, address) in (1..=20).zip([ns1.addresses[0], ns2.addresses[0]].into_iter().cycle()) {
            scope.spawn(move || {
                let lines = [
                    format!("add pool 60 A 192.0.2.{node}"),
                    format!("add alias 60 CNAME n{node}.example.net."),
                ];
                let message = signed("ci", &update(&lines), unix_now().as_secs());
                assert_eq!(Told::read(&exchange(&client(address), &message).unwrap()).said.rcode, 0);
            });
        }
    });
    assert_eq!([&ns1, &ns2].map(|served| answers(served, "pool", "A").len()), [20, 20]);
    let aliases = [&ns1, &ns2].map(|served| answers(served, "alias", "CNAME"));
    assert_eq!((aliases[0].len(), &aliases[0]), (1, &aliases[1]));
}

#[test]
fn a_deletion_holds_against_a_restored_disk_and_deleting_absent_names_stores_nothing() {
    let (site, ns1, ns2) = Site::pair(|address| address);
    confirm(&ns2, &["add old 60 A 192.0.2.7"]);
    let (journal, snapshot) = (site.path(2, "state/records.jsonl"), site.path(2, "snapshot"));
    fs::copy(&journal, &snapshot).unwrap();
    confirm(&ns2, &["add later 60 A 192.0.2.8"]);
    ns2.stop();
    confirm(&ns1, &["delete old"]);
    let size = || fs::metadata(site.path(1, "state/records.jsonl")).unwrap().len();
    let before = size();
    confirm(&ns1, &(0..1000).map(|number| format!("delete x{number} TXT")).collect::<Vec<_>>());
    assert_eq!(size(), before);

    // Like a rollback of the disk, this keeps the inode.
    fs::write(&journal, fs::read(&snapshot).unwrap()).unwrap();
    let ns2 = site.start(2);
    confirm(&ns2, &["add last 60 A 192.0.2.9"]);
    for served in [&ns1, &ns2] {
        assert_eq!(["old", "later", "last"].map(|name| answers(served, name, "A").len()), [0, 1, 1]);
    }
}

#[test]
fn a_legacy_journal_is_migrated_and_its_future_timestamps_erase_nothing() {
    let site = Site::single("");
    let line = |clock: u64, name: &str, data: &[&str]| {
        let sets = json!([{ "zone": K8S, "name": whole(name), "type": 1, "ttl": 60, "data": data }]);
        json!({ "clock": clock, "server": "", "at_ms": 1, "who": "key ci.", "from": "192.0.2.7", "sets": sets }).to_string()
    };
    let future = 2 * unix_now().as_micros() as u64;
    let lines =
        [line(future, "app", &[]), line(future, "again", &[]), line(5, "again", &["c0000201", "c0000202"])];
    let legacy = format!("{{\"version\":1,\"before\":5000}}\n{}\n", lines.join("\n"));
    fs::create_dir(site.path(1, "state")).unwrap();
    fs::write(site.path(1, "state/records.jsonl"), &legacy).unwrap();
    let served = site.start(1);
    assert!(serial(&served) >= 7 + 5003);
    confirm(&served, &["add app 60 A 192.0.2.10", "delete again A 192.0.2.1"]);
    served.stop();
    let served = site.start(1);
    assert_eq!(
        [answers(&served, "app", "A"), answers(&served, "again", "A")],
        [["192.0.2.10"], ["192.0.2.2"]]
    );
    assert_eq!(fs::read_to_string(site.path(1, "state/records.jsonl.before-upgrade")).unwrap(), legacy);
}

#[test]
fn a_missing_journal_raises_an_alert_and_the_serial_does_not_go_backwards() {
    let site = Site::single("");
    let served = site.start(1);
    confirm(&served, &["add app 60 A 192.0.2.10"]);
    assert!(!served.get("/status").contains("records.jsonl"));
    let before = serial(&served);
    served.stop();
    fs::remove_file(site.path(1, "state/records.jsonl")).unwrap();
    let served = site.start(1);
    until("status reports it", || served.get("/status").contains("records.jsonl was missing"));
    assert!(serial(&served) > before);
}

#[test]
fn an_update_that_a_crash_cut_short_is_dropped_whole_and_raises_no_alert() {
    let site = Site::single("");
    let served = site.start(1);
    confirm(&served, &["add kept 60 A 192.0.2.1"]);
    confirm(&served, &(0..300).map(|number| format!("add n{number} 60 TYPE1000 0x01")).collect::<Vec<_>>());
    served.stop();
    let (path, text) =
        (site.path(1, "state/records.jsonl"), fs::read(site.path(1, "state/records.jsonl")).unwrap());
    fs::write(path, &text[..text.len() - 9]).unwrap();
    let served = site.start(1);
    confirm(&served, &["add next 60 A 192.0.2.2"]);
    assert!(!served.get("/status").contains("records.jsonl"));
    served.stop();
    assert_eq!(site.run(1, &["records"]).lines().count(), 2);
}

#[test]
fn the_serial_of_a_zone_with_secondaries_does_not_go_backwards_after_a_start() {
    let site = Site::single("[transfer]\nallow = [\"127.0.0.1\"]\n");
    let served = site.start(1);
    let first = serial(&served);
    assert!(u64::from(first) + 3600 > unix_now().as_secs(), "{first}");
    confirm(&served, &["add app 60 A 192.0.2.10"]);
    until("the serial rises", || serial(&served) > first);
    let before = serial(&served);
    served.stop();
    // A server in a fleet makes no edition while it waits for its peers.
    site.configure(1, "[fleet]\nname = \"ns1\"\n");
    assert!(serial(&site.start(1)) >= before);
}
