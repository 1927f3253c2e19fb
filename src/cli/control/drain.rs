//! `steerdns drain` and `down`: set overrides that remove nodes from rotation, and optionally wait until the
//! nodes can be stopped.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::process::ExitCode;
use std::time::Duration;

use super::change_args::restrict_targets;
use super::drain_wait::{AwaitedOverride, SkippedWaits, wait_until_safe_to_stop};
use super::overrides::SetOverrideArgs;
use super::polling::parse_timeout;
use crate::cli::support::control_client::{ControlClient, parse_reply};
use crate::cli::support::status_text::format_override;
use crate::cli::{encode_query, report_failure};
use steerdns_config::text::duration::parse_duration;
use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::observability::status::{ClusterStatus, OverrideStatus, ServerStatus, TargetStatus};
use steerdns_core::steering::market::Market;
use steerdns_io::admin::responses::ChangeOutcome;

/// By how many seconds an override's reported duration may differ from the requested one, because of rounding
/// and propagation through a fleet.
const LENGTH_TOLERANCE_SECS: u64 = 2;

/// The arguments of `drain`, which has one flag more than `down`.
#[derive(Debug, clap::Args)]
pub(crate) struct MarketDrainArgs {
    #[command(flatten)]
    drain: DrainArgs,
    /// Move only these clients off a site, role, region or CDN, such as `country:VN` or `asn:45899,country:VN`; the
    /// other keys are `continent`, `subdivision` and `prefix`
    #[arg(long, value_name = "CLIENTS")]
    for_clients: Option<Market>,
}

impl MarketDrainArgs {
    pub(crate) fn run(mut self) -> ExitCode {
        restrict_targets(&mut self.drain.set.targets, self.for_clients.as_ref());
        self.drain.run("drain")
    }
}

/// Removes nodes from rotation.
#[derive(Debug, clap::Args)]
pub(crate) struct DrainArgs {
    #[command(flatten)]
    set: SetOverrideArgs,
    /// Wait until it is safe to stop the nodes: caches have expired, and their clients have left if a check
    /// reads a client count or their traffic
    #[arg(long, conflicts_with = "here")]
    wait: bool,
    /// With --wait, fail after this time, such as 90s or 10m; the override stays in effect [default: no
    /// limit]
    #[arg(long, value_name = "DURATION", requires = "wait", value_parser = parse_timeout)]
    timeout: Option<Duration>,
    #[command(flatten)]
    skipped: SkippedWaits,
}

impl DrainArgs {
    /// `verdict` is `drain` or `down`.
    pub(crate) fn run(self, verdict: &str) -> ExitCode {
        if !self.wait {
            return self.set.run(verdict);
        }
        let change = &self.set.change;
        let server_status = match change.server().get_typed::<ServerStatus>("/status") {
            Ok(status) => status,
            Err(message) => return report_failure(message),
        };
        let mut awaited = Vec::new();
        let status =
            self.set.for_each_target(|target| match self.ensure_override(target, verdict, &server_status) {
                Ok(entry) => {
                    awaited.push(AwaitedOverride::from_status(&entry));
                    ExitCode::SUCCESS
                }
                Err(message) => report_failure(message),
            });
        if status != ExitCode::SUCCESS {
            return status;
        }
        match wait_until_safe_to_stop(change, awaited, self.skipped, self.timeout) {
            Ok(()) => ExitCode::SUCCESS,
            Err(message) => report_failure(message),
        }
    }

    /// Sets the override unless it is already in effect, because setting it again would restart the wait. In
    /// a fleet, only a fleet-wide override is reused.
    fn ensure_override(
        &self,
        target: &str,
        verdict: &str,
        status: &ServerStatus,
    ) -> Result<OverrideStatus, String> {
        let is_in_fleet = !status.fleet.is_null();
        let change = &self.set.change;
        let server = self.set.change.server();
        let resolved = resolve_target(server, &status.clusters, target)?;
        let existing = fetch_overrides(server, &resolved, verdict)?
            .into_iter()
            .find(|entry| entry.fleet == is_in_fleet && self.is_satisfied_by(entry));
        if let Some(entry) = existing {
            let line = format_override(&OverrideStatus { progress: None, ..entry.clone() });
            change.print_message(&format!("keeping the existing override: {}", line.trim_end()));
            return Ok(entry);
        }

        let reply = self.set.request_override(target, verdict)?;
        _ = change.print_outcome(&reply);
        let parameters = parse_reply::<ChangeOutcome>(&reply)?.resolved.unwrap_or_default();

        let resolved = parameters.target.as_deref().unwrap_or(target);
        let has_requested_start = |entry: &OverrideStatus| entry.begins == parameters.begins;
        let entries = fetch_overrides(server, resolved, verdict)?.into_iter().filter(has_requested_start);

        match entries.max_by_key(|entry| entry.fleet) {
            Some(entry) if entry.fleet == is_in_fleet => Ok(entry),
            Some(_) => Err(format!(
                "cannot wait for {resolved} to drain: this nameserver is disconnected from the fleet, so the \
                 override applies only locally; run the command on another nameserver"
            )),
            None => Err(format!("the override for {resolved} was cleared or has expired")),
        }
    }

    /// Returns whether the existing override `entry` is in effect and has the duration that `--duration` requests.
    /// Always `false` with `--at`.
    fn is_satisfied_by(&self, entry: &OverrideStatus) -> bool {
        let has_requested_length = self.set.length.as_deref().is_none_or(|length| {
            parse_duration(length).zip(entry.ends_in_s).is_some_and(|(length, ends_in_secs)| {
                length.as_secs().abs_diff(entry.age_s + ends_in_secs) <= LENGTH_TOLERANCE_SECS
            })
        });
        let is_in_effect = entry.begins_in_s.is_none()
            && entry.progress.as_ref().is_some_and(|progress| progress.in_rotation.is_empty());
        // Another machine may have taken over the name.
        let has_named_node = entry.addresses.is_empty()
            || entry.nodes.iter().any(|node| node.eq_ignore_ascii_case(&entry.target));
        self.set.at.is_none() && is_in_effect && has_requested_length && has_named_node
    }
}

/// Fetches the overrides that force `verdict` on exactly `resolved`, a selector as the server lists it.
fn fetch_overrides(
    server: &ControlClient,
    resolved: &str,
    verdict: &str,
) -> Result<Vec<OverrideStatus>, String> {
    let mut overrides: Vec<OverrideStatus> = server.get_typed("/overrides")?;
    overrides.retain(|entry| entry.target.eq_ignore_ascii_case(resolved) && entry.verdict == verdict);
    Ok(overrides)
}

/// Returns `target` as the server spells it in its overrides. A bare node name or an address becomes `site/node`, or
/// `*/node` for a machine in several sites.
fn resolve_target(
    server: &ControlClient,
    clusters: &[ClusterStatus],
    target: &str,
) -> Result<String, String> {
    if let Ok(market @ NodeSelector::Market { .. }) = NodeSelector::parse(target) {
        return Ok(market.to_string());
    }

    let path = format!("/nodes?{}", encode_query([("target", target)]));
    let nodes: Vec<TargetStatus> = server.get_typed(&path)?;
    let is_cluster = clusters.iter().any(|cluster| cluster.has_name(&target.to_ascii_lowercase()));
    let is_machine = |node: &&TargetStatus| {
        target.parse::<IpAddr>().is_ok() || !is_cluster && node.node.eq_ignore_ascii_case(target)
    };
    let Some(machine) = nodes.first().filter(is_machine) else {
        return NodeSelector::parse(target).map(|selector| selector.to_string());
    };

    let has_machine = |cluster: &&ClusterStatus| nodes.iter().any(|node| node.cluster == cluster.cluster);
    let sites: BTreeSet<&str> = clusters.iter().filter(has_machine).map(|cluster| &*cluster.site).collect();
    let site = sites.first().filter(|_| sites.len() == 1).unwrap_or(&"*");
    Ok(format!("{site}/{}", machine.node))
}
