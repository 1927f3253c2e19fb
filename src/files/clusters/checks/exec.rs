//! The keys of exec checks.

use crate::files::document::{Table, Value};
use crate::files::issue::Issue;
use crate::files::text::words::{listed, nearest};
use crate::health::check::{EXEC_VARIABLES, ExecCheck};

/// The most words of a command.
const WORDS_MAX: usize = 64;

pub(super) fn exec(table: &mut Table<'_>, issues: &mut Vec<Issue>) -> ExecCheck {
    let command = table.need("command", issues).map(|value| command_of(&value, issues)).unwrap_or_default();
    let load = table.text("load", issues).value.into();
    let unknown_fails = table.word("unknown", &[("stands", false), ("fails", true)], issues);
    ExecCheck { command, load_label: load, unknown_is_failure: unknown_fails }
}

fn command_of(value: &Value<'_>, issues: &mut Vec<Issue>) -> Vec<String> {
    let words = words(value, issues);
    let words = words.iter().enumerate();
    words
        .filter_map(|(at, word)| if at == 0 { program(word, issues) } else { argument(word, issues) })
        .collect()
}

/// The words of `command`, as far as it may have them.
pub(in crate::files) fn words<'d>(value: &Value<'d>, issues: &mut Vec<Issue>) -> Vec<Value<'d>> {
    let mut words = value.list(issues);
    if words.len() > WORDS_MAX {
        issues.push(Issue::error(value.at.clone(), "`command` has more than 64 words"));
    }
    words.truncate(WORDS_MAX);
    words
}

/// The program, by its absolute path: neither PATH nor the working directory matter.
pub(in crate::files) fn program(word: &Value<'_>, issues: &mut Vec<Issue>) -> Option<String> {
    let text = word.filled(issues)?;
    if text.starts_with('/') && !text.ends_with('/') {
        return Some(text.into());
    }
    let remedy = match text.contains(' ') {
        true => "one word each: `[\"/bin/sh\", \"-c\", \"…\"]`",
        false => "write where it is, from `/` on",
    };
    issues.push(word.unfit("a program by its absolute path").remedy(remedy));
    None
}

/// An argument, in which `${NAME}` is replaced by a fact about the target.
fn argument(word: &Value<'_>, issues: &mut Vec<Issue>) -> Option<String> {
    let text = word.text(issues)?;
    for part in text.split("${").skip(1) {
        let Some((name, _)) = part.split_once('}') else {
            issues.push(Issue::warning(word.at.clone(), "a `${` has no `}`: it stays as it is"));
            break;
        };
        if !EXEC_VARIABLES.contains(&name) {
            let remedy = match nearest(name, EXEC_VARIABLES) {
                Some(meant) => format!("there is `${{{meant}}}`"),
                None => {
                    format!("there is {}", listed(&EXEC_VARIABLES.map(|name| format!("${{{name}}}")), "and"))
                }
            };
            issues.push(Issue::error(word.at.clone(), "a `${…}` is not known").remedy(remedy));
            return None;
        }
    }
    if let Some(name) = EXEC_VARIABLES.iter().find(|name| text.strip_prefix('$') == Some(**name)) {
        let issue = Issue::error(word.at.clone(), format!("no shell replaces `${name}`"));
        issues.push(issue.remedy(format!("write `${{{name}}}`")));
        return None;
    }
    Some(text.into())
}
