//! `steerdns status`: shows the state of the running server.

use std::io::{self, IsTerminal};
use std::process::ExitCode;

use super::fleet_status::format_fleet_status;
use super::status_check::PluginState;
use crate::cli::support::control_client::{ControlClient, parse_reply};
use crate::cli::support::output::OutputFormat;
use crate::cli::support::status_text;
use crate::cli::support::table::{format_age, format_table, is_color_enabled};
use crate::cli::{print_stdout, report_failure};
use steerdns_core::base::redact::redact_url_credentials;
use steerdns_core::observability::status::{self, NodeStateCounts};

/// Show the running server's overall health, current problems and their causes, and the state of each
/// cluster.
///
/// Prints a summary on a terminal. If the output is not a terminal, prints the full status as JSON.
#[derive(Debug, clap::Args)]
pub(crate) struct StatusArgs {
    /// Output format [default: `STEERDNS_FORMAT` if set, otherwise `text` on a terminal and `json` in a pipe]
    #[arg(long, value_enum)]
    format: Option<OutputFormat>,
    /// Show the nameservers in the fleet and whether they are in sync
    #[arg(long)]
    fleet: bool,
    /// Exit like a monitoring plugin, with 0 (OK), 1 (warning), 2 (critical) or 3 (unknown), and print one
    /// line unless --format or --fleet is set
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    server: ControlClient,
}

impl StatusArgs {
    pub(crate) fn run(self) -> ExitCode {
        match self.server.get("/status") {
            reply if self.check => self.run_check(reply.map_err(String::from)),
            Ok(reply) => self.print_status(&reply),
            Err(error) => report_failure(error),
        }
    }

    /// `reply` is the server's status as JSON, or the reason why it is unavailable.
    fn run_check(&self, reply: Result<String, String>) -> ExitCode {
        let is_one_line = self.format.is_none() && !self.fleet;
        let parsed = reply.and_then(|reply| Ok((parse_reply::<status::ServerStatus>(&reply)?, reply)));
        let state =
            parsed.as_ref().map_or(PluginState::Unknown, |(status, _)| PluginState::from_status(status));
        let printed = match parsed {
            Ok((status, _)) if is_one_line => {
                let unready = status.describe_unreadiness().map(|line| format!(". {line}"));
                let summary = status.account.one_line_summary() + &unready.unwrap_or_default();
                print_stdout(state.format_line(&summary))
            }
            Ok((_, reply)) => self.print_status(&reply),
            Err(message) if is_one_line => print_stdout(state.format_line(&redact_url_credentials(&message))),
            Err(message) => report_failure(message),
        };
        // The usual status for lost output, 1, would mean a warning about the server.
        let is_ok_but_unprinted = matches!(state, PluginState::Ok) && printed != ExitCode::SUCCESS;
        if is_ok_but_unprinted { PluginState::Unknown.exit_code() } else { state.exit_code() }
    }

    /// The default format is text on a terminal or with `--fleet`, and JSON otherwise.
    fn print_status(&self, reply: &str) -> ExitCode {
        let default_format = if io::stdout().is_terminal() { OutputFormat::Text } else { OutputFormat::Json };
        match self.format.unwrap_or(if self.fleet { OutputFormat::Text } else { default_format }) {
            OutputFormat::Json => print_stdout(format_args!("{reply}\n")),
            OutputFormat::Text if self.fleet => match serde_json::from_str(reply) {
                Ok(status) => print_stdout(format_fleet_status(&status, is_color_enabled())),
                Err(_) => report_failure("invalid JSON response from the server"),
            },
            OutputFormat::Text => match serde_json::from_str(reply) {
                Ok(status) => print_stdout(format_status(&status, is_color_enabled())),
                Err(_) => report_failure("invalid JSON response from the server"),
            },
        }
    }
}

fn format_status(status: &status::ServerStatus, use_color: bool) -> String {
    let mut out =
        format!("{}\n{}\n", status.account.one_line_summary(), status_text::format_server_line(status));
    if let Some(line) = status.describe_unreadiness() {
        out += &format!("{line}\n");
    }

    let window = status.recent_queries;
    let noun = if window.queries == 1 { "query" } else { "queries" };
    let period = format_age(window.seconds.max(1));
    out += &format!("this nameserver steered {} {noun} in the last {period}\n", window.queries);

    if let Some(mode) = &status.udp.xdp {
        out += &format!("serving UDP with XDP {mode}\n");
        out.extend(status.udp.xdp_restrictions.iter().map(|restriction| format!("  {restriction}\n")));
    }
    if let Some(reason) = &status.udp.why_not_xdp {
        out += &format!("serving UDP with sockets instead of XDP: {reason}\n");
    }

    let clusters = status.clusters.iter().map(|cluster| {
        let NodeStateCounts { in_rotation, total: all, .. } = cluster.count_nodes();
        let region = cluster.region.as_deref().unwrap_or_default().to_owned();
        let share = cluster.share.map(|share| share.to_string()).unwrap_or_default();
        let load = cluster.reported_load.map(status_text::format_load);
        let traffic = cluster.traffic.map(|traffic| traffic.to_string());
        let details = load
            .into_iter()
            .chain(traffic)
            .chain(status_text::cluster_notes(cluster))
            .collect::<Vec<_>>()
            .join("; ");
        vec![cluster.cluster.to_string(), region, format!("{in_rotation}/{all} in rotation"), share, details]
    });
    let overrides = status.overrides.iter().map(|entry| vec![status_text::format_override(entry)]);
    for (title, rows) in [
        ("problems", status_text::problem_rows(status)),
        ("nodes with problems or overrides", status_text::problem_node_rows(status)),
        ("clusters out of rotation", status_text::failover_rows(status)),
        ("overrides", overrides.collect()),
        ("player throughput", status_text::player_rows(status)),
        ("inventories", status_text::inventory_rows(status)),
        ("clusters", clusters.collect()),
    ] {
        if !rows.is_empty() {
            out += &format!("\n{title}\n");
            out.extend(format_table(&rows, use_color).iter().map(|line| format!("  {line}\n")));
        }
    }
    if status.share_window.is_some() {
        out += "  (shares of queries are those of this nameserver; others can differ widely)\n";
    }
    out
}
