//! `steerdns drain`, `down`, `up` and `overrides`: set and list overrides.

use std::collections::HashSet;
use std::io::{self, BufRead, IsTerminal};
use std::process::ExitCode;
use std::time::Duration;

use serde_json::Value;

use super::change_args::ChangeArgs;
use crate::cli::support::control_client::{ControlClient, ControlError, parse_reply};
use crate::cli::support::status_text::{format_override, scheduled_start};
use crate::cli::{print_stderr, print_stdout, report_failure};
use steerdns_config::text::duration;
use steerdns_core::observability::status::{MarketStatus, OverrideStatus};
use steerdns_core::steering::market::Market;
use steerdns_io::admin::requests::OverrideRequest;

/// Sets an override.
#[derive(Debug, clap::Args)]
pub(crate) struct SetOverrideArgs {
    /// Nodes to override: `CLUSTER`, `CLUSTER/NODE`, `NODE`, `region:NAME` or an IP address; `*` in a name
    /// matches any characters
    #[arg(value_name = "TARGET", required = true)]
    pub(super) targets: Vec<String>,
    /// Start time, such as "2027-01-10 02:00" (UTC) or "2027-01-10 02:00+07:00" [default: now]
    #[arg(long, value_name = "TIME")]
    pub(super) at: Option<String>,
    /// Duration of the override, such as 30m, 2h or 7d [default: until cleared]
    #[arg(long = "duration", visible_alias = "for", value_name = "DURATION")]
    pub(super) length: Option<String>,
    /// Reason to show in status output, alerts and the audit log
    #[arg(long = "reason", visible_alias = "why", value_name = "REASON")]
    why: String,
    /// Apply to this nameserver only, not to the rest of its fleet
    #[arg(long = "local", visible_alias = "here")]
    here: bool,
    /// Skip the confirmation prompt, even if a service would lose its last node
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
}

impl SetOverrideArgs {
    /// `verdict` is `drain`, `down` or `up`.
    pub(crate) fn run(self, verdict: &str) -> ExitCode {
        self.for_each_target(|target| self.change.print_reply(self.request_override(target, verdict)))
    }

    /// Changes nothing if any target is invalid, and otherwise stops at the first failure.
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

    /// Prompts if the server requires confirmation.
    pub(super) fn request_override(&self, target: &str, verdict: &str) -> Result<String, ControlError> {
        self.change.check_scope(self.here)?;

        let mut request = OverrideRequest {
            target: target.into(),
            verdict: verdict.into(),
            why: self.why.clone(),
            who: self.change.operator_name(),
            length: self.length.clone().unwrap_or_default(),
            at: self.at.clone().unwrap_or_default(),
            here: self.here,
            yes: self.yes,
            keep_scheduled: false,
        };
        let mut outcome = self.change.post("/overrides", &request);
        if let Err(ControlError::Unconfirmed(message)) = &outcome
            && prompt_for_confirmation(message)
        {
            request.yes = true;
            outcome = self.change.post("/overrides", &request);
        }
        outcome
    }
}

/// Returns `false` without a terminal.
fn prompt_for_confirmation(message: &str) -> bool {
    if !io::stdin().is_terminal() {
        return false;
    }
    print_stderr(format_args!("{}\nApply anyway? [y/N] ", message.trim_end()));
    let mut answer = String::new();
    let is_read = io::stdin().lock().read_line(&mut answer).is_ok();
    is_read && matches!(answer.trim(), "y" | "Y" | "yes")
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
    pub(crate) fn run(self) -> ExitCode {
        self.format_overrides().map_or_else(report_failure, print_stdout)
    }

    fn format_overrides(&self) -> Result<String, String> {
        let reply = self.server.get("/overrides")?;
        let overrides: Vec<OverrideStatus> = parse_reply(&reply)?;
        Ok(match self.format {
            // The server may send keys that this release does not know.
            OverridesFormat::Json => format!("{:#}\n", parse_reply::<Value>(&reply)?),
            OverridesFormat::Text if overrides.is_empty() => "no overrides\n".into(),
            OverridesFormat::Text => overrides.iter().map(format_override).collect(),
            OverridesFormat::Toml => export_as_toml(&overrides),
        })
    }
}

/// Formats overrides as clusters.toml keys, newest first.
///
/// In that file, a node's override takes precedence over its cluster's, whichever is newer. So only the
/// newest override of each node is written, and a node that already has a configured override gets its own
/// line.
fn export_as_toml(overrides: &[OverrideStatus]) -> String {
    let mut seen = HashSet::new();
    let mut out = String::new();
    for entry in overrides.iter().rev() {
        let OverrideStatus { target, verdict, who, why, .. } = entry;
        if let Some((_, start_time)) = scheduled_start(entry) {
            out += &format!(
                "# skipped `{verdict} {target}`, which starts at {start_time}: overrides in the \
                 configuration cannot be scheduled\n"
            );
            continue;
        }

        if let Some(MarketStatus { clients, clusters }) = &entry.market
            && let Ok(market) = clients.parse::<Market>()
        {
            out += &format!(
                "# `{verdict} {target}` as a lasting rule; add it to each service or policy that can select the cluster:\n\
                 [[service.NAME.rule]]\nfrom = {}\navoid = {clusters:?}\n",
                market.to_toml()
            );
            continue;
        }

        let new_nodes: Vec<(&str, &str)> = entry
            .nodes
            .iter()
            .filter(|node| seen.insert(*node))
            .filter_map(|node| node.split_once('/'))
            .collect();
        let Some((cluster, _)) = new_nodes.first() else { continue };
        // A JSON string is also a valid TOML string, because TOML supports all JSON escapes.
        let why = Value::from(format!("{why} ({who})"));
        let line = format!("override = {{ verdict = \"{verdict}\", why = {why} }}\n");
        if let Some(seconds) = entry.ends_in_s {
            let remaining = duration::format_duration(Duration::from_secs(seconds));
            out += &format!(
                "# this override expires in {remaining}, but will be permanent if you add it to the \
                 configuration\n"
            );
        }
        let is_cluster_wide =
            !target.contains(['/', ':', '*']) && entry.current_targets.iter().all(|name| name == cluster);
        if is_cluster_wide {
            out += &format!("# in [cluster.{cluster}]:\n{line}");
        }
        let configured: HashSet<&str> = entry.in_files.iter().map(String::as_str).collect();
        for (cluster, node) in new_nodes {
            if !is_cluster_wide || configured.contains(&*format!("{cluster}/{node}")) {
                out += &format!("# in [cluster.{cluster}.node], add this key to node `{node}`:\n{line}");
            }
        }
    }
    out
}
