//! Renders the dashboard's explain section: the answer that a client gets, with all reasons.

use maud::{Html, html};

use super::format::{format_duration, format_percent, render_command, render_message, strip_trailing_dot};
use super::{DashboardParams, MAX_LISTED_SERVICES, render_heading, render_state};
use steerdns_core::observability::explain::{AnswerExplanation, ExplainedCluster, ExplainedNode};
use steerdns_core::observability::full_nodes::FULL_NODE_NOTICE;

pub(super) fn render_form(params: &DashboardParams, services: &[&str]) -> Html {
    let example = services.first().copied().unwrap_or_default();
    html! {
        (render_heading("Query lookup", ""))
        form method="get" action="/#explain" {
            label { "Name" input name="name" list="services" value=[non_empty(params.get("name"))] placeholder=(strip_trailing_dot(example)) required autocomplete="off" spellcheck="false"; }
            datalist #services { @for service in services.iter().take(MAX_LISTED_SERVICES) { option value=(strip_trailing_dot(service)) {} } }
            label { "Client address" input name="client" value=[non_empty(params.get("client"))] placeholder="175.139.142.1" autocomplete="off" spellcheck="false" inputmode="url"; }
            label { "Type" select name="type" { @for rtype in ["A", "AAAA"] { option selected[params.get("type") == rtype] { (rtype) } } } }
            button { "Explain" }
            (params.render_hidden_fields(&["name", "client", "type"]))
        }
    }
}

fn non_empty(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

pub(super) fn render_explanation(
    explanation: Option<&Result<AnswerExplanation, String>>,
    params: &DashboardParams,
) -> Html {
    match explanation {
        None => html! {},
        Some(Err(message)) => html! { p.refused { (render_message(message)) } },
        Some(Ok(explanation)) => html! {
            (render_answer(explanation))
            (render_details(explanation))
            (render_ranked_list(explanation))
            @let client = non_empty(params.get("client")).map(|client| format!(" --client {client}")).unwrap_or_default();
            p.small { a.twin href={ "/explain?" (params.explain_query()) } { "JSON" } " Equivalent command: " (render_command(&format!("steerdns explain {} {}{client}", strip_trailing_dot(&explanation.service), explanation.family))) }
        },
    }
}

/// Renders which cluster and addresses a client gets and why.
fn render_answer(explanation: &AnswerExplanation) -> Html {
    let reason = explanation.reason;
    html! {
        p.answer {
            @if let Some(cluster) = &explanation.cluster {
                b { (cluster) } " serves " (strip_trailing_dot(&explanation.service)) " " (explanation.family) (explanation.format_other_clusters()) ": "
                @if let Some(rotation) = explanation.describe_rotation() { (rotation) " " }
                @for address in explanation.possible_addresses() { code { (address) } " " }
            } @else if reason == "nodata" {
                (strip_trailing_dot(&explanation.service)) " " (explanation.family) " returns an " b { "empty answer" } " (NODATA)"
            } @else {
                b { "No cluster" } " can serve " (strip_trailing_dot(&explanation.service)) " " (explanation.family) ": SERVFAIL"
            }
        }
        p { "Reason " b #reason { (reason) } ": " (render_message(&describe_skipped_best(explanation))) (describe_reason(explanation)) "." }
    }
}

/// Returns an empty string unless the client's top-ranked cluster was skipped.
fn describe_skipped_best(explanation: &AnswerExplanation) -> String {
    let Some(best @ ExplainedCluster { skipped: Some(reason), .. }) = explanation.list.first() else {
        return String::new();
    };
    let hint = if best.held_back_s.is_some() { " (run `steerdns clear`)" } else { "" };
    format!("top-ranked cluster {} is {reason}{hint}; ", best.cluster)
}

/// Describes a reason code such as `first` or `fallback`. The code itself is the same in `explain`, dig,
/// metrics and logs.
fn describe_reason(explanation: &AnswerExplanation) -> &'static str {
    match explanation.reason {
        "first" => "this is the client’s top-ranked cluster",
        "load" if explanation.is_moved_by_load() => {
            "load balancing sends the client to this cluster to avoid overloading a higher-ranked cluster"
        }
        "load" | "next" => "this is the next healthy cluster in the ranking that can accept the client",
        "closed" => "none of the healthy clusters is accepting this client, so one of them is used anyway",
        "short" => {
            "every remaining cluster is drained or below min_nodes, so the highest-ranked \
             cluster that has a healthy node is used"
        }
        "unknown" => "no cluster is known to be up, so a cluster that has not been probed yet is used",
        "serve-all" => {
            "all clusters are down, so the nodes that are most likely to work are returned (fail open)"
        }
        "fallback" => "all clusters are down, so the service’s fallback is used",
        "backup" => "a backup name skips the client’s top-ranked cluster if another one is healthy",
        "nodata" => "all nodes are down for this address family, so clients must use the other family",
        _ => "all clusters are down",
    }
}

/// Renders the client, its location, the matching rule, the basis of the RTTs, the client's slot, the ECS scope
/// and the TTL.
fn render_details(explanation: &AnswerExplanation) -> Html {
    html! {
        dl {
            dt { "Client" } dd { (explanation.client) }
            @if let Some(follows) = non_empty(&explanation.follows) { dt { "Routed as" } dd { (render_message(follows)) } }
            @if let Some(place) = non_empty(&explanation.place) { dt { "Location" } dd { (place) @for known in &explanation.source_data { br; span.small { (render_message(known)) } } } }
            @if let Some(unknown) = non_empty(&explanation.location_error) { dt { "Location" } dd { "unknown: " (render_message(unknown)) } }
            @if let Some(rule) = non_empty(&explanation.rule) { dt { "Rule" } dd { (render_message(rule)) " (policy " (explanation.policy) ")" } }
            @if let Some(basis) = non_empty(&explanation.basis) { dt { "Cost basis" } dd { (render_message(basis)) } }
            dt { "Slot" } dd {
                (explanation.slot)
                @if explanation.is_moved_by_load() { " (to balance load, clients in this slot skip the clusters ranked above position " (usize::from(explanation.start_rank) + 1) ")" }
            }
            dt { "ECS scope" } dd { "/" (explanation.scope) ": " (render_message(&explanation.scope_why)) }
            dt { "TTL" } dd { (explanation.ttl_s) " s: " (render_message(&explanation.ttl_why)) }
        }
    }
}

/// How many clusters of the ranked list are displayed after the chosen one.
const RUNNERS_UP: usize = 3;
/// The maximum number of clusters that are listed before the chosen one, and again under "more".
const MAX_RANKED: usize = 20;
/// The maximum number of notable node addresses that are listed for each cluster.
const MAX_LISTED_NODES: usize = 6;

/// Renders the clusters in a client's order of preference, with the reasons why any are unavailable.
fn render_ranked_list(explanation: &AnswerExplanation) -> Html {
    let entries = &explanation.list;
    let chosen = entries.iter().position(|entry| is_chosen(entry, explanation)).unwrap_or(0);
    let (first, rest) = entries.split_at(entries.len().min(chosen + 1 + RUNNERS_UP));
    let skipped = chosen.saturating_sub(MAX_RANKED);
    let hidden = rest.len().saturating_sub(MAX_RANKED);
    html! {
        @if skipped > 0 { p.small { "The ranking is shown from position " (skipped + 1) "." } }
        ol.ranked start=(skipped + 1) { (render_ranked_entries(&first[skipped..], explanation)) }
        @if !rest.is_empty() {
            details {
                summary { "and " (rest.len()) " more" }
                ol.ranked start=(first.len() + 1) { (render_ranked_entries(&rest[..rest.len() - hidden], explanation)) }
                @if hidden > 0 { p.small { "See the JSON for the complete ranking." } }
            }
        }
    }
}

fn is_chosen(entry: &ExplainedCluster, explanation: &AnswerExplanation) -> bool {
    explanation.cluster.as_ref() == Some(&entry.cluster)
}

/// Highlights the cluster that `explanation` says was chosen.
fn render_ranked_entries(entries: &[ExplainedCluster], explanation: &AnswerExplanation) -> Html {
    html! {
            @for entry in entries {
                @let pool_status = display_status(entry);
                li.chosen[is_chosen(entry, explanation)] {
                    b { (entry.cluster) } " "
                    (render_state(pool_status_icon(pool_status), pool_status_label(pool_status))) " "
                    @if let Some(rtt_ms) = entry.rtt_ms { (format!("{rtt_ms:.1} ms")) " " }
                    @if entry.penalty_ms > 0.0 { (format!("+ {:.0} ms penalty ", entry.penalty_ms)) }
                    span.small { (render_message(&entry.why)) }
                    @if let Some(reason) = entry.skipped { br; span.small { "Skipped: " (reason) } }
                    @for node in select_notable_nodes(entry) {
                        br; span.small {
                            (node.node) " " code { (node.address) } " " (node.format_status_with(format_duration))
                            @if !node.cause.is_empty() { ", " q { (render_message(&node.format_cause())) } }
                            @if let Some(remaining_secs) = node.held_down_s { ", flapping (hold-down ends in " (format_duration(remaining_secs)) ")" }
                            @if node.is_full { ", " (FULL_NODE_NOTICE) }
                            @if let Some(share) = node.slow_start_share { ", in slow start, gets " (format_percent(share)) " of its clients" }
                            @if let Some(pinned) = non_empty(&node.pinned) { ", override " (render_message(pinned)) }
                        }
                    }
                }
            }
    }
}

fn select_notable_nodes(entry: &ExplainedCluster) -> Vec<&ExplainedNode> {
    let mut nodes: Vec<&ExplainedNode> = entry.nodes.iter().collect();
    nodes.retain(|node| !node.cause.is_empty() || !node.pinned.is_empty() || has_fewer_clients(node));
    // An address has one entry for each of its health checks.
    nodes.dedup_by(|next, first| {
        has_fewer_clients(next) && next.cause.is_empty() && next.address == first.address
    });
    nodes.truncate(MAX_LISTED_NODES);
    nodes
}

fn has_fewer_clients(node: &ExplainedNode) -> bool {
    node.is_full || node.slow_start_share.is_some()
}

fn display_status(entry: &ExplainedCluster) -> &'static str {
    if entry.is_starting { "starting" } else { entry.pool_status }
}

/// Returns the dashboard's label for a cluster's availability.
fn pool_status_label(pool_status: &str) -> &str {
    match pool_status {
        "dead" => "down",
        "short" => "below minimum",
        other => other,
    }
}

/// Returns the name of the dashboard icon for a cluster's availability, such as `up`,
/// `short` (too few nodes) or `drained`.
fn pool_status_icon(pool_status: &str) -> &'static str {
    match pool_status {
        "up" => "up",
        "short" => "partly",
        "dead" => "down",
        "withdrawn" | "drained" => "drain",
        _ => "unknown",
    }
}
