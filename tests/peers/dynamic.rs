//! Dynamic zones with the real clients, beside BIND, behind secondaries and validators, and through a fleet's bad day.
//!
//! The scenarios are Python, in `dynamic/`, since dnspython is a client that shares no code with steerdns. Each runs by itself, too:
//! `STEERDNS=target/debug/steerdns /usr/bin/python3 tests/peers/dynamic/clients.py nsupdate`.

use std::path::Path;
use std::process::Command;
use std::thread;

use crate::support::home::{Home, Land, run, within_land};
use crate::support::peers::dnspython;
use crate::support::programs::{found, python_module};
use crate::support::skipped;

const SCENARIOS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/peers/dynamic");
/// Where `./check peers --install` puts octoDNS.
const OCTODNS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/target/peers/python/bin/octodns-sync");
/// Where `./check install` puts OpenTofu and Terraform's `dns` provider, if it has micromamba.
const CONDA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/target/peers/conda");
const NAMED: &str = "/usr/sbin/named";

/// Runs a scenario with these arguments, if the programs that it needs are installed.
fn play(scenario: &str, words: &[&str], needs: &[&str]) {
    let Some(python) = dnspython().filter(|_| found(needs)) else { return };
    let mut command = Command::new(python);
    command.arg("-B").arg(Path::new(SCENARIOS).join(scenario)).args(words);
    command.env("STEERDNS", env!("CARGO_BIN_EXE_steerdns")).env_remove("RUST_LOG");
    assert!(command.status().unwrap().success(), "see above");
}

#[test]
fn a_fleet_loses_no_confirmed_update_on_a_bad_day() {
    within_land("dynamic::a_fleet_loses_no_confirmed_update_on_a_bad_day", |land| {
        if land == Land::Loopback {
            return;
        }
        run(&["sysctl", "-qw", "net.ipv4.ip_forward=1"]);
        let homes = [0, 1, 2].map(Home::new);
        for (number, home) in homes.iter().enumerate() {
            home.within(&["ip", "route", "add", "default", "via", &format!("10.99.{number}.1")]);
        }
        let homes =
            homes.each_ref().map(|home| format!("{} {}", home.addresses()[0], home.enter().join(" ")));
        play("bad_day.py", &homes.each_ref().map(String::as_str), &[]);
    });
}

/// The clients run at once, since most of their time is waiting.
#[test]
fn nsupdate_knsupdate_octodns_certbot_lego_and_external_dns_leave_what_they_leave_in_bind() {
    let nsupdate = [NAMED, "/usr/bin/nsupdate", "/usr/bin/knsupdate"];
    let acme = [NAMED, "/usr/bin/certbot", "/usr/bin/lego", "/usr/bin/pebble"];
    thread::scope(|scope| {
        scope.spawn(|| play("clients.py", &["nsupdate"], &nsupdate));
        scope.spawn(|| play("clients.py", &["octodns", OCTODNS], &[NAMED, OCTODNS]));
        scope.spawn(|| play("external_dns.py", &[], &[NAMED]));
        if python_module("certbot_dns_rfc2136").is_some() {
            play("clients.py", &["acme"], &acme);
        }
    });
}

#[test]
fn the_terraform_example_of_the_manual_works_and_terraform_leaves_what_it_leaves_in_bind() {
    if !Path::new(CONDA).join("bin/tofu").exists() {
        return skipped("OpenTofu is not installed (conda-forge: opentofu, terraform-provider-dns)");
    }
    thread::scope(|scope| {
        scope.spawn(|| play("clients.py", &["terraform_example", CONDA], &[]));
        play("clients.py", &["terraform", CONDA], &[NAMED]);
    });
}

#[test]
fn records_that_bind_cannot_parse_are_rejected_and_valid_ones_reach_a_secondary() {
    let mutations = if std::env::var_os("STEERDNS_LONG").is_some() { "1000" } else { "20" };
    play("record_types.py", &[mutations], &[NAMED, "/usr/bin/dig"]);
}

#[test]
fn random_updates_of_one_key_get_the_rcodes_and_leave_the_zone_of_bind() {
    let count = if std::env::var_os("STEERDNS_LONG").is_some() { "8000" } else { "300" };
    play("random_updates.py", &[count], &[NAMED]);
}

#[test]
fn secondaries_follow_by_ixfr_and_each_step_of_a_signed_zone_is_valid() {
    let needs = [NAMED, "/usr/bin/ldns-verify-zone", "/usr/bin/dnssec-verify", "/usr/sbin/unbound"];
    play("secondaries.py", &[], &needs);
}
