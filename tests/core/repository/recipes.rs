//! Applies the manual's recipes to the files from `steerdns init`, as a reader would, and loads the result.

use super::documentation::{read_pages, split_code_blocks, split_tables, split_toml_files};
use crate::config::short_ttl::init_files;
use crate::support::sim_server::MemoryFiles;
use std::path::PathBuf;
use std::time::Duration;
use steerdns_config::diagnostic::render::{DiagnosticFormat, render_diagnostics};
use steerdns_core::health::check::{CheckKind, HealthCheck, PUBLISH_INTERVAL, PUBLISH_TIMEOUT};
use steerdns_core::health::detection_bound::{DetectionBound, SHORT_TTL};
use steerdns_core::health::quorum::MAX_VOTE_PROPAGATION;

/// These guides start from other files. `tests/program` follows the routing guide, and `documentation` applies the
/// checks for media servers.
const PAGES_WITH_OWN_SETUP: [&str; 2] = ["routing.md", "media-servers.md"];
const RTT_TABLE: &str = "from,cluster,ms\nSG,sin,10\n";

fn key_of(line: &str) -> Option<&str> {
    line.split_once('=').and_then(|(path, _)| path.split(['.', ' ']).next()).filter(|key| *key != "#")
}

/// Returns `table` with the keys in `lines` added or replaced.
fn set_keys(table: &str, lines: &str) -> String {
    let is_replaced = |line: &str| lines.lines().filter_map(key_of).any(|key| key_of(line) == Some(key));
    table
        .lines()
        .filter(|line| !is_replaced(line))
        .chain(lines.lines())
        .flat_map(|line| [line, "\n"])
        .collect()
}

fn top_level_keys(text: &str) -> &str {
    &text[..text.len() - split_tables(text).iter().map(|(_, table)| table.len()).sum::<usize>()]
}

/// Edits the tables that `file` already has, and appends the others. Deletes a table that a comment says is replaced.
fn apply(file: &str, recipe: &str) -> String {
    let mut added = split_tables(recipe);
    let mut result = set_keys(top_level_keys(file), top_level_keys(recipe));
    for (header, table) in split_tables(file) {
        if recipe.contains(&format!("# replaces [{header}]")) {
            continue;
        }
        let index = added.iter().position(|(other, _)| *other == header && !header.starts_with('['));
        result +=
            &set_keys(table, index.map_or("", |index| added.remove(index).1.split_once('\n').unwrap().1));
    }
    result.extend(added.iter().map(|(_, table)| *table));
    result
}

/// Creates the secrets and RTT tables that `recipe` names, and the zone file that belongs to `path`.
fn add_referenced_files(files: &mut MemoryFiles, path: &str, recipe: &str) {
    for name in recipe.split('"') {
        match name.rsplit_once('.') {
            Some((_, "token")) => {
                let unique = format!("{}{}", "0123456789abcdef".repeat(4), files.0.len());
                files.insert(name, &unique)
            }
            Some((_, "password" | "secret" | "key")) => files.insert(name, &"0123456789abcdef".repeat(4)),
            Some((_, "env")) => files.insert(name, "SECRET=0123456789abcdef"),
            Some((path, "csv")) if path.ends_with("/rtt") => files.insert(name, RTT_TABLE),
            _ => {}
        }
    }
    if let Some(zone) = path.strip_suffix(".com.toml") {
        let text = "$TTL 1h\n@ SOA ns1.example.com. hostmaster 1 1h 15m 2w 5m\n@ NS ns1.example.com.\n";
        files.0.entry(format!("{zone}.com.zone").into()).or_insert(text.into());
    }
}

/// Returns the errors and warnings about `files`, except those about the certificates and databases that the reader supplies.
fn find_problems(files: &MemoryFiles) -> Vec<String> {
    let report = match files.load() {
        Ok(loaded) => render_diagnostics(&loaded.diagnostics, DiagnosticFormat::Short),
        Err(report) => report,
    };
    let problems = report.lines().filter(|line| line.contains("error:") || line.contains("warning:"));
    problems
        .filter(|line| !line.contains("cannot read") && !line.contains("no GeoIP source has AS numbers"))
        .map(str::to_owned)
        .collect()
}

/// The recipes under one heading are applied together. A warning fails `check --strict`, and often means that a recipe has no effect.
#[test]
fn recipes_load_on_top_of_the_files_from_init() {
    let (mut section_count, mut failures) = (0, Vec::new());
    for (name, page) in read_pages().iter().filter(|(name, _)| !PAGES_WITH_OWN_SETUP.contains(&&**name)) {
        for section in page.split("\n##").filter(|section| section.contains("```toml")) {
            let location = format!("docs/{name}, {}", section.lines().next().unwrap());
            let mut files = init_files("http");
            for block in split_code_blocks(section).0.iter().filter(|block| block.language == "toml") {
                for (path, recipe) in split_toml_files(&block.text) {
                    let path = path.trim_start_matches("/etc/steerdns/");
                    // Appended to the file, such a key would become part of its last service.
                    if path.starts_with("zones/") && top_level_keys(&recipe).contains('=') {
                        failures.push(format!("{location}: a key is outside of a table"));
                    }
                    let file = files.0.entry(PathBuf::from(path)).or_default();
                    *file = apply(file, &recipe);
                    add_referenced_files(&mut files, path, &recipe);
                }
            }
            failures.extend(find_problems(&files).iter().map(|problem| format!("{location}: {problem}")));
            section_count += 1;
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(section_count > 40, "{section_count}");
}

#[test]
fn recipe_that_no_service_uses_is_a_problem() {
    let mut files = init_files("http");
    files.append("zones/clusters.toml", "[[policy.everywhere.rule]]\nprefer = [\"fra\"]\n");
    let problems = find_problems(&files);
    assert!(problems.iter().any(|problem| problem.contains("`everywhere`")), "{problems:?}");
}

/// Media servers' own counters omit HLS, advance in coarse steps or freeze.
#[test]
fn every_media_server_refers_to_the_one_recipe_for_traffic() {
    let page = include_str!("../../../docs/media-servers.md");
    for section in page.split("\n## ").filter(|section| section.contains("[check.push]")) {
        assert!(section.contains("(#any-linux-edge)"), "{section}");
    }

    let manual: String = read_pages().into_iter().map(|(_, page)| page).collect();
    assert_eq!(manual.matches("[check.traffic]").count(), 1);
}

#[test]
fn obs_retry_advice_outlasts_a_publish_check_and_the_ttl() {
    let mut paragraphs = include_str!("../../../docs/players.md").split("\n\n");
    let advice = paragraphs.find(|paragraph| paragraph.starts_with("In OBS")).unwrap();
    let seconds = advice.split_once("at least").unwrap().1.split_whitespace().next().unwrap();
    let check = HealthCheck {
        interval: PUBLISH_INTERVAL,
        timeout: PUBLISH_TIMEOUT,
        ..HealthCheck::new("push", CheckKind::Tcp, 1935)
    };
    let outage = DetectionBound::worst_case(&check).total() + MAX_VOTE_PROPAGATION + SHORT_TTL;
    assert!(Duration::from_secs(seconds.parse().unwrap()) >= outage, "{outage:?}: {advice}");
}
