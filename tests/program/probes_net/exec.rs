//! Commands: Debian's monitoring plugins, and scripts that fork, hang, flood and crash.

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use steerdns::health::check::{CheckKind, ExecCheck};
use steerdns::health::probe_details::ProbeDetail;
use steerdns::io::probe::check_state::SharedCheckState;
use steerdns::io::probe::{TargetProbeState, run_probe};
use tempfile::TempDir;

use crate::support::probing::{LONG, aim, learned};

fn exec(words: &[&str]) -> CheckKind {
    CheckKind::Exec(ExecCheck {
        command: words.iter().map(|word| (*word).to_owned()).collect(),
        load_label: "load".into(),
        unknown_is_failure: false,
    })
}

fn shell(script: &str) -> CheckKind {
    exec(&["/bin/sh", "-c", script])
}

fn somewhere() -> SocketAddr {
    "127.0.0.1:1935".parse().unwrap()
}

#[tokio::test]
async fn the_exit_status_judges_and_the_first_line_tells_why() {
    let local = |what: &str| format!("Local({what:?})");
    let cases = [
        ("echo all is well", "succeeded".into(), vec![ProbeDetail::Warning(None)]),
        (
            "echo 'disk is filling | load=37%;;;;'; exit 1",
            "succeeded".into(),
            vec![ProbeDetail::Warning(Some("disk is filling".into())), ProbeDetail::Load { used: 0.37 }],
        ),
        ("echo CRITICAL - refused; echo more; exit 2", "command: CRITICAL - refused".into(), vec![]),
        ("exit 2", "command: critical".into(), vec![]),
        ("echo no such host; exit 3", local("no such host"), vec![]),
        ("exit 77", local("the command exits with 77"), vec![]),
        ("kill -9 $$", local("the command was killed by signal 9"), vec![]),
    ];
    for (script, told, notes) in cases {
        assert_eq!(learned(shell(script), somewhere(), LONG).await, (told, notes), "{script}");
    }
}

#[tokio::test]
async fn a_failing_command_reports_its_standard_error() {
    let local = |what: &str| format!("Local({what:?})");
    let cases = [
        (
            "echo 'ping: socket: Operation not permitted' >&2; exit 2",
            "command: ping: socket: Operation not permitted".into(),
        ),
        (
            "echo PING; printf '\\n\\033no route\\nmore' >&2; exit 2",
            "command: PING; stderr:  no route".into(),
        ),
        ("echo no plugin >&2; exit 127", local("the command exits with 127: no plugin")),
        ("echo no memory >&2; kill -9 $$", local("the command was killed by signal 9: no memory")),
        ("echo 'GET /a?key=1' >&2; exit 3", local("GET /a?…")),
        (
            "yes err | head -c 300000 >&2; yes out | head -c 300000; exit 2",
            "command: out; stderr: err".into(),
        ),
        ("echo deprecated >&2", "succeeded".into()),
    ];
    for (script, outcome) in cases {
        assert_eq!(learned(shell(script), somewhere(), LONG).await.0, outcome, "{script}");
    }
    let with_password = exec(&["/bin/sh", "-c", "echo wrong: $1 >&2; exit 2", "sh", "hunter22"]);
    assert_eq!(learned(with_password, somewhere(), LONG).await.0, "command: wrong: …");
}

#[tokio::test]
async fn a_command_that_times_out_reports_its_standard_error() {
    let hangs = shell("echo connecting >&2; sleep 1000");
    let (outcome, _) = learned(hangs, somewhere(), Duration::from_secs(2)).await;
    assert_eq!(outcome, "command: no answer within 2000 ms; stderr: connecting");
}

#[tokio::test]
async fn a_command_that_cannot_start_says_nothing_of_the_target() {
    let told = learned(exec(&["/no/such/program"]), somewhere(), LONG).await.0;
    assert!(told.starts_with("Local(\"`/no/such/program` does not start: "), "{told}");
}

#[tokio::test]
async fn a_command_knows_the_target_by_its_environment_and_by_its_arguments() {
    let script = "echo $TARGET $PORT $NODE $CLUSTER $ADDRESS $1 ${HOME-homeless}; exit 2";
    let words = exec(&["/bin/sh", "-c", script, "sh", "${TARGET}:${PORT}"]);
    let told = learned(words, somewhere(), LONG).await.0;
    assert_eq!(told, "command: 127.0.0.1 1935 sin-1 sin 192.0.2.11 127.0.0.1:1935 homeless");
    let no_port = learned(shell("exit ${PORT+2}"), "127.0.0.1:0".parse().unwrap(), LONG).await.0;
    assert_eq!(no_port, "succeeded", "no port is no variable");
}

#[tokio::test]
async fn a_flood_of_words_is_cut_and_no_obstacle() {
    let told = learned(shell("yes evil | head -c 3000000; exit 2"), somewhere(), LONG).await.0;
    assert_eq!(told, "command: evil");
    let long = learned(shell("yes x | head -c 3000000 | tr -d '\\n'; exit 2"), somewhere(), LONG).await.0;
    assert_eq!(long.len(), "command: ".len() + 160);
}

/// A script that writes the PIDs of its processes into a file of the directory, one a line.
fn script(directory: &TempDir, text: &str) -> CheckKind {
    let path = directory.path().join("probe");
    std::fs::write(&path, format!("#!/bin/sh\ncd {}\n{text}\n", directory.path().display())).unwrap();
    std::fs::set_permissions(&path, PermissionsExt::from_mode(0o755)).unwrap();
    // Runs the shell, not the file: a child of another test may hold the file open for writing while it forks.
    exec(&["/bin/sh", path.to_str().unwrap()])
}

const FORKS_AND_HANGS: &str = "echo $$ >>pids\n(echo $(exec sh -c 'echo $PPID') >>pids; sleep 1000) &\n\
                               sleep 1000 & echo $! >>pids\ntouch ready\nwait";

/// The PIDs in the file.
fn pids(directory: &TempDir) -> Vec<u32> {
    let text = std::fs::read_to_string(directory.path().join("pids")).unwrap();
    text.lines().map(|line| line.trim().parse().unwrap()).collect()
}

/// Waits until all these processes are gone, even as zombies of this one. Orphans are reaped by init; without an init that does so, a
/// dead one counts as gone, too.
async fn gone(pids: &[u32]) {
    let begun = Instant::now();
    let ours = std::process::id().to_string();
    let there = |pid: &u32| {
        let Ok(stat) = std::fs::read_to_string(format!("/proc/{pid}/stat")) else { return false };
        let mut fields = stat.rsplit(") ").next().unwrap().split(' ');
        let (state, parent) = (fields.next().unwrap(), fields.next().unwrap());
        state != "Z" || parent == ours
    };
    while pids.iter().any(there) {
        assert!(begun.elapsed() < LONG, "{pids:?} are not gone");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn at_the_deadline_all_that_a_command_started_is_ended_and_no_zombie_stays() {
    let directory = tempfile::tempdir().unwrap();
    let kind = script(&directory, FORKS_AND_HANGS);
    let allowed = Duration::from_secs(5);
    assert_eq!(learned(kind, somewhere(), allowed).await.0, "command: no answer within 5000 ms");
    let pids = pids(&directory);
    assert_eq!(pids.len(), 3, "it had forked");
    gone(&pids).await;
}

#[tokio::test]
async fn a_withdrawn_probe_takes_all_that_its_command_started_with_it() {
    let directory = tempfile::tempdir().unwrap();
    let aim = aim(script(&directory, FORKS_AND_HANGS), somewhere());
    let running = tokio::spawn(async move {
        let (prepared, memory) = (SharedCheckState::new(&aim.check), TargetProbeState::default());
        run_probe(&aim, &prepared, &memory, LONG).await
    });
    let begun = Instant::now();
    while !directory.path().join("ready").exists() || pids(&directory).len() < 3 {
        assert!(begun.elapsed() < LONG, "it does not start");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    running.abort();
    assert!(running.await.is_err_and(|error| error.is_cancelled()));
    gone(&pids(&directory)).await;
}

#[tokio::test]
async fn what_a_command_leaves_running_neither_holds_it_up_nor_stays() {
    let directory = tempfile::tempdir().unwrap();
    let kind = script(&directory, "sleep 1000 & echo $! >>pids\necho fine\nexit 1");
    let warning = vec![ProbeDetail::Warning(Some("fine".into()))];
    assert_eq!(learned(kind, somewhere(), LONG).await, ("succeeded".into(), warning));
    gone(&pids(&directory)).await;
}

#[tokio::test]
async fn no_more_commands_run_at_once_than_allowed() {
    let directory = tempfile::tempdir().unwrap();
    let aim = aim(script(&directory, "echo $$ >>pids\nexec sleep 1000"), somewhere());
    let (prepared, memory) = (SharedCheckState::new(&aim.check), TargetProbeState::default());
    let probes = (0..134).map(|_| run_probe(&aim, &prepared, &memory, Duration::from_secs(5)));
    let outcomes: Vec<String> = join(probes).await;
    let turned_away =
        outcomes.iter().filter(|what| what.contains("128 commands of this check are already running"));
    assert_eq!(turned_away.count(), 6);
    assert!(pids(&directory).len() <= 128);
    gone(&pids(&directory)).await;
}

/// The commands of a region all hang, and there are more than may run at once: all are detected as dead, and living nodes are still
/// probed.
#[tokio::test]
async fn the_dead_take_no_turn_of_the_living() {
    let directory = tempfile::tempdir().unwrap();
    let dead = aim(script(&directory, "exec sleep 1000"), somewhere());
    let prepared = SharedCheckState::new(&dead.check);
    let memories: Vec<TargetProbeState> = (0..200).map(|_| TargetProbeState::default()).collect();
    let allowed = Duration::from_millis(300);
    let mut hung = vec![0; memories.len()];
    while hung.iter().any(|hung| *hung < dead.check.fall) {
        let probes = memories.iter().map(|memory| run_probe(&dead, &prepared, memory, allowed));
        for (what, hung) in join(probes).await.iter().zip(&mut hung) {
            *hung += u32::from(what.contains("no answer within"));
        }
    }
    let lives = aim(script(&directory, "exit 0"), somewhere());
    let memory = TargetProbeState::default();
    let all = memories.iter().map(|memory| (&dead, memory, Duration::from_secs(5)));
    let all = all.chain([(&lives, &memory, Duration::from_secs(5))]);
    let outcomes = join(all.map(|(aim, memory, allowed)| run_probe(aim, &prepared, memory, allowed))).await;
    assert!(outcomes.last().unwrap().starts_with("Succeeded"), "{outcomes:?}");
}

/// Runs all probes concurrently, and returns their outcomes in words.
async fn join<F>(probes: impl Iterator<Item = F>) -> Vec<String>
where
    F: Future<Output = (steerdns::health::verdict::ProbeResult, Vec<ProbeDetail>)>,
{
    let mut probes: Vec<_> = probes.map(Box::pin).collect();
    let mut told = vec![None; probes.len()];
    std::future::poll_fn(|context| {
        for (probe, told) in probes.iter_mut().zip(&mut told) {
            if told.is_none()
                && let std::task::Poll::Ready((outcome, _)) = probe.as_mut().poll(context)
            {
                *told = Some(format!("{outcome:?}"));
            }
        }
        if told.iter().all(Option::is_some) { std::task::Poll::Ready(()) } else { std::task::Poll::Pending }
    })
    .await;
    told.into_iter().flatten().collect()
}
