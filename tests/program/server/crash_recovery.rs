//! Tests recovery from `kill -9` at a random moment (during a reload, a state write or a new commit). The
//! next run must have the last good configuration, the verdicts and the overrides.
//!
//! Runs 30 times, or 1,000 times with `STEERDNS_LONG=1`. Set `STEERDNS_SEED`, for example to 7, to kill at
//! other moments.

use std::env;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use super::commits::query_commit;
use super::git_sync::{ZONE_FILE, commit_marker, git_fixture, query_marker};
use crate::support::fixture::{SINGAPORE, fetch_status, fetch_verdicts, resolve_play, wait_for_verdict};
use crate::support::quick_or_full;
use crate::support::seeded_rng::SeededRng;
use crate::support::server_process::ServerProcess;

/// What the server is doing when it is killed.
const ACTIVITIES: [&str; 6] =
    ["nothing", "a commit", "a bad commit", "a reload", "an override", "a shutdown"];
/// Longest delay before the kill. Every activity has finished by then.
const MAX_KILL_DELAY_MS: usize = 250;

/// The state that the next run must recover.
struct ExpectedState {
    /// The ID and marker text of each good commit, oldest first.
    commits: Vec<(String, String)>,
    /// Index of the oldest commit that may still be active.
    oldest_allowed: usize,
    /// Sequence numbers of the last confirmed override and the last requested one.
    overrides: (usize, usize),
    /// When sin-2 was first seen down.
    down_since: Instant,
}

impl ExpectedState {
    /// Asserts that `server` recovered the expected state, then records its commit and override as the new
    /// minimum. `after` describes how the previous run ended.
    fn verify_and_update(&mut self, server: &ServerProcess, after: &str) {
        let commit = query_commit(server);
        let index = self.commits.iter().position(|(id, _)| *id == commit);
        let index =
            index.unwrap_or_else(|| panic!("after {after}: active commit `{commit}` is not a good commit"));
        assert!(
            index >= self.oldest_allowed,
            "after {after}: commit {index} is active, but commit {} was active before",
            self.oldest_allowed
        );
        // The next commit may already be active.
        let marker = query_marker(server);
        assert!(
            self.commits[index..].iter().any(|(_, good_marker)| *good_marker == marker),
            "after {after}: unexpected marker {marker} for commit {index}"
        );
        self.oldest_allowed = index;

        assert_eq!(resolve_play(server, SINGAPORE), ["192.0.2.11"], "after {after}");
        let down_secs = self.down_since.elapsed().as_secs();
        let (_, verdict, age_secs) =
            fetch_verdicts(server).into_iter().find(|(node, ..)| node == "sin-2").expect("sin-2 is listed");
        assert!(
            verdict == "down" && age_secs + 2 >= down_secs,
            "after {after}: {verdict} for {age_secs}s, expected down for {down_secs}s"
        );

        let override_number = fetch_status(server)["overrides"][0]["why"]
            .as_str()
            .map_or(0, |override_number| override_number.parse().unwrap());
        let (confirmed, requested) = self.overrides;
        assert!(
            (confirmed..=requested).contains(&override_number),
            "after {after}: override {override_number} is outside {confirmed}..={requested}"
        );
        self.overrides.0 = override_number;
    }
}

/// Spawns a steerdns command for this server without waiting for it.
fn spawn_command(server: &ServerProcess, args: &[&str]) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_steerdns"));
    command.args(args).arg("--config").arg(&server.config).stdin(Stdio::null());
    command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
}

#[test]
fn configuration_verdicts_and_overrides_survive_a_kill_at_any_moment() {
    let runs = if env::var_os("STEERDNS_LONG").is_some() { 1000 } else { quick_or_full(8, 30) };
    let seed = env::var("STEERDNS_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut rng = SeededRng::new(seed);
    let (mut fixture, repository) = git_fixture();
    let first = commit_marker(&fixture, &repository, "first");
    fixture.backends[1].close();
    let server = fixture.start_warm_server();
    wait_for_verdict(&server, "sin-2", "down");
    let down_since = Instant::now();
    assert_eq!(server.stop().code(), Some(0));
    let mut expected = ExpectedState {
        commits: vec![(first, "first".into())],
        oldest_allowed: 0,
        overrides: (0, 0),
        down_since,
    };
    let mut after = "a clean shutdown".to_owned();
    for run in 0..runs {
        let mut server = fixture.start_server();
        expected.verify_and_update(&server, &after);
        let activity = ACTIVITIES[rng.next_below(ACTIVITIES.len())];
        let mut child = None;
        match activity {
            "a commit" => {
                let marker = format!("good-{run}");
                let id = commit_marker(&fixture, &repository, &marker);
                expected.commits.push((id, marker));
            }
            "a bad commit" => {
                fixture.write_file(ZONE_FILE, &format!("bad {run}"));
                repository.commit_all("bad");
            }
            "a reload" => child = Some(spawn_command(&server, &["reload"])),
            "an override" => {
                expected.overrides.1 = run + 1;
                child = Some(spawn_command(&server, &["drain", "fra", "--why", &(run + 1).to_string()]));
            }
            "a shutdown" => server.send_signal("TERM"),
            _ => {}
        }
        let delay_ms = rng.next_below(MAX_KILL_DELAY_MS);
        thread::sleep(Duration::from_millis(delay_ms as u64));
        server.send_signal("KILL");
        server.wait_for_exit();
        if child.is_some_and(|mut command| command.wait().unwrap().success()) && activity == "an override" {
            expected.overrides.0 = run + 1;
        }
        after = format!("run {run} with seed {seed}, killed {delay_ms} ms after {activity}");
    }
    let server = fixture.start_server();
    expected.verify_and_update(&server, &after);
}
