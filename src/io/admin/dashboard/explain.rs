//! Renders the dashboard's explain section: the answer that a client gets, with all reasons.

use maud::{Markup, html};
use serde_json::Value;

use super::format::{json_items, json_str, render_command, render_message, strip_trailing_dot};
use super::{DashboardParams, MAX_LISTED_SERVICES, render_heading, render_state};

/// Renders the dashboard form that asks which DNS answer a client gets and why, with fields for a name, a
/// client and a record type.
pub(super) fn render_form(params: &DashboardParams, services: &[&str]) -> Markup {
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

/// Returns `text`, or `None` if it is empty.
fn non_empty(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

/// Renders the dashboard's explanation of why a client gets its DNS answer, or the error if the lookup
/// failed. Renders nothing for `None`.
pub(super) fn render_explanation(
    explanation: Option<&Result<Value, String>>,
    params: &DashboardParams,
) -> Markup {
    match explanation {
        None => html! {},
        Some(Err(message)) => html! { p.refused { (render_message(message)) } },
        Some(Ok(explanation)) => html! {
            (render_answer(explanation))
            (render_details(explanation))
            (render_ranked_list(explanation))
            @let client = non_empty(params.get("client")).map(|client| format!(" --client {client}")).unwrap_or_default();
            p.small { a.twin href={ "/explain?" (params.explain_query()) } { "JSON" } " Equivalent command: " (render_command(&format!("steerdns explain {} {}{client}", strip_trailing_dot(json_str(&explanation["service"])), json_str(&explanation["family"])))) }
        },
    }
}

/// Renders which cluster and addresses a client gets and why, from the `/explain` JSON in `explanation`.
fn render_answer(explanation: &Value) -> Markup {
    let reason = json_str(&explanation["reason"]);
    html! {
        p.answer {
            @if let Some(cluster) = explanation["cluster"].as_str() {
                b { (cluster) } " serves " (strip_trailing_dot(json_str(&explanation["service"]))) " " (json_str(&explanation["family"])) ": "
                @for address in json_items(&explanation["answer"]) { code { (json_str(address)) } " " }
            } @else if reason == "nodata" {
                (strip_trailing_dot(json_str(&explanation["service"]))) " " (json_str(&explanation["family"])) " returns an " b { "empty answer" } " (NODATA)"
            } @else {
                b { "No cluster" } " can serve " (strip_trailing_dot(json_str(&explanation["service"]))) " " (json_str(&explanation["family"])) ": SERVFAIL"
            }
        }
        p { "Reason " b #reason { (reason) } ": " (render_message(&describe_skipped_best(explanation))) (describe_reason(reason)) "." }
    }
}

/// Says why the client's top-ranked cluster was not chosen, given the `/explain` JSON in `explanation`: it is
/// down, is drained, has no addresses in rotation, or is awaiting manual failback. Returns an empty string
/// otherwise.
fn describe_skipped_best(explanation: &Value) -> String {
    let Some(best) =
        json_items(&explanation["list"]).next().filter(|best| best["cluster"] != explanation["cluster"])
    else {
        return String::new();
    };
    let reason = match json_str(&best["standing"]) {
        "dead" => "is down",
        "drained" => "is drained",
        "withdrawn" => "has no addresses in rotation",
        _ if !best["held_back_s"].is_null() => "is awaiting manual failback (run `steerdns clear`)",
        _ => return String::new(),
    };
    format!("top-ranked cluster {} {reason}; ", json_str(&best["cluster"]))
}

/// Returns the dashboard's description of a code for why a cluster was chosen for an answer, such as `first`
/// or `fallback`. The code itself is the same in `explain`, dig, metrics and logs.
fn describe_reason(reason: &str) -> &'static str {
    match reason {
        "first" => "this is the client’s top-ranked cluster",
        "load" => {
            "load balancing sends the client to this cluster to avoid overloading a higher-ranked cluster"
        }
        "next" => "this is the next healthy cluster in the ranking that can accept the client",
        "closed" => {
            "none of the healthy clusters is accepting this client, so the highest-ranked healthy cluster \
             is used as a last resort"
        }
        "short" => {
            "every remaining cluster is drained or has too few healthy nodes, so the highest-ranked \
             cluster that has a healthy node is used"
        }
        "unknown" => "no cluster is known to be up, so a cluster that has not been probed yet is used",
        "serve-all" => {
            "all clusters are down, so the nodes of the top-ranked cluster are returned (fail open)"
        }
        "fallback" => "all clusters are down, so the service’s fallback is used",
        "nodata" => "all nodes are down for this address family, so clients must use the other family",
        _ => "all clusters are down",
    }
}

/// Renders the details behind a DNS answer from its `/explain` JSON: the client, its location, the matching
/// rule, the basis of the RTTs, the client's slot (one of 64 equal shares of the clients), the ECS scope and
/// the TTL.
fn render_details(explanation: &Value) -> Markup {
    let field = |key: &str| Some(json_str(&explanation[key])).filter(|field| !field.is_empty());
    html! {
        dl {
            dt { "Client" } dd { (json_str(&explanation["client"])) }
            @if let Some(follows) = field("follows") { dt { "Routed as" } dd { (render_message(follows)) } }
            @if let Some(place) = field("place") { dt { "Location" } dd { (place) @for known in json_items(&explanation["known"]) { br; span.small { (render_message(json_str(known))) } } } }
            @if let Some(unknown) = field("unknown") { dt { "Location" } dd { "unknown: " (render_message(unknown)) } }
            @if let Some(rule) = field("rule") { dt { "Rule" } dd { (render_message(rule)) " (policy " (json_str(&explanation["policy"])) ")" } }
            @if let Some(basis) = field("basis") { dt { "Cost basis" } dd { (render_message(basis)) } }
            dt { "Slot" } dd {
                (explanation["slot"])
                @if let Some(rank) = explanation["begins"].as_u64().filter(|rank| *rank > 0) { " (to balance load, clients in this slot skip the clusters ranked above position " (rank + 1) ")" }
            }
            dt { "ECS scope" } dd { "/" (explanation["scope"]) ": " (render_message(json_str(&explanation["scope_why"]))) }
            dt { "TTL" } dd { (explanation["ttl_s"]) " s: " (render_message(json_str(&explanation["ttl_why"]))) }
        }
    }
}

/// How many clusters of the ranked list are displayed after the chosen one.
const RUNNERS_UP: usize = 3;
/// The maximum number of clusters that are listed before the chosen one, and again under "more".
const MAX_RANKED: usize = 20;
/// The maximum number of failing or overridden node addresses that are listed for each cluster.
const MAX_LISTED_NODES: usize = 6;

/// Renders the clusters in a client's order of preference, with the reasons why any are unavailable, from the
/// `/explain` JSON in `explanation`.
fn render_ranked_list(explanation: &Value) -> Markup {
    let entries: Vec<&Value> = json_items(&explanation["list"]).collect();
    let chosen = entries.iter().position(|entry| entry["cluster"] == explanation["cluster"]).unwrap_or(0);
    let (first, rest) = entries.split_at(entries.len().min(chosen + 1 + RUNNERS_UP));
    let (skipped, hidden) = (chosen.saturating_sub(MAX_RANKED), rest.len().saturating_sub(MAX_RANKED));
    let show_costs = entries.iter().any(|entry| cost_ms(entry) > 0.0);
    html! {
        @if skipped > 0 { p.small { "The ranking is shown from position " (skipped + 1) "." } }
        ol.ranked start=(skipped + 1) { (render_ranked_entries(&first[skipped..], explanation, show_costs)) }
        @if !rest.is_empty() {
            details {
                summary { "and " (rest.len()) " more" }
                ol.ranked start=(first.len() + 1) { (render_ranked_entries(&rest[..rest.len() - hidden], explanation, show_costs)) }
                @if hidden > 0 { p.small { "See the JSON for the complete ranking." } }
            }
        }
    }
}

/// Returns the cost (RTT in ms) by which a cluster is ranked, from its `entry` in the `/explain` JSON. Uses
/// this client's own cost, or else the cost for all clients with the same cluster preference list.
fn cost_ms(entry: &Value) -> f64 {
    entry["client_ms"].as_f64().or(entry["cost_ms"].as_f64()).unwrap_or(0.0)
}

/// Renders `entries`, the clusters in a client's order of preference, as HTML list items, and highlights the
/// one that `explanation` says was chosen. `show_costs` adds the RTT by which each is ranked.
fn render_ranked_entries(entries: &[&Value], explanation: &Value, show_costs: bool) -> Markup {
    html! {
            @for entry in entries {
                @let pool_status = display_status(entry, "standing");
                li.chosen[entry["cluster"] == explanation["cluster"]] {
                    b { (json_str(&entry["cluster"])) } " "
                    (render_state(pool_status_icon(pool_status), pool_status_label(pool_status))) " "
                    @if show_costs { (format!("{:.1} ms", cost_ms(entry))) " " }
                    @if let Some(penalty) = entry["penalty_ms"].as_f64().filter(|ms| *ms > 0.0) { (format!("+ {penalty:.0} ms penalty ")) }
                    span.small { (render_message(json_str(&entry["why"]))) }
                    @for node in json_items(&entry["nodes"]).filter(|node| !json_str(&node["cause"]).is_empty() || !json_str(&node["pinned"]).is_empty()).take(MAX_LISTED_NODES) {
                        br; span.small {
                            (json_str(&node["node"])) " " code { (json_str(&node["address"])) } " " (display_status(node, "verdict")) " for " (node["age_s"]) " s"
                            @if let Some(cause) = Some(json_str(&node["cause"])).filter(|cause| !cause.is_empty()) { ", " q { (render_message(cause)) } }
                            @if let Some(pinned) = Some(json_str(&node["pinned"])).filter(|pinned| !pinned.is_empty()) { ", override " (render_message(pinned)) }
                        }
                    }
                }
            }
    }
}

/// Returns the status that `key` holds in `item`, a cluster or node address of the `/explain` JSON, or
/// `starting` while it is still booting.
fn display_status<'v>(item: &'v Value, key: &str) -> &'v str {
    if item["starting"] == true { "starting" } else { json_str(&item[key]) }
}

/// Returns the dashboard's label for a cluster's availability in the `/explain` JSON.
fn pool_status_label(pool_status: &str) -> &str {
    match pool_status {
        "dead" => "down",
        "short" => "below minimum",
        other => other,
    }
}

/// Returns the name of the dashboard icon for a cluster's availability in the `/explain` JSON, such as `up`,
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
