//! Tests `steerdns demo`, and that commands in another terminal find the running demo without a flag.

use std::fs::{self, File, Permissions};
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;

use crate::support::child_output::StdoutLines;
use crate::support::report_skipped;

/// Timeout for polling; generous, for busy machines.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// An isolated environment for demos, which store their files under TMPDIR.
struct DemoHost(TempDir);

impl DemoHost {
    /// Returns `None` if steerdns is installed as a package, because the commands could reach its server.
    fn new() -> Option<DemoHost> {
        if Path::new("/etc/steerdns").exists() {
            report_skipped("steerdns is installed here as a package");
            return None;
        }
        let host = DemoHost(tempfile::tempdir().unwrap());
        fs::create_dir(host.path("elsewhere")).unwrap();
        Some(host)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Builds a `steerdns` command that runs in the subdirectory `directory`.
    fn build_command(&self, directory: &str, args: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_steerdns"));
        command.args(args).current_dir(self.path(directory)).env("TMPDIR", self.0.path());
        command.env("USER", "ana").env("NO_COLOR", "1").env_remove("RUST_LOG").stdin(Stdio::null());
        command
    }

    /// Runs `steerdns` in the subdirectory `directory`. Returns the exit code, and stdout followed by stderr.
    fn run_in(&self, directory: &str, args: &[&str]) -> (i32, String) {
        let Output { status, stdout, stderr } = self.build_command(directory, args).output().unwrap();
        let output = String::from_utf8([stdout, stderr].concat()).unwrap();
        (status.code().unwrap(), output)
    }

    /// Runs `steerdns` in an empty directory, asserts success, and returns the output.
    fn run_ok(&self, args: &[&str]) -> String {
        let (code, output) = self.run_in("elsewhere", args);
        assert_eq!(code, 0, "{args:?}: {output}");
        output
    }

    /// Runs `steerdns` with stdout on a pseudo-terminal, asserts success, and returns the output.
    fn run_in_terminal(&self, args: &[&str]) -> String {
        let terminal = nix::pty::openpty(None, None).unwrap();
        let mut child = self.build_command("elsewhere", args).stdout(terminal.slave).spawn().unwrap();
        let mut screen = File::from(terminal.master);
        let mut output = Vec::new();
        // Reading fails once the terminal has no writers left.
        let _ = screen.read_to_end(&mut output);
        assert!(child.wait().unwrap().success(), "{args:?}");
        String::from_utf8(output).unwrap().replace('\r', "")
    }

    /// Starts `steerdns demo` and waits for its greeting.
    fn start_demo(&self) -> DemoProcess {
        let args = ["demo", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"];
        let mut command = self.build_command("elsewhere", &args);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut stdout_lines = StdoutLines::new(&mut child);
        let mut greeting = String::new();
        while !greeting.contains("Dashboard: http") {
            greeting += &(stdout_lines.next().expect("the demo prints a greeting") + "\n");
        }
        DemoProcess { child, stdout_lines, greeting }
    }
}

/// A running `steerdns demo`; killed on drop.
struct DemoProcess {
    child: Child,
    stdout_lines: StdoutLines,
    greeting: String,
}

impl DemoProcess {
    /// Writes `line` to the demo's stdin and returns its next non-empty output line.
    fn send_line(&mut self, line: &str) -> String {
        writeln!(self.child.stdin.as_mut().unwrap(), "{line}").unwrap();
        self.stdout_lines.find(|line| !line.is_empty()).unwrap()
    }

    /// Returns the path of the demo's steerdns.toml, taken from its greeting.
    fn config_path(&self) -> PathBuf {
        let line = self.greeting.lines().find(|line| line.starts_with("Configuration (")).unwrap();
        Path::new(line.rsplit(": ").next().unwrap()).join("steerdns.toml")
    }

    /// Sends `quit` and asserts that the demo exits successfully.
    fn quit(mut self) {
        writeln!(self.child.stdin.as_mut().unwrap(), "quit").unwrap();
        assert!(self.child.wait().unwrap().success());
    }
}

impl Drop for DemoProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Calls `poll` until its output satisfies `is_done`, and returns that output. Panics with `description` on
/// timeout.
fn wait_for_output(description: &str, poll: impl Fn() -> String, is_done: impl Fn(&str) -> bool) -> String {
    let started = Instant::now();
    loop {
        let output = poll();
        if is_done(&output) {
            return output;
        }
        assert!(started.elapsed() < TIMEOUT, "not yet: {description}\n{output}");
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[test]
fn every_command_reaches_the_demo_from_an_empty_directory() {
    let Some(host) = DemoHost::new() else { return };
    let (code, output) = host.run_in("elsewhere", &["status"]);
    assert!(
        code == 1 && output.contains("no server found") && output.contains("`steerdns demo`"),
        "{output}"
    );
    let mut demo = host.start_demo();
    assert!(demo.greeting.contains("\n  steerdns status "), "{}", demo.greeting);
    // The binary was just built, so it is not in PATH.
    let program = fs::canonicalize(env!("CARGO_BIN_EXE_steerdns")).unwrap();
    assert!(demo.greeting.contains(&format!("alias steerdns='{}'", program.display())), "{}", demo.greeting);

    let status = || host.run_ok(&["status", "--format", "text"]);
    let first = wait_for_output("clients are served", status, |output| {
        output.starts_with("All services have healthy nodes. ")
    });
    assert!(first.contains("\nclusters\n"), "{first}");
    assert_eq!(serde_json::from_str::<Value>(&host.run_ok(&["status"])).unwrap()["server"], "demo-ns1");
    assert!(host.run_ok(&["nodes"]).lines().count() > 70, "a pipe gets every address under every check");
    let explain_args = ["explain", "play.live.example.com", "--client", "175.139.142.7"];
    // The reason may be distance or load.
    wait_for_output(
        "Singapore answers",
        || host.run_ok(&explain_args),
        |output| output.contains("answer   sin ("),
    );
    let without_sin = host.run_ok(&[&explain_args[..], &["--down", "sin"]].concat());
    assert!(without_sin.contains("answer   jkt ("), "the demo's configuration is used: {without_sin}");
    assert!(host.run_ok(&["drill", "--kill", "sin-1"]).contains("\nsin/sin-1 down (1 node)"));
    let (_, output) = host.run_in("elsewhere", &["drill", "--real", "--kill", "sin-1"]);
    assert!(output.contains("cannot prompt for confirmation"), "{output}");

    let is_load_known = |output: &str| {
        let status: Value = serde_json::from_str(output).unwrap();
        status["clusters"][0]["load"]["known"] == true
    };
    wait_for_output("Singapore reports its load", || host.run_ok(&["status"]), is_load_known);
    // All commands accept a node name without its cluster.
    let reply = host.run_ok(&["drain", "sin-1", "--why", "new disk"]);
    let expected = "sin/sin-1 (1 node): drain until cleared\nclients move to the remaining nodes of sin (projected utilization ";
    assert!(reply.starts_with(expected), "{reply}");
    assert!(host.run_ok(&["overrides"]).starts_with("sin/sin-1  drain  until cleared, 1 node, set by ana"));
    // On a busy machine, nodes become suspect for a moment, and each time is an event.
    assert!(host.run_ok(&["events", "--last", "1000"]).contains("override applied: sin/sin-1 drain"));
    assert!(host.run_ok(&["audit"]).contains("new disk"));
    let reply = host.run_ok(&["undrain", "sin-1"]);
    assert!(reply.starts_with("sin/sin-1: override cleared; health checks apply again\n"), "{reply}");
    let no_match = "no node matches `snn`; did you mean `sin`?";
    for args in [
        &["drain", "snn", "--why", "x"][..],
        &["nodes", "snn"],
        &["drill", "--kill", "snn"],
        &[&explain_args[..], &["--down", "snn"]].concat(),
    ] {
        let (code, output) = host.run_in("elsewhere", args);
        assert!(code > 0 && output == format!("steerdns: {no_match}\n"), "{args:?}: {output}");
    }
    assert_eq!(demo.send_line("kill snn"), no_match);
    let reply = demo.send_line("kill sin/sin-1");
    assert!(
        reply.starts_with("sin/sin-1 was removed from rotation after "),
        "{reply}\n{}",
        host.run_ok(&["nodes", "sin"])
    );

    // In a terminal, `nodes` lists the unhealthy nodes and only counts the others.
    let list_nodes = || host.run_in_terminal(&["nodes"]);
    let nodes = wait_for_output("sin-1 is down", list_nodes, |output| {
        output.contains("sin/sin-1 ") && output.contains("connect: refused")
    });
    assert!(nodes.contains("not shown; run `steerdns nodes --all`"), "{nodes}");
    assert!(host.run_in_terminal(&["nodes", "--all"]).lines().count() > 70);
    assert!(
        host.run_in_terminal(&["nodes", "fra-1"]).contains("fra/fra-1"),
        "a named node is listed even if it is healthy"
    );

    // The demo's configuration can be edited and reloaded like that of any server.
    let clusters = demo.config_path().with_file_name("zones").join("clusters.toml");
    let text = fs::read_to_string(&clusters).unwrap();
    assert!(text.contains("\nsin-1 ="), "{text}");
    fs::write(&clusters, text.replace("\nsin-1 =", "\nsin-9 =")).unwrap();
    host.run_ok(&["reload"]);
    let renamed = || host.run_ok(&["nodes", "sin/sin-9"]);
    wait_for_output("the new node gets its own mock server", renamed, |output| output.contains("  up  "));
    let directory = demo.config_path().parent().unwrap().to_owned();
    demo.quit();
    assert!(!directory.exists(), "the demo removes its directory");
}

#[test]
fn local_config_selects_its_own_server_but_a_checkout_selects_the_demo() {
    let Some(host) = DemoHost::new() else { return };
    let demo = host.start_demo();
    let example = include_str!("../../steerdns.toml");
    for (directory, text) in [("own", "listen = [\"127.0.0.1:0\"]\n"), ("checkout", example)] {
        fs::create_dir(host.path(directory)).unwrap();
        fs::write(host.path(directory).join("steerdns.toml"), text).unwrap();
    }
    let (code, output) = host.run_in("own", &["status"]);
    assert_eq!(code, 1, "{output}");
    assert!(output.starts_with("steerdns: cannot connect to `state/control.sock`"), "{output}");
    let flag = format!("--config {}", demo.config_path().display());
    assert!(output.contains(&flag), "the error explains how to reach the demo: {output}");
    let (code, output) = host.run_in("own", &["overrides", "--config", demo.config_path().to_str().unwrap()]);
    assert_eq!((code, &*output), (0, "no overrides\n"));
    assert_eq!(host.run_in("checkout", &["overrides"]), (0, "no overrides\n".into()));
}

#[test]
fn config_flag_selects_among_several_demos_and_crashed_demos_are_ignored() {
    let Some(host) = DemoHost::new() else { return };
    let (first, second) = (host.start_demo(), host.start_demo());
    let configs = [first.config_path(), second.config_path()].map(|file| file.to_str().unwrap().to_owned());
    let (code, output) = host.run_in("elsewhere", &["status"]);
    assert!(code == 1 && output.starts_with("steerdns: 2 demos are running"), "{output}");
    assert!(configs.iter().all(|file| output.contains(&format!("--config {file}"))), "{output}");
    assert!(!first.greeting.contains("--config"), "{}", first.greeting);
    assert!(
        second.greeting.contains(&format!("steerdns status --config {}", configs[1])),
        "{}",
        second.greeting
    );
    assert_eq!(host.run_ok(&["overrides", "--config", &configs[1]]), "no overrides\n");
    // A killed demo leaves its socket behind.
    drop(first);
    assert!(Path::new(&configs[0]).exists());
    assert_eq!(host.run_ok(&["overrides"]), "no overrides\n");
    drop(second);
    let (code, output) = host.run_in("elsewhere", &["overrides"]);
    assert!(code == 1 && output.contains("no server found"), "{output}");
    let third = host.start_demo();
    assert_eq!(third.config_path().to_str().unwrap(), configs[0], "crashed demos are cleaned up");
    assert!(!Path::new(&configs[1]).exists());
}

#[test]
fn world_writable_demo_directory_is_rejected() {
    let Some(host) = DemoHost::new() else { return };
    let demo = host.start_demo();
    let demo_root = demo.config_path().parent().unwrap().parent().unwrap().to_owned();
    fs::set_permissions(&demo_root, Permissions::from_mode(0o777)).unwrap();
    let (code, output) = host.run_in("elsewhere", &["overrides"]);
    assert!(code == 1 && output.contains("no server found"), "{output}");
    let (code, output) =
        host.run_in("elsewhere", &["demo", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"]);
    assert!(code == 1 && output.contains("is not a private directory"), "{output}");
}

#[test]
fn help_lists_every_command_once_in_a_short_line() {
    let Some(host) = DemoHost::new() else { return };
    let help = host.run_ok(&["--help"]);
    let listed: Vec<&str> = help
        .split("\nOptions:")
        .next()
        .unwrap()
        .lines()
        .filter_map(|line| line.strip_prefix("  ")?.split(' ').next())
        .collect();
    for name in &listed {
        assert_eq!(listed.iter().filter(|other| *other == name).count(), 1, "{name}");
        // `help` has no help text of its own.
        assert!(*name == "help" || host.run_ok(&["help", name]).contains("Usage: "), "{name}");
    }
    // Every subcommand must be listed, as in the manual.
    let command = <steerdns::cli::CommandLine as clap::CommandFactory>::command();
    for subcommand in command.get_subcommands() {
        assert!(listed.contains(&subcommand.get_name()), "{} is not listed", subcommand.get_name());
    }
    assert!(help.lines().all(|line| line.chars().count() <= 80), "{help}");
}

#[test]
fn demo_learns_a_detour_from_its_log_and_reroutes_the_carriers_viewers() {
    let Some(host) = DemoHost::new() else { return };
    let mut demo = host.start_demo();
    let explain = |client: &str| host.run_ok(&["explain", "play.live.example.com", "--client", client]);
    wait_for_output("Singapore answers", || explain("1.129.9.7"), |output| output.contains("answer   sin ("));
    let mut output = demo.send_line("learn");
    while !output.contains("clients in Perth") && !output.contains("failed") {
        output += &format!("\n{}", demo.stdout_lines.next().unwrap());
    }
    for expected in [
        "$ steerdns learn ",
        "$ steerdns diff ",
        "the RTT table changed",
        "sin -> jkt",
        "moved from sin to jkt",
    ] {
        assert!(output.contains(expected), "{expected}: {output}");
    }
    assert!(explain("1.129.9.7").contains("measured RTTs (point "), "{}", explain("1.129.9.7"));
    demo.quit();
}

#[test]
fn surge_moves_viewers_and_leaves_an_event() {
    let Some(host) = DemoHost::new() else { return };
    let mut demo = host.start_demo();
    assert!(demo.send_line("surge snn").starts_with("unknown cluster `snn`"));
    assert!(demo.send_line("calm").starts_with("there is no surge"));

    let reply = demo.send_line("surge sin");
    assert!(reply.starts_with("sin: the audience grows "), "{reply}");
    let status = || host.run_ok(&["status", "--format", "text"]);
    wait_for_output("Singapore sheds clients", status, |output| {
        output.lines().any(|line| line.starts_with("  sin ") && line.contains("; shed"))
    });
    assert!(host.run_ok(&["events", "--last", "1000"]).contains("cluster sin started shedding clients"));
}
