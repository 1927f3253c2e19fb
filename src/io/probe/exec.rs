//! Runs `exec` checks: the exit status is the result, and the first output line is the reason.

use std::net::Ipv6Addr;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::process::{Child, Command};
use tokio::sync::Semaphore;

use super::command_output::redacted_first_line;
use super::deadline::ProbeDeadline;
use super::error::ProbeError;
use super::tcp::lacks_family;
use super::{TargetProbeState, perfdata};
use crate::subprocess::{CapturedOutput, OutputLimits, SubprocessPipes, isolated_command, spawn_piped};
use steerdns_core::health::check::ExecCheck;
use steerdns_core::health::probe_details::ProbeDetail;
use steerdns_core::health::target::ProbeSpec;

const LAYER: &str = "command";
/// Maximum concurrent commands per check. Others wait for a slot, for at most half of their timeout.
const MAX_CONCURRENT: usize = 128;
/// Additional slots for targets whose commands keep timing out, so that failed nodes do not delay the probes
/// of healthy ones.
const MAX_CONCURRENT_HUNG: usize = 64;
const OUTPUT_LIMITS: OutputLimits =
    OutputLimits { max_bytes: 4096, drain_timeout: Duration::from_millis(100) };
/// Maximum characters of stdout in a failure message when stderr follows, so that both fit.
const SUMMARY_MAX: usize = 70;

/// The state that the commands of one check share.
#[derive(Debug)]
pub(super) struct ExecState {
    slots: Semaphore,
    hung_slots: Semaphore,
    /// Whether a command has succeeded for an address in a family without routes, as one that asks a third party does.
    passes_without_route: AtomicBool,
}

impl Default for ExecState {
    fn default() -> ExecState {
        ExecState {
            slots: Semaphore::new(MAX_CONCURRENT),
            hung_slots: Semaphore::new(MAX_CONCURRENT_HUNG),
            passes_without_route: AtomicBool::new(false),
        }
    }
}

impl ExecState {
    /// Adapts the `result` for a target in an address family that this server lacks. An ordinary command, unlike a
    /// plugin, cannot report that it has no result.
    fn apply_missing_route(&self, result: Result<(), ProbeError>, is_plugin: bool) -> Result<(), ProbeError> {
        let needs_route = !self.passes_without_route.fetch_or(result.is_ok(), Relaxed);
        match result {
            Err(ProbeError::Local(message)) if needs_route => Err(ProbeError::NoRoute(message)),
            Err(ProbeError::Target(cause)) if needs_route && !is_plugin => {
                Err(ProbeError::NoRoute(format!("no route to the address; command {}", cause.message).into()))
            }
            other => other,
        }
    }
}

/// Waits for a free slot. Adds any warning and load that it reports to `details`.
pub(super) async fn probe_exec(
    spec: &ProbeSpec,
    check: &ExecCheck,
    state: &ExecState,
    target_state: &TargetProbeState,
    details: &mut Vec<ProbeDetail>,
    deadline: &ProbeDeadline,
) -> Result<(), ProbeError> {
    let (slots, limit) = match target_state.consecutive_timeouts.load(Relaxed) >= spec.check.fall {
        true => (&state.hung_slots, MAX_CONCURRENT_HUNG),
        false => (&state.slots, MAX_CONCURRENT),
    };
    // Without a free slot, the probe learns nothing about the target.
    let _slot = tokio::time::timeout(deadline.remaining() / 2, slots.acquire()).await.map_err(|_| {
        local_error(&format!("this health check has reached its limit of {limit} concurrent commands"))
    })?;
    let lacked_family = lacks_family(spec.probe_addr.ip());
    let (mut child, pipes) = start_command(spec, check, deadline).await?;

    // The command's timeout starts only now. A timeout is therefore the target's failure even after a wait, so
    // when many targets fail at once, all of them are detected. Dropping `exit` kills the process group.
    let mut output = CapturedOutput::default();
    let exit = async {
        let status = pipes.exchange_until(child.wait(), &[], OUTPUT_LIMITS, &mut output).await;
        status.map_err(|error| local_error(&format!("failed to wait for the command: {error}")))
    };
    let run_result = deadline.restart().run_step(LAYER, exit).await;
    match &run_result {
        Err(ProbeError::Target(_)) => _ = target_state.consecutive_timeouts.fetch_add(1, Relaxed),
        _ => target_state.consecutive_timeouts.store(0, Relaxed),
    }

    let stdout_line = redact_output(&output.stdout, spec, check);
    let stderr_line = redact_output(&output.stderr, spec, check);
    let status = run_result.map_err(|error| match error {
        ProbeError::Target(timeout) => {
            ProbeError::at_layer(LAYER, join_with_stderr(&timeout.message, &stderr_line))
        }
        local => local,
    })?;
    let has_stderr = !output.stderr.trim_ascii().is_empty();
    let output = String::from_utf8_lossy(&output.stdout);
    let summary = stdout_line.split('|').next().unwrap_or_default().trim();
    let is_plugin = is_plugin_result(status, &output, has_stderr, check);
    let result = evaluate_exit_status(status, &join_with_stderr(summary, &stderr_line), is_plugin, check);
    if result.is_ok() {
        let is_warning = is_plugin && status.code() == Some(1);
        let warning = if summary.is_empty() { &stderr_line } else { summary };
        details.push(ProbeDetail::Warning(is_warning.then(|| super::error::sanitize_line(warning))));
    }
    if let Some(used) = perfdata::find_utilization(&perfdata::extract_perfdata(&output), &check.load_label) {
        details.push(ProbeDetail::Load { used });
    }

    // The routes may have changed while the command ran.
    let lacks_now = || lacks_family(spec.probe_addr.ip());
    let had_no_route =
        if result.is_ok() { lacked_family && lacks_now() } else { lacked_family || lacks_now() };
    if had_no_route { state.apply_missing_route(result, is_plugin) } else { result }
}

fn redact_output(output: &[u8], spec: &ProbeSpec, check: &ExecCheck) -> String {
    redacted_first_line(output, &check.command, |text| expand_variables(text, &target_variables(spec)))
}

/// Returns whether `status` has its meaning in the Monitoring Plugins Development Guidelines. Ordinary programs fail with
/// status 1, and init scripts with 3, so these are WARNING and UNKNOWN only if `stdout` looks like a plugin's. A
/// script that cannot check explains that, at least on standard error.
fn is_plugin_result(status: ExitStatus, stdout: &str, has_stderr: bool, check: &ExecCheck) -> bool {
    match status.code() {
        _ if !check.expected_statuses.is_empty() => false,
        Some(0 | 2) => true,
        Some(1) => is_plugin_output(stdout, &["warn", "warning", "state_warning"]),
        Some(3) => {
            stdout.trim().is_empty() && has_stderr
                || is_plugin_error(stdout)
                || is_plugin_output(stdout, &["unknown", "state_unknown"])
        }
        _ => false,
    }
}

/// Returns whether a standard plugin or NRPE could not run. Their messages for that lack the word UNKNOWN.
fn is_plugin_error(stdout: &str) -> bool {
    let prefixes = ["check_", "Usage:", "NRPE:"];
    stdout.lines().any(|line| prefixes.iter().any(|prefix| line.starts_with(prefix)))
}

/// Returns whether `stdout` has performance data, or one of `status_words` in its first line. A JSON object, and a word
/// that is quoted or part of `key=value`, are a program's data.
fn is_plugin_output(stdout: &str, status_words: &[&str]) -> bool {
    let first_line = stdout.trim_start().lines().next().unwrap_or_default().to_ascii_lowercase();
    if first_line.starts_with('{') {
        return false;
    }

    let mut words = first_line.split(|c: char| !c.is_alphanumeric() && !matches!(c, '"' | '=' | '_'));
    words.any(|word| status_words.contains(&word)) || perfdata::extract_perfdata(stdout).contains('=')
}

/// Joins a failure summary and a line of stderr. Either may be empty.
fn join_with_stderr(summary: &str, stderr: &str) -> String {
    match (summary, stderr) {
        (only, "") | ("", only) => only.into(),
        _ => format!("{summary:.SUMMARY_MAX$}; stderr: {stderr}"),
    }
}

/// A crash, and a shell's statuses for a program that it cannot run, are local errors.
fn evaluate_exit_status(
    status: ExitStatus,
    message: &str,
    is_plugin: bool,
    check: &ExecCheck,
) -> Result<(), ProbeError> {
    let code = match (status.code(), status.signal()) {
        (Some(code), _) => code,
        (None, Some(signal)) => {
            return Err(local_error(&format!("command was killed by signal {signal}: {message}")));
        }
        (None, None) => return Err(local_error("command ended without an exit status")),
    };

    match code {
        _ if check.expected_statuses.iter().any(|expected| i32::from(*expected) == code) => Ok(()),
        126 | 127 => Err(local_error(&format!("command exited with status {code}: {message}"))),
        _ if is_plugin => evaluate_plugin_status(code, message, check),
        _ if message.is_empty() => Err(ProbeError::at_layer(LAYER, format!("exited with status {code}"))),
        _ => Err(ProbeError::at_layer(LAYER, format!("exited with status {code}: {message}"))),
    }
}

/// OK and WARNING pass, CRITICAL fails the target, and UNKNOWN is a local error.
fn evaluate_plugin_status(code: i32, message: &str, check: &ExecCheck) -> Result<(), ProbeError> {
    let reason = |fallback: &'static str| if message.is_empty() { fallback } else { message };
    match code {
        0 | 1 => Ok(()),
        2 => Err(ProbeError::at_layer(LAYER, reason("exited with status 2 (CRITICAL)"))),
        _ if check.unknown_is_failure => {
            Err(ProbeError::at_layer(LAYER, reason("exited with status 3 (UNKNOWN)")))
        }
        _ => Err(local_error(reason("command exited with status 3 (UNKNOWN)"))),
    }
}

/// `message` is sanitized and loses any trailing colon.
fn local_error(message: &str) -> ProbeError {
    ProbeError::Local(super::error::sanitize_line(message.trim_end_matches([' ', ':'])))
}

/// A slow start is a local error, because only this server's CPU and disk can cause it.
async fn start_command(
    spec: &ProbeSpec,
    check: &ExecCheck,
    deadline: &ProbeDeadline,
) -> Result<(Child, SubprocessPipes), ProbeError> {
    let program = check.command.first().map_or("", String::as_str);
    match deadline.wait(spawn_piped(build_command(spec, check))).await {
        Some(Ok(started)) => Ok(started),
        Some(Err(error)) => Err(local_error(&format!("cannot run `{program}`: {error}"))),
        None => Err(local_error(&format!(
            "cannot start `{program}` {deadline}; check this server's CPU and disk"
        ))),
    }
}

/// Replaces each `${NAME}` in an argument with the variable's value. An IPv6 address gets brackets as the host of a URL.
fn expand_variables(argument: &str, variables: &[(&str, String)]) -> String {
    let mut text = argument.to_owned();
    for (name, value) in variables {
        let placeholder = format!("${{{name}}}");
        let mut parts = text.split(&placeholder);
        let mut expanded = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            if is_before_url_host(&expanded) && value.parse::<Ipv6Addr>().is_ok() {
                expanded += &format!("[{value}]{part}");
            } else {
                expanded += &format!("{value}{part}");
            }
        }
        text = expanded;
    }
    text
}

fn is_before_url_host(text: &str) -> bool {
    let Some((_, userinfo)) = text.rsplit_once("://") else { return false };
    userinfo.is_empty() || userinfo.ends_with('@') && !userinfo.contains(['/', '?', '#', ' '])
}

/// The command gets a minimal environment, and the `${NAME}` variables in its arguments are expanded.
fn build_command(spec: &ProbeSpec, check: &ExecCheck) -> Command {
    let variables = target_variables(spec);
    let mut args = check.command.iter();
    // The program name is used literally. Variables are only expanded in its arguments.
    let mut command = isolated_command(args.next().map_or("", String::as_str));
    command.args(args.map(|arg| expand_variables(arg, &variables))).env("LC_ALL", "C");
    command.envs(variables.iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| (*name, value)));
    command
}

/// Returns the [`EXEC_VARIABLES`](steerdns_core::health::check::EXEC_VARIABLES) with their values. A missing
/// port is an empty string.
fn target_variables(spec: &ProbeSpec) -> [(&'static str, String); 5] {
    let port = spec.probe_addr.port();
    let values = [
        spec.probe_addr.ip().to_string(),
        if port == 0 { String::new() } else { port.to_string() },
        spec.key.node.to_string(),
        spec.site_key().to_owned(),
        spec.format_address(),
    ];
    let mut names = steerdns_core::health::check::EXEC_VARIABLES.into_iter();
    values.map(|value| (names.next().expect("EXEC_VARIABLES should have a name for each value"), value))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(unknown_is_failure: bool, expected_statuses: &[u8]) -> ExecCheck {
        let expected_statuses = expected_statuses.to_vec();
        ExecCheck {
            command: Vec::new(),
            load_label: String::new(),
            has_load_key: false,
            unknown_is_failure,
            expected_statuses,
        }
    }

    fn evaluate(wait_status: i32, stdout: &str, check: &ExecCheck) -> Result<(), ProbeError> {
        let status = ExitStatus::from_raw(wait_status);
        evaluate_exit_status(status, stdout, is_plugin_result(status, stdout, false, check), check)
    }

    fn evaluate_to_string(wait_status: i32, stdout: &str) -> String {
        format_result(evaluate(wait_status, stdout, &check(false, &[])))
    }

    fn format_result(result: Result<(), ProbeError>) -> String {
        match result {
            Ok(()) => "succeeded".into(),
            Err(ProbeError::Target(cause)) => cause.to_string(),
            Err(ProbeError::Local(message) | ProbeError::NoRoute(message)) => format!("local: {message}"),
            Err(ProbeError::Undecided) => "undecided".into(),
        }
    }

    #[test]
    fn missing_route_fails_no_node_unless_the_command_needs_none() {
        let state = ExecState::default();
        let run = |code: i32, check: ExecCheck| {
            let output = if code == 3 { "UNKNOWN" } else { "" };
            let is_plugin = is_plugin_result(ExitStatus::from_raw(code << 8), output, false, &check);
            state.apply_missing_route(evaluate(code << 8, output, &check), is_plugin)
        };
        assert!(matches!(run(7, check(false, &[0])), Err(ProbeError::NoRoute(_))));
        assert!(matches!(run(7, check(false, &[])), Err(ProbeError::NoRoute(_))));
        assert!(matches!(run(2, check(false, &[])), Err(ProbeError::Target(_))));

        assert!(run(0, check(false, &[0])).is_ok());
        assert!(matches!(run(7, check(false, &[0])), Err(ProbeError::Target(_))));
        assert!(matches!(run(3, check(false, &[])), Err(ProbeError::Local(_))));
    }

    #[test]
    fn exit_statuses_follow_nagios_conventions() {
        let exit = |code: i32| code << 8;
        assert_eq!(evaluate_to_string(exit(0), "OK"), "succeeded");
        assert_eq!(evaluate_to_string(exit(1), "WARNING"), "succeeded");
        assert_eq!(evaluate_to_string(exit(2), "disk full"), "command: disk full");
        assert_eq!(evaluate_to_string(exit(2), ""), "command: exited with status 2 (CRITICAL)");
        assert_eq!(evaluate_to_string(exit(3), "UNKNOWN - no such host"), "local: UNKNOWN - no such host");
        let fails = evaluate(exit(3), "UNKNOWN - refused", &check(true, &[]));
        assert_eq!(format_result(fails), "command: UNKNOWN - refused");
        assert_eq!(evaluate_to_string(exit(127), ""), "local: command exited with status 127");
        assert_eq!(evaluate_to_string(11, ""), "local: command was killed by signal 11");
    }

    #[test]
    fn nonzero_status_fails_unless_it_is_a_warning_of_a_plugin() {
        assert_eq!(evaluate_to_string(1 << 8, "\nWARNING - busy"), "succeeded");
        for warning in ["WARN - 850 viewers", "Warning: busy", "CPU 85% | '5 min'=85%;80;95"] {
            assert_eq!(evaluate_to_string(1 << 8, warning), "succeeded");
            assert_eq!(
                evaluate_to_string(22 << 8, warning),
                format!("command: exited with status 22: {warning}")
            );
        }
        for output in [
            "",
            "connection refused",
            "a | b",
            "failed\nwarning: no retry",
            "failed with 2 warnings",
            "level=warning msg=refused",
            r#"{"ok": false, "warnings": []}"#,
            r#"{"error": "see the warning in a|b=c"}"#,
            r#"[{"warning": null}]"#,
        ] {
            assert!(
                evaluate_to_string(1 << 8, output).starts_with("command: exited with status 1"),
                "{output}"
            );
        }
    }

    #[test]
    fn status_3_fails_unless_it_is_from_a_plugin() {
        for output in ["HTTP UNKNOWN - no key", "Unknown: no key", "[UNKNOWN] no key", "no key | load=U"] {
            assert!(evaluate_to_string(3 << 8, output).starts_with("local: "), "{output}");
        }
        for output in
            ["Usage:", "check_http: file does not exist", "NRPE: Unable to read output", "STATE_UNKNOWN"]
        {
            assert!(evaluate_to_string(3 << 8, output).starts_with("local: "), "{output}");
        }
        assert!(evaluate_to_string(3 << 8, "").starts_with("command: exited with status 3"));
        for output in [
            "Remote command execution failed: no route",
            "inactive",
            "failed",
            "nginx is not running",
            r#"{"state": "unknown"}"#,
        ] {
            assert_eq!(
                evaluate_to_string(3 << 8, output),
                format!("command: exited with status 3: {output}")
            );
        }
    }

    #[test]
    fn ipv6_address_gets_brackets_only_as_the_host_of_a_url() {
        for (argument, expected) in [
            ("http://${TARGET}:80/${TARGET}", "http://[2001:db8::1]:80/2001:db8::1"),
            ("rtmp://me:pw@${TARGET}/live", "rtmp://me:pw@[2001:db8::1]/live"),
            ("http://[${TARGET}]/", "http://[2001:db8::1]/"),
            ("http://api/?node=a@${TARGET}", "http://api/?node=a@2001:db8::1"),
            ("root@${TARGET}", "root@2001:db8::1"),
        ] {
            assert_eq!(expand_variables(argument, &[("TARGET", "2001:db8::1".into())]), expected);
        }
        assert_eq!(
            expand_variables("http://${TARGET}/", &[("TARGET", "192.0.2.1".into())]),
            "http://192.0.2.1/"
        );
    }

    #[test]
    fn only_expected_statuses_pass() {
        let check = check(false, &[0, 24]);
        for code in 0..=255 {
            let result = evaluate(code << 8, "", &check);
            let expected = match code {
                0 | 24 => "succeeded".to_owned(),
                126 | 127 => format!("local: command exited with status {code}"),
                _ => format!("command: exited with status {code}"),
            };
            assert_eq!(format_result(result), expected);
        }

        let crash = evaluate(11, "", &check);
        assert!(matches!(crash, Err(ProbeError::Local(_))));
    }
}
