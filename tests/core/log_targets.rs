//! The targets of log messages, by which operators filter (`RUST_LOG=steerdns::net=debug`), are released:
//! they outlive the places of modules.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// All targets. A module that moves keeps its own by `target: "…"` in each message; new modules add theirs.
const TARGETS: &[&str] = &[
    "QUERIES", // the constant of that name
    "steerdns::cli::serve",
    "steerdns::cli::systemd",
    "steerdns::courier",
    "steerdns::dnstap::stream",
    "steerdns::fleet::gossip",
    "steerdns::fleet::mesh",
    "steerdns::net::http::client",
    "steerdns::net::panics",
    "steerdns::net::stream::connection",
    "steerdns::server::alerting",
    "steerdns::server::balancing",
    "steerdns::server::challenging",
    "steerdns::server::clerk",
    "steerdns::server::cookies",
    "steerdns::server::dating",
    "steerdns::server::desks",
    "steerdns::server::drilling",
    "steerdns::server::encrypted",
    "steerdns::server::exporting",
    "steerdns::server::failback",
    "steerdns::server::first",
    "steerdns::server::fleet",
    "steerdns::server::fleet::heard",
    "steerdns::server::fleet::keys",
    "steerdns::server::fleet::once",
    "steerdns::server::fleet::outside",
    "steerdns::server::following",
    "steerdns::server::front",
    "steerdns::server::keeping",
    "steerdns::server::listening",
    "steerdns::server::offering",
    "steerdns::server::overrides",
    "steerdns::server::parents",
    "steerdns::server::pinned",
    "steerdns::server::post",
    "steerdns::server::process",
    "steerdns::server::publishing",
    "steerdns::server::reloading",
    "steerdns::server::rollback",
    "steerdns::server::signing",
    "steerdns::server::start",
    "steerdns::server::telling",
    "steerdns::server::threads",
    "steerdns::server::upkeep",
    "steerdns::server::user",
    "steerdns::server::watching",
    "steerdns::server::writing",
    "steerdns::server::writing::catching_up",
    "steerdns::server::writing::store",
    "steerdns::server::xdp",
];

#[test]
fn log_targets_keep_their_names() {
    let mut found = BTreeSet::new();
    visit(Path::new("src"), &mut found);
    let found: Vec<&str> = found.iter().map(|target| &**target).collect();
    assert_eq!(found, TARGETS, "left: the targets of today's messages; right: the released ones");
}

/// Collects the targets of the messages in all files of a directory: those that are given, and else, as
/// `tracing` does, the module's path.
fn visit(directory: &Path, found: &mut BTreeSet<String>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            visit(&path, found);
            continue;
        }
        if path.extension().is_none_or(|end| end != "rs") {
            continue;
        }
        let text = fs::read_to_string(&path).unwrap();
        let code = text.split("#[cfg(test)]").next().unwrap();
        let below = path.strip_prefix("src").unwrap().with_extension("");
        let parts = below.iter().map(|part| part.to_str().unwrap()).filter(|part| *part != "mod");
        let module = ["steerdns"].into_iter().chain(parts).collect::<Vec<_>>().join("::");
        for message in ["error", "warn", "info", "debug", "trace"] {
            for (at, call) in code.match_indices(&format!("tracing::{message}!(")) {
                let arguments = code[at + call.len()..].trim_start();
                let given = arguments
                    .strip_prefix("target: ")
                    .map(|rest| rest.split(',').next().unwrap().trim_matches('"'));
                found.insert(given.unwrap_or(&module).to_owned());
            }
        }
    }
}
