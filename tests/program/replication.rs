//! Tests dynamic records on real servers: fleets that restart or diverge, and journals that are old, copied
//! or missing.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use steerdns_core::fleet::local::handover::MAX_HANDOVER_MS;
use steerdns_io::clock::unix_now;
use steerdns_io::state::read_journal;

use crate::server::handover::{BlockedCacheWrite, TakenOverProcess, replace};
use crate::support::dns_client::TestQuery;
use crate::support::fixture::{ServerFixture, fetch_status};
use crate::support::fleet_setup::{init_fleet, join_fleet};
use crate::support::packet_server::RawResponse;
use crate::support::ports::free_port;
use crate::support::server_process::{ServerProcess, connect_udp, run_steerdns, udp_exchange, wait_until};
use crate::support::updates::{
    K8S_ORIGIN, K8S_ZONE, encode_update, keys_toml, qualify_name, query_serial, sign_message,
};

const DYNAMIC: &str = "[dynamic]\nkeys = [\"ci\"]\n";

/// The configuration of servers that share a dynamic zone.
struct FleetFixture {
    fixture: ServerFixture,
}

impl FleetFixture {
    /// Configures one server without a fleet. `zone_settings` is appended to the zone's TOML file.
    fn new_standalone(zone_settings: &str) -> FleetFixture {
        let setup = FleetFixture { fixture: ServerFixture::new() };
        setup.fixture.write_file("zones/k8s.example.com.zone", K8S_ZONE);
        setup.fixture.write_file("zones/k8s.example.com.toml", &format!("{DYNAMIC}{zone_settings}"));
        setup.write_config(1, "");
        setup
    }

    /// Starts a fleet of two servers. `route` maps ns1's address to the address that ns2 connects to.
    fn start_pair(
        route: impl FnOnce(SocketAddr) -> SocketAddr,
    ) -> (FleetFixture, ServerProcess, ServerProcess) {
        let (setup, address) = (FleetFixture::new_standalone(""), free_port());
        setup.write_config(1, &format!("[fleet]\nname = \"ns1\"\nlisten = \"{address}\"\n"));
        setup.write_config(2, &format!("[fleet]\nname = \"ns2\"\npeers = [\"{}\"]\n", route(address)));
        let ca = setup.server_path(1, "steerdns.toml");
        init_fleet(&ca);
        join_fleet(&ca, "ns2", &setup.server_path(2, "steerdns.toml"));
        let (ns1, ns2) = (setup.start_server(1), setup.start_server(2));
        wait_until_in_sync(&ns1);
        wait_until_in_sync(&ns2);
        (setup, ns1, ns2)
    }

    /// Writes steerdns.toml for server `number`, with `extra` appended.
    fn write_config(&self, number: usize, extra: &str) {
        fs::create_dir_all(self.fixture.path(&format!("ns{number}"))).unwrap();
        let config = format!(
            "listen = [\"127.0.0.1:0\"]\nzones = \"../zones\"\n[geoip]\nbuiltin = 'countries'\ndatabases = [\"../countries.mmdb\"]\n\
             geofeeds = [\"../own.csv\"]\n[admin]\nlisten = \"127.0.0.1:0\"\n{}{extra}",
            keys_toml(&["ci"])
        );
        self.fixture.write_file(&format!("ns{number}/steerdns.toml"), &config);
    }

    fn server_path(&self, number: usize, name: &str) -> PathBuf {
        self.fixture.path(&format!("ns{number}/{name}"))
    }

    /// Runs a command with the configuration of server `number`, asserts success and returns its stdout.
    fn run_command(&self, number: usize, args: &[&str]) -> String {
        let output = run_steerdns(args, &self.server_path(number, "steerdns.toml"));
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    fn start_server(&self, number: usize) -> ServerProcess {
        ServerProcess::start(&self.server_path(number, "steerdns.toml"))
    }

    /// Starts a server whose files cannot grow beyond 8 KiB.
    fn start_with_full_disk(&self, number: usize) -> ServerProcess {
        let wrapper = ["sh", "-c", r#"trap '' XFSZ; ulimit -f 8; exec "$0" "$@""#];
        ServerProcess::start_with_wrapper(&wrapper, &self.server_path(number, "steerdns.toml"), &[])
    }
}

fn wait_until_in_sync(server: &ServerProcess) {
    wait_until("both servers have the same records", || {
        let fleet = &fetch_status(server)["fleet"];
        fleet["servers"][1]["heard"] == true && !has_record_mismatch(fleet)
    });
}

fn has_record_mismatch(fleet: &Value) -> bool {
    fleet["differ"].as_array().is_some_and(|aspects| aspects.contains(&json!("records")))
}

/// Sends a signed UPDATE over TCP and returns whether the response was NOERROR.
fn send_update(address: SocketAddr, lines: &[impl AsRef<str>]) -> bool {
    let message = sign_message("ci", &encode_update(lines), unix_now().as_secs());
    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all(&[&(message.len() as u16).to_be_bytes()[..], &message].concat()).unwrap();
    let mut header = [0; 6];
    stream.read_exact(&mut header).is_ok() && header[5] & 15 == 0
}

/// Retries an UPDATE until the server confirms it.
fn update_until_confirmed(server: &ServerProcess, lines: &[impl AsRef<str>]) {
    wait_until("the UPDATE is confirmed", || send_update(server.addresses[0], lines));
}

/// Returns the last RDATA field of each answer record, sorted.
fn query_rdata(server: &ServerProcess, owner: &str, rtype: &str) -> Vec<String> {
    let answers = server.query(&TestQuery::new(&qualify_name(owner), rtype)).answers();
    let mut data: Vec<String> =
        answers.iter().map(|line| line.rsplit(' ').next().unwrap().to_owned()).collect();
    data.sort();
    data
}

fn is_denied(server: &ServerProcess, owner: &str) -> bool {
    server.query(&TestQuery::new(&qualify_name(owner), "A")).status().starts_with("NXDOMAIN")
}

/// Starts a TCP relay to `target` that forwards at most 16 KiB from `target` per `pause_ms`. Returns the
/// relay's address.
fn start_throttled_relay(target: SocketAddr, pause_ms: &Arc<AtomicU64>) -> SocketAddr {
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
        for downstream in listener.incoming().flatten() {
            if let Ok(upstream) = TcpStream::connect(target) {
                copy(downstream.try_clone().unwrap(), upstream.try_clone().unwrap(), Arc::default());
                copy(upstream, downstream, Arc::clone(&pause_ms));
            }
        }
    });
    address
}

#[test]
fn a_restarted_server_on_a_slow_link_sends_no_nxdomain_and_loses_no_record() {
    let pause_ms = Arc::new(AtomicU64::new(0));
    let (setup, ns1, ns2) = FleetFixture::start_pair(|address| start_throttled_relay(address, &pause_ms));
    update_until_confirmed(&ns1, &["add pool 60 A 192.0.2.1"]);
    ns2.stop();
    // 500 KB, which takes longer to transfer than a server waits for its peers to connect.
    for batch in 0..5 {
        let large = |number| format!("add large-{batch}-{number} 60 TYPE1000 0x{}", "00".repeat(10_000));
        update_until_confirmed(&ns1, &(0..5).map(large).collect::<Vec<_>>());
    }
    update_until_confirmed(&ns1, &["add pool 60 A 192.0.2.2", "add new 60 A 192.0.2.9"]);
    pause_ms.store(220, Ordering::Relaxed);
    let ns2 = setup.start_server(2);
    wait_until("status shows the difference", || has_record_mismatch(&fetch_status(&ns2)["fleet"]));
    thread::scope(|scope| {
        let address = ns2.addresses[0];
        scope.spawn(move || {
            wait_until("the UPDATE is confirmed", || send_update(address, &["add pool 60 A 192.0.2.3"]))
        });
        wait_until("the name is served", || {
            let answer = ns2.query(&TestQuery::new(&qualify_name("new"), "A"));
            assert!(!answer.status().starts_with("NXDOMAIN"));
            !answer.answers().is_empty()
        });
    });
    for server in [&ns1, &ns2] {
        assert_eq!(query_rdata(server, "pool", "A"), ["192.0.2.1", "192.0.2.2", "192.0.2.3"]);
    }
    wait_until_in_sync(&ns2);
}

#[test]
fn a_removed_member_refuses_updates_but_one_that_is_cut_off_accepts_them() {
    let (setup, ns1, ns2) = FleetFixture::start_pair(|address| address);
    ns1.stop();
    update_until_confirmed(&ns2, &["add first 60 A 192.0.2.1"]);
    let ns1 = setup.start_server(1);
    wait_until_in_sync(&ns1);

    setup.run_command(1, &["fleet", "remove", "ns2", "--reason", "retired"]);
    wait_until("ns2 detects its removal", || fetch_status(&ns2)["fleet"]["outside"].is_string());
    assert!(!send_update(ns2.addresses[0], &["add late 60 A 192.0.2.2"]));
    assert!(query_rdata(&ns2, "late", "A").is_empty());
    assert_eq!(query_rdata(&ns2, "first", "A"), ["192.0.2.1"]);
}

fn start_pair_for_handover() -> (FleetFixture, ServerProcess, ServerProcess) {
    let (setup, ns1, ns2) = FleetFixture::start_pair(|address| address);
    update_until_confirmed(&ns1, &["add first 60 A 192.0.2.1"]);
    // A handover requires a fixed port.
    ns2.stop();
    let path = setup.server_path(2, "steerdns.toml");
    let config = fs::read_to_string(&path).unwrap().replacen("127.0.0.1:0", &free_port().to_string(), 1);
    fs::write(&path, config).unwrap();
    let ns2 = setup.start_server(2);
    wait_until_in_sync(&ns2);
    (setup, ns1, ns2)
}

/// Waits for the handover of `server`, which must answer each name that `peer` confirms in the meantime.
fn update_during_handover(
    handover: thread::ScopedJoinHandle<'_, TakenOverProcess>,
    server: &ServerProcess,
    peer: &ServerProcess,
    prefix: &str,
) -> TakenOverProcess {
    let mut unanswered = Vec::new();
    for number in (0..).take_while(|_| !handover.is_finished()) {
        let name = format!("{prefix}{number}");
        update_until_confirmed(peer, &[format!("add {name} 60 A 192.0.2.2")]);
        if query_rdata(server, &name, "A").is_empty() {
            unanswered.push(name);
        }
    }

    let new_process = handover.join().unwrap();
    assert_eq!(unanswered, [""; 0]);
    new_process
}

#[test]
fn a_confirmed_name_is_answered_throughout_a_handover() {
    let (_setup, ns1, ns2) = start_pair_for_handover();
    wait_until_in_sync(&ns1);
    let _new_processes = ["a", "b", "c"].map(|prefix| {
        thread::scope(|scope| update_during_handover(scope.spawn(|| replace(&ns2)), &ns2, &ns1, prefix))
    });
}

#[test]
fn a_confirmed_name_is_answered_throughout_a_handover_that_waits_for_a_slow_write() {
    let (setup, ns1, ns2) = start_pair_for_handover();
    wait_until_in_sync(&ns1);
    let blocked = BlockedCacheWrite::start(&ns2, &setup.server_path(2, "state"));

    let _new_process = thread::scope(|scope| {
        let handover = scope.spawn(|| replace(&ns2));
        // An announcement that preceded the write would have expired by then.
        thread::sleep(Duration::from_millis(MAX_HANDOVER_MS) + Duration::from_secs(2));
        drop(blocked);
        update_during_handover(handover, &ns2, &ns1, "name")
    });
}

#[test]
fn a_handover_denies_no_name_that_a_peer_has_confirmed() {
    let (_setup, ns1, ns2) = start_pair_for_handover();
    // Without its peer, the new process waits for 5 s while the old one answers.
    ns1.stop();
    let status = || ns2.query(&TestQuery::new(&qualify_name("absent"), "A")).status();
    wait_until("absent names are denied", || status().starts_with("NXDOMAIN"));
    let _new_process = thread::scope(|scope| {
        let handover = scope.spawn(|| replace(&ns2));
        wait_until("the old process stops denying names", || status().starts_with("SERVFAIL"));
        assert_eq!(query_rdata(&ns2, "first", "A"), ["192.0.2.1"]);
        handover.join().unwrap()
    });
    wait_until("the new process denies names", || status().starts_with("NXDOMAIN"));
}

#[test]
fn a_member_waits_for_a_configured_peer_that_it_has_never_seen() {
    let (setup, ns1, ns2) = FleetFixture::start_pair(|address| address);
    update_until_confirmed(&ns1, &["add first 60 A 192.0.2.1"]);
    ns2.stop();
    let path = setup.server_path(2, "steerdns.toml");
    let peers = format!("peers = [\"{}\", ", free_port());
    fs::write(&path, fs::read_to_string(&path).unwrap().replace("peers = [", &peers)).unwrap();
    let (started_at, ns2) = (Instant::now(), setup.start_server(2));
    wait_until("absent names are denied", || is_denied(&ns2, "absent"));
    assert!(started_at.elapsed() >= Duration::from_secs(5), "ns1 may lack the records of the other peer");
}

#[test]
fn a_full_disk_fails_only_the_updates_of_its_own_server() {
    let (setup, ns1, ns2) = FleetFixture::start_pair(|address| address);
    update_until_confirmed(&ns1, &["add first 60 A 192.0.2.1"]);
    ns2.stop();
    let ns2 = setup.start_with_full_disk(2);
    wait_until_in_sync(&ns1);
    wait_until("ns2 has caught up", || is_denied(&ns2, "new"));
    update_until_confirmed(&ns1, &[format!("add large 60 TYPE1000 0x{}", "00".repeat(10_000))]);
    update_until_confirmed(&ns1, &["add new 60 A 192.0.2.2"]);
    assert_eq!(query_rdata(&ns2, "new", "A"), ["192.0.2.2"]);
    assert!(fetch_status(&ns2)["unwritten"].to_string().contains("records.jsonl"));
    assert!(!send_update(ns2.addresses[0], &["add rejected 60 A 192.0.2.3"]));
    assert!(is_denied(&ns1, "rejected") && is_denied(&ns2, "rejected"));

    let serial = query_serial(&ns2);
    ns1.stop();
    ns2.stop();
    let ns2 = setup.start_with_full_disk(2);
    assert!(query_serial(&ns2) >= serial);
    ns2.stop();
    let (_ns1, ns2) = (setup.start_server(1), setup.start_with_full_disk(2));
    wait_until("ns2 serves the name again", || {
        assert!(!is_denied(&ns2, "new"));
        !query_rdata(&ns2, "new", "A").is_empty()
    });
}

#[test]
fn concurrent_additions_all_survive_and_only_one_concurrent_cname_wins() {
    let (_setup, ns1, ns2) = FleetFixture::start_pair(|address| address);
    thread::scope(|scope| {
        for (node, address) in (1..=20).zip([ns1.addresses[0], ns2.addresses[0]].into_iter().cycle()) {
            scope.spawn(move || {
                let lines = [
                    format!("add pool 60 A 192.0.2.{node}"),
                    format!("add alias 60 CNAME n{node}.example.net."),
                ];
                let message = sign_message("ci", &encode_update(&lines), unix_now().as_secs());
                assert_eq!(
                    RawResponse::parse(&udp_exchange(&connect_udp(address), &message).unwrap()).message.rcode,
                    0
                );
            });
        }
    });
    assert_eq!([&ns1, &ns2].map(|server| query_rdata(server, "pool", "A").len()), [20, 20]);
    let aliases = [&ns1, &ns2].map(|server| query_rdata(server, "alias", "CNAME"));
    assert_eq!((aliases[0].len(), &aliases[0]), (1, &aliases[1]));
}

#[test]
fn a_deletion_survives_a_disk_rollback_and_deleting_absent_names_stores_nothing() {
    let (setup, ns1, ns2) = FleetFixture::start_pair(|address| address);
    update_until_confirmed(&ns2, &["add old 60 A 192.0.2.7"]);
    let (journal, snapshot) = (setup.server_path(2, "state/records.jsonl"), setup.server_path(2, "snapshot"));
    fs::copy(&journal, &snapshot).unwrap();
    update_until_confirmed(&ns2, &["add later 60 A 192.0.2.8"]);
    ns2.stop();
    update_until_confirmed(&ns1, &["delete old"]);
    let size = || fs::metadata(setup.server_path(1, "state/records.jsonl")).unwrap().len();
    let before = size();
    update_until_confirmed(
        &ns1,
        &(0..1000).map(|number| format!("delete x{number} TXT")).collect::<Vec<_>>(),
    );
    assert_eq!(size(), before);

    // Like a disk rollback, this preserves the inode.
    fs::write(&journal, fs::read(&snapshot).unwrap()).unwrap();
    let ns2 = setup.start_server(2);
    update_until_confirmed(&ns2, &["add last 60 A 192.0.2.9"]);
    for server in [&ns1, &ns2] {
        assert_eq!(["old", "later", "last"].map(|name| query_rdata(server, name, "A").len()), [0, 1, 1]);
    }
}

#[test]
fn a_legacy_journal_is_migrated_and_its_future_timestamps_erase_nothing() {
    let setup = FleetFixture::new_standalone("");
    let line = |clock: u64, name: &str, data: &[&str]| {
        let sets =
            json!([{ "zone": K8S_ORIGIN, "name": qualify_name(name), "type": 1, "ttl": 60, "data": data }]);
        json!({ "clock": clock, "server": "", "at_ms": 1, "who": "key ci.", "from": "192.0.2.7", "sets": sets }).to_string()
    };
    let future = 2 * unix_now().as_micros() as u64;
    let lines =
        [line(future, "app", &[]), line(future, "again", &[]), line(5, "again", &["c0000201", "c0000202"])];
    let legacy = format!("{{\"version\":1,\"before\":5000}}\n{}\n", lines.join("\n"));
    fs::create_dir(setup.server_path(1, "state")).unwrap();
    fs::write(setup.server_path(1, "state/records.jsonl"), &legacy).unwrap();
    let server = setup.start_server(1);
    assert!(query_serial(&server) >= 7 + 5003);
    update_until_confirmed(&server, &["add app 60 A 192.0.2.10", "delete again A 192.0.2.1"]);
    server.stop();
    let server = setup.start_server(1);
    assert_eq!(
        [query_rdata(&server, "app", "A"), query_rdata(&server, "again", "A")],
        [["192.0.2.10"], ["192.0.2.2"]]
    );
    assert_eq!(
        fs::read_to_string(setup.server_path(1, "state/records.jsonl.before-upgrade")).unwrap(),
        legacy
    );
}

#[test]
fn a_missing_journal_raises_an_alert_and_the_serial_does_not_go_backwards() {
    let setup = FleetFixture::new_standalone("");
    let server = setup.start_server(1);
    update_until_confirmed(&server, &["add app 60 A 192.0.2.10"]);
    assert!(!server.admin_get("/status").contains("records.jsonl"));
    let before = query_serial(&server);
    server.stop();
    fs::remove_file(setup.server_path(1, "state/records.jsonl")).unwrap();
    let server = setup.start_server(1);
    wait_until("status reports the loss", || {
        server.admin_get("/status").contains("records.jsonl was missing")
    });
    assert!(query_serial(&server) > before);
}

#[test]
fn a_journal_that_is_cut_in_half_raises_an_alert_and_is_saved() {
    let setup = FleetFixture::new_standalone("");
    let server = setup.start_server(1);
    for number in 0..10 {
        update_until_confirmed(&server, &[format!("add n{number} 60 A 192.0.2.1")]);
    }
    let before = query_serial(&server);
    server.stop();
    let path = setup.server_path(1, "state/records.jsonl");
    let text = fs::read(&path).unwrap();
    let half = &text[..text.len() / 2];
    fs::write(&path, half).unwrap();
    let server = setup.start_server(1);
    wait_until("an alert is raised", || fetch_status(&server)["alerts"].to_string().contains("StateLost"));
    assert_eq!(fs::read(path.with_extension("jsonl.unusable")).unwrap(), half);
    assert!(!is_denied(&server, "n0") && is_denied(&server, "n9"));
    assert!(query_serial(&server) > before);
}

#[test]
fn any_damage_to_confirmed_changes_is_detected_and_an_interrupted_append_is_not() {
    let setup = FleetFixture::new_standalone("");
    let (server, path) = (setup.start_server(1), setup.server_path(1, "state/records.jsonl"));
    update_until_confirmed(&server, &["add one 60 A 192.0.2.1"]);
    // The running server repairs a truncated file with the next change.
    fs::write(&path, &fs::read(&path).unwrap()[..300]).unwrap();
    update_until_confirmed(&server, &["add two 60 A 192.0.2.2"]);
    update_until_confirmed(&server, &["add three 60 A 192.0.2.3"]);
    let confirmed = fs::read_to_string(&path).unwrap();
    update_until_confirmed(&server, &["add four 60 A 192.0.2.4"]);
    server.stop();
    let appended = fs::read_to_string(&path).unwrap().split_off(confirmed.len());
    let read = |text: &str| {
        fs::write(&path, text).unwrap();
        let stored = read_journal(path.parent().unwrap());
        (stored.corruption.is_some(), stored.journal.entry_count())
    };
    for length in 0..confirmed.len() {
        assert!(read(&confirmed[..length]).0, "cut after {length} bytes");
    }
    for line in confirmed.split_inclusive('\n') {
        assert!(read(&confirmed.replacen(line, "", 1)).0, "without {line}");
    }
    assert_eq!(read(&confirmed.replace("c0000202", "c0000209")), (true, 3), "a changed address");
    for length in 0..appended.len() - 1 {
        assert_eq!(read(&format!("{confirmed}{}", &appended[..length])), (false, 3), "{length} more bytes");
    }
    assert_eq!(read(&format!("{confirmed}{appended}")), (false, 4));
    let unmarked = format!("{{{}", &confirmed[confirmed.find("\"version\"").unwrap()..]);
    assert_eq!(read(&unmarked), (false, 3), "the file of an earlier release");
}

#[test]
fn an_update_truncated_by_a_crash_is_dropped_entirely_and_raises_no_alert() {
    let setup = FleetFixture::new_standalone("");
    let server = setup.start_server(1);
    update_until_confirmed(&server, &["add kept 60 A 192.0.2.1"]);
    let path = setup.server_path(1, "state/records.jsonl");
    let before = fs::read(&path).unwrap();
    update_until_confirmed(
        &server,
        &(0..300).map(|number| format!("add n{number} 60 TYPE1000 0x01")).collect::<Vec<_>>(),
    );
    server.stop();
    let after = fs::read(&path).unwrap();
    fs::write(path, [&before[..], &after[before.len()..after.len() - 9]].concat()).unwrap();
    let server = setup.start_server(1);
    update_until_confirmed(&server, &["add next 60 A 192.0.2.2"]);
    assert!(!server.admin_get("/status").contains("records.jsonl"));
    server.stop();
    assert_eq!(setup.run_command(1, &["records"]).lines().count(), 2);
}

#[test]
fn the_serial_of_a_zone_with_secondaries_does_not_go_backwards_after_a_start() {
    let setup = FleetFixture::new_standalone("[transfer]\nallow = [\"127.0.0.1\"]\n");
    let server = setup.start_server(1);
    let first = query_serial(&server);
    assert!(u64::from(first) + 3600 > unix_now().as_secs(), "{first}");
    update_until_confirmed(&server, &["add app 60 A 192.0.2.10"]);
    wait_until("the serial increases", || query_serial(&server) > first);
    let before = query_serial(&server);
    server.stop();
    // A server in a fleet creates no zone version while it waits for its peers.
    setup.write_config(1, "[fleet]\nname = \"ns1\"\n");
    assert!(query_serial(&setup.start_server(1)) >= before);
}
