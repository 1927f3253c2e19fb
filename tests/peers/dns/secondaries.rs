//! Tests NSD, Knot and BIND as secondaries: they transfer zones by AXFR with TSIG, follow NOTIFY and IXFR,
//! and give the same answers as steerdns.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use crate::support::dns_client::TestQuery;
use crate::support::encrypted::{EncryptedClient, HTTPS_TOML, write_certificate};
use crate::support::fixture::{SERVER_TOML, SERVICES_TOML, ServerFixture, wait_for_verdict};
use crate::support::message::ParsedMessage;
use crate::support::peers::{PeerKind, PeerServer, PrimaryConfig};
use crate::support::ports::free_port;
use crate::support::server_process::{
    ServerProcess, TEST_TIMEOUT, connect_udp, udp_exchange, wait_until, wait_until_with_details,
};
use steerdns_core::authority::answer::worker::Transport;

const SECRETS: [(&str, &str); 3] = [
    ("hmac-sha256", "MTIzNDU2Nzg5MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTI="),
    ("hmac-sha384", "MTIzNDU2Nzg5MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDEyMzQ1Njc4"),
    ("hmac-sha512", "MTIzNDU2Nzg5MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTI="),
];
const KEY: &str = "standby.example.com";
pub(crate) const ORIGIN: &str = "live.example.com.";

/// Returns a zone file with `serial` and the `extra` lines. The zone is large enough to need several transfer
/// messages.
pub(crate) fn zone_file(serial: u32, extra: &str) -> String {
    let many: String =
        (0..3000).map(|index| format!("n{index} TXT \"{index}\" \"{}\"\n", "x".repeat(index % 60))).collect();
    format!(
        "$TTL 1h\n@ SOA ns1 hostmaster.example.com. {serial} 1h 15m 2w 5m\n@ NS ns1\n@ NS ns2.example.net.\nns1 A 192.0.2.53\n\
         @ MX 10 mail\nmail AAAA 2001:db8::25\nwww CNAME play\nouter CNAME www.example.org.\n*.docs TXT \"any\"\n\
         *.of.docs CNAME www\nold DNAME new\nnew TXT \"moved\"\nx.new A 192.0.2.80\nsub NS ns.sub\nns.sub A 192.0.2.54\n\
         sub DS 60485 5 1 2BB183AF5F22588179A53B0A98631FAD1A292118\na.b.c TXT \"deep\"\n_sip._tcp SRV 0 5 5060 mail\n\
         odd\\.dot.ent TXT \"\\000\\255\"\ncaa CAA 0 issue \"ca.example\"\nloc LOC 42 21 54 N 71 06 18 W -24m 30m\n\
         unknown TYPE65280 \\# 4 01020304\n{extra}{many}"
    )
}

/// The names to query, including some that do not exist.
const NAMES: [&str; 35] = [
    "",
    "ns1.",
    "mail.",
    "www.",
    "outer.",
    "docs.",
    "a.docs.",
    "a.b.docs.",
    "*.docs.",
    "of.docs.",
    "q.of.docs.",
    "old.",
    "x.old.",
    "y.old.",
    "new.",
    "x.new.",
    "sub.",
    "ns.sub.",
    "deep.sub.",
    "c.",
    "b.c.",
    "a.b.c.",
    "z.a.b.c.",
    "_sip._tcp.",
    "_tcp.",
    "odd\\.dot.ent.",
    "ent.",
    "caa.",
    "loc.",
    "unknown.",
    "n0.",
    "n2999.",
    "play.",
    "added.",
    "sin-1.sin.",
];
const TYPES: [&str; 16] = [
    "A",
    "AAAA",
    "NS",
    "SOA",
    "MX",
    "TXT",
    "CNAME",
    "DNAME",
    "SRV",
    "DS",
    "CAA",
    "TYPE29",
    "TYPE65280",
    "HTTPS",
    "SVCB",
    "PTR",
];

/// Starts steerdns and a secondary of its zone that runs `program`. `key_index` selects the TSIG key;
/// `export` and `services` form the zone's TOML file.
pub(crate) fn start_with_secondary(
    program: PeerKind,
    key_index: usize,
    services: &str,
    export: &str,
) -> (ServerFixture, ServerProcess, PeerServer, PrimaryConfig) {
    let fixture = ServerFixture::new();
    let port = free_port().port();
    let (algorithm, secret) = SECRETS[key_index];
    let transfer_config = format!(
        "[key.\"{KEY}\"]\nalgorithm = \"{algorithm}\"\nsecret = \"{secret}\"\n[transfer]\n\
         allow = [{{ from = \"127.0.0.0/8\", key = \"{KEY}\" }}]\nnotify = [{{ address = \"127.0.0.1:{port}\", key = \"{KEY}\" }}]\n"
    );
    fixture.write_file("steerdns.toml", &(SERVER_TOML.to_owned() + &transfer_config));
    fixture.write_file("zones/live.example.com.zone", &zone_file(1, ""));
    fixture.write_file("zones/live.example.com.toml", &(export.to_owned() + services));
    let server = fixture.start_warm_server();
    let primary = PrimaryConfig {
        address: server.addresses[0],
        origins: vec![ORIGIN.into()],
        key: KEY,
        algorithm,
        secret,
        tls_certificate: None,
    };
    let peer = PeerServer::start_secondary(program, port, &primary);
    (fixture, server, peer, primary)
}

pub(crate) fn query_primary(server: &ServerProcess, question: &TestQuery) -> ParsedMessage {
    ParsedMessage::parse(&udp_exchange(&connect_udp(server.addresses[0]), &question.to_bytes()).unwrap())
        .unwrap()
}

/// Queries a secondary, retrying on SERVFAIL until it has the zone. NSD's old process keeps responding until
/// it exits, with SERVFAIL if it had no zone.
pub(crate) fn query_secondary(peer: &PeerServer, question: &TestQuery) -> ParsedMessage {
    let start = Instant::now();
    loop {
        let response = ParsedMessage::parse(&peer.query(&question.to_bytes(), Transport::Udp)).unwrap();
        if response.rcode != 2 {
            return response;
        }
        assert!(
            start.elapsed() < TEST_TIMEOUT,
            "{:?} has no zone: {response}\n{}",
            peer.kind,
            peer.read_log()
        );
    }
}

/// Returns the serial of the SOA record in the answer section, if there is one.
pub(crate) fn soa_serial(response: &ParsedMessage) -> Option<u32> {
    let soa = response.answer.iter().find(|rr| rr.rtype == 6)?;
    Some(u32::from_be_bytes(soa.rdata[soa.rdata.len() - 20..][..4].try_into().unwrap()))
}

pub(crate) fn soa_query() -> TestQuery {
    TestQuery::new(ORIGIN, "SOA")
}

/// Asserts that primary and secondary give the same positive and negative answers for all names and types.
pub(crate) fn assert_same_answers(server: &ServerProcess, peer: &PeerServer) {
    for name in NAMES {
        for qtype in TYPES {
            let question =
                TestQuery { edns: Some(1232), ..TestQuery::new(&format!("{name}{ORIGIN}"), qtype) };
            let summarize = |response: &ParsedMessage| {
                let soa =
                    response.authority.iter().filter(|rr| rr.rtype == 6).cloned().collect::<BTreeSet<_>>();
                // NSD and Knot add the zone's NS records to answers.
                let referral = (!response.has_flag("aa")).then(|| response.authority.clone());
                (
                    response.rcode,
                    response.has_flag("aa"),
                    response.has_flag("tc"),
                    response.answer.clone(),
                    soa,
                    referral,
                )
            };
            let start = Instant::now();
            // Query both again on a mismatch, since a health change may alter the zone between two queries.
            let (ours, theirs) = loop {
                let (ours, theirs) = (query_primary(server, &question), query_secondary(peer, &question));
                if summarize(&ours) == summarize(&theirs) || start.elapsed() > TEST_TIMEOUT {
                    break (ours, theirs);
                }
            };
            assert_eq!(
                summarize(&ours),
                summarize(&theirs),
                "{:?}: {name} {qtype}\nours {ours}\ntheirs {theirs}",
                peer.kind
            );
        }
    }
}

/// Returns the installed secondary servers, each with the index of its TSIG key.
pub(crate) fn installed_secondaries() -> Vec<(usize, PeerKind)> {
    let all = [PeerKind::Bind, PeerKind::Knot, PeerKind::Nsd].into_iter().enumerate();
    all.filter(|(_, program)| program.is_installed()).collect()
}

#[test]
fn secondaries_transfer_the_zone_follow_notify_by_ixfr_and_give_the_same_answers() {
    for (key_index, program) in installed_secondaries() {
        let services = format!(
            "{SERVICES_TOML}[service.edge]\npolicy = \"everywhere\"\ncheck = \"edge\"\nipv6 = \"off\"\nhttps = true\n"
        );
        let (fixture, server, peer, _) =
            start_with_secondary(program, key_index, &services, "expose = \"nodes\"\n");
        let response = query_secondary(&peer, &soa_query());
        assert_eq!(soa_serial(&response), Some(1), "{program:?}: {response}\n{}", peer.read_log());
        let count = |qtype: &str| {
            server
                .admin_get("/metrics")
                .lines()
                .filter(|line| line.contains(&format!("type=\"{qtype}\"")))
                .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
                .sum::<f64>()
        };
        let (axfr_count, ixfr_count) = (count("AXFR"), count("IXFR"));
        assert!(axfr_count + ixfr_count >= 1.0, "{program:?}");
        assert_same_answers(&server, &peer);

        let mut last = 1;
        for extra in ["added TXT \"here\"\n", "added TXT \"there\"\nmore A 192.0.2.99\n", ""] {
            last += 1;
            fixture.write_file("zones/live.example.com.zone", &zone_file(last, extra));
            assert!(server.run_cli(&["reload"]).status.success());
            wait_until(&format!("{program:?} has serial {last}"), || {
                soa_serial(&query_secondary(&peer, &soa_query())) == Some(last)
            });
            assert_same_answers(&server, &peer);
        }
        assert_eq!(count("AXFR"), axfr_count, "{program:?} uses only IXFR\n{}", peer.read_log());
        assert!(count("IXFR") >= ixfr_count + 3.0, "{program:?}");
        server.wait_for_log(0, &format!("{} acknowledged NOTIFY for {ORIGIN} serial {last}", peer.address));
        server.wait_for_log(0, &format!("transferred zone {ORIGIN} (serial {last}) to 127.0.0.1 via IXFR"));
        eprintln!(
            "{program:?} with {}: {} matching answers",
            SECRETS[key_index].0,
            4 * NAMES.len() * TYPES.len()
        );
    }
}

#[test]
fn health_export_removes_a_failed_node_from_secondaries() {
    for (key_index, program) in installed_secondaries() {
        let (mut fixture, server, peer, _) =
            start_with_secondary(program, key_index, SERVICES_TOML, "export = \"health\"\n");
        let addresses = || -> BTreeSet<Vec<u8>> {
            query_secondary(&peer, &TestQuery::new(&format!("play.{ORIGIN}"), "A"))
                .answer
                .into_iter()
                .map(|rr| rr.rdata)
                .collect()
        };
        let before = soa_serial(&query_secondary(&peer, &soa_query())).unwrap();
        let unix_time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() as u32;
        assert!(
            before.abs_diff(unix_time) < 60,
            "serial {before} is not close to the current time {unix_time}"
        );
        let all = addresses();
        assert!(all.contains(&[203, 0, 113, 11][..]) || all.contains(&[192, 0, 2, 11][..]), "{all:?}");
        // Fail a node of the cluster that serves unknown clients.
        let (node, backend) = if all.contains(&[203, 0, 113, 11][..]) { ("fra-1", 2) } else { ("sin-1", 0) };
        fixture.backends[backend].close();
        wait_for_verdict(&server, node, "down");
        let describe = || {
            let ours: String = server.log_entries().iter().map(|line| format!("{line}\n")).collect();
            format!("{program:?}: {all:?}, then {:?}\n{ours}{}", addresses(), peer.read_log())
        };
        let dropped = || addresses() != all && !addresses().is_empty();
        wait_until_with_details("the secondary drops the node", dropped, describe);
        // NSD's old and new processes both respond for a short time.
        let current_serial = || soa_serial(&query_secondary(&peer, &soa_query())).unwrap();
        wait_until_with_details("the secondary's serial increases", || current_serial() > before, describe);
        let after = current_serial().max(before + 1);
        fixture.backends[backend].open();
        wait_until_with_details(
            "the secondary serves the node again",
            || addresses() == all && current_serial() > after,
            describe,
        );
    }
}

#[test]
fn health_export_sends_acme_challenges_to_secondaries() {
    if !PeerKind::Bind.is_installed() {
        return;
    }
    let services = format!("{SERVICES_TOML}[challenge.play]\n");
    let (_fixture, server, peer, _) =
        start_with_secondary(PeerKind::Bind, 0, &services, "export = \"health\"\n");
    let texts = || -> Vec<Vec<u8>> {
        let response =
            query_secondary(&peer, &TestQuery::new(&format!("_acme-challenge.play.{ORIGIN}"), "TXT"));
        response.answer.into_iter().map(|rr| rr.rdata).collect()
    };
    assert_eq!(texts(), [b"\0"]);
    assert!(server.run_cli(&["challenge", "play.live.example.com", "proof"]).status.success());
    wait_until("the secondary serves the challenge", || texts() == [b"\x05proof"]);
    assert!(server.run_cli(&["challenge", "--remove", "play.live.example.com"]).status.success());
    wait_until("the secondary drops the challenge", || texts() == [b"\0"]);
}

/// Uses the configuration in docs/zones.md.
#[test]
fn bind_transfers_over_tls_as_rfc_9103_requires() {
    if !PeerKind::Bind.is_installed() {
        return;
    }
    let (algorithm, secret) = SECRETS[0];
    let fixture = ServerFixture::new();
    write_certificate(&fixture);
    let strict = format!(
        "{HTTPS_TOML}[key.\"{KEY}\"]\nsecret = \"{secret}\"\n\
         [transfer]\nallow = [{{ from = \"127.0.0.0/8\", key = \"{KEY}\" }}]\nstrict_tls = true\n"
    );
    fixture.write_file("steerdns.toml", &(SERVER_TOML.to_owned() + &strict));
    fixture.write_file("zones/live.example.com.zone", &zone_file(1, ""));
    let server = fixture.start_warm_server();
    let (addr, tls) = (EncryptedClient::new(&server).dot, Some(fixture.path("certificate.pem")));
    let primary = PrimaryConfig {
        address: addr,
        origins: vec![ORIGIN.into()],
        key: KEY,
        algorithm,
        secret,
        tls_certificate: tls,
    };
    let peer = PeerServer::start_secondary(PeerKind::Bind, free_port().port(), &primary);
    assert_same_answers(&server, &peer);
    server.wait_for_log(0, &format!("transferred zone {ORIGIN} (serial 1) to 127.0.0.1 via AXFR"));
    assert!(server.metric("steerdns_tls_accepted_total") >= 1.0);
}

/// Restarts the server on the same port with the current configuration.
fn restart_server(fixture: &ServerFixture, server: ServerProcess) -> ServerProcess {
    let addr = server.addresses[0];
    server.stop();
    let path = fixture.config_path();
    let text =
        std::fs::read_to_string(&path).unwrap().replace("127.0.0.1:0\"]\nnsid", &format!("{addr}\"]\nnsid"));
    fixture.write_file("steerdns.toml", &text);
    fixture.start_server()
}

/// Stored verdicts apply immediately. Regression test: secondaries used to get a zone with all nodes up, and
/// no later update.
#[test]
fn restart_does_not_restore_a_failed_node_on_secondaries() {
    if !PeerKind::Bind.is_installed() {
        return;
    }
    let (mut fixture, server, peer, _) =
        start_with_secondary(PeerKind::Bind, 0, SERVICES_TOML, "export = \"health\"\n");
    let query_play = || query_secondary(&peer, &TestQuery::new(&format!("play.{ORIGIN}"), "A"));
    let addresses = || query_play().answer.into_iter().map(|rr| rr.rdata).collect::<BTreeSet<_>>();
    let all = addresses();
    let (node, backend) = if all.contains(&[203, 0, 113, 11][..]) { ("fra-1", 2) } else { ("sin-1", 0) };
    fixture.backends[backend].close();
    wait_for_verdict(&server, node, "down");
    wait_until("the secondary drops the node", || addresses() != all && !addresses().is_empty());
    let remaining = addresses();
    let before = soa_serial(&query_secondary(&peer, &soa_query())).unwrap();
    let mut server = restart_server(&fixture, server);
    for _ in 0..2 {
        wait_until("the secondary has the zone from after the restart", || {
            soa_serial(&query_secondary(&peer, &soa_query())).unwrap() > before
        });
        assert_eq!(addresses(), remaining, "{node} is still down");
        server = restart_server(&fixture, server);
    }
    fixture.backends[backend].open();
    wait_until("the secondary serves the node again", || addresses() == all);
}

/// If a serial was used for two zone versions, the secondary gets a full transfer. Regression test: it used
/// to keep the wrong version.
#[test]
fn reused_serial_is_repaired_by_the_next_serial() {
    for (key_index, program) in installed_secondaries() {
        let (fixture, server, peer, _) = start_with_secondary(program, key_index, SERVICES_TOML, "");
        let write = |serial: u32, extra: &str| {
            fixture.write_file("zones/live.example.com.zone", &zone_file(serial, extra))
        };
        let wait_for_serial = |expected: u32| {
            wait_until(&format!("{program:?} has serial {expected}"), || {
                soa_serial(&query_secondary(&peer, &soa_query())) == Some(expected)
            })
        };
        write(2, "added TXT \"one\"\n");
        assert!(server.run_cli(&["reload"]).status.success());
        wait_for_serial(2);
        write(2, "added TXT \"two\"\n");
        let output = server.run_cli(&["reload"]);
        assert!(String::from_utf8_lossy(&output.stdout).contains("serial 2 is not higher"), "{output:?}");
        write(3, "added TXT \"two\"\n");
        assert!(server.run_cli(&["reload"]).status.success());
        wait_for_serial(3);
        assert_same_answers(&server, &peer);
        // Repeat across a restart, which also sends NOTIFY.
        write(3, "added TXT \"three\"\n");
        let server = restart_server(&fixture, server);
        server.wait_for_log(0, &format!("zone `{ORIGIN}` changed, but its serial 3 "));
        write(4, "added TXT \"three\"\n");
        assert!(server.run_cli(&["reload"]).status.success());
        wait_for_serial(4);
        assert_same_answers(&server, &peer);
    }
}

/// A reload that adds a secondary notifies it even if no zone changed. A reload that removes it sends
/// nothing.
#[test]
fn newly_added_secondary_is_notified_immediately() {
    if !PeerKind::Bind.is_installed() {
        return;
    }
    let (fixture, server, peer, _) = start_with_secondary(PeerKind::Bind, 0, SERVICES_TOML, "");
    let config = std::fs::read_to_string(fixture.config_path()).unwrap();
    let line = config.lines().find(|line| line.starts_with("notify")).unwrap();
    fixture.write_file("steerdns.toml", &config.replace(line, ""));
    assert!(server.run_cli(&["reload"]).status.success());
    let log_offset = server.log_line_count();
    fixture.write_file("steerdns.toml", &config);
    assert!(server.run_cli(&["reload"]).status.success());
    server.wait_for_log(log_offset, &format!("{} acknowledged NOTIFY for {ORIGIN} serial 1", peer.address));
}

#[test]
fn exported_zone_passes_all_zone_checkers() {
    if !PeerKind::Bind.is_installed() || !PeerKind::Knot.is_installed() {
        return;
    }
    let (fixture, server, _peer, primary) =
        start_with_secondary(PeerKind::Bind, 0, SERVICES_TOML, "expose = \"nodes\"\n");
    let port = server.addresses[0].port().to_string();
    let key = format!("{}:{KEY}:{}", primary.algorithm, primary.secret);
    let axfr = Command::new("dig")
        .args([
            "@127.0.0.1",
            "-p",
            &port,
            "-y",
            &key,
            "AXFR",
            ORIGIN,
            "+onesoa",
            "+nocomments",
            "+nocmd",
            "+nostats",
        ])
        .output()
        .unwrap();
    let text = String::from_utf8(axfr.stdout).unwrap();
    // dig's output includes the TSIG records.
    let zone: String =
        text.lines().filter(|line| !line.contains("\tTSIG\t")).map(|line| format!("{line}\n")).collect();
    assert!(zone.lines().count() > 3000, "{text}");
    fixture.write_file("exported.zone", &zone);
    let run = |args: &[&str]| {
        let output = Command::new(args[0])
            .args(&args[1..])
            .current_dir(fixture.path("exported.zone").parent().unwrap())
            .output()
            .unwrap();
        let out = String::from_utf8_lossy(&output.stdout[..output.stdout.len().min(2000)]).into_owned();
        let message = format!("{args:?}: {out}{}", String::from_utf8_lossy(&output.stderr));
        assert!(output.status.success(), "{message}");
        out
    };
    run(&["named-checkzone", "-i", "local", ORIGIN, "exported.zone"]);
    run(&["kzonecheck", "-o", ORIGIN, "exported.zone"]);
    // The validator only accepts signed zones, so the test signs this one.
    let key = run(&["ldns-keygen", "-a", "ED25519", ORIGIN]);
    run(&["ldns-signzone", "-f", "signed.zone", "exported.zone", key.trim()]);
    run(&["ldns-verify-zone", "-V", "1", "signed.zone"]);
}
