//! Tests `exec` probes with the conventions of monitoring plugins, and with scripts that fork, hang, flood
//! and crash.

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use steerdns_core::health::check::CheckKind;
use steerdns_core::health::probe_details::ProbeDetail;
use steerdns_io::probe::check_state::SharedCheckState;
use steerdns_io::probe::{TargetProbeState, run_probe};
use tempfile::TempDir;

use crate::support::fixture::{SERVICES_TOML, ServerFixture};
use crate::support::probing::{LONG_TIMEOUT, exec_check, probe_spec, probe_with_details};
use crate::support::server_process::wait_until;

fn shell_check(script: &str) -> CheckKind {
    exec_check(&["/bin/sh", "-c", script])
}

fn dummy_addr() -> SocketAddr {
    "127.0.0.1:1935".parse().unwrap()
}

#[tokio::test]
async fn exit_status_sets_the_result_and_the_first_line_gives_the_reason() {
    let local = |message: &str| format!("Local({message:?})");
    let cases = [
        ("echo all is well", "succeeded".into(), vec![ProbeDetail::Warning(None)]),
        (
            "echo 'disk is filling | load=37%;;;;'; exit 1",
            "succeeded".into(),
            vec![ProbeDetail::Warning(Some("disk is filling".into())), ProbeDetail::Load { used: 0.37 }],
        ),
        ("echo CRITICAL - refused; echo more; exit 2", "command: CRITICAL - refused".into(), vec![]),
        ("exit 2", "command: exited with status 2 (CRITICAL)".into(), vec![]),
        ("echo UNKNOWN - no such host; exit 3", local("UNKNOWN - no such host"), vec![]),
        ("echo inactive; exit 3", "command: exited with status 3: inactive".into(), vec![]),
        ("exit 77", "command: exited with status 77".into(), vec![]),
        ("echo warning >&2; exit 1", "command: exited with status 1: warning".into(), vec![]),
        ("echo no frame from rtmp://me:pw@a/b; exit 2", "command: no frame from rtmp://…@a/b".into(), vec![]),
        ("kill -9 $$", local("command was killed by signal 9"), vec![]),
    ];
    for (script, expected, details) in cases {
        assert_eq!(
            probe_with_details(shell_check(script), dummy_addr(), LONG_TIMEOUT).await,
            (expected, details),
            "{script}"
        );
    }
}

#[tokio::test]
async fn a_failing_command_reports_its_standard_error() {
    let local = |message: &str| format!("Local({message:?})");
    let cases = [
        (
            "echo 'ping: socket: Operation not permitted' >&2; exit 2",
            "command: ping: socket: Operation not permitted".into(),
        ),
        (
            "echo PING; printf '\\n\\033no route\\nmore' >&2; exit 2",
            "command: PING; stderr:  no route".into(),
        ),
        ("echo no plugin >&2; exit 127", local("command exited with status 127: no plugin")),
        ("echo no memory >&2; kill -9 $$", local("command was killed by signal 9: no memory")),
        ("echo 'GET /a?key=1' >&2; exit 3", local("GET /a?…")),
        (
            "yes err | head -c 300000 >&2; yes out | head -c 300000; exit 2",
            "command: out; stderr: err".into(),
        ),
        ("echo deprecated >&2", "succeeded".into()),
    ];
    for (script, expected) in cases {
        assert_eq!(
            probe_with_details(shell_check(script), dummy_addr(), LONG_TIMEOUT).await.0,
            expected,
            "{script}"
        );
    }
    let with_password = exec_check(&["/bin/sh", "-c", "echo wrong: $1 >&2; exit 2", "sh", "hunter22"]);
    assert_eq!(probe_with_details(with_password, dummy_addr(), LONG_TIMEOUT).await.0, "command: wrong: …");
}

#[tokio::test]
async fn a_command_that_times_out_reports_its_standard_error() {
    let hangs = shell_check("echo connecting >&2; sleep 1000");
    let (result, _) = probe_with_details(hangs, dummy_addr(), Duration::from_secs(2)).await;
    assert_eq!(result, "command: no response within 2000 ms; stderr: connecting");
}

#[tokio::test]
async fn command_that_cannot_start_is_not_a_target_failure() {
    let result = probe_with_details(exec_check(&["/no/such/program"]), dummy_addr(), LONG_TIMEOUT).await.0;
    assert!(result.starts_with("Local(\"cannot run `/no/such/program`: "), "{result}");
}

#[tokio::test]
async fn command_receives_the_target_in_its_environment_and_arguments() {
    let script = "echo $TARGET $PORT $NODE $CLUSTER $ADDRESS $1 ${HOME-homeless}; exit 2";
    let kind = exec_check(&["/bin/sh", "-c", script, "sh", "${TARGET}:${PORT}"]);
    let result = probe_with_details(kind, dummy_addr(), LONG_TIMEOUT).await.0;
    assert_eq!(result, "command: 127.0.0.1 1935 sin-1 sin 192.0.2.11 127.0.0.1:1935 homeless");
    let no_port =
        probe_with_details(shell_check("exit ${PORT+2}"), "127.0.0.1:0".parse().unwrap(), LONG_TIMEOUT)
            .await
            .0;
    assert_eq!(no_port, "succeeded", "`PORT` is unset for a target without a port");
}

#[tokio::test]
async fn excessive_output_is_truncated() {
    let result =
        probe_with_details(shell_check("yes evil | head -c 3000000; exit 2"), dummy_addr(), LONG_TIMEOUT)
            .await
            .0;
    assert_eq!(result, "command: evil");
    let long = probe_with_details(
        shell_check("yes x | head -c 3000000 | tr -d '\\n'; exit 2"),
        dummy_addr(),
        LONG_TIMEOUT,
    )
    .await
    .0;
    assert_eq!(long.len(), "command: ".len() + 160);
}

/// Writes a shell script with the body `text` to `directory`, and returns a check that runs it there.
fn script_check(directory: &TempDir, text: &str) -> CheckKind {
    let path = directory.path().join("probe");
    std::fs::write(&path, format!("#!/bin/sh\ncd {}\n{text}\n", directory.path().display())).unwrap();
    std::fs::set_permissions(&path, PermissionsExt::from_mode(0o755)).unwrap();
    // Run the shell instead of executing the file: another test's forked child may still hold the file open
    // for writing.
    exec_check(&["/bin/sh", path.to_str().unwrap()])
}

const FORKS_AND_HANGS: &str = "echo $$ >>pids\n(echo $(exec sh -c 'echo $PPID') >>pids; sleep 1000) &\n\
                               sleep 1000 & echo $! >>pids\ntouch ready\nwait";

/// Reads the PIDs that a script wrote to the file `pids`, one per line.
fn read_pids(directory: &TempDir) -> Vec<u32> {
    let text = std::fs::read_to_string(directory.path().join("pids")).unwrap();
    text.lines().map(|line| line.trim().parse().unwrap()).collect()
}

/// Waits until all `pids` have exited and none is a zombie child of this process. Orphaned zombies count as
/// exited, because there may be no init that reaps them.
async fn wait_for_exit(pids: &[u32]) {
    let started = Instant::now();
    let own_pid = std::process::id().to_string();
    let is_present = |pid: &u32| {
        let Ok(stat) = std::fs::read_to_string(format!("/proc/{pid}/stat")) else { return false };
        let mut fields = stat.rsplit(") ").next().unwrap().split(' ');
        let (state, parent) = (fields.next().unwrap(), fields.next().unwrap());
        state != "Z" || parent == own_pid
    };
    while pids.iter().any(is_present) {
        assert!(started.elapsed() < LONG_TIMEOUT, "processes {pids:?} did not exit");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn timeout_kills_all_descendants_and_leaves_no_zombies() {
    let directory = tempfile::tempdir().unwrap();
    let kind = script_check(&directory, FORKS_AND_HANGS);
    let deadline = Duration::from_secs(5);
    assert_eq!(
        probe_with_details(kind, dummy_addr(), deadline).await.0,
        "command: no response within 5000 ms"
    );
    let pids = read_pids(&directory);
    assert_eq!(pids.len(), 3, "the script forked before it timed out");
    wait_for_exit(&pids).await;
}

#[tokio::test]
async fn canceled_probe_kills_all_descendants() {
    let directory = tempfile::tempdir().unwrap();
    let spec = probe_spec(script_check(&directory, FORKS_AND_HANGS), dummy_addr());
    let running = tokio::spawn(async move {
        let (prepared, memory) = (SharedCheckState::new(&spec.check), TargetProbeState::default());
        run_probe(&spec, &prepared, &memory, LONG_TIMEOUT).await
    });
    let started = Instant::now();
    while !directory.path().join("ready").exists() || read_pids(&directory).len() < 3 {
        assert!(started.elapsed() < LONG_TIMEOUT, "the script did not start");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    running.abort();
    assert!(running.await.is_err_and(|error| error.is_cancelled()));
    wait_for_exit(&read_pids(&directory)).await;
}

#[tokio::test]
async fn no_command_outlives_the_server() {
    const NODES: usize = 100;
    let directory = tempfile::tempdir().unwrap();
    let pids = directory.path().join("pids");
    std::fs::write(&pids, "").unwrap();
    let mut clusters = format!(
        "[check.edge]\nkind = 'exec'\ncommand = ['/bin/sh', '-c', 'echo $$ >>{}; exec sleep 1000']\n\
         interval = '30s'\ntimeout = '30s'\n[policy.everywhere]\n[cluster.sin]\nplace = [1.35, 103.82]\n",
        pids.display()
    );
    for node in 1..=NODES {
        clusters +=
            &format!("node.sin-{node} = {{ addresses = ['192.0.2.{node}'], probe = ['127.0.0.{node}'] }}\n");
    }
    let fixture = ServerFixture::new();
    fixture.write_file("zones/clusters.toml", &clusters);
    fixture.write_file("zones/live.example.com.toml", &SERVICES_TOML.replace("5s", "5m"));

    let server = fixture.start_server();
    wait_until("all commands run", || read_pids(&directory).len() >= NODES);
    assert!(server.stop().success());
    wait_for_exit(&read_pids(&directory)).await;
}

#[tokio::test]
async fn background_processes_do_not_delay_the_probe_and_are_killed() {
    let directory = tempfile::tempdir().unwrap();
    let kind = script_check(&directory, "sleep 1000 & echo $! >>pids\necho WARNING\nexit 1");
    let warning = vec![ProbeDetail::Warning(Some("WARNING".into()))];
    assert_eq!(probe_with_details(kind, dummy_addr(), LONG_TIMEOUT).await, ("succeeded".into(), warning));
    wait_for_exit(&read_pids(&directory)).await;
}

/// Probes while the only thread that can start a command is busy for `delay`, or else until the probe has ended.
fn probe_with_slow_start(script: &str, delay: Duration, timeout: Duration) -> String {
    let runtime =
        tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).enable_all().build().unwrap();
    let (_probe_running, probe_ended) = std::sync::mpsc::channel::<()>();
    runtime.spawn_blocking(move || probe_ended.recv_timeout(delay));
    runtime.block_on(probe_with_details(shell_check(script), dummy_addr(), timeout)).0
}

#[test]
fn command_that_cannot_start_in_time_does_not_fail_its_node() {
    let result = probe_with_slow_start("exit 0", LONG_TIMEOUT, Duration::from_millis(100));
    assert!(result.starts_with("Local(\"cannot start `/bin/sh` within 100 ms"), "{result}");
}

#[test]
fn command_that_starts_late_gets_its_whole_timeout_and_then_fails() {
    let delay = Duration::from_millis(300);
    let timeout = Duration::from_secs(5);
    let started = Instant::now();
    assert_eq!(
        probe_with_slow_start("exec sleep 1000", delay, timeout),
        "command: no response within 5000 ms"
    );
    assert!(started.elapsed() >= delay + timeout);
}

#[tokio::test]
async fn concurrent_commands_are_limited() {
    let directory = tempfile::tempdir().unwrap();
    let spec = probe_spec(script_check(&directory, "echo $$ >>pids\nexec sleep 1000"), dummy_addr());
    let (prepared, memory) = (SharedCheckState::new(&spec.check), TargetProbeState::default());
    let probes = (0..134).map(|_| run_probe(&spec, &prepared, &memory, Duration::from_secs(5)));
    let results: Vec<String> = join_probes(probes).await;
    let rejected = results.iter().filter(|message| message.contains("128 concurrent commands"));
    assert_eq!(rejected.count(), 6);
    assert!(read_pids(&directory).len() <= 128);
    wait_for_exit(&read_pids(&directory)).await;
}

/// All commands of a region hang, and they exceed the concurrency limit. All of those nodes are detected as
/// down, and healthy nodes are still probed.
#[tokio::test]
async fn hung_commands_do_not_starve_healthy_targets() {
    let directory = tempfile::tempdir().unwrap();
    let hanging = probe_spec(script_check(&directory, "exec sleep 1000"), dummy_addr());
    let prepared = SharedCheckState::new(&hanging.check);
    let memories: Vec<TargetProbeState> = (0..200).map(|_| TargetProbeState::default()).collect();
    let deadline = Duration::from_millis(300);
    let mut timeouts = vec![0; memories.len()];
    while timeouts.iter().any(|timeouts| *timeouts < hanging.check.fall) {
        let probes = memories.iter().map(|memory| run_probe(&hanging, &prepared, memory, deadline));
        for (message, timeouts) in join_probes(probes).await.iter().zip(&mut timeouts) {
            *timeouts += u32::from(message.contains("no response within"));
        }
    }
    let healthy = probe_spec(script_check(&directory, "exit 0"), dummy_addr());
    let memory = TargetProbeState::default();
    let all = memories.iter().map(|memory| (&hanging, memory, Duration::from_secs(5)));
    let all = all.chain([(&healthy, &memory, Duration::from_secs(5))]);
    let results =
        join_probes(all.map(|(spec, memory, deadline)| run_probe(spec, &prepared, memory, deadline))).await;
    assert!(results.last().unwrap().starts_with("Succeeded"), "{results:?}");
}

/// Runs all probes concurrently, and returns their results as `Debug` text.
async fn join_probes<F>(probes: impl Iterator<Item = F>) -> Vec<String>
where
    F: Future<Output = (steerdns_core::health::verdict::ProbeResult, Vec<ProbeDetail>)>,
{
    let mut probes: Vec<_> = probes.map(Box::pin).collect();
    let mut results = vec![None; probes.len()];
    std::future::poll_fn(|context| {
        for (probe, slot) in probes.iter_mut().zip(&mut results) {
            if slot.is_none()
                && let std::task::Poll::Ready((result, _)) = probe.as_mut().poll(context)
            {
                *slot = Some(format!("{result:?}"));
            }
        }
        if results.iter().all(Option::is_some) {
            std::task::Poll::Ready(())
        } else {
            std::task::Poll::Pending
        }
    })
    .await;
    results.into_iter().flatten().collect()
}
