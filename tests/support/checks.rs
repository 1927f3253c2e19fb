//! Runs many checks at once in one server, each against its own node.

use std::fmt::Write;
use std::net::SocketAddr;

use serde_json::Value;

use super::served::{Served, until_or};
use super::site::{World, status};

/// A check, the address that it probes, and the expected result.
pub(crate) struct CheckCase {
    /// The check's keys, one per line.
    pub(crate) keys: String,
    pub(crate) to: SocketAddr,
    /// `None`: the node is up. Otherwise it is down, and its status contains this text.
    pub(crate) failure: Option<&'static str>,
}

impl CheckCase {
    /// A check of this kind that passes. `keys` are separated by `; `.
    pub(crate) fn passes(kind: &str, keys: &str, to: SocketAddr) -> CheckCase {
        let keys = format!("kind = \"{kind}\"\nport = {}\n{}", to.port(), keys.replace("; ", "\n"));
        CheckCase { keys, to, failure: None }
    }

    /// A check that fails with this text in its cause.
    pub(crate) fn fails(kind: &str, keys: &str, to: SocketAddr, cause: &'static str) -> CheckCase {
        CheckCase { failure: Some(cause), ..CheckCase::passes(kind, keys, to) }
    }
}

/// Writes a cluster with one node for each case. Paths in the keys are relative to `zones`.
pub(crate) fn write_cases(world: &World, cases: &[CheckCase]) {
    let mut text = String::new();
    for (n, CheckCase { keys, to, .. }) in (1..).zip(cases) {
        let ip = to.ip();
        writeln!(
            text,
            "[check.c{n}]\n{keys}\ninterval = \"500ms\"\nfall = 1\nrise = 1\nhold_down = \"0s\"\n\
             [cluster.c{n}]\nplace = [1, {n}]\ncheck = \"c{n}\"\n\
             node = {{ n{n} = {{ addresses = [\"192.0.2.{n}\"], probe = [\"{ip}\"] }} }}"
        )
        .unwrap();
    }
    world.write("zones/clusters.toml", &text);
    world.write("zones/live.example.com.toml", "[service.play]\n");
}

/// Waits until every case has its expected result.
pub(crate) fn until_cases_hold(served: &Served, cases: &[CheckCase]) {
    let mismatches = || {
        let status = status(served);
        let clusters = status["clusters"].as_array().unwrap();
        let targets: Vec<&Value> = clusters.iter().map(|cluster| &cluster["targets"][0]).collect();
        let mismatch = |(n, case): (usize, &CheckCase)| {
            let target = targets.iter().find(|target| target["node"] == format!("n{n}")).unwrap();
            let holds = match case.failure {
                None => target["verdict"] == "up",
                Some(cause) => target["verdict"] == "down" && target.to_string().contains(cause),
            };
            (!holds).then(|| format!("{}\n{target}\n", case.keys))
        };
        (1..).zip(cases).filter_map(mismatch).collect::<String>()
    };
    until_or("each check has its expected result", || mismatches().is_empty(), mismatches);
}
