//! What a user's shell gets and gives: `steerdns completions`, and the variable `STEERDNS_FORMAT`.

use std::process::ExitCode;

use clap::CommandFactory;
use clap_complete::aot::{Shell, generate};

use super::{Command, print};
use crate::files::text::wording::format_value;

/// The variable that replaces the default of `--format`.
const FORMAT: &str = "STEERDNS_FORMAT";

const INSTALL: &str = "\
To install it:
  bash  steerdns completions bash >~/.local/share/bash-completion/completions/steerdns
  zsh   steerdns completions zsh >\"${fpath[1]}/_steerdns\"
  fish  steerdns completions fish >~/.config/fish/completions/steerdns.fish";

/// Prints the script with which a shell completes commands and flags. The Debian package installs those of bash, zsh and fish.
#[derive(Debug, clap::Args)]
#[command(after_help = INSTALL)]
pub(super) struct Completions {
    /// The shell
    #[arg(value_enum)]
    shell: Shell,
}

impl Completions {
    pub(super) fn run(self) -> ExitCode {
        // The generator panics on a closed pipe, so it writes to memory.
        let mut script = Vec::new();
        generate(self.shell, &mut Command::command(), "steerdns", &mut script);
        print(String::from_utf8_lossy(&script))
    }
}

/// The command line, with `STEERDNS_FORMAT` as the default of each `--format` that has such a value.
pub(super) fn with_usual_format(command: clap::Command) -> clap::Command {
    let wanted = std::env::var_os(FORMAT).unwrap_or_default();
    match wanted.to_string_lossy().trim().to_ascii_lowercase().as_str() {
        "" => command,
        "text" => defaulted(command, "text"),
        "json" => defaulted(command, "json"),
        other => {
            eprintln!(
                "steerdns: {FORMAT} is ignored: it must be `text` or `json`, is `{}`",
                format_value(other)
            );
            command
        }
    }
}

fn defaulted(command: clap::Command, format: &'static str) -> clap::Command {
    // `steerdns schema FILE >schema.json` makes a file for editors, whatever its user likes to read.
    if command.get_name() == "schema" {
        return command;
    }
    let has = |flag: &clap::Arg| flag.get_possible_values().iter().any(|value| value.matches(format, false));
    command
        .mut_args(
            |flag| if flag.get_id() == "format" && has(&flag) { flag.default_value(format) } else { flag },
        )
        .mut_subcommands(|below| defaulted(below, format))
}
