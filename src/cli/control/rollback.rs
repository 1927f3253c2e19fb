//! `steerdns rollback`: pins the configuration to an earlier git commit.

use std::process::ExitCode;

use super::change_args::ChangeArgs;
use crate::cli::report_failure;
use steerdns_io::admin::requests::RollbackRequest;

/// Roll the configuration back to an earlier Git commit.
///
/// Activates the commit and pins it. New commits on the branch are not applied until you run `steerdns
/// rollback --resume`.
#[derive(Debug, clap::Args)]
pub(crate) struct RollbackArgs {
    /// Full or abbreviated commit ID [default: the last known good commit before the active one]
    #[arg(value_name = "COMMIT", conflicts_with = "resume")]
    commit: Option<String>,
    /// Apply the branch's newest commit, and resume following the branch. If that commit is rejected, the pin stays
    #[arg(long)]
    resume: bool,
    /// Reason to show in status output and the audit log
    #[arg(long = "reason", visible_alias = "why", value_name = "REASON", required_unless_present = "resume")]
    why: Option<String>,
    /// Apply to this nameserver only, not to the rest of its fleet
    #[arg(long = "local", visible_alias = "here")]
    here: bool,
    /// Roll back even if doing so empties a file, or resume even if the newest commit is destructive
    #[arg(long, visible_alias = "allow-destructive")]
    accept_losses: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

impl RollbackArgs {
    pub(crate) fn run(self) -> ExitCode {
        if let Err(error) = self.change.check_scope(self.here) {
            return report_failure(error);
        }

        let who = self.change.operator_name();
        let request = RollbackRequest {
            here: self.here,
            accept_losses: self.accept_losses,
            commit: self.commit.unwrap_or_default(),
            resume: self.resume,
            why: self.why.unwrap_or_default(),
            who,
        };
        self.change.post_and_print("/rollback", &request)
    }
}
