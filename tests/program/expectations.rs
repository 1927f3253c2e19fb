//! Tests expectations with `steerdns check`, run manually and from a Git hook, as described in
//! docs/reloads.md.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use crate::support::git::TestRepository;
use crate::support::repo_path;
use crate::support::server_process::{combined_output, run_steerdns, without_age_note};
use tempfile::TempDir;

const EXPECTATIONS_FILE: &str = "zones/live.example.com.expect.toml";

/// Copies the example configuration to a temporary directory.
fn copy_example() -> TempDir {
    let scratch = tempfile::tempdir().unwrap();
    for directory in ["zones", "geoip"] {
        fs::create_dir(scratch.path().join(directory)).unwrap();
    }
    let zones = fs::read_dir(repo_path("zones")).unwrap().map(|entry| entry.unwrap().file_name());
    let zones: Vec<String> = zones.map(|name| format!("zones/{}", name.to_str().unwrap())).collect();
    for name in zones.iter().map(String::as_str).chain(["steerdns.toml", "geoip/rtt.csv"]) {
        fs::copy(repo_path(name), scratch.path().join(name)).unwrap();
    }
    scratch
}

/// Runs `check` on the example with these expectations. Returns whether it passed, and one line per
/// diagnostic.
fn check_expectations(expectations: &str) -> (bool, Vec<String>) {
    let dir = copy_example();
    fs::write(dir.path().join(EXPECTATIONS_FILE), expectations).unwrap();
    let output = run_steerdns(&["check", "--format", "short"], &dir.path().join("steerdns.toml"));
    let path_prefix = format!("{}/zones/live.example.com.expect.toml:", dir.path().display());
    (
        output.status.success(),
        without_age_note(&combined_output(&output)).map(|line| line.replace(&path_prefix, "")).collect(),
    )
}

#[test]
fn example_meets_its_expectations() {
    let output = run_steerdns(&["check", "--strict"], &repo_path("steerdns.toml"));
    assert!(
        output.status.success() && combined_output(&output).contains("\n5 expectations hold\n"),
        "{}",
        combined_output(&output)
    );
}

#[test]
fn ten_thousand_expectations_by_country_fit_in_a_gigabyte() {
    let dir = copy_example();
    let expectation = "[[expect]]\nname = 'www'\nclient = { country = ['US'] }\ngets = ['*']\n";
    fs::write(dir.path().join(EXPECTATIONS_FILE), expectation.repeat(10_000)).unwrap();

    let mut check = Command::new("sh");
    check.args(["-c", "ulimit -d 1000000 && exec \"$0\" check", env!("CARGO_BIN_EXE_steerdns")]);
    let output = combined_output(&check.current_dir(dir.path()).output().unwrap());
    assert!(output.contains("\n10000 expectations hold\n"), "{output:.2000}");
}

#[test]
fn failed_expectation_is_reported_with_the_reason() {
    let dir = copy_example();
    let text = "[[expect]]\nname = \"www\"\nclient = \"175.139.142.9\"\ndown = [\"sin\"]\ngets = [\"sgn\"]\n";
    fs::write(dir.path().join(EXPECTATIONS_FILE), text).unwrap();
    let output = run_steerdns(&["check"], &dir.path().join("steerdns.toml"));
    let report = combined_output(&output);
    assert!(!output.status.success());
    for expected in [
        "error: `www.live.example.com.` A with `sin` down: expected `sgn`, but 175.139.142.0/24 gets `jkt`",
        "live.example.com.expect.toml:5:8",
        "5 | gets = [\"sgn\"]",
        "= note: place continent AS, country MY",
        "= note: policy everywhere for edge: sin 7ms down 0/3, jkt 22ms up 2/2",
    ] {
        assert!(report.contains(expected), "{expected} is not in:\n{report}");
    }
}

#[test]
fn expectation_covers_all_matching_clients_unless_a_share_is_set() {
    let expectation =
        |client: &str, keys: &str| format!("[[expect]]\nname = \"play\"\nclient = {client}\n{keys}\n");
    // Half of the addresses are in Malaysia, half in Germany.
    let halves = "{ prefix = [\"175.136.0.0/16\", \"87.128.0.0/16\"] }";
    let text = expectation("{ country = [\"DE\"] }", "gets = [\"fra\"]")
        + &expectation("{ country = [\"DE\"], continent = [\"AS\"] }", "gets = [\"fra\"]")
        + &expectation(halves, "gets = [\"region:europe\"]")
        + &expectation(halves, "gets = [\"region:europe\"]\nshare = 0.5")
        + &expectation(halves, "gets = [\"region:europe\"]\nshare = 0.6")
        + &expectation("\"175.136.0.0/16\"", "gets = [\"sin\", \"jkt\", \"sgn\"]")
        + &expectation("\"0.0.0.0/0\"", "down = [\"*\"]\ngets = [\"*\"]");
    let (passed, lines) = check_expectations(&text);
    assert!(!passed);
    let expected = [
        "8:8: warning: cannot evaluate this expectation: no matching clients in any geolocation source",
        "12:8: error: `play.live.example.com.` A: expected all matching clients to get `region:europe`, \
         but the actual share is 50%; for example, 175.136.0.0/24 gets `sin`",
        "21:8: error: `play.live.example.com.` A: expected at least 60% of matching clients to get \
         `region:europe`, but the actual share is 50%; for example, 175.136.0.0/24 gets `sin`",
    ];
    assert_eq!(lines[..3], expected, "{lines:#?}");
    assert!(
        lines[3].starts_with("31:8: error: ")
            && lines[3].contains(
                " with `*` down: expected all matching clients to get `*`, but the actual share is 0%"
            )
    );
    assert!(lines[3].contains("gets unhealthy nodes in ") && lines.len() == 4, "{lines:#?}");
}

#[test]
fn expected_addresses_must_match_exactly() {
    let expectation = |source: &str, name: &str, addresses: &str| {
        format!("[[expect]]\nname = \"{name}\"\n{source}\naddresses = [{addresses}]\n")
    };
    let sin = "\"192.0.2.11\", \"192.0.2.12\", \"192.0.2.13\"";
    let london_ingest = "\"203.0.113.21\", \"203.0.113.22\", \"203.0.113.23\"";
    let text = expectation("client = \"175.139.142.0/24\"", "play", sin)
        + &expectation("client = \"175.139.142.0/24\"", "play", "\"192.0.2.11\", \"192.0.2.12\"")
        + &expectation("client = \"175.139.142.0/24\"", "play", &format!("{sin}, \"192.0.2.14\""))
        // A streamer gets two of the addresses; a resolver with many clients gets all of them in rotation.
        + &expectation("resolver = \"87.128.0.0/24\"", "ingest", london_ingest)
        + &expectation("client = \"175.139.142.0/24\"", "docs", sin);
    let (passed, lines) = check_expectations(&text);
    let expected = [
        "8:13: error: `play.live.example.com.` A: the answer for 175.139.142.0/24 also contains `192.0.2.13`",
        "12:13: error: `play.live.example.com.` A: the answer for 175.139.142.0/24 is missing `192.0.2.14`",
        "20:13: error: `docs.live.example.com.` has no A records",
    ];
    assert_eq!((passed, &lines[..]), (false, &expected.map(str::to_owned)[..]));
}

/// Runs Git in `repo_root`, with `steerdns` in its PATH.
fn run_git(repo_root: &Path, args: &[&str]) -> Output {
    let program = Path::new(env!("CARGO_BIN_EXE_steerdns")).parent().unwrap();
    let path = format!("{}:{}", program.display(), std::env::var("PATH").unwrap());
    let mut command = Command::new("git");
    command.arg("-C").arg(repo_root).args(args).stdin(Stdio::null()).env_clear().env("PATH", path);
    command.env("GIT_CONFIG_GLOBAL", "/dev/null").env("GIT_CONFIG_SYSTEM", "/dev/null").output().unwrap()
}

#[test]
fn pre_commit_hook_rejects_a_commit_that_breaks_an_expectation() {
    let dir = copy_example();
    let repository = TestRepository::new(dir.path());
    let hook = dir.path().join(".git/hooks/pre-commit");
    fs::create_dir_all(hook.parent().unwrap()).unwrap();
    fs::copy(repo_path("packaging/ci/pre-commit"), &hook).unwrap();
    fs::set_permissions(&hook, fs::Permissions::from_mode(0o755)).unwrap();
    repository.run_git(&["add", "--all"]);
    let good = run_git(dir.path(), &["commit", "--message", "The example"]);
    assert!(good.status.success(), "{}", combined_output(&good));

    // Stage a change that reroutes Malaysia, then revert it in the working tree only.
    let clusters = dir.path().join("zones/clusters.toml");
    let before = fs::read_to_string(&clusters).unwrap();
    let rule = "[[policy.everywhere.rule]]\nfrom = { country = [\"MY\"] }\nprefer = [\"bkk\"]\n";
    fs::write(&clusters, format!("{before}{rule}")).unwrap();
    repository.run_git(&["add", "--all"]);
    fs::write(&clusters, &before).unwrap();
    let bad = run_git(dir.path(), &["commit", "--message", "Malaysia to Bangkok"]);
    assert!(
        !bad.status.success()
            && combined_output(&bad).contains("expected `sin`, but 175.139.142.0/24 gets `bkk`"),
        "{}",
        combined_output(&bad)
    );
    assert_eq!(repository.run_git(&["rev-list", "--count", "HEAD"]), "1");
}
