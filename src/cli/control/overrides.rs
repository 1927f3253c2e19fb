//! `steerdns drain`, `down`, `up`, `clear` and `overrides`: set, clear and list overrides.

use std::collections::HashSet;
use std::io::{self, BufRead, IsTerminal};
use std::process::ExitCode;
use std::time::Duration;

use serde_json::Value;

use super::change_args::ChangeArgs;
use crate::cli::support::control_client::{ControlClient, ControlError};
use crate::cli::support::table::format_age;
use crate::cli::{print_stdout, report_failure};
use steerdns_config::text::duration;
use steerdns_core::base::text::format_time_span;
use steerdns_core::observability::alert::message::humanize_rfc3339;
use steerdns_core::observability::status::DrainProgress;
use steerdns_io::admin::requests::{ClearOverrideRequest, OverrideRequest};
use steerdns_server::overrides::{CONFIRMATION_HINT, format_time_remaining};

/// Sets an override.
#[derive(Debug, clap::Args)]
pub(crate) struct SetOverrideArgs {
    /// Nodes to override: `CLUSTER`, `CLUSTER/NODE`, `NODE`, `region:NAME` or an IP address; `*` in a name
    /// matches any characters
    #[arg(value_name = "TARGET", required = true)]
    targets: Vec<String>,
    /// Start time, such as "2027-01-10 02:00" (UTC) or "2027-01-10 02:00+07:00" [default: now]
    #[arg(long, value_name = "TIME")]
    pub(super) at: Option<String>,
    /// Duration of the override, such as 30m, 2h or 7d [default: until cleared]
    #[arg(long = "for", visible_alias = "duration", value_name = "DURATION")]
    pub(super) length: Option<String>,
    /// Reason to show in status output, alerts and the audit log
    #[arg(long, visible_alias = "reason", value_name = "REASON")]
    why: String,
    /// Apply to this nameserver only, not to the rest of its fleet
    #[arg(long, visible_alias = "local")]
    here: bool,
    /// Skip the confirmation prompt, even if a service would lose its last node
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
}

impl SetOverrideArgs {
    /// Asks the running server to force each target (a cluster, node or region) into the state `verdict`:
    /// `drain`, `down` or `up`.
    pub(crate) fn run(self, verdict: &str) -> ExitCode {
        self.for_each_target(|target| self.change.print_reply(self.request_override(target, verdict)))
    }

    /// Calls `set_override`, which forces a health state, with each cluster, node or region given on the
    /// command line. Changes nothing if one of them is invalid, and otherwise stops at the first failure.
    pub(super) fn for_each_target(&self, mut set_override: impl FnMut(&str) -> ExitCode) -> ExitCode {
        if self.targets.len() > 1
            && let Err(error) = self.targets.iter().try_for_each(|target| self.change.validate_target(target))
        {
            return report_failure(format_args!("{error}\nno overrides were set"));
        }
        for (index, target) in self.targets.iter().enumerate() {
            let status = set_override(target);
            if status != ExitCode::SUCCESS {
                return match &self.targets[index + 1..] {
                    [] => status,
                    skipped => report_failure(format_args!("skipped {}", skipped.join(", "))),
                };
            }
        }
        ExitCode::SUCCESS
    }

    /// Asks the running server to force the nodes that `target` selects into the state `verdict`: `drain`,
    /// `down` or `up`. Prompts if the server requires confirmation, and returns its reply.
    pub(super) fn request_override(&self, target: &str, verdict: &str) -> Result<String, ControlError> {
        let mut request = OverrideRequest {
            target: target.into(),
            verdict: verdict.into(),
            why: self.why.clone(),
            who: self.change.operator_name(),
            length: self.length.clone().unwrap_or_default(),
            at: self.at.clone().unwrap_or_default(),
            here: self.here,
            yes: self.yes,
        };
        let mut outcome = self.change.post("/overrides", &request);
        // The released admin API reports this case as a plain 409, like other conflicts, so only the text
        // identifies it.
        if let Err(ControlError::Rejected(message)) = &outcome
            && message.trim_end().ends_with(CONFIRMATION_HINT)
            && prompt_for_confirmation(message)
        {
            request.yes = true;
            outcome = self.change.post("/overrides", &request);
        }
        outcome
    }
}

/// Prints `message`, the server's reason for rejecting a health override such as a drain, and asks the
/// operator whether to apply it anyway. Returns `false` without a terminal.
fn prompt_for_confirmation(message: &str) -> bool {
    if !io::stdin().is_terminal() {
        return false;
    }
    eprint!("{}\nApply anyway? [y/N] ", message.trim_end());
    let mut answer = String::new();
    let is_read = io::stdin().lock().read_line(&mut answer).is_ok();
    is_read && matches!(answer.trim(), "y" | "Y" | "yes")
}

/// Clear a drain, down or up override.
///
/// Afterward, the status of each node is determined by its health checks, or by an override in the
/// configuration. This command also returns clients to a cluster that is awaiting manual failback.
#[derive(Debug, clap::Args)]
pub(crate) struct ClearOverrideArgs {
    /// Targets of the overrides, as listed by `steerdns overrides`, or node addresses
    #[arg(value_name = "TARGET", required = true)]
    targets: Vec<String>,
    /// Reason to record in the audit log
    #[arg(
        long,
        visible_alias = "reason",
        value_name = "REASON",
        default_value = "",
        hide_default_value = true
    )]
    why: String,
    /// Clear only an override that was set with --here
    #[arg(long, visible_alias = "local")]
    here: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

impl ClearOverrideArgs {
    /// Asks the running server to clear the health override (a forced `drain`, `down` or `up`) of the
    /// targets, and prints the outcomes. A target that has no override does not stop the others.
    pub(crate) fn run(self) -> ExitCode {
        let mut status = ExitCode::SUCCESS;
        for target in self.targets {
            let (who, why) = (self.change.operator_name(), self.why.clone());
            let request = ClearOverrideRequest { target, here: self.here, who, why };
            if self.change.delete_and_print("/overrides", &request) != ExitCode::SUCCESS {
                status = ExitCode::FAILURE;
            }
        }
        status
    }
}

/// List drained, forced-down and forced-up nodes.
///
/// Shows the overrides that were set at runtime, not those in the configuration.
#[derive(Debug, clap::Args)]
pub(crate) struct ListOverridesArgs {
    /// Output format; `toml` prints the overrides in clusters.toml syntax
    #[arg(long, value_enum, default_value_t = OverridesFormat::Text)]
    format: OverridesFormat,
    #[command(flatten)]
    server: ControlClient,
}

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
enum OverridesFormat {
    Text,
    Json,
    Toml,
}

impl ListOverridesArgs {
    /// Prints the running server's health overrides (nodes that an operator forced to `drain`, `down` or
    /// `up`) as text, JSON or TOML.
    pub(crate) fn run(self) -> ExitCode {
        let overrides = match self.server.get_json("/overrides") {
            Ok(overrides) => overrides.as_array().cloned().unwrap_or_default(),
            Err(message) => return report_failure(message),
        };
        print_stdout(match self.format {
            OverridesFormat::Json => serde_json::to_string_pretty(&overrides).unwrap_or_default() + "\n",
            OverridesFormat::Text if overrides.is_empty() => "no overrides\n".into(),
            OverridesFormat::Text => overrides.iter().map(format_override).collect(),
            OverridesFormat::Toml => export_as_toml(&overrides),
        })
    }
}

/// Formats one health override from the server's `/overrides` reply as a line: the nodes, the state forced on
/// them, for how long, who set it and why, and what remains before the nodes can be stopped.
pub(crate) fn format_override(entry: &Value) -> String {
    let text = |key: &str| entry[key].as_str().unwrap_or_default();
    let end = match (scheduled_start(entry), entry["ends_in_s"].as_u64()) {
        (Some((starts_in_secs, _)), Some(seconds)) => {
            format!("for {}", format_age(seconds.saturating_sub(starts_in_secs)))
        }
        (None, Some(seconds)) => format!("expires in {}", format_age(seconds)),
        (_, None) => "until cleared".into(),
    };
    let start = scheduled_start(entry).map_or_else(String::new, |(starts_in_secs, start_time)| {
        format!("starts at {start_time} (in {}), ", format_time_span(Duration::from_secs(starts_in_secs)))
    });
    let nodes = match entry["nodes"].as_array().map_or(0, Vec::len) {
        1 => "1 node".into(),
        count => format!("{count} nodes"),
    };
    let (target, verdict, who, why) = (text("target"), text("verdict"), text("who"), text("why"));
    let unsaved_note =
        if entry["kept"] == false { " (not yet saved to disk; a restart would discard it)" } else { "" };
    let scope = if entry["fleet"] == true { ", fleet-wide" } else { "" };
    let progress = serde_json::from_value::<DrainProgress>(entry["progress"].clone())
        .map_or_else(|_| String::new(), |progress| format!(" ({})", progress.describe(format_age)));
    format!(
        "{target}  {verdict}  {start}{end}, {nodes}{scope}, set by {who}: {why}{progress}{unsaved_note}\n"
    )
}

/// Returns the seconds until the health override `entry`, from the server's `/overrides` reply, takes effect,
/// and its formatted start time. Returns `None` if it is not scheduled for later.
fn scheduled_start(entry: &Value) -> Option<(u64, String)> {
    Some((entry["begins_in_s"].as_u64()?, humanize_rfc3339(entry["begins"].as_str()?)))
}

/// Formats the server's health overrides (forced `drain`, `down` or `up` states) as clusters.toml keys,
/// newest first, either for a whole cluster or node by node.
///
/// In that file, a node's override takes precedence over its cluster's, whichever is newer. So only the
/// newest override of each node is written, and a node that already has a configured override gets its own
/// line.
fn export_as_toml(overrides: &[Value]) -> String {
    let mut seen = HashSet::new();
    let mut out = String::new();
    for entry in overrides.iter().rev() {
        if let Some((_, start_time)) = scheduled_start(entry) {
            let [verdict, target] = ["verdict", "target"].map(|key| entry[key].as_str().unwrap_or_default());
            out += &format!(
                "# skipped `{verdict} {target}`, which starts at {start_time}: overrides in the \
                 configuration cannot be scheduled\n"
            );
            continue;
        }
        let node_list = |key: &str| entry[key].as_array().into_iter().flatten().filter_map(Value::as_str);
        let new_nodes: Vec<(&str, &str)> = node_list("nodes")
            .filter(|node| seen.insert(*node))
            .filter_map(|node| node.split_once('/'))
            .collect();
        let Some((cluster, _)) = new_nodes.first() else { continue };
        let text = |key: &str| entry[key].as_str().unwrap_or_default();
        // A JSON string is also a valid TOML string, because TOML supports all JSON escapes.
        let why = Value::from(format!("{} ({})", text("why"), text("who")));
        let line = format!("override = {{ verdict = \"{}\", why = {why} }}\n", text("verdict"));
        if let Some(seconds) = entry["ends_in_s"].as_u64() {
            let remaining = duration::format_duration(Duration::from_secs(seconds));
            out += &format!(
                "# this override expires in {remaining}, but will be permanent if you add it to the \
                 configuration\n"
            );
        }
        let is_cluster_wide = !text("target").contains(['/', ':', '*']);
        if is_cluster_wide {
            out += &format!("# in [cluster.{cluster}]:\n{line}");
        }
        let configured: HashSet<&str> = node_list("in_files").collect();
        for (cluster, node) in new_nodes {
            if !is_cluster_wide || configured.contains(&*format!("{cluster}/{node}")) {
                out += &format!("# in [cluster.{cluster}.node], add this key to node `{node}`:\n{line}");
            }
        }
    }
    out
}
