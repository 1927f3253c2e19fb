//! Formats an impact report as text, or as Markdown for a ticket.

use std::fmt::Write as _;

use super::assignment::FAIL_OPEN_LABEL;
use super::report::{
    ClusterLoadImpact, DegradedCluster, FailoverMove, ImpactReport, QueryImpact, ServiceImpact,
    ShareBreakdown, WeightedPercentiles, differs_much,
};
use crate::base::markdown::escape_sentence;
use crate::steering::choose::NoClusterReason;

/// Maximum number of service names to list. The rest are only counted.
const LISTED_SERVICES_MAX: usize = 4;
/// Smaller shares are omitted because they would display as 0.0%.
pub(super) const VISIBLE_SHARE_MIN: f64 = 0.0005;
/// Shown instead of a cluster name for clients that get no address.
pub(super) const NO_CLUSTER: &str = "(none)";

impl ImpactReport {
    /// Returns a one-line summary.
    pub fn summary(&self) -> String {
        let nodes = if self.nodes == 1 { "node" } else { "nodes" };
        let mut text = format!("{} down ({} {nodes})", self.killed.join(", "), self.nodes);
        if !self.down.is_empty() {
            let _ = write!(text, ", in addition to {}", self.down.join(", "));
        }

        let _ = write!(text, ": {}", self.describe_moved_clients());

        if self.unanswered > 0.0 {
            let weighted = self.format_weighted(self.unanswered, |impact| impact.unanswered);
            let _ = write!(
                text,
                "; in the worst-affected service, {} of clients{weighted} get NO USABLE ANSWER",
                format_percent(self.unanswered)
            );
        }
        if self.services.iter().any(|service| !service.is_critical) {
            text.push_str("; noncritical services are affected, but not counted");
        }
        for cdn in self
            .clusters_with_load_change()
            .filter(|cluster| cluster.is_cdn && cluster.share_after > cluster.share_before)
        {
            let share = format_percent(cdn.share_after);
            let _ = match cdn.traffic_after {
                Some(traffic) => write!(text, "; {} carries {traffic} ({share} of the demand)", cdn.cluster),
                None => write!(text, "; {} carries {share} of the demand", cdn.cluster),
            };
        }
        if let Some(overloaded) = self
            .overloaded_clusters()
            .max_by(|a, b| a.full_after.unwrap_or(0.0).total_cmp(&b.full_after.unwrap_or(0.0)))
        {
            let _ = write!(
                text,
                "; {} reaches {} of capacity",
                overloaded.cluster,
                format_percent(overloaded.full_after.unwrap_or(0.0))
            );
        }
        text
    }

    /// Names the most affected service, unless all services are affected alike.
    fn describe_moved_clients(&self) -> String {
        let largest = self.critical_services().max_by(|a, b| a.moved.share.total_cmp(&b.moved.share));
        if let Some(largest) = largest
            && let Some(name) = largest.services.first()
            && largest.moved.share - self.moved >= VISIBLE_SHARE_MIN
        {
            let share = format_percent(largest.moved.share);
            let name = name.trim_end_matches('.');
            let total = match (&self.queries, &self.by_size) {
                (Some(queries), _) => format!(" ({} of all queries)", format_percent(queries.moved)),
                (None, Some(by_size)) => {
                    format!(" ({} of all traffic, by cluster size)", format_percent(by_size.moved))
                }
                (None, None) => String::new(),
            };
            return format!(
                "{share} of the clients of {name} {} move to another cluster{total}",
                largest.family
            );
        }

        if self.moved <= 0.0 {
            let is_rebalanced = self.clusters.iter().any(|cluster| {
                let relief =
                    cluster.full_at_once.zip(cluster.full_after).map(|(at_once, after)| at_once - after);
                relief >= Some(VISIBLE_SHARE_MIN)
            });
            let caveat = if is_rebalanced { " until load balancing moves them" } else { "" };
            return format!("no clients move to another cluster{caveat}");
        }
        let weighted = self.format_weighted(self.moved, |impact| impact.moved);
        format!("{} of clients{weighted} move to another cluster", format_percent(self.moved))
    }

    /// Returns the parenthesis that follows `by_address`, if there is another figure to show.
    fn format_weighted(&self, by_address: f64, field: fn(&QueryImpact) -> f64) -> String {
        match (self.queries.as_ref().map(field), self.by_size.as_ref().map(field)) {
            (Some(queries), _) => format!(" ({} of queries)", format_percent(queries)),
            (None, Some(by_size)) if differs_much(by_address, by_size) => format_size_note(by_size),
            _ => String::new(),
        }
    }

    pub fn format_text(&self) -> String {
        let mut out = format!("{}\n", self.summary());
        for group in group_by_effects(&self.services) {
            out.push('\n');
            for affected in &group {
                let _ = writeln!(out, "{}", format_impact_heading(affected));
            }
            write_service_effects(&mut out, group[0]);
        }
        if self.is_empty() {
            out.push_str("\nno DNS answers are affected\n");
        }

        let immediate = if self.balanced { "   on failover" } else { "" };
        out.push('\n');
        if self.clusters_with_load_change().next().is_some() {
            let _ =
                writeln!(out, "cluster       demand before   after   utilization before{immediate}   after");
        }
        for cluster in self.clusters_with_load_change() {
            let [before, after] = [cluster.share_before, cluster.share_after].map(format_percent);
            let [full, immediate, full_after] =
                [cluster.full_before, cluster.full_at_once, cluster.full_after].map(format_utilization);
            let immediate = if self.balanced { format!(" {immediate:>13}") } else { String::new() };
            let over = if cluster.is_overloaded() { "  OVER CAPACITY" } else { "" };
            let _ = writeln!(
                out,
                "{:<13} {before:>13} {after:>7} {full:>20}{immediate} {full_after:>7}{over}",
                cluster.cluster
            );
        }

        let _ = writeln!(out, "demand: {}", self.demand);
        out
    }

    pub fn format_markdown(&self) -> String {
        let mut out = format!("### {}\n", escape_sentence(&self.summary()));
        if self.services.iter().any(|affected| !affected.moves.is_empty()) {
            let (title, line) = if self.queries.is_some() { (" Queries |", " ---: |") } else { ("", "") };
            let _ = writeln!(
                out,
                "\n| Services | From | To | Clients by address |{title} Added RTT |\n\
                 | --- | --- | --- | ---: |{line} --- |"
            );
        }

        let mut notes = String::new();
        for group in group_by_effects(&self.services) {
            let affected = group[0];
            let headings: Vec<String> =
                group.iter().map(|affected| format_impact_heading(affected)).collect();
            let heading = escape_sentence(&headings.join("; "));
            for movement in &affected.moves {
                let [from, to] =
                    [&movement.from, &movement.to].map(|key| key.as_deref().unwrap_or(NO_CLUSTER));
                let share = format_percent(movement.part.share);
                let added = movement.added_ms.map_or("-".into(), |ms| format_percentiles(ms, "ms"));
                let outcome = if movement.outcome == "answered" {
                    String::new()
                } else {
                    format!(" (**{}**)", describe_outcome(movement.outcome))
                };
                let queries = movement.part.queries.map(|queries| format!(" {} |", format_percent(queries)));
                let queries = queries.unwrap_or_default();
                let _ = writeln!(out, "| {heading} | {from} | {to}{outcome} | {share} |{queries} {added} |");
            }
            for degraded in &affected.thinned {
                let _ =
                    writeln!(notes, "- {heading}: {}", escape_sentence(&format_degraded_cluster(degraded)));
            }
            for cluster in &affected.short {
                let _ = writeln!(notes, "- {heading}: cluster `{cluster}` falls below `min_nodes`");
            }
        }
        if !notes.is_empty() {
            let _ = write!(out, "\n{notes}");
        }

        out.push_str(
            "\n| Cluster | Demand before | Demand after | Utilization before | Utilization on failover \
             | Utilization after |\n\
             | --- | ---: | ---: | ---: | ---: | ---: |\n",
        );
        for cluster in self.clusters_with_load_change() {
            let [before, after] = [cluster.share_before, cluster.share_after].map(format_percent);
            let [full, immediate, full_after] =
                [cluster.full_before, cluster.full_at_once, cluster.full_after].map(format_utilization);
            let over = if cluster.is_overloaded() { " **over capacity**" } else { "" };
            let _ = writeln!(
                out,
                "| {} | {before} | {after} | {full} | {immediate} | {full_after}{over} |",
                cluster.cluster
            );
        }

        let _ = writeln!(out, "\nDemand: {}.", self.demand);
        out
    }

    /// Includes the clusters whose load changes enough to show, or that the failure overloads.
    fn clusters_with_load_change(&self) -> impl Iterator<Item = &ClusterLoadImpact> {
        let has_changed = |cluster: &&ClusterLoadImpact| {
            let immediate = (cluster.full_before.unwrap_or(0.0) - cluster.full_at_once.unwrap_or(0.0)).abs();
            (cluster.share_before - cluster.share_after).abs().max(immediate) >= VISIBLE_SHARE_MIN
                || cluster.is_overloaded()
        };
        self.clusters.iter().filter(has_changed)
    }
}

/// Groups the services that the failure affects identically, so that the report describes them once.
fn group_by_effects(services: &[ServiceImpact]) -> Vec<Vec<&ServiceImpact>> {
    let mut groups: Vec<Vec<&ServiceImpact>> = Vec::new();
    for affected in services {
        match groups.iter_mut().find(|group| group[0].has_same_effects(affected)) {
            Some(group) => group.push(affected),
            None => groups.push(vec![affected]),
        }
    }
    groups
}

fn write_service_effects(out: &mut String, affected: &ServiceImpact) {
    let (moves, others): (Vec<&FailoverMove>, Vec<&FailoverMove>) =
        affected.moves.iter().partition(|movement| movement.outcome == "answered");
    if !moves.is_empty() {
        let _ = writeln!(out, "  moved       {}", format_share(&affected.moved));
    }
    for movement in moves {
        let _ = writeln!(out, "              {}", format_failover_move(movement));
    }
    if affected.unanswered.share > 0.0 {
        let share = format_share(&affected.unanswered);
        let all_down = &affected.all_down;
        let _ = match others.iter().all(|movement| movement.outcome == NoClusterReason::FamilyDown.name()) {
            true => {
                writeln!(out, "  UNANSWERED  {share} (NODATA; only the other address family is available)")
            }
            false => writeln!(out, "  UNANSWERED  {share} (all_down: {all_down})"),
        };
    }
    for movement in others {
        let _ = writeln!(out, "              {}", format_failover_move(movement));
    }
    for cluster in &affected.short {
        let _ = writeln!(out, "  min_nodes   {cluster} falls below its minimum of healthy nodes");
    }
    for degraded in &affected.thinned {
        let _ = writeln!(out, "  degraded    {}", format_degraded_cluster(degraded));
    }
}

fn format_impact_heading(affected: &ServiceImpact) -> String {
    format_heading(&affected.services, affected.family, &affected.policy)
}

pub(super) fn format_heading(services: &[String], family: &str, policy: &str) -> String {
    let names: Vec<&str> = services.iter().take(LISTED_SERVICES_MAX).map(String::as_str).collect();
    let more = services.len() - names.len();
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    format!("{}{more} {family} (policy `{policy}`)", names.join(" "))
}

fn format_failover_move(movement: &FailoverMove) -> String {
    let mut text =
        format_move([&movement.from, &movement.to], movement.outcome, &movement.part, movement.added_ms);
    if let Some(km) = movement.added_km {
        let _ = write!(text, " (estimated from the added distance: {})", format_percentiles(km, "km"));
    }
    text
}

/// Formats a line such as `sin -> jkt  2.1% (IPv4 2.0%, IPv6 2.2%), added RTT: p50 12 ms, …`. An `outcome`
/// other than `answered` is shown instead of the latency.
pub(super) fn format_move(
    keys: [&Option<String>; 2],
    outcome: &str,
    share: &ShareBreakdown,
    added_ms: Option<WeightedPercentiles>,
) -> String {
    let [from, to] = keys.map(|key| key.as_deref().unwrap_or(NO_CLUSTER));
    let mut text = format!("{from} -> {to}  {}", format_share(share));
    let _ = match (outcome, added_ms) {
        ("answered", Some(ms)) => write!(text, ", added RTT: {}", format_percentiles(ms, "ms")),
        ("answered", None) => Ok(()),
        (outcome, _) => write!(text, ", {}", describe_outcome(outcome)),
    };
    text
}

/// Rewords only the label for serving down nodes, to "fail open". The labels themselves are released JSON
/// values and cannot change.
pub(super) fn describe_outcome(label: &str) -> &str {
    if label == FAIL_OPEN_LABEL { "fail open" } else { label }
}

/// Formats the median, 95th percentile and maximum: `p50 12 ms, p95 30 ms, max 41 ms`.
pub(super) fn format_percentiles(percentiles: WeightedPercentiles, unit: &str) -> String {
    let format_value = |number: f64| match number.round() {
        negative if negative < 0.0 => format!("{negative} {unit}"),
        // Avoid `-0`.
        value => format!("{} {unit}", value.abs()),
    };
    format!(
        "p50 {}, p95 {}, max {}",
        format_value(percentiles.median),
        format_value(percentiles.p95),
        format_value(percentiles.max)
    )
}

fn format_degraded_cluster(degraded: &DegradedCluster) -> String {
    let busiest = match degraded.largest_node_increase() {
        Some((node, factor)) => {
            format!("; node {} now receives {factor:.2} times as much traffic as before", node.node)
        }
        None => String::new(),
    };
    let share = format_percent(degraded.lost);
    let cluster = &degraded.cluster;
    format!("{share} of the answers for cluster {cluster} included a failed node{busiest}")
}

/// Formats text such as `2.1% (IPv4 2.0%, IPv6 2.2%; 3.0% of queries)`.
pub(super) fn format_share(share: &ShareBreakdown) -> String {
    let weighted = match (share.queries, share.notable_size_share()) {
        (Some(queries), _) => format!("; {} of queries", format_percent(queries)),
        (None, Some(by_size)) => format!("; {} by cluster size", format_percent(by_size)),
        (None, None) => String::new(),
    };
    let ipv4 = format_percent(share.ipv4);
    let ipv6 = format_percent(share.ipv6);
    format!("{} (IPv4 {ipv4}, IPv6 {ipv6}{weighted})", format_percent(share.share))
}

/// Formats the parenthesis that follows a share of addresses.
pub(super) fn format_size_note(by_size: f64) -> String {
    format!(" (by address; {} by cluster size)", format_percent(by_size))
}

/// Formats a share in 0..=1 as a percentage.
pub(crate) fn format_percent(share: f64) -> String {
    match share {
        small if small > 0.0 && small < VISIBLE_SHARE_MIN => "<0.1%".into(),
        share => format!("{:.1}%", share * 100.0),
    }
}

/// Formats a utilization as a percentage, or as `-` if it is unknown.
fn format_utilization(utilization: Option<f64>) -> String {
    utilization.map_or("-".into(), format_percent)
}
