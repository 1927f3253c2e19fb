//! `steerdns demo` in one terminal, and the other commands in another, which find it without a flag.

use std::fs::{self, File, Permissions};
use std::io::{BufRead, BufReader, Lines, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;

use crate::support::skipped;

/// The patience of these tests, for busy machines.
const PATIENCE: Duration = Duration::from_secs(60);
const LOOK: Duration = Duration::from_millis(50);

/// A separate machine as far as demos are concerned: they keep their files below TMPDIR.
struct Machine(TempDir);

impl Machine {
    /// `None` if a package is installed, whose server the commands might reach.
    fn new() -> Option<Machine> {
        if Path::new("/etc/steerdns").exists() {
            skipped("steerdns is installed here as a package");
            return None;
        }
        let machine = Machine(tempfile::tempdir().unwrap());
        fs::create_dir(machine.path("elsewhere")).unwrap();
        Some(machine)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn command(&self, directory: &str, words: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_steerdns"));
        command.args(words).current_dir(self.path(directory)).env("TMPDIR", self.0.path());
        command.env("USER", "ana").env("NO_COLOR", "1").env_remove("RUST_LOG").stdin(Stdio::null());
        command
    }

    /// Runs a command in this directory: its status and its output.
    fn says(&self, directory: &str, words: &[&str]) -> (i32, String) {
        let Output { status, stdout, stderr } = self.command(directory, words).output().unwrap();
        let said = String::from_utf8([stdout, stderr].concat()).unwrap();
        (status.code().unwrap(), said)
    }

    /// The output of a successful command in an empty directory.
    fn told(&self, words: &[&str]) -> String {
        let (code, said) = self.says("elsewhere", words);
        assert_eq!(code, 0, "{words:?}: {said}");
        said
    }

    /// The output of a command at a terminal.
    fn shown(&self, words: &[&str]) -> String {
        let terminal = nix::pty::openpty(None, None).unwrap();
        let mut child = self.command("elsewhere", words).stdout(terminal.slave).spawn().unwrap();
        let mut screen = File::from(terminal.master);
        let mut shown = Vec::new();
        // Reading from a terminal without writers is an error.
        let _ = screen.read_to_end(&mut shown);
        assert!(child.wait().unwrap().success(), "{words:?}");
        String::from_utf8(shown).unwrap().replace('\r', "")
    }

    fn demo(&self) -> Demo {
        let words = ["demo", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"];
        let mut command = self.command("elsewhere", &words);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut says = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut greeting = String::new();
        while !greeting.contains("Watch it in a browser") {
            greeting += &(says.next().expect("it greets").unwrap() + "\n");
        }
        Demo { child, says, greeting }
    }
}

struct Demo {
    child: Child,
    says: Lines<BufReader<ChildStdout>>,
    greeting: String,
}

impl Demo {
    /// Types a line, and returns the demo's next line.
    fn says_to(&mut self, line: &str) -> String {
        writeln!(self.child.stdin.as_mut().unwrap(), "{line}").unwrap();
        self.says.find_map(|line| line.ok().filter(|line| !line.is_empty())).unwrap()
    }

    /// The demo's configuration file, as its greeting names it.
    fn file(&self) -> PathBuf {
        let line = self.greeting.lines().find(|line| line.starts_with("Change its files")).unwrap();
        Path::new(line.rsplit(": ").next().unwrap()).join("steerdns.toml")
    }

    /// Ends the demo with `quit`.
    fn quit(mut self) {
        writeln!(self.child.stdin.as_mut().unwrap(), "quit").unwrap();
        assert!(self.child.wait().unwrap().success());
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Polls until a condition holds.
fn until(what: &str, look: impl Fn() -> String, is_so: impl Fn(&str) -> bool) -> String {
    let begun = Instant::now();
    loop {
        let seen = look();
        if is_so(&seen) {
            return seen;
        }
        assert!(begun.elapsed() < PATIENCE, "not yet: {what}\n{seen}");
        std::thread::sleep(LOOK);
    }
}

#[test]
fn every_command_reaches_the_demo_from_an_empty_directory() {
    let Some(machine) = Machine::new() else { return };
    let (code, said) = machine.says("elsewhere", &["status"]);
    assert!(code == 1 && said.contains("no server runs here") && said.contains("`steerdns demo`"), "{said}");
    let mut demo = machine.demo();
    assert!(demo.greeting.contains("\n  steerdns status "), "{}", demo.greeting);
    // The program was just built, and is not in PATH.
    let program = fs::canonicalize(env!("CARGO_BIN_EXE_steerdns")).unwrap();
    assert!(demo.greeting.contains(&format!("alias steerdns='{}'", program.display())), "{}", demo.greeting);

    let status = || machine.told(&["status", "--format", "text"]);
    let first = until("viewers are served", status, |said| said.starts_with("Viewers are served. "));
    assert!(first.contains("\nclusters\n"), "{first}");
    assert_eq!(serde_json::from_str::<Value>(&machine.told(&["status"])).unwrap()["server"], "demo-ns1");
    assert!(machine.told(&["nodes"]).lines().count() > 100, "a pipe gets every address under every check");
    let viewer = ["explain", "play.live.example.com", "--client", "175.139.142.7"];
    // The reason may be distance or load.
    until("Singapore answers", || machine.told(&viewer), |said| said.contains("answer   sin ("));
    let without = machine.told(&[&viewer[..], &["--down", "sin"]].concat());
    assert!(without.contains("answer   sgn ("), "the files are the demo's: {without}");
    assert!(machine.told(&["drill", "--kill", "sin-1"]).starts_with("sin/sin-1 down (1 node)"));
    let (_, said) = machine.says("elsewhere", &["drill", "--real", "--kill", "sin-1"]);
    assert!(said.contains("nobody can confirm the drill"), "{said}");

    // All commands accept a node's name without its cluster.
    assert_eq!(
        machine.told(&["drain", "sin-1", "--why", "new disk"]),
        "sin/sin-1 (1 node): drain until it is cleared\nits clients go to the other nodes of sin\n"
    );
    assert!(
        machine.told(&["overrides"]).starts_with("sin/sin-1  drain  until it is cleared, 1 node, set by ana")
    );
    assert!(machine.told(&["events"]).contains("override given: sin/sin-1 drain"));
    assert!(machine.told(&["audit"]).contains("new disk"));
    assert_eq!(machine.told(&["undrain", "sin-1"]), "sin/sin-1: override cleared, probes decide again\n");
    let nobody = "no node matches `snn`. Did you mean `sin`?";
    for words in [
        &["drain", "snn", "--why", "x"][..],
        &["nodes", "snn"],
        &["drill", "--kill", "snn"],
        &[&viewer[..], &["--down", "snn"]].concat(),
    ] {
        let (code, said) = machine.says("elsewhere", words);
        assert!(code > 0 && said == format!("steerdns: {nobody}\n"), "{words:?}: {said}");
    }
    assert_eq!(demo.says_to("kill snn"), nobody);
    assert!(demo.says_to("kill sin/sin-1").starts_with("sin/sin-1 left the answers after "));

    // At a terminal: nodes with trouble, and the number of others.
    let shown = || machine.shown(&["nodes"]);
    let nodes = until("sin-1 is down", shown, |said| {
        said.contains("sin/sin-1 ") && said.contains("connect: refused")
    });
    assert!(nodes.contains("well: `steerdns nodes --all` lists them"), "{nodes}");
    assert!(machine.shown(&["nodes", "--all"]).lines().count() > 100);
    assert!(machine.shown(&["nodes", "fra-1"]).contains("fra/fra-1"), "who is named is shown, well or not");

    // The demo's files can be changed and reloaded like any server's.
    let clusters = demo.file().with_file_name("zones").join("clusters.toml");
    let text = fs::read_to_string(&clusters).unwrap();
    assert!(text.contains("\nsin-1 ="), "{text}");
    fs::write(&clusters, text.replace("\nsin-1 =", "\nsin-9 =")).unwrap();
    machine.told(&["reload"]);
    let renamed = || machine.told(&["nodes", "sin/sin-9"]);
    until("a new node is probed at a server of its own", renamed, |said| said.contains("  up  "));
    let directory = demo.file().parent().unwrap().to_owned();
    demo.quit();
    assert!(!directory.exists(), "nothing stays of it");
}

#[test]
fn a_directory_with_files_of_its_own_means_its_own_server_and_a_checkout_the_demo() {
    let Some(machine) = Machine::new() else { return };
    let demo = machine.demo();
    let example = include_str!("../../steerdns.toml");
    for (directory, text) in [("own", "listen = [\"127.0.0.1:0\"]\n"), ("checkout", example)] {
        fs::create_dir(machine.path(directory)).unwrap();
        fs::write(machine.path(directory).join("steerdns.toml"), text).unwrap();
    }
    let (code, said) = machine.says("own", &["status"]);
    assert_eq!(code, 1, "{said}");
    assert!(said.starts_with("steerdns: no server answers on `state/control.sock`"), "{said}");
    let flag = format!("--config {}", demo.file().display());
    assert!(said.contains(&flag), "it says how the demo is reached: {said}");
    let (code, said) = machine.says("own", &["overrides", "--config", demo.file().to_str().unwrap()]);
    assert_eq!((code, &*said), (0, "there are no overrides\n"));
    assert_eq!(machine.says("checkout", &["overrides"]), (0, "there are no overrides\n".into()));
}

#[test]
fn of_several_demos_the_one_is_asked_that_is_named_and_one_that_crashed_is_no_more() {
    let Some(machine) = Machine::new() else { return };
    let (first, second) = (machine.demo(), machine.demo());
    let files = [first.file(), second.file()].map(|file| file.to_str().unwrap().to_owned());
    let (code, said) = machine.says("elsewhere", &["status"]);
    assert!(code == 1 && said.starts_with("steerdns: 2 demos run"), "{said}");
    assert!(files.iter().all(|file| said.contains(&format!("--config {file}"))), "{said}");
    assert!(!first.greeting.contains("--config"), "{}", first.greeting);
    assert!(
        second.greeting.contains(&format!("steerdns status --config {}", files[1])),
        "{}",
        second.greeting
    );
    assert_eq!(machine.told(&["overrides", "--config", &files[1]]), "there are no overrides\n");
    // A killed demo leaves its socket behind.
    drop(first);
    assert!(Path::new(&files[0]).exists());
    assert_eq!(machine.told(&["overrides"]), "there are no overrides\n");
    drop(second);
    let (code, said) = machine.says("elsewhere", &["overrides"]);
    assert!(code == 1 && said.contains("no server runs here"), "{said}");
    let third = machine.demo();
    assert_eq!(third.file().to_str().unwrap(), files[0], "what crashed was cleared away");
    assert!(!Path::new(&files[1]).exists());
}

#[test]
fn a_directory_that_others_may_write_to_is_no_place_for_a_demo_nor_for_commands() {
    let Some(machine) = Machine::new() else { return };
    let demo = machine.demo();
    let top = demo.file().parent().unwrap().parent().unwrap().to_owned();
    fs::set_permissions(&top, Permissions::from_mode(0o777)).unwrap();
    let (code, said) = machine.says("elsewhere", &["overrides"]);
    assert!(code == 1 && said.contains("no server runs here"), "{said}");
    let (code, said) =
        machine.says("elsewhere", &["demo", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"]);
    assert!(code == 1 && said.contains("is not a directory of this user alone"), "{said}");
}

#[test]
fn help_lists_every_command_once_in_a_short_line() {
    let Some(machine) = Machine::new() else { return };
    let help = machine.told(&["--help"]);
    let listed: Vec<&str> = help
        .split("\nOptions:")
        .next()
        .unwrap()
        .lines()
        .filter_map(|line| line.strip_prefix("  ")?.split(' ').next())
        .collect();
    for word in &listed {
        assert_eq!(listed.iter().filter(|other| *other == word).count(), 1, "{word}");
        // `help` has no help text.
        assert!(*word == "help" || machine.told(&["help", word]).contains("Usage: "), "{word}");
    }
    // All commands, as in the manual.
    let command = <steerdns::cli::CommandLine as clap::CommandFactory>::command();
    for known in command.get_subcommands() {
        assert!(listed.contains(&known.get_name()), "{} is not listed", known.get_name());
    }
    assert!(help.lines().all(|line| line.chars().count() <= 80), "{help}");
}

#[test]
fn the_demo_learns_a_detour_from_its_log_and_the_carriers_viewers_change_over() {
    let Some(machine) = Machine::new() else { return };
    let mut demo = machine.demo();
    let explained = |client: &str| machine.told(&["explain", "play.live.example.com", "--client", client]);
    until("Jakarta answers", || explained("1.129.9.7"), |said| said.contains("answer   jkt ("));
    let mut said = demo.says_to("learn");
    while !said.contains("the carrier's viewers in Perth") && !said.contains("failed") {
        said += &format!("\n{}", demo.says.next().unwrap().unwrap());
    }
    for words in [
        "$ steerdns learn ",
        "$ steerdns diff ",
        "round-trip times were measured anew",
        "jkt -> sin",
        "got jkt, and get sin",
    ] {
        assert!(said.contains(words), "{words}: {said}");
    }
    assert!(explained("1.129.9.7").contains("measured: point "), "{}", explained("1.129.9.7"));
    demo.quit();
}
