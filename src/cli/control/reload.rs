//! `steerdns reload`: makes the running server reload its configuration.

use std::process::ExitCode;

use super::change_args::ChangeArgs;
use crate::cli::support::control_client::ControlError;
use crate::cli::{print_stderr_line, report_failure};
use steerdns_io::admin::requests::ReloadRequest;

/// Reload the configuration of the running server.
///
/// If the configuration has errors, prints them and exits with status 1. The server keeps running the last
/// known good configuration. With `[git]`, also exits with status 1 if the fetch fails.
#[derive(Debug, clap::Args)]
pub(crate) struct ReloadArgs {
    /// Reason to record in the audit log
    #[arg(long = "reason", visible_alias = "why", value_name = "REASON")]
    why: Option<String>,
    /// Apply the configuration even if the change is destructive, for example because a file is now empty or
    /// many services or nodes are removed
    #[arg(long, visible_alias = "allow-destructive")]
    accept_losses: bool,
    /// Revert to the server's copy of the last known good configuration; the files on disk are ignored until
    /// they are fixed
    #[arg(long, conflicts_with = "accept_losses")]
    last_good: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

impl ReloadArgs {
    pub(crate) fn run(self) -> ExitCode {
        let request = ReloadRequest {
            accept_losses: self.accept_losses,
            last_good: self.last_good,
            who: self.change.operator_name(),
            why: self.why.unwrap_or_default(),
        };
        match self.change.post("/reload", &request) {
            Ok(reply) => self.change.print_outcome(&reply),
            Err(ControlError::Rejected(diagnostics)) => {
                print_stderr_line(diagnostics.trim_end());
                report_failure("reload failed; the server is still running the last known good configuration")
            }
            Err(error) => report_failure(error),
        }
    }
}
