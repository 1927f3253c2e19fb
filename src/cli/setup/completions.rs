//! Shell integration: `steerdns completions` and the `STEERDNS_FORMAT` environment variable.

use std::process::ExitCode;

use clap::CommandFactory;
use clap_complete::aot::{Shell, generate};

use crate::cli::{CommandLine, print_stderr_line, print_stdout};
use steerdns_config::text::wording::format_value;

/// The environment variable that overrides the default of `--format`.
const FORMAT_ENV_VAR: &str = "STEERDNS_FORMAT";

const INSTALL_HELP: &str = "\
Installation:
  bash  steerdns completions bash >~/.local/share/bash-completion/completions/steerdns
  zsh   steerdns completions zsh >\"${fpath[1]}/_steerdns\"
  fish  steerdns completions fish >~/.config/fish/completions/steerdns.fish";

/// Generate a shell completion script.
///
/// The Debian package already installs completions for bash, zsh and fish.
#[derive(Debug, clap::Args)]
#[command(after_help = INSTALL_HELP)]
pub(crate) struct CompletionsArgs {
    /// Shell to generate the script for
    #[arg(value_enum)]
    shell: Shell,
}

impl CompletionsArgs {
    pub(crate) fn run(self) -> ExitCode {
        // Write to memory, because the generator panics on a closed pipe.
        let mut script = Vec::new();
        generate(self.shell, &mut CommandLine::command(), "steerdns", &mut script);
        print_stdout(String::from_utf8_lossy(&script))
    }
}

/// Makes `STEERDNS_FORMAT` the default of every `--format` flag that accepts its value.
pub(crate) fn apply_format_env(command: clap::Command) -> clap::Command {
    let wanted = std::env::var_os(FORMAT_ENV_VAR).unwrap_or_default();
    match wanted.to_string_lossy().trim().to_ascii_lowercase().as_str() {
        "" => command,
        "text" => set_default_format(command, "text"),
        "json" => set_default_format(command, "json"),
        other => {
            print_stderr_line(format_args!(
                "steerdns: ignoring {FORMAT_ENV_VAR}: expected `text` or `json`, found `{}`",
                format_value(other)
            ));
            command
        }
    }
}

/// Sets `format` as the default of `--format` in `command` and its subcommands, wherever it is a valid value.
fn set_default_format(command: clap::Command, format: &'static str) -> clap::Command {
    // `steerdns schema FILE >schema.json` produces a file for editors, whatever format the user prefers to
    // read.
    if command.get_name() == "schema" {
        return command;
    }
    let is_status =
        command.get_name() == "status" && command.get_arguments().any(|flag| flag.get_id() == "check");
    let accepts =
        |flag: &clap::Arg| flag.get_possible_values().iter().any(|value| value.matches(format, false));
    command
        .mut_args(|flag| {
            match flag.get_id() == "format" && accepts(&flag) {
                // A monitoring system expects the plugin's line, whatever the environment.
                true if is_status => flag.default_value(format).default_value_if("check", "true", None),
                true => flag.default_value(format),
                false => flag,
            }
        })
        .mut_subcommands(|subcommand| set_default_format(subcommand, format))
}
