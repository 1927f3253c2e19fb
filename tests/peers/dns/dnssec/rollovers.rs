//! Tests key rollovers in accelerated time, with a parent zone whose registry follows CDS records and a
//! validator that trusts only that parent.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use super::transfer_zone_to_file;
use super::validators::{TrustAnchor, start_unbound};
use crate::support::dns_client::TestQuery;
use crate::support::fixture::ServerFixture;
use crate::support::ports::free_port;
use crate::support::report_missing;
use crate::support::server_process::{
    ServerProcess, TEST_TIMEOUT, run_steerdns, run_steerdns_with_env, wait_until,
};
use crate::support::signed_zone::{ORIGIN, QUERY_NAMES, ZONE_TEXT, is_authoritative_for, zone_toml};

const PARENT: &str = "example.com.";
/// Debian's path of the thread-safe libfaketime. The other variant occasionally gives threaded programs the
/// real time.
const FAKETIME: &str = "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1";

/// A server with a signed zone and its parent zone, running on a clock that the test sets.
struct RolloverFixture {
    fixture: ServerFixture,
    server: ServerProcess,
    hours: u64,
    serial: u32,
    /// The DS records in the parent zone.
    ds: Vec<String>,
}

impl RolloverFixture {
    /// Returns the environment variables that make a program use the test's clock.
    fn faketime_env(fixture: &ServerFixture) -> Vec<(&'static str, String)> {
        vec![
            ("LD_PRELOAD", FAKETIME.into()),
            ("FAKETIME_TIMESTAMP_FILE", fixture.path("clock").display().to_string()),
            ("FAKETIME_NO_CACHE", "1".into()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
        ]
    }

    /// Starts the server. `keys` holds additional lines for the `[dnssec]` table of the child zone.
    fn start(keys: &str) -> RolloverFixture {
        let (fixture, addr) = (ServerFixture::new(), free_port());
        let server_config = format!(
            "listen = [\"{addr}\"]\n[geoip]\nbuiltin = 'countries'\ndatabases = [\"countries.mmdb\"]\n[admin]\nlisten = \"127.0.0.1:0\"\n\
             [transfer]\nallow = [\"127.0.0.0/8\"]\n"
        );
        fixture.write_file("steerdns.toml", &server_config);
        fixture.write_file("clock", "+0");
        fixture.write_file("zones/live.example.com.zone", ZONE_TEXT);
        fixture.write_file(
            "zones/live.example.com.toml",
            &zone_toml(&format!("sign = true\nparent = [\"{addr}\"]\n{keys}")),
        );
        // The real example.com has different keys.
        fixture.write_file("zones/example.com.toml", "[dnssec]\nsign = true\nparent = [\"127.0.0.1:9\"]\n");
        let mut env_vars = RolloverFixture::faketime_env(&fixture);
        let env_vars: Vec<(&str, &str)> =
            env_vars.iter_mut().map(|(name, value)| (*name, &**value)).collect();
        fixture.write_file("zones/example.com.zone", &parent_zone_file(1, &[]));
        let server = ServerProcess::start_with_env(&fixture.config_path(), &env_vars);
        RolloverFixture { fixture, server, hours: 0, serial: 1, ds: Vec::new() }
    }

    /// Runs `steerdns key` with `args` on the server's clock, and returns its output.
    fn run_key_command(&self, args: &[&str]) -> String {
        let env_vars = RolloverFixture::faketime_env(&self.fixture);
        let env_vars: Vec<(&str, &str)> = env_vars.iter().map(|(name, value)| (*name, &**value)).collect();
        let output = run_steerdns_with_env(&[&["key"], args].concat(), &self.server.config, &env_vars);
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Advances the clock by one hour, then updates the parent's DS records from the CDS records, as a
    /// registry does. The server checks its keys every second; a change that it makes too late is picked up
    /// in the next hour.
    fn advance_hour(&mut self) {
        self.hours += 1;
        self.fixture.write_file("clock", &format!("+{}h", self.hours));
        thread::sleep(Duration::from_millis(2300));
        let cds = TestQuery { dnssec_ok: false, edns: Some(4096), ..TestQuery::new(ORIGIN, "TYPE59") };
        let mut ds: Vec<String> = self
            .server
            .query(&cds)
            .message
            .answers
            .iter()
            .map(|record| {
                let hickory_proto::rr::RData::Unknown { rdata, .. } = &record.data else {
                    panic!("{record}")
                };
                let bytes = &rdata.anything;
                let hex: String = bytes[4..].iter().map(|byte| format!("{byte:02x}")).collect();
                format!("{} {} {} {hex}", u16::from_be_bytes([bytes[0], bytes[1]]), bytes[2], bytes[3])
            })
            .collect();
        ds.sort();
        // RFC 8078 §4.
        ds.retain(|ds| ds != "0 0 0 00");
        if ds != self.ds {
            self.serial += 1;
            self.fixture.write_file("zones/example.com.zone", &parent_zone_file(self.serial, &ds));
            self.server.cli_stdout(&["reload"]);
            self.ds = ds;
        }
    }

    /// Advances the clock hour by hour until `condition` is true.
    fn advance_until(&mut self, description: &str, mut condition: impl FnMut(&mut RolloverFixture) -> bool) {
        let start = Instant::now();
        while !condition(self) {
            assert!(
                start.elapsed() < TEST_TIMEOUT,
                "timed out after {} hours waiting until {description}",
                self.hours
            );
            self.advance_hour();
        }
    }
}

fn parent_zone_file(serial: u32, ds: &[String]) -> String {
    let ds: String = ds.iter().map(|ds| format!("live DS {ds}\n")).collect();
    format!(
        "$TTL 1h\n@ SOA ns1 hostmaster {serial} 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\nlive NS ns1.live\nns1.live A 192.0.2.53\n{ds}"
    )
}

/// One kind of key rollover.
#[derive(Debug)]
struct RolloverCase {
    /// The zone's initial key settings in `[dnssec]`.
    initial_settings: &'static str,
    /// The settings that are applied just before the rollover, if any.
    new_settings: &'static str,
    /// The options of `steerdns key roll`.
    roll_args: &'static [&'static str],
    /// The number of keys that the rollover removes.
    removed_keys: usize,
}

/// Runs a rollover, and asserts every hour that a validator finds a valid chain of trust from the parent's
/// key to the data.
fn run_rollover(case: &RolloverCase) {
    let RolloverCase { initial_settings, new_settings, roll_args, removed_keys } = *case;
    let mut setup = RolloverFixture::start(initial_settings);
    let anchor = TrustAnchor::from_server(&setup.server, PARENT);
    let Some(validator) =
        start_unbound(setup.server.addresses[0], &anchor, &RolloverFixture::faketime_env(&setup.fixture))
    else {
        return;
    };
    setup.advance_until("the parent has a DS record", |setup| setup.ds.len() == 1);
    let before = setup.run_key_command(&["list", ORIGIN]);
    let key_tags = |listing: &str| {
        listing
            .lines()
            .skip(1)
            .map(|line| line.split_whitespace().nth(1).unwrap().to_owned())
            .collect::<Vec<_>>()
    };
    let old_tags = key_tags(&before);
    if !new_settings.is_empty() {
        let parent = format!("parent = [\"{}\"]", setup.server.addresses[0]);
        setup.fixture.write_file(
            "zones/live.example.com.toml",
            &zone_toml(&format!("sign = true\n{parent}\n{new_settings}")),
        );
        setup.server.cli_stdout(&["reload"]);
    }
    setup.run_key_command(&[&["roll", ORIGIN], roll_args].concat());
    let (start, mut is_done) = (Instant::now(), false);
    while !is_done {
        setup.advance_hour();
        let context = format!("hour {} of {case:?}", setup.hours);
        validator.assert_authenticated(ORIGIN, "DNSKEY", &context);
        for name in QUERY_NAMES.into_iter().filter(|name| is_authoritative_for(name, "A")) {
            validator.assert_authenticated(&format!("{name}{ORIGIN}"), "A", &context);
        }
        let listing = setup.run_key_command(&["list", ORIGIN]);
        // The old key's DS record is removed last.
        let count_in_state = |state: &str| {
            // Compare the whole last column, since other states end with the same words.
            listing.lines().skip(1).filter(|line| line.rsplit("  ").next() == Some(state)).count()
        };
        is_done = count_in_state("removed") == removed_keys
            && count_in_state("active") + removed_keys == listing.lines().count() - 1
            && setup.ds.len() == 1;
        assert!(start.elapsed() < 4 * TEST_TIMEOUT, "{listing}");
        if is_done {
            assert_eq!(
                key_tags(&listing).iter().filter(|key| !old_tags.contains(key)).count(),
                1,
                "{listing}"
            );
        }
    }
}

#[test]
fn answers_stay_valid_throughout_key_rollovers() {
    if !Path::new(FAKETIME).exists() {
        return report_missing("faketime");
    }
    let two = "keys = \"two\"";
    let new_case = |initial_settings, new_settings, roll_args, removed_keys| RolloverCase {
        initial_settings,
        new_settings,
        roll_args,
        removed_keys,
    };
    let cases = [
        new_case("", "", &[], 1),
        new_case(two, "", &[], 1),
        new_case(two, "", &["--data"], 1),
        new_case("", "algorithm = \"ed25519\"", &[], 1),
        new_case("", two, &["--data"], 0),
    ];
    thread::scope(|scope| {
        cases.iter().for_each(|case| _ = scope.spawn(move || run_rollover(case)));
    });
}

#[test]
fn zone_becomes_unsigned_only_after_its_parent_removes_the_ds_record() {
    if !Path::new(FAKETIME).exists() {
        return report_missing("faketime");
    }
    let mut setup = RolloverFixture::start("");
    setup.advance_until("the parent has a DS record", |setup| setup.ds.len() == 1);
    setup.advance_hour();
    // Two months without a restart: signatures must be renewed before they expire.
    let anchor = TrustAnchor::from_server(&setup.server, PARENT);
    let Some(validator) =
        start_unbound(setup.server.addresses[0], &anchor, &RolloverFixture::faketime_env(&setup.fixture))
    else {
        return;
    };
    for _ in 0..20 {
        setup.hours += 72;
        setup.fixture.write_file("clock", &format!("+{}h", setup.hours));
        // The server reads the wall clock four times per second.
        thread::sleep(Duration::from_millis(300));
        for (name, rtype) in [("play.", "A"), ("mail.", "A"), ("nix.", "A"), ("", "DNSKEY"), ("www.", "AAAA")]
        {
            validator.assert_authenticated(
                &format!("{name}{ORIGIN}"),
                rtype,
                &format!("after {} days", setup.hours / 24),
            );
        }
        // Secondaries keep their copy for as long as the zone does not change.
        let is_valid = || {
            let file = transfer_zone_to_file(&setup.fixture, &setup.server).unwrap();
            let env_vars = RolloverFixture::faketime_env(&setup.fixture);
            Command::new("ldns-verify-zone")
                .envs(env_vars)
                .arg(file)
                .output()
                .is_ok_and(|output| output.status.success())
        };
        wait_until("secondaries get valid signatures", is_valid);
    }
    let path = "zones/live.example.com.toml";
    let signed = fs::read_to_string(setup.fixture.path(path)).unwrap();
    setup.fixture.write_file(path, &zone_toml(""));
    let output = run_steerdns(&["reload"], &setup.server.config);
    let message =
        String::from_utf8_lossy(&output.stderr).into_owned() + &String::from_utf8_lossy(&output.stdout);
    assert!(!output.status.success() && message.contains("still has a DS record"), "{message}");
    setup.fixture.write_file(path, &format!("{signed}withdraw = true\n"));
    setup.server.cli_stdout(&["reload"]);
    setup.advance_until("the registry has removed the DS records", |setup| setup.ds.is_empty());
    setup.fixture.write_file(path, &zone_toml(""));
    let output = run_steerdns(&["reload"], &setup.server.config);
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(message.contains("may have the DS record cached"), "{message}");
    // The DS records have a TTL of one hour, and the server detected their removal slightly later.
    setup.advance_until("the zone is unsigned", |setup| {
        run_steerdns(&["reload"], &setup.server.config).status.success()
    });
}
