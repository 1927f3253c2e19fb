//! `steerdns clear`: ends overrides, and optionally waits until their nodes are back in rotation.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use super::change_args::{ChangeArgs, restrict_targets};
use super::polling::{parse_timeout, poll_server};
use crate::cli::support::control_client::ControlError;
use crate::cli::{encode_query, report_failure};
use steerdns_config::text::duration::format_duration;
use steerdns_core::observability::status::TargetStatus;
use steerdns_core::observability::status::node_survey::PendingNode;
use steerdns_core::steering::market::Market;
use steerdns_io::admin::requests::ClearOverrideRequest;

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
        long = "reason",
        visible_alias = "why",
        value_name = "REASON",
        default_value = "",
        hide_default_value = true
    )]
    why: String,
    /// Clear the drain that was set for these clients, such as `country:VN`
    #[arg(long, value_name = "CLIENTS", conflicts_with = "wait")]
    for_clients: Option<Market>,
    /// Clear only an override that was set with --local
    #[arg(long = "local", visible_alias = "here")]
    here: bool,
    /// Keep the overrides that are scheduled to start later, even if there is no other to clear
    #[arg(long, conflicts_with = "here")]
    keep_scheduled: bool,
    /// Wait until the nodes have passed a new probe, and are in rotation on every connected nameserver
    #[arg(long, conflicts_with = "here")]
    wait: bool,
    /// With --wait, fail after this time, such as 90s or 10m; the override is still cleared
    #[arg(long, value_name = "DURATION", requires = "wait", value_parser = parse_timeout, default_value = "5m")]
    timeout: Duration,
    #[command(flatten)]
    change: ChangeArgs,
}

impl ClearOverrideArgs {
    /// A target that has no override does not stop the others.
    pub(crate) fn run(mut self) -> ExitCode {
        restrict_targets(&mut self.targets, self.for_clients.as_ref());
        if self.wait {
            return self.clear_and_wait().map_or_else(report_failure, |()| ExitCode::SUCCESS);
        }

        let mut status = ExitCode::SUCCESS;
        for target in &self.targets {
            if self.change.print_reply(self.request_clear(target)) != ExitCode::SUCCESS {
                status = ExitCode::FAILURE;
            }
        }
        status
    }

    fn request_clear(&self, target: &str) -> Result<String, ControlError> {
        self.change.check_scope(self.here)?;

        let request = ClearOverrideRequest {
            target: target.into(),
            here: self.here,
            keep_scheduled: self.keep_scheduled || self.wait,
            who: self.change.operator_name(),
            why: self.why.clone(),
        };
        self.change.delete("/overrides", &request)
    }

    fn clear_and_wait(&self) -> Result<(), String> {
        let started = Instant::now();
        let server = self.change.server();
        let mut selections = Vec::new();
        for target in &self.targets {
            // No probe is this recent, so every probed node is pending.
            let nodes: Vec<PendingNode> = server
                .get_typed(&pending_nodes_path(target, Instant::now()))
                .map_err(|error| format!("cannot wait for {target}, so nothing was cleared: {error}"))?;
            selections.push((target, nodes.iter().any(|node| node.has_override)));
        }

        let mut printed = BTreeSet::new();
        self.poll_nodes(started, |pending| {
            Ok(self.report_progress(&find_nodes_to_keep_drained(pending), &mut printed))
        })?;

        for (target, has_override) in selections {
            match self.request_clear(target) {
                // An earlier attempt may have cleared the override, or the nodes were restarted without a drain.
                Err(ControlError::Rejected(message)) if !has_override => {
                    self.change.print_message(message.trim_end())
                }
                reply => _ = self.change.print_outcome(&reply?),
            }
        }

        let remaining = self.poll_nodes(started, |pending| match pending.iter().find(|node| node.is_withdrawn) {
            Some(PendingNode { node, .. }) => Err(format!(
                "{node} cannot return to rotation, because another override applies; see `steerdns nodes {node}`"
            )),
            None => Ok(self.report_progress(&pending, &mut printed)),
        })?;
        if !remaining.is_empty() {
            let timeout = format_duration(self.timeout);
            return Err(format!(
                "timed out after {timeout}; not all nodes are back in rotation\n{}",
                remaining.join("\n")
            ));
        }

        for target in &self.targets {
            let nodes: Vec<TargetStatus> =
                server.get_typed(&format!("/nodes?{}", encode_query([("target", &**target)])))?;
            let result = if nodes.is_empty() {
                "not waiting, because no service checks these nodes"
            } else {
                "in rotation"
            };
            self.change.print_message(&format!("{target}: {result}"));
        }
        Ok(())
    }

    fn poll_nodes(
        &self,
        started: Instant,
        find_remaining: impl FnMut(Vec<PendingNode>) -> Result<Vec<String>, String>,
    ) -> Result<Vec<String>, String> {
        let paths = || self.targets.iter().map(|target| pending_nodes_path(target, started)).collect();
        poll_server(self.change.server(), started.checked_add(self.timeout), paths, find_remaining)
    }

    /// Prints and returns a line for each node, but prints no line twice.
    fn report_progress(&self, pending: &[PendingNode], printed: &mut BTreeSet<String>) -> Vec<String> {
        let lines: Vec<String> = pending.iter().map(describe_node).collect();
        for line in &lines {
            if printed.insert(line.clone()) {
                self.change.print_message(&format!("waiting, because {line}"));
            }
        }
        lines
    }
}

/// Returns the nodes that delay the end of the overrides. One that has just stopped is still listed as up, and would get
/// clients. One that is still starting would raise an alert, but must not keep healthy nodes out of rotation.
fn find_nodes_to_keep_drained(mut pending: Vec<PendingNode>) -> Vec<PendingNode> {
    pending.retain(|node| node.is_withdrawn);
    if pending.iter().any(|node| !node.is_failing) {
        pending.retain(|node| !node.is_confirmed);
    }
    pending
}

/// Only the probes since `started` count.
fn pending_nodes_path(target: &str, started: Instant) -> String {
    let within_ms = started.elapsed().as_millis().to_string();
    format!("/nodes/pending?{}", encode_query([("target", target), ("within_ms", &within_ms)]))
}

fn describe_node(pending: &PendingNode) -> String {
    format!("{} {}", pending.node, pending.cause)
}
