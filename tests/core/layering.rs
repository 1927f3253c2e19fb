//! Tests which module may import which, by every `crate::` and `super::super` in src/.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// The rooms, bottom first, each with the floors of its modules. A module may import those of lower rooms,
/// and of lower floors of its own room. A room's own name stands for all else in its folder.
const ROOMS: &[(&str, &[&[&str]])] = &[
    (
        "base",
        &[&[
            "both",
            "expiry",
            "io_error",
            "lock",
            "markdown",
            "metrics",
            "private_dir",
            "processes",
            "tls_client",
            "uri",
            "x509",
        ]],
    ),
    ("dns", &[&["wire"], &["zone"], &["dns", "dnssec"]]),
    ("places", &[&["geo"], &["cluster"]]),
    ("health", &[&["health"]]),
    ("steering", &[&["steering"]]),
    (
        "serving",
        &[
            &["plan"],
            &["dynamic"],
            &["snapshot"],
            &["answer", "bending", "impact"],
            &["export", "pathways", "publisher"],
            &["update"],
        ],
    ),
    ("insight", &[&["alert", "explain"], &["expectation", "history", "status", "why"]]),
    ("files", &[&["files"], &["import"]]),
    (
        "io",
        &[
            &["clock"],
            &[
                "admin", "courier", "dnstap", "fleet", "git", "load", "logs", "net", "notify", "probe",
                "state",
            ],
        ],
    ),
    ("server", &[&["asked", "backup", "stats"], &["server"]]),
    ("cli", &[&["cli"]]),
];

/// Crates that only certain modules may use.
const DOORS: &[(&str, &[&str])] = &[
    ("toml::", &["files"]),
    ("saphyr_parser::", &["import"]),
    ("hickory_server::", &["net"]),
    ("hickory_proto::", &["net"]),
    ("hickory_resolver::", &["probe"]),
    ("maxminddb::", &["geo"]),
    ("domain::", &["files"]),
    ("axum::", &["admin"]),
    ("maud::", &["admin"]),
    ("hyper::", &["probe", "admin", "courier", "net"]),
    ("rustls::", &["probe", "courier", "fleet", "net", "tls_client"]),
    ("quinn::", &["net"]),
    ("chitchat::", &["fleet"]),
    ("rcgen::", &["fleet", "expiry", "net", "tls_client", "x509"]),
    ("webpki::", &["fleet", "tls_client"]),
    ("url::", &["probe", "import"]),
    ("percent_encoding::", &["uri"]),
    ("proxy_header::", &["probe"]),
    ("x509_parser::", &["probe"]),
    ("lettre::", &["courier"]),
    ("jiff::", &["alert", "dnssec", "files", "fleet", "server"]),
    ("ring::", &["courier", "dnssec", "fleet", "net", "probe", "tls_client"]),
    ("aes::", &["probe"]),
    ("aes_kw::", &["probe"]),
    ("prost::", &["dnstap"]),
    ("rtrb::", &["answer"]),
    ("rpds::", &["dynamic"]),
    ("dson::", &["dns"]),
    ("tracing_subscriber::", &["logs"]),
    ("hmac::", &["courier", "wire", "probe"]),
    ("sha1::", &["dnssec", "probe", "zone"]),
    ("crc32fast::", &["probe", "load"]),
    ("hashbrown::", &["dnssec", "geo", "steering", "zone", "files"]),
    ("sha2::", &["wire", "backup", "dnssec"]),
    ("tar::", &["backup", "load"]),
    ("sd_notify::", &["cli"]),
    ("siphasher::", &["dns", "wire", "steering", "load", "health", "fleet"]),
    ("base64::", &["courier", "files", "admin", "fleet", "dnssec", "net"]),
    ("form_urlencoded::", &["alert", "courier", "probe", "admin", "asked", "cli", "net", "server"]),
    ("nix::", &["server", "processes", "backup"]),
    ("rustix::", &["server", "cli", "admin"]),
    ("getrandom::", &["server", "state", "probe", "dnssec"]),
    ("libc::", &["net", "probe", "server"]),
    ("procfs::", &["server"]),
    ("tokio::", &["courier", "dnstap", "fleet", "net", "notify", "probe", "admin", "server", "cli", "state"]),
    ("tracing::", &["fleet", "server", "cli", "net", "probe", "courier", "dnstap", "logs"]),
];

/// Names that several public types have. New types get names of their own, and whoever renames one of these
/// removes it here.
const SHARED: &[&str] = &[
    "About",
    "Account",
    "Algorithm",
    "Asked",
    "Change",
    "Client",
    "Clocks",
    "Cluster",
    "Commit",
    "Counts",
    "Desk",
    "Entry",
    "Event",
    "Family",
    "FileFault",
    "Fleet",
    "Form",
    "Format",
    "Found",
    "Gets",
    "Git",
    "Group",
    "Heard",
    "Identity",
    "Kept",
    "Kind",
    "Lane",
    "Line",
    "List",
    "Listed",
    "Load",
    "Loss",
    "MapOf",
    "Mark",
    "Marks",
    "Member",
    "Memory",
    "Node",
    "Nodes",
    "Notice",
    "Octets",
    "Override",
    "Part",
    "Peer",
    "Place",
    "Places",
    "Plan",
    "Players",
    "Proof",
    "Proofs",
    "Queries",
    "Question",
    "Queue",
    "Reader",
    "Recent",
    "Record",
    "Refused",
    "RefusedCommit",
    "Report",
    "Role",
    "Row",
    "Scope",
    "Secondaries",
    "Secret",
    "Seen",
    "Sender",
    "Served",
    "Service",
    "Settings",
    "Severity",
    "Share",
    "Sight",
    "Spread",
    "Stage",
    "Steered",
    "Step",
    "Table",
    "Target",
    "Template",
    "Tls",
    "Tree",
    "Unreached",
    "User",
    "Value",
    "Verdict",
    "Wanted",
    "Way",
    "Ways",
    "Whose",
    "Why",
    "Word",
    "World",
    "Written",
    "Wrong",
];

/// How high a module stands: its room, then its floor there.
fn height(module: &str) -> Option<(usize, usize)> {
    ROOMS.iter().enumerate().find_map(|(room, (_, floors))| {
        floors.iter().position(|floor| floor.contains(&module)).map(|floor| (room, floor))
    })
}

#[test]
fn imports_only_point_down() {
    let mut wrong = Vec::new();
    for (module, path, text) in files() {
        assert!(height(&module).is_some(), "`{module}` ({}) stands in no room", path.display());
        for (number, line) in code(&text) {
            for target in mentioned(line) {
                if target != module && height(&target).is_none_or(|below| Some(below) >= height(&module)) {
                    wrong.push(format!("{}:{number}: {module} -> {target}", path.display()));
                }
            }
            if line.contains("super::super") {
                wrong.push(format!("{}:{number}: `super::super` hides where it points", path.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "imports that point up or sideways, or name no module:\n{}", wrong.join("\n"));
}

#[test]
fn each_crate_stays_behind_its_door() {
    let mut wrong = Vec::new();
    for (module, path, text) in files() {
        for (number, line) in code(&text) {
            for (name, doors) in DOORS {
                let named = line.match_indices(name).any(|(at, _)| {
                    let before = line[..at].chars().next_back();
                    !before.is_some_and(|before| before.is_alphanumeric() || before == '_' || before == ':')
                });
                if named && !doors.contains(&module.as_str()) {
                    wrong.push(format!("{}:{number}: {name} in {module}", path.display()));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "crates beyond their doors:\n{}", wrong.join("\n"));
}

/// The module of a path below src/, given as its first two parts.
fn module<'p>(room: &'p str, below: Option<&'p str>) -> &'p str {
    let floors = ROOMS.iter().find(|(name, _)| *name == room).map_or(&[][..], |(_, floors)| floors);
    below.filter(|below| floors.iter().any(|floor| floor.contains(below))).unwrap_or(room)
}

/// The modules that a line names by `crate::`.
fn mentioned(line: &str) -> Vec<String> {
    let targets = line.match_indices("crate::").filter_map(|(at, word)| {
        let before = line[..at].chars().next_back();
        if before.is_some_and(|before| before.is_alphanumeric() || before == '_') {
            return None; // another crate's `…_crate::`
        }
        let mut parts = line[at + word.len()..].split(|c: char| !c.is_alphanumeric() && c != '_' && c != ':');
        let mut names = parts.next().unwrap_or_default().split("::");
        Some(module(names.next().unwrap_or_default(), names.next()).to_owned())
    });
    targets.collect()
}

/// The lines of a file that are code, with their numbers.
fn code(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..).zip(text.lines()).filter(|(_, line)| !line.trim_start().starts_with("//"))
}

/// All Rust files of src/ with the module that each belongs to.
fn files() -> Vec<(String, PathBuf, String)> {
    fn visit(directory: &Path, found: &mut Vec<PathBuf>) {
        for entry in fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() { visit(&path, found) } else { found.push(path) }
        }
    }
    let mut paths = Vec::new();
    visit(Path::new("src"), &mut paths);
    // These declare modules, and a room's `mod.rs` does so alone where no floor has the room's name.
    let declares = |path: &PathBuf| {
        let room = path.iter().nth(1).and_then(|room| room.to_str()).unwrap();
        path.iter().count() == 2 || path.ends_with(format!("src/{room}/mod.rs")) && height(room).is_none()
    };
    let is_of_module = |path: &PathBuf| path.extension().is_some_and(|end| end == "rs") && !declares(path);
    let files = paths.into_iter().filter(is_of_module);
    let files = files.map(|path| {
        let below = path.strip_prefix("src").unwrap();
        let parts: Vec<&str> =
            below.iter().map(|part| part.to_str().unwrap().trim_end_matches(".rs")).collect();
        let text = fs::read_to_string(&path).unwrap();
        (module(parts[0], parts.get(1).copied()).to_owned(), path, text)
    });
    files.collect()
}

/// Of two locks in one statement, the first is held until the second is taken, and longer. Where others take
/// them in the other order, a server hangs one day.
#[test]
fn no_line_takes_two_locks() {
    let mut wrong = Vec::new();
    for (_, path, text) in files() {
        for (number, line) in code(&text) {
            if line.matches("locked(&").count() > 1 {
                wrong.push(format!("{}:{number}: {}", path.display(), line.trim()));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// A name that means two things costs each reader a search.
#[test]
fn a_public_type_has_a_name_of_its_own() {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for (_, _, text) in files() {
        for (_, line) in code(&text) {
            let kinds = ["pub struct ", "pub enum ", "pub trait ", "pub type "];
            let Some(rest) = kinds.iter().find_map(|kind| line.trim_start().strip_prefix(kind)) else {
                continue;
            };
            let name = rest.split(|c: char| !c.is_alphanumeric()).next().unwrap();
            *counts.entry(name.to_owned()).or_default() += 1;
        }
    }
    let shared: Vec<&str> = counts.iter().filter(|(_, count)| **count > 1).map(|(name, _)| &**name).collect();
    assert_eq!(
        shared, SHARED,
        "left: the names that several public types have; right: those that may be shared"
    );
}
