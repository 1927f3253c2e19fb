//! `steerdns import`: the written files give the same answers as the source would.

mod bind;
mod cdn;
mod copied;
mod dnscontrol;
mod gdnsd;
mod knot;
mod octodns;
mod pdns;
mod route53;
mod terraform;
mod unread;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::support::ask::Question;
use crate::support::world::{Files, World};
use proptest::prelude::*;
use steerdns::files::diagnostic::render::{DiagnosticFormat, render_diagnostics as shown};
use steerdns::files::diagnostic::{Diagnostic, Severity};
use steerdns::files::import::{ImportFormat, ImportOptions, ImportOutput, import_config};
use steerdns::files::read::FileSystem;
use steerdns::io::load::disk::list_entries;
use steerdns::serving::answer::worker::Worker;

/// The directory of the sources.
const SOURCES: &str = "tests/data/import";

/// The files with which each source is imported.
const PEERS: [(ImportFormat, &[&str]); 14] = [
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

fn options() -> ImportOptions {
    ImportOptions { current_dir: "/srv".into(), default_check_port: 443, ..ImportOptions::default() }
}

fn paths(files: &[&str]) -> Vec<PathBuf> {
    files.iter().map(|file| Path::new(SOURCES).join(file)).collect()
}

/// Imports files; `cut` truncates one of them.
fn imported(
    peer: ImportFormat,
    files: &[&str],
    cut: Option<(&Path, usize)>,
) -> Result<ImportOutput, Vec<Diagnostic>> {
    let file = |path: &Path| {
        let mut octets = fs::read(path)?;
        if let Some((_, len)) = cut.filter(|(cut, _)| *cut == path) {
            octets.truncate(len);
        }
        Ok(octets)
    };
    import_config(peer, &paths(files), FileSystem { read_file: &file, list_dir: &list_entries }, &options())
}

/// Imports the first of these files, or all if the format has several, given as names and texts.
fn written(peer: ImportFormat, files: &[(&str, &str)]) -> Result<ImportOutput, Vec<Diagnostic>> {
    let file = |path: &Path| {
        let found = files.iter().find(|(name, _)| path.ends_with(name));
        found.map(|(_, text)| text.as_bytes().to_vec()).ok_or(std::io::ErrorKind::NotFound.into())
    };
    let named: Vec<PathBuf> = files.iter().map(|(name, _)| name.into()).collect();
    let named = if matches!(peer, ImportFormat::Route53 | ImportFormat::Terraform) {
        &named[..]
    } else {
        &named[..1]
    };
    import_config(peer, named, FileSystem { read_file: &file, list_dir: &|_| Ok(Vec::new()) }, &options())
}

/// A directory with these files, given as paths and contents.
fn laid(files: &[(&str, &[u8])]) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    for (path, octets) in files {
        let path = directory.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, octets).unwrap();
    }
    directory
}

/// Imports a file of this machine.
fn from_disk(
    peer: ImportFormat,
    file: PathBuf,
    options: &ImportOptions,
) -> Result<ImportOutput, Vec<Diagnostic>> {
    import_config(
        peer,
        &[file],
        FileSystem { read_file: &|path| fs::read(path), list_dir: &list_entries },
        options,
    )
}

/// Asserts that remarks have each of these texts.
#[track_caller]
fn tells(remarks: &str, texts: &[&str]) {
    texts.iter().for_each(|text| assert!(remarks.contains(text), "no `{text}` in:\n{remarks}"));
}

/// The world of an imported source with all nodes up, and the remarks, one a line.
fn world(peer: ImportFormat, files: &[&str]) -> (World, String) {
    started(imported(peer, files, None))
}

fn started(imported: Result<ImportOutput, Vec<Diagnostic>>) -> (World, String) {
    let ImportOutput { files, diagnostics: remarks } =
        imported.unwrap_or_else(|issues| panic!("{}", shown(&issues, DiagnosticFormat::Short)));
    let mut texts = Files::default();
    files.iter().for_each(|(path, text)| texts.put(path.to_str().unwrap(), text));
    let server = files.iter().find(|(path, _)| path.ends_with("steerdns.toml")).unwrap().0.to_str().unwrap();
    texts.append(server, "\n[geoip]\ndatabases = [\"countries.mmdb\"]\n");
    let all: String = files.iter().map(|(path, text)| format!("=== {}\n{text}", path.display())).collect();
    let mut world = World::start(&texts).unwrap_or_else(|issues| panic!("{issues}\n{all}"));
    world.all_up();
    (world, shown(&remarks, DiagnosticFormat::Short))
}

/// The addresses that a client gets, sorted; or the name outside the zones to which a CNAME leads it.
fn asked(world: &World, name: &str, qtype: &str, client: &str) -> String {
    let question = Question::new(&format!("{name}."), qtype).subnet(client);
    let answer = question.ask(&world.snapshot, &mut Worker::default(), world.now);
    let mut addresses: Vec<String> = answer.addresses().iter().map(ToString::to_string).collect();
    addresses.sort();
    let alias =
        answer.answers().into_iter().find_map(|record| Some(record.split_once(" CNAME ")?.1.to_owned()));
    match alias.as_deref().map(|alias| alias.trim_end_matches('.')).filter(|_| addresses.is_empty()) {
        Some(alias) => {
            let behind = asked(world, alias, qtype, client);
            if behind.starts_with("REFUSED") { alias.into() } else { behind }
        }
        None if addresses.is_empty() => answer.status(),
        None => addresses.join(" "),
    }
}

/// All records of an answer, one a line.
fn answers(world: &World, name: &str, qtype: &str) -> Vec<String> {
    Question::new(&format!("{name}."), qtype)
        .ask(&world.snapshot, &mut Worker::default(), world.now)
        .answers()
}

/// The text of the file with this suffix.
fn text_of(imported: &Result<ImportOutput, Vec<Diagnostic>>, name: &str) -> String {
    let files = &imported.as_ref().unwrap().files;
    files.iter().find(|(path, _)| path.ends_with(name)).unwrap().1.clone()
}

/// The share of 100 networks that get each answer, in percent.
fn shares(world: &World, name: &str, qtype: &str) -> BTreeMap<String, usize> {
    let mut shares = BTreeMap::new();
    for network in 0..100 {
        *shares.entry(asked(world, name, qtype, &format!("91.{network}.0.0/16"))).or_default() += 1;
    }
    shares
}

const GERMAN: &str = "91.0.0.0/16";
const BRITISH: &str = "81.2.69.0/24";
const AMERICAN: &str = "8.8.8.0/24";
const BRAZILIAN: &str = "177.32.10.0/24";
const INDIAN: &str = "49.32.0.0/16";
const MALAYSIAN: &str = "175.139.142.0/24";
const AUSTRALIAN: &str = "1.128.0.0/16";
const JAPANESE: &str = "1.0.16.0/24";
const TURKISH: &str = "78.160.0.0/16";
const IRANIAN: &str = "5.160.0.0/16";
const SOUTH_AFRICAN: &str = "196.25.0.0/16";

fn gets(world: &World, wanted: &[(&str, &str, &str, &str)]) {
    for (name, qtype, client, addresses) in wanted {
        assert_eq!(asked(world, name, qtype, client), *addresses, "{name} {qtype} for {client}");
    }
}

#[test]
fn gdnsds_maps_and_resources_are_clusters_rules_and_checks() {
    let (world, remarks) = world(ImportFormat::Gdnsd, &["gdnsd/config"]);
    gets(
        &world,
        &[
            ("www.example.com", "A", GERMAN, "192.0.2.1"),
            ("www.example.com", "A", BRITISH, "192.0.2.2"),
            ("www.example.com", "A", INDIAN, "192.0.2.1"),
            ("www.example.com", "A", BRAZILIAN, "192.0.2.4"),
            ("www.example.com", "A", MALAYSIAN, "192.0.2.1"),
            ("www.example.com", "A", "175.139.1.0/24", "192.0.2.4"),
            ("www-fra.example.com", "A", BRAZILIAN, "192.0.2.1"),
            ("play.example.com", "A", GERMAN, "198.51.100.1 198.51.100.2 198.51.100.3"),
            ("play.example.com", "A", MALAYSIAN, "198.51.100.21 198.51.100.22"),
            ("ingest.example.com", "A", BRAZILIAN, "203.0.113.1"),
            ("mail.example.com", "A", GERMAN, "192.0.2.25"),
        ],
    );
    let check = &world.targets("fra-play", None)[0].spec.check;
    assert_eq!((check.kind.as_str(), check.interval.as_secs(), check.fall), ("http", 5, 5));
    let cdn = shares(&world, "cdn.example.com", "A");
    assert!(cdn["cdn.example.net"] > 80 && cdn["cdn.example.org"] > 2, "{cdn:?}");
    assert!(
        remarks.contains("gdnsd/config:7:11: warning: check `rtmp` lets a death go unseen for 1m45s"),
        "{remarks}"
    );
}

#[test]
fn knots_geoip_module_is_rules_and_the_zones_own_addresses_come_last() {
    let (world, remarks) = world(ImportFormat::Knot, &["knot/knot.conf"]);
    gets(
        &world,
        &[
            ("www.example.com", "A", BRITISH, "192.0.2.3"),
            ("www.example.com", "A", AMERICAN, "192.0.2.5"),
            ("www.example.com", "A", BRAZILIAN, "192.0.2.1 192.0.2.2"),
            ("play.example.com", "A", GERMAN, "198.51.100.1"),
            ("play.example.com", "A", BRITISH, "198.51.100.9"),
            ("ingest.example.com", "A", MALAYSIAN, "203.0.113.3"),
            ("ingest.example.com", "A", "175.139.1.0/24", "203.0.113.2"),
            ("ingest.example.com", "A", GERMAN, "203.0.113.1"),
        ],
    );
    assert!(
        remarks
            .contains("knot/places.conf:14:5: warning: the TXT of `play.example.com.` depends on the client"),
        "{remarks}"
    );
}

#[test]
fn powerdns_lua_records_and_its_geoip_backend_are_services() {
    let (world, remarks) = world(ImportFormat::Pdns, &["pdns/pdns.conf"]);
    gets(
        &world,
        &[
            ("www.example.com", "A", GERMAN, "81.2.69.142"),
            ("www.example.com", "A", BRAZILIAN, "216.160.83.56"),
            ("play.example.com", "A", BRITISH, "192.0.2.1"),
            ("play.example.com", "AAAA", AMERICAN, "2001:db8::2"),
            ("play.example.com", "A", MALAYSIAN, "192.0.2.3"),
            ("ingest.example.com", "A", GERMAN, "203.0.113.31 203.0.113.32"),
            ("mail.example.com", "A", GERMAN, "192.0.2.25"),
            ("www.geo.example.org", "A", BRITISH, "192.0.2.1"),
            ("www.geo.example.org", "A", AMERICAN, "192.0.2.4"),
            ("www.geo.example.org", "A", MALAYSIAN, "192.0.2.4"),
            ("www.geo.example.org", "A", INDIAN, "192.0.2.5"),
        ],
    );
    assert!(remarks.contains("pdns/example.com.zone:16:1: warning: the LUA of `odd.example.com.` is not understood: 'closestMagic'"), "{remarks}");
    assert!(
        remarks.contains("`example.com.` leads to `cdn.example.net.`, but is the apex of its zone"),
        "{remarks}"
    );
}

#[test]
fn a_secondary_with_primaries_and_a_zone_that_includes_another_file_are_read() {
    let file = |path: &Path| {
        Ok(match path.file_name().unwrap().to_str().unwrap() {
            "named.conf" => {
                "zone \"example.com\" { type secondary; primaries { 192.0.2.9; }; file \"all\"; };\n"
            }
            // Skips a comment, in which a cut changes nothing.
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
    let imported = import_config(ImportFormat::Pdns, &["named.conf".into()], disk, &options());
    let ImportOutput { files, .. } =
        imported.unwrap_or_else(|issues| panic!("{}", shown(&issues, DiagnosticFormat::Short)));
    let services = &files.iter().find(|(path, _)| path.ends_with("example.com.toml")).unwrap().1;
    assert!(services.contains("ttl = \"5m\""), "{services}");
}

const HEAD: &str = "$TTL 60\n@ SOA ns1 h 1 1h 1h 1w 1h\n@ NS ns1\nns1 A 192.0.2.53\n";

#[test]
fn what_has_the_weight_0_gets_nobody() {
    let zone = format!(
        "$ORIGIN example.com.\n{HEAD}www LUA A \"pickwrandom({{{{0, '192.0.2.1'}}, {{7, '192.0.2.2'}}}})\"\n\
         all LUA A \"pickwrandom({{{{0, '192.0.2.1'}}, {{0, '192.0.2.2'}}}})\"\n"
    );
    let (world, _) = started(written(ImportFormat::Pdns, &[("example.com.zone", &zone)]));
    assert_eq!(shares(&world, "www.example.com", "A").into_keys().collect::<Vec<_>>(), ["192.0.2.2"]);
    assert_eq!(shares(&world, "all.example.com", "A").len(), 2, "where all have it, all are alike");
}

#[test]
fn what_an_import_leaves_out_of_a_zone_is_marked_in_it() {
    let zone = format!(
        "$ORIGIN example.com.\n{HEAD}www LUA A \"pickrandom({{'192.0.2.1'}})\"\nodd LUA A \"closestMagic()\"\n"
    );
    let ImportOutput { files, .. } = written(ImportFormat::Pdns, &[("example.com.zone", &zone)]).unwrap();
    let zone = &files.iter().find(|(path, _)| path.ends_with("example.com.zone")).unwrap().1;
    assert!(zone.contains("\n; steered: www LUA") && zone.contains("\n; LEFT OUT: odd LUA"), "{zone}");
}

#[test]
fn clients_of_a_country_without_a_name_of_its_own_get_what_the_next_format_says() {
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
    let (world, _) = started(written(ImportFormat::Pdns, &[("geo.yaml", zone)]));
    let play = "play.geo.example.com";
    gets(&world, &[(play, "A", GERMAN, "192.0.2.1"), (play, "A", AMERICAN, "192.0.2.9")]);
    let shares = shares(&world, "some.geo.example.com", "A");
    assert!(shares["192.0.2.5"] > 80 && shares["192.0.2.6"] > 2, "{shares:?}");
}

#[test]
fn knots_answers_of_one_family_leave_the_zones_own_of_the_other() {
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
    let shares_of = "
some.example.com:
  - { weight: 50, A: [ 192.0.2.31, 192.0.2.32 ] }
  - { weight: 50, A: 192.0.2.33 }
  - { weight: 0, A: 192.0.2.34 }
";
    let places = "
www.example.com:
  - { geo: DE, A: 192.0.2.1, AAAA: \"2001:db8::1\" }
  - { geo: \"*\", A: 192.0.2.2 }
";
    let zone =
        format!("{HEAD}some A 192.0.2.96\nsome AAAA 2001:db8::96\nwww A 192.0.2.99\nwww AAAA 2001:db8::99\n");
    let files = [
        ("knot.conf", config),
        ("shares.conf", shares_of),
        ("places.conf", places),
        ("example.com.zone", &zone),
    ];
    let (world, remarks) = started(written(ImportFormat::Knot, &files));
    assert!(!remarks.contains("IPv6"), "{remarks}");
    let shares = shares(&world, "some.example.com", "A");
    assert!((40..60).contains(&shares.get("192.0.2.33").copied().unwrap_or(0)), "{shares:?}");
    assert_eq!(shares.len(), 3, "{shares:?}");
    gets(
        &world,
        &[
            ("some.example.com", "AAAA", GERMAN, "2001:db8::96"),
            ("www.example.com", "A", GERMAN, "192.0.2.1"),
            ("www.example.com", "AAAA", GERMAN, "2001:db8::1"),
            ("www.example.com", "A", AMERICAN, "192.0.2.2"),
            ("www.example.com", "AAAA", AMERICAN, "2001:db8::99"),
        ],
    );
}

#[test]
fn octodns_pools_are_clusters_and_fall_back_as_theirs_do() {
    let (mut world, _) = world(ImportFormat::Octodns, &["octodns/example.com.yaml"]);
    let first = |world: &World, client| asked(world, "www.example.com", "A", client)[..11].to_owned();
    assert_eq!(asked(&world, "www.example.com", "AAAA", GERMAN), "2001:db8:2::1");
    assert_eq!(asked(&world, "www.example.com", "A", AMERICAN), "198.51.100.21", "the other one is down");
    assert_eq!(first(&world, GERMAN), "198.51.100.");
    assert!(asked(&world, "www.example.com", "A", AUSTRALIAN).ends_with(['1', '2']));
    gets(
        &world,
        &[
            ("www.example.com", "AAAA", "5.149.176.0/24", "2001:db8:1::1"),
            ("old.example.com", "A", AMERICAN, "192.0.2.71"),
            ("old.example.com", "A", GERMAN, "192.0.2.72"),
            ("old.example.com", "A", MALAYSIAN, "192.0.2.73 192.0.2.74"),
            ("cdn.example.com", "A", GERMAN, "a.example.net"),
        ],
    );
    for target in world.targets("eu-www", None) {
        world.down(&target);
    }
    assert_eq!(asked(&world, "www.example.com", "A", GERMAN), "198.51.100.21", "`fallback: na`");
}

fn steerdns(directory: &Path, words: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_steerdns")).current_dir(directory).args(words).output().unwrap()
}

#[test]
fn the_command_writes_what_check_accepts_and_nothing_over_what_is_there() {
    let directory = tempfile::tempdir().unwrap();
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(SOURCES).join("gdnsd/config");
    let words = ["import", "gdnsd", source.to_str().unwrap(), "--into", "new"];
    let run = steerdns(directory.path(), &words);
    let said = String::from_utf8(run.stdout).unwrap();
    assert!(
        run.status.success() && said.contains("`steerdns check --config new/steerdns.toml` accepts them"),
        "{said}"
    );
    assert!(steerdns(directory.path(), &["check", "--config", "new/steerdns.toml"]).status.success());
    let clusters = directory.path().join("new/zones/clusters.toml");
    fs::write(&clusters, "# corrected by hand\n").unwrap();
    let again = steerdns(directory.path(), &words);
    assert!(!again.status.success());
    assert!(String::from_utf8_lossy(&again.stderr).contains("would be overwritten"));
    assert_eq!(fs::read_to_string(&clusters).unwrap(), "# corrected by hand\n");
    assert!(steerdns(directory.path(), &[&words[..], &["--force"]].concat()).status.success());
}

#[test]
fn comments_of_a_zone_are_kept_and_what_is_steered_is_commented_out() {
    let ImportOutput { files, .. } = imported(ImportFormat::Gdnsd, &["gdnsd/config"], None).unwrap();
    let zone = &files.iter().find(|(path, _)| path.ends_with("example.com.zone")).unwrap().1;
    assert!(zone.contains("@\tMX\t10 mail    ; the old mail server\n"), "{zone}");
    assert!(zone.contains("; steered: www\t300\tDYNA\tgeoip!www\n"), "{zone}");
}

/// All files of the sources.
fn all() -> Vec<(usize, PathBuf, usize)> {
    let mut found = Vec::new();
    for (at, (_, files)) in PEERS.iter().enumerate() {
        let mut open = vec![Path::new(SOURCES).join(files[0]).parent().unwrap().to_owned()];
        while let Some(directory) = open.pop() {
            for entry in fs::read_dir(directory).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    open.push(path);
                } else {
                    let len = fs::metadata(&path).unwrap().len() as usize;
                    found.push((at, path, len));
                }
            }
        }
    }
    found
}

proptest! {
    #![proptest_config(crate::support::cases(16))]

    /// A truncated file is imported as far as possible, or refused with a sentence; nothing panics.
    #[test]
    fn a_file_that_is_cut_off_is_told_of(which in any::<prop::sample::Index>(), cut in 0.0..1.0_f64) {
        let all = all();
        let (at, path, len) = which.get(&all);
        let (peer, files) = PEERS[*at];
        if let Err(issues) = imported(peer, files, Some((path, (cut * *len as f64) as usize))) {
            prop_assert!(issues.iter().any(|issue| issue.severity == Severity::Error && !issue.message.is_empty()));
        }
    }
}
