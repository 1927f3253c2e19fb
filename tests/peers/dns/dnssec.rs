//! Tests signed zones with third-party software. unbound, PowerDNS Recursor, Knot Resolver and delv validate
//! every answer; ldns, Knot and BIND verify transferred zones.

mod divided_answers;
mod rollovers;
mod validators;

use std::fs;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use self::validators::{TrustAnchor, ValidatingResolver, start_unbound, start_validators};
use crate::dns::secondaries::{start_with_secondary, zone_file};
use crate::support::dns_client::{TestQuery, TestResponse};
use crate::support::fixture::{
    SERVER_TOML, SERVICES_TOML, SINGAPORE, ServerFixture, play_query, wait_for_verdict,
};
use crate::support::peers::PeerKind;
use crate::support::report_missing;
use crate::support::server_process::{
    ServerProcess, TEST_TIMEOUT, connect_udp, run_steerdns, udp_exchange, wait_until,
};
use crate::support::signed_zone::{
    ORIGIN, QUERY_NAMES, QUERY_TYPES, UNREACHABLE_PARENT, ZONE_TEXT, is_authoritative_for, zone_toml,
};
use crate::support::stall_detector::StallDetector;
use steerdns_core::authority::answer::worker::Transport;

/// Starts a server whose zone is signed with the `[dnssec]` settings in `dnssec`, and also returns the zone's
/// trust anchor.
fn start_signed_server(dnssec: &str) -> (ServerFixture, ServerProcess, TrustAnchor) {
    let fixture = ServerFixture::new();
    fixture
        .write_file("steerdns.toml", &(SERVER_TOML.to_owned() + "[transfer]\nallow = [\"127.0.0.0/8\"]\n"));
    fixture.write_file("zones/live.example.com.zone", ZONE_TEXT);
    fixture.write_file("zones/live.example.com.toml", &zone_toml(dnssec));
    // Without a key, the server would wait for the parent zone.
    assert!(run_steerdns(&["key", "generate"], &fixture.config_path()).status.success());
    let server = fixture.start_warm_server();
    let anchor = TrustAnchor::from_server(&server, ORIGIN);
    (fixture, server, anchor)
}

/// Asserts that all validators authenticate every name and type. `context` is used in failure messages.
fn assert_all_names_validate(validators: &[ValidatingResolver], context: &str) {
    for validator in validators {
        for name in QUERY_NAMES {
            for rtype in QUERY_TYPES.into_iter().filter(|rtype| is_authoritative_for(name, rtype)) {
                validator.assert_authenticated(&format!("{name}{ORIGIN}"), rtype, context);
            }
        }
    }
}

/// Longer than a node's failure or recovery takes to affect answers.
const HEALTH_CHANGE_DELAY: Duration = Duration::from_millis(700);

/// The names whose answers depend on health.
const STEERED_NAMES: [&str; 8] =
    ["play.", "many.", "a.wild.", "www.", "fra.", "sin.", "to-wild.", "_rtmp._tcp.play."];

/// The names that have a CNAME in the zone.
const ALIASES: [&str; 5] = ["www.", "deep.", "to-any.", "to-wild.", "x.al."];

/// Asserts that all validators authenticate the names whose answers depend on health.
fn assert_steered_names_validate(validators: &[ValidatingResolver], context: &str) {
    for (validator, name) in
        validators.iter().flat_map(|validator| STEERED_NAMES.map(|name| (validator, name)))
    {
        for rtype in ["A", "AAAA", "HTTPS", "SRV"] {
            validator.assert_authenticated(&format!("{name}{ORIGIN}"), rtype, context);
        }
    }
}

#[test]
fn validators_accept_every_answer_in_every_health_state() {
    for dnssec in ["sign = true", "sign = true\nkeys = \"two\"\nalgorithm = \"ed25519\"\nproof = \"nsec3\""] {
        let (mut fixture, server, anchor) = start_signed_server(dnssec);
        let Some(validators) = start_validators(&server, &anchor) else { return };
        assert_all_names_validate(&validators, "all nodes up");
        for name in QUERY_NAMES.into_iter().filter(|name| is_authoritative_for(name, "TYPE47")) {
            // With NSEC3, NODATA for NSEC at a CNAME is correct, and is what BIND returns. unbound considers
            // that answer bogus, and BIND considers any other answer bogus.
            let is_disputed = dnssec.contains("nsec3") && ALIASES.contains(&name);
            let name = format!("{name}{ORIGIN}");
            if !is_disputed {
                validators[0].assert_authenticated(&name, "TYPE47", "NSEC query");
            }
            validators[0].assert_not_bogus(&name, "TYPE46", "RRSIG query");
        }
        // Change node health while the validators query.
        let (start, stop) = (Instant::now(), AtomicBool::new(false));
        thread::scope(|scope| {
            let query_thread = scope.spawn(|| {
                while !stop.load(Ordering::Relaxed) && start.elapsed() < TEST_TIMEOUT {
                    assert_steered_names_validate(&validators, "while nodes fail and recover");
                }
            });
            for index in [0, 2, 0, 2] {
                // The other thread must stop even if something fails here.
                if query_thread.is_finished() {
                    break;
                }
                fixture.backends[index].close();
                thread::sleep(HEALTH_CHANGE_DELAY);
                fixture.backends[index].open();
                thread::sleep(HEALTH_CHANGE_DELAY);
            }
            stop.store(true, Ordering::Relaxed);
        });
        fixture.backends.iter_mut().for_each(|backend| backend.close());
        for node in ["sin-1", "sin-2", "fra-1"] {
            wait_for_verdict(&server, node, "down");
        }
        assert_steered_names_validate(&validators, "all nodes down");
        fixture.write_file(
            "zones/live.example.com.zone",
            &ZONE_TEXT.replace(" 1 1h", " 2 1h").replace("192.0.2.25", "192.0.2.26"),
        );
        server.cli_stdout(&["reload"]);
        assert_all_names_validate(&validators, "after a reload");
    }
}

/// `delv` queries the server directly, as operators do.
#[test]
fn delv_validates_the_servers_answers() {
    for dnssec in ["sign = true", "sign = true\nkeys = \"two\"\nproof = \"nsec3\""] {
        let (mut fixture, server, anchor) = start_signed_server(dnssec);
        let (addr, file) = (server.addresses[0], fixture.path("anchors"));
        fs::write(&file, anchor.to_delv_config()).unwrap();
        let port = addr.port().to_string();
        let args = [
            &format!("@{}", addr.ip()),
            "-p",
            &port,
            "-a",
            file.to_str().unwrap(),
            &format!("+root={ORIGIN}"),
        ];
        let assert_validates = |name: &str, rtype: &str, context: &str| {
            let name = format!("{name}{ORIGIN}");
            let stdout = run_tool("delv", &[&args[..], &[&name, rtype]].concat());
            let is_valid = stdout.as_ref().is_none_or(|stdout| stdout.contains("fully validated"));
            assert!(is_valid, "{context}: {name} {rtype}: {stdout:?}");
            stdout.is_some()
        };
        for (name, rtype) in
            QUERY_NAMES.iter().flat_map(|name| ["A", "HTTPS", "TXT", "NSEC"].map(|rtype| (name, rtype)))
        {
            if is_authoritative_for(name, rtype) && !assert_validates(name, rtype, "all nodes up") {
                return;
            }
        }
        fixture.backends[0].close();
        wait_for_verdict(&server, "sin-1", "down");
        STEERED_NAMES.iter().for_each(|name| _ = assert_validates(name, "A", "a node is down"));
    }
}

#[test]
fn transferred_zone_passes_third_party_dnssec_verifiers() {
    for dnssec in ["sign = true", "sign = true\nkeys = \"two\"\nproof = \"nsec3\""] {
        let (fixture, server, _) = start_signed_server(dnssec);
        let Some(file) = transfer_zone_to_file(&fixture, &server) else { return };
        // `-z`: one key may sign everything.
        let tools: [(&str, &[&str]); 3] = [
            ("ldns-verify-zone", &[&file]),
            ("kzonecheck", &["-d", "on", "-o", ORIGIN, &file]),
            ("dnssec-verify", &["-z", "-o", ORIGIN, &file]),
        ];
        for (tool, args) in tools {
            run_tool(tool, args);
        }
    }
}

/// Transfers the zone by AXFR and returns the path of the resulting file, or `None` if `dig` is not
/// installed.
fn transfer_zone_to_file(fixture: &ServerFixture, server: &ServerProcess) -> Option<String> {
    let addr = server.addresses[0];
    let (ip, port) = (format!("@{}", addr.ip()), addr.port().to_string());
    let args = [&ip, "-p", &port, "AXFR", ORIGIN, "+onesoa", "+nocomments", "+nostats", "+nocmd"];
    let file = fixture.path("transferred");
    fs::write(&file, run_tool("dig", &args)?).unwrap();
    Some(file.display().to_string())
}

/// Node failures affect signed answers as quickly as unsigned ones, and queries from untrusted clients cannot
/// delay that.
#[test]
fn failed_node_is_removed_from_signed_answers_within_a_ttl_under_a_random_name_flood() {
    const TTL: Duration = Duration::from_secs(5);
    let (mut fixture, server, _) = start_signed_server("sign = true\nproof = \"nsec3\"");
    let (stall_detector, start, stop) = (StallDetector::start(), Instant::now(), AtomicBool::new(false));
    let question = TestQuery { dnssec_ok: true, edns: Some(4096), ..play_query(SINGAPORE) };
    let socket = connect_udp(server.addresses[0]);
    socket.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
    // Retry unanswered queries, as resolvers do.
    let answers = || {
        let mut tries = (0..100).filter_map(|_| udp_exchange(&socket, &question.to_bytes()).ok());
        TestResponse::parse(&tries.next().expect("the server responds"), None).answers()
    };
    let has = |address: &str| answers().iter().any(|record| record.ends_with(address));
    let flood = |first: u32| {
        let socket = connect_udp(server.addresses[0]);
        let is_running = || !stop.load(Ordering::Relaxed) && start.elapsed() < TEST_TIMEOUT;
        for number in (first..).step_by(2).take_while(|_| is_running()) {
            // Names that were never queried before, below a wildcard, a service and the apex.
            let below = ["docs.", "wild.", "play.", ""][number as usize / 2 % 4];
            let name = format!("r{number}.{below}{ORIGIN}");
            let query = TestQuery { dnssec_ok: true, edns: Some(4096), ..TestQuery::new(&name, "A") };
            let _ = socket.send(&query.to_bytes());
            if number % 8 < 2 {
                thread::sleep(Duration::from_millis(1));
            }
        }
    };
    thread::scope(|scope| {
        for first in [0, 1] {
            scope.spawn(move || flood(first));
        }
        let mut removal_times = Vec::new();
        for index in [0, 1, 0, 1] {
            let address = ["192.0.2.11", "192.0.2.12"][index];
            wait_until("the node is in rotation", || has(address));
            fixture.backends[index].close();
            let failed_at = Instant::now();
            wait_until("the node is removed from rotation", || !has(address));
            removal_times.push((failed_at.elapsed(), stall_detector.stall_time(failed_at, Instant::now())));
            let answers = answers();
            assert!(answers.iter().any(|record| record.contains(" RRSIG ")), "{answers:?}");
            fixture.backends[index].open();
        }
        stop.store(true, Ordering::Relaxed);
        println!("time to removal (and machine stall time): {removal_times:.2?}");
        assert!(removal_times.iter().all(|(took, stalled)| *took < TTL + *stalled), "{removal_times:?}");
    });
}

#[test]
fn validators_accept_signed_answers_from_secondaries() {
    for (index, program) in [PeerKind::Knot, PeerKind::Bind].into_iter().enumerate() {
        if !program.is_installed() {
            continue;
        }
        let services = format!("{SERVICES_TOML}[dnssec]\n{UNREACHABLE_PARENT}sign = true\n");
        let (fixture, server, peer, _) = start_with_secondary(program, index, &services, "");
        let anchor = TrustAnchor::from_server(&server, ORIGIN);
        let Some(validator) = start_unbound(peer.address, &anchor, &[]) else { return };
        let assert_validates = |names: &[&str], context: &str| {
            for (name, rtype) in names.iter().flat_map(|name| ["A", "TXT"].map(|rtype| (name, rtype))) {
                validator.assert_authenticated(
                    &format!("{name}{ORIGIN}"),
                    rtype,
                    &format!("{program:?}, {context}"),
                );
            }
        };
        assert_validates(&["", "ns1.", "play.", "n7.", "nix.", "x.docs.", "a.b.c."], "after a full transfer");
        fixture.write_file("zones/live.example.com.zone", &zone_file(2, "added TXT \"new\"\n"));
        server.cli_stdout(&["reload"]);
        let added = TestQuery::new("added.live.example.com.", "TXT").to_bytes();
        let has = || peer.query(&added, Transport::Udp)[7] == 1;
        wait_until("the secondary has the change", has);
        assert_validates(&["added.", "", "adder.", "n7."], "after an incremental transfer");
    }
}

#[test]
fn zone_is_signed_with_keys_imported_from_bind() {
    let (fixture, keys) = (ServerFixture::new(), tempfile::tempdir().unwrap());
    let directory = keys.path().display().to_string();
    let args = ["-q", "-K", &directory, "-a", "ECDSAP256SHA256", "-f", "KSK", ORIGIN];
    let Some(key_name) = run_tool("dnssec-keygen", &args) else { return };
    let file = format!("{directory}/{}", key_name.trim());
    fixture.write_file("zones/live.example.com.toml", &zone_toml("sign = true"));
    fixture.write_file("zones/live.example.com.zone", ZONE_TEXT);
    let output = run_steerdns(&["key", "import", &format!("{file}.private")], &fixture.config_path());
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let server = fixture.start_warm_server();
    // BIND writes `live.example.com. IN DS 12345 13 2 0123…`, as steerdns does.
    let ds = run_tool("dnssec-dsfromkey", &["-2", &format!("{file}.key")]).unwrap();
    assert_eq!(server.cli_stdout(&["key", "ds"]).lines().next(), Some(ds.trim()));
    let Some(validator) = start_unbound(server.addresses[0], &TrustAnchor::from_server(&server, ORIGIN), &[])
    else {
        return;
    };
    assert_steered_names_validate(&[validator], "with a key imported from BIND");
}

/// Runs a program, asserts that it succeeds, and returns its standard output. Returns `None` if it is not
/// installed.
fn run_tool(program: &str, args: &[&str]) -> Option<String> {
    let Ok(output) = Command::new(program).args(args).output() else {
        report_missing(program);
        return None;
    };
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{program}: {stdout}{}", String::from_utf8_lossy(&output.stderr));
    Some(stdout)
}
