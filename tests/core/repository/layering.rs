//! Checks the architecture rules that the compiler cannot. Cargo enforces the order of the crates; these
//! tests enforce the order of the modules within a crate, and which modules may use which dependency.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// The modules of each crate in layers, lowest first. A module may import only from lower layers. A file
/// belongs to the longest entry that its path starts with, and `""` stands for the rest of the crate.
const LAYERS: &[(&str, &[&[&str]])] = &[
    (
        "core",
        &[
            &["base"],
            &["dns::wire"],
            &["dns::zone"],
            &["dns::dnssec", "dns::dynamic"],
            &["dns::delegation"],
            &["topology::geo"],
            &["topology::discovery", "topology::member_set"],
            &["topology::cluster"],
            &["topology::machines", "topology::node_list", "topology::succession", "topology::traffic"],
            &["topology::membership"],
            &["health"],
            &["steering"],
            &["authority::plan"],
            &["authority::dynamic"],
            &["authority::snapshot"],
            &["authority::capacity"],
            &["authority::answer", "authority::impact", "authority::rerank"],
            &["authority::content_steering", "authority::export", "authority::publisher"],
            &["authority::update"],
            &[
                "observability::full_nodes",
                "observability::path_text",
                "observability::shares",
                "observability::source_text",
            ],
            &["observability::alert", "observability::explain"],
            &["observability::event"],
            &["observability::legacy"],
            &[
                "observability::eviction",
                "observability::expectation",
                "observability::history",
                "observability::series",
                "observability::status",
                "observability::why_txt",
            ],
            &["fleet"],
        ],
    ),
    (
        "io",
        &[
            &["clock", "connect", "detached", "private_dir", "subprocess"],
            &["admin", "dns_notify", "dnstap", "fleet", "git", "load", "logs", "notifier", "probe", "state"],
            &["inventory"],
        ],
    ),
    (
        "server",
        &[
            &["error", "identity", "write_permit"],
            &["backup", "stats"],
            &["process"],
            &["disk_thread"],
            &["alert_inputs", "state_writer"],
            &["history", "overrides", "removal_guard"],
            &["requests"],
            &["audit_log"],
            &["handover_tracker", "journal"],
            &["context"],
            &["inventory", "overrides::market_compiler", "series", "transfers"],
            &["fleet"],
            &["alerts", "dnssec", "dynamic_update", "eviction", "traffic"],
            &["listeners"],
            &["config"],
            &["handle", "publishing"],
            &["admin", "lifecycle"],
            &["start"],
            &["handover"],
        ],
    ),
    (
        "cli",
        &[&[""], &["support"], &["analyze", "control", "monitor", "setup", "storage"], &["drill"], &["demo"]],
    ),
];

/// Dependencies that only some modules of a crate may use, by their path below `src`. The manifests decide
/// which crates may use a dependency at all.
const RESTRICTED_DEPENDENCIES: &[(&str, &[&str])] = &[
    ("axum", &["io/admin"]),
    // `io/logs` only names its log target.
    ("chitchat", &["io/fleet", "io/logs", "server/fleet"]),
    ("dson", &["core/dns/dynamic"]),
    ("getrandom", &["core/dns/dnssec", "io/probe", "io/state", "server"]),
    ("hickory_resolver", &["io/inventory", "io/probe"]),
    ("hyper", &["io/admin", "io/inventory", "io/notifier", "io/probe", "net"]),
    ("lettre", &["io/notifier"]),
    ("libc", &["io/probe", "net", "server"]),
    ("maud", &["io/admin"]),
    ("maxminddb", &["core/topology/geo"]),
    ("netlink_packet_core", &["net/xdp"]),
    ("nix", &["core/base/processes", "server"]),
    ("percent_encoding", &["core/base/uri"]),
    ("prost", &["io/dnstap", "io/probe/grpc"]),
    ("proxy_header", &["io/probe"]),
    ("rpds", &["core/authority/dynamic", "core/dns/dynamic"]),
    ("rtrb", &["core/authority/answer"]),
    ("rustls", &["core/base/tls_client", "io/admin", "io/fleet", "io/notifier", "io/probe", "net"]),
    ("saphyr_parser", &["config/foreign"]),
    ("tar", &["io/load", "server/backup"]),
    ("tracing_subscriber", &["io/logs"]),
    ("url", &["config/text/url", "import", "io/admin", "io/inventory", "io/probe"]),
    ("webpki", &["core/base/tls_client", "io/fleet"]),
];

#[test]
fn imports_only_point_down() {
    let mut violations = Vec::new();
    for file in source_files() {
        let (crate_name, module) = file.module.split_once('/').unwrap_or((&file.module, ""));
        let layers = LAYERS.iter().find(|(name, _)| *name == crate_name).map(|(_, layers)| *layers);
        let own = layers.and_then(|layers| find_layer(layers, &module.replace('/', "::")));
        for (number, line) in file.code_lines() {
            let location = format!("{}:{number}", file.path.display());
            if line.contains("super::super") {
                violations.push(format!("{location}: `super::super` hides what it refers to"));
            }
            let Some(layers) = layers else { continue };
            if line.split_once("crate::cli::{").is_some_and(|(_, items)| items.contains("::")) {
                violations.push(format!("{location}: a nested import hides its layer"));
            }
            // In the root file of a top-level module, `super` is the crate or `cli`.
            let is_top_level = !module.trim_end_matches("/mod").contains('/');
            let line = line
                .strip_prefix("use super::")
                .filter(|_| is_top_level)
                .map_or(line.into(), |path| format!("crate::{path}"));
            for path in crate_paths(&line).map(|path| path.trim_start_matches("cli::")) {
                match (own, find_layer(layers, path)) {
                    (Some(own), Some(target)) if target == own || target.0 < own.0 => {}
                    _ => violations.push(format!("{location}: {module} -> {path}")),
                }
            }
        }
    }
    assert!(violations.is_empty(), "imports that do not point to a lower layer:\n{}", violations.join("\n"));
}

#[test]
fn dependencies_stay_in_their_modules() {
    let mut violations = Vec::new();
    for file in source_files() {
        for (name, modules) in RESTRICTED_DEPENDENCIES {
            if modules.iter().any(|module| Path::new(&file.module).starts_with(module)) {
                continue;
            }
            let prefix = format!("{name}::");
            for (number, line) in file.code_lines() {
                if line.match_indices(&prefix).any(|(offset, _)| starts_path(line, offset)) {
                    violations.push(format!("{}:{number}: {name}", file.path.display()));
                }
            }
        }
    }
    assert!(violations.is_empty(), "dependencies outside their modules:\n{}", violations.join("\n"));
}

/// A statement with two locks holds the first while it takes the second. That deadlocks if other code takes
/// them in the opposite order.
#[test]
fn no_line_takes_two_locks() {
    const LOCK_CALL: &str = "lock_ignore_poison(&";
    let (mut lock_count, mut violations) = (0, Vec::new());
    for file in source_files() {
        for (number, line) in file.code_lines() {
            let count = line.matches(LOCK_CALL).count();
            lock_count += count;
            if count > 1 {
                violations.push(format!("{}:{number}: {}", file.path.display(), line.trim()));
            }
        }
    }
    assert!(lock_count > 0, "`{LOCK_CALL}` was renamed");
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

/// A name with two meanings costs every reader a search.
#[test]
fn type_names_are_unique() {
    let mut paths_by_name: BTreeMap<String, Vec<PathBuf>> = BTreeMap::new();
    for file in source_files() {
        for (_, line) in file.code_lines() {
            let mut words = line.split(' ');
            if let (Some(visibility), Some("struct" | "enum" | "trait" | "type"), Some(name)) =
                (words.next(), words.next(), words.next())
                && visibility.starts_with("pub")
            {
                let name = name.split(|c: char| !c.is_alphanumeric()).next().unwrap();
                paths_by_name.entry(name.to_owned()).or_default().push(file.path.clone());
            }
        }
    }
    assert!(paths_by_name.contains_key("Snapshot"));
    paths_by_name.retain(|_, paths| paths.len() > 1);
    assert!(paths_by_name.is_empty(), "{paths_by_name:#?}");
}

/// Returns the index of the layer that the module `path` is in, and its entry there.
fn find_layer(layers: &[&[&'static str]], path: &str) -> Option<(usize, &'static str)> {
    let entries =
        layers.iter().enumerate().flat_map(|(index, layer)| layer.iter().map(move |entry| (index, *entry)));
    let contains_path = |entry: &str| {
        entry.is_empty()
            || path.strip_prefix(entry).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
    };
    entries.filter(|(_, entry)| contains_path(entry)).max_by_key(|(_, entry)| entry.len())
}

/// Returns what follows each `crate::` in a line.
fn crate_paths(line: &str) -> impl Iterator<Item = &str> {
    let starts = line.match_indices("crate::").filter(|(offset, _)| starts_path(line, *offset));
    starts.filter_map(|(offset, prefix)| line[offset + prefix.len()..].split(|c| !is_path_char(c)).next())
}

/// Returns whether a path starts at `offset`, as opposed to continuing there.
fn starts_path(line: &str, offset: usize) -> bool {
    !line[..offset].ends_with(is_path_char)
}

fn is_path_char(c: char) -> bool {
    c.is_alphanumeric() || c == '_' || c == ':'
}

struct SourceFile {
    path: PathBuf,
    /// The path below `src`, without `.rs`.
    module: String,
    text: String,
}

impl SourceFile {
    /// Returns the lines that are not comments, with their numbers.
    fn code_lines(&self) -> impl Iterator<Item = (usize, &str)> {
        (1..).zip(self.text.lines()).filter(|(_, line)| !line.trim_start().starts_with("//"))
    }
}

/// Reads all Rust files below `src`.
fn source_files() -> Vec<SourceFile> {
    let (mut files, mut pending) = (Vec::new(), vec![PathBuf::from("src")]);
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let module = path.strip_prefix("src").unwrap().with_extension("").display().to_string();
            files.push(SourceFile { text: fs::read_to_string(&path).unwrap(), path, module });
        }
    }
    files
}
