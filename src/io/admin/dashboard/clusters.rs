//! Renders the dashboard section for clusters and their nodes.

use maud::{Markup, html};

use super::format::{format_count, format_duration, format_percent};
use super::{render_heading, render_state};
use steerdns_core::authority::impact::coverage_map::CoverageMap;
use steerdns_core::health::verdict::PARTIAL_LAYER;
use steerdns_core::observability::alert::display_state::DisplayState;
use steerdns_core::observability::status::{
    ClusterStatus, NodeStatus, ServerStatus, TargetStatus, format_client_count,
};

/// The utilization above which a cluster is highlighted.
const HIGH_UTILIZATION: f64 = 0.95;

/// Returns the name of the dashboard icon for the health state of a node or cluster.
pub(super) fn state_icon(state: DisplayState) -> &'static str {
    match state {
        DisplayState::Up => "up",
        DisplayState::HeldUp | DisplayState::PartlyDown | DisplayState::PartlyOut => "partly",
        DisplayState::Suspect => "doubt",
        DisplayState::Down => "down",
        DisplayState::Draining | DisplayState::Drained | DisplayState::TakenOut => "drain",
        DisplayState::Starting | DisplayState::Unknown | DisplayState::Unused => "unknown",
    }
}

/// A cluster's load as a fraction of its capacity. Above 1 the cluster is overloaded.
#[derive(Clone, Copy)]
pub(super) enum ClusterUtilization {
    /// The nodes report their load.
    Reported(f64),
    /// No node reports its load. The value is estimated from clients and capacities, and is no cause for
    /// alarm.
    Estimated(f64),
    /// No node is up.
    NoCapacity,
}

impl ClusterUtilization {
    /// Computes the fraction of a cluster's capacity that is in use, whether reported or estimated, for the
    /// dashboard. Returns `None` if load balancing is disabled.
    pub(super) fn from_cluster(cluster: &ClusterStatus) -> Option<ClusterUtilization> {
        let load = cluster.load.as_ref()?;
        Some(match load.known {
            _ if load.capacity <= 0.0
                || matches!(cluster.effective_state(), DisplayState::Down | DisplayState::Starting) =>
            {
                ClusterUtilization::NoCapacity
            }
            true => ClusterUtilization::Reported(load.assigned / load.capacity),
            false => ClusterUtilization::Estimated(load.assigned / load.capacity),
        })
    }

    /// Formats how much of the cluster's capacity is in use for the dashboard, marking estimates as such.
    /// Returns a dash if it has no capacity.
    pub(super) fn to_label(self) -> String {
        match self {
            ClusterUtilization::Reported(fraction) => format!("{} used", format_percent(fraction)),
            ClusterUtilization::Estimated(fraction) => format!("~{:.0}% (estimated)", 100.0 * fraction),
            ClusterUtilization::NoCapacity => "–".into(),
        }
    }
}

/// Renders the dashboard's list of all clusters, each with a table of its nodes that is expanded if there is
/// a problem. `map`, if given, supplies each cluster's color on the world map.
pub(super) fn render_clusters(status: &ServerStatus, map: Option<&CoverageMap>) -> Markup {
    let hues = map.map(super::map::assign_hues).unwrap_or_default();
    let find_coverage = |key: &str| {
        let mut coverage = map?.clusters.iter().zip(&hues);
        coverage.find(|(coverage, _)| coverage.cluster == key)
    };
    html! {
        (render_heading("Clusters and nodes", "/nodes"))
        div.clusters {
            // Hidden from screen readers, which read each cluster's row as a whole.
            div.columns aria-hidden="true" {
                span { "State" } span { "Cluster" } span.region { "Region" } span { "Nodes up" } span { "Clients" }
                span { @if status.clusters.iter().any(|cluster| cluster.load.is_some()) { "Load" } }
            }
            @for cluster in &status.clusters {
                @let (health, count, coverage) = (cluster.effective_state(), cluster.count_nodes(), find_coverage(&cluster.cluster));
                details id={ "cluster-" (cluster.cluster) } open[!matches!(health, DisplayState::Up | DisplayState::Unused)] {
                    summary {
                        (render_state(state_icon(health), health.display_name()))
                        b {
                            @if let Some((_, hue)) = coverage {
                                svg class={ "swatch hue" (hue) } viewBox="0 0 10 10" aria-hidden="true" { circle cx="5" cy="5" r="4.5" {} }
                            }
                            (cluster.cluster)
                        }
                        span.region { (cluster.region.as_deref().unwrap_or_default()) }
                        span { (count.up) " of " (format_count(count.total as u64, "node", "nodes")) }
                        span { @if let Some((coverage, _)) = coverage { (format_percent(coverage.clients)) " of clients" } }
                        span.load {
                            @let utilization = ClusterUtilization::from_cluster(cluster);
                            @if let Some(ClusterUtilization::Reported(fraction)) = utilization {
                                svg.bar.over[fraction > HIGH_UTILIZATION] viewBox="0 0 50 8" aria-hidden="true" {
                                    rect width="50" height="8" {}
                                    rect.used width=(format!("{:.0}", 50.0 * fraction.min(1.0))) height="8" {}
                                }
                                " "
                            }
                            @if let Some(utilization) = utilization { span.quiet[!matches!(utilization, ClusterUtilization::Reported(_))] { (utilization.to_label()) } }
                        }
                        // Only a cluster that is up needs a reason for having no viewers.
                        @if let Some(reason) = coverage.and_then(|(coverage, _)| coverage.unused).filter(|_| health == DisplayState::Up) {
                            span.unused { "No clients: " (reason.description()) }
                        }
                    }
                    (render_node_table(cluster))
                }
            }
        }
    }
}

/// Renders the table of a cluster's nodes, with the output of failing checks.
fn render_node_table(cluster: &ClusterStatus) -> Markup {
    html! {
        div.wide { table {
            thead { tr { th.key scope="col" { "Node" } th.held scope="col" { "State" } th.addresses scope="col" { "Addresses" } th scope="col" { "Health checks" } } }
            tbody {
                @for NodeStatus { node, state: health } in cluster.node_statuses().iter() {
                    @let targets: Vec<&TargetStatus> = cluster.targets.iter().filter(|target| target.node == *node).collect();
                    tr {
                        th scope="row" { (node) }
                        td { (render_state(state_icon(*health), health.display_name())) }
                        td.addresses { @for address in distinct_values(&targets, |target| &target.address) { code { (address) } " " } }
                        td { @if !targets.is_empty() { (render_check_results(&targets)) } }
                    }
                }
            }
        } }
    }
}

/// Returns the distinct values of `field` across the health check results in `targets`, in order of first
/// appearance.
fn distinct_values<'t>(
    targets: &[&'t TargetStatus],
    field: impl Fn(&'t TargetStatus) -> &'t str,
) -> Vec<&'t str> {
    let mut values: Vec<&str> = Vec::new();
    for value in targets.iter().map(|target| field(target)) {
        if !values.contains(&value) {
            values.push(value);
        }
    }
    values
}

/// Returns the health check results in `targets` (one per node address and check) that are not up or report a
/// failure. Groups them by state, cause, and whether they are held down for flapping.
fn group_by_problem<'t>(targets: &[&'t TargetStatus]) -> Vec<Vec<&'t TargetStatus>> {
    let mut groups: Vec<Vec<&TargetStatus>> = Vec::new();
    let problem =
        |target: &'t TargetStatus| (target.display_state(), &target.cause, target.held_down_for_s.is_some());
    for target in targets.iter().filter(|target| target.verdict != DisplayState::Up || target.cause.is_some())
    {
        match groups.iter_mut().find(|group| problem(group[0]) == problem(target)) {
            Some(group) => group.push(target),
            None => groups.push(vec![target]),
        }
    }
    groups
}

/// Returns whether a node address stays in DNS answers although its health check is flapping or partially
/// failing.
fn is_in_rotation_despite_failures(target: &TargetStatus) -> bool {
    let fails_partly = target.cause.as_ref().is_some_and(|cause| cause.starts_with(PARTIAL_LAYER));
    (target.held_down_for_s.is_some() || fails_partly) && target.counts_as != DisplayState::Down
}

/// Renders a node's health check failures, overrides and warnings for the dashboard. `targets` has one status
/// for each combination of the node's addresses and health checks.
fn render_check_results(targets: &[&TargetStatus]) -> Markup {
    let (problems, address_count) =
        (group_by_problem(targets), distinct_values(targets, |target| &target.address).len());
    let healthy_secs = targets.iter().map(|target| target.age_s).min().unwrap_or(0);
    let expiring = targets.iter().filter(|target| target.certificate_ends_soon == Some(true));
    html! {
        ul.said {
            @for group in &problems {
                @let target = group[0];
                li {
                    b { (distinct_values(group, |target| &target.check).join(" and ")) }
                    @let failing = distinct_values(group, |target| &target.address);
                    @if failing.len() < address_count { @for address in failing { " " code { (address) } } }
                    ": " (target.display_state().display_name()) " for " (format_duration(target.age_s))
                    @if let Some(cause) = &target.cause { ", " q { (cause) } }
                    @if let Some(remaining_secs) = target.held_down_for_s { ", flapping (hold-down ends in " (format_duration(remaining_secs)) ")" }
                    @if is_in_rotation_despite_failures(target) { "; kept in rotation because too few other nodes are up" }
                }
            }
            @if problems.is_empty() { li.quiet { "Passing for " (format_duration(healthy_secs)) } }
            @if let Some(pinned) = targets.iter().find_map(|target| target.active_override.as_ref()) { li { "Override " b { (pinned.verdict) } ": " (pinned.why) } }
            @if let Some(clients) = targets.iter().filter_map(|target| target.clients).max() { li { (format_client_count(clients)) } }
            @if let Some(warning) = targets.iter().find_map(|target| target.warning.as_ref()) { li { "Warning: " q { (warning) } } }
            @if let Some(days) = expiring.filter_map(|target| target.certificate_days_left).min() { li { "Certificate expires in " (days) @if days == 1 { " day" } @else { " days" } } }
        }
    }
}
