//! `steerdns reload`: makes the running server reload its configuration.

use std::process::ExitCode;

use super::change_args::ChangeArgs;
use crate::cli::report_failure;
use crate::cli::support::control_client::ControlError;
use steerdns_io::admin::requests::ReloadRequest;

/// Reloads the files of the running server. If they have errors, it prints them, the last good files stay in force, and the exit status is
/// 1.
#[derive(Debug, clap::Args)]
pub(crate) struct ReloadArgs {
    /// Your reason, for the audit log
    #[arg(long, value_name = "WORDS", default_value = "", hide_default_value = true)]
    why: String,
    /// Also take files that are empty now or take much away: you mean it
    #[arg(long)]
    accept_losses: bool,
    /// Bring back the last good files, of which the server has a copy; those on the disk wait until they are mended
    #[arg(long, conflicts_with = "accept_losses")]
    last_good: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

impl ReloadArgs {
    /// Asks the running server to reload. If the reload is rejected, prints the diagnostics to standard error
    /// and fails.
    pub(crate) fn run(self) -> ExitCode {
        let request = ReloadRequest {
            accept_losses: self.accept_losses,
            last_good: self.last_good,
            who: self.change.operator_name(),
            why: self.why,
        };
        match self.change.post("/reload", &request) {
            Ok(reply) => self.change.print_outcome(&reply),
            Err(ControlError::Rejected(diagnostics)) => {
                eprint!("{diagnostics}");
                report_failure("the reload is refused; the last good files stay in force")
            }
            Err(error) => report_failure(error),
        }
    }
}
