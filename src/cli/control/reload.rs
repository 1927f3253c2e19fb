//! `steerdns reload`: makes the running server reload its configuration.

use std::process::ExitCode;

use super::change_args::ChangeArgs;
use crate::cli::support::control_client::{ControlClient, ControlError};
use crate::cli::{print_stderr_line, report_failure};
use steerdns_io::admin::requests::ReloadRequest;

/// Reload the configuration of the running server.
///
/// If the configuration has errors, prints them and exits with status 1. The server keeps running the last
/// known good configuration. With `[git]`, also exits with status 1 if the fetch fails. With several URLs,
/// reloads each nameserver, and exits with status 1 if any fails.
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
        let body = serde_json::to_string(&request).unwrap_or_default();
        let endpoints = match self.change.server().endpoints() {
            Ok(endpoints) => endpoints,
            Err(error) => return report_failure(error),
        };

        let mut status = ExitCode::SUCCESS;
        for endpoint in endpoints {
            match ControlClient::for_endpoint(endpoint.clone()).send_request("POST", "/reload", body.clone())
            {
                Ok(reply) if endpoints.len() == 1 => status = self.change.print_outcome(&reply),
                Ok(reply) => self.change.print_outcome_of(endpoint, &reply),
                Err(ControlError::Rejected(diagnostics)) => {
                    print_stderr_line(diagnostics.trim_end());
                    let subject =
                        if endpoints.len() == 1 { "the server".into() } else { format!("`{endpoint}`") };
                    status = report_failure(format_args!(
                        "reload failed; {subject} is still running the last known good configuration"
                    ));
                }
                Err(error) => status = report_failure(error),
            }
        }
        status
    }
}
