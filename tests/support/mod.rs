//! Shared by the tests: worlds built from texts, and questions to them without sockets.
#![allow(dead_code, unreachable_pub, clippy::unwrap_used, reason = "each test program uses its own part")]
#![allow(clippy::disallowed_methods, reason = "tests have clocks, sockets, files and programs of their own")]

pub mod ask;
pub mod busy;
pub mod chance;
pub mod checks;
pub mod countries;
pub mod desk;
pub mod dice;
pub mod encrypted;
pub mod frames;
pub mod git;
pub mod home;
pub mod hook;
pub mod media;
pub mod message;
pub mod nginx;
pub mod peers;
pub mod ports;
pub mod post_office;
pub mod probing;
pub mod programs;
pub mod pulse;
pub mod questions;
pub mod saved;
pub mod scenario;
pub mod schema;
pub mod served;
pub mod signed;
pub mod site;
pub mod updates;
pub mod web;
pub mod world;

use std::io::Write;
use std::sync::Arc;

use proptest::prelude::ProptestConfig;
use steerdns::dns::wire::name::Name;
use steerdns::files::diagnostic::{Diagnostic, Severity, SourceFile};
use steerdns::files::zonefile;
use steerdns::serving::plan::input::ZoneInput;
use steerdns::serving::plan::zones::SecondariesConfig;

/// A zone without services, from the text of its zone file; panics on errors.
pub fn zone(origin: &str, text: &str) -> ZoneInput {
    let source = Arc::new(SourceFile { path: format!("{origin}zone").into(), text: text.into() });
    let origin = Name::parse(origin, None).unwrap();
    let mut issues: Vec<Diagnostic> = Vec::new();
    let file =
        zonefile::parse_zone_file(&source, &origin, &mut |_, _| Err("no includes here".into()), &mut issues);
    let errors: Vec<_> = issues.iter().filter(|issue| issue.severity == Severity::Error).collect();
    assert!(errors.is_empty(), "{errors:#?}");
    let (services, challenges) = (Vec::new(), Vec::new());
    ZoneInput {
        origin,
        records: file.records,
        services,
        challenges,
        secondaries: SecondariesConfig::default(),
        dnssec: None,
        dynamic: None,
    }
}

/// How many random cases a law is tried with: as many as are usual, and twenty times as many where `STEERDNS_LONG` is set.
pub fn cases(usual: u32) -> ProptestConfig {
    let long = std::env::var_os("STEERDNS_LONG").is_some();
    ProptestConfig::with_cases(if long { 20 * usual } else { usual })
}

/// If this variable is 1, a missing program is a failure instead of a skip.
pub const REQUIRE: &str = "STEERDNS_REQUIRE_PEERS";

/// Reports that a test or a part of it is skipped. Not with `eprintln!`, which the test runner hides if a test passes.
pub fn skipped(why: &str) {
    let _ = writeln!(std::io::stderr(), "SKIPPED: {why}");
}

/// Whether this machine has no `::1`, as some containers; reports that what needs it is skipped.
pub fn lacks_ipv6() -> bool {
    let lacks = std::net::UdpSocket::bind("[::1]:0").is_err();
    if lacks {
        skipped("this machine has no IPv6 loopback");
    }
    lacks
}

/// Reports that a test is skipped because a program is missing; panics if [`REQUIRE`] is 1.
pub fn missing(what: &str) {
    assert_ne!(std::env::var(REQUIRE).as_deref(), Ok("1"), "{what} is not installed");
    skipped(&format!("{what} is not installed"));
}
