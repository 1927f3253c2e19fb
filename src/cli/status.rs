//! `steerdns status`

use std::io::{self, IsTerminal};
use std::process::ExitCode;

use serde_json::json;

use super::running::{Running, Unreached};
use super::table::{is_coloured, lines};
use super::{failed, fleet, overrides, print, summary};
use crate::insight::status::{self, NodeStateCounts};

/// Shows whether the running server serves viewers, what is wrong and why, and the state of each cluster. On a terminal a summary, else
/// all of it as JSON.
#[derive(Debug, clap::Args)]
pub(super) struct Status {
    /// Output format; by default that of `STEERDNS_FORMAT`, else `text` on a terminal and `json` in a pipe
    #[arg(long, value_enum)]
    format: Option<Form>,
    /// Show the other nameservers of the fleet, and whether all have the latest changes
    #[arg(long)]
    fleet: bool,
    #[command(flatten)]
    server: Running,
}

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
pub(super) enum Form {
    Text,
    Json,
}

impl Status {
    pub(super) fn run(self) -> ExitCode {
        let usual = if io::stdout().is_terminal() { Form::Text } else { Form::Json };
        let reply = match self.server.ask("/status") {
            Ok(Ok(reply)) => reply,
            Ok(Err(what)) | Err(Unreached { what, .. }) => return failed(what),
        };
        match self.format.unwrap_or(if self.fleet { Form::Text } else { usual }) {
            Form::Json => print(format_args!("{reply}\n")),
            Form::Text if self.fleet => match serde_json::from_str(&reply) {
                Ok(status) => print(fleet::shown(&status, is_coloured())),
                Err(_) => failed("the server's answer is no JSON"),
            },
            Form::Text => match serde_json::from_str(&reply) {
                Ok(status) => print(shown(&status, is_coloured())),
                Err(_) => failed("the server's answer is no JSON"),
            },
        }
    }
}

fn shown(status: &status::ServerStatus, is_coloured: bool) -> String {
    let mut out = format!("{}\n{}\n", status.one_line_summary(), summary::serving(status));
    if let Some(how) = &status.udp.xdp {
        out += &format!("XDP answers UDP {how}\n");
    }
    if let Some(why) = &status.udp.why_not_xdp {
        out += &format!("sockets answer UDP, not XDP: {why}\n");
    }
    let clusters = status.clusters.iter().map(|cluster| {
        let NodeStateCounts { up, total: all, other_states: rest } = cluster.count_nodes();
        let region = cluster.region.as_deref().unwrap_or_default().to_owned();
        vec![cluster.cluster.to_string(), region, format!("{up}/{all} up"), rest]
    });
    let overrides = status.overrides.iter().map(|standing| vec![overrides::line(&json!(standing))]);
    for (title, rows) in [
        ("what is wrong", summary::wrong(status)),
        ("nodes that are not well", summary::troubles(status)),
        ("overrides", overrides.collect()),
        ("what players get", summary::players(status)),
        ("clusters", clusters.collect()),
    ] {
        if !rows.is_empty() {
            out += &format!("\n{title}\n");
            out.extend(lines(&rows, is_coloured).iter().map(|line| format!("  {line}\n")));
        }
    }
    out
}
