//! Tests `steerdns diff`, which reports how a change affects clients. Compares commits and directories, and
//! checks the report against the real responses of both versions.

use crate::support::server_process::{run_steerdns, stdout_text};
use crate::support::{countries, report_skipped};
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::Arc;

use crate::support::seeded_rng::SeededRng;
use crate::support::sim_server::MemoryFiles;
use nix::unistd::Uid;
use serde_json::{Value, json};
use steerdns_config::diagnostic::render;
use steerdns_core::authority::impact::change::{ChangeReport, DiffSide};
use steerdns_core::authority::impact::map_overlay::MapOverlays;
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::dns::wire::edns::ClientSubnet;
use steerdns_core::topology::geo::location_table::LocationTable;
use steerdns_io::load::ConfigLoader;
use tempfile::TempDir;

/// Copies the example configuration, without its roles, to a temporary directory, and selects the country table,
/// which loads faster.
fn copy_example() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    for part in ["zones", "geoip"] {
        fs::create_dir(directory.path().join(part)).unwrap();
    }
    for file in ["steerdns.toml", "geoip/rtt.csv"] {
        fs::copy(root.join(file), directory.path().join(file)).unwrap();
    }
    for (file, text) in MemoryFiles::example_without_roles().0 {
        fs::write(directory.path().join(file), text).unwrap();
    }
    replace_in_file(directory.path(), "steerdns.toml", "\n[geoip]\n", "\n[geoip]\nbuiltin = \"countries\"\n");
    directory
}

/// Replaces `from` with `to` in `file`. Panics if `from` does not occur.
fn replace_in_file(directory: &Path, file: &str, from: &str, to: &str) {
    let text = fs::read_to_string(directory.join(file)).unwrap();
    assert!(text.contains(from), "{file} has no `{from}`");
    fs::write(directory.join(file), text.replace(from, to)).unwrap();
}

fn run_git(directory: &Path, args: &[&str]) {
    let identity =
        ["-c", "user.name=Operator", "-c", "user.email=operator@example.com", "-c", "commit.gpgsign=false"];
    let output = Command::new("git").arg("-C").arg(directory).args(identity).args(args).output().unwrap();
    assert!(output.status.success(), "git {args:?}: {}", String::from_utf8_lossy(&output.stderr));
}

/// Returns a repository of the example with a small GeoIP database. It is ten times faster, for tests where
/// the number of clients does not matter.
fn small_example_repo() -> TempDir {
    init_repo(with_small_geoip(copy_example()))
}

/// Switches the configuration in `directory` to a small GeoIP database.
fn with_small_geoip(directory: TempDir) -> TempDir {
    fs::write(directory.path().join("geoip/small.mmdb"), countries::build_database()).unwrap();
    let server = fs::read_to_string(directory.path().join("steerdns.toml")).unwrap();
    let server = server.replace("\n[geoip]\n", "\n[geoip]\ndatabases = [\"geoip/small.mmdb\"]\n");
    fs::write(directory.path().join("steerdns.toml"), server).unwrap();
    directory
}

/// Returns a Git repository of the example configuration.
fn example_repo() -> TempDir {
    init_repo(copy_example())
}

/// Creates a Git repository in `directory` and commits all files.
fn init_repo(directory: TempDir) -> TempDir {
    run_git(directory.path(), &["init", "--quiet"]);
    run_git(directory.path(), &["add", "."]);
    run_git(directory.path(), &["commit", "--quiet", "-m", "as it was"]);
    directory
}

fn run_diff(directory: &Path, args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_steerdns"))
        .current_dir(directory)
        .env("GIT_CONFIG_GLOBAL", "/dev/null")
        .arg("diff")
        .args(args)
        .output()
        .unwrap()
}

const CLUSTERS_FILE: &str = "zones/clusters.toml";
const ZONE_FILE: &str = "zones/live.example.com.zone";
const SERVICES_FILE: &str = "zones/live.example.com.toml";
const EXPECTATIONS_FILE: &str = "zones/live.example.com.expect.toml";
const OTHER_ZONE_FILE: &str = "zones/other.example.com.zone";

#[test]
fn removed_cluster_is_not_reported_as_a_change_of_the_rtt_table() {
    let repo = small_example_repo();
    let policy = "[policy.everywhere]\n";
    replace_in_file(
        repo.path(),
        CLUSTERS_FILE,
        policy,
        &format!("{policy}clusters = [\"jkt\", \"sin\", \"fra\"]\n"),
    );
    let report = stdout_text(&run_diff(repo.path(), &[]));
    assert!(report.contains("% of the clients") && !report.contains("RTT table"), "{report}");
}

#[test]
fn dnssec_changes_are_reported() {
    let repo = small_example_repo();
    let services = repo.path().join(SERVICES_FILE);
    let unsigned = fs::read_to_string(&services).unwrap();
    fs::write(&services, format!("{unsigned}\n[dnssec]\nsign = true\n")).unwrap();
    let report = stdout_text(&run_diff(repo.path(), &[]));
    assert!(
        report.starts_with("no clients move to another cluster; 1 zone with DNSSEC changes\n"),
        "{report}"
    );
    assert!(report.contains("~ live.example.com.: sign false -> signed\n"), "{report}");
    run_git(repo.path(), &["commit", "--quiet", "-a", "-m", "signed"]);
    fs::write(&services, format!("{unsigned}\n[dnssec]\nsign = true\nproof = \"nsec3\"\n")).unwrap();
    let report = stdout_text(&run_diff(repo.path(), &[]));
    assert!(report.contains("~ live.example.com.: proof nsec -> proof nsec3\n"), "{report}");
    fs::write(&services, unsigned).unwrap();
    let report: Value = serde_json::from_slice(&run_diff(repo.path(), &["--format", "json"]).stdout).unwrap();
    assert_eq!(report["signing"][0]["was"][0], "signed", "{report}");
}

#[test]
fn uncommitted_edit_is_compared_with_the_last_commit() {
    let repo = small_example_repo();
    let dir = repo.path();
    assert_eq!(stdout_text(&run_diff(dir, &[])), "no clients move to another cluster\n");
    // Force Jakarta down, change a nameserver's address, and raise a service's TTL.
    replace_in_file(
        dir,
        CLUSTERS_FILE,
        "[cluster.jkt]                # Jakarta\n",
        "[cluster.jkt]\noverride = { verdict = \"down\", why = \"moving\" }\n",
    );
    replace_in_file(
        dir,
        ZONE_FILE,
        "ns1       A      192.0.2.53",
        "ns1       A      192.0.2.54\nnew A 192.0.2.99",
    );
    replace_in_file(dir, SERVICES_FILE, "[service.ingest]", "[service.ingest]\nttl = \"30s\"");
    let output = run_diff(dir, &[]);
    let report = stdout_text(&output);
    assert!(output.status.success());
    let lines = [
        "ingest.live.example.com. play.live.example.com. A and AAAA (policy `everywhere`)",
        "jkt -> sin",
        "                AU ",
        "  + new.live.example.com. A: 3600 192.0.2.99",
        "  ~ ns1.live.example.com. A: 3600 192.0.2.53 -> 3600 192.0.2.54",
        "  ~ ingest.live.example.com.: ttl 5s -> ttl 30s",
        "  ~ jkt: override down",
    ];
    lines.iter().for_each(|line| assert!(report.contains(line), "`{line}` is not in:\n{report}"));
    // Comparing two commits, or two directories, gives the same report as the uncommitted edit.
    run_git(dir, &["commit", "--quiet", "-am", "Jakarta moves"]);
    assert_eq!(stdout_text(&run_diff(dir, &["HEAD~1", "HEAD"])), report);
    let old = with_small_geoip(copy_example());
    assert_eq!(stdout_text(&run_diff(dir, &[old.path().to_str().unwrap(), "."])), report);
    let reverse = stdout_text(&run_diff(dir, &["HEAD", "HEAD~1"]));
    assert!(
        reverse.contains("sin -> jkt") && reverse.contains("  - new.live.example.com. A: 3600 192.0.2.99"),
        "{reverse}"
    );
}

#[test]
fn thresholds_set_the_exit_status_and_broken_guarantees_are_listed() {
    let repo = small_example_repo();
    let dir = repo.path();
    replace_in_file(
        dir,
        CLUSTERS_FILE,
        "[cluster.jkt]                # Jakarta\n",
        "[cluster.jkt]\noverride = { verdict = \"down\", why = \"moving\" }\n",
    );
    let output = run_diff(dir, &["--fail-if-moved", "0.1%", "--format", "json"]);
    assert_eq!(output.status.code(), Some(1));
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(
        stderr.contains(
            "ingest.live.example.com. and 1 other service move to another cluster, exceeding the limit of 0.1%"
        ),
        "{stderr}"
    );
    let json: Value = serde_json::from_slice(&output.stdout).unwrap();
    let moved = json["moved"].as_f64().unwrap();
    assert!(moved > 0.001 && moved < 0.5, "{json:#}");
    assert_eq!(json["moves"][0]["moves"][0]["from"], "jkt");
    let output = run_diff(dir, &["--format", "markdown", "--fail-if-moved", "50%"]);
    let markdown = stdout_text(&output);
    assert!(
        output.status.success() && markdown.starts_with("### ") && markdown.contains("| jkt | sin |"),
        "{markdown}"
    );
    // Reduce the capacity of Paris, so that the failure of a neighbor would overload it.
    run_git(dir, &["checkout", "--quiet", "."]);
    let cdg = "region = \"europe\"\ncapacity = 30_000";
    replace_in_file(dir, CLUSTERS_FILE, cdg, "region = \"europe\"\ncapacity = 3_000");
    replace_in_file(
        dir,
        SERVICES_FILE,
        "[service.ingest]",
        "[service.ingest]\nttl = \"2s\"\ndetect_within = \"20s\"",
    );
    let output = run_diff(dir, &["--fail-if-broken"]);
    assert_eq!(output.status.code(), Some(1));
    let report = stdout_text(&output);
    assert!(report.contains("down, cluster cdg is at ") && report.contains(" of its capacity ("), "{report}");
    assert!(report.contains("failure detection for ingest.live.example.com. takes "), "{report}");
    assert!(report.contains("longer than its TTL of 2s"), "{report}");
    // A problem that already existed is not reported.
    run_git(dir, &["commit", "--quiet", "-am", "it is so"]);
    assert_eq!(stdout_text(&run_diff(dir, &["--fail-if-broken"])), "no clients move to another cluster\n");
}

const PLAY_SERVICE: &str = "service.play = { check = 'web', policy = 'p' }\n";

/// Returns a repository with [`PLAY_SERVICE`] and these clusters.
fn platform_repo(clusters: &str) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir(directory.path().join("zones")).unwrap();
    for (file, text) in [
        ("steerdns.toml", "listen = ['127.0.0.1:0']\ngeoip.builtin = 'countries'\n"),
        (CLUSTERS_FILE, clusters),
        (SERVICES_FILE, PLAY_SERVICE),
        (ZONE_FILE, "$TTL 1h\n@ SOA ns.example. h 1 1h 15m 2w 5m\n@ NS ns.example.\n"),
    ] {
        fs::write(directory.path().join(file), text).unwrap();
    }
    init_repo(directory)
}

#[test]
fn scale_of_node_weights_hides_no_move() {
    let clusters = "check.web.kind = 'http'\n\
        cluster.jkt = { place = 'Jakarta', node.a = ['192.0.2.1'] }\n\
        cluster.fra = { place = 'Frankfurt', node.a = { addresses = ['192.0.2.2'], weight = 100 } }\n\
        policy.p.rule = [{ from.country = ['ID'], prefer = ['jkt'] }, { prefer = ['fra'] }]\n";
    let repo = platform_repo(clusters);
    replace_in_file(repo.path(), CLUSTERS_FILE, "'ID'", "'BN'");

    let output = run_diff(repo.path(), &["--fail-if-moved", "5%"]);
    assert!(
        !output.status.success() && String::from_utf8_lossy(&output.stderr).contains("50.0% of the clients"),
        "{output:?}"
    );
}

#[test]
fn deleted_cname_breaks_a_guarantee_only_if_it_led_to_a_service() {
    let repo = platform_repo(
        "check.web.kind = 'http'\ncluster.jkt = { place = 'Jakarta', node.a = ['192.0.2.1'] }\n[policy.p]\n",
    );
    let zone_path = repo.path().join(ZONE_FILE);
    let aliases = ["www CNAME watch\n", "watch CNAME play\n", "blog CNAME example.net.\n"];
    let zone = fs::read_to_string(&zone_path).unwrap() + &aliases.concat();
    fs::write(&zone_path, &zone).unwrap();
    run_git(repo.path(), &["commit", "--quiet", "-am", "aliases"]);

    for (line, replacement, passes) in [
        (aliases[0], "", false),
        (aliases[1], "", false),
        (aliases[2], "", true),
        (aliases[0], "www NS ns.example.\n", true),
        (aliases[0], "www A 192.0.2.9\n", true),
    ] {
        fs::write(&zone_path, zone.replace(line, replacement)).unwrap();
        let output = run_diff(repo.path(), &["--fail-if-broken"]);
        assert_eq!(output.status.success(), passes, "{line}{output:?}");
    }
}

#[test]
fn clone_with_a_git_table_is_checked_and_its_server_settings_get_a_note() {
    let repo = platform_repo(
        "check.web.kind = 'http'\ncluster.jkt = { place = 'Jakarta', node.a = ['192.0.2.1'] }\n[policy.p]\n",
    );
    let config = repo.path().join("steerdns.toml");
    replace_in_file(
        repo.path(),
        "steerdns.toml",
        "geoip.builtin",
        "git.repository = 'a.git'\necs.distrust = ['192.0.2.0/24']\ngeoip.builtin",
    );
    let report = stdout_text(&run_diff(repo.path(), &[]));
    assert!(report.contains("ecs.distrust") && report.contains("their own steerdns.toml"), "{report}");

    replace_in_file(repo.path(), CLUSTERS_FILE, "'http'", "'htpt'");
    assert!(!run_steerdns(&["check"], &config).status.success());
    // A new nameserver may have unused example zones.
    fs::remove_dir_all(repo.path().join(".git")).unwrap();
    assert!(run_steerdns(&["check"], &config).status.success());
}

/// Indonesia has few addresses, but most of this platform's capacity.
#[test]
fn gates_see_a_large_market_with_few_addresses() {
    let clusters = "check.web.kind = 'http'\n\
        cluster.jkt = { place = 'Jakarta', capacity = 100, node.a = ['192.0.2.1'] }\n\
        cluster.fra = { place = 'Frankfurt', capacity = 200, node.a = ['192.0.2.2'] }\n\
        policy.p.rule = [{ from.country = ['ID'], prefer = ['jkt'] }, { prefer = ['fra'] }]\n";
    let repo = platform_repo(clusters);

    let moved = &["--fail-if-moved", "5%"][..];
    let broken = &["--fail-if-broken", "--peak", "60%"][..];
    // Jakarta cannot take over from Frankfurt even in the old version.
    for (from, to, flags, error) in [
        ("['ID']", "['BN']", moved, Some("33.3% of the clients")),
        ("['ID']", "['ID', 'UY']", moved, None),
        ("capacity = 200", "capacity = 150", broken, Some("with jkt down, cluster fra is at 120%")),
        (
            "capacity = 100",
            "capacity = 50",
            broken,
            Some("cluster jkt is at 360% of its capacity (previously 180%)"),
        ),
        ("capacity = 100", "capacity = 50", broken, Some("with all nodes up, cluster jkt is at 120%")),
        ("capacity = 100", "capacity = 110", broken, None),
        ("fra", "rhine", broken, None),
    ] {
        fs::write(repo.path().join(CLUSTERS_FILE), clusters.replace(from, to)).unwrap();
        let output = run_diff(repo.path(), flags);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.success(), error.is_none(), "{to} {flags:?}: {stderr}");
        assert!(stderr.contains(error.unwrap_or_default()), "{to} {flags:?}: {stderr}");
    }
}

/// At the default peak, Jakarta survives the failure of a node, and neither cluster survives that of the other.
#[test]
fn review_passes_routine_commits_and_rejects_lost_capacity() {
    let clusters = "check.web.kind = 'http'\n\
        policy.p.rule = [{ from.country = ['ID'], prefer = ['jkt'] }, { prefer = ['fra'] }]\n\
        [cluster.jkt]\nplace = 'Jakarta'\nregion = 'asia'\ncapacity = 100\n\
        node.a = ['192.0.2.1']\nnode.b = ['192.0.2.2']\nnode.c = ['192.0.2.3']\nnode.d = ['192.0.2.4']\n\
        [cluster.fra]\nplace = 'Frankfurt'\nregion = 'europe'\ncapacity = 200\nnode.e = ['192.0.2.5']\n";
    let repo = platform_repo(clusters);
    let second_service = format!("{PLAY_SERVICE}{}", PLAY_SERVICE.replace("play", "api"));
    let backup = PLAY_SERVICE.replace(" }", ", backup = 'play-backup' }");
    let low_demand = PLAY_SERVICE.replace(" }", ", demand = 0.01 }");
    let mut dual_stack = clusters.to_owned();
    for host in 1..=5 {
        dual_stack = dual_stack.replace(&format!(".2.{host}'"), &format!(".2.{host}', '2001:db8::{host}'"));
    }

    for (clusters, services, error) in [
        (clusters.to_owned(), second_service.as_str(), None),
        (clusters.to_owned(), backup.as_str(), None),
        (dual_stack, PLAY_SERVICE, None),
        (format!("{clusters}node.f = ['192.0.2.6']\n"), PLAY_SERVICE, None),
        (clusters.replace("node.e", "node.f"), PLAY_SERVICE, None),
        (clusters.replace("node.e = ['192.0.2.5']", "node.f = ['192.0.2.6']"), PLAY_SERVICE, None),
        (clusters.replace("node.d = ['192.0.2.4']\n", ""), PLAY_SERVICE, Some("cluster jkt is at 105%")),
        (
            clusters.replace("capacity = 100", "capacity = 50"),
            low_demand.as_str(),
            Some("with all nodes up, cluster jkt is at 140%"),
        ),
    ] {
        fs::write(repo.path().join(CLUSTERS_FILE), &clusters).unwrap();
        fs::write(repo.path().join(SERVICES_FILE), services).unwrap();
        let output = run_diff(repo.path(), &["--fail-if-broken"]);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.success(), error.is_none(), "{clusters}{services}{stderr}");
        assert!(stderr.contains(error.unwrap_or_default()), "{clusters}{services}{stderr}");
    }
}

#[test]
fn review_follows_a_name_that_was_a_cname_or_matched_a_wildcard() {
    let clusters = "check.web.kind = 'http'\n\
        cluster.jkt = { place = 'Jakarta', node.a = ['192.0.2.1'] }\n\
        cluster.fra = { place = 'Frankfurt', node.a = ['192.0.2.2'] }\n";
    let service =
        |name: &str, key: &str| format!("service.'{name}' = {{ check = 'web', clusters = ['{key}'] }}\n");
    let shared = service("*", "jkt") + &service("asia", "jkt") + &service("europe", "fra");
    let directory = tempfile::tempdir().unwrap();

    for (old_records, new_records, new_service, is_moved) in [
        ("tv CNAME asia", "tv CNAME europe", String::new(), true),
        ("tv CNAME asia", "tv CNAME asia", String::new(), false),
        ("tv CNAME asia", "", service("tv", "fra"), true),
        ("tv CNAME asia", "", service("tv", "jkt"), false),
        ("", "", service("tv", "fra"), true),
    ] {
        for (version, records, added) in [("old", old_records, ""), ("new", new_records, &*new_service)] {
            let root = directory.path().join(version);
            let zone =
                format!("$TTL 1h\n@ SOA ns1 host 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n{records}\n");
            fs::create_dir_all(root.join("zones")).unwrap();
            fs::write(root.join("steerdns.toml"), "listen = ['127.0.0.1:5300']\n").unwrap();
            fs::write(root.join("zones/clusters.toml"), clusters).unwrap();
            fs::write(root.join("zones/live.example.com.toml"), shared.clone() + added).unwrap();
            fs::write(root.join("zones/live.example.com.zone"), zone).unwrap();
        }

        let report = stdout_text(&run_diff(directory.path(), &["old", "new"]));
        let expected = if is_moved { "100.0% of the clients of tv.live.example.com." } else { "no c" };
        assert!(report.starts_with(expected), "{new_records}{new_service}: {report}");
    }
}

#[test]
fn review_follows_the_cname_of_a_renamed_service() {
    let clusters = "check.web.kind = 'http'\n\
        cluster.jkt = { place = 'Jakarta', capacity = 100, node.a = ['192.0.2.1'] }\n\
        cluster.fra = { place = 'Frankfurt', capacity = 100, node.a = ['192.0.2.2'] }\n\
        policy.p = {}\npolicy.small.clusters = ['fra']\n";
    let repo = platform_repo(clusters);
    replace_in_file(repo.path(), ZONE_FILE, "@ NS", "play CNAME watch\n@ NS");

    for (policy, is_overloaded) in [("p", false), ("small", true)] {
        let services = format!(
            "{}service.watch = {{ check = 'web', policy = '{policy}' }}\n",
            PLAY_SERVICE.replace("play", "api")
        );
        fs::write(repo.path().join(SERVICES_FILE), services).unwrap();
        let report = stdout_text(&run_diff(repo.path(), &[]));
        assert_eq!(report.contains("with all nodes up, cluster fra is at 140%"), is_overloaded, "{report}");
        assert_eq!(report.contains("of the clients of play.live.example.com."), is_overloaded, "{report}");
    }
}

#[test]
fn every_format_says_when_the_load_of_a_removed_service_is_dropped() {
    let repo = platform_repo(
        "check.web.kind = 'http'\npolicy.p = {}\npolicy.small.clusters = ['fra']\n\
         cluster.jkt = { place = 'Jakarta', capacity = 100, node.a = ['192.0.2.1'] }\n\
         cluster.fra = { place = 'Frankfurt', capacity = 100, node.a = ['192.0.2.2'] }\n",
    );
    let note = "the overload checks omit the load of play.live.example.com., because";

    for (policy, is_dropped) in [("p", false), ("small", true)] {
        let services = format!("service.watch = {{ check = 'web', policy = '{policy}' }}\n");
        fs::write(repo.path().join(SERVICES_FILE), services).unwrap();
        for format in ["text", "markdown", "json"] {
            let output = run_diff(repo.path(), &["--fail-if-broken", "--format", format]);
            let stdout = String::from_utf8_lossy(&output.stdout);
            let stderr = String::from_utf8_lossy(&output.stderr);
            assert_eq!(output.status.code(), Some(1), "{stderr}");
            assert!(
                stderr.contains("is no longer served") && !stderr.contains("of its capacity"),
                "{stderr}"
            );

            let report = if format == "json" { stderr } else { stdout };
            assert_eq!(report.contains(note), is_dropped, "{policy}, {format}: {report}");
        }
    }
}

#[test]
fn dropped_load_is_not_mentioned_if_no_cluster_has_a_capacity() {
    let repo = platform_repo(
        "check.web.kind = 'http'\npolicy.p = {}\npolicy.small.clusters = ['fra']\n\
         cluster.jkt = { place = 'Jakarta', node.a = ['192.0.2.1'] }\n\
         cluster.fra = { place = 'Frankfurt', node.a = ['192.0.2.2'] }\n",
    );
    fs::write(repo.path().join(SERVICES_FILE), "service.watch = { check = 'web', policy = 'small' }\n")
        .unwrap();

    let output = run_diff(repo.path(), &[]);
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.contains("play.live.example.com.") && !report.contains("overload checks"), "{report}");
}

#[test]
fn review_passes_the_return_of_a_drained_node() {
    let drain = ", override = { verdict = 'drain', why = 'repair' }";
    let repo = platform_repo(&format!(
        "check.web.kind = 'http'\npolicy.p = {{}}\ncluster.fra = {{ place = 'Frankfurt', capacity = 1000, node.a = ['192.0.2.3'] }}\n\
         [cluster.jkt]\nplace = 'Jakarta'\ncapacity = 100\nnode.a = ['192.0.2.1']\nnode.b = {{ addresses = ['192.0.2.2']{drain} }}\n"
    ));
    replace_in_file(repo.path(), CLUSTERS_FILE, drain, "");
    let output = run_diff(repo.path(), &["--fail-if-broken"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn renamed_region_breaks_no_guarantee_but_a_larger_one_does() {
    let clusters = "check.web.kind = 'http'\n\
        cluster.jkt = { place = 'Jakarta', region = 'asia', capacity = 100, node.a = ['192.0.2.1'] }\n\
        cluster.fra = { place = 'Frankfurt', region = 'europe', capacity = 100, node.a = ['192.0.2.2'] }\n\
        policy.p = {}\n";
    let expectation =
        "[[expect]]\nname = 'play'\nclient = { country = ['ID'] }\ndown = ['region:asia']\ngets = ['fra']\n";
    let repo = platform_repo(clusters);
    let dir = repo.path();
    fs::write(dir.join(EXPECTATIONS_FILE), expectation).unwrap();
    run_git(dir, &["add", "."]);
    run_git(dir, &["commit", "--quiet", "-m", "expect a failover"]);

    replace_in_file(dir, CLUSTERS_FILE, "asia", "apac");
    replace_in_file(dir, EXPECTATIONS_FILE, "asia", "apac");
    let output = run_diff(dir, &["--fail-if-broken"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    replace_in_file(dir, CLUSTERS_FILE, "europe", "apac");
    let report = stdout_text(&run_diff(dir, &[]));
    assert!(report.contains("with region:apac down, 100.0% of clients"), "{report}");
}

#[test]
fn review_compares_the_same_machines_and_their_total_excess_in_any_unit() {
    let write_sites = |keys: &str, counts: [u8; 3]| {
        let mut text = "check.web.kind = 'http'\n[policy.p]\n".to_owned();
        for (site, (name, count)) in ["sin", "fra", "iad"].into_iter().zip(counts).enumerate() {
            text += &format!("[cluster.{name}]\nplace = '{name}'\n{}\n", keys.replace("SITE", name));
            text.extend((1..=count).map(|number| format!("node.n{number} = ['192.0.{site}.{number}']\n")));
        }
        text
    };
    let viewers = "capacity_per_node = 2000";
    let links = "capacity_per_node = '10 Gbit/s'";
    let balanced = write_sites(viewers, [4; 3])
        .replace("kind = 'http'", "kind = 'http'\ncheck.web.load.json = '/viewers'");

    let repo = platform_repo(&write_sites(viewers, [4; 3]));
    for (clusters, passes) in [
        (write_sites(&format!("{viewers}\nregion = 'around-SITE'"), [4; 3]), true),
        (balanced, true),
        (write_sites(links, [4; 3]), true),
        (write_sites(links, [2, 4, 4]), false),
        (write_sites("capacity_per_node = 1000", [4; 3]), false),
        (write_sites(viewers, [4; 3]).split("[cluster.iad]").next().unwrap().to_owned(), false),
    ] {
        fs::write(repo.path().join(CLUSTERS_FILE), &clusters).unwrap();
        let output = run_diff(repo.path(), &["--fail-if-broken"]);
        assert_eq!(output.status.success(), passes, "{clusters}{}", stdout_text(&output));
    }
}

/// Flags that gate a pull request.
const GATE_FLAGS: [&str; 3] = ["--fail-if-moved", "5%", "--fail-if-broken"];

/// Paths and new contents of files; `None` deletes the file.
type FileEdits<'e> = &'e [(&'e str, Option<String>)];

/// Getting no answer is worse for a client than moving to another cluster.
#[test]
fn lost_answers_fail_the_gate_and_appear_in_the_first_line() {
    let repo = small_example_repo();
    let dir = repo.path();
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let expectations = fs::read_to_string(root.join(EXPECTATIONS_FILE)).unwrap();
    let without_roles: Vec<&str> =
        expectations.split("\n\n").filter(|text| !text.contains("iad-ingest")).collect();
    fs::write(dir.join(EXPECTATIONS_FILE), without_roles.join("\n\n")).unwrap();
    fs::write(
        dir.join(OTHER_ZONE_FILE),
        "@ 1h SOA ns1 hostmaster 1 1h 15m 2w 5m\n@ 1h NS ns1\nns1 1h A 192.0.2.53\n",
    )
    .unwrap();
    run_git(dir, &["add", "."]);
    run_git(dir, &["commit", "--quiet", "-m", "another zone, and what is expected"]);
    let read = |file: &str| fs::read_to_string(dir.join(file)).unwrap();
    let (clusters, services) = (read(CLUSTERS_FILE), read(SERVICES_FILE));
    let force_down = |line: &str| match line.starts_with("[cluster.") && !line.contains(".node]") {
        true => format!("{line}\noverride = {{ verdict = \"down\", why = \"moving\" }}\n"),
        false => format!("{line}\n"),
    };
    let all_down: String = clusters.lines().map(force_down).collect();
    let services_with =
        |key: &str| services.replace("policy = \"everywhere\"", &format!("policy = \"everywhere\"\n{key}"));
    let without_play = services.split("[service.play]").next().unwrap().to_owned();
    let cases: [(FileEdits<'_>, &str); 5] = [
        (
            &[
                (CLUSTERS_FILE, Some(all_down)),
                (SERVICES_FILE, Some(services_with("all_down = \"servfail\""))),
                (EXPECTATIONS_FILE, None),
            ],
            "100.0% of the clients of ingest.live.example.com. and 1 other service get NO USABLE ANSWER",
        ),
        (
            &[(SERVICES_FILE, Some(without_play)), (EXPECTATIONS_FILE, None)],
            "play-backup.live.example.com. and 1 other name are NO LONGER SERVED",
        ),
        (
            &[(SERVICES_FILE, Some(services_with("ipv6 = \"off\"")))],
            "ingest-backup.live.example.com. AAAA and 3 other names are NO LONGER SERVED",
        ),
        (&[(OTHER_ZONE_FILE, None)], "zone other.example.com. is NO LONGER SERVED"),
        (&[(EXPECTATIONS_FILE, None)], "no clients move to another cluster; 1 guarantee BROKEN"),
    ];
    for (edits, headline) in cases {
        for (file, text) in edits {
            match text {
                Some(text) => fs::write(dir.join(file), text).unwrap(),
                None => fs::remove_file(dir.join(file)).unwrap(),
            }
        }
        let output = run_diff(dir, &GATE_FLAGS);
        let report = stdout_text(&output);
        assert_eq!(output.status.code(), Some(1), "{headline}:\n{report}");
        assert!(
            report.lines().next().is_some_and(|line| line.contains(headline)),
            "`{headline}` is not in the first line:\n{output:?}"
        );
        run_git(dir, &["checkout", "--quiet", "."]);
    }
    fs::remove_file(dir.join(OTHER_ZONE_FILE)).unwrap();
    let headline = "zone other.example.com. is NO LONGER SERVED";
    let markdown = stdout_text(&run_diff(dir, &["--format", "markdown"]));
    assert!(markdown.starts_with(&format!("### {headline}")), "{markdown}");
    let json: Value = serde_json::from_slice(&run_diff(dir, &["--format", "json"]).stdout).unwrap();
    assert!(json["summary"].as_str().unwrap().starts_with(headline), "{json:#}");
}

#[test]
fn name_now_covered_by_a_wildcard_is_not_reported_as_removed() {
    let repo = small_example_repo();
    let dir = repo.path();
    replace_in_file(dir, SERVICES_FILE, "[service.play]", "[service.\"*\"]");
    replace_in_file(dir, SERVICES_FILE, "backup = \"play-backup\"\n", "");
    let output = run_diff(dir, &[&GATE_FLAGS[..], &["--format", "json"]].concat());
    let json: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(json["gone"], json!([]), "{json:#}");
}

/// A service whose clients all move is not hidden by services whose clients stay.
#[test]
fn threshold_applies_to_the_service_with_the_largest_moved_share() {
    let repo = with_small_geoip(copy_example());
    let dir = repo.path();
    let others = (0..24).fold(String::new(), |text, number| {
        text + &format!("[service.s{number}]\npolicy = \"everywhere\"\ncheck = \"edge\"\n")
    });
    let write_services = |cluster: &str| {
        let play = format!(
            "[service.play]\npolicy = \"own\"\ncheck = \"edge\"\n[policy.own]\nclusters = [\"{cluster}\"]\n"
        );
        fs::write(dir.join(SERVICES_FILE), format!("{others}{play}")).unwrap();
    };
    write_services("sin");
    run_git(dir, &["init", "--quiet"]);
    run_git(dir, &["add", "."]);
    run_git(dir, &["commit", "--quiet", "-m", "from Singapore"]);
    write_services("fra");
    let output = run_diff(dir, &GATE_FLAGS[..2]);
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    let expected = "100.0% of the clients of play.live.example.com. move to another cluster";
    assert_eq!(output.status.code(), Some(1), "{}", stdout_text(&output));
    assert!(stderr.contains(&format!("{expected}, exceeding the limit of 5.0%")), "{stderr}");
    assert!(stdout_text(&output).starts_with(expected), "{}", stdout_text(&output));
}

/// With wrong coordinates for Frankfurt, its clients get higher latency, although the new configuration
/// estimates a lower one.
#[test]
fn added_latency_is_relative_to_the_previous_cost() {
    let repo = example_repo();
    let dir = repo.path();
    replace_in_file(dir, CLUSTERS_FILE, "place = [50.11, 8.68]", "place = [1.35, 103.83]");
    let report = stdout_text(&run_diff(dir, &[]));
    assert!(!report.contains("+-") && !report.contains("  <0.1%"), "{report}");
    assert!(report.contains(" more, each below 0.1%"), "{report}");
    let json: Value = serde_json::from_slice(&run_diff(dir, &["--format", "json"]).stdout).unwrap();
    let moves = json["moves"][0]["moves"].as_array().unwrap();
    let from_fra = moves.iter().find(|entry| entry["from"] == "fra").unwrap();
    assert!(from_fra["added_ms"]["median"].as_f64().unwrap() > 0.0, "{from_fra:#}");

    // A rule that prefers Frankfurt for Japan does not make it any closer.
    run_git(dir, &["checkout", "--quiet", "."]);
    let rule = "[[policy.everywhere.rule]]\n";
    let detour = format!("{rule}from = {{ country = [\"JP\"] }}\nprefer = [\"fra\"]\n{rule}");
    let clusters = fs::read_to_string(dir.join(CLUSTERS_FILE)).unwrap().replacen(rule, &detour, 1);
    fs::write(dir.join(CLUSTERS_FILE), clusters).unwrap();
    let json: Value = serde_json::from_slice(&run_diff(dir, &["--format", "json"]).stdout).unwrap();
    let detour = &json["moves"][0]["moves"][0];
    assert_eq!((&detour["to"], &detour["countries"][0]["name"]), (&json!("fra"), &json!("JP")));
    assert!(detour["added_ms"]["median"].as_f64().unwrap() > 100.0, "{detour:#}");
}

/// The configuration refers to its files through a symlink, or the zones directory is a symlink.
#[test]
fn symlinks_in_config_paths_are_followed_within_a_commit() {
    let repo = small_example_repo();
    let dir = repo.path();
    // steerdns.toml refers to the zones through a symlink to the repository.
    let external = tempfile::tempdir().unwrap();
    let link = external.path().join("etc");
    symlink(dir, &link).unwrap();
    let server = fs::read_to_string(dir.join("steerdns.toml")).unwrap();
    let via_link = format!("zones = {:?}\n{server}", link.join("zones"));
    assert_ne!(via_link, server);
    fs::write(dir.join("steerdns.toml"), via_link).unwrap();
    run_git(dir, &["commit", "--quiet", "-am", "by a link"]);
    replace_in_file(dir, ZONE_FILE, "192.0.2.80", "192.0.2.81");
    run_git(dir, &["commit", "--quiet", "-am", "another address"]);
    let report = stdout_text(&run_diff(dir, &["HEAD~1", "HEAD"]));
    assert!(report.contains("192.0.2.80 -> 3600 192.0.2.81"), "{report}");
    // Now the zones directory is a symlink inside the repository.
    fs::write(dir.join("steerdns.toml"), server).unwrap();
    run_git(dir, &["mv", "zones", "of-2026"]);
    symlink("of-2026", dir.join("zones")).unwrap();
    run_git(dir, &["add", "--all"]);
    run_git(dir, &["commit", "--quiet", "-m", "a link"]);
    replace_in_file(dir, "of-2026/live.example.com.zone", "192.0.2.81", "192.0.2.82");
    run_git(dir, &["commit", "--quiet", "-am", "a third address"]);
    let output = run_diff(dir, &["HEAD~1", "HEAD"]);
    assert!(stdout_text(&output).contains("192.0.2.81 -> 3600 192.0.2.82"), "{output:?}");
}

#[test]
fn symlink_that_leaves_the_repository_is_read_from_disk() {
    let repo = small_example_repo();
    let dir = repo.path();
    let external = tempfile::tempdir().unwrap();
    let geofeed = external.path().join("own.csv");
    fs::write(&geofeed, "11.0.0.0/12,SG,,,\n").unwrap();
    symlink(&geofeed, dir.join("own.csv")).unwrap();
    replace_in_file(dir, "steerdns.toml", "\n[geoip]\n", "\n[geoip]\ngeofeeds = [\"own.csv\"]\n");
    run_git(dir, &["add", "--all"]);
    run_git(dir, &["commit", "--quiet", "-m", "our own networks"]);
    replace_in_file(dir, ZONE_FILE, "192.0.2.80", "192.0.2.81");
    let output = run_diff(dir, &["HEAD"]);
    assert!(stdout_text(&output).contains("192.0.2.80 -> 3600 192.0.2.81"), "{output:?}");
}

/// Git runs commands named in a repository's configuration. Another user's repository must not run them with
/// our privileges.
#[test]
fn repository_owned_by_another_user_is_rejected() {
    if !Uid::effective().is_root() {
        report_skipped("only root can change the owner of a repository");
        return;
    }
    let repo = small_example_repo();
    let dir = repo.path();
    let owner = nix::unistd::User::from_name("nobody").unwrap().unwrap();
    for entry in [dir.to_owned(), dir.join(".git"), dir.join(".git/config")] {
        std::os::unix::fs::chown(entry, Some(owner.uid.as_raw()), None).unwrap();
    }
    let output = run_diff(dir, &[]);
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains("owned by another user") && stderr.contains("safe.directory"), "{stderr}");
}

#[test]
fn config_that_fails_to_load_is_reported_with_its_errors() {
    let repo = small_example_repo();
    let dir = repo.path();
    let expect_failure = |args: &[&str]| {
        let output = run_diff(dir, args);
        assert_eq!(output.status.code(), Some(1), "{args:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    assert!(expect_failure(&["nothing-such"]).contains("`nothing-such` is neither a directory nor a commit"));
    replace_in_file(dir, SERVICES_FILE, "policy = \"everywhere\"", "policy = \"nowhere\"");
    let stderr = expect_failure(&[]);
    assert!(stderr.contains("nowhere") && stderr.contains("live.example.com.toml"), "{stderr}");
    run_git(dir, &["commit", "--quiet", "-am", "a mistake"]);
    run_git(dir, &["checkout", "--quiet", "HEAD~1", "--", "."]);
    let repair = stdout_text(&run_diff(dir, &["HEAD", "--fail-if-broken"]));
    assert!(repair.starts_with("no clients move") && repair.contains("old version is `HEAD~1`"), "{repair}");
    let stderr = expect_failure(&["HEAD~1", "HEAD"]);
    assert!(
        stderr.contains("cannot load the configuration at commit ") && stderr.contains("nowhere"),
        "{stderr}"
    );
    // Files that Git ignores are read from disk.
    fs::write(dir.join(".gitignore"), "geoip/rtt.csv\n").unwrap();
    run_git(dir, &["rm", "--quiet", "--cached", "geoip/rtt.csv"]);
    run_git(dir, &["add", "."]);
    run_git(dir, &["commit", "--quiet", "-m", "measured elsewhere"]);
    assert_eq!(stdout_text(&run_diff(dir, &["HEAD"])), "no clients move to another cluster\n");
    let not_a_repo = tempfile::tempdir().unwrap();
    let output = run_diff(not_a_repo.path(), &[]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("no Git repository"));
}

#[test]
fn unchanged_serial_of_a_zone_with_secondaries_is_reported() {
    let repo = small_example_repo();
    let dir = repo.path();
    let transfers = "[transfer]\nallow = [\"192.0.2.0/24\"]\n";
    let services = fs::read_to_string(dir.join(SERVICES_FILE)).unwrap();
    fs::write(dir.join(SERVICES_FILE), format!("{transfers}{services}")).unwrap();
    if !run_diff(dir, &[".", "."]).status.success() {
        panic!("{}", String::from_utf8_lossy(&run_diff(dir, &[".", "."]).stderr));
    }
    run_git(dir, &["commit", "--quiet", "-am", "secondaries"]);
    replace_in_file(dir, ZONE_FILE, "192.0.2.80", "192.0.2.81");
    let report = stdout_text(&run_diff(dir, &[]));
    assert!(
        report.contains("! the serial of live.example.com. did not increase (2025010101 -> 2025010101)"),
        "{report}"
    );
    replace_in_file(dir, ZONE_FILE, "2025010101", "2025010102");
    let report = stdout_text(&run_diff(dir, &[]));
    assert!(!report.contains("serial") && report.contains("*.docs.live.example.com. A"), "{report}");
}

#[test]
fn slower_check_lists_the_ttl_that_it_needs() {
    let repo = init_repo(with_small_geoip(copy_example()));
    replace_in_file(
        repo.path(),
        "zones/clusters.toml",
        "[check.edge]\n",
        "[check.edge]\ninterval = \"2s\"\n",
    );
    let output = run_diff(repo.path(), &["--fail-if-broken"]);

    let report = stdout_text(&output);
    assert!(output.status.success(), "{report}");
    assert!(report.contains("  ~ play.live.example.com.: ttl 5s -> ttl 8s"), "{report}");
}

#[test]
fn switching_to_the_region_table_reports_moved_clients() {
    let [old, new] = [copy_example(), copy_example()];
    replace_in_file(new.path(), "steerdns.toml", "builtin = \"countries\"", "builtin = \"regions\"");
    let [old_path, new_path] = [&old, &new].map(|directory| directory.path().to_str().unwrap());
    let json: Value =
        serde_json::from_slice(&run_diff(new.path(), &[old_path, new_path, "--format", "json"]).stdout)
            .unwrap();
    let moves = json["moves"][0]["moves"].as_array().unwrap();
    let west = moves.iter().find(|entry| entry["to"] == "pdx").unwrap();
    assert_eq!(west["countries"][0]["name"], "US", "{west:#}");
}

/// The reported share is the share of clients whose answers differ.
#[test]
fn reported_shares_match_the_real_answers() {
    let [old, new] = [copy_example(), copy_example()];
    let dir = new.path();
    replace_in_file(dir, CLUSTERS_FILE, "place = [50.11, 8.68]", "place = [1.35, 103.83]");
    replace_in_file(
        dir,
        CLUSTERS_FILE,
        "from = { country = [\"ID\"] }\nprefer = [\"jkt\", \"sin\"]",
        "from = { country = [\"US\"] }\nprefer = [\"gru\"]",
    );
    let configs = [old.path(), dir].map(|directory| {
        let loaded = ConfigLoader::new(&directory.join("steerdns.toml")).load().unwrap();
        (Arc::new(loaded.plan), loaded.geo_data.build_location_table())
    });
    let snapshots = [0, 1].map(|i| Snapshot::all_up(Arc::clone(&configs[i].0)));
    let side = |i: usize| DiffSide {
        snapshot: &snapshots[i],
        locations: &configs[i].1,
        zones: &[],
        format_record: &render::format_record,
    };
    let change = ChangeReport::new(&side(0), &side(1), None, &mut MapOverlays::new(side(1).locations));
    let service_moves = change.moves.iter().find(|service_moves| service_moves.types.contains(&"A")).unwrap();
    let (mut sampled, mut moved) = (0.0, 0.0);
    let mut rng = SeededRng::new(17);
    while sampled < 40_000.0 {
        let address = Ipv4Addr::from(rng.next_u64() as u32);
        if !is_client(address, &configs[1].1) {
            continue;
        }
        let [old_cluster, new_cluster] = [0, 1].map(|i| chosen_cluster(&snapshots[i], address));
        sampled += 1.0;
        moved += if old_cluster == new_cluster { 0.0 } else { 1.0 };
    }
    let observed = moved / sampled;
    assert!(
        observed > 0.02 && (observed - service_moves.moved.ipv4).abs() < 0.01,
        "{observed} of the answers changed, but the report says {}",
        service_moves.moved.ipv4
    );
    let sum: f64 = service_moves.moves.iter().map(|entry| entry.part.ipv4).sum();
    assert!((sum - service_moves.moved.ipv4).abs() < 1e-9);
}

/// Returns whether `address` counts as a client: it is public and has a known location.
fn is_client(address: Ipv4Addr, locations: &LocationTable) -> bool {
    let [first, ..] = address.octets();
    let special = address.is_private()
        || address.is_loopback()
        || address.is_link_local()
        || first == 0
        || first >= 224;
    !special && locations.lookup(IpAddr::V4(address)).country.is_some()
}

/// Returns the key of the cluster that serves a client at `address`.
fn chosen_cluster(snapshot: &Snapshot, address: Ipv4Addr) -> Arc<str> {
    let plan: &Plan = &snapshot.plan;
    let route = plan
        .routes
        .iter()
        .find(|route| route.family == steerdns_core::topology::cluster::IpFamily::V4)
        .unwrap();
    let subnet = ClientSubnet::new(IpAddr::V4(address), 24).unwrap();
    let client = plan.identify_client(route, Some(&subnet), IpAddr::V4(address));
    let choice = snapshot.choose_cluster(route, &plan.map_client(route, &client)).unwrap();
    Arc::clone(&plan.inventory.cluster(choice.cluster).key)
}

#[test]
fn shallow_clone_error_explains_how_to_fetch_the_missing_commit() {
    let repo = small_example_repo();
    run_git(repo.path(), &["branch", "base"]);
    run_git(repo.path(), &["commit", "--quiet", "--allow-empty", "-m", "later"]);
    let clone = tempfile::tempdir().unwrap();
    let dir = clone.path();
    run_git(dir, &["clone", "--quiet", "--depth=1", &format!("file://{}", repo.path().display()), "."]);
    let diff_stderr = |name: &str| String::from_utf8(run_diff(dir, &[name]).stderr).unwrap();
    let stderr = diff_stderr("origin/base");
    assert!(stderr.contains("a shallow clone") && stderr.contains("`fetch-depth: 0`"), "{stderr}");
    assert!(diff_stderr("HEAD^").contains("a shallow clone"));

    let fetch_command = stderr.split('`').find(|span| span.starts_with("git fetch")).unwrap();
    assert!(
        Command::new("sh").args(["-c", fetch_command]).current_dir(dir).output().unwrap().status.success()
    );
    assert!(run_diff(dir, &["origin/base"]).status.success());
    assert!(diff_stderr("base").ends_with("did you mean `origin/base`?\n"), "{}", diff_stderr("base"));
    assert!(!diff_stderr("nothing-such").contains("shallow"));
}

#[test]
fn markdown_characters_in_names_are_escaped() {
    let repo = small_example_repo();
    let dir = repo.path();
    replace_in_file(dir, SERVICES_FILE, "[service.play]", "[service.\"a|<b>_@c\"]");
    run_git(dir, &["commit", "--quiet", "--all", "-m", "an odd name"]);
    replace_in_file(dir, SERVICES_FILE, "[service.\"a|<b>_@c\"]", "[service.play]");
    let markdown = stdout_text(&run_diff(dir, &["--format", "markdown"]));
    let name = r"a\|\<b>\_\\@&#8203;c.live.example.com.";
    assert!(markdown.starts_with(&format!("### {name} is NO LONGER SERVED")), "{markdown}");
    assert!(markdown.contains(&format!("\n- {name} is no longer served\n")), "{markdown}");
}

#[test]
fn released_configuration_compared_with_itself_shows_nothing() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let releases = fs::read_dir(root.join("tests/compat/releases")).unwrap();
    let configs = releases.map(|release| release.unwrap().path().join("config/steerdns.toml"));
    let loadable: Vec<_> = configs.filter(|config| ConfigLoader::new(config).load().is_ok()).collect();
    assert!(loadable.len() > 1, "{loadable:?}");

    for config in loadable {
        assert_eq!(
            diff_files(&config, &config)["summary"],
            "no clients move to another cluster",
            "{config:?}"
        );
    }
}

fn diff_files(old: &Path, new: &Path) -> Value {
    let args = ["diff", old.to_str().unwrap(), new.to_str().unwrap(), "--format", "json"];
    serde_json::from_slice(&crate::support::server_process::run_steerdns(&args, new).stdout).unwrap()
}

#[test]
fn diff_reports_what_an_edit_does_and_nothing_else() {
    let texts = [
        (
            "clusters.toml",
            "check.web.kind = 'http'\n\
            cluster.fra = { place = 'Frankfurt', node.a = ['192.0.2.1'] }\n\
            cluster.sin = { place = 'Singapore', node.b = ['192.0.2.2'] }\n\
            cluster.ams.place = 'Amsterdam'",
        ),
        ("x.test.toml", "service.ingest.check = 'web'\nservice.'*.play'.check = 'web'"),
        ("x.test.zone", "$TTL 1h\n@ SOA ns.example. h 1 1h 15m 2w 5m\n@ NS ns.example.\n; more\n"),
        (
            "k8s.test.toml",
            "[dynamic]\nfrom.ams = 'ams'\nnetworks = ['192.0.2.0/24']\nservice.check = 'web'\nname.app = {}",
        ),
        ("k8s.test.zone", "$TTL 1h\n@ SOA ns.example. h 1 1h 15m 2w 5m\n@ NS ns.example.\n"),
    ];
    let server = format!(
        "listen = ['127.0.0.1:0']\nkey.ams.secret = '{}A='\ngeoip.databases = ['countries.mmdb']\n",
        "a".repeat(42)
    );
    let write = |from: &str, to: &str| {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("zones")).unwrap();
        fs::write(directory.path().join("steerdns.toml"), &server).unwrap();
        fs::write(directory.path().join("countries.mmdb"), crate::support::countries::build_database())
            .unwrap();
        for (name, text) in texts {
            fs::write(directory.path().join("zones").join(name), text.replace(from, to)).unwrap();
        }
        directory
    };
    let edit = |from: &str, to: &str| {
        let [old, new] = [write(from, from), write(from, to)];
        diff_files(&old.path().join("steerdns.toml"), &new.path().join("steerdns.toml"))
    };

    assert_eq!(edit("web", "web")["summary"], "no clients move to another cluster");
    assert_eq!(edit("name.app = {}", "")["broken"], Value::Array(Vec::new()));

    assert_eq!(edit("cluster.fra", "cluster.frankfurt")["moved"], 0.0);
    let replaced = edit(
        "fra = { place = 'Frankfurt', node.a = ['192.0.2.1']",
        "rhine = { place = 'Frankfurt', node.a = ['192.0.2.9']",
    );
    assert!(replaced["moved"].as_f64().unwrap() > 0.1, "{replaced}");

    let services =
        &edit("service.'*.play'.check", "service.'*.play'.ecs = false\nservice.'*.play'.check")["services"];
    assert_eq!((services.as_array().unwrap().len(), &services[0]["what"]), (1, &"*.play.x.test.".into()));

    let masked = edit("; more", "_acme-challenge.news.play CNAME a.example.");
    assert!(
        masked["broken"][0].as_str().unwrap().starts_with("news.play.x.test. has no address"),
        "{masked}"
    );
}
