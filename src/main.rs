//! The program: parse, run, exit status.

use std::process::ExitCode;

fn main() -> ExitCode {
    steerdns::cli::CommandLine::from_env_args().run()
}
