//! Tests zones that are synced from a Git repository: `[git]` and `steerdns rollback`.

use crate::support::report_missing;
use crate::support::report_skipped;
use std::fs;
use std::io;
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::unistd::Uid;

use super::commits::query_commit;
use super::query_loop::{with_query_load, write_config_variant};
use crate::support::dns_client::TestQuery;
use crate::support::fixture::{SERVER_TOML, SINGAPORE, ServerFixture, ZONE_TEXT, fetch_status, resolve_play};
use crate::support::git::TestRepository;
use crate::support::server_process::{
    ServerProcess, combined_output, run_steerdns, wait_until, wait_until_with_details,
};

pub(crate) const ZONE_FILE: &str = "upstream/zones/live.example.com.zone";
const SERVICES_FILE: &str = "upstream/zones/live.example.com.toml";

/// Returns a fixture whose zones and geofeed are in a repository next to steerdns.toml.
pub(crate) fn git_fixture() -> (ServerFixture, TestRepository) {
    let fixture = ServerFixture::new();
    fs::create_dir(fixture.path("upstream")).unwrap();
    for name in ["zones", "own.csv", "countries.mmdb"] {
        fs::rename(fixture.path(name), fixture.path(&format!("upstream/{name}"))).unwrap();
    }
    write_git_config(&fixture, "upstream", "");
    let repository = TestRepository::new(&fixture.path("upstream"));
    (fixture, repository)
}

/// Configures the server to follow `repository`. `extra` is appended to the `[git]` table.
pub(crate) fn write_git_config(fixture: &ServerFixture, repository: &str, extra: &str) {
    fixture.write_file(
        "steerdns.toml",
        &format!("{SERVER_TOML}[git]\nrepository = \"{repository}\"\ninterval = \"1s\"\n{extra}"),
    );
}

/// Commits a zone whose `which` TXT record holds `marker`, and returns the commit ID.
pub(crate) fn commit_marker(fixture: &ServerFixture, repository: &TestRepository, marker: &str) -> String {
    fixture.write_file(ZONE_FILE, &format!("{ZONE_TEXT}which TXT \"{marker}\"\n"));
    repository.commit_all(marker)
}

/// Returns the text of the `which` TXT record, or an empty string if there is none.
pub(crate) fn query_marker(server: &ServerProcess) -> String {
    let answers = server.query(&TestQuery::new("which.live.example.com.", "TXT")).answers();
    answers.first().map_or(String::new(), |line| line.rsplit(' ').next().unwrap().to_owned())
}

/// Waits until commit `id` is active, and asserts that the zone serves its `marker`.
fn wait_for_commit(server: &ServerProcess, id: &str, marker: &str) {
    wait_until_with_details(
        &format!("{marker} is served"),
        || query_commit(server) == id,
        || format!("{:#?}", server.log_messages()),
    );
    assert_eq!(query_marker(server), marker);
}

/// Waits until an alert of this kind is present or absent. Returns its summary, or an empty string if it is
/// absent.
fn wait_for_alert(server: &ServerProcess, kind: &str, is_present: bool) -> String {
    let find_summary = || {
        let alerts = fetch_status(server)["alerts"].as_array().unwrap().clone();
        alerts
            .iter()
            .find(|alert| alert["alert"] == kind)
            .map(|alert| alert["summary"].as_str().unwrap().to_owned())
    };
    wait_until_with_details(
        &format!("{kind}: {is_present}"),
        || find_summary().is_some() == is_present,
        || format!("{:#?}", server.log_messages()),
    );
    find_summary().unwrap_or_default()
}

/// Runs `steerdns rollback` and returns whether it succeeded, and its output.
fn run_rollback(server: &ServerProcess, args: &[&str]) -> (bool, String) {
    let output = server.run_cli(&[&["rollback"], args].concat());
    (output.status.success(), combined_output(&output))
}

#[test]
fn rollback_skips_unrelated_commits_but_not_a_change_of_a_geofeed() {
    let (fixture, repository) = git_fixture();
    let one = commit_marker(&fixture, &repository, "one");
    let server = fixture.start_warm_server();
    wait_for_commit(&server, &one, "one");
    let two = commit_marker(&fixture, &repository, "two");
    wait_for_commit(&server, &two, "two");

    let geofeed = fs::read_to_string(fixture.path("upstream/own.csv")).unwrap() + "11.200.0.0/16,DE,,,\n";
    for (file, text) in
        [("own.csv", geofeed.as_str()), ("README.md", "Zones\n"), ("zones/README.md", "Zones\n")]
    {
        fixture.write_file(&format!("upstream/{file}"), text);
        let id = repository.commit_all(file);
        server.cli_stdout(&["reload"]);
        wait_for_commit(&server, &id, "two");
    }

    for expected in [two, one] {
        let (is_success, output) = run_rollback(&server, &["--reason", "a test"]);
        assert!(is_success, "{output}");
        assert_eq!(query_commit(&server), expected);
    }
}

#[test]
fn rollback_undoes_only_the_change_of_an_inventory_file() {
    let (fixture, repository) = git_fixture();
    let cluster = "[cluster.nrt]\nplace = 'Tokyo'\ninventory = { file = '../nrt.json', networks = ['127.0.0.0/8'], max = 5 }\n";
    fixture.write_file("upstream/zones/clusters.toml", &fixture.clusters_toml(&["sin-1", "sin-2"], cluster));
    fixture.write_file("upstream/nrt.json", r#"[{"targets": ["127.0.0.5"]}]"#);
    let good = commit_marker(&fixture, &repository, "one");
    let server = fixture.start_server();
    wait_for_commit(&server, &good, "one");

    fs::create_dir(fixture.path("upstream/zones/scripts")).unwrap();
    for (file, text) in [("nrt.json", r#"[{"targets": ["127.0.0.6"]}]"#), ("zones/scripts/lint.sh", "true\n")]
    {
        fixture.write_file(&format!("upstream/{file}"), text);
        let id = repository.commit_all(file);
        server.cli_stdout(&["reload"]);
        wait_for_commit(&server, &id, "one");
    }

    let (is_success, output) = run_rollback(&server, &["--reason", "a test"]);
    assert!(is_success, "{output}");
    assert_eq!(query_commit(&server), good);
}

#[test]
fn a_pushed_commit_is_applied_and_a_bad_one_is_rejected_until_a_good_one_follows() {
    let (fixture, repository) = git_fixture();
    let one = commit_marker(&fixture, &repository, "one");
    let server = fixture.start_warm_server();
    wait_for_commit(&server, &one, "one");
    assert_eq!(resolve_play(&server, SINGAPORE), ["192.0.2.11", "192.0.2.12"]);
    let two = commit_marker(&fixture, &repository, "two");
    wait_for_commit(&server, &two, "two");

    fixture.write_file(ZONE_FILE, &format!("{ZONE_TEXT}bad A 192.0.2.999\nbad MX x\nwhich TXT \"bad\"\n"));
    let bad = repository.commit_all("bad");
    let summary = wait_for_alert(&server, "CommitRefused", true);
    let prefix = format!(
        "commit {} was rejected (still running {}): zones/live.example.com.zone:10:",
        &bad[..12],
        &two[..12]
    );
    assert!(summary.starts_with(&prefix) && summary.ends_with("(and 1 more)"), "{summary}");
    assert_eq!((query_commit(&server), query_marker(&server)), (two.clone(), "two".into()));
    assert!(!server.admin_get("/status").contains("ReloadRefused"));
    assert_eq!(server.metric("steerdns_git_refused"), 1.0);
    // A rejected commit is not loaded again.
    let rejected_count = server.metric("steerdns_reloads_total{outcome=\"refused\"}");
    let fetched = server.metric("steerdns_git_fetches_total{outcome=\"good\"}");
    wait_until("another fetch succeeds", || {
        server.metric("steerdns_git_fetches_total{outcome=\"good\"}") > fetched
    });
    assert_eq!((server.metric("steerdns_reloads_total{outcome=\"refused\"}"), rejected_count), (1.0, 1.0));

    let (id, config) = (server.pid(), server.config.clone());
    assert_eq!(server.stop().code(), Some(0), "{id}");
    let server = ServerProcess::start(&config);
    assert_eq!(
        (query_commit(&server), query_marker(&server)),
        (two.clone(), "two".into()),
        "the last good commit is served"
    );
    assert!(combined_output(&run_steerdns(&["check"], &config)).contains("1 zone"));
    wait_for_alert(&server, "CommitRefused", true);

    let fixed = commit_marker(&fixture, &repository, "good");
    wait_for_commit(&server, &fixed, "good");
    wait_for_alert(&server, "CommitRefused", false);
    let repository_status = fetch_status(&server)["repository"].clone();
    assert_eq!(
        (&repository_status["in_force"], &repository_status["newest"], &repository_status["branch"]),
        (&fixed.into(), &repository_status["in_force"], &"main".into())
    );
    assert_eq!(repository_status["good"].as_array().unwrap().len(), 3, "{repository_status}");
}

/// For use in a hook or pipeline: the command succeeds once the pushed commit is active, and fails otherwise.
/// A reviewer can see the effects beforehand.
#[test]
fn a_reload_fetches_immediately_and_fails_if_the_newest_commit_is_rejected() {
    let (fixture, repository) = git_fixture();
    let one = commit_marker(&fixture, &repository, "one");
    let set_interval = |interval: &str| {
        let config_text = fs::read_to_string(fixture.config_path()).unwrap();
        fixture.write_file("steerdns.toml", &config_text.replace("interval = \"1s\"", interval));
    };
    set_interval("interval = \"1h\"");
    let server = fixture.start_warm_server();
    wait_for_commit(&server, &one, "one");
    let two = commit_marker(&fixture, &repository, "two");
    let reload = || {
        let output = server.run_cli(&["reload"]);
        (output.status.success(), combined_output(&output))
    };
    let (succeeded, message) = reload();
    assert!(succeeded && message.contains(&format!("commit {} is active", &two[..12])), "{message}");
    assert_eq!((query_commit(&server), query_marker(&server)), (two.clone(), "two".into()));
    let config = fixture.config_path();
    let upstream = fixture.path("upstream");
    let diff = ["diff", "--tree", upstream.to_str().unwrap(), "HEAD~1", "HEAD"];
    let diff_output = combined_output(&run_steerdns(&diff, &config));
    assert!(
        diff_output.contains("which.live.example.com. TXT") && diff_output.contains("\"two\""),
        "{diff_output}"
    );
    fixture.write_file(ZONE_FILE, &format!("{ZONE_TEXT}bad A 192.0.2.999\n"));
    let bad = repository.commit_all("bad");
    let (succeeded, message) = reload();
    assert!(!succeeded && message.contains(&format!("commit {} was rejected", &bad[..12])), "{message}");
    assert_eq!(query_marker(&server), "two");
}

#[test]
fn rollback_after_a_rejected_commit_requires_a_commit_id() {
    let (fixture, repository) = git_fixture();
    let one = commit_marker(&fixture, &repository, "one");
    let server = fixture.start_warm_server();
    let two = commit_marker(&fixture, &repository, "two");
    wait_for_commit(&server, &two, "two");
    fixture.write_file(ZONE_FILE, "bad");
    let bad = repository.commit_all("bad");
    wait_for_alert(&server, "CommitRefused", true);
    let (succeeded, message) = run_rollback(&server, &["--reason", "bad push"]);
    assert!(!succeeded && message.contains(&bad[..12]), "{message}");
    assert_eq!(query_marker(&server), "two");
    assert!(run_rollback(&server, &[&one, "--reason", "two fails too"]).0);
    assert_eq!(query_marker(&server), "one");
}

#[test]
fn a_restart_needs_no_network() {
    let (fixture, repository) = git_fixture();
    let one = commit_marker(&fixture, &repository, "one");
    let server = fixture.start_warm_server();
    wait_for_commit(&server, &one, "one");
    assert_eq!(server.stop().code(), Some(0));
    fs::rename(fixture.path("upstream"), fixture.path("gone")).unwrap();
    let server = fixture.start_server();
    wait_for_commit(&server, &one, "one");
    assert_eq!(server.stop().code(), Some(0));
    // Deleted working copies are restored, too.
    fs::remove_dir_all(fixture.path("state/git/trees")).unwrap();
    let server = fixture.start_server();
    wait_for_commit(&server, &one, "one");
    let summary = wait_for_alert(&server, "RepositoryUnreached", true);
    assert!(
        summary
            .starts_with(&format!("cannot fetch the Git repository (still running commit {}): ", &one[..12])),
        "{summary}"
    );
    // A reload fails, but still applies the local files.
    let reload = server.run_cli(&["reload"]);
    assert_eq!(reload.status.code(), Some(1), "{}", combined_output(&reload));
    assert!(combined_output(&reload).contains("local files reloaded"), "{}", combined_output(&reload));
    fs::rename(fixture.path("gone"), fixture.path("upstream")).unwrap();
    let two = commit_marker(&fixture, &repository, "two");
    wait_for_commit(&server, &two, "two");
    wait_for_alert(&server, "RepositoryUnreached", false);
}

#[test]
fn first_startup_without_a_fetchable_commit_fails_with_a_clear_error() {
    let (fixture, repository) = git_fixture();
    let try_start = || run_steerdns(&["serve"], &fixture.config_path());
    let message = combined_output(&try_start());
    let prefix = "steerdns: no commit is checked out yet; cannot fetch the Git repository: ";
    assert!(message.contains(prefix) && message.contains("refs/heads/main"), "{message}");
    fixture.write_file(ZONE_FILE, "bad");
    repository.commit_all("bad");
    let message = combined_output(&try_start());
    assert!(message.contains("live.example.com.zone:1"), "{message}");
    assert!(!fixture.path("state/git/current").exists());
}

#[test]
fn check_validates_only_the_local_files_before_the_first_fetch() {
    let (fixture, _repository) = git_fixture();
    let check = |flag: &str| run_steerdns(&["check", flag], &fixture.config_path());
    let output = check("--strict");
    let message = combined_output(&output);
    assert!(output.status.success() && message.contains("has not been fetched yet"), "{message}");
    assert_eq!(check("--strict=new").status.code(), Some(1));
    assert_eq!(check("--delegation").status.code(), Some(1));
    for invalid in ["brunch = \"main\"\n", "[key.ci]\nsecret_file = \"missing.key\"\n"] {
        write_git_config(&fixture, "upstream", invalid);
        assert_eq!(check("--format=short").status.code(), Some(1), "{invalid}");
    }
}

#[test]
fn a_commit_that_no_longer_loads_at_startup_is_replaced_by_one_that_does() {
    let (fixture, repository) = git_fixture();
    let one = commit_marker(&fixture, &repository, "one");
    let server = fixture.start_warm_server();
    wait_for_commit(&server, &one, "one");
    assert_eq!(server.stop().code(), Some(0));
    // The commit has become invalid, as it might for a newer version of the program.
    fixture.write_file(&format!("state/git/trees/{one}/zones/live.example.com.zone"), "bad");
    let output = run_steerdns(&["serve"], &fixture.config_path());
    assert!(
        output.status.code() == Some(1) && combined_output(&output).contains("live.example.com.zone:1"),
        "{}",
        combined_output(&output)
    );
    let two = commit_marker(&fixture, &repository, "two");
    let server = fixture.start_server();
    assert_eq!((query_commit(&server), query_marker(&server)), (two, "two".into()));
}

#[test]
fn an_unresponsive_repository_blocks_nothing() {
    let (fixture, repository) = git_fixture();
    let one = commit_marker(&fixture, &repository, "one");
    let server = fixture.start_warm_server();
    wait_for_commit(&server, &one, "one");
    assert_eq!(server.stop().code(), Some(0));
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    write_git_config(&fixture, &format!("git://{}/zones", silent.local_addr().unwrap()), "");
    let server = fixture.start_server();
    let (_connection, _) = silent.accept().unwrap();
    assert_eq!(query_marker(&server), "one");
    assert_eq!(server.run_cli(&["reload"]).status.code(), Some(1), "no commit was deployed");
    // There is never more than one git process, and none after shutdown.
    let address = silent.local_addr().unwrap().to_string();
    let count_git_processes = || {
        let all = fs::read_dir("/proc")
            .unwrap()
            .filter_map(|entry| fs::read(entry.unwrap().path().join("cmdline")).ok());
        all.filter(|line| line.starts_with(b"git\0-C") && String::from_utf8_lossy(line).contains(&address))
            .count()
    };
    assert_eq!(count_git_processes(), 1);
    let (succeeded, message) = run_rollback(&server, &["--why", "x"]);
    assert!(
        !succeeded && message.contains("no previous commit"),
        "a rollback does not wait for the network: {message}"
    );
    assert_eq!(server.stop().code(), Some(0));
    wait_until("git has exited", || count_git_processes() == 0);
}

#[test]
fn a_kill_during_checkout_leaves_a_usable_commit() {
    let (fixture, repository) = git_fixture();
    let mut last = commit_marker(&fixture, &repository, "zero");
    let mut server = fixture.start_warm_server();
    wait_for_commit(&server, &last, "zero");
    for (marker, progress_path) in
        [("one", "state/git/trees/ID.new"), ("two", "state/git/trees/ID"), ("three", "")]
    {
        let next = commit_marker(&fixture, &repository, marker);
        let progress_path = fixture.path(&progress_path.replace("ID", &next));
        let tree = fixture.path(&format!("state/git/trees/{next}"));
        wait_until("the checkout has started", || progress_path.exists() || tree.exists());
        server.send_signal("KILL");
        server.wait_for_exit();
        server = fixture.start_server();
        let active = query_commit(&server);
        assert!(active == last || active == next, "{active}");
        wait_for_commit(&server, &next, marker);
        last = next;
    }
}

/// Generates an SSH key and returns its path, or `None` if ssh-keygen is not installed.
fn generate_ssh_key(fixture: &ServerFixture, name: &str) -> Option<PathBuf> {
    let path = fixture.path(name);
    match Command::new("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(&path).output() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        output => {
            let output = output.unwrap();
            assert!(output.status.success(), "{}", combined_output(&output));
            Some(path)
        }
    }
}

fn enable_commit_signing(repository: &TestRepository, key: &Path) {
    let key = key.to_str().unwrap();
    for (name, value) in [("gpg.format", "ssh"), ("user.signingkey", key), ("commit.gpgsign", "true")] {
        repository.run_git(&["config", name, value]);
    }
}

#[test]
fn requiring_signatures_rejects_unsigned_untrusted_and_replayed_commits() {
    let (fixture, repository) = git_fixture();
    let (Some(trusted_key), Some(untrusted_key)) =
        (generate_ssh_key(&fixture, "ours"), generate_ssh_key(&fixture, "other"))
    else {
        report_missing("ssh-keygen");
        return;
    };
    let public = fs::read_to_string(fixture.path("ours.pub")).unwrap();
    fixture.write_file("signers", &format!("ana@example.com {public}"));
    write_git_config(&fixture, "upstream", "signed = true\nallowed_signers = \"signers\"\n");
    enable_commit_signing(&repository, &trusted_key);
    let one = commit_marker(&fixture, &repository, "one");
    let server = fixture.start_warm_server();
    wait_for_commit(&server, &one, "one");
    let two = commit_marker(&fixture, &repository, "two");
    wait_for_commit(&server, &two, "two");

    repository.run_git(&["config", "commit.gpgsign", "false"]);
    let unsigned = commit_marker(&fixture, &repository, "unsigned");
    let wait_for_rejection = |id: &str, reason: &str| {
        let expected = format!("commit {} was rejected (still running {}): {reason}", &id[..12], &two[..12]);
        wait_until_with_details(
            &expected,
            || fetch_status(&server)["alerts"].to_string().contains(&expected),
            || format!("{:#?}", server.log_messages()),
        );
    };
    wait_for_rejection(&unsigned, "no valid signature");
    enable_commit_signing(&repository, &untrusted_key);
    wait_for_rejection(&commit_marker(&fixture, &repository, "strange"), "no valid signature");
    // Without a key, an attacker with access to the repository can only go back to signed commits.
    repository.run_git(&["reset", "--quiet", "--hard", &one]);
    wait_for_rejection(&one, &format!("not a descendant of the active commit {}", &two[..12]));
    assert_eq!((query_commit(&server), query_marker(&server)), (two.clone(), "two".into()));
    // An operator may roll back, but only to signed commits.
    assert!(run_rollback(&server, &[&one[..10], "--why", "two fails"]).0);
    assert_eq!(query_marker(&server), "one");
    let (succeeded, message) = run_rollback(&server, &[&unsigned[..10], "--why", "try it"]);
    assert!(!succeeded && message.contains("no valid signature"), "{message}");
    assert_eq!(query_marker(&server), "one");
}

#[test]
fn rollback_pins_a_commit_until_resume() {
    let (fixture, repository) = git_fixture();
    let mut commits = vec![commit_marker(&fixture, &repository, "one")];
    let server = fixture.start_warm_server();
    wait_for_commit(&server, &commits[0], "one");
    let (succeeded, message) = run_rollback(&server, &["--why", "it fails"]);
    assert!(
        !succeeded && message.ends_with("no previous commit to roll back to: specify a commit ID\n"),
        "{message}"
    );
    for marker in ["two", "three"] {
        commits.push(commit_marker(&fixture, &repository, marker));
        wait_for_commit(&server, commits.last().unwrap(), marker);
    }
    let [one, two, _] = &commits[..] else { unreachable!() };

    let (succeeded, message) = run_rollback(&server, &["--who", "ana", "--why", "three fails"]);
    let pinned = format!(
        "commit {} is active and pinned; run `steerdns rollback --resume` to follow branch main again\n",
        &two[..12]
    );
    assert!(succeeded && message == pinned, "{message}");
    assert_eq!((query_commit(&server), query_marker(&server)), (two.clone(), "two".into()));
    let summary = wait_for_alert(&server, "CommitPinned", true);
    assert_eq!(
        summary,
        format!(
            "commit {} was pinned by ana (reason: three fails); new commits on branch main are not applied",
            &two[..12]
        )
    );
    let pin = fetch_status(&server)["repository"]["pinned"].clone();
    assert_eq!(
        (&pin["commit"], &pin["who"], &pin["why"]),
        (&two.as_str().into(), &"ana".into(), &"three fails".into())
    );
    assert!(server.log_messages().contains(&format!("commit {} pinned", &two[..12])));

    // New commits are fetched but not applied; neither a reload nor a restart changes that.
    let four = commit_marker(&fixture, &repository, "four");
    wait_until("four is fetched", || fetch_status(&server)["repository"]["newest"] == *four);
    assert!(server.run_cli(&["reload"]).status.success());
    assert_eq!(query_marker(&server), "two");
    let (id, config) = (server.pid(), server.config.clone());
    assert_eq!(server.stop().code(), Some(0), "{id}");
    let server = ServerProcess::start(&config);
    wait_until("four is fetched", || fetch_status(&server)["repository"]["newest"] == *four);
    assert_eq!((query_commit(&server), query_marker(&server)), (two.clone(), "two".into()));

    assert!(run_rollback(&server, &["--why", "two fails, too"]).0);
    assert_eq!(query_marker(&server), "one");
    assert!(run_rollback(&server, &[&commits[2][..8], "--why", "three was right"]).0);
    assert_eq!(query_marker(&server), "three");
    assert!(run_rollback(&server, &[one, "--why", "it was not"]).0);
    for (invalid, reason) in [
        ("--oops", "unexpected argument"),
        ("HEAD~1", "invalid commit ID"),
        ("0000000", "not found on branch"),
    ] {
        let (succeeded, message) = run_rollback(&server, &[invalid, "--why", "x"]);
        assert!(!succeeded && message.contains(reason), "{message}");
    }
    assert!(!run_rollback(&server, &[one]).0, "a reason is required");
    assert_eq!(query_marker(&server), "one");

    let (succeeded, message) = run_rollback(&server, &["--resume"]);
    assert!(
        succeeded && message == format!("resumed following branch main; commit {} is active\n", &four[..12]),
        "{message}"
    );
    assert_eq!((query_commit(&server), query_marker(&server)), (four, "four".into()));
    wait_for_alert(&server, "CommitPinned", false);
    let (succeeded, message) = run_rollback(&server, &["--resume"]);
    assert!(!succeeded && message.contains("no commit is pinned"), "{message}");
}

#[test]
fn a_corrupt_state_file_does_not_undo_a_rollback() {
    let (fixture, repository) = git_fixture();
    let one = commit_marker(&fixture, &repository, "one");
    let server = fixture.start_warm_server();
    wait_for_commit(&server, &one, "one");
    let two = commit_marker(&fixture, &repository, "two");
    wait_for_commit(&server, &two, "two");
    assert!(run_rollback(&server, &["--why", "two fails"]).0);
    assert!(server.stop().success());
    let (state, audit) = (fixture.path("state/commits.json"), fixture.path("state/audit.jsonl"));
    let intact = fs::read_to_string(&state).unwrap();
    // The second time, the audit log is missing too, so the pin is inferred from the active commit.
    for damaged in [&intact[..intact.len() / 2], ""] {
        fs::write(&state, damaged).unwrap();
        let server = fixture.start_warm_server();
        assert_eq!(query_marker(&server), "one");
        assert!(wait_for_alert(&server, "StateLost", true).contains("commits.json was corrupt"));
        let fetched = server.metric("steerdns_git_fetches_total{outcome=\"good\"}");
        wait_until("two more fetches succeed", || {
            server.metric("steerdns_git_fetches_total{outcome=\"good\"}") > fetched + 1.0
        });
        wait_for_commit(&server, &one, "one");
        wait_for_alert(&server, "CommitPinned", true);
        assert!(server.stop().success());
        let _ = fs::remove_file(&audit);
    }
    let server = fixture.start_warm_server();
    assert!(run_rollback(&server, &["--resume"]).0);
    wait_for_commit(&server, &two, "two");
}

#[test]
fn resume_reports_the_healthy_nodes_that_do_not_pass_a_changed_check() {
    let (fixture, repository) = git_fixture();
    let one = commit_marker(&fixture, &repository, "one");
    let server = fixture.start_warm_server();
    wait_for_commit(&server, &one, "one");
    assert!(run_rollback(&server, &[&one, "--reason", "freeze"]).0);

    // The backends close each connection without a response.
    let clusters = fixture.clusters_toml(&["sin-1", "sin-2"], "").replace("\"tcp\"", "\"http\"");
    fixture.write_file("upstream/zones/clusters.toml", &clusters);
    repository.commit_all("change the check");

    let (succeeded, message) = run_rollback(&server, &["--resume"]);
    assert!(succeeded && message.contains("previously healthy node"), "{message}");
}

#[test]
fn resume_works_while_the_repository_is_unreachable() {
    let (fixture, repository) = git_fixture();
    let one = commit_marker(&fixture, &repository, "one");
    let server = fixture.start_warm_server();
    wait_for_commit(&server, &one, "one");
    assert!(run_rollback(&server, &[&one, "--why", "freeze"]).0);
    let two = commit_marker(&fixture, &repository, "two");
    wait_until("two is fetched", || fetch_status(&server)["repository"]["newest"] == *two);
    fs::rename(fixture.path("upstream"), fixture.path("away")).unwrap();
    let (succeeded, message) = run_rollback(&server, &["--resume"]);
    assert!(succeeded && message.contains("fetch failed") && message.contains(&two[..12]), "{message}");
    assert_eq!((query_commit(&server), query_marker(&server)), (two, "two".into()));
}

#[test]
fn rollback_to_an_invalid_commit_is_rejected() {
    let (fixture, repository) = git_fixture();
    fixture.write_file(ZONE_FILE, "bad");
    let bad = repository.commit_all("bad");
    let one = commit_marker(&fixture, &repository, "one");
    let server = fixture.start_warm_server();
    let (succeeded, message) = run_rollback(&server, &[&bad, "--why", "x"]);
    assert!(
        !succeeded && message.contains("was rejected: zones/live.example.com.zone:1:1: error"),
        "{message}"
    );
    assert_eq!((query_commit(&server), query_marker(&server)), (one, "one".into()));
    assert!(fetch_status(&server)["repository"]["pinned"].is_null());
}

#[test]
fn without_a_repository_there_is_nothing_to_roll_back() {
    let fixture = ServerFixture::new();
    let server = fixture.start_server();
    let (succeeded, message) = run_rollback(&server, &["--why", "x"]);
    assert!(
        !succeeded
            && message == "steerdns: nothing to roll back: `[git]` is not configured in steerdns.toml\n",
        "{message}"
    );
}

#[test]
fn changing_the_git_settings_requires_a_restart() {
    let (fixture, repository) = git_fixture();
    let one = commit_marker(&fixture, &repository, "one");
    let server = fixture.start_warm_server();
    wait_for_commit(&server, &one, "one");
    fs::create_dir(fixture.path("zones")).unwrap();
    fixture.write_file("zones/live.example.com.zone", ZONE_TEXT);
    fixture.write_file(
        "steerdns.toml",
        &SERVER_TOML.replace("databases = [\"countries.mmdb\"]\ngeofeeds = [\"own.csv\"]", ""),
    );
    let reload = server.run_cli(&["reload"]);
    assert!(
        !reload.status.success() && combined_output(&reload).contains("has no `[git]` section"),
        "{}",
        combined_output(&reload)
    );
    assert_eq!(query_marker(&server), "one");
    write_git_config(&fixture, "upstream", "branch = \"other\"\n");
    let reload = server.run_cli(&["reload"]);
    assert!(
        combined_output(&reload).contains("restart required to apply changes to `[git]`"),
        "{}",
        combined_output(&reload)
    );
}

#[test]
fn reload_and_status_name_location_settings_that_only_the_repository_has() {
    let (fixture, repository) = git_fixture();
    fixture.write_file("upstream/steerdns.toml", SERVER_TOML);
    commit_marker(&fixture, &repository, "same");
    let server = fixture.start_server();
    let is_reported = || server.admin_get("/status").contains("SettingsIgnored");
    assert!(!combined_output(&server.run_cli(&["reload"])).contains("differs") && !is_reported());

    fixture
        .write_file("upstream/steerdns.toml", &format!("{SERVER_TOML}[ecs]\ndistrust = ['192.0.2.0/24']\n"));
    commit_marker(&fixture, &repository, "differs");
    let reload = server.run_cli(&["reload"]);
    assert!(reload.status.success() && combined_output(&reload).contains("`ecs.distrust`"), "{reload:?}");
    wait_until("`status` names the difference", is_reported);
}

#[test]
fn check_tree_validates_an_uncommitted_working_copy() {
    let (fixture, _) = git_fixture();
    let check = |tree: &str| {
        let output = run_steerdns(
            &["check", "--format", "short", "--tree", fixture.path(tree).to_str().unwrap()],
            &fixture.config_path(),
        );
        (output.status.code(), combined_output(&output))
    };
    assert_eq!(check("upstream"), (Some(0), String::new()));
    fixture.write_file(ZONE_FILE, "bad");
    let (code, message) = check("upstream");
    assert!(code == Some(1) && message.contains("live.example.com.zone:1:1: error"), "{message}");
    fixture.write_file("steerdns.toml", SERVER_TOML);
    assert!(check("upstream").1.contains("has no `[git]` section"));
}

#[test]
fn files_created_by_git_belong_to_the_configured_user() {
    use std::os::unix::fs::{MetadataExt, PermissionsExt};
    let (fixture, repository) = git_fixture();
    let is_root = fs::metadata(fixture.path("upstream")).unwrap().uid() == 0;
    if !is_root {
        report_skipped("dropping privileges requires root");
        return;
    }
    fs::set_permissions(fixture.path(""), fs::Permissions::from_mode(0o755)).unwrap();
    let config_text = fs::read_to_string(fixture.config_path()).unwrap();
    fixture.write_file("steerdns.toml", &format!("user = \"nobody\"\n{config_text}"));
    let chown_to_nobody = || {
        assert!(
            Command::new("chown")
                .args(["-R", "nobody"])
                .arg(fixture.path("upstream"))
                .status()
                .unwrap()
                .success()
        )
    };
    let one = commit_marker(&fixture, &repository, "one");
    chown_to_nobody();
    let server = fixture.start_warm_server();
    wait_for_commit(&server, &one, "one");
    let two = commit_marker(&fixture, &repository, "two");
    chown_to_nobody();
    wait_for_commit(&server, &two, "two");
    let owner = |name: &str| fs::symlink_metadata(fixture.path(name)).unwrap().uid();
    for name in [format!("trees/{one}/zones"), format!("trees/{two}/zones"), "mirror.git/objects".into()] {
        assert_ne!(owner(&format!("state/git/{name}")), 0, "{name}");
    }
    wait_until("the user owns the symlink", || owner("state/git/current") != 0);
    assert_eq!(fs::metadata(fixture.path("state")).unwrap().mode() & 0o777, 0o700);
}

#[test]
fn a_corrupt_mirror_or_stale_lock_is_repaired_automatically() {
    let (fixture, repository) = git_fixture();
    let one = commit_marker(&fixture, &repository, "one");
    let server = fixture.start_warm_server();
    wait_for_commit(&server, &one, "one");
    let objects = fixture.path("state/git/mirror.git/objects");
    let empty_all_files = |directory: &Path| {
        let mut pending = vec![directory.to_owned()];
        while let Some(directory) = pending.pop() {
            for entry in fs::read_dir(directory).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    pending.push(path);
                } else {
                    let _ = fs::remove_file(&path).and_then(|()| fs::write(&path, ""));
                }
            }
        }
    };
    empty_all_files(&objects);
    let two = commit_marker(&fixture, &repository, "two");
    wait_for_commit(&server, &two, "two");
    fs::remove_dir_all(&objects).unwrap();
    let three = commit_marker(&fixture, &repository, "three");
    wait_for_commit(&server, &three, "three");
    // A killed git process leaves this lock behind.
    let lock = fixture.path("state/git/mirror.git/refs/steerdns/branch.lock");
    let file = fs::File::create(lock).unwrap();
    file.set_modified(std::time::SystemTime::now() - std::time::Duration::from_secs(3600)).unwrap();
    let four = commit_marker(&fixture, &repository, "four");
    wait_for_commit(&server, &four, "four");
}

#[test]
fn kill_during_mirror_creation_or_checkout_does_not_block_the_commit() {
    let (fixture, repository) = git_fixture();
    let one = commit_marker(&fixture, &repository, "one");
    for leftover in [
        "mirror.git/config.lock".into(),
        format!("trees/{one}.index.lock"),
        format!("trees/{one}.new/own.csv"),
    ] {
        let path = fixture.path(&format!("state/git/{leftover}"));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "").unwrap();
    }
    wait_for_commit(&fixture.start_warm_server(), &one, "one");
}

#[test]
fn good_and_bad_commits_lose_no_query_and_never_mix_configurations() {
    const COMMITS: usize = 6;
    let (fixture, repository) = git_fixture();
    fixture.allow_destructive_reloads();
    symlink("upstream/zones", fixture.path("zones")).unwrap();
    write_config_variant(&fixture, 'a');
    repository.commit_all("a");
    let server = fixture.start_warm_server();
    let changes = with_query_load(&server, |wait| {
        for number in 0..COMMITS {
            let next = if number % 2 == 0 { 'b' } else { 'a' };
            if number % 3 == 0 {
                let log_start = server.log_line_count();
                fixture.write_file(ZONE_FILE, "bad");
                repository.commit_all("bad");
                server.run_cli(&["reload"]);
                server.wait_for_log(log_start, "reload failed");
            }
            write_config_variant(&fixture, next);
            repository.commit_all("good");
            server.run_cli(&["reload"]);
            wait(next);
        }
    });
    assert_eq!(changes, COMMITS);
    // The reload command retries a rejected commit, and so does a change to the local configuration.
    let rejected_count = server.metric("steerdns_reloads_total{outcome=\"refused\"}");
    assert!((2.0..=6.0).contains(&rejected_count), "{rejected_count}");
}

#[test]
fn starting_as_root_does_not_chown_link_targets_in_the_state_directory() {
    if !Uid::effective().is_root() {
        report_skipped("changing file ownership requires root");
        return;
    }
    let (fixture, repository) = git_fixture();
    commit_marker(&fixture, &repository, "one");
    let text = fs::read_to_string(fixture.config_path()).unwrap();
    fixture.write_file("steerdns.toml", &format!("user = \"nobody\"\n{text}"));
    fs::create_dir_all(fixture.path("state/git")).unwrap();
    fs::create_dir(fixture.path("ours")).unwrap();
    fixture.write_file("secret", "ours");
    symlink(fixture.path("ours"), fixture.path("state/git/trees")).unwrap();
    symlink(fixture.path("secret"), fixture.path("state/verdicts.json")).unwrap();
    fs::hard_link(fixture.path("secret"), fixture.path("state/audit.jsonl")).unwrap();
    let message = combined_output(&run_steerdns(&["serve"], &fixture.config_path()));
    for path in ["ours", "secret"] {
        assert_eq!(fs::metadata(fixture.path(path)).unwrap().uid(), 0, "{path}: {message}");
    }
    assert_eq!(fs::read_dir(fixture.path("ours")).unwrap().count(), 0);
}

/// The active commit depends on a setting that has been removed from steerdns.toml.
#[test]
fn startup_falls_back_to_the_last_good_commit_that_still_loads() {
    let (fixture, repository) = git_fixture();
    let config_text = fs::read_to_string(fixture.config_path()).unwrap();
    let key = "[key.\"late.example.com\"]\nalgorithm = \"hmac-sha256\"\nsecret_file = \"late.key\"\n";
    fixture.write_file("late.key", "c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0MTI=\n");
    fs::set_permissions(fixture.path("late.key"), PermissionsExt::from_mode(0o600)).unwrap();
    fixture.write_file("steerdns.toml", &format!("{config_text}{key}"));
    let one = commit_marker(&fixture, &repository, "one");
    let server = fixture.start_warm_server();
    wait_for_commit(&server, &one, "one");
    let services = fs::read_to_string(fixture.path(SERVICES_FILE)).unwrap();
    fixture.write_file(
        SERVICES_FILE,
        &format!("[transfer]\nallow = [{{ from = \"192.0.2.53\", key = \"late.example.com\" }}]\n{services}"),
    );
    let mut newest = String::new();
    for marker in ["two", "three"] {
        newest = commit_marker(&fixture, &repository, marker);
        wait_for_commit(&server, &newest, marker);
    }
    let last_good = fixture.path("state/last-good.tar");
    wait_until("the configuration is saved", || last_good.exists());
    assert_eq!(server.stop().code(), Some(0));
    fixture.write_file("steerdns.toml", &config_text);
    // The last good configuration has the missing setting, so the commit stays active.
    let server = fixture.start_server();
    assert_eq!((query_commit(&server), query_marker(&server)), (newest, "three".into()));
    assert_eq!(server.stop().code(), Some(0));
    fs::remove_file(last_good).unwrap();
    let server = fixture.start_server();
    assert_eq!((query_commit(&server), query_marker(&server)), (one.clone(), "one".into()));
    let summary = wait_for_alert(&server, "CommitRefused", true);
    assert!(summary.contains(&format!("still running {}", &one[..12])), "{summary}");
}

#[test]
fn a_rejected_commit_is_retried_once_the_local_configuration_is_fixed() {
    let (fixture, repository) = git_fixture();
    let config_text = format!(
        "{}[reload]\nwatch = true\nsettle = \"100ms\"\n",
        fs::read_to_string(fixture.config_path()).unwrap()
    );
    fixture.write_file("steerdns.toml", &config_text);
    let one = commit_marker(&fixture, &repository, "one");
    let server = fixture.start_warm_server();
    wait_for_commit(&server, &one, "one");
    let services = fs::read_to_string(fixture.path(SERVICES_FILE)).unwrap();
    fixture.write_file(
        SERVICES_FILE,
        &format!("[transfer]\nallow = [{{ from = \"192.0.2.53\", key = \"late.example.com\" }}]\n{services}"),
    );
    let two = commit_marker(&fixture, &repository, "two");
    wait_for_alert(&server, "CommitRefused", true);
    fixture.write_file("late.key", "c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0MTI=\n");
    fs::set_permissions(fixture.path("late.key"), PermissionsExt::from_mode(0o600)).unwrap();
    let key = "[key.\"late.example.com\"]\nalgorithm = \"hmac-sha256\"\nsecret_file = \"late.key\"\n";
    fixture.write_file("steerdns.toml", &format!("{config_text}{key}"));
    wait_for_commit(&server, &two, "two");
}

#[test]
fn a_commit_without_a_zones_directory_is_reported() {
    let (fixture, repository) = git_fixture();
    let one = commit_marker(&fixture, &repository, "one");
    let server = fixture.start_warm_server();
    wait_for_commit(&server, &one, "one");
    repository.run_git(&["mv", "zones", "moved"]);
    repository.commit_all("moved");
    let summary = wait_for_alert(&server, "CommitRefused", true);
    assert!(summary.ends_with("error: `zones` does not exist in the commit"), "{summary}");
}

#[test]
fn commits_from_a_source_that_became_shallow_are_served() {
    let (fixture, repository) = git_fixture();
    let one = commit_marker(&fixture, &repository, "one");
    repository.run_git(&["clone", "--quiet", "--bare", ".", "../copy"]);
    write_git_config(&fixture, "copy", "");
    let server = fixture.start_warm_server();

    commit_marker(&fixture, &repository, "two");
    let three = commit_marker(&fixture, &repository, "three");
    repository.run_git(&["-C", "../copy", "fetch", "--quiet", "--depth=1", "origin", "+main:main"]);
    wait_for_commit(&server, &three, "three");

    assert!(run_rollback(&server, &["--reason", "test"]).0);
    wait_for_commit(&server, &one, "one");
}

#[test]
fn signed_commits_are_served_once_a_shallow_source_has_its_history_again() {
    let (fixture, repository) = git_fixture();
    let Some(key) = generate_ssh_key(&fixture, "ours") else {
        report_missing("ssh-keygen");
        return;
    };
    let public = fs::read_to_string(fixture.path("ours.pub")).unwrap();
    fixture.write_file("signers", &format!("ana@example.com {public}"));
    enable_commit_signing(&repository, &key);
    commit_marker(&fixture, &repository, "one");
    repository.run_git(&["clone", "--quiet", "--bare", ".", "../copy"]);
    write_git_config(&fixture, "copy", "signed = true\nallowed_signers = \"signers\"\n");
    let server = fixture.start_warm_server();

    commit_marker(&fixture, &repository, "two");
    let three = commit_marker(&fixture, &repository, "three");
    repository.run_git(&["-C", "../copy", "fetch", "--quiet", "--depth=1", "origin", "+main:main"]);
    let summary = wait_for_alert(&server, "CommitRefused", true);
    assert!(summary.contains("too shallow"), "{summary}");
    assert_eq!(query_marker(&server), "one");

    repository.run_git(&["-C", "../copy", "fetch", "--quiet", "--unshallow", "origin", "+main:main"]);
    wait_for_commit(&server, &three, "three");
    let four = commit_marker(&fixture, &repository, "four");
    repository.run_git(&["-C", "../copy", "fetch", "--quiet", "origin", "+main:main"]);
    wait_for_commit(&server, &four, "four");
}

#[test]
fn mirror_gets_the_hash_format_of_the_repository() {
    for (format, other) in [("sha256", "sha1"), ("sha1", "sha256")] {
        let (fixture, repository) = git_fixture();
        fs::remove_dir_all(fixture.path("upstream/.git")).unwrap();
        repository.run_git(&["init", "--quiet", "--initial-branch=main", "--object-format", format]);
        let repository = TestRepository::new(&repository.root);
        let one = commit_marker(&fixture, &repository, "one");
        repository.run_git(&[
            "init",
            "--quiet",
            "--bare",
            "--object-format",
            other,
            "../state/git/mirror.git",
        ]);

        write_git_config(&fixture, "upstream", "branch = 'missing'");
        let error = combined_output(&run_steerdns(&["serve"], &fixture.config_path()));
        assert!(error.contains("push this branch"), "{error}");
        write_git_config(&fixture, "upstream", "");
        wait_for_commit(&fixture.start_warm_server(), &one, "one");
    }
}

/// Makes each edit to a drained `sin`, and reverts it. Returns the remarks and answers after each reload, and whether
/// it logged a warning.
fn reload_edits(
    fixture: &ServerFixture,
    repository: Option<&TestRepository>,
) -> Vec<(Vec<String>, Vec<String>, bool)> {
    let shared =
        format!("node.in = {{ addresses = ['192.0.2.11'], probe = ['{}'] }}", fixture.backends[0].address);
    let original = fixture
        .clusters_toml(&["sin-1", "sin-2"], &format!("[cluster.sin-in]\nplace = 'Singapore'\n{shared}\n"));
    let path = if repository.is_some() { "upstream/zones/clusters.toml" } else { "zones/clusters.toml" };
    fixture.write_file(path, &original);
    repository.inspect(|repository| _ = repository.commit_all("start"));
    let server = fixture.start_warm_server();
    server.cli_stdout(&["drain", "sin", "sin-in", "--reason", "test", "--yes"]);

    let mut outcomes = Vec::new();
    for (from, to) in [
        ("cluster.sin", "cluster.sg"),
        ("sin-2 =", "[cluster.canary]\nplace = 'Singapore'\nnode.sin-2 ="),
        ("sin-1 =", "sin-9 ="),
    ] {
        for text in [&original.replace(from, to), &original] {
            let log_start = server.log_entries().len();
            fixture.write_file(path, text);
            repository.inspect(|repository| _ = repository.commit_all("edit"));
            let reply = server.cli_stdout(&["reload"]);

            let remarks = reply.split([';', '\n']).filter(|remark| remark.contains("overrid"));
            let remarks: Vec<String> = remarks.map(|remark| remark.trim().to_owned()).collect();
            let is_warning = remarks.first().is_some_and(|first| {
                server.wait_for_log(log_start, &format!("reloaded; {first}"));
                server.log_entries()[log_start..]
                    .iter()
                    .any(|line| line["level"] == "WARN" && line.to_string().contains(first))
            });
            outcomes.push((remarks, resolve_play(&server, SINGAPORE), is_warning));
        }
    }
    outcomes
}

#[test]
fn commit_gives_the_same_answers_and_remarks_as_the_edit_on_disk() {
    let on_disk = reload_edits(&ServerFixture::new(), None);
    let (fixture, repository) = git_fixture();
    assert_eq!(reload_edits(&fixture, Some(&repository)), on_disk);

    assert_eq!((on_disk[0].0.len(), on_disk[2].0.len()), (2, 1), "{on_disk:?}");
    for (remarks, answer, is_warning) in on_disk {
        assert_eq!(is_warning, answer != ["203.0.113.11"], "{remarks:?} {answer:?}");
    }
}

#[test]
fn reply_names_a_cluster_that_was_renamed_together_with_its_inventory_file() {
    let (fixture, repository) = git_fixture();
    let mut server = None;
    for name in ["sin-auto", "sg-auto"] {
        fixture.write_file(name, r#"[{"targets": ["127.0.0.9"]}]"#);
        let inventory = format!("{{ file = {:?}, networks = ['127.0.0.0/8'], max = 5 }}", fixture.path(name));
        let cluster = format!("[cluster.{name}]\nplace = 'Singapore'\ninventory = {inventory}\n");
        fixture.write_file("upstream/zones/clusters.toml", &fixture.clusters_toml(&["sin-1"], &cluster));
        repository.commit_all(name);
        if server.is_none() {
            let server = server.insert(fixture.start_warm_server());
            wait_until("the list is read", || server.cli_stdout(&["nodes"]).contains("127.0.0.9"));
            server.cli_stdout(&["drain", "sin*", "--reason", "test", "--yes"]);
        }
    }
    let reply = server.unwrap().cli_stdout(&["reload"]);
    assert!(reply.contains("the override on `sin*` does not apply to sg-auto"), "{reply}");
}

#[test]
fn remarks_of_a_commit_appear_in_one_reply() {
    let (fixture, repository) = git_fixture();
    let original = fixture.clusters_toml(&["sin-1", "sin-2"], "");
    fixture.write_file("upstream/zones/clusters.toml", &original);
    repository.commit_all("start");
    let server = fixture.start_warm_server();
    server.cli_stdout(&["drain", "sin", "--reason", "test", "--yes"]);
    let has_remark = |args: &[&str]| server.cli_stdout(args).contains("the override on `sin`");

    fixture.write_file("upstream/zones/clusters.toml", &original.replace("cluster.sin", "cluster.sg"));
    let renamed = repository.commit_all("rename");
    wait_until("the timer has fetched the commit", || query_commit(&server) == renamed);
    assert!(has_remark(&["reload"]));
    assert!(!has_remark(&["reload"]));

    server.cli_stdout(&["rollback", "--reason", "test"]);
    assert!(has_remark(&["rollback", "--resume"]));
    assert!(!has_remark(&["reload"]));
}

#[test]
fn reload_reports_the_commit_that_it_activates_or_the_file_that_it_rejects() {
    let (fixture, repository) = git_fixture();
    let git = "[git]\nrepository = 'upstream'\ninterval = '1h'\n[transfer]\nallow = ['192.0.2.60']\n";
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{git}"));
    repository.commit_all("first");
    let server = fixture.start_warm_server();
    server.cli_stdout(&["reload"]);

    for (target, warnings) in [("play.live.example.com", 1), ("play", 0)] {
        fixture.write_file(ZONE_FILE, &format!("{ZONE_TEXT}tv CNAME {target}\n"));
        repository.commit_all(target);
        for stale_serials in [1, 0] {
            let reply = combined_output(&server.run_cli(&["reload"]));
            assert_eq!(reply.matches("live.example.com.zone:10:").count(), warnings, "{reply}");
            assert_eq!(reply.matches("increase the serial").count(), stale_serials, "{reply}");
        }
    }

    for (file, text) in [("live.example.com.toml", ""), ("live.example.org.toml", "# no zone\n")] {
        fixture.write_file(&format!("upstream/zones/{file}"), text);
        repository.commit_all(file);
        let reply = combined_output(&server.run_cli(&["reload"]));
        assert!(reply.contains(&format!("`zones/{file}` has ")) && !reply.contains("rename"), "{reply}");
    }
}
