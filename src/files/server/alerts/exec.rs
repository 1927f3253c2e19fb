//! Receivers that are programs: `command`, and the format of `env_file`.

use super::body::{expect, json_body};
use super::written::WrittenWay;
use crate::files::clusters::checks::exec::{program, words};
use crate::files::document::Table;
use crate::files::issue::Issue;
use crate::insight::alert::message::{PLACEHOLDERS, TOKEN_PLACEHOLDER};
use crate::insight::alert::receiver::{ExecReceiverConfig, SecretString};
use crate::insight::alert::template::MessageTemplate;

/// The longest `env_file`, in octets. The kernel starts no program with a variable of twice as many.
const ENVIRONMENT_OCTETS_MAX: usize = 64 * 1024;

pub(super) fn exec(table: &mut Table<'_>, issues: &mut Vec<Issue>) -> Option<WrittenWay> {
    let written = table.need("command", issues).map(|value| words(&value, issues)).unwrap_or_default();
    let mut command =
        Vec::from_iter(written.first().and_then(|word| program(word, issues)).map(SecretString));
    for word in written.iter().skip(1) {
        let Some(text) = word.text(issues) else { continue };
        // A dead node's text in an argument could become an option, or code for a shell.
        if MessageTemplate::parse(text, &PLACEHOLDERS)
            .is_ok_and(|template| PLACEHOLDERS.iter().any(|name| template.has_placeholder(name)))
        {
            let issue = Issue::error(word.at.clone(), "placeholders are not replaced in `command`");
            issues
                .push(issue.remedy("write them in `body`, which the program reads from its standard input"));
        }
        command.push(SecretString(text.to_owned()));
    }
    let env_file = table.take("env_file").and_then(|value| value.path(issues));
    let timeout = table.duration("timeout", issues);
    let expect = table.table("expect", "`expect`", issues).map(|mut table| {
        if let Some(status) = table.take("status") {
            issues.push(
                Issue::error(status.key_at, "a program must exit with status 0").remedy("leave `status` out"),
            );
        }
        expect(table, Vec::new(), issues)
    });
    let value = table.take("body");
    let body = json_body(value.as_ref(), issues)?;
    if let Some(value) = value.filter(|_| body.has_placeholder(TOKEN_PLACEHOLDER)) {
        let issue = Issue::error(value.at, "a program has no `{{token}}`");
        issues.push(issue.remedy("its secrets stand in `env_file`"));
    }
    let notifier = ExecReceiverConfig { command, environment: Vec::new(), body, timeout, expect };
    Some(WrittenWay::Exec { notifier, env_file })
}

/// The variables of an `env_file`: `NAME=value` on each line, with or without `export` and quotes around the value, and comments on lines
/// of their own. Nothing is expanded. The error shows no part of the file.
pub(super) fn environment(text: &str) -> Result<Vec<(String, SecretString)>, String> {
    if text.len() > ENVIRONMENT_OCTETS_MAX {
        return Err(format!("is longer than {} KiB", ENVIRONMENT_OCTETS_MAX / 1024));
    }
    let lines = text.lines().map(str::trim).zip(1..);
    let lines = lines.filter(|(line, _)| !line.is_empty() && !line.starts_with(['#', ';']));
    let all =
        lines.map(|(line, number)| variable(line).map_err(|what| format!("has {what} in line {number}")));
    all.collect::<Result<Vec<_>, _>>().and_then(|all| match all.is_empty() {
        true => Err("is empty".into()),
        false => Ok(all),
    })
}

fn variable(line: &str) -> Result<(String, SecretString), &'static str> {
    let is_name = |name: &str| {
        name.starts_with(|first: char| !first.is_ascii_digit())
            && name.bytes().all(|octet| octet.is_ascii_alphanumeric() || octet == b'_')
    };
    let parts = line.strip_prefix("export ").unwrap_or(line).split_once('=');
    let parts = parts.map(|(name, value)| (name.trim(), value.trim()));
    let (name, value) = parts.filter(|(name, _)| is_name(name)).ok_or("no `NAME=value`")?;
    let value = match value.chars().next() {
        Some(quote @ ('"' | '\'')) => {
            value[1..].strip_suffix(quote).ok_or("a value that does not end with its quote")?
        }
        _ => value,
    };
    if value.contains(|character: char| character.is_control() && character != '\t') {
        return Err("a control character");
    }
    Ok((name.to_owned(), SecretString(value.to_owned())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_env_file_is_read_as_systemd_and_shells_write_it() {
        let read =
            environment("# keys\r\nID=a=b\r\n\r\nexport KEY = \"x $y\"\n; old\nNONE=\nSIGN='直播'").unwrap();
        let read: Vec<_> = read.iter().map(|(name, value)| (&**name, &*value.0)).collect();
        assert_eq!(read, [("ID", "a=b"), ("KEY", "x $y"), ("NONE", ""), ("SIGN", "直播")]);
        for (text, what) in [
            ("A=1\ns3cret", "has no `NAME=value` in line 2"),
            ("=s3cret", "has no `NAME=value` in line 1"),
            ("A=\"", "has a value that does not end with its quote in line 1"),
            ("A=s3\0cret", "has a control character in line 1"),
            ("# nothing\n", "is empty"),
        ] {
            assert_eq!(environment(text).unwrap_err(), what);
        }
    }
}
