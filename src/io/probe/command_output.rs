//! Extracts the message of an `exec` check from the command's output, with secrets redacted.

use std::cmp::Reverse;

use super::error::redact_query_strings;
use steerdns_core::base::redact::redact_url_credentials;
use steerdns_core::health::check::EXEC_VARIABLES;

const MASK: &str = "…";
/// Shorter arguments are not masked: they are typically thresholds or ports, and would match unrelated text.
const MIN_SECRET_LEN: usize = 6;

/// Returns the first non-blank line of `output`. Masks the arguments of `command`, which programs echo in
/// errors and which may be secrets, as well as credentials and query strings in URLs. `expand` substitutes
/// the variables in an argument.
pub(super) fn redacted_first_line(
    output: &[u8],
    command: &[String],
    expand: impl Fn(&str) -> String,
) -> String {
    let output = String::from_utf8_lossy(output);
    let Some(line) = output.lines().map(str::trim).find(|line| !line.is_empty()) else {
        return String::new();
    };
    let arguments = command.iter().skip(1).flat_map(|argument| secret_candidates(argument));
    let mut secrets: Vec<String> = arguments.filter(|part| may_be_secret(part)).map(expand).collect();
    secrets.sort_by_key(|secret| Reverse(secret.len()));
    let line = secrets.iter().fold(line.to_owned(), |line, secret| line.replace(secret, MASK));
    redact_query_strings(&redact_url_credentials(&line))
}

/// Returns the argument, and the value in `--name=value`, `user:password`, `Header: Scheme value` and
/// `-pvalue`, which a program may print separately. Option names are not secrets.
fn secret_candidates(argument: &str) -> Vec<&str> {
    let is_name = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    let value = argument.split_once(['=', ':']).filter(|(name, _)| is_name(name));
    let value = value.map(|(_, value)| value.trim());
    let mut parts: Vec<&str> = value.into_iter().chain(value.and_then(|v| v.rsplit(' ').next())).collect();
    match argument.strip_prefix('-') {
        None => parts.push(argument),
        Some(option) if !option.starts_with('-') => parts.extend(option.get(1..)),
        Some(_) => {}
    }
    parts
}

/// Returns whether `text` is long enough, not counting `${NAME}` variables. Absolute paths are exempt,
/// because errors about missing files need them.
fn may_be_secret(text: &str) -> bool {
    let literal =
        EXEC_VARIABLES.iter().fold(text.to_owned(), |text, name| text.replace(&format!("${{{name}}}"), ""));
    literal.len() >= MIN_SECRET_LEN && !text.starts_with('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn redact_with_args(arguments: &[&str], output: &str) -> String {
        let command: Vec<String> = ["/bin/probe"].iter().chain(arguments).map(|arg| (*arg).into()).collect();
        redacted_first_line(output.as_bytes(), &command, |text| text.replace("${TARGET}", "192.0.2.1"))
    }

    #[test]
    fn arguments_and_credentials_are_masked() {
        let cases: [(&[&str], &str, &str); 7] = [
            (&["-a", "hunter22"], "bad password hunter22", "bad password …"),
            (&["--token=hunter22"], "unknown option --token=hunter22", "unknown option --token=…"),
            (&["-phunter22"], "denied: hunter22", "denied: …"),
            (&["-u", "admin:hunter22"], "wrong: hunter22", "wrong: …"),
            (&["-H", "Authorization: Bearer hunter22"], "token hunter22 expired", "token … expired"),
            (&["rtmp://${TARGET}/live/key"], "rtmp://192.0.2.1/live/key: I/O error", "…: I/O error"),
            (&[], "GET https://me:pw@a.example/x?k=1 failed", "GET https://…@a.example/x?… failed"),
        ];
        for (arguments, output, expected) in cases {
            assert_eq!(redact_with_args(arguments, output), expected);
        }
    }

    #[test]
    fn targets_paths_and_option_names_stay_readable() {
        let line = "--verbose 192.0.2.1: cannot open /etc/probe.conf after 5 s";
        let arguments = ["--verbose", "${TARGET}", "/etc/probe.conf", "-t", "5"];
        assert_eq!(redact_with_args(&arguments, &format!("\n \n{line}\nmore")), line);
    }
}
