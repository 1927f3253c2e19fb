//! Runs many health checks at once in one server, each against its own node.

use std::fmt::Write;
use std::net::SocketAddr;

use serde_json::Value;

use super::fixture::{ServerFixture, fetch_status};
use super::server_process::{ServerProcess, wait_until_with_details};

/// A health check, the address that it probes, and the expected result.
pub(crate) struct CheckCase {
    /// The check's TOML settings, one per line.
    pub(crate) settings: String,
    pub(crate) address: SocketAddr,
    /// `None` if the node must be up. Otherwise it must be down, with this text in its status.
    pub(crate) failure: Option<&'static str>,
}

impl CheckCase {
    /// Creates a case for a check of `kind` that must pass. `settings` are TOML lines separated by `; `.
    pub(crate) fn expect_up(kind: &str, settings: &str, address: SocketAddr) -> CheckCase {
        let settings =
            format!("kind = \"{kind}\"\nport = {}\n{}", address.port(), settings.replace("; ", "\n"));
        CheckCase { settings, address, failure: None }
    }

    /// Creates a case for a check that must fail, with `cause` in its status.
    pub(crate) fn expect_down(
        kind: &str,
        settings: &str,
        address: SocketAddr,
        cause: &'static str,
    ) -> CheckCase {
        CheckCase { failure: Some(cause), ..CheckCase::expect_up(kind, settings, address) }
    }
}

/// Writes a configuration with one check and one single-node cluster per case. Paths in the settings are
/// relative to `zones`.
pub(crate) fn write_cases(fixture: &ServerFixture, cases: &[CheckCase]) {
    let mut text = String::new();
    for (n, CheckCase { settings, address, .. }) in (1..).zip(cases) {
        let ip = address.ip();
        writeln!(
            text,
            "[check.c{n}]\n{settings}\ninterval = \"500ms\"\nfall = 1\nrise = 1\nhold_down = \"0s\"\n\
             [cluster.c{n}]\nplace = [1, {n}]\ncheck = \"c{n}\"\n\
             node = {{ n{n} = {{ addresses = [\"192.0.2.{n}\"], probe = [\"{ip}\"] }} }}"
        )
        .unwrap();
    }
    fixture.write_file("zones/clusters.toml", &text);
    fixture.write_file("zones/live.example.com.toml", "[service.play]\n");
}

/// Waits until every case has its expected result.
pub(crate) fn wait_for_cases(server: &ServerProcess, cases: &[CheckCase]) {
    let mismatches = || {
        let status = fetch_status(server);
        let clusters = status["clusters"].as_array().unwrap();
        let targets: Vec<&Value> = clusters.iter().map(|cluster| &cluster["targets"][0]).collect();
        let mismatch = |(n, case): (usize, &CheckCase)| {
            let target = targets.iter().find(|target| target["node"] == format!("n{n}")).unwrap();
            let is_met = match case.failure {
                None => target["verdict"] == "up",
                Some(cause) => target["verdict"] == "down" && target.to_string().contains(cause),
            };
            (!is_met).then(|| format!("{}\n{target}\n", case.settings))
        };
        (1..).zip(cases).filter_map(mismatch).collect::<String>()
    };
    wait_until_with_details("each check has its expected result", || mismatches().is_empty(), mismatches);
}
