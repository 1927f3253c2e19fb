//! Options shared by most commands that change the running server.

use std::process::ExitCode;

use serde::Serialize;
use serde_json::{Map, Value};

use crate::cli::support::control_client::{ControlClient, ControlError, extract_outcome};
use crate::cli::support::offline_change::login_name;
use crate::cli::support::output::OutputFormat;
use crate::cli::{encode_query, print_stdout, report_failure, write_stdout};
use steerdns_core::health::overrides::MARKET_SEPARATOR;
use steerdns_core::steering::market::Market;
use steerdns_io::admin::client::AdminEndpoint;
use steerdns_io::admin::requests::to_query_string;

/// The user, server and output format for a change.
#[derive(Debug, clap::Args)]
pub(crate) struct ChangeArgs {
    /// User to record in the audit log [default: the logged-in user]
    #[arg(long = "user", visible_alias = "who", value_name = "USER")]
    who: Option<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    format: OutputFormat,
    #[command(flatten)]
    server: ControlClient,
}

impl ChangeArgs {
    /// Returns `--user`, or else the login name. If it is empty, the server uses the user ID instead.
    pub(crate) fn operator_name(&self) -> String {
        self.who.clone().unwrap_or_else(login_name)
    }

    pub(super) fn server(&self) -> &ControlClient {
        &self.server
    }

    /// `is_local` is the command's --local.
    pub(super) fn check_scope(&self, is_local: bool) -> Result<(), ControlError> {
        if is_local {
            self.server.require_one_server("--local")?;
        }
        Ok(())
    }

    /// Checks with the running server that `target` matches at least one node.
    pub(crate) fn validate_target(&self, target: &str) -> Result<(), ControlError> {
        let target = target.split(MARKET_SEPARATOR).next().unwrap_or(target);
        self.server.get(&format!("/nodes?{}", encode_query([("target", target)]))).map(drop)
    }

    pub(crate) fn post(&self, path: &str, request: &impl Serialize) -> Result<String, ControlError> {
        let body = serde_json::to_string(request).unwrap_or_default();
        self.server.send_request("POST", path, body)
    }

    pub(crate) fn post_and_print(&self, path: &str, request: &impl Serialize) -> ExitCode {
        self.print_reply(self.post(path, request))
    }

    /// Sends `request` as the query string.
    pub(super) fn delete(&self, path: &str, request: &impl Serialize) -> Result<String, ControlError> {
        self.server.send_request("DELETE", &format!("{path}?{}", to_query_string(request)), String::new())
    }

    pub(crate) fn delete_and_print(&self, path: &str, request: &impl Serialize) -> ExitCode {
        self.print_reply(self.delete(path, request))
    }

    pub(crate) fn print_reply(&self, reply: Result<String, ControlError>) -> ExitCode {
        match reply {
            Ok(reply) => self.print_outcome(&reply),
            Err(error) => report_failure(error),
        }
    }

    /// Prints all of `reply` with `--format json`, otherwise only its `outcome`.
    pub(crate) fn print_outcome(&self, reply: &str) -> ExitCode {
        match self.format {
            OutputFormat::Json => print_stdout(format_args!("{}\n", reply.trim_end())),
            OutputFormat::Text => print_stdout(format_args!("{}\n", extract_outcome(reply))),
        }
    }

    /// Like [`Self::print_outcome`], for one of several nameservers.
    pub(super) fn print_outcome_of(&self, server: &AdminEndpoint, reply: &str) {
        let mut json: Map<String, Value> = serde_json::from_str(reply).unwrap_or_default();
        json.insert("server".into(), server.to_string().into());

        match self.format {
            OutputFormat::Json => write_stdout(format_args!("{}\n", Value::from(json))),
            OutputFormat::Text => write_stdout(format_args!("{server}: {}\n", extract_outcome(reply))),
        }
    }

    /// Prints a local `message` as if it were the server's reply.
    pub(super) fn print_message(&self, message: &str) {
        _ = self.print_outcome(&serde_json::json!({ "outcome": message }).to_string());
    }
}

/// Makes `targets` apply only to the clients of `market`, if there is one.
pub(super) fn restrict_targets(targets: &mut [String], market: Option<&Market>) {
    let Some(market) = market else { return };
    for target in targets {
        *target = format!("{target}{MARKET_SEPARATOR}{market}");
    }
}
