//! `steerdns challenge`: publishes or removes an ACME DNS-01 challenge.

use std::process::ExitCode;

use super::change_args::ChangeArgs;
use steerdns_io::admin::requests::ChallengeRequest;

/// Publishes or removes the proof of an ACME client on the running server. It is for hooks of ACME clients on this machine; others send
/// DNS UPDATE.
#[derive(Debug, clap::Args)]
pub(crate) struct ChallengeArgs {
    /// The name of the certificate, e.g. play.live.example.com
    name: String,
    /// The proof: the text of the TXT record
    #[arg(required_unless_present = "remove")]
    text: Option<String>,
    /// Remove the proof; without TEXT, all proofs of the name
    #[arg(long)]
    remove: bool,
    /// Your reason, for the audit log
    #[arg(long, value_name = "WORDS", default_value = "", hide_default_value = true)]
    why: String,
    #[command(flatten)]
    change: ChangeArgs,
}

impl ChallengeArgs {
    /// Asks the running server to publish or remove an ACME challenge, and prints the outcome.
    pub(crate) fn run(self) -> ExitCode {
        let request = ChallengeRequest {
            name: self.name,
            text: self.text.unwrap_or_default(),
            publish: !self.remove,
            who: self.change.operator_name(),
            why: self.why,
        };
        match request.publish {
            true => self.change.post_and_print("/challenges", &request),
            false => self.change.delete_and_print("/challenges", &request),
        }
    }
}
