//! Commands that follow the conventions of Nagios plugins: the exit status judges, the first line says why.
#![allow(clippy::disallowed_methods, reason = "starting programs is this shell's work")]

use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::pin::pin;
use std::process::{ExitStatus, Stdio};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;
use tokio::sync::Semaphore;

use super::deadline::Deadline;
use super::fault::Fault;
use super::{Memory, perfdata, stderr};
use crate::base::processes::{COMMAND_PATH, ProcessGroupGuard};
use crate::health::check::ExecCheck;
use crate::health::probe_details::ProbeDetail;
use crate::health::target::ProbeSpec;

const LAYER: &str = "command";
/// The most commands of a check that run at once. Others wait for a slot, for half of their time at most.
const AT_ONCE: usize = 128;
/// Additional slots for targets whose commands time out again and again, so that dead nodes do not delay the probes of living ones.
const HUNG_AT_ONCE: usize = 64;
/// How much of each output stream is kept, in bytes; the rest is read and dropped.
const OUTPUT_MAX: usize = 4096;
/// How many characters of standard output a cause keeps if standard error follows, so that both fit.
const SUMMARY_MAX: usize = 70;
/// How long to wait for remaining output after the command's end: a process that left its group may hold the pipe open.
const REST_WITHIN: Duration = Duration::from_millis(100);
/// The environment of commands, beside [`EXEC_VARIABLES`](crate::health::check::EXEC_VARIABLES).
const ENVIRONMENT: [(&str, &str); 2] = [("PATH", COMMAND_PATH), ("LC_ALL", "C")];

/// The slots for a check's commands.
#[derive(Debug)]
pub(super) struct Slots {
    all: Semaphore,
    hung: Semaphore,
}

impl Default for Slots {
    fn default() -> Slots {
        Slots { all: Semaphore::new(AT_ONCE), hung: Semaphore::new(HUNG_AT_ONCE) }
    }
}

/// The start of what a command has written.
#[derive(Default)]
struct Output {
    stdout: Vec<u8>,
    stderr: Vec<u8>,
}

/// Runs the command and judges the target by its exit status.
pub(super) async fn run(
    aim: &ProbeSpec,
    exec: &ExecCheck,
    slots: &Slots,
    memory: &Memory,
    notes: &mut Vec<ProbeDetail>,
    deadline: &Deadline,
) -> Result<(), Fault> {
    let (slots, at_once) = match memory.hung.load(Relaxed) >= aim.check.fall {
        true => (&slots.hung, HUNG_AT_ONCE),
        false => (&slots.all, AT_ONCE),
    };
    // Without a free slot, nothing is learned about the target.
    let _slot = tokio::time::timeout(deadline.left() / 2, slots.acquire())
        .await
        .map_err(|_| ours(&format!("{at_once} commands of this check are already running")))?;
    // The command's time begins with its slot. So a timeout is the target's fault even after a wait for the slot: when many targets die at
    // once, all of them are found dead.
    let mut output = Output::default();
    let ran = deadline.anew().step(LAYER, ran(aim, exec, &mut output)).await;
    match &ran {
        Err(Fault::Target(_)) => _ = memory.hung.fetch_add(1, Relaxed),
        _ => memory.hung.store(0, Relaxed),
    }
    let error = stderr::first_line(&output.stderr, &exec.command, |text| expand(text, &variables(aim)));
    let status = ran.map_err(|fault| match fault {
        Fault::Target(timeout) => Fault::at(LAYER, with_stderr(&timeout.message, &error)),
        local => local,
    })?;
    let output = String::from_utf8_lossy(&output.stdout);
    let summary = output.lines().next().and_then(|line| line.split('|').next()).unwrap_or_default().trim();
    let ended = judge(status, &with_stderr(summary, &error), exec.unknown_is_failure);
    if ended.is_ok() {
        let warning = if summary.is_empty() { &error } else { summary };
        notes.push(ProbeDetail::Warning((status.code() == Some(1)).then(|| super::fault::one_line(warning))));
    }
    if let Some(used) = perfdata::share(&perfdata::of(&output), &exec.load_label) {
        notes.push(ProbeDetail::Load { used });
    }
    ended
}

/// Joins a summary of the failure and a line of standard error; either may be empty.
fn with_stderr(summary: &str, stderr: &str) -> String {
    match (summary, stderr) {
        (only, "") | ("", only) => only.into(),
        _ => format!("{summary:.SUMMARY_MAX$}; stderr: {stderr}"),
    }
}

/// Judges an exit status (Monitoring Plugins Development Guidelines, "Plugin Return Codes").
fn judge(status: ExitStatus, words: &str, unknown_fails: bool) -> Result<(), Fault> {
    let reason = |otherwise: String| if words.is_empty() { otherwise } else { words.to_owned() };
    match (status.code(), status.signal()) {
        (Some(0 | 1), _) => Ok(()),
        (Some(2), _) => Err(Fault::at(LAYER, reason("critical".into()))),
        (Some(3), _) if unknown_fails => Err(Fault::at(LAYER, reason("unknown".into()))),
        // The plugin could not check the target.
        (Some(3), _) => Err(ours(&reason("unknown".into()))),
        // Outside the conventions: not found, not executable, a script error, a crash.
        (Some(code), _) => Err(ours(&format!("the command exits with {code}: {words}"))),
        (None, Some(signal)) => Err(ours(&format!("the command was killed by signal {signal}: {words}"))),
        (None, None) => Err(ours("the command has not ended")),
    }
}

fn ours(what: &str) -> Fault {
    Fault::Local(super::fault::one_line(what.trim_end_matches([' ', ':'])))
}

/// Runs the command, and returns its exit status. Dropping the future kills its whole process group; `output` keeps what it wrote.
async fn ran(aim: &ProbeSpec, exec: &ExecCheck, output: &mut Output) -> Result<ExitStatus, Fault> {
    let mut child = command(aim, exec).spawn().map_err(|error| {
        let program = exec.command.first().map_or("", String::as_str);
        ours(&format!("`{program}` does not start: {error}"))
    })?;
    let group = ProcessGroupGuard::from_leader(child.id());
    let (stdout, stderr) = child.stdout.take().zip(child.stderr.take()).expect("both are piped");
    // Both pipes are read at once, since a command blocks when either is full.
    let mut reading = pin!(async {
        tokio::join!(capture(stdout, &mut output.stdout), capture(stderr, &mut output.stderr));
    });
    let (status, is_open) = tokio::select! {
        biased;
        status = child.wait() => (status, true),
        () = &mut reading => (child.wait().await, false),
    };
    let status = status.map_err(|error| ours(&format!("the command cannot be waited for: {error}")))?;
    // Kills what the command left running, which would hold the pipe open.
    drop(group);
    if is_open {
        let _ = tokio::time::timeout(REST_WITHIN, reading).await;
    }
    Ok(status)
}

/// Replaces each `${NAME}` in an argument.
fn expand(argument: &str, variables: &[(&str, String)]) -> String {
    variables.iter().fold(argument.into(), |text, (name, value)| text.replace(&format!("${{{name}}}"), value))
}

fn command(aim: &ProbeSpec, exec: &ExecCheck) -> Command {
    let variables = variables(aim);
    let mut words = exec.command.iter();
    // The program itself is taken literally: variables are replaced in its arguments alone.
    let mut command = std::process::Command::new(words.next().map_or("", String::as_str));
    command.args(words.map(|word| expand(word, &variables))).env_clear().envs(ENVIRONMENT);
    command.envs(variables.iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| (*name, value)));
    command.current_dir("/").stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    // A process group of its own, so that all its children can be killed with it.
    command.process_group(0);
    Command::from(command)
}

/// The values of [`EXEC_VARIABLES`](crate::health::check::EXEC_VARIABLES) for a target; a missing port is
/// empty.
fn variables(aim: &ProbeSpec) -> [(&'static str, String); 5] {
    let port = aim.probe_addr.port();
    let values = [
        aim.probe_addr.ip().to_string(),
        if port == 0 { String::new() } else { port.to_string() },
        aim.key.node.to_string(),
        aim.key.cluster.to_string(),
        aim.format_address(),
    ];
    let mut names = crate::health::check::EXEC_VARIABLES.into_iter();
    values.map(|value| (names.next().expect("as many names as values"), value))
}

/// Reads a pipe to its end, and keeps the first [`OUTPUT_MAX`] bytes.
async fn capture(mut pipe: impl AsyncRead + Unpin, kept: &mut Vec<u8>) {
    // On the heap, so that the futures of all other kinds of probes stay small.
    let mut buffer = vec![0; OUTPUT_MAX];
    while let Ok(length @ 1..) = pipe.read(&mut buffer).await {
        kept.extend_from_slice(&buffer[..length.min(OUTPUT_MAX - kept.len())]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(raw: i32, words: &str) -> String {
        outcome(judge(ExitStatus::from_raw(raw), words, false))
    }

    fn outcome(judged: Result<(), Fault>) -> String {
        match judged {
            Ok(()) => "succeeded".into(),
            Err(Fault::Target(cause)) => cause.to_string(),
            Err(Fault::Local(what) | Fault::Unsent(what)) => format!("local: {what}"),
        }
    }

    #[test]
    fn exit_statuses_are_those_of_nagios() {
        let exit = |code: i32| code << 8;
        assert_eq!(judged(exit(0), "OK"), "succeeded");
        assert_eq!(judged(exit(1), "WARNING"), "succeeded");
        assert_eq!(judged(exit(2), "disk full"), "command: disk full");
        assert_eq!(judged(exit(2), ""), "command: critical");
        assert_eq!(judged(exit(3), "no such host"), "local: no such host");
        let fails = judge(ExitStatus::from_raw(exit(3)), "Connection refused", true);
        assert_eq!(outcome(fails), "command: Connection refused");
        assert_eq!(judged(exit(127), ""), "local: the command exits with 127");
        assert_eq!(judged(11, ""), "local: the command was killed by signal 11");
    }
}
