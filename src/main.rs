//! The program: parse, run, exit status.

use std::process::ExitCode;

/// Parses the command line and runs the requested `steerdns` command.
fn main() -> ExitCode {
    steerdns::cli::CommandLine::from_env_args().run()
}
