//! `steerdns challenge`: publishes or removes an ACME DNS-01 challenge.

use std::process::ExitCode;

use super::change_args::ChangeArgs;
use steerdns_io::admin::requests::ChallengeRequest;

/// Publish or remove an ACME DNS-01 challenge.
///
/// Changes the TXT record on the running server. This command is intended for the hooks of ACME
/// clients that cannot use DNS UPDATE (RFC 2136).
#[derive(Debug, clap::Args)]
pub(crate) struct ChallengeArgs {
    /// Domain name of the certificate, such as play.live.example.com
    name: String,
    /// Challenge value (the text of the TXT record)
    #[arg(required_unless_present = "remove")]
    text: Option<String>,
    /// Remove the challenge; without TEXT, remove all challenges for NAME
    #[arg(long)]
    remove: bool,
    /// Reason to record in the audit log
    #[arg(long = "reason", visible_alias = "why", value_name = "REASON")]
    why: Option<String>,
    #[command(flatten)]
    change: ChangeArgs,
}

impl ChallengeArgs {
    pub(crate) fn run(self) -> ExitCode {
        let request = ChallengeRequest {
            name: self.name,
            text: self.text.unwrap_or_default(),
            publish: !self.remove,
            who: self.change.operator_name(),
            why: self.why.unwrap_or_default(),
        };
        match request.publish {
            true => self.change.post_and_print("/challenges", &request),
            false => self.change.delete_and_print("/challenges", &request),
        }
    }
}
