//! `steerdns diff` reports what a change does to clients: between commits and between directories, compared with the real answers of both
//! versions.

use crate::support::{countries, skipped};
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::Arc;

use crate::support::dice::Dice;
use nix::unistd::Uid;
use serde_json::{Value, json};
use steerdns::dns::wire::edns::ClientSubnet;
use steerdns::files::diagnostic::render;
use steerdns::io::load::ConfigLoader;
use steerdns::places::geo::location_table::LocationTable;
use steerdns::serving::impact::change::{ChangeReport, DiffSide};
use steerdns::serving::plan::Plan;
use steerdns::serving::snapshot::Snapshot;
use tempfile::TempDir;

/// The example in a temporary directory, with the country table, which loads faster.
fn example() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    for part in ["zones", "geoip"] {
        fs::create_dir(directory.path().join(part)).unwrap();
    }
    let files = [
        "steerdns.toml",
        "geoip/rtt.csv",
        "zones/clusters.toml",
        "zones/live.example.com.toml",
        "zones/live.example.com.zone",
    ];
    for file in files {
        fs::copy(root.join(file), directory.path().join(file)).unwrap();
    }
    edit(directory.path(), "steerdns.toml", "builtin = \"regions\"", "builtin = \"countries\"");
    directory
}

fn edit(directory: &Path, file: &str, from: &str, to: &str) {
    let text = fs::read_to_string(directory.join(file)).unwrap();
    assert!(text.contains(from), "{file} has no `{from}`");
    fs::write(directory.join(file), text.replace(from, to)).unwrap();
}

fn git(directory: &Path, words: &[&str]) {
    let identity =
        ["-c", "user.name=Operator", "-c", "user.email=operator@example.com", "-c", "commit.gpgsign=false"];
    let run = Command::new("git").arg("-C").arg(directory).args(identity).args(words).output().unwrap();
    assert!(run.status.success(), "git {words:?}: {}", String::from_utf8_lossy(&run.stderr));
}

/// The example with a small GeoIP database, committed: ten times faster, for tests in which the number of clients does not matter.
fn small() -> TempDir {
    committed(of_few_countries(example()))
}

/// Gives files a small GeoIP database.
fn of_few_countries(directory: TempDir) -> TempDir {
    fs::write(directory.path().join("geoip/small.mmdb"), countries::database()).unwrap();
    let server = fs::read_to_string(directory.path().join("steerdns.toml")).unwrap();
    let server = server.replace("builtin = \"countries\"", "databases = [\"geoip/small.mmdb\"]");
    fs::write(directory.path().join("steerdns.toml"), server).unwrap();
    directory
}

/// The example, committed.
fn repository() -> TempDir {
    committed(example())
}

fn committed(directory: TempDir) -> TempDir {
    git(directory.path(), &["init", "--quiet"]);
    git(directory.path(), &["add", "."]);
    git(directory.path(), &["commit", "--quiet", "-m", "as it was"]);
    directory
}

fn diff(directory: &Path, words: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_steerdns"))
        .current_dir(directory)
        .env("GIT_CONFIG_GLOBAL", "/dev/null")
        .arg("diff")
        .args(words)
        .output()
        .unwrap()
}

fn text_of(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

const CLUSTERS: &str = "zones/clusters.toml";
const ZONE: &str = "zones/live.example.com.zone";
const SERVICES: &str = "zones/live.example.com.toml";
const EXPECTED: &str = "zones/live.example.com.expect.toml";
const OTHER: &str = "zones/other.example.com.zone";

#[test]
fn a_zone_that_is_signed_from_now_on_is_told() {
    let home = small();
    let services = home.path().join(SERVICES);
    let plain = fs::read_to_string(&services).unwrap();
    fs::write(&services, format!("{plain}\n[dnssec]\nsign = true\n")).unwrap();
    let told = text_of(&diff(home.path(), &[]));
    assert!(told.starts_with("nobody changes the cluster; 1 zone is signed in another way\n"), "{told}");
    assert!(
        told.contains("~ live.example.com.: signed, algorithm ecdsa-p256, keys one, proof nsec\n"),
        "{told}"
    );
    git(home.path(), &["commit", "--quiet", "-a", "-m", "signed"]);
    fs::write(&services, format!("{plain}\n[dnssec]\nsign = true\nproof = \"nsec3\"\n")).unwrap();
    let told = text_of(&diff(home.path(), &[]));
    assert!(told.contains("~ live.example.com.: proof nsec -> proof nsec3\n"), "{told}");
    fs::write(&services, plain).unwrap();
    let told: Value = serde_json::from_slice(&diff(home.path(), &["--format", "json"]).stdout).unwrap();
    assert_eq!(told["signing"][0]["was"][0], "signed", "{told}");
}

#[test]
fn an_edit_is_held_against_the_last_commit() {
    let home = small();
    let at = home.path();
    assert_eq!(text_of(&diff(at, &[])), "nobody changes the cluster\n");
    // Jakarta is taken out, a name server moves, a service's answers may be kept for longer.
    edit(
        at,
        CLUSTERS,
        "[cluster.jkt]                # Jakarta\n",
        "[cluster.jkt]\noverride = { verdict = \"down\", why = \"moving\" }\n",
    );
    edit(at, ZONE, "ns1       A      192.0.2.53", "ns1       A      192.0.2.54\nnew A 192.0.2.99");
    edit(at, SERVICES, "ttl = \"20s\"                 # how", "ttl = \"30s\"   # how");
    let run = diff(at, &[]);
    let told = text_of(&run);
    assert!(run.status.success());
    let lines = [
        "ingest.live.example.com. play.live.example.com. A and AAAA (policy `everywhere`)",
        "jkt -> sin",
        "                AU ",
        "  + new.live.example.com. A: 3600 192.0.2.99",
        "  ~ ns1.live.example.com. A: 3600 192.0.2.53 -> 3600 192.0.2.54",
        "  ~ ingest.live.example.com.: ttl 20 s -> ttl 30 s",
        "  ~ jkt: override down",
    ];
    lines.iter().for_each(|line| assert!(told.contains(line), "`{line}` is not in:\n{told}"));
    // A comparison of two commits, and one with a directory, report what the uncommitted edit did.
    git(at, &["commit", "--quiet", "-am", "Jakarta moves"]);
    assert_eq!(text_of(&diff(at, &["HEAD~1", "HEAD"])), told);
    let old = of_few_countries(example());
    assert_eq!(text_of(&diff(at, &[old.path().to_str().unwrap(), "."])), told);
    let back = text_of(&diff(at, &["HEAD", "HEAD~1"]));
    assert!(
        back.contains("sin -> jkt") && back.contains("  - new.live.example.com. A: 3600 192.0.2.99"),
        "{back}"
    );
}

#[test]
fn thresholds_decide_the_exit_status_and_promises_are_named() {
    let home = small();
    let at = home.path();
    edit(
        at,
        CLUSTERS,
        "[cluster.jkt]                # Jakarta\n",
        "[cluster.jkt]\noverride = { verdict = \"down\", why = \"moving\" }\n",
    );
    let run = diff(at, &["--fail-if-moved", "0.1%", "--format", "json"]);
    assert_eq!(run.status.code(), Some(1));
    let said = String::from_utf8_lossy(&run.stderr).into_owned();
    assert!(
        said.contains(
            "% of the clients of ingest.live.example.com. and 1 more change the cluster, more than 0.1 %"
        ),
        "{said}"
    );
    let json: Value = serde_json::from_slice(&run.stdout).unwrap();
    let moved = json["moved"].as_f64().unwrap();
    assert!(moved > 0.001 && moved < 0.5, "{json:#}");
    assert_eq!(json["moves"][0]["moves"][0]["from"], "jkt");
    let run = diff(at, &["--format", "markdown", "--fail-if-moved", "50%"]);
    let markdown = text_of(&run);
    assert!(
        run.status.success() && markdown.starts_with("### ") && markdown.contains("| jkt | sin |"),
        "{markdown}"
    );
    // Frankfurt has less capacity: the failure of a neighbour would fill it now.
    git(at, &["checkout", "--quiet", "."]);
    let fra = "region = \"europe\"\ncapacity = 60_000";
    edit(at, CLUSTERS, fra, "region = \"europe\"\ncapacity = 6_000");
    edit(
        at,
        SERVICES,
        "ttl = \"20s\"                 # how",
        "ttl = \"2s\"\ndetect_within = \"20s\"   # how",
    );
    let run = diff(at, &["--fail-if-broken"]);
    assert_eq!(run.status.code(), Some(1));
    let told = text_of(&run);
    assert!(told.contains("down, fra carries ") && told.contains(" of its capacity ("), "{told}");
    assert!(told.contains("a silent death at ingest.live.example.com. may go unseen for "), "{told}");
    assert!(told.contains("longer than its TTL of 2 s"), "{told}");
    // An unchanged problem is not reported.
    git(at, &["commit", "--quiet", "-am", "it is so"]);
    assert_eq!(text_of(&diff(at, &["--fail-if-broken"])), "nobody changes the cluster\n");
}

/// Options for the gate of a pull request.
const GATE: [&str; 3] = ["--fail-if-moved", "5%", "--fail-if-broken"];

/// The new contents of files; `None`: deleted.
type Edits<'e> = &'e [(&'e str, Option<String>)];

/// Clients without any answer are worse off than clients with another cluster.
#[test]
fn who_is_answered_no_more_fails_the_gate_and_stands_in_the_first_line() {
    let home = small();
    let at = home.path();
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    fs::copy(root.join("zones/live.example.com.expect.toml"), at.join(EXPECTED)).unwrap();
    fs::write(at.join(OTHER), "@ 1h SOA ns1 hostmaster 1 1h 15m 2w 5m\n@ 1h NS ns1\nns1 1h A 192.0.2.53\n")
        .unwrap();
    git(at, &["add", "."]);
    git(at, &["commit", "--quiet", "-m", "another zone, and what is expected"]);
    let text = |file: &str| fs::read_to_string(at.join(file)).unwrap();
    let (clusters, services) = (text(CLUSTERS), text(SERVICES));
    let down = |line: &str| match line.starts_with("[cluster.") && !line.contains(".node]") {
        true => format!("{line}\noverride = {{ verdict = \"down\", why = \"moving\" }}\n"),
        false => format!("{line}\n"),
    };
    let all_down: String = clusters.lines().map(down).collect();
    let more =
        |key: &str| services.replace("policy = \"everywhere\"", &format!("policy = \"everywhere\"\n{key}"));
    let without_play = services.split("[service.play]").next().unwrap().to_owned();
    let cases: [(Edits<'_>, &str); 5] = [
        (
            &[
                (CLUSTERS, Some(all_down)),
                (SERVICES, Some(more("all_down = \"servfail\""))),
                (EXPECTED, None),
            ],
            "100.0 % of the clients of ingest.live.example.com. and 1 more are NOT ANSWERED",
        ),
        (&[(SERVICES, Some(without_play)), (EXPECTED, None)], "play.live.example.com. is ANSWERED NO MORE"),
        (
            &[(SERVICES, Some(more("ipv6 = \"off\"")))],
            "ingest.live.example.com. AAAA and 1 more are ANSWERED NO MORE",
        ),
        (&[(OTHER, None)], "zone other.example.com. is ANSWERED NO MORE"),
        (&[(EXPECTED, None)], "nobody changes the cluster; 2 promises BROKEN"),
    ];
    for (edits, first) in cases {
        for (file, text) in edits {
            match text {
                Some(text) => fs::write(at.join(file), text).unwrap(),
                None => fs::remove_file(at.join(file)).unwrap(),
            }
        }
        let run = diff(at, &GATE);
        let told = text_of(&run);
        assert_eq!(run.status.code(), Some(1), "{first}:\n{told}");
        assert!(told.lines().next().unwrap().contains(first), "`{first}` does not stand above:\n{told}");
        git(at, &["checkout", "--quiet", "."]);
    }
    fs::remove_file(at.join(OTHER)).unwrap();
    let first = "zone other.example.com. is ANSWERED NO MORE";
    let markdown = text_of(&diff(at, &["--format", "markdown"]));
    assert!(markdown.starts_with(&format!("### {first}")), "{markdown}");
    let json: Value = serde_json::from_slice(&diff(at, &["--format", "json"]).stdout).unwrap();
    assert!(json["summary"].as_str().unwrap().starts_with(first), "{json:#}");
}

#[test]
fn a_name_that_a_wildcard_answers_from_now_on_is_not_gone() {
    let home = small();
    let at = home.path();
    edit(at, SERVICES, "[service.play]", "[service.\"*\"]");
    let run = diff(at, &GATE);
    assert!(!text_of(&run).contains("ANSWERED NO MORE"), "{}", text_of(&run));
}

/// A service whose clients all move is not hidden by services whose clients stay.
#[test]
fn the_service_of_which_most_clients_move_is_the_one_that_is_judged() {
    let home = of_few_countries(example());
    let at = home.path();
    let others = (0..24).fold(String::new(), |text, number| {
        text + &format!("[service.s{number}]\npolicy = \"everywhere\"\ncheck = \"edge\"\n")
    });
    let services = |cluster: &str| {
        let play = format!(
            "[service.play]\npolicy = \"own\"\ncheck = \"edge\"\n[policy.own]\nclusters = [\"{cluster}\"]\n"
        );
        fs::write(at.join(SERVICES), format!("{others}{play}")).unwrap();
    };
    services("sin");
    git(at, &["init", "--quiet"]);
    git(at, &["add", "."]);
    git(at, &["commit", "--quiet", "-m", "from Singapore"]);
    services("fra");
    let run = diff(at, &GATE[..2]);
    let said = String::from_utf8_lossy(&run.stderr).into_owned();
    let told = "100.0 % of the clients of play.live.example.com. change the cluster";
    assert_eq!(run.status.code(), Some(1), "{}", text_of(&run));
    assert!(said.contains(&format!("{told}, more than 5.0 %")), "{said}");
    assert!(text_of(&run).starts_with(told), "{}", text_of(&run));
}

/// Frankfurt has wrong coordinates: its clients get worse, though the new files consider it better.
#[test]
fn what_a_move_adds_is_held_against_what_it_cost_before() {
    let home = repository();
    let at = home.path();
    edit(at, CLUSTERS, "place = [50.11, 8.68]", "place = [1.35, 103.83]");
    let told = text_of(&diff(at, &[]));
    assert!(!told.contains("+-") && !told.contains("  <0.1 %"), "{told}");
    assert!(told.contains(" more, each less than 0.1 %"), "{told}");
    let json: Value = serde_json::from_slice(&diff(at, &["--format", "json"]).stdout).unwrap();
    let moves = json["moves"][0]["moves"].as_array().unwrap();
    let leave = moves.iter().find(|of| of["from"] == "fra").unwrap();
    assert!(leave["added_ms"]["median"].as_f64().unwrap() > 0.0, "{leave:#}");

    // A rule puts Frankfurt first for Japan, which does not bring it nearer.
    git(at, &["checkout", "--quiet", "."]);
    let rule = "[[policy.everywhere.rule]]\n";
    let detour = format!("{rule}from = {{ country = [\"JP\"] }}\nprefer = [\"fra\"]\n{rule}");
    let clusters = fs::read_to_string(at.join(CLUSTERS)).unwrap().replacen(rule, &detour, 1);
    fs::write(at.join(CLUSTERS), clusters).unwrap();
    let json: Value = serde_json::from_slice(&diff(at, &["--format", "json"]).stdout).unwrap();
    let detour = &json["moves"][0]["moves"][0];
    assert_eq!((&detour["to"], &detour["countries"][0]["name"]), (&json!("fra"), &json!("JP")));
    assert!(detour["added_ms"]["median"].as_f64().unwrap() > 100.0, "{detour:#}");
}

/// The files are reached through a symbolic link, or the zones' directory is one.
#[test]
fn links_on_the_way_to_the_files_are_followed_in_a_commit_too() {
    let home = small();
    let at = home.path();
    // steerdns.toml refers to its files through a link to the repository.
    let beside = tempfile::tempdir().unwrap();
    let link = beside.path().join("etc");
    symlink(at, &link).unwrap();
    let server = fs::read_to_string(at.join("steerdns.toml")).unwrap();
    let through = server.replace("zones = \"zones\"", &format!("zones = {:?}", link.join("zones")));
    assert_ne!(through, server);
    fs::write(at.join("steerdns.toml"), through).unwrap();
    git(at, &["commit", "--quiet", "-am", "by a link"]);
    edit(at, ZONE, "192.0.2.80", "192.0.2.81");
    git(at, &["commit", "--quiet", "-am", "another address"]);
    let told = text_of(&diff(at, &["HEAD~1", "HEAD"]));
    assert!(told.contains("192.0.2.80 -> 3600 192.0.2.81"), "{told}");
    // Now the directory is a link within the repository.
    fs::write(at.join("steerdns.toml"), server).unwrap();
    git(at, &["mv", "zones", "of-2026"]);
    symlink("of-2026", at.join("zones")).unwrap();
    git(at, &["add", "--all"]);
    git(at, &["commit", "--quiet", "-m", "a link"]);
    edit(at, "of-2026/live.example.com.zone", "192.0.2.81", "192.0.2.82");
    git(at, &["commit", "--quiet", "-am", "a third address"]);
    let run = diff(at, &["HEAD~1", "HEAD"]);
    assert!(text_of(&run).contains("192.0.2.81 -> 3600 192.0.2.82"), "{run:?}");
}

#[test]
fn a_link_of_a_commit_that_leads_out_of_it_is_read_from_the_disk() {
    let home = small();
    let at = home.path();
    let beside = tempfile::tempdir().unwrap();
    let own = beside.path().join("own.csv");
    fs::write(&own, "11.0.0.0/12,SG,,,\n").unwrap();
    symlink(&own, at.join("own.csv")).unwrap();
    edit(at, "steerdns.toml", "\n[geoip]\n", "\n[geoip]\ngeofeeds = [\"own.csv\"]\n");
    git(at, &["add", "--all"]);
    git(at, &["commit", "--quiet", "-m", "our own networks"]);
    edit(at, ZONE, "192.0.2.80", "192.0.2.81");
    let run = diff(at, &["HEAD"]);
    assert!(text_of(&run).contains("192.0.2.80 -> 3600 192.0.2.81"), "{run:?}");
}

/// Git runs commands from a repository's settings: another user's repository must not run them as us.
#[test]
fn in_a_repository_of_somebody_else_no_command_of_his_is_run() {
    if !Uid::effective().is_root() {
        skipped("only root gives a repository away");
        return;
    }
    let home = small();
    let at = home.path();
    let owner = nix::unistd::User::from_name("nobody").unwrap().unwrap();
    for entry in [at.to_owned(), at.join(".git"), at.join(".git/config")] {
        std::os::unix::fs::chown(entry, Some(owner.uid.as_raw()), None).unwrap();
    }
    let run = diff(at, &[]);
    let said = String::from_utf8_lossy(&run.stderr).into_owned();
    assert_eq!(run.status.code(), Some(1), "{said}");
    assert!(said.contains("belongs to another user") && said.contains("safe.directory"), "{said}");
}

#[test]
fn what_does_not_load_is_told_with_all_its_mistakes() {
    let home = small();
    let at = home.path();
    let refused = |words: &[&str]| {
        let run = diff(at, words);
        assert_eq!(run.status.code(), Some(1), "{words:?}");
        String::from_utf8(run.stderr).unwrap()
    };
    assert!(refused(&["nothing-such"]).contains("`nothing-such` is neither a directory nor a commit of "));
    edit(at, SERVICES, "policy = \"everywhere\"", "policy = \"nowhere\"");
    let said = refused(&[]);
    assert!(said.contains("nowhere") && said.contains("live.example.com.toml"), "{said}");
    git(at, &["commit", "--quiet", "-am", "a mistake"]);
    git(at, &["checkout", "--quiet", "HEAD~1", "--", "."]);
    let said = refused(&["HEAD"]);
    assert!(said.contains(" does not load:") && said.contains("nowhere"), "{said}");
    // Ignored files are read from the disk.
    fs::write(at.join(".gitignore"), "geoip/rtt.csv\n").unwrap();
    git(at, &["rm", "--quiet", "--cached", "geoip/rtt.csv"]);
    git(at, &["add", "."]);
    git(at, &["commit", "--quiet", "-m", "measured elsewhere"]);
    assert_eq!(text_of(&diff(at, &["HEAD"])), "nobody changes the cluster\n");
    let alone = tempfile::tempdir().unwrap();
    let run = diff(alone.path(), &[]);
    assert!(String::from_utf8_lossy(&run.stderr).contains("here is no git repository"));
}

#[test]
fn a_zone_with_secondaries_whose_serial_stays_is_a_broken_promise() {
    let home = small();
    let at = home.path();
    let transfers = "[transfer]\nallow = [\"192.0.2.0/24\"]\n";
    let services = fs::read_to_string(at.join(SERVICES)).unwrap();
    fs::write(at.join(SERVICES), format!("{transfers}{services}")).unwrap();
    if !diff(at, &[".", "."]).status.success() {
        panic!("{}", String::from_utf8_lossy(&diff(at, &[".", "."]).stderr));
    }
    git(at, &["commit", "--quiet", "-am", "secondaries"]);
    edit(at, ZONE, "192.0.2.80", "192.0.2.81");
    let told = text_of(&diff(at, &[]));
    assert!(told.contains("! the serial of live.example.com. is 2025010101, and was 2025010101"), "{told}");
    edit(at, ZONE, "2025010101", "2025010102");
    let told = text_of(&diff(at, &[]));
    assert!(!told.contains("serial") && told.contains("*.docs.live.example.com. A"), "{told}");
}

#[test]
fn switching_to_the_region_table_shows_who_moves() {
    let [old, new] = [example(), example()];
    edit(new.path(), "steerdns.toml", "builtin = \"countries\"", "builtin = \"regions\"");
    let [old_path, new_path] = [&old, &new].map(|directory| directory.path().to_str().unwrap());
    let json: Value =
        serde_json::from_slice(&diff(new.path(), &[old_path, new_path, "--format", "json"]).stdout).unwrap();
    let moves = json["moves"][0]["moves"].as_array().unwrap();
    let west = moves.iter().find(|of| of["to"] == "pdx").unwrap();
    assert_eq!(west["countries"][0]["name"], "US", "{west:#}");
}

/// The reported share is the share of clients whose answers differ.
#[test]
fn shares_are_those_of_the_answers() {
    let [old, new] = [example(), example()];
    let at = new.path();
    edit(at, CLUSTERS, "place = [50.11, 8.68]", "place = [1.35, 103.83]");
    edit(
        at,
        CLUSTERS,
        "from = { country = [\"ID\"] }\nprefer = [\"jkt\", \"sin\"]",
        "from = { country = [\"US\"] }\nprefer = [\"gru\"]",
    );
    let worlds = [old.path(), at].map(|directory| {
        let loaded = ConfigLoader::new(&directory.join("steerdns.toml")).load().unwrap();
        (Arc::new(loaded.plan), loaded.geo_data.build_location_table())
    });
    let snapshots = [0, 1].map(|at| Snapshot::all_up(Arc::clone(&worlds[at].0)));
    let side = |at: usize| DiffSide {
        snapshot: &snapshots[at],
        locations: &worlds[at].1,
        zones: &[],
        format_record: &render::format_record,
    };
    let change = ChangeReport::new(&side(0), &side(1), None);
    let of = change.moves.iter().find(|of| of.types.contains(&"A")).unwrap();
    let (mut asked, mut moved) = (0.0, 0.0);
    let mut dice = Dice::new(17);
    while asked < 40_000.0 {
        let address = Ipv4Addr::from(dice.next() as u32);
        if !is_client(address, &worlds[1].1) {
            continue;
        }
        let [was, is] = [0, 1].map(|at| answers(&snapshots[at], address));
        asked += 1.0;
        moved += if was == is { 0.0 } else { 1.0 };
    }
    let seen = moved / asked;
    assert!(
        seen > 0.02 && (seen - of.moved.ipv4).abs() < 0.01,
        "{seen} of the answers, told {}",
        of.moved.ipv4
    );
    let sum: f64 = of.moves.iter().map(|of| of.part.ipv4).sum();
    assert!((sum - of.moved.ipv4).abs() < 1e-9);
}

/// Whether an address counts as a client: public, with a known place.
fn is_client(address: Ipv4Addr, places: &LocationTable) -> bool {
    let [first, ..] = address.octets();
    let special = address.is_private()
        || address.is_loopback()
        || address.is_link_local()
        || first == 0
        || first >= 224;
    !special && places.lookup(IpAddr::V4(address)).country.is_some()
}

/// The key of the cluster that answers.
fn answers(snapshot: &Snapshot, address: Ipv4Addr) -> Arc<str> {
    let plan: &Plan = &snapshot.plan;
    let route =
        plan.routes.iter().find(|route| route.family == steerdns::places::cluster::IpFamily::V4).unwrap();
    let subnet = ClientSubnet::new(IpAddr::V4(address), 24).unwrap();
    let client = plan.identify_client(route, Some(&subnet), IpAddr::V4(address));
    let choice = snapshot.choose_cluster(route, &plan.map_client(route, &client)).unwrap();
    Arc::clone(&plan.inventory.cluster(choice.cluster).key)
}

#[test]
fn a_shallow_clone_is_told_how_to_get_the_commit_that_it_lacks() {
    let home = small();
    git(home.path(), &["branch", "base"]);
    git(home.path(), &["commit", "--quiet", "--allow-empty", "-m", "later"]);
    let clone = tempfile::tempdir().unwrap();
    let at = clone.path();
    git(at, &["clone", "--quiet", "--depth=1", &format!("file://{}", home.path().display()), "."]);
    let refusal = |name: &str| String::from_utf8(diff(at, &[name]).stderr).unwrap();
    let said = refusal("origin/base");
    assert!(said.contains("a shallow clone") && said.contains("`fetch-depth: 0`"), "{said}");
    assert!(refusal("HEAD^").contains("a shallow clone"));

    let remedy = said.split('`').find(|words| words.starts_with("git fetch")).unwrap();
    assert!(Command::new("sh").args(["-c", remedy]).current_dir(at).output().unwrap().status.success());
    assert!(diff(at, &["origin/base"]).status.success());
    assert!(refusal("base").ends_with("(there is an `origin/base`)\n"), "{}", refusal("base"));
    assert!(!refusal("nothing-such").contains("shallow"));
}

#[test]
fn a_name_with_signs_of_markdown_stays_text_in_a_pull_request() {
    let home = small();
    let at = home.path();
    edit(at, SERVICES, "[service.play]", "[service.\"a|<b>_@c\"]");
    git(at, &["commit", "--quiet", "--all", "-m", "an odd name"]);
    edit(at, SERVICES, "[service.\"a|<b>_@c\"]", "[service.play]");
    let markdown = text_of(&diff(at, &["--format", "markdown"]));
    let name = r"a\|\<b>\_\\@&#8203;c.live.example.com.";
    assert!(markdown.starts_with(&format!("### {name} is ANSWERED NO MORE")), "{markdown}");
    assert!(markdown.contains(&format!("\n- {name} is answered no more\n")), "{markdown}");
}
