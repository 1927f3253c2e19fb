//! Delivers a notification by running a program. The notification is written to its stdin, and exit status 0
//! means it was delivered.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use tokio::process::Command;
use tokio::time::timeout;

use super::redact::SecretRedactor;
use super::{DeliveryError, MAX_RESPONSE_BYTES, response};
use crate::subprocess::{CapturedOutput, OutputLimits, isolated_command, spawn_piped};
use steerdns_core::base::processes::effective_home_dir;
use steerdns_core::observability::alert::delivery::receiver::ExecReceiverConfig;

/// Exit status that means the program will never deliver this message: `EX_DATAERR` from sysexits.h.
const EXIT_REJECTED: i32 = 65;
const OUTPUT_LIMITS: OutputLimits =
    OutputLimits { max_bytes: MAX_RESPONSE_BYTES, drain_timeout: Duration::from_millis(500) };
/// Number of trailing stderr lines included in an error, because a traceback ends with its cause.
const ERROR_TAIL_LINES: usize = 3;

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

/// Returns the exit status, or `None` on timeout. Kills the whole process group afterward, or when the future
/// is dropped.
async fn run_program(
    config: &ExecReceiverConfig,
    input: String,
    captured: &mut CapturedOutput,
) -> Result<Option<ExitStatus>, DeliveryError> {
    let program = config.command.first().map_or("", |arg| &arg.0);
    let to_error = |description: &str, error: io::Error| {
        DeliveryError::Transient(format!("{description} `{program}`: {error}"))
    };
    let (mut child, pipes) =
        spawn_piped(build_command(program, config)).await.map_err(|error| to_error("cannot start", error))?;
    let exit = timeout(config.timeout, child.wait());
    let input = input + "\n";
    let status = pipes.exchange_until(exit, input.as_bytes(), OUTPUT_LIMITS, captured).await;
    status.ok().transpose().map_err(|error| to_error("failed to wait for", error))
}

/// Builds the command that runs an alert receiver's `program`.
fn build_command(program: &str, config: &ExecReceiverConfig) -> Command {
    let mut command = isolated_command(program);
    command.args(config.command.iter().skip(1).map(|arg| &arg.0));
    // Cloud provider CLIs store files in the home directory, and alerts are UTF-8.
    command.env("LC_ALL", "C.UTF-8").envs(effective_home_dir().map(|home| ("HOME", home)));
    command.envs(config.environment.iter().map(|(name, value)| (name, &value.0)));
    command.stdin(Stdio::piped());
    command
}
