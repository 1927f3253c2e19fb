//! Clusters and their nodes.

use maud::{Markup, html};

use super::shown::{ago, counted, percent};
use super::{heading, state};
use crate::health::verdict::PARTIAL_LAYER;
use crate::insight::alert::display_state::DisplayState;
use crate::insight::status::{ClusterStatus, NodeStatus, ServerStatus, TargetStatus};
use crate::serving::impact::coverage_map::CoverageMap;

/// The load from which on a cluster is highlighted.
const OVER: f64 = 0.95;

/// The symbol of a state.
pub(super) fn shape(state: DisplayState) -> &'static str {
    match state {
        DisplayState::Up => "up",
        DisplayState::HeldUp | DisplayState::PartlyDown | DisplayState::PartlyOut => "partly",
        DisplayState::Suspect => "doubt",
        DisplayState::Down => "down",
        DisplayState::Draining | DisplayState::Drained | DisplayState::TakenOut => "drain",
        DisplayState::Unknown | DisplayState::Unused => "unknown",
    }
}

/// The load of a cluster as a share of its capacity; above 1 it is overloaded.
#[derive(Clone, Copy)]
pub(super) enum Full {
    /// The nodes report their load.
    Known(f64),
    /// No node reports any load: this is computed from clients and capacities, and no reason for alarm.
    Assumed(f64),
    /// No node is up.
    Nothing,
}

impl Full {
    /// The load of a cluster; `None`: load is not balanced.
    pub(super) fn of(cluster: &ClusterStatus) -> Option<Full> {
        let load = cluster.load.as_ref()?;
        Some(match load.known {
            _ if load.capacity <= 0.0 || cluster.effective_state() == DisplayState::Down => Full::Nothing,
            true => Full::Known(load.assigned / load.capacity),
            false => Full::Assumed(load.assigned / load.capacity),
        })
    }

    /// The load as text.
    pub(super) fn words(self) -> String {
        match self {
            Full::Known(part) => format!("{} full", percent(part)),
            Full::Assumed(part) => format!("~{:.0} %, assumed", 100.0 * part),
            Full::Nothing => "–".into(),
        }
    }
}

/// All clusters, each with a table of its nodes, which is open if something is wrong.
pub(super) fn markup(status: &ServerStatus, map: Option<&CoverageMap>) -> Markup {
    let hues = map.map(super::map::hues).unwrap_or_default();
    let served = |key: &str| {
        let mut served = map?.clusters.iter().zip(&hues);
        served.find(|(served, _)| served.cluster == key)
    };
    html! {
        (heading("Clusters and nodes", "/nodes"))
        div.clusters {
            // A screen reader hears each cluster's line whole.
            div.columns aria-hidden="true" {
                span { "State" } span { "Cluster" } span.region { "Region" } span { "Nodes up" } span { "Viewers" }
                span { @if status.clusters.iter().any(|cluster| cluster.load.is_some()) { "Load" } }
            }
            @for cluster in &status.clusters {
                @let (held, count, served) = (cluster.effective_state(), cluster.count_nodes(), served(&cluster.cluster));
                details id={ "cluster-" (cluster.cluster) } open[!matches!(held, DisplayState::Up | DisplayState::Unused)] {
                    summary {
                        (state(shape(held), held.display_name()))
                        b {
                            @if let Some((_, hue)) = served {
                                svg class={ "swatch hue" (hue) } viewBox="0 0 10 10" aria-hidden="true" { circle cx="5" cy="5" r="4.5" {} }
                            }
                            (cluster.cluster)
                        }
                        span.region { (cluster.region.as_deref().unwrap_or_default()) }
                        span { (count.up) " of " (counted(count.total as u64, "node", "nodes")) }
                        span { @if let Some((served, _)) = served { (percent(served.clients)) " of clients" } }
                        span.load {
                            @let full = Full::of(cluster);
                            @if let Some(Full::Known(part)) = full {
                                svg.bar.over[part > OVER] viewBox="0 0 50 8" aria-hidden="true" {
                                    rect width="50" height="8" {}
                                    rect.used width=(format!("{:.0}", 50.0 * part.min(1.0))) height="8" {}
                                }
                                " "
                            }
                            @if let Some(full) = full { span.quiet[!matches!(full, Full::Known(_))] { (full.words()) } }
                        }
                        // A cluster that is not up needs no other reason.
                        @if let Some(why) = served.and_then(|(served, _)| served.unused).filter(|_| held == DisplayState::Up) {
                            span.unused { "No viewers: " (why) }
                        }
                    }
                    (table(cluster))
                }
            }
        }
    }
}

/// The table of a cluster's nodes, with the output of failing checks.
fn table(cluster: &ClusterStatus) -> Markup {
    html! {
        div.wide { table {
            thead { tr { th.key scope="col" { "Node" } th.held scope="col" { "State" } th.addresses scope="col" { "Addresses" } th scope="col" { "What checks say" } } }
            tbody {
                @for NodeStatus { node, state: held } in cluster.node_statuses().iter() {
                    @let targets: Vec<&TargetStatus> = cluster.targets.iter().filter(|target| target.node == *node).collect();
                    tr {
                        th scope="row" { (node) }
                        td { (state(shape(*held), held.display_name())) }
                        td.addresses { @for address in distinct(&targets, |target| &target.address) { code { (address) } " " } }
                        td { @if !targets.is_empty() { (remarks(&targets)) } }
                    }
                }
            }
        } }
    }
}

/// The different texts of targets.
fn distinct<'t>(targets: &[&'t TargetStatus], text: impl Fn(&'t TargetStatus) -> &'t str) -> Vec<&'t str> {
    let mut known: Vec<&str> = Vec::new();
    for text in targets.iter().map(|target| text(target)) {
        if !known.contains(&text) {
            known.push(text);
        }
    }
    known
}

/// The targets of a node that have a problem, grouped by problem.
fn troubles<'t>(targets: &[&'t TargetStatus]) -> Vec<Vec<&'t TargetStatus>> {
    let mut all: Vec<Vec<&TargetStatus>> = Vec::new();
    let problem =
        |target: &'t TargetStatus| (target.verdict, &target.cause, target.held_down_for_s.is_some());
    for target in targets.iter().filter(|target| target.verdict != DisplayState::Up || target.cause.is_some())
    {
        match all.iter_mut().find(|alike| problem(alike[0]) == problem(target)) {
            Some(alike) => alike.push(target),
            None => all.push(vec![target]),
        }
    }
    all
}

/// Whether a target stays in answers although it keeps failing or fails partly.
fn is_needed(target: &TargetStatus) -> bool {
    let fails_partly = target.cause.as_ref().is_some_and(|cause| cause.starts_with(PARTIAL_LAYER));
    (target.held_down_for_s.is_some() || fails_partly) && target.counts_as != DisplayState::Down
}

/// Problems and remarks of a node.
fn remarks(targets: &[&TargetStatus]) -> Markup {
    let (troubles, addresses) = (troubles(targets), distinct(targets, |target| &target.address).len());
    let longest = targets.iter().map(|target| target.age_s).min().unwrap_or(0);
    let expiring = targets.iter().filter(|target| target.certificate_ends_soon == Some(true));
    html! {
        ul.said {
            @for alike in &troubles {
                @let target = alike[0];
                li {
                    b { (distinct(alike, |target| &target.check).join(" and ")) }
                    @let failing = distinct(alike, |target| &target.address);
                    @if failing.len() < addresses { @for address in failing { " " code { (address) } } }
                    ": " (target.verdict.display_name()) " for " (ago(target.age_s))
                    @if let Some(cause) = &target.cause { ", " q { (cause) } }
                    @if let Some(left) = target.held_down_for_s { ", held down for " (ago(left)) " more, since it keeps failing" }
                    @if is_needed(target) { "; still in answers, since too few others are up" }
                }
            }
            @if troubles.is_empty() { li.quiet { "all well for " (ago(longest)) } }
            @if let Some(pinned) = targets.iter().find_map(|target| target.active_override.as_ref()) { li { "override " b { (pinned.verdict) } ": " (pinned.why) } }
            @if let Some(warning) = targets.iter().find_map(|target| target.warning.as_ref()) { li { "warns: " q { (warning) } } }
            @if let Some(days) = expiring.filter_map(|target| target.certificate_days_left).min() { li { "its certificate expires in " (days) " days" } }
        }
    }
}
