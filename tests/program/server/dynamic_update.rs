//! Tests a dynamic zone on a running server: real probes, persistence, and what operators see.

use std::fs;
use std::time::SystemTime;

use serde_json::Value;

use crate::support::dns_client::TestQuery;
use crate::support::fixture::{
    GERMANY, SERVER_TOML, SINGAPORE, ServerFixture, fetch_status, wait_for_verdict,
};
use crate::support::packet_server::RawResponse;
use crate::support::server_process::{ServerProcess, connect_udp, run_steerdns, udp_exchange, wait_until};
use crate::support::updates::{K8S_ZONE, encode_update, keys_toml, qualify_name, query_serial, sign_message};

const DYNAMIC: &str = "[dynamic]\nkeys = [\"ci\"]\nnetworks = [\"127.0.0.0/8\"]\n[dynamic.from]\nsin = \"sin\"\nams = \"ams\"\n\
    [dynamic.service]\ncheck = \"ingress\"\nttl = \"5s\"\n";

/// Returns a fixture whose `ingress` check succeeds only at the address of the first node's listener.
fn dynamic_zone_fixture() -> ServerFixture {
    let fixture = ServerFixture::new();
    let port = fixture.backends[0].address.port();
    let extra = format!(
        "[check.ingress]\nkind = \"tcp\"\nport = {port}\ninterval = \"100ms\"\ntimeout = \"1s\"\n[cluster.ams]\nplace = [52.37, 4.9]\n"
    );
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{}", keys_toml(&["ci", "sin", "ams"])));
    fixture.write_file("zones/clusters.toml", &fixture.clusters_toml(&["sin-1", "sin-2"], &extra));
    fixture.write_file("zones/k8s.example.com.zone", K8S_ZONE);
    fixture.write_file("zones/k8s.example.com.toml", DYNAMIC);
    fixture
}

/// Sends an UPDATE signed with `key` and returns the RCODE.
fn send_update(server: &ServerProcess, key: &str, lines: &[&str]) -> u16 {
    let now_secs = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    RawResponse::parse(
        &udp_exchange(&connect_udp(server.addresses[0]), &sign_message(key, &encode_update(lines), now_secs))
            .unwrap(),
    )
    .message
    .rcode
}

/// Returns the last RDATA field of each answer record, as seen by a client in `network`.
fn query_rdata(server: &ServerProcess, owner: &str, rtype: &str, network: &str) -> Vec<String> {
    let answers = server.query(&TestQuery::new(&qualify_name(owner), rtype).with_subnet(network)).answers();
    answers.iter().map(|line| line.rsplit(' ').next().unwrap().to_owned()).collect()
}

#[test]
fn a_failed_dynamic_address_is_removed_from_responses_and_shown_in_status() {
    let fixture = dynamic_zone_fixture();
    let (server, healthy_ip) = (fixture.start_warm_server(), fixture.backends[0].address.ip().to_string());
    wait_until("an empty zone raises no alert", || {
        fetch_status(&server)["wrong"].as_array().unwrap().is_empty()
    });
    assert_eq!(send_update(&server, "sin", &[&format!("add app 0 A {healthy_ip}")]), 0);
    assert_eq!(send_update(&server, "ams", &["add app 0 A 127.255.0.9"]), 0);
    wait_for_verdict(&server, "127-255-0-9", "down");
    wait_for_verdict(&server, &healthy_ip.replace('.', "-"), "up");
    assert_eq!(query_rdata(&server, "app", "A", GERMANY), [&*healthy_ip]);
    assert!(server.cli_stdout(&["status", "--format", "text"]).contains("cluster ams is down for IPv4"));
    let explanation = server.cli_stdout(&["explain", "app.k8s.example.com", "--client", GERMANY]);
    assert!(
        explanation.contains("127.255.0.9") && explanation.contains("answer   sin-k8s (next)"),
        "{explanation}"
    );
    let why_answer = server
        .query(&TestQuery::new(&qualify_name("_why.app"), "TXT").with_subnet(GERMANY))
        .answers()
        .join("\n");
    assert!(why_answer.contains("answer sin-k8s (next)"), "{why_answer}");
    assert!(server.admin_get("/").contains("sin-k8s"));
    server.cli_stdout(&[
        "records",
        "k8s.example.com",
        "--remove",
        "--below",
        "--by",
        "ams",
        "--why",
        "torn down",
    ]);
    wait_until("the failed address is no longer reported", || {
        fetch_status(&server)["wrong"].as_array().unwrap().is_empty()
    });
    assert_eq!(server.metric("steerdns_dynamic_records{zone=\"k8s.example.com.\",by=\"sin\"}"), 1.0);
}

#[test]
fn confirmed_records_survive_a_kill_and_a_restore_from_backup() {
    let fixture = dynamic_zone_fixture();
    let mut server = fixture.start_server();
    assert_eq!(send_update(&server, "ci", &["add one 60 TXT a", "add two 60 TXT b"]), 0);
    assert_eq!(send_update(&server, "ci", &["delete two"]), 0);
    let before = query_serial(&server);
    server.send_signal("KILL");
    server.wait_for_exit();
    let listing = run_steerdns(&["records", "--format", "json"], &fixture.config_path()).stdout;
    let record: Value = serde_json::from_slice(&listing).unwrap();
    assert_eq!(
        [&record["name"], &record["by"], &record["who"], &record["from"]],
        ["one.k8s.example.com.", "keys", "key ci.", "127.0.0.1"]
    );
    let backup = fixture.path("backup.tar").display().to_string();
    assert!(run_steerdns(&["backup", &backup], &fixture.config_path()).status.success());
    fs::remove_dir_all(fixture.path("state")).unwrap();
    let restored = run_steerdns(&["restore", "--replace", &backup], &fixture.config_path());
    assert!(restored.status.success(), "{}", String::from_utf8_lossy(&restored.stderr));
    let server = fixture.start_server();
    assert_eq!(query_rdata(&server, "one", "TXT", SINGAPORE), ["a"]);
    assert_eq!(server.query(&TestQuery::new(&qualify_name("two"), "TXT")).status(), "NXDOMAIN aa");
    assert_eq!(query_serial(&server), before);
}

#[test]
fn a_corrupt_journal_serves_its_valid_lines_and_reports_the_loss() {
    let fixture = dynamic_zone_fixture();
    let server = fixture.start_server();
    for name in ["one", "two"] {
        assert_eq!(send_update(&server, "ci", &[&format!("add {name} 60 TXT a")]), 0);
    }
    assert!(server.stop().success());
    let journal = fixture.path("state/records.jsonl");
    fs::write(&journal, fs::read_to_string(&journal).unwrap().replacen("\"sets\"", "\"s\0ts\"", 1)).unwrap();
    let server = fixture.start_server();
    assert_eq!(
        [
            query_rdata(&server, "one", "TXT", SINGAPORE).len(),
            query_rdata(&server, "two", "TXT", SINGAPORE).len()
        ],
        [0, 1]
    );
    wait_until("status reports the loss", || {
        server.admin_get("/status").contains("records.jsonl was corrupt")
    });
    assert!(fixture.path("state/records.jsonl.unusable").is_file());
}

#[test]
fn operators_can_see_who_changed_what_and_why_an_update_was_refused() {
    let fixture = dynamic_zone_fixture();
    let server = fixture.start_server();
    assert_eq!(send_update(&server, "sin", &["add app 60 A 127.255.0.1", "add app 60 A 127.255.0.2"]), 0);
    assert_eq!(send_update(&server, "ams", &["add app 60 A 127.255.0.3"]), 0);
    assert_eq!(send_update(&server, "ams", &["add db 60 A 10.0.0.1"]), 5);
    server
        .wait_for_log(0, "dynamic update rejected: db.k8s.example.com. A: address is outside the `networks`");
    let audit = server.cli_stdout(&["audit"]);
    assert!(
        audit.contains("key sin. from 127.0.0.1")
            && audit.contains("set app.k8s.example.com. A to 127.255.0.3"),
        "{audit}"
    );
    let ambiguous = server.run_cli(&["records", "app.k8s.example.com", "--remove"]);
    assert!(String::from_utf8_lossy(&ambiguous.stderr).contains("`ams` or `sin`"));
    assert!(
        server
            .cli_stdout(&["records", "app.k8s.example.com", "A", "127.255.0.2", "--remove"])
            .starts_with("deleted 1 record added by `sin`")
    );
    assert_eq!(server.cli_stdout(&["records", "--by", "sin"]).lines().count(), 1);

    let old_dir = tempfile::tempdir().unwrap();
    fs::create_dir(old_dir.path().join("zones")).unwrap();
    let zones = fs::read_dir(fixture.path("zones"))
        .unwrap()
        .map(|entry| format!("zones/{}", entry.unwrap().file_name().display()));
    for name in zones.chain(["steerdns.toml", "own.csv", "countries.mmdb"].map(String::from)) {
        fs::copy(fixture.path(&name), old_dir.path().join(name)).unwrap();
    }
    fixture.write_file("zones/k8s.example.com.toml", &DYNAMIC.replace("sin = \"sin\"\n", ""));
    let warning = "1 RRset written to k8s.example.com. by cluster `sin` is no longer served: \
                   the cluster is not listed in `[dynamic.from]`";
    let diff = server.cli_stdout(&["diff", &old_dir.path().display().to_string()]);
    assert!(diff.contains(warning) && diff.contains("removed from.sin sin"), "{diff}");
    server.cli_stdout(&["reload", "--accept-losses"]);
    wait_until("the warning is logged", || {
        server.log_messages().iter().any(|message| message.contains(warning))
    });
    assert!(server.cli_stdout(&["records", "--by", "sin"]).contains("NOT SERVED"));
}

#[test]
fn a_busy_key_does_not_push_the_operators_changes_out_of_the_audit_log() {
    let fixture = dynamic_zone_fixture();
    let server = fixture.start_server();
    for number in 0..120 {
        assert_eq!(send_update(&server, "ci", &[&format!("add n 60 TYPE1000 0x{number:02x}")]), 0);
    }
    assert_eq!(server.cli_stdout(&["audit", "--last", "1000"]).matches("key ci.").count(), 100);
}
