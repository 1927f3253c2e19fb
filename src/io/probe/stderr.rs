//! Extracts the error message of an `exec` check from the command's standard error, without secrets.

use std::cmp::Reverse;

use super::fault::without_queries;
use crate::health::check::EXEC_VARIABLES;

/// Replaces a secret.
const MASK: &str = "…";
/// Shorter arguments are not masked: they are thresholds, ports and the like, and would match unrelated text.
const SECRET_LEN_MIN: usize = 6;

/// The first non-blank line of `stderr`. Programs repeat their arguments in errors, and those may be secrets, so they are masked, as are
/// credentials and queries in URLs. `expand` replaces the variables in an argument of `command`.
pub(super) fn first_line(stderr: &[u8], command: &[String], expand: impl Fn(&str) -> String) -> String {
    let stderr = String::from_utf8_lossy(stderr);
    let Some(line) = stderr.lines().map(str::trim).find(|line| !line.is_empty()) else {
        return String::new();
    };
    let arguments = command.iter().skip(1).flat_map(|argument| secret_parts(argument));
    let mut secrets: Vec<String> = arguments.filter(|part| may_be_secret(part)).map(expand).collect();
    secrets.sort_by_key(|secret| Reverse(secret.len()));
    let line = secrets.iter().fold(line.to_owned(), |line, secret| line.replace(secret, MASK));
    without_queries(&line).split(' ').map(without_userinfo).collect::<Vec<_>>().join(" ")
}

/// An argument, and the parts of it that a program may print on their own: the value of `--name=value`, `user:password`,
/// `Header: Scheme value` and `-pvalue`. The name of an option is not a secret.
fn secret_parts(argument: &str) -> Vec<&str> {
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

/// Whether a text is long enough without its variables, and is not an absolute path, which errors about missing files need.
fn may_be_secret(text: &str) -> bool {
    let literal =
        EXEC_VARIABLES.iter().fold(text.to_owned(), |text, name| text.replace(&format!("${{{name}}}"), ""));
    literal.len() >= SECRET_LEN_MIN && !text.starts_with('/')
}

/// Masks the user and password if `word` contains a URL.
fn without_userinfo(word: &str) -> String {
    let Some((scheme, rest)) = word.split_once("://") else { return word.into() };
    let authority = rest.split('/').next().unwrap_or(rest);
    authority.rfind('@').map_or_else(|| word.into(), |at| format!("{scheme}://{MASK}{}", &rest[at..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn masked(arguments: &[&str], stderr: &str) -> String {
        let command: Vec<String> =
            ["/bin/probe"].iter().chain(arguments).map(|word| (*word).into()).collect();
        first_line(stderr.as_bytes(), &command, |text| text.replace("${TARGET}", "192.0.2.1"))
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
        for (arguments, stderr, expected) in cases {
            assert_eq!(masked(arguments, stderr), expected);
        }
    }

    #[test]
    fn targets_paths_and_option_names_stay_readable() {
        let line = "--verbose 192.0.2.1: cannot open /etc/probe.conf after 5 s";
        let arguments = ["--verbose", "${TARGET}", "/etc/probe.conf", "-t", "5"];
        assert_eq!(masked(&arguments, &format!("\n \n{line}\nmore")), line);
    }
}
