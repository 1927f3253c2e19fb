//! Follows the rollback procedure of docs/gitops.md on a fleet of two servers.

use std::fs;
use std::path::PathBuf;

use super::commits::query_commit;
use super::git_sync::{ZONE_FILE, commit_marker, git_fixture};
use crate::support::fixture::{SERVER_TOML, SERVICES_TOML, ServerFixture, fetch_status};
use crate::support::fleet_setup::{init_fleet, join_fleet};
use crate::support::git::TestRepository;
use crate::support::ports::free_port;
use crate::support::server_process::{ServerProcess, run_steerdns, wait_until, wait_until_with_details};

const SERVICES_FILE: &str = "upstream/zones/live.example.com.toml";

struct GitFleet {
    servers: Vec<ServerProcess>,
    repository: TestRepository,
    fixture: ServerFixture,
}

impl GitFleet {
    /// Also returns the first commit.
    fn start() -> (GitFleet, String) {
        GitFleet::start_with_interval("1s")
    }

    fn start_with_interval(interval: &str) -> (GitFleet, String) {
        let (fixture, repository) = git_fixture();
        let first = commit_marker(&fixture, &repository, "first");
        let addresses = [free_port(), free_port()];
        let git = format!("[git]\nrepository = {:?}\ninterval = '{interval}'\n", fixture.path("upstream"));
        for (member, listen) in addresses.iter().enumerate() {
            let peer = addresses[1 - member];
            let fleet = format!("[fleet]\nname = 'ns{member}'\nlisten = '{listen}'\npeers = ['{peer}']\n");
            fs::create_dir(fixture.path(&format!("ns{member}"))).unwrap();
            let config = format!("{SERVER_TOML}{git}{fleet}");
            fixture.write_file(&format!("ns{member}/steerdns.toml"), &config);
        }

        let mut fleet = GitFleet { servers: Vec::new(), repository, fixture };
        init_fleet(&fleet.config_path(0));
        join_fleet(&fleet.config_path(0), "ns1", &fleet.config_path(1));
        fleet.servers = (0..2).map(|member| ServerProcess::start(&fleet.config_path(member))).collect();
        fleet.assert_serves(&first, false);
        (fleet, first)
    }

    fn config_path(&self, member: usize) -> PathBuf {
        self.fixture.path(&format!("ns{member}/steerdns.toml"))
    }

    fn run(&self, member: usize, args: &[&str]) -> Result<String, String> {
        let output = run_steerdns(args, &self.config_path(member));
        match output.status.success() {
            true => Ok(String::from_utf8(output.stdout).unwrap()),
            false => Err(String::from_utf8(output.stderr).unwrap()),
        }
    }

    fn restart(&mut self, member: usize) {
        assert!(self.servers.remove(member).stop().success());
        self.servers.insert(member, ServerProcess::start(&self.config_path(member)));
    }

    fn commit_services(&self, names: &[&str]) -> String {
        let services: String = names.iter().map(|name| SERVICES_TOML.replace("play", name)).collect();
        self.fixture.write_file(SERVICES_FILE, &services);
        self.repository.commit_all("change the services")
    }

    fn assert_serves(&self, commit: &str, is_pinned: bool) {
        for server in &self.servers {
            let has_converged = || {
                let status = fetch_status(server);
                query_commit(server) == commit
                    && status["repository"]["pinned"].is_object() == is_pinned
                    && status["fleet"]["servers"][1]["heard"] == true
            };
            wait_until_with_details("both members serve the commit", has_converged, || {
                format!("{commit}, pinned: {is_pinned}, {:#?}", server.log_messages())
            });
        }
    }

    fn assert_no_alert_about_the_configuration(&self) {
        for server in &self.servers {
            wait_until("no alert is about the configuration", || {
                let alerts = fetch_status(server)["alerts"].to_string();
                !["AnswersRemoved", "ReloadHeld", "CommitRefused"].iter().any(|name| alerts.contains(name))
            });
        }
    }
}

#[test]
fn members_serve_the_same_commit_after_each_step_of_a_rollback() {
    let (mut fleet, mut good) = GitFleet::start();
    for [rolls_back, fails, restarts, resumes] in [[0, 0, 0, 0], [0, 1, 0, 1], [1, 0, 0, 1]] {
        let bad = fleet.commit_services(&["play", "ingest"]);
        fleet.assert_serves(&bad, false);

        let reply = fleet.run(rolls_back, &["rollback", "--reason", "bad service"]).unwrap();
        assert!(reply.contains("ingest.live.example.com"), "{reply}");
        fleet.assert_serves(&good, true);
        fleet.assert_no_alert_about_the_configuration();

        fleet.fixture.write_file(ZONE_FILE, "typo");
        let typo = fleet.repository.commit_all("typo");
        let error = fleet.run(fails, &["rollback", "--resume"]).unwrap_err();
        assert!(error.contains("still pinned"), "{error}");
        fleet.assert_serves(&good, true);

        fleet.restart(restarts);
        fleet.repository.run_git(&["revert", "--no-edit", &typo, &bad]);
        fleet.assert_serves(&good, true);

        fleet.run(resumes, &["rollback", "--resume"]).unwrap();
        fleet.assert_serves(&fleet.repository.run_git(&["rev-parse", "HEAD"]), false);

        good = commit_marker(&fleet.fixture, &fleet.repository, &typo);
        fleet.assert_serves(&good, false);
        fleet.assert_no_alert_about_the_configuration();
    }
}

#[test]
fn resume_activates_only_the_destructive_commit_that_was_confirmed() {
    let (mut fleet, _) = GitFleet::start();
    let pinned = fleet.commit_services(&["play", "ingest"]);
    fleet.assert_serves(&pinned, false);
    fleet.run(0, &["rollback", &pinned, "--reason", "freeze"]).unwrap();

    let destructive = fleet.commit_services(&["play"]);
    let error = fleet.run(1, &["rollback", "--resume"]).unwrap_err();
    assert!(error.contains("destructive"), "{error}");
    fleet.assert_serves(&pinned, true);
    fleet.assert_no_alert_about_the_configuration();

    fleet.run(1, &["rollback", "--resume", "--accept-losses"]).unwrap();
    fleet.assert_serves(&destructive, false);

    // A member misses the resume, and returns after a commit that nobody has confirmed.
    fleet.run(0, &["rollback", &destructive, "--reason", "freeze"]).unwrap();
    fleet.assert_serves(&destructive, true);
    assert!(fleet.servers.remove(1).stop().success());
    fleet.run(0, &["rollback", "--resume"]).unwrap();
    let unconfirmed = fleet.commit_services(&["other"]);
    fleet.servers.push(ServerProcess::start(&fleet.config_path(1)));
    wait_until("the commit is rejected", || {
        fetch_status(&fleet.servers[1])["alerts"].to_string().contains(&unconfirmed[..12])
    });
    fleet.assert_serves(&destructive, false);
}

#[test]
fn member_that_missed_a_confirmed_resume_reaches_the_later_commits() {
    let (mut fleet, _) = GitFleet::start();
    let pinned = fleet.commit_services(&["play", "ingest"]);
    fleet.assert_serves(&pinned, false);
    fleet.run(0, &["rollback", &pinned, "--reason", "freeze"]).unwrap();
    fleet.assert_serves(&pinned, true);

    assert!(fleet.servers.remove(1).stop().success());
    fleet.commit_services(&["play"]);
    fleet.run(0, &["rollback", "--resume", "--accept-losses"]).unwrap();
    let later = commit_marker(&fleet.fixture, &fleet.repository, "later");
    fleet.servers.push(ServerProcess::start(&fleet.config_path(1)));
    fleet.assert_serves(&later, false);
    fleet.assert_no_alert_about_the_configuration();
}

#[test]
fn resume_without_the_repository_does_not_return_to_the_commit_that_was_rolled_back() {
    let (fleet, good) = GitFleet::start();
    let bad = commit_marker(&fleet.fixture, &fleet.repository, "bad");
    fleet.assert_serves(&bad, false);
    fleet.run(0, &["rollback", "--reason", "bad record"]).unwrap();
    fleet.assert_serves(&good, true);

    fs::rename(fleet.fixture.path("upstream"), fleet.fixture.path("away")).unwrap();
    let error = fleet.run(1, &["rollback", "--resume"]).unwrap_err();
    assert!(error.contains("still pinned"), "{error}");
    fleet.assert_serves(&good, true);

    fs::rename(fleet.fixture.path("away"), fleet.fixture.path("upstream")).unwrap();
    let fixed = commit_marker(&fleet.fixture, &fleet.repository, "fixed");
    fleet.run(1, &["rollback", "--resume"]).unwrap();
    fleet.assert_serves(&fixed, false);
}

#[test]
fn one_resume_on_any_member_heals_a_fleet_in_which_only_some_are_pinned() {
    let (fleet, mut newest) = GitFleet::start();
    for member in [0, 1] {
        fleet.run(0, &["rollback", &newest, "--reason", "freeze"]).unwrap();
        fleet.assert_serves(&newest, true);
        fleet.run(0, &["rollback", "--resume", "--local"]).unwrap();
        newest = commit_marker(&fleet.fixture, &fleet.repository, &newest);

        fleet.run(member, &["rollback", "--resume"]).unwrap();
        fleet.assert_serves(&newest, false);
    }
    assert!(fleet.run(0, &["rollback", "--resume"]).unwrap_err().contains("no commit is pinned"));
}

#[test]
fn second_rollback_does_not_return_to_the_first_bad_commit() {
    let (mut fleet, good) = GitFleet::start();
    let mut bad = commit_marker(&fleet.fixture, &fleet.repository, "bad");
    fleet.assert_serves(&bad, false);
    for member in [0, 1, 0] {
        fleet.run(member, &["rollback", "--reason", "bad record"]).unwrap();
        fleet.assert_serves(&good, true);

        bad = commit_marker(&fleet.fixture, &fleet.repository, &bad);
        fleet.run(0, &["rollback", "--resume"]).unwrap();
        fleet.assert_serves(&bad, false);
        if member == 1 {
            fleet.restart(0);
            fleet.assert_serves(&bad, false);
        }
    }
}

#[test]
fn rollback_on_a_member_that_lacks_the_bad_commit_undoes_no_good_one() {
    let (fleet, _) = GitFleet::start_with_interval("1h");
    let good = commit_marker(&fleet.fixture, &fleet.repository, "good");
    for member in [0, 1] {
        fleet.run(member, &["reload"]).unwrap();
    }
    fleet.assert_serves(&good, false);

    let bad = commit_marker(&fleet.fixture, &fleet.repository, "bad");
    fleet.run(1, &["reload"]).unwrap();
    wait_until("ns0 has received the commit of ns1", || {
        fetch_status(&fleet.servers[0])["fleet"]["servers"][1]["commit"] == *bad
    });
    let error = fleet.run(0, &["rollback", "--reason", "bad record"]).unwrap_err();
    assert!(error.contains(&format!("`steerdns rollback {} ", &good[..12])), "{error}");
    assert_eq!(query_commit(&fleet.servers[0]), good);

    // The member that is behind does not block the other.
    fleet.run(1, &["rollback", "--reason", "bad record"]).unwrap();
    fleet.assert_serves(&good, true);
}
