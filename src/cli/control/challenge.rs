//! `steerdns challenge`: publishes or removes an ACME DNS-01 challenge.

use std::process::ExitCode;

use serde_json::json;

use super::change_args::ChangeArgs;
use crate::cli::encode_query;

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
    pub(crate) fn run(self) -> ExitCode {
        let (text, who, why) = (self.text.unwrap_or_default(), self.change.operator_name(), self.why);
        if self.remove {
            let query = encode_query([("name", &*self.name), ("text", &text), ("who", &who), ("why", &why)]);
            return self.change.send_and_print("DELETE", &format!("/challenges?{query}"), String::new());
        }
        let request = json!({ "name": self.name, "text": text, "who": who, "why": why });
        self.change.send_and_print("POST", "/challenges", request.to_string())
    }
}
