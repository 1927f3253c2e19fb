//! Parses the settings of `exec` checks.

use crate::diagnostic::Diagnostic;
use crate::document::{ConfigValue, TableReader};
use crate::schema::keywords;
use crate::text::wording::closest_match;
use steerdns_core::base::text::format_list;
use steerdns_core::health::check::{EXEC_VARIABLES, ExecCheck};

/// Maximum number of elements in `command`, including the program.
const ARGS_MAX: usize = 64;

/// The command is empty if `command` is missing.
pub(super) fn parse_exec_check(table: &mut TableReader<'_>) -> ExecCheck {
    let command = table.take_required("command").as_ref().map_or_default(parse_command);
    let has_load_key = table.peek("load").is_some();
    let load_label = table.take_string("load").value.into();

    let expect = table.take_table("expect", "`expect`");
    if expect.is_some() {
        let hint = "remove `unknown`; to let exit status 3 pass, list it in `expect`";
        table.reject_key("unknown", "`unknown` cannot be combined with `expect`", hint);
    }

    let expected_statuses = expect.map_or_default(parse_expected_statuses);
    let unknown_is_failure = table.take_enum("unknown", &keywords::UNKNOWN_IS_FAILURE);
    ExecCheck { command, load_label, has_load_key, unknown_is_failure, expected_statuses }
}

fn parse_expected_statuses(mut expect: TableReader<'_>) -> Vec<u8> {
    let elements = match expect.take_required("status") {
        Some(value) if value.is_list() => value.parse_list(),
        value => value.into_iter().collect(),
    };
    expect.finish();

    elements.iter().filter_map(ConfigValue::parse_integer).collect()
}

fn parse_command(value: &ConfigValue<'_>) -> Vec<String> {
    let args = command_elements(value);
    let args = args.iter().enumerate();
    args.filter_map(|(index, arg)| if index == 0 { parse_program_path(arg) } else { parse_argument(arg) })
        .collect()
}

/// Reports and truncates a list that is too long.
pub(crate) fn command_elements<'d>(value: &ConfigValue<'d>) -> Vec<ConfigValue<'d>> {
    let mut args = value.parse_list();
    if args.len() > ARGS_MAX {
        value.report(Diagnostic::error(value.span.clone(), "`command` must have at most 64 elements"));
    }
    args.truncate(ARGS_MAX);
    args
}

/// The path must be absolute, so that neither PATH nor the working directory matters.
pub(crate) fn parse_program_path(arg: &ConfigValue<'_>) -> Option<String> {
    let text = arg.parse_non_empty_string()?;
    if text.starts_with('/') && !text.ends_with('/') {
        return Some(text.into());
    }
    let hint = match text.contains(' ') {
        true => "use one list element per argument, as in `[\"/bin/sh\", \"-c\", \"…\"]`",
        false => "use the program's full path, starting with `/`",
    };
    arg.report(arg.invalid_value_error("an absolute path to a program").with_hint(hint));
    None
}

/// Also validates the argument's `${NAME}` variables.
fn parse_argument(arg: &ConfigValue<'_>) -> Option<String> {
    let text = arg.parse_string()?;
    for part in text.split("${").skip(1) {
        let Some((name, _)) = part.split_once('}') else {
            arg.report(Diagnostic::warning(
                arg.span.clone(),
                "`command` contains an unclosed `${`, which is passed to the program unchanged",
            ));
            break;
        };
        if !EXEC_VARIABLES.contains(&name) {
            let hint = match closest_match(name, EXEC_VARIABLES) {
                Some(suggestion) => format!("did you mean `${{{suggestion}}}`?"),
                None => format!(
                    "valid variables: {}",
                    format_list(&EXEC_VARIABLES.map(|name| format!("${{{name}}}")), "and")
                ),
            };
            arg.report(
                Diagnostic::error(arg.span.clone(), "unknown `${…}` variable in `command`").with_hint(hint),
            );
            return None;
        }
    }

    if let Some(name) = EXEC_VARIABLES.iter().find(|name| text.strip_prefix('$') == Some(**name)) {
        let diagnostic = Diagnostic::error(
            arg.span.clone(),
            format!("`${name}` is not expanded because `command` does not run in a shell"),
        );
        arg.report(diagnostic.with_hint(format!("use `${{{name}}}`")));
        return None;
    }
    Some(text.into())
}
