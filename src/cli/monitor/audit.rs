//! `steerdns audit`: lists the entries of the audit log.

use std::process::ExitCode;

use serde_json::Value;

use crate::cli::support::control_client::{ControlClient, ControlError};
use crate::cli::support::output::{OutputFormat, format_full_diagnostics};
use crate::cli::support::status_text::json_str;
use crate::cli::support::table::{format_table, is_color_enabled};
use crate::cli::{print_stdout, report_failure};
use steerdns_core::observability::history::entry::{format_actor, format_request_parameters};
use steerdns_io::load;
use steerdns_io::state;

/// Show this server's audit log.
///
/// Lists recent changes, oldest first, with the user, source and result of each.
#[derive(Debug, clap::Args)]
pub(crate) struct AuditArgs {
    /// Number of recent changes to show
    #[arg(long, value_name = "COUNT", default_value_t = 50)]
    last: usize,
    /// Output format; `json` prints one object per line
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    format: OutputFormat,
    #[command(flatten)]
    server: ControlClient,
}

impl AuditArgs {
    pub(crate) fn run(self) -> ExitCode {
        let entries = match self.fetch_entries() {
            Ok(entries) => entries,
            Err(message) => return report_failure(message),
        };
        print_stdout(match self.format {
            OutputFormat::Json => entries.iter().map(|entry| format!("{entry}\n")).collect(),
            OutputFormat::Text if entries.is_empty() => "no changes recorded\n".into(),
            OutputFormat::Text => {
                format_table(&entries.iter().map(audit_row).collect::<Vec<_>>(), is_color_enabled())
                    .join("\n")
                    + "\n"
            }
        })
    }

    /// Reads the audit log directly if no server is running.
    fn fetch_entries(&self) -> Result<Vec<Value>, String> {
        match self.server.get(&format!("/audit?last={}", self.last)) {
            Ok(reply) => {
                serde_json::from_str(&reply).map_err(|_| "invalid JSON response from the server".into())
            }
            Err(ControlError::NotRunning(_)) => {
                let server =
                    load::read_server_config(self.server.config_path()?).map_err(format_full_diagnostics)?;
                let entries = state::read_audit_entries(&server.state, self.last);
                entries.map_err(|error| format!("cannot read the audit log: {error}"))
            }
            Err(error) => Err(error.into()),
        }
    }
}

fn audit_row(entry: &Value) -> Vec<String> {
    let field = |key: &str| json_str(entry, key).to_owned();
    let actor = format_actor(json_str(entry, "who"), json_str(entry, "from"));
    let outcome = field("outcome");
    let first = outcome.lines().next().unwrap_or_default();
    let result = if entry["done"] == true { first.to_owned() } else { format!("rejected: {first}") };
    vec![field("at"), actor, field("what"), format_request_parameters(entry), result]
}
