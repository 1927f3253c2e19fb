//! Options shared by most commands that change the running server.

use std::process::ExitCode;

use crate::cli::monitor::status::OutputFormat;
use crate::cli::support::control_client::{ControlClient, ControlConnectError, extract_outcome};
use crate::cli::{print_stdout, report_failure};

/// Who makes a change, on which server, and how the outcome is printed.
#[derive(Debug, clap::Args)]
pub(crate) struct ChangeArgs {
    /// Your name, for the audit log; by default the logged-in user
    #[arg(long, value_name = "NAME")]
    who: Option<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    format: OutputFormat,
    #[command(flatten)]
    server: ControlClient,
}

impl ChangeArgs {
    /// Returns the operator's name. If it is unknown, returns an empty string, and the server uses the user
    /// ID instead.
    pub(crate) fn operator_name(&self) -> String {
        self.who.clone().unwrap_or_else(login_name)
    }

    /// Sends the change request, and returns the reply. The outer error means that the server was
    /// unreachable, and the inner one that it rejected the change.
    pub(crate) fn send_request(
        &self,
        method: &str,
        path: &str,
        body: String,
    ) -> Result<Result<String, String>, String> {
        self.server.send_request(method, path, body).map_err(|ControlConnectError { message, .. }| message)
    }

    /// Sends the change request, and prints its outcome.
    pub(crate) fn send_and_print(&self, method: &str, path: &str, body: String) -> ExitCode {
        match self.send_request(method, path, body) {
            Ok(Ok(reply)) => self.print_outcome(&reply),
            Ok(Err(message)) | Err(message) => report_failure(message),
        }
    }

    /// Prints the outcome from the server's reply.
    pub(crate) fn print_outcome(&self, reply: &str) -> ExitCode {
        match self.format {
            OutputFormat::Json => print_stdout(format_args!("{}\n", reply.trim_end())),
            OutputFormat::Text => print_stdout(format_args!("{}\n", extract_outcome(reply))),
        }
    }
}

/// Returns the name of the logged-in user, even under `sudo`, or an empty string if it is unknown.
pub(crate) fn login_name() -> String {
    let mut names = ["SUDO_USER", "USER", "LOGNAME"].into_iter().filter_map(|name| std::env::var(name).ok());
    names.find(|name| !name.is_empty()).unwrap_or_default()
}
