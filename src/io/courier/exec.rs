//! One run of a receiver's program: the notification goes to its standard input, and exit status 0 means delivered.

use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;
use tokio::time::timeout;

use super::secrets::Secrets;
use super::{Failure, SAID_MAX, refusal};
use crate::base::processes::{COMMAND_PATH, ProcessGroupGuard, effective_home_dir};
use crate::insight::alert::receiver::ExecReceiverConfig;

/// The exit status by which a program says that it will never deliver this message: `EX_DATAERR` of sysexits.h.
const REFUSED: i32 = 65;
/// How long to wait for remaining output after the program's end: a process that left its group may hold the pipes open.
const REST_WITHIN: Duration = Duration::from_millis(500);
/// How many of the last lines of output a failure shows; a traceback has its cause at the end.
const LINES_SHOWN: usize = 3;

/// The beginnings of what a program printed.
#[derive(Default)]
struct Printed {
    output: Vec<u8>,
    errors: Vec<u8>,
}

/// Runs the program with `input`, and judges its end.
pub(super) async fn run(notifier: &ExecReceiverConfig, input: String) -> Result<(), Failure> {
    let mut printed = Printed::default();
    let status = ended(notifier, input, &mut printed).await?;
    let [output, errors] = [&printed.output, &printed.errors].map(|octets| String::from_utf8_lossy(octets));
    let words = |what: String, said: &str| match Secrets::of_program(notifier).hidden_in(said) {
        said if said.is_empty() => what,
        said => format!("{what}: {said}"),
    };
    let lines: Vec<&str> = errors.lines().filter(|line| !line.trim().is_empty()).collect();
    let last = lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n");
    let said = if last.is_empty() { &*output } else { &*last };
    match status.map(|status| (status.code(), status.signal())) {
        Some((Some(0), _)) => {
            let json = serde_json::from_str(&output).unwrap_or_default();
            match notifier.expect.as_ref().and_then(|expect| refusal::unmet(expect, &output, &json)) {
                Some(what) => Err(Failure::Unexplained(words(format!("exit status 0, but {what}"), &output))),
                None => Ok(()),
            }
        }
        Some((Some(REFUSED), _)) => Err(Failure::Lasting(words(format!("exit status {REFUSED}"), said))),
        Some((Some(code), _)) => Err(Failure::Passing(words(format!("exit status {code}"), said))),
        Some((None, signal)) => {
            Err(Failure::Passing(words(format!("killed by signal {}", signal.unwrap_or_default()), said)))
        }
        None => {
            let what = format!("killed, since it did not end within {:?}", notifier.timeout);
            Err(Failure::Passing(words(what, said)))
        }
    }
}

/// Runs the program to its end; `None`: its time is over. Then, or when the future is dropped, its whole process group is killed.
async fn ended(
    notifier: &ExecReceiverConfig,
    input: String,
    printed: &mut Printed,
) -> Result<Option<ExitStatus>, Failure> {
    let program = notifier.command.first().map_or("", |word| &word.0);
    let failure = |what: &str, error: io::Error| Failure::Passing(format!("`{program}` {what}: {error}"));
    let mut child = command(program, notifier).spawn().map_err(|error| failure("does not start", error))?;
    let group = ProcessGroupGuard::from_leader(child.id());
    let pipes = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    let (Some(mut stdin), Some(stdout), Some(stderr)) = pipes else { unreachable!("all three are piped") };
    // A program need not read its input: the exit status alone counts.
    let writing = async move { _ = stdin.write_all(format!("{input}\n").as_bytes()).await };
    let talking =
        async { tokio::join!(writing, keep(stdout, &mut printed.output), keep(stderr, &mut printed.errors)) };
    let (mut talking, mut is_open) = (Box::pin(talking), true);
    let mut waiting = Box::pin(timeout(notifier.timeout, child.wait()));
    let status = loop {
        tokio::select! {
            status = &mut waiting => break status,
            _ = &mut talking, if is_open => is_open = false,
        }
    };
    // Kills what the program left running, which would hold the pipes open.
    drop(group);
    if is_open {
        let _ = timeout(REST_WITHIN, talking).await;
    }
    status.ok().transpose().map_err(|error| failure("cannot be waited for", error))
}

fn command(program: &str, notifier: &ExecReceiverConfig) -> Command {
    let mut command = std::process::Command::new(program);
    command.args(notifier.command.iter().skip(1).map(|word| &word.0));
    // The tools of cloud providers keep files in the home, and alerts are UTF-8.
    command
        .env_clear()
        .env("PATH", COMMAND_PATH)
        .env("LC_ALL", "C.UTF-8")
        .envs(effective_home_dir().map(|home| ("HOME", home)));
    command.envs(notifier.environment.iter().map(|(name, value)| (name, &value.0)));
    command.current_dir("/").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.process_group(0);
    Command::from(command)
}

/// Reads a pipe to its end, and keeps the first [`SAID_MAX`] octets.
async fn keep(mut pipe: impl AsyncRead + Unpin, kept: &mut Vec<u8>) {
    let mut octets = [0; 4096];
    while let Ok(more @ 1..) = pipe.read(&mut octets).await {
        kept.extend_from_slice(&octets[..more.min(SAID_MAX - kept.len())]);
    }
}
