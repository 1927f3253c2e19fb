//! `steerdns withdraw` and `steerdns announce`: take a nameserver out of anycast or a load balancer, and put
//! it back.

use std::process::ExitCode;

use super::change_args::ChangeArgs;
use crate::cli::report_failure;
use steerdns_io::admin::requests::WithdrawalRequest;

/// Withdraw this nameserver from anycast or a load balancer.
///
/// Makes `/readyz` fail until you run `steerdns announce`, even if the server restarts. The server keeps
/// answering the queries that reach it. Other nameservers in the fleet are not affected.
#[derive(Debug, clap::Args)]
pub(crate) struct WithdrawArgs {
    /// Reason to show in status output and the audit log
    #[arg(long = "reason", visible_alias = "why", value_name = "REASON")]
    why: String,
    #[command(flatten)]
    change: ChangeArgs,
}

impl WithdrawArgs {
    pub(crate) fn run(self) -> ExitCode {
        if let Err(error) = self.change.server().require_one_server("`withdraw`") {
            return report_failure(error);
        }

        let request = WithdrawalRequest { who: self.change.operator_name(), why: self.why };
        self.change.post_and_print("/withdrawal", &request)
    }
}

/// Return a withdrawn nameserver to service.
///
/// Undoes `steerdns withdraw`, so that `/readyz` succeeds again.
#[derive(Debug, clap::Args)]
pub(crate) struct AnnounceArgs {
    /// Reason to record in the audit log
    #[arg(long = "reason", visible_alias = "why", value_name = "REASON")]
    why: Option<String>,
    #[command(flatten)]
    change: ChangeArgs,
}

impl AnnounceArgs {
    pub(crate) fn run(self) -> ExitCode {
        if let Err(error) = self.change.server().require_one_server("`announce`") {
            return report_failure(error);
        }

        let request =
            WithdrawalRequest { who: self.change.operator_name(), why: self.why.unwrap_or_default() };
        self.change.delete_and_print("/withdrawal", &request)
    }
}
