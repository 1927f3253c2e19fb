//! `steerdns rollback`: pins the configuration to an earlier git commit.

use std::process::ExitCode;

use super::change_args::ChangeArgs;
use steerdns_io::admin::requests::RollbackRequest;

/// Puts an earlier commit of the repository in force and pins it: new commits of the branch wait until --resume.
#[derive(Debug, clap::Args)]
pub(crate) struct RollbackArgs {
    /// The commit's ID, or its first digits; by default the good commit before the one in force
    #[arg(value_name = "COMMIT", conflicts_with = "resume")]
    commit: Option<String>,
    /// Follow the branch again
    #[arg(long)]
    resume: bool,
    /// Your reason: status and the audit log show it
    #[arg(long, value_name = "WORDS", required_unless_present = "resume")]
    why: Option<String>,
    /// Changes only the server that runs here, not the others of its fleet
    #[arg(long)]
    here: bool,
    /// Also take files that are empty in that commit, and are not now
    #[arg(long)]
    accept_losses: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

impl RollbackArgs {
    /// Asks the running server to roll back to an earlier commit, or to resume following the repository.
    pub(crate) fn run(self) -> ExitCode {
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
