//! Runs the quick start guides and the routing guide verbatim, and compares the output of each command with
//! the page. Percentages depend on the built-in GeoIP table, so a new table can require new figures on the pages.

use crate::support::{read_repo_file, report_missing};
use std::fs;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::{Duration, Instant};

use crate::support::child_output::StdoutLines;
use crate::support::ports::free_port;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

/// How long to wait for the output to match the guide.
const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The ports used in the guide. They are replaced, because they may be in use on this machine.
const GUIDE_PORTS: [&str; 6] = ["5300", "9353", "8011", "8012", "8021", "8022"];
/// Matches any text within a line, or any number of lines.
const WILDCARD: &str = "…";
/// Echoed after each command to mark the end of its output.
const END_MARKER: &str = "-- end of output --";

/// One step of a quick start guide.
#[derive(Debug)]
enum GuideStep {
    /// Writes a file: (path, content).
    WriteFile(String, String),
    /// Appends to a file: (path, content).
    AppendToFile(String, String),
    /// Runs a command: (command, expected output lines).
    RunCommand(String, Vec<String>),
}

/// Parses the code blocks of a guide into steps, in order.
fn parse_steps(guide: &str) -> Vec<GuideStep> {
    let mut steps = Vec::new();
    let mut blocks = guide.split("\n```").skip(1);
    while let Some(block) = blocks.next() {
        // Skip the prose between code blocks.
        blocks.next();
        let (kind, text) = block.split_once('\n').unwrap();
        if kind == "console" {
            for line in text.lines() {
                match (line.strip_prefix("$ "), steps.last_mut()) {
                    (Some(command), _) => steps.push(GuideStep::RunCommand(command.into(), Vec::new())),
                    (None, Some(GuideStep::RunCommand(command, _))) if command.ends_with('\\') => {
                        *command += &format!("\n{line}")
                    }
                    (None, Some(GuideStep::RunCommand(_, expected))) => expected.push(line.into()),
                    (None, _) => panic!("output without a command: {line}"),
                }
            }
            continue;
        }
        let first = text.lines().next().unwrap_or_default();
        let name = first.strip_prefix("# ").or(first.strip_prefix("; "));
        // Text after the file name means that the block is appended to the file.
        match name.map(|name| name.split_once(' ').ok_or(name)) {
            Some(Err(name)) => steps.push(GuideStep::WriteFile(name.into(), format!("{text}\n"))),
            Some(Ok((name, _))) => steps.push(GuideStep::AppendToFile(name.into(), format!("{text}\n"))),
            None => panic!("a block that is neither typed nor saved: {text}"),
        }
    }
    let command_count = steps.iter().filter(|step| matches!(step, GuideStep::RunCommand(..))).count();
    assert!(command_count > 10 && command_count == guide.matches("\n$ ").count(), "{steps:?}");
    steps
}

/// The shell that runs all commands. Dropping it kills every process that it started.
struct BashSession {
    child: Child,
    stdin: ChildStdin,
    stdout_lines: StdoutLines,
}

impl BashSession {
    fn start(home: &Path) -> BashSession {
        let program = Path::new(env!("CARGO_BIN_EXE_steerdns")).parent().unwrap();
        let path = format!("{}:{}", program.display(), std::env::var("PATH").unwrap());
        let mut command = Command::new("bash");
        command.current_dir(home).env("PATH", path).env("HOME", home).env_remove("RUST_LOG");
        // A new user has no Git identity yet.
        for suffix in ["AUTHOR_NAME", "AUTHOR_EMAIL", "COMMITTER_NAME", "COMMITTER_EMAIL"] {
            command.env_remove(format!("GIT_{suffix}"));
        }
        let mut child =
            command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut stdin = child.stdin.take().unwrap();
        writeln!(stdin, "exec 2>&1").unwrap();
        let stdout_lines = StdoutLines::new(&mut child);
        BashSession { child, stdin, stdout_lines }
    }

    /// Runs `command` and returns its output lines.
    fn run_command(&mut self, command: &str) -> Vec<String> {
        writeln!(self.stdin, "{command}\necho \"{END_MARKER}\"").unwrap();
        let mut output = Vec::new();
        loop {
            let line = self.stdout_lines.next().expect("the shell is still running");
            let Some(unterminated) = line.strip_suffix(END_MARKER) else {
                output.push(line);
                continue;
            };

            // `cat` can read a log after a line was written, but before its newline.
            if !unterminated.is_empty() {
                output.push(unterminated.to_owned());
            }
            return output;
        }
    }
}

impl Drop for BashSession {
    fn drop(&mut self) {
        let group = Pid::from_raw(self.child.id().try_into().unwrap());
        let _ = killpg(group, Signal::SIGKILL);
        let _ = self.child.wait();
    }
}

fn collapse_whitespace(line: &str) -> String {
    line.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Returns whether `actual` matches `expected`, which may contain wildcards.
fn line_matches(expected: &str, actual: &str) -> bool {
    let [expected, actual] = [expected, actual].map(collapse_whitespace);
    let parts: Vec<&str> = expected.split(WILDCARD).collect();
    let (first, last) = (parts[0], parts[parts.len() - 1]);
    if parts.len() == 1 {
        return expected == actual;
    }
    let Some(rest) = actual.strip_prefix(first).and_then(|rest| rest.strip_suffix(last)) else {
        return false;
    };
    let mut rest = rest;
    parts[1..parts.len() - 1].iter().all(|part| match rest.split_once(part) {
        Some((_, after)) => {
            rest = after;
            true
        }
        None => false,
    })
}

/// Returns whether `actual` has exactly the expected lines. Order is ignored, because answers rotate. Extra
/// lines are allowed only if an expected line is `…`.
fn output_matches(expected: &[String], actual: &[String]) -> bool {
    let mut unmatched: Vec<&String> = actual.iter().collect();
    let lines = expected.iter().filter(|line| *line != WILDCARD);
    let all_found = lines.into_iter().all(|line| {
        let index = unmatched.iter().position(|actual| line_matches(line, actual));
        index.map(|index| unmatched.remove(index)).is_some()
    });
    all_found && (unmatched.is_empty() || expected.iter().any(|line| line == WILDCARD))
}

#[test]
fn quick_start_output_matches_the_guide() {
    run_guide("docs/quickstart.md");
}

#[test]
fn chinese_quick_start_output_matches_the_guide() {
    run_guide("docs/zh/quickstart.md");
}

#[test]
fn routing_examples_work_as_printed() {
    run_guide("docs/routing.md");
}

#[test]
fn shell_returns_output_with_or_without_a_final_newline() {
    let home = tempfile::tempdir().unwrap();
    let mut shell = BashSession::start(home.path());

    assert_eq!(shell.run_command(r"printf 'one\ntwo'"), ["one", "two"]);
    assert_eq!(shell.run_command(r"printf 'one\n\n'"), ["one", ""]);
    assert!(shell.run_command("true").is_empty());
}

/// Returns whether all `programs` are installed, and reports the first that is not.
fn has_programs(programs: &[&str]) -> bool {
    let missing = programs.iter().find(|program| Command::new(program).arg("-h").output().is_err());
    missing.inspect(|program| report_missing(program)).is_none()
}

/// Runs the guide at the repository path `guide` in an empty directory, on free ports.
fn run_guide(guide: &str) {
    if !has_programs(&["dig", "git", "python3"]) {
        return;
    }
    let mut guide = read_repo_file(guide);
    assert!(
        !guide.contains("\nConfiguration is valid\n"),
        "end the line with `…`: `check` adds a note once the built-in GeoIP table has aged"
    );
    // A free port can contain one of the guide's, as 18011 does, so all of them are marked first.
    for port in GUIDE_PORTS {
        guide = guide.replace(port, &format!("\0{port}"));
    }
    for port in GUIDE_PORTS {
        guide = guide.replace(&format!("\0{port}"), &free_port().port().to_string());
    }
    let home = tempfile::tempdir().unwrap();
    let mut shell = BashSession::start(home.path());
    run_steps(&mut shell, home.path(), parse_steps(&guide));
}

/// Runs `steps` in a shell whose working directory is `home`, and asserts that the output matches.
fn run_steps(shell: &mut BashSession, home: &Path, steps: Vec<GuideStep>) {
    for step in steps {
        match step {
            GuideStep::WriteFile(name, text) => fs::write(home.join(name), text).unwrap(),
            GuideStep::AppendToFile(name, text) => {
                let mut file = fs::File::options().append(true).open(home.join(name)).unwrap();
                file.write_all(text.as_bytes()).unwrap();
            }
            GuideStep::RunCommand(command, expected) => {
                // Read-only commands are retried; all others run once.
                let is_read_only =
                    ["dig ", "cat ", "steerdns status "].iter().any(|prefix| command.starts_with(prefix));
                let deadline = Instant::now() + TIMEOUT;
                let mut actual = shell.run_command(&command);
                while is_read_only && !output_matches(&expected, &actual) && Instant::now() < deadline {
                    std::thread::sleep(POLL_INTERVAL);
                    actual = shell.run_command(&command);
                }
                let log = || fs::read_to_string(home.join("serve.log")).unwrap_or_default();
                let [expected_text, actual_text] = [&expected, &actual].map(|lines| lines.join("\n"));
                assert!(
                    output_matches(&expected, &actual),
                    "$ {command}\n{actual_text}\n-- but the page shows:\n{expected_text}\n-- the server's log:\n{}",
                    log()
                );
            }
        }
    }
}
