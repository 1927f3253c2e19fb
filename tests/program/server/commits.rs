//! Tests how the server reports the active commit when its configuration is in a Git working tree.

use crate::support::report_skipped;
use std::fs;
use std::os::unix::fs::PermissionsExt;

use nix::unistd::Uid;

use crate::support::dns_client::TestQuery;
use crate::support::fixture::{SERVER_TOML, ServerFixture, ZONE_TEXT, fetch_status};
use crate::support::git::TestRepository;
use crate::support::server_process::ServerProcess;

/// Returns the answer to CHAOS TXT `commit.server`, or an empty string if there is none.
pub(crate) fn query_commit(server: &ServerProcess) -> String {
    let query = TestQuery { qclass: 3, ..TestQuery::new("commit.server.", "TXT") };
    let answers = server.query(&query).answers();
    answers.first().map_or(String::new(), |line| line.split_once(" TXT ").unwrap().1.to_owned())
}

fn reload_ok(server: &ServerProcess) {
    let output = server.run_cli(&["reload"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn reports_the_working_tree_commit_and_whether_files_are_modified() {
    let fixture = ServerFixture::new();
    let repository = TestRepository::new(&fixture.path(""));
    fixture.write_file(".gitignore", "state\nown.csv\n");
    let one = repository.commit_all("one");
    let server = fixture.start_warm_server();
    assert_eq!(query_commit(&server), one);
    let status_json = fetch_status(&server);
    assert_eq!(
        (&status_json["commit"]["id"], &status_json["commit"]["modified"]),
        (&one.as_str().into(), &false.into())
    );
    let cli_output = String::from_utf8(server.run_cli(&["status"]).stdout).unwrap();
    assert!(cli_output.contains(&one));
    let metric =
        |id: &str, modified| format!("steerdns_commit_info{{commit=\"{id}\",modified=\"{modified}\"}}");
    assert_eq!(server.metric(&metric(&one, false)), 1.0);

    // Changes to files that the server does not read are ignored.
    fixture.write_file("notes.txt", "untracked");
    reload_ok(&server);
    assert_eq!(query_commit(&server), one);
    fixture.write_file("zones/other.example.com.zone", ZONE_TEXT);
    reload_ok(&server);
    assert_eq!(query_commit(&server), format!("{one} modified"), "the new zone is not committed");
    let two = repository.commit_all("two");
    assert_eq!(query_commit(&server), format!("{one} modified"), "there has been no reload since the commit");
    reload_ok(&server);
    assert_eq!(query_commit(&server), two);
    fixture.write_file("zones/live.example.com.zone", &format!("{ZONE_TEXT}more TXT \"\"\n"));
    reload_ok(&server);
    assert_eq!(query_commit(&server), format!("{two} modified"));
    assert_eq!(server.metric(&metric(&two, true)), 1.0);
    repository.run_git(&["checkout", "--quiet", "--force", "HEAD~"]);
    reload_ok(&server);
    assert_eq!(query_commit(&server), one);
}

#[test]
fn no_commit_is_reported_without_a_working_tree_or_before_the_first_commit() {
    let fixture = ServerFixture::new();
    let server = fixture.start_server();
    let query_status = |server: &ServerProcess| {
        let query = TestQuery { qclass: 3, ..TestQuery::new("commit.server.", "TXT") };
        server.query(&query).status()
    };
    assert_eq!(query_status(&server), "REFUSED");
    assert!(
        fetch_status(&server)["commit"].is_null() && !server.admin_get("/metrics").contains("commit_info")
    );
    let repository = TestRepository::new(&fixture.path(""));
    // `git add` fails if the server renames a temporary file in its state directory at the same time.
    fixture.write_file(".gitignore", "state\n");
    reload_ok(&server);
    assert_eq!(query_status(&server), "REFUSED");
    // The commit is taken from the zones directory, wherever that is.
    let zones = fixture.path("elsewhere/zones");
    fs::create_dir(fixture.path("elsewhere")).unwrap();
    fs::rename(fixture.path("zones"), &zones).unwrap();
    let zones_repository = TestRepository::new(&fixture.path("elsewhere"));
    let zones_commit = zones_repository.commit_all("zones");
    let server_commit = repository.commit_all("server");
    fixture.write_file("steerdns.toml", &format!("zones = \"elsewhere/zones\"\n{SERVER_TOML}"));
    reload_ok(&server);
    assert_eq!(query_commit(&server), zones_commit);
    assert_ne!(server_commit, zones_commit);
}

#[test]
fn a_broken_repository_only_causes_a_warning() {
    let fixture = ServerFixture::new();
    let repository = TestRepository::new(&fixture.path(""));
    repository.commit_all("one");
    fs::remove_file(fixture.path(".git/HEAD")).unwrap();
    let server = fixture.start_server();
    let output = server.run_cli(&["reload"]);
    let message = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success() && message.contains("cannot determine the current commit"), "{message}");
    assert!(message.contains("not a git repository"), "{message}");
    assert!(fetch_status(&server)["commit"].is_null());
}

#[test]
fn git_filters_never_run_as_root_when_the_server_drops_privileges() {
    if !Uid::effective().is_root() {
        report_skipped("dropping privileges requires root");
        return;
    }
    let fixture = ServerFixture::new();
    let repository = TestRepository::new(&fixture.path(""));
    for (name, text) in [(".gitignore", "state\nown.csv\nran\n"), (".gitattributes", "zones/* filter=own\n")]
    {
        fixture.write_file(name, text);
    }
    fixture.write_file("steerdns.toml", &format!("user = \"nobody\"\n{SERVER_TOML}"));
    let one = repository.commit_all("one");
    fs::create_dir(fixture.path("ran")).unwrap();
    for (path, mode) in [("", 0o755), ("ran", 0o777)] {
        fs::set_permissions(fixture.path(path), PermissionsExt::from_mode(mode)).unwrap();
    }
    // Git runs the filter on files whose timestamps have changed.
    let filter = format!("id -u >>{}; cat", fixture.path("ran/users").display());
    repository.run_git(&["config", "filter.own.clean", &filter]);
    fixture.write_file("zones/live.example.com.zone", ZONE_TEXT);
    let server = fixture.start_server();
    assert_eq!(query_commit(&server), one);
    let users = fs::read_to_string(fixture.path("ran/users")).unwrap();
    let nobody = nix::unistd::User::from_name("nobody").unwrap().unwrap().uid.to_string();
    assert!(users.lines().count() > 0 && users.lines().all(|user| user == nobody), "{users}");
}
