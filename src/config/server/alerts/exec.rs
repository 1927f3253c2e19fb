//! Parses `exec` receivers and the format of their `env_file`.

use super::body::{BodyTemplateSpec, parse_expected_response, parse_json_body};
use super::raw::RawDeliveryMethod;
use crate::clusters::checks::exec::{command_elements, parse_program_path};
use crate::diagnostic::Diagnostic;
use crate::document::TableReader;
use steerdns_core::observability::alert::delivery::receiver::{ExecReceiverConfig, SecretString};
use steerdns_core::observability::alert::text::message::TOKEN_PLACEHOLDER;
use steerdns_core::observability::alert::text::template::MessageTemplate;

/// Maximum size of `env_file`, in bytes. The kernel cannot start a program with a variable twice this size.
const ENV_FILE_BYTES_MAX: usize = 64 * 1024;

/// Reports placeholders in the program's arguments, where they would allow injection.
pub(super) fn parse_exec_receiver(
    table: &mut TableReader<'_>,
    spec: &BodyTemplateSpec,
) -> Option<RawDeliveryMethod> {
    let args = table.take_required("command").map(|value| command_elements(&value)).unwrap_or_default();
    let mut command = Vec::from_iter(args.first().and_then(parse_program_path).map(SecretString));
    for arg in args.iter().skip(1) {
        let Some(text) = arg.parse_string() else { continue };
        // Text from a failed node could inject an option or shell code into an argument.
        if MessageTemplate::parse(text, spec.placeholders)
            .is_ok_and(|template| spec.placeholders.iter().any(|name| template.has_placeholder(name)))
        {
            let diagnostic =
                Diagnostic::error(arg.span.clone(), "placeholders are not supported in `command`");
            table.report(
                diagnostic.with_hint(
                    "use placeholders in `body`, which is passed to the program on standard input",
                ),
            );
        }
        command.push(SecretString(text.to_owned()));
    }

    let env_file = table.take("env_file").and_then(|value| value.parse_path());
    let timeout = table.take_duration("timeout");
    let expect = table.take_table("expect", "`expect`").map(|mut table| {
        if let Some(status) = table.take("status") {
            table.report(
                Diagnostic::error(status.key_span, "`status` is not supported for `exec` receivers")
                    .with_hint(
                        "remove `status`; a delivery succeeds only if the program exits with status 0",
                    ),
            );
        }
        parse_expected_response(table, Vec::new())
    });

    let value = table.take("body");
    let body = parse_json_body(value.as_ref(), spec)?;
    if let Some(value) = value
        && body.has_placeholder(TOKEN_PLACEHOLDER)
    {
        let diagnostic = Diagnostic::error(value.span, "`{{token}}` is not available for `exec` receivers");
        table.report(diagnostic.with_hint("put secrets in `env_file`"));
    }

    let notifier = ExecReceiverConfig { command, environment: Vec::new(), body, timeout, expect };
    Some(RawDeliveryMethod::Exec { notifier, env_file })
}

/// Parses an `env_file`: one `NAME=value` per line, with optional `export` and quotes, and full-line
/// comments. Nothing is expanded. Errors never quote the file.
pub(super) fn parse_env_file(text: &str) -> Result<Vec<(String, SecretString)>, String> {
    if text.len() > ENV_FILE_BYTES_MAX {
        return Err(format!("exceeds the maximum size of {} KiB", ENV_FILE_BYTES_MAX / 1024));
    }
    let lines = text.lines().map(str::trim).zip(1..);
    let lines = lines.filter(|(line, _)| !line.is_empty() && !line.starts_with(['#', ';']));
    let variables = lines.map(|(line, line_number)| {
        parse_env_line(line).map_err(|message| format!("is invalid at line {line_number}: {message}"))
    });
    variables.collect::<Result<Vec<_>, _>>().and_then(|variables| match variables.is_empty() {
        true => Err("defines no variables".into()),
        false => Ok(variables),
    })
}

/// Parses one `NAME=value` line. The error is a phrase that describes the problem.
fn parse_env_line(line: &str) -> Result<(String, SecretString), &'static str> {
    let is_name = |name: &str| {
        name.starts_with(|first: char| !first.is_ascii_digit())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };
    let parts = line.trim_prefix("export ").split_once('=');
    let parts = parts.map(|(name, value)| (name.trim(), value.trim()));
    let (name, value) = parts.filter(|(name, _)| is_name(name)).ok_or("expected `NAME=value`")?;
    let value = match value.chars().next() {
        Some(quote @ ('"' | '\'')) => {
            value[1..].strip_suffix(quote).ok_or("a quoted value must end with a matching quote")?
        }
        _ => value,
    };
    if value.contains(|character: char| character.is_control() && character != '\t') {
        return Err("control characters are not allowed");
    }
    Ok((name.to_owned(), SecretString(value.to_owned())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn env_file_accepts_systemd_and_shell_syntax() {
        let variables =
            parse_env_file("# keys\r\nID=a=b\r\n\r\nexport KEY = \"x $y\"\n; old\nNONE=\nSIGN='直播'")
                .unwrap();
        let variables: Vec<_> = variables.iter().map(|(name, value)| (&**name, &*value.0)).collect();
        assert_eq!(variables, [("ID", "a=b"), ("KEY", "x $y"), ("NONE", ""), ("SIGN", "直播")]);
        for (text, message) in [
            ("A=1\ns3cret", "is invalid at line 2: expected `NAME=value`"),
            ("=s3cret", "is invalid at line 1: expected `NAME=value`"),
            ("A=\"", "is invalid at line 1: a quoted value must end with a matching quote"),
            ("A=s3\0cret", "is invalid at line 1: control characters are not allowed"),
            ("# nothing\n", "defines no variables"),
        ] {
            assert_eq!(parse_env_file(text).unwrap_err(), message);
        }
    }
}
