//! Tests `steerdns import`: the generated configuration must give the same answers as the source.

mod accounting;
mod bind;
mod cdn;
mod cnames;
mod dnscontrol;
mod gdnsd;
mod generated;
mod knot;
mod octodns;
mod octodns_records;
mod pdns;
mod relocated_paths;
mod roles;
mod route53;
mod route53_failover;
mod server_accounting;
mod server_misreads;
mod shared_clusters;
mod summary;
mod terraform;
mod unsupported;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::support::dns_client::TestQuery;
use crate::support::sim_server::{MemoryFiles, SimServer};
use proptest::prelude::*;
use steerdns_config::diagnostic::render::{DiagnosticFormat, render_diagnostics};
use steerdns_config::diagnostic::{Diagnostic, Severity};
use steerdns_config::read::FileSystem;
use steerdns_core::authority::answer::worker::Worker;
use steerdns_import::{ImportFormat, ImportOptions, ImportOutput, import_config};
use steerdns_io::load::disk::list_entries;

/// Directory of the source configurations.
const SOURCES_DIR: &str = "tests/data/import";

/// The format and input files of each source configuration.
const IMPORT_CASES: [(ImportFormat, &[&str]); 14] = [
    (ImportFormat::Gdnsd, &["gdnsd/config"]),
    (ImportFormat::Knot, &["knot/knot.conf"]),
    (ImportFormat::Pdns, &["pdns/pdns.conf"]),
    (ImportFormat::Pdns, &["pdns/example.com.zone"]),
    (ImportFormat::Route53, &["route53/records.json", "route53/checks.json", "route53/networks.json"]),
    (ImportFormat::Octodns, &["octodns/example.com.yaml"]),
    (ImportFormat::Gdnsd, &["gdnsd-cdn/config"]),
    (ImportFormat::Knot, &["knot-cdn/knot.conf"]),
    (ImportFormat::Pdns, &["pdns-cdn/pdns.conf"]),
    (ImportFormat::Route53, &["route53-cdn/records.json", "route53-cdn/checks.json"]),
    (ImportFormat::Octodns, &["octodns-cdn/example.com.yaml"]),
    (ImportFormat::Terraform, &["terraform/plan.json"]),
    (ImportFormat::Dnscontrol, &["dnscontrol/ir.json"]),
    (ImportFormat::Dnscontrol, &["dnscontrol/zones.txt"]),
];

fn default_options() -> ImportOptions {
    ImportOptions { current_dir: "/srv".into(), default_check_port: 443, ..ImportOptions::default() }
}

fn source_paths(files: &[&str]) -> Vec<PathBuf> {
    files.iter().map(|file| Path::new(SOURCES_DIR).join(file)).collect()
}

/// Imports `files` from the test data. If `truncation` is set, the file with that path is cut to that many
/// bytes.
fn import_test_data(
    source: ImportFormat,
    files: &[&str],
    truncation: Option<(&Path, usize)>,
) -> Result<ImportOutput, Vec<Diagnostic>> {
    let read_file = |path: &Path| {
        let mut bytes = fs::read(path)?;
        if let Some((_, len)) = truncation.filter(|(truncated_path, _)| *truncated_path == path) {
            bytes.truncate(len);
        }
        Ok(bytes)
    };
    import_config(
        source,
        &source_paths(files),
        FileSystem { read_file: &read_file, list_dir: &list_entries },
        &default_options(),
    )
}

/// Imports in-memory files, given as (name, content). The first file is the entry point; for Route 53 and
/// Terraform, all files are.
fn import_in_memory(source: ImportFormat, files: &[(&str, &str)]) -> Result<ImportOutput, Vec<Diagnostic>> {
    let read_file = |path: &Path| {
        let found = files.iter().find(|(name, _)| path.ends_with(name));
        found.map(|(_, text)| text.as_bytes().to_vec()).ok_or(std::io::ErrorKind::NotFound.into())
    };
    let inputs: Vec<PathBuf> = files.iter().map(|(name, _)| name.into()).collect();
    let inputs = if matches!(source, ImportFormat::Route53 | ImportFormat::Terraform) {
        &inputs[..]
    } else {
        &inputs[..1]
    };
    // gdnsd finds its zones and `admin_state` by listing directories.
    let list_dir = |directory: &Path| -> std::io::Result<Vec<String>> {
        let prefix = if directory.ends_with("zones") { "zones/" } else { "" };
        let names = files.iter().filter_map(|(name, _)| name.strip_prefix(prefix));
        let is_listed =
            |name: &&str| source == ImportFormat::Gdnsd && (!prefix.is_empty() || *name == "admin_state");
        Ok(names.filter(is_listed).map(String::from).collect())
    };
    import_config(
        source,
        inputs,
        FileSystem { read_file: &read_file, list_dir: &list_dir },
        &default_options(),
    )
}

/// Writes `files`, given as (path, content), to a new temporary directory.
fn write_temp_dir(files: &[(&str, &[u8])]) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    for (path, bytes) in files {
        let path = directory.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
    directory
}

/// Imports `file` from the local file system.
fn import_from_disk(
    source: ImportFormat,
    file: PathBuf,
    options: &ImportOptions,
) -> Result<ImportOutput, Vec<Diagnostic>> {
    import_config(
        source,
        &[file],
        FileSystem { read_file: &|path| fs::read(path), list_dir: &list_entries },
        options,
    )
}

/// Asserts that `output` contains each of `texts`.
#[track_caller]
fn assert_contains_all(output: &str, texts: &[&str]) {
    texts.iter().for_each(|text| assert!(output.contains(text), "no `{text}` in:\n{output}"));
}

/// Returns the lines of `diagnostics` that report something as omitted from the import.
fn find_omissions(diagnostics: &str) -> Vec<&str> {
    let is_omission = |line: &&str| line.contains("not imported") || line.contains("cannot import");
    diagnostics.lines().filter(is_omission).collect()
}

/// Imports `files` from the test data and starts a simulated server with all nodes up. Also returns the
/// import diagnostics, one per line.
fn import_and_serve(source: ImportFormat, files: &[&str]) -> (SimServer, String) {
    serve_imported(import_test_data(source, files, None))
}

/// Starts a simulated server on the imported configuration, with all nodes up. Also returns the import
/// diagnostics, one per line. Panics if the import or the load failed.
fn serve_imported(imported: Result<ImportOutput, Vec<Diagnostic>>) -> (SimServer, String) {
    let ImportOutput { files, diagnostics, .. } =
        imported.unwrap_or_else(|errors| panic!("{}", render_diagnostics(&errors, DiagnosticFormat::Short)));
    let mut texts = MemoryFiles::default();
    files.iter().for_each(|(path, text)| texts.insert(path.to_str().unwrap(), text));
    let server = files.iter().find(|(path, _)| path.ends_with("steerdns.toml")).unwrap().0.to_str().unwrap();
    texts.append(server, "\n[geoip]\nbuiltin = \"countries\"\ndatabases = [\"countries.mmdb\"]\n");
    let dump: String = files.iter().map(|(path, text)| format!("=== {}\n{text}", path.display())).collect();
    let mut sim = SimServer::start(&texts).unwrap_or_else(|errors| panic!("{errors}\n{dump}"));
    sim.bring_all_up();
    (sim, render_diagnostics(&diagnostics, DiagnosticFormat::Short))
}

/// Asserts that `steerdns check --strict` accepts the imported configuration.
#[track_caller]
fn assert_passes_strict_check(imported: &ImportOutput) {
    let mut texts = MemoryFiles::default();
    imported.files.iter().for_each(|(path, text)| texts.insert(path.to_str().unwrap(), text));
    // The test database lacks most countries, so rules for them would match no clients.
    texts.append("steerdns.toml", "\n[geoip]\nbuiltin = \"countries\"\n");
    let diagnostics = texts.load().unwrap().diagnostics;
    assert!(
        diagnostics.iter().all(|diagnostic| diagnostic.severity == Severity::Note),
        "{}",
        render_diagnostics(&diagnostics, DiagnosticFormat::Full)
    );
}

/// Resolves `name` for the subnet `client`, following CNAMEs. Returns the sorted addresses, a CNAME target
/// outside the served zones, or else the response status.
fn resolve_name(sim: &SimServer, name: &str, qtype: &str, client: &str) -> String {
    let question = TestQuery::new(&format!("{name}."), qtype).with_subnet(client);
    let answer = question.resolve(&sim.snapshot, &mut Worker::default(), sim.now);
    let mut addresses: Vec<String> = answer.addresses().iter().map(ToString::to_string).collect();
    addresses.sort();
    let alias =
        answer.answers().into_iter().find_map(|record| Some(record.split_once(" CNAME ")?.1.to_owned()));
    match alias.as_deref().map(|alias| alias.trim_end_matches('.')).filter(|_| addresses.is_empty()) {
        Some(alias) => {
            let resolved = resolve_name(sim, alias, qtype, client);
            if resolved.starts_with("REFUSED") { alias.into() } else { resolved }
        }
        None if addresses.is_empty() => answer.status(),
        None => addresses.join(" "),
    }
}

/// Fails the health checks of the addresses in 192.0.2.0/24 that end in one of `last_bytes`.
fn fail_addresses(sim: &mut SimServer, last_bytes: &[u8]) {
    for target in sim.select_targets("all", None) {
        if last_bytes.iter().any(|last| target.spec.key.address.to_string() == format!("192.0.2.{last}")) {
            sim.bring_down(&target);
        }
    }
}

/// Returns the records of the answer section as text.
fn query_records(sim: &SimServer, name: &str, qtype: &str) -> Vec<String> {
    TestQuery::new(&format!("{name}."), qtype)
        .resolve(&sim.snapshot, &mut Worker::default(), sim.now)
        .answers()
}

/// Returns the content of the generated file whose path ends with `name`.
fn generated_file(imported: &Result<ImportOutput, Vec<Diagnostic>>, name: &str) -> String {
    let files = &imported.as_ref().unwrap().files;
    files.iter().find(|(path, _)| path.ends_with(name)).unwrap().1.clone()
}

/// Queries from 100 client networks, and returns the percentage that gets each answer.
fn answer_shares(sim: &SimServer, name: &str, qtype: &str) -> BTreeMap<String, usize> {
    let mut shares = BTreeMap::new();
    for network in 0..100 {
        *shares.entry(resolve_name(sim, name, qtype, &format!("91.{network}.0.0/16"))).or_default() += 1;
    }
    shares
}

const CLIENT_DE: &str = "91.0.0.0/16";
const CLIENT_GB: &str = "81.2.69.0/24";
const CLIENT_US: &str = "8.8.8.0/24";
const CLIENT_BR: &str = "177.32.10.0/24";
const CLIENT_IN: &str = "49.32.0.0/16";
const CLIENT_MY: &str = "175.139.142.0/24";
const CLIENT_AU: &str = "1.128.0.0/16";
const CLIENT_JP: &str = "1.0.16.0/24";
const CLIENT_TR: &str = "78.160.0.0/16";
const CLIENT_IR: &str = "5.160.0.0/16";
const CLIENT_ZA: &str = "196.25.0.0/16";

/// Asserts the answer of each case, given as (name, query type, client subnet, expected answer).
fn assert_answers(sim: &SimServer, cases: &[(&str, &str, &str, &str)]) {
    for (name, qtype, client, addresses) in cases {
        assert_eq!(resolve_name(sim, name, qtype, client), *addresses, "{name} {qtype} for {client}");
    }
}

#[test]
fn gdnsd_maps_and_resources_become_clusters_rules_and_checks() {
    let (sim, diagnostics) = import_and_serve(ImportFormat::Gdnsd, &["gdnsd/config"]);
    assert_answers(
        &sim,
        &[
            ("www.example.com", "A", CLIENT_DE, "192.0.2.1"),
            ("www.example.com", "A", CLIENT_GB, "192.0.2.2"),
            ("www.example.com", "A", CLIENT_IN, "192.0.2.1"),
            ("www.example.com", "A", CLIENT_BR, "192.0.2.4"),
            ("www.example.com", "A", CLIENT_MY, "192.0.2.1"),
            ("www.example.com", "A", "175.139.1.0/24", "192.0.2.4"),
            ("www-fra.example.com", "A", CLIENT_BR, "192.0.2.1"),
            ("play.example.com", "A", CLIENT_DE, "198.51.100.1 198.51.100.2 198.51.100.3"),
            ("play.example.com", "A", CLIENT_MY, "198.51.100.21 198.51.100.22"),
            ("ingest.example.com", "A", CLIENT_BR, "203.0.113.1"),
            ("mail.example.com", "A", CLIENT_DE, "192.0.2.25"),
        ],
    );
    let check = &sim.select_targets("fra-play", None)[0].spec.check;
    assert_eq!((check.kind.as_str(), check.interval.as_secs(), check.fall), ("http", 5, 5));
    let cdn = answer_shares(&sim, "cdn.example.com", "A");
    assert!(cdn["cdn.example.net"] > 80 && cdn["cdn.example.org"] > 2, "{cdn:?}");
    assert!(
        diagnostics.contains(
            "gdnsd/config:7:11: warning: health check `rtmp` can take up to 1m45s to detect a failure"
        ),
        "{diagnostics}"
    );
}

#[test]
fn knot_geoip_module_becomes_rules_with_zone_addresses_as_fallback() {
    let (sim, diagnostics) = import_and_serve(ImportFormat::Knot, &["knot/knot.conf"]);
    assert_answers(
        &sim,
        &[
            ("www.example.com", "A", CLIENT_GB, "192.0.2.3"),
            ("www.example.com", "A", CLIENT_US, "192.0.2.5"),
            ("www.example.com", "A", CLIENT_BR, "192.0.2.1 192.0.2.2"),
            ("play.example.com", "A", CLIENT_DE, "198.51.100.1"),
            ("play.example.com", "A", CLIENT_GB, "198.51.100.9"),
            ("ingest.example.com", "A", CLIENT_MY, "203.0.113.3"),
            ("ingest.example.com", "A", "175.139.1.0/24", "203.0.113.2"),
            ("ingest.example.com", "A", CLIENT_DE, "203.0.113.1"),
        ],
    );
    assert!(
        diagnostics
            .contains("knot/places.conf:14:5: warning: cannot import the client-dependent TXT record for `play.example.com.`"),
        "{diagnostics}"
    );
}

#[test]
fn powerdns_lua_records_and_geoip_backend_become_services() {
    let (sim, diagnostics) = import_and_serve(ImportFormat::Pdns, &["pdns/pdns.conf"]);
    assert_answers(
        &sim,
        &[
            ("www.example.com", "A", CLIENT_DE, "81.2.69.142"),
            ("www.example.com", "A", CLIENT_US, "216.160.83.56"),
            ("play.example.com", "A", CLIENT_GB, "192.0.2.1"),
            ("play.example.com", "AAAA", CLIENT_US, "2001:db8::2"),
            ("play.example.com", "A", CLIENT_MY, "192.0.2.3"),
            ("ingest.example.com", "A", CLIENT_DE, "203.0.113.31 203.0.113.32"),
            ("mail.example.com", "A", CLIENT_DE, "192.0.2.25"),
            ("www.geo.example.org", "A", CLIENT_GB, "192.0.2.1"),
            ("www.geo.example.org", "A", CLIENT_US, "192.0.2.4"),
            ("www.geo.example.org", "A", CLIENT_MY, "192.0.2.4"),
            ("www.geo.example.org", "A", CLIENT_IN, "192.0.2.5"),
        ],
    );
    let unsupported = diagnostics.lines().find(|line| line.contains("pdns/example.com.zone:16:1: warning: "));
    assert_contains_all(
        unsupported.expect(&diagnostics),
        &["cannot import the LUA record for `odd.example.com.`", "closestMagic"],
    );
    assert!(
        diagnostics.contains("`example.com.` points to `cdn.example.net.`, but a CNAME is not allowed"),
        "{diagnostics}"
    );
}

#[test]
fn secondary_zone_with_an_include_is_imported() {
    let file = |path: &Path| {
        Ok(match path.file_name().unwrap().to_str().unwrap() {
            "named.conf" => {
                "zone \"example.com\" { type secondary; primaries { 192.0.2.9; }; file \"all\"; };\n"
            }
            // The leading comment is skipped, so cutting inside it changes nothing.
            "all" => {
                "; éééééééééééééé\n@ SOA ns1 h 1 1h 1h 1w 1h\n@ NS ns1\nns1 A 192.0.2.53\n$INCLUDE more\n\
                 www 5m LUA A \"pickrandom({'192.0.2.1', '192.0.2.2'})\"\n"
            }
            "more" => "\n\n\nwww A 192.0.2.7\n",
            _ => return Err(std::io::ErrorKind::NotFound.into()),
        }
        .into())
    };
    let disk = FileSystem { read_file: &file, list_dir: &|_| Ok(Vec::new()) };
    let imported = import_config(ImportFormat::Pdns, &["named.conf".into()], disk, &default_options());
    let ImportOutput { files, .. } =
        imported.unwrap_or_else(|errors| panic!("{}", render_diagnostics(&errors, DiagnosticFormat::Short)));
    let services = &files.iter().find(|(path, _)| path.ends_with("example.com.toml")).unwrap().1;
    assert!(services.contains("ttl = \"5m\""), "{services}");
}

const ZONE_HEADER: &str = "$TTL 60\n@ SOA ns1 h 1 1h 1h 1w 1h\n@ NS ns1\nns1 A 192.0.2.53\n";

#[test]
fn weight_0_gets_no_clients() {
    let zone = format!(
        "$ORIGIN example.com.\n{ZONE_HEADER}www LUA A \"pickwrandom({{{{0, '192.0.2.1'}}, {{7, '192.0.2.2'}}}})\"\n\
         all LUA A \"pickwrandom({{{{0, '192.0.2.1'}}, {{0, '192.0.2.2'}}}})\"\n"
    );
    let (sim, _) = serve_imported(import_in_memory(ImportFormat::Pdns, &[("example.com.zone", &zone)]));
    assert_eq!(answer_shares(&sim, "www.example.com", "A").into_keys().collect::<Vec<_>>(), ["192.0.2.2"]);
    assert_eq!(answer_shares(&sim, "all.example.com", "A").len(), 2, "all-zero weights count as equal");
}

#[test]
fn omitted_records_are_marked_in_the_zone_file() {
    let zone = format!(
        "$ORIGIN example.com.\n{ZONE_HEADER}www LUA A \"pickrandom({{'192.0.2.1'}})\"\nodd LUA A \"closestMagic()\"\n"
    );
    let ImportOutput { files, .. } =
        import_in_memory(ImportFormat::Pdns, &[("example.com.zone", &zone)]).unwrap();
    let zone = &files.iter().find(|(path, _)| path.ends_with("example.com.zone")).unwrap().1;
    assert!(zone.contains("\n; steered: www LUA") && zone.contains("\n; NOT IMPORTED: odd LUA"), "{zone}");
}

#[test]
fn country_without_a_record_falls_back_to_the_next_format() {
    let zone = "
domains:
- domain: geo.example.com
  ttl: 30
  records:
    geo.example.com:
      - soa: ns1.example.com hostmaster.example.com 1 7200 3600 1209600 3600
      - ns: ns1.example.com
    de.play.geo.example.com:
      - a: 192.0.2.1
    unknown.play.geo.example.com:
      - a: 192.0.2.4
    default.geo.example.com:
      - a: 192.0.2.9
    some.geo.example.com:
      - a: { content: 192.0.2.5, weight: 90 }
      - a: { content: 192.0.2.6, weight: 10 }
  services:
    play.geo.example.com: [ '%cc.play.geo.example.com', 'default.geo.example.com' ]
";
    let (sim, _) = serve_imported(import_in_memory(ImportFormat::Pdns, &[("geo.yaml", zone)]));
    let play = "play.geo.example.com";
    assert_answers(&sim, &[(play, "A", CLIENT_DE, "192.0.2.1"), (play, "A", CLIENT_US, "192.0.2.9")]);
    let shares = answer_shares(&sim, "some.geo.example.com", "A");
    assert!(shares["192.0.2.5"] > 80 && shares["192.0.2.6"] > 2, "{shares:?}");
}

#[test]
fn knot_answers_for_one_family_keep_zone_records_of_the_other() {
    let config = "
server:
    edns-client-subnet: on
mod-geoip:
  - id: shares
    config-file: shares.conf
    mode: weighted
  - id: places
    config-file: places.conf
    mode: geodb
zone:
  - domain: example.com
    storage: .
    module: [ mod-geoip/shares, mod-geoip/places ]
";
    let weighted_conf = "
some.example.com:
  - { weight: 50, A: [ 192.0.2.31, 192.0.2.32 ] }
  - { weight: 50, A: 192.0.2.33 }
  - { weight: 0, A: 192.0.2.34 }
";
    let geo_conf = "
www.example.com:
  - { geo: DE, A: 192.0.2.1, AAAA: \"2001:db8::1\" }
  - { geo: \"*\", A: 192.0.2.2 }
";
    let zone = format!(
        "{ZONE_HEADER}some A 192.0.2.96\nsome AAAA 2001:db8::96\nwww A 192.0.2.99\nwww AAAA 2001:db8::99\n"
    );
    let files = [
        ("knot.conf", config),
        ("shares.conf", weighted_conf),
        ("places.conf", geo_conf),
        ("example.com.zone", &zone),
    ];
    let (sim, diagnostics) = serve_imported(import_in_memory(ImportFormat::Knot, &files));
    assert!(!diagnostics.contains("IPv6"), "{diagnostics}");
    let shares = answer_shares(&sim, "some.example.com", "A");
    assert!((40..60).contains(&shares.get("192.0.2.33").copied().unwrap_or(0)), "{shares:?}");
    assert_eq!(shares.len(), 3, "{shares:?}");
    assert_answers(
        &sim,
        &[
            ("some.example.com", "AAAA", CLIENT_DE, "2001:db8::96"),
            ("www.example.com", "A", CLIENT_DE, "192.0.2.1"),
            ("www.example.com", "AAAA", CLIENT_DE, "2001:db8::1"),
            ("www.example.com", "A", CLIENT_US, "192.0.2.2"),
            ("www.example.com", "AAAA", CLIENT_US, "2001:db8::99"),
        ],
    );
}

#[test]
fn octodns_pools_become_clusters_with_the_same_fallback() {
    let (mut sim, _) = import_and_serve(ImportFormat::Octodns, &["octodns/example.com.yaml"]);
    let answer_prefix =
        |sim: &SimServer, client| resolve_name(sim, "www.example.com", "A", client)[..11].to_owned();
    assert_eq!(resolve_name(&sim, "www.example.com", "AAAA", CLIENT_DE), "2001:db8:2::1");
    assert_eq!(
        resolve_name(&sim, "www.example.com", "A", CLIENT_US),
        "198.51.100.21",
        "the pool's other address is down"
    );
    assert_eq!(answer_prefix(&sim, CLIENT_DE), "198.51.100.");
    assert!(resolve_name(&sim, "www.example.com", "A", CLIENT_AU).ends_with(['1', '2']));
    assert_answers(
        &sim,
        &[
            ("www.example.com", "AAAA", "5.149.176.0/24", "2001:db8:1::1"),
            ("old.example.com", "A", CLIENT_US, "192.0.2.71"),
            ("old.example.com", "A", CLIENT_DE, "192.0.2.72"),
            ("old.example.com", "A", CLIENT_MY, "192.0.2.73 192.0.2.74"),
            ("cdn.example.com", "A", CLIENT_DE, "a.example.net"),
        ],
    );
    for target in sim.select_targets("eu-www", None) {
        sim.bring_down(&target);
    }
    assert_eq!(resolve_name(&sim, "www.example.com", "A", CLIENT_DE), "198.51.100.21", "`fallback: na`");
}

fn run_steerdns(directory: &Path, args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_steerdns")).current_dir(directory).args(args).output().unwrap()
}

#[test]
fn import_output_passes_check_and_does_not_overwrite_files() {
    let directory = tempfile::tempdir().unwrap();
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(SOURCES_DIR).join("gdnsd/config");
    let args = ["import", "gdnsd", source.to_str().unwrap(), "--into", "new"];
    let run = run_steerdns(directory.path(), &args);
    let stdout = String::from_utf8(run.stdout).unwrap();
    assert!(
        run.status.success() && stdout.contains("passes `steerdns check --config new/steerdns.toml`"),
        "{stdout}"
    );
    assert!(run_steerdns(directory.path(), &["check", "--config", "new/steerdns.toml"]).status.success());
    let clusters = directory.path().join("new/zones/clusters.toml");
    fs::write(&clusters, "# corrected by hand\n").unwrap();
    let again = run_steerdns(directory.path(), &args);
    assert!(!again.status.success());
    assert!(String::from_utf8_lossy(&again.stderr).contains("would be overwritten"));
    assert_eq!(fs::read_to_string(&clusters).unwrap(), "# corrected by hand\n");
    assert!(run_steerdns(directory.path(), &[&args[..], &["--force"]].concat()).status.success());
}

#[test]
fn zone_comments_are_preserved_and_steered_records_are_commented_out() {
    let ImportOutput { files, .. } = import_test_data(ImportFormat::Gdnsd, &["gdnsd/config"], None).unwrap();
    let zone = &files.iter().find(|(path, _)| path.ends_with("example.com.zone")).unwrap().1;
    assert!(zone.contains("@\tMX\t10 mail    ; the old mail server\n"), "{zone}");
    assert!(zone.contains("; steered: www\t300\tDYNA\tgeoip!www\n"), "{zone}");
}

/// Lists every file of the source configurations as (index into [`IMPORT_CASES`], path, length in bytes).
fn list_source_files() -> Vec<(usize, PathBuf, usize)> {
    let mut found = Vec::new();
    for (index, (_, files)) in IMPORT_CASES.iter().enumerate() {
        let mut pending = vec![Path::new(SOURCES_DIR).join(files[0]).parent().unwrap().to_owned()];
        while let Some(directory) = pending.pop() {
            for entry in fs::read_dir(directory).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    pending.push(path);
                } else {
                    let len = fs::metadata(&path).unwrap().len() as usize;
                    found.push((index, path, len));
                }
            }
        }
    }
    found
}

proptest! {
    #![proptest_config(crate::support::proptest_config(16))]

    /// A truncated file is imported as far as possible, or rejected with an error message. Nothing panics.
    #[test]
    fn truncated_file_is_imported_or_rejected_without_a_panic(which in any::<prop::sample::Index>(), cut in 0.0..1.0_f64) {
        let all = list_source_files();
        let (index, path, len) = which.get(&all);
        let (source, files) = IMPORT_CASES[*index];
        if let Err(errors) = import_test_data(source, files, Some((path, (cut * *len as f64) as usize))) {
            prop_assert!(errors.iter().any(|diagnostic| diagnostic.severity == Severity::Error && !diagnostic.message.is_empty()));
        }
    }
}
