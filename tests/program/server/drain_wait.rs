//! Tests `drain --wait` and `down --wait` on a running server.

use std::io::{BufRead, BufReader, Read};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use crate::support::fixture::{SERVICES_TOML, ServerFixture, fetch_status, wait_for_verdict};
use crate::support::server_process::{ServerProcess, wait_until};
use crate::support::web::{ok_response, start_web_server};

/// A command with `--wait` that runs in the background. It is killed on drop.
struct WaitingCommand {
    child: Child,
    stdout: BufReader<ChildStdout>,
}

impl WaitingCommand {
    /// Starts the command with these arguments. Its own timeout ends a test that would hang.
    fn start(server: &ServerProcess, args: &[&str]) -> WaitingCommand {
        let mut command = Command::new(env!("CARGO_BIN_EXE_steerdns"));
        command
            .args(args)
            .args(["--why", "kernel", "--wait", "--timeout", "2m", "--config"])
            .arg(&server.config);
        let mut child =
            command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let stdout = BufReader::new(child.stdout.take().unwrap());
        WaitingCommand { child, stdout }
    }

    /// Reads the output up to the next line that contains `text`.
    fn wait_for_line(&mut self, text: &str) {
        let is_found = (&mut self.stdout).lines().any(|line| line.unwrap().contains(text));
        assert!(is_found, "no line contains `{text}`: {:?}", self.finish());
    }

    /// Waits for the command to exit, and returns its exit status and standard error.
    fn finish(&mut self) -> (Option<i32>, String) {
        let mut stderr = String::new();
        self.child.stderr.take().unwrap().read_to_string(&mut stderr).unwrap();
        (self.child.wait().unwrap().code(), stderr)
    }
}

impl Drop for WaitingCommand {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn wait_returns_after_caches_have_expired_and_the_last_client_has_left() {
    // 17 clients and the probe itself.
    let connections = Arc::new(AtomicU32::new(18));
    let reported = Arc::clone(&connections);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let address = runtime.block_on(start_web_server(None, move |_| {
        std::future::ready(ok_response(format!("{{\"open\": {}}}", reported.load(Ordering::SeqCst))))
    }));
    let fixture = ServerFixture::new();
    let check = "kind = \"http\"\nload = { json = \"/open\", max = 100, clients = true, baseline = 1 }";
    let mut clusters = fixture.clusters_toml(&["sin-1", "sin-2"], "").replace("kind = \"tcp\"", check);
    for backend in &fixture.backends {
        clusters = clusters.replace(&format!("\"{}\"", backend.address), &format!("\"{address}\""));
    }
    fixture.write_file("zones/clusters.toml", &clusters);
    let server = fixture.start_warm_server();
    wait_for_verdict(&server, "sin-2", "up");
    wait_until("`nodes` shows the count", || {
        server.cli_stdout(&["nodes", "sin-1"]).contains("17 clients connected")
    });

    let started = Instant::now();
    let mut drain = WaitingCommand::start(&server, &["drain", "sin-1", "--ignore-browsers"]);
    drain.wait_for_line("caches may return the node for 5s, until 20");
    drain.wait_for_line(
        "sin/sin-1: resolver caches have expired, but browsers may use the nodes for another ",
    );
    assert!(started.elapsed() >= Duration::from_secs(5), "caches had not expired");
    wait_until("`status` shows the progress", || {
        let status = server.cli_stdout(&["status", "--format", "text"]);
        status.contains("kernel (resolver caches have expired") && status.contains("; 17 clients connected)")
    });
    drain.wait_for_line("--ignore-clients");
    let mut impatient =
        WaitingCommand::start(&server, &["drain", "sin-1", "--ignore-browsers", "--ignore-clients"]);
    impatient.wait_for_line("17 clients connected (not waiting for clients)");
    assert_eq!(impatient.finish().0, Some(0));

    connections.store(1, Ordering::SeqCst);
    drain.wait_for_line("sin/sin-1: safe to stop");
    assert_eq!(drain.finish().0, Some(0));

    let mut repeated = WaitingCommand::start(&server, &["drain", "192.0.2.11", "--ignore-browsers"]);
    repeated.wait_for_line("keeping the existing override: sin/sin-1");
    assert_eq!(repeated.finish().0, Some(0));
    assert!(fetch_status(&server)["overrides"][0]["age_s"].as_u64().unwrap() >= 5);
}

#[test]
fn drain_waits_for_browsers_unless_they_are_ignored() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let mut waiting = WaitingCommand::start(&server, &["drain", "sin-1"]);
    waiting.wait_for_line("(--ignore-browsers skips this wait)");
    let mut ignoring = WaitingCommand::start(&server, &["drain", "sin-1", "--ignore-browsers"]);
    ignoring.wait_for_line("sin/sin-1: safe to stop unless viewers use browsers");
    assert_eq!(ignoring.finish().0, Some(0));
    assert_eq!(waiting.child.try_wait().unwrap(), None);
}

#[test]
fn wait_fails_on_timeout_on_clear_and_for_a_last_resort() {
    let fixture = ServerFixture::new();
    fixture.write_file("zones/live.example.com.toml", &SERVICES_TOML.replace("5s", "1h"));
    let server = fixture.start_warm_server();
    let run = |args: &[&str]| {
        let output = server.run_cli(&[args, &["--why", "kernel"][..]].concat());
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    let (code, message) = run(&["down", "sin-1", "fra", "--wait", "--timeout", "0s"]);
    assert_eq!(code, Some(1));
    for remaining in ["\nsin/sin-1: caches expire within ", "\nfra: caches expire within "] {
        assert!(message.contains(remaining), "{message}");
    }

    let mut down = WaitingCommand::start(&server, &["down", "fra"]);
    down.wait_for_line("fra: caches expire within ");
    server.cli_stdout(&["clear", "fra"]);
    let (code, message) = down.finish();
    assert!(code == Some(1) && message.contains("override was cleared"), "{message}");

    let (code, message) = WaitingCommand::start(&server, &["drain", "*", "--yes"]).finish();
    assert!(code == Some(1) && message.contains("still in rotation"), "{message}");

    assert_eq!(run(&["drain", "sin", "--timeout", "1m"]).0, Some(2));
    assert_eq!(run(&["drain", "sin", "--wait", "--timeout", "90"]).0, Some(2));
    assert_eq!(run(&["drain", "sin", "--wait", "--here"]).0, Some(2));
    assert_eq!(run(&["up", "sin", "--wait"]).0, Some(2));
}
