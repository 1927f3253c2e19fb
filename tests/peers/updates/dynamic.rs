//! Tests dynamic zones with real clients, in comparison with BIND, behind secondaries and validators, and in
//! a fleet under faults.
//!
//! The scenarios are Python scripts in `dynamic/`, because dnspython shares no code with steerdns. Each can
//! also be run directly: `STEERDNS=target/debug/steerdns /usr/bin/python3 tests/peers/updates/dynamic/clients.py
//! nsupdate`.

use std::path::Path;
use std::process::Command;
use std::thread;

use crate::support::netns::{NetNamespace, NetworkMode, run_checked, run_in_namespaces};
use crate::support::peers::find_dnspython;
use crate::support::programs::{are_installed, find_python_with_module};
use crate::support::report_skipped;

const SCENARIOS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/peers/updates/dynamic");
/// Where `./check peers --install` puts octoDNS.
const OCTODNS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/target/peers/python/bin/octodns-sync");
/// Where `./check install` puts OpenTofu and Terraform's `dns` provider, if micromamba is available.
const CONDA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/target/peers/conda");
const NAMED: &str = "/usr/sbin/named";

/// Runs the script `scenario` with `args`, provided that all `required` programs are installed.
fn run_scenario(scenario: &str, args: &[&str], required: &[&str]) {
    let Some(python) = find_dnspython().filter(|_| are_installed(required)) else { return };
    let mut command = Command::new(python);
    command.arg("-B").arg(Path::new(SCENARIOS).join(scenario)).args(args);
    command.env("STEERDNS", env!("CARGO_BIN_EXE_steerdns")).env_remove("RUST_LOG");
    assert!(command.status().unwrap().success(), "see above");
}

#[test]
fn fleet_loses_no_acknowledged_update_under_faults() {
    run_in_namespaces(|mode| {
        if mode == NetworkMode::Loopback {
            return;
        }
        run_checked(&["sysctl", "-qw", "net.ipv4.ip_forward=1"]);
        let namespaces = [0, 1, 2].map(NetNamespace::new);
        for (number, netns) in namespaces.iter().enumerate() {
            netns.run_command(&["ip", "route", "add", "default", "via", &format!("10.99.{number}.1")]);
        }
        let namespaces = namespaces
            .each_ref()
            .map(|netns| format!("{} {}", netns.addresses()[0], netns.nsenter_prefix().join(" ")));
        run_scenario("chaos.py", &namespaces.each_ref().map(String::as_str), &[]);
    });
}

/// The clients run concurrently, since they spend most of their time waiting.
#[test]
fn nsupdate_knsupdate_octodns_certbot_lego_and_external_dns_produce_the_same_zone_as_in_bind() {
    let nsupdate = [NAMED, "/usr/bin/nsupdate", "/usr/bin/knsupdate"];
    let acme = [NAMED, "/usr/bin/certbot", "/usr/bin/lego", "/usr/bin/pebble"];
    thread::scope(|scope| {
        scope.spawn(|| run_scenario("clients.py", &["nsupdate"], &nsupdate));
        scope.spawn(|| run_scenario("clients.py", &["octodns", OCTODNS], &[NAMED, OCTODNS]));
        scope.spawn(|| run_scenario("external_dns.py", &[], &[NAMED]));
        if find_python_with_module("certbot_dns_rfc2136").is_some() {
            run_scenario("clients.py", &["acme"], &acme);
        }
    });
}

#[test]
fn documented_terraform_example_works_and_terraform_produces_the_same_zone_as_in_bind() {
    if !Path::new(CONDA).join("bin/tofu").exists() {
        return report_skipped("OpenTofu is not installed (conda-forge: opentofu, terraform-provider-dns)");
    }
    thread::scope(|scope| {
        scope.spawn(|| run_scenario("clients.py", &["terraform_example", CONDA], &[]));
        run_scenario("clients.py", &["terraform", CONDA], &[NAMED]);
    });
}

#[test]
fn records_that_bind_cannot_parse_are_rejected_and_valid_ones_reach_a_secondary() {
    let mutations = if std::env::var_os("STEERDNS_LONG").is_some() { "1000" } else { "20" };
    run_scenario("record_types.py", &[mutations], &[NAMED, "/usr/bin/dig"]);
}

#[test]
fn random_updates_with_one_key_produce_the_same_rcodes_and_zone_as_in_bind() {
    let count = if std::env::var_os("STEERDNS_LONG").is_some() { "8000" } else { "300" };
    run_scenario("random_updates.py", &[count], &[NAMED]);
}

#[test]
fn secondaries_follow_by_ixfr_and_each_step_of_a_signed_zone_is_valid() {
    let required = [NAMED, "/usr/bin/ldns-verify-zone", "/usr/bin/dnssec-verify", "/usr/sbin/unbound"];
    run_scenario("secondaries.py", &[], &required);
}
