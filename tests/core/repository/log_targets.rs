//! Operators filter logs by target (`RUST_LOG=steerdns::net=debug`), so targets are a released interface. They
//! keep their names when modules move.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// All log targets. Each message names its own with `target: "…"`, because the default is the module path.
const TARGETS: &[&str] = &[
    "QUERY_LOG_TARGET", // the constant of that name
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
    "steerdns::server::eviction",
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
    "steerdns::server::handover",
    "steerdns::server::inventory",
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
    let mut targets = BTreeSet::new();
    collect_targets(Path::new("src"), &mut targets);
    let targets: Vec<&str> = targets.iter().map(String::as_str).collect();
    assert_eq!(targets, TARGETS, "left: the targets in the source; right: the released ones");
}

/// Adds the targets of all log messages below `directory`. Panics if a message has none.
fn collect_targets(directory: &Path, targets: &mut BTreeSet<String>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect_targets(&path, targets);
            continue;
        }
        if path.extension().is_none_or(|extension| extension != "rs") {
            continue;
        }
        let text = fs::read_to_string(&path).unwrap();
        let code = text.split("#[cfg(test)]").next().unwrap();
        for level in ["error", "warn", "info", "debug", "trace"] {
            for (offset, call) in code.match_indices(&format!("tracing::{level}!(")) {
                let arguments = code[offset + call.len()..].trim_start();
                let Some(rest) = arguments.strip_prefix("target: ") else {
                    panic!("{}: a log message has no `target:`", path.display());
                };
                targets.insert(rest.split(',').next().unwrap().trim_matches('"').to_owned());
            }
        }
    }
}
