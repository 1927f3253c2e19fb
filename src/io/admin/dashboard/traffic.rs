//! Renders a cluster's share of traffic, its load, and where its traffic went when it left rotation or shed load.

use maud::{Html, html};

use super::DashboardParams;
use super::format::{format_count, format_duration, format_percent};
use super::health::ClusterUtilization;
use steerdns_core::observability::shares::{
    ClusterFailover, ClusterShare, ClusterShareBasis, FailoverDestination, format_destination_shares,
};
use steerdns_core::observability::status::{ClusterStatus, ServerStatus};

/// The reported utilization above which the load bar is highlighted.
const HIGH_UTILIZATION: f64 = 0.95;

/// Renders the total share of a site's `parts`, or else the share that those out of rotation had before.
pub(super) fn render_share(parts: &[&ClusterStatus]) -> Html {
    let failovers = || parts.iter().filter_map(|part| part.failover.as_ref());
    let before = failovers().map(|failover| failover.before).reduce(add_shares);
    let current = parts.iter().filter_map(|part| part.share).reduce(add_shares);
    let most_affected = failovers().next().and_then(|failover| failover.most_affected.as_ref());
    let is_estimate = before.is_some_and(|share| share.of == ClusterShareBasis::AddressSpace);
    html! {
        @if let (true, Some(largest)) = (is_estimate, most_affected) {
            "had " (format_percent(largest.fraction)) " " span.quiet { "of address space for " (largest.service) }
        } @else if let Some(share) = before.or(current) {
            @if before.is_some() { "had " }
            (format_percent(share.fraction)) " " span.quiet { "of " (share.of.label()) }
        } @else { span.quiet { "–" } }
    }
}

/// Ignores `other` if it is a share of something else.
fn add_shares(one: ClusterShare, other: ClusterShare) -> ClusterShare {
    if one.of == other.of { ClusterShare { fraction: one.fraction + other.fraction, ..one } } else { one }
}

/// Says whether the shares are measured from recent queries (how many, and over what time) or estimated from
/// address space.
pub(super) fn describe_share_basis(status: &ServerStatus) -> String {
    match status.share_window {
        Some(window) => format!(
            "Shares are based on the {} that this nameserver steered in the last {}.",
            format_count(window.queries, "query", "queries"),
            format_duration(window.seconds)
        ),
        None => "There are too few recent queries, so shares are of address space and can differ greatly \
                 from your traffic. They are averaged over all services."
            .into(),
    }
}

/// Renders which clusters took over from one that is out of rotation, with links to the `limit` largest.
pub(super) fn render_failover(failover: &ClusterFailover, limit: usize, params: &DashboardParams) -> Html {
    let lead = match failover.to_of {
        _ if failover.to.is_empty() => "No other cluster has taken over",
        ClusterShareBasis::Queries => "Its queries now go to ",
        ClusterShareBasis::AddressSpace => "Its address space is now served by ",
    };
    html! { (lead) (render_destinations(&failover.to, limit, params)) }
}

/// Like [`render_failover`], for the clients that `cluster` sheds. Returns `None` if there are none.
pub(super) fn render_shed_destinations(
    cluster: &ClusterStatus,
    limit: usize,
    params: &DashboardParams,
) -> Option<Html> {
    let destinations = cluster.shed_destinations();
    if destinations.is_empty() {
        return None;
    }
    Some(
        html! { "Its shed clients go to " (render_destinations(destinations, limit, params)) ", estimated from address space" },
    )
}

fn render_destinations(destinations: &[FailoverDestination], limit: usize, params: &DashboardParams) -> Html {
    let shares = format_destination_shares(destinations);
    html! {
        @for (index, (cluster, share)) in shares.iter().take(limit).enumerate() {
            @if index > 0 { ", " }
            a href=(params.cluster_url(cluster)) { (cluster) } " (" (share) ")"
        }
        @if shares.len() > limit { " and others" }
    }
}

pub(super) fn render_load_notices(cluster: &ClusterStatus) -> Option<Html> {
    let notices: Vec<String> =
        cluster.shedding_notice().into_iter().chain(cluster.full_nodes_notice()).collect();
    (!notices.is_empty()).then(|| html! { "Load balancing: " (notices.join("; ")) })
}

pub(super) fn render_routing_notices(cluster: &ClusterStatus) -> Option<Html> {
    let notices = cluster.routing_notices();
    (!notices.is_empty()).then(|| html! { "Routing: " (notices.join("; ")) })
}

/// Renders the load of a cluster or node relative to its capacity as text, with a bar if the value is
/// reported by the nodes.
pub(super) fn render_load(utilization: ClusterUtilization) -> Html {
    let tone = match utilization {
        _ if utilization.is_overloaded() => "excess",
        ClusterUtilization::Reported(_) => "reported",
        _ => "quiet",
    };
    html! {
        @if let ClusterUtilization::Reported(fraction) = utilization {
            svg.bar.over[fraction > HIGH_UTILIZATION] viewBox="0 0 50 8" aria-hidden="true" {
                rect width="50" height="8" {}
                rect.used width=(format!("{:.0}", 50.0 * fraction.min(1.0))) height="8" {}
            }
        }
        span class=(tone) { (utilization.to_label()) }
    }
}

/// Renders a line such as `31 of 50 Gbit/s`, if the cluster's traffic is known.
pub(super) fn render_traffic(cluster: &ClusterStatus) -> Html {
    html! { @if let Some(traffic) = cluster.traffic { div.small.quiet { (traffic.to_string()) } } }
}
