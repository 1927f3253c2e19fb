//! Shared test helpers: in-memory and real servers, DNS clients, mocks and fixtures.
#![allow(dead_code, unreachable_pub, clippy::unwrap_used, reason = "each test binary uses a subset")]

pub mod checks;
pub mod child_output;
pub mod config_dir;
pub mod countries;
pub mod dns_client;
pub mod encrypted;
pub mod fixture;
pub mod fleet_setup;
pub mod frames;
pub mod full_stats;
pub mod generated_page;
pub mod geo_databases;
pub mod git;
pub mod inventory;
pub mod media;
pub mod message;
pub mod mock_smtp;
pub mod mock_webhook;
pub mod netns;
pub mod nginx;
pub mod packet_server;
pub mod peers;
pub mod ports;
pub mod probing;
pub mod programs;
pub mod proxy_protocol;
pub mod sample_queries;
pub mod scenario;
pub mod schema;
pub mod seeded_rng;
pub mod server_process;
pub mod signed_zone;
pub mod sim_fleet;
pub mod sim_server;
pub mod stall_detector;
pub mod updates;
pub mod web;

use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use proptest::prelude::ProptestConfig;
use steerdns_config::diagnostic::{Diagnostic, Severity, SourceFile};
use steerdns_config::zonefile;
use steerdns_core::authority::plan::input::ZoneInput;
use steerdns_core::authority::plan::zones::SecondariesConfig;
use steerdns_core::dns::wire::name::Name;

/// Parses the text of a zone file into a zone without services. Panics on errors.
pub fn parse_zone(origin: &str, text: &str) -> ZoneInput {
    let source = Arc::new(SourceFile { path: format!("{origin}zone").into(), text: text.into() });
    let origin = Name::parse(origin, None).unwrap();
    let mut diagnostics: Vec<Diagnostic> = Vec::new();
    let file = zonefile::parse_zone_file(
        &source,
        &origin,
        &mut |_, _| Err("no includes here".into()),
        &mut diagnostics,
    );
    let errors: Vec<_> =
        diagnostics.iter().filter(|diagnostic| diagnostic.severity == Severity::Error).collect();
    assert!(errors.is_empty(), "{errors:#?}");
    let (services, challenges) = (Vec::new(), Vec::new());
    ZoneInput {
        origin,
        records: file.records,
        services,
        challenges,
        secondaries: SecondariesConfig::default(),
        dnssec: None,
        exposed_role: None,
        dynamic: None,
    }
}

/// Resolves `path` against the root of the repository.
pub fn repo_path(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

pub fn read_repo_file(path: &str) -> String {
    std::fs::read_to_string(repo_path(path)).unwrap()
}

/// Returns whether `STEERDNS_FULL` is 1, as in CI. `STEERDNS_LONG` implies it.
pub fn is_full_run() -> bool {
    std::env::var("STEERDNS_FULL").as_deref() == Ok("1") || std::env::var_os("STEERDNS_LONG").is_some()
}

/// Returns whether limits on real time apply. `./check timed` sets `STEERDNS_TIMED`, and runs one test at a time.
pub fn is_timed_run() -> bool {
    std::env::var("STEERDNS_TIMED").as_deref() == Ok("1")
}

/// Selects the size of a test, such as its number of seeds, by [`is_full_run`].
pub fn quick_or_full<T>(quick: T, full: T) -> T {
    if is_full_run() { full } else { quick }
}

/// Returns a property test configuration with `full_cases` cases in a full run, a quarter of them otherwise,
/// and 20 times as many if `STEERDNS_LONG` is set.
pub fn proptest_config(full_cases: u32) -> ProptestConfig {
    let long = std::env::var_os("STEERDNS_LONG").is_some();
    let cases = quick_or_full(full_cases.div_ceil(4), full_cases);
    ProptestConfig::with_cases(if long { 20 * cases } else { cases })
}

/// Returns the full name of the running test, for rerunning it with `--exact`. The test harness names each
/// test's thread after the test. Panics on the main thread or an unnamed one, because a rerun that matches no
/// test would pass.
pub fn current_test_name() -> String {
    let thread = std::thread::current();
    let name = thread.name().filter(|name| *name != "main");
    name.expect("cannot determine the test name: call this on the test's own thread").to_owned()
}

/// Repeats `read` while it fails with `EINTR`. Linux never restarts a read from a socket that has a timeout
/// (signal(7)). `read_exact`, `read_to_end` and `read_line` already retry.
pub fn retry_interrupted<T>(mut read: impl FnMut() -> std::io::Result<T>) -> std::io::Result<T> {
    loop {
        match read() {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

/// If this environment variable is 1, a missing program fails the test instead of skipping it.
pub const REQUIRE_PEERS_VAR: &str = "STEERDNS_REQUIRE_PEERS";

/// Reports that a test, or part of one, is skipped. Avoids `eprintln!`, whose output the test runner hides
/// for passing tests.
pub fn report_skipped(reason: &str) {
    let _ = writeln!(std::io::stderr(), "SKIPPED: {reason}");
}

/// Returns `true` and reports a skip if this machine has no `::1`, as in some containers.
pub fn skip_without_ipv6() -> bool {
    let is_missing = std::net::UdpSocket::bind("[::1]:0").is_err();
    if is_missing {
        report_skipped("this machine has no IPv6 loopback");
    }
    is_missing
}

/// Reports that a test is skipped because a program is missing; panics if [`REQUIRE_PEERS_VAR`] is 1.
pub fn report_missing(program: &str) {
    assert_ne!(std::env::var(REQUIRE_PEERS_VAR).as_deref(), Ok("1"), "{program} is not installed");
    report_skipped(&format!("{program} is not installed"));
}
