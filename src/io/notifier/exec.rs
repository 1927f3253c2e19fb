//! Delivers a notification by running a program. The notification is written to its stdin, and exit status 0
//! means it was delivered.

use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;
use tokio::time::timeout;

use super::redact::SecretRedactor;
use super::{DeliveryError, MAX_RESPONSE_BYTES, response};
use steerdns_core::base::processes::{COMMAND_PATH, ProcessGroupGuard, effective_home_dir};
use steerdns_core::observability::alert::receiver::ExecReceiverConfig;

/// Exit status that means the program will never deliver this message: `EX_DATAERR` from sysexits.h.
const EXIT_REJECTED: i32 = 65;
/// How long to wait for remaining output after the program exits. A child that left the process group may
/// keep the pipes open.
const OUTPUT_DRAIN_TIMEOUT: Duration = Duration::from_millis(500);
/// Number of trailing stderr lines included in an error, because a traceback ends with its cause.
const ERROR_TAIL_LINES: usize = 3;

/// The first bytes of a program's stdout and stderr.
#[derive(Default)]
struct CapturedOutput {
    stdout: Vec<u8>,
    stderr: Vec<u8>,
}

/// Delivers an alert notification by running the configured program with `input` on stdin. The program's exit
/// status and output determine the result.
pub(super) async fn deliver_via_program(
    config: &ExecReceiverConfig,
    input: String,
) -> Result<(), DeliveryError> {
    let mut captured = CapturedOutput::default();
    let status = run_program(config, input, &mut captured).await?;
    let [stdout, stderr] = [&captured.stdout, &captured.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    let format_error =
        |description: String, text: &str| match SecretRedactor::for_program(config).redact(text) {
            redacted if redacted.is_empty() => description,
            redacted => format!("{description}: {redacted}"),
        };
    let lines: Vec<&str> = stderr.lines().filter(|line| !line.trim().is_empty()).collect();
    let stderr_tail = lines[lines.len().saturating_sub(ERROR_TAIL_LINES)..].join("\n");
    let detail = if stderr_tail.is_empty() { &*stdout } else { &*stderr_tail };
    match status.map(|status| (status.code(), status.signal())) {
        Some((Some(0), _)) => {
            let json = serde_json::from_str(&stdout).unwrap_or_default();
            match config
                .expect
                .as_ref()
                .and_then(|expect| response::find_unmet_expectation(expect, &stdout, &json))
            {
                Some(description) => Err(DeliveryError::Ambiguous(format_error(
                    format!("exit status 0, but {description}"),
                    &stdout,
                ))),
                None => Ok(()),
            }
        }
        Some((Some(EXIT_REJECTED), _)) => {
            Err(DeliveryError::Permanent(format_error(format!("exit status {EXIT_REJECTED}"), detail)))
        }
        Some((Some(code), _)) => {
            Err(DeliveryError::Transient(format_error(format!("exit status {code}"), detail)))
        }
        Some((None, signal)) => Err(DeliveryError::Transient(format_error(
            format!("killed by signal {}", signal.unwrap_or_default()),
            detail,
        ))),
        None => {
            let description = format!("command timed out after {:?} and was killed", config.timeout);
            Err(DeliveryError::Transient(format_error(description, detail)))
        }
    }
}

/// Runs the program that is configured to deliver alerts, with `input` on stdin, and collects its stdout and
/// stderr in `captured`. Returns its exit status, or `None` on timeout. Kills its whole process group
/// afterward, or when the future is dropped.
async fn run_program(
    config: &ExecReceiverConfig,
    input: String,
    captured: &mut CapturedOutput,
) -> Result<Option<ExitStatus>, DeliveryError> {
    let program = config.command.first().map_or("", |arg| &arg.0);
    let to_error = |description: &str, error: io::Error| {
        DeliveryError::Transient(format!("{description} `{program}`: {error}"))
    };
    let mut child =
        build_command(program, config).spawn().map_err(|error| to_error("cannot start", error))?;
    let group = ProcessGroupGuard::from_leader(child.id());
    let pipes = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    let (Some(mut stdin), Some(stdout), Some(stderr)) = pipes else {
        unreachable!("the command's stdin, stdout and stderr should be piped")
    };
    // The program does not have to read its input: only the exit status matters.
    let write_input = async move { _ = stdin.write_all(format!("{input}\n").as_bytes()).await };
    let pipe_io = async {
        tokio::join!(
            write_input,
            capture_output(stdout, &mut captured.stdout),
            capture_output(stderr, &mut captured.stderr)
        )
    };
    let (mut pipe_io, mut is_open) = (Box::pin(pipe_io), true);
    let mut exit = Box::pin(timeout(config.timeout, child.wait()));
    let status = loop {
        tokio::select! {
            status = &mut exit => break status,
            _ = &mut pipe_io, if is_open => is_open = false,
        }
    };
    // Kill leftover child processes, which would keep the pipes open.
    drop(group);
    if is_open {
        let _ = timeout(OUTPUT_DRAIN_TIMEOUT, pipe_io).await;
    }
    status.ok().transpose().map_err(|error| to_error("failed to wait for", error))
}

/// Builds the command that runs an alert receiver's `program`, with a minimal environment, piped standard
/// streams and its own process group.
fn build_command(program: &str, config: &ExecReceiverConfig) -> Command {
    let mut command = std::process::Command::new(program);
    command.args(config.command.iter().skip(1).map(|arg| &arg.0));
    // Cloud provider CLIs store files in the home directory, and alerts are UTF-8.
    command
        .env_clear()
        .env("PATH", COMMAND_PATH)
        .env("LC_ALL", "C.UTF-8")
        .envs(effective_home_dir().map(|home| ("HOME", home)));
    command.envs(config.environment.iter().map(|(name, value)| (name, &value.0)));
    command.current_dir("/").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.process_group(0);
    Command::from(command)
}

/// Reads a pipe to EOF and stores the first [`MAX_RESPONSE_BYTES`] bytes in `captured`.
async fn capture_output(mut pipe: impl AsyncRead + Unpin, captured: &mut Vec<u8>) {
    let mut buf = [0; 4096];
    while let Ok(len @ 1..) = pipe.read(&mut buf).await {
        captured.extend_from_slice(&buf[..len.min(MAX_RESPONSE_BYTES - captured.len())]);
    }
}
