//! Expectations: `steerdns check` by hand and in a git hook, as docs/expectations.md describes.
#![cfg(unix)]

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use crate::support::git::Repository;
use crate::support::served::{steerdns, without_age_note};
use tempfile::TempDir;

const EXPECTED: &str = "zones/live.example.com.expect.toml";

fn ours(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// The example's files, in a temporary directory.
fn example() -> TempDir {
    let scratch = tempfile::tempdir().unwrap();
    for directory in ["zones", "geoip"] {
        fs::create_dir(scratch.path().join(directory)).unwrap();
    }
    let zones = fs::read_dir(ours("zones")).unwrap().map(|entry| entry.unwrap().file_name());
    let zones: Vec<String> = zones.map(|name| format!("zones/{}", name.to_str().unwrap())).collect();
    for name in zones.iter().map(String::as_str).chain(["steerdns.toml", "geoip/rtt.csv"]) {
        fs::copy(ours(name), scratch.path().join(name)).unwrap();
    }
    scratch
}

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// The result of `check` for the example with these expectations, one error a line.
fn check(expectations: &str) -> (bool, Vec<String>) {
    let world = example();
    fs::write(world.path().join(EXPECTED), expectations).unwrap();
    let output = steerdns(&["check", "--format", "short"], &world.path().join("steerdns.toml"));
    let within = format!("{}/zones/live.example.com.expect.toml:", world.path().display());
    (
        output.status.success(),
        without_age_note(&said(&output)).map(|line| line.replace(&within, "")).collect(),
    )
}

/// The text of the page between this line and the next ```` ``` ````.
fn quoted(from: &str) -> String {
    let page = fs::read_to_string(ours("docs/expectations.md")).unwrap();
    let (_, rest) = page.split_once(from).unwrap_or_else(|| panic!("`{from}` is not in the page"));
    rest.split("```").next().unwrap().to_owned()
}

#[test]
fn the_example_is_as_it_is_expected_to_be() {
    let output = steerdns(&["check", "--strict"], &ours("steerdns.toml"));
    assert!(
        output.status.success() && said(&output).contains("\n4 expectations hold\n"),
        "{}",
        said(&output)
    );
}

#[test]
fn who_gets_something_else_is_told_with_the_reason() {
    let world = example();
    let text = "[[expect]]\nname = \"www\"\nclient = \"175.139.142.9\"\ndown = [\"sin\"]\ngets = [\"jkt\"]\n";
    fs::write(world.path().join(EXPECTED), text).unwrap();
    let output = steerdns(&["check"], &world.path().join("steerdns.toml"));
    let said = said(&output);
    assert!(!output.status.success());
    for words in [
        "error: `www.live.example.com.` A with `sin` down: 175.139.142.0/24 gets `sgn`, not `jkt`",
        "live.example.com.expect.toml:5:8",
        "5 | gets = [\"jkt\"]",
        "= note: place continent AS, country MY",
        "= note: policy everywhere: sin 6ms dead 0/3, sgn 21ms up 2/2",
    ] {
        assert!(said.contains(words), "{words} is not in:\n{said}");
    }
}

#[test]
fn a_country_is_all_of_its_clients_and_a_share_of_them_may_be_enough() {
    let of = |client: &str, more: &str| format!("[[expect]]\nname = \"play\"\nclient = {client}\n{more}\n");
    // Half of the addresses are in Malaysia, half in Germany.
    let halves = "{ prefix = [\"175.136.0.0/16\", \"87.128.0.0/16\"] }";
    let text = of("{ country = [\"DE\"] }", "gets = [\"fra\"]")
        + &of("{ country = [\"DE\"], continent = [\"AS\"] }", "gets = [\"fra\"]")
        + &of(halves, "gets = [\"region:europe\"]")
        + &of(halves, "gets = [\"region:europe\"]\nshare = 0.5")
        + &of(halves, "gets = [\"region:europe\"]\nshare = 0.6")
        + &of("\"175.136.0.0/16\"", "gets = [\"sin\", \"jkt\", \"sgn\"]")
        + &of("\"0.0.0.0/0\"", "down = [\"*\"]\ngets = [\"*\"]");
    let (holds, said) = check(&text);
    assert!(!holds);
    let expected = [
        "8:8: warning: no source places any client there, so that their answer is unknown",
        "12:8: error: `play.live.example.com.` A: 50 % of these clients get `region:europe`, not all: 175.136.192.0/24 gets `sin`",
        "21:8: error: `play.live.example.com.` A: 50 % of these clients get `region:europe`, not 60 %: 175.136.192.0/24 gets `sin`",
    ];
    assert_eq!(said[..3], expected, "{said:#?}");
    assert!(
        said[3].starts_with("31:8: error: ")
            && said[3].contains(" with `*` down: 0 % of these clients get `*`")
    );
    assert!(said[3].contains("gets dead nodes of ") && said.len() == 4, "{said:#?}");
}

#[test]
fn addresses_are_all_that_are_given_and_no_others() {
    let of = |who: &str, name: &str, addresses: &str| {
        format!("[[expect]]\nname = \"{name}\"\n{who}\naddresses = [{addresses}]\n")
    };
    let sin = "\"192.0.2.11\", \"192.0.2.12\", \"192.0.2.13\"";
    let text = of("client = \"175.139.142.0/24\"", "play", sin)
        + &of("client = \"175.139.142.0/24\"", "play", "\"192.0.2.11\", \"192.0.2.12\"")
        + &of("client = \"175.139.142.0/24\"", "play", &format!("{sin}, \"192.0.2.14\""))
        // A streamer gets two of them; a resolver that asks for many gets all in turn.
        + &of("resolver = \"175.139.142.0/24\"", "ingest", sin)
        + &of("client = \"175.139.142.0/24\"", "docs", sin);
    let (holds, said) = check(&text);
    let expected = [
        "8:13: error: `play.live.example.com.` A: `192.0.2.13` is answered too: 175.139.142.0/24",
        "12:13: error: `play.live.example.com.` A: `192.0.2.14` is not answered: 175.139.142.0/24",
        "20:13: error: `docs.live.example.com.` has no A",
    ];
    assert_eq!((holds, &said[..]), (false, &expected.map(str::to_owned)[..]));
}

/// Runs git with `steerdns` in its PATH.
fn git(top: &Path, words: &[&str]) -> Output {
    let program = Path::new(env!("CARGO_BIN_EXE_steerdns")).parent().unwrap();
    let path = format!("{}:{}", program.display(), std::env::var("PATH").unwrap());
    let mut command = Command::new("git");
    command.arg("-C").arg(top).args(words).stdin(Stdio::null()).env_clear().env("PATH", path);
    command.env("GIT_CONFIG_GLOBAL", "/dev/null").env("GIT_CONFIG_SYSTEM", "/dev/null").output().unwrap()
}

#[test]
fn a_hook_keeps_a_commit_out_that_breaks_an_expectation() {
    let world = example();
    let repository = Repository::new(world.path());
    let hook = world.path().join(".git/hooks/pre-commit");
    fs::create_dir_all(hook.parent().unwrap()).unwrap();
    fs::write(&hook, quoted("in the repository of the files:\n\n```sh\n")).unwrap();
    fs::set_permissions(&hook, fs::Permissions::from_mode(0o755)).unwrap();
    repository.git(&["add", "--all"]);
    let good = git(world.path(), &["commit", "--message", "The example"]);
    assert!(good.status.success(), "{}", said(&good));

    // Somebody changes the files for Malaysia, but corrects them only in the working tree.
    let clusters = world.path().join("zones/clusters.toml");
    let before = fs::read_to_string(&clusters).unwrap();
    let rule = "[[policy.everywhere.rule]]\nfrom = { country = [\"MY\"] }\nprefer = [\"bkk\"]\n";
    fs::write(&clusters, format!("{before}{rule}")).unwrap();
    repository.git(&["add", "--all"]);
    fs::write(&clusters, &before).unwrap();
    let bad = git(world.path(), &["commit", "--message", "Malaysia to Bangkok"]);
    assert!(
        !bad.status.success() && said(&bad).contains("175.139.142.0/24 gets `bkk`, not `sin`"),
        "{}",
        said(&bad)
    );
    assert_eq!(repository.git(&["rev-list", "--count", "HEAD"]), "1");
}
