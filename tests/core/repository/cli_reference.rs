//! Generates docs/cli.md from the definition of the command line, and checks that the page is up to date.

use clap::{Arg, Command, CommandFactory};
use steerdns::cli::CommandLine;

use crate::support::generated_page::assert_page_is_current;

const INTRODUCTION: &str = "\
# Command-line reference

This page is generated from the program's help. Add `--help` to a command to print the same information.

- Commands that read the configuration or contact the running server accept `--config FILE`. The default is
  `./steerdns.toml`, or `/etc/steerdns/steerdns.toml` if that file does not exist.
- Commands that contact the running server also accept `--server URLS`, `--token-file FILE` and `--ca-file FILE`. See
  [Remote commands](api.md#remote-commands).
- Commands that make a change accept `--user USER` (or `--who`) and `--reason REASON` (or `--why`), which are recorded
  in the audit log. The default user is the logged-in user.
- The environment variable `STEERDNS_FORMAT` (`text` or `json`) sets the default of `--format`.
- The exit status is 0 for success, 1 for failure and 2 for a usage error, unless a command states otherwise.
";

/// Options that nearly every command has. The introduction describes them.
const COMMON_OPTIONS: [&str; 5] = ["ca-file", "config", "help", "server", "token-file"];

/// The table rows of options that many commands share. A command's section only names these options.
const SHARED_ROWS: [(&str, &str); 3] = [
    (
        "`--user`",
        "| `--user`, `--who USER` | User to record in the audit log [default: the logged-in user] |",
    ),
    ("`--reason`", "| `--reason`, `--why REASON` | Reason to record in the audit log |"),
    ("`--format json`", "| `--format FORMAT` | Output format (`text`, `json`) [default: `text`] |"),
];

/// Returns the names of an argument as its help shows them, such as `` `--reason`, `--why REASON` ``.
fn format_names(arg: &Arg) -> String {
    let value = match arg.get_value_names() {
        Some([name, ..]) if arg.get_action().takes_values() => name.to_string(),
        _ => String::new(),
    };
    let short = arg.get_short().map(|short| format!("-{short}"));
    let long = arg.get_long_and_visible_aliases().into_iter().flatten().map(|long| format!("--{long}"));
    let flags = short.into_iter().chain(long).collect::<Vec<_>>().join("`, `");
    format!("`{}`", format!("{flags} {value}").trim())
}

/// Returns the description of an argument on one line, with its possible values and its default.
fn format_description(arg: &Arg) -> String {
    let help = arg.get_long_help().or(arg.get_help()).map(ToString::to_string).unwrap_or_default();
    assert!(!help.is_empty(), "`{}` has no help", arg.get_id());
    let mut text = help.split_whitespace().collect::<Vec<_>>().join(" ").trim_end_matches('.').to_owned();
    if arg.get_action().takes_values() {
        let values = arg.get_possible_values();
        let values: Vec<_> =
            values.iter().filter(|value| !value.is_hide_set()).map(|v| v.get_name()).collect();
        if !values.is_empty() {
            text += &format!(" (`{}`)", values.join("`, `"));
        }
        if let [default] = arg.get_default_values()
            && !default.is_empty()
        {
            text += &format!(" [default: `{}`]", default.to_string_lossy());
        }
    }
    text.replace('|', "\\|")
}

/// Appends the section of `command` and those of its subcommands. `tables` remembers which command first had
/// each table of arguments, so that an identical one is not repeated.
fn write_section(page: &mut String, tables: &mut Vec<(String, String)>, command: &mut Command, name: &str) {
    let about = command.get_long_about().or(command.get_about()).map(ToString::to_string).unwrap_or_default();
    *page += &format!("\n## {name}\n\n{}.\n", about.trim_end().trim_end_matches('.'));
    if !command.has_subcommands() {
        *page += &format!("\n```text\n{}\n```\n", command.render_usage());
    }
    let is_listed =
        |arg: &&Arg| !arg.is_hide_set() && !COMMON_OPTIONS.contains(&arg.get_long().unwrap_or(""));
    let arguments = command.get_arguments().filter(is_listed);
    let (mut rows, mut shared) = (String::new(), Vec::new());
    for row in arguments.map(|arg| format!("| {} | {} |", format_names(arg), format_description(arg))) {
        match SHARED_ROWS.iter().find(|(_, shared_row)| *shared_row == row) {
            Some((name, _)) => shared.push(*name),
            None => rows += &format!("{row}\n"),
        }
    }
    match tables.iter().find(|(known, _)| *known == rows) {
        _ if rows.is_empty() => {}
        Some((_, first)) if rows.lines().count() > 2 => {
            *page +=
                &format!("\nThe arguments are the same as for [`{first}`](#{}).\n", first.replace(' ', "-"));
        }
        _ => {
            *page += &format!("\n| Argument | Description |\n| --- | --- |\n{rows}");
            tables.push((rows, name.to_owned()));
        }
    }
    if !shared.is_empty() {
        *page += &format!("\nCommon options: {}.\n", shared.join(", "));
    }
    if let Some(epilogue) = command.get_after_long_help().or(command.get_after_help()) {
        *page += &format!("\n```text\n{}\n```\n", epilogue.to_string().trim_end());
    }
    for subcommand in command.get_subcommands_mut().filter(|subcommand| subcommand.get_name() != "help") {
        let name = format!("{name} {}", subcommand.get_name());
        write_section(page, tables, subcommand, &name);
    }
}

#[test]
fn cli_reference_page_is_up_to_date() {
    let mut root = CommandLine::command();
    root.build();
    let mut commands: Vec<_> =
        root.get_subcommands_mut().filter(|command| command.get_name() != "help").collect();
    commands.sort_by_key(|command| command.get_name().to_owned());
    let (mut page, mut tables) = (INTRODUCTION.to_owned(), Vec::new());
    for command in commands {
        let name = command.get_name().to_owned();
        write_section(&mut page, &mut tables, command, &name);
    }
    for (name, _) in SHARED_ROWS {
        let is_used = page.lines().any(|line| line.starts_with("Common options:") && line.contains(name));
        assert!(is_used, "no command has the shared row of {name}");
    }
    assert_page_is_current("docs/cli.md", &page);
}
