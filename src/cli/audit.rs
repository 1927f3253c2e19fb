//! `steerdns audit`

use std::process::ExitCode;

use serde_json::Value;

use super::running::{Running, Unreached};
use super::status::Form;
use super::summary::text;
use super::table::{is_coloured, lines};
use super::{failed, print};
use crate::files::diagnostic::render;
use crate::insight::history::entry::format_request_parameters;
use crate::io::load;
use crate::io::state;

/// Lists who changed what on this server, from where, and with which outcome; the newest last.
#[derive(Debug, clap::Args)]
pub(super) struct Audit {
    /// Number of changes
    #[arg(long, value_name = "COUNT", default_value_t = 50)]
    last: usize,
    /// Output format; `json`: one object a line
    #[arg(long, value_enum, default_value_t = Form::Text)]
    format: Form,
    #[command(flatten)]
    server: Running,
}

impl Audit {
    pub(super) fn run(self) -> ExitCode {
        let changes = match self.changes() {
            Ok(changes) => changes,
            Err(what) => return failed(what),
        };
        print(match self.format {
            Form::Json => changes.iter().map(|change| format!("{change}\n")).collect(),
            Form::Text if changes.is_empty() => "nothing was changed\n".into(),
            Form::Text => {
                lines(&changes.iter().map(row).collect::<Vec<_>>(), is_coloured()).join("\n") + "\n"
            }
        })
    }

    /// Asks the running server; where none runs, reads its audit log.
    fn changes(&self) -> Result<Vec<Value>, String> {
        match self.server.ask(&format!("/audit?last={}", self.last)) {
            Ok(reply) => serde_json::from_str(&reply?).map_err(|_| "the server's answer is no JSON".into()),
            Err(Unreached { what, is_barred: true }) => Err(what),
            Err(_) => {
                let server = load::read_server_config(self.server.config()?)
                    .map_err(|issues| render::render_diagnostics(&issues, render::DiagnosticFormat::Full))?;
                let changes = state::read_audit_entries(&server.state, self.last);
                changes.map_err(|error| format!("the audit log cannot be read: {error}"))
            }
        }
    }
}

fn row(change: &Value) -> Vec<String> {
    let text = |key: &str| text(change, key).to_owned();
    let by = format!("{} from {}", text("who"), text("from"));
    let outcome = text("outcome");
    let first = outcome.lines().next().unwrap_or_default();
    let came = if change["done"] == true { first.to_owned() } else { format!("refused: {first}") };
    vec![text("at"), by, text("what"), format_request_parameters(change), came]
}
