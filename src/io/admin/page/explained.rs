//! The explain box: the answer for a client, and every reason for it.

use maud::{Markup, html};
use serde_json::Value;

use super::shown::{command, list, name, text};
use super::{Asked, heading, state};

/// The form: a name, a client and a type.
pub(super) fn form(asked: &Asked, services: &[&str]) -> Markup {
    let first = services.last().copied().unwrap_or_default();
    html! {
        (heading("Who gets what, and why", ""))
        form method="get" action="/#explain" {
            label { "Name" input name="name" list="services" value=[filled(&asked.name)] placeholder=(name(first)) required autocomplete="off" spellcheck="false"; }
            datalist #services { @for service in services { option value=(name(service)) {} } }
            label { "Client’s address" input name="client" value=[filled(&asked.client)] placeholder="175.139.142.1" autocomplete="off" spellcheck="false" inputmode="url"; }
            label { "Type" select name="type" { @for rtype in ["A", "AAAA"] { option selected[asked.rtype == rtype] { (rtype) } } } }
            @if !asked.map.is_empty() { input type="hidden" name="map" value=(asked.map); }
            button { "Explain" }
        }
    }
}

fn filled(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

/// The explanation.
pub(super) fn markup(explained: Option<&Result<Value, String>>, asked: &Asked) -> Markup {
    match explained {
        None => html! {},
        Some(Err(why)) => html! { p.refused { (why) } },
        Some(Ok(explained)) => html! {
            (answer(explained))
            (reasons(explained))
            (ranked(explained))
            @let client = if asked.client.is_empty() { String::new() } else { format!(" --client {}", asked.client) };
            p.small { a.twin href={ "/explain?" (asked.question()) } { "JSON" } " The same at a terminal: " (command(&format!("steerdns explain {} {}{client}", name(text(&explained["service"])), text(&explained["family"])))) }
        },
    }
}

/// The answer and its reason.
fn answer(explained: &Value) -> Markup {
    let reason = text(&explained["reason"]);
    html! {
        p.answer {
            @if let Some(cluster) = explained["cluster"].as_str() {
                b { (cluster) } " answers " (name(text(&explained["service"]))) " " (text(&explained["family"])) ": "
                @for address in list(&explained["answer"]) { code { (text(address)) } " " }
            } @else if reason == "nodata" {
                (name(text(&explained["service"]))) " " (text(&explained["family"])) " gets an " b { "empty answer" } " (NODATA)"
            } @else {
                b { "Nobody" } " answers " (name(text(&explained["service"]))) " " (text(&explained["family"])) ": SERVFAIL, all down"
            }
        }
        p { "Reason " b #reason { (reason) } ": " (lost(explained)) (sentence(reason)) "." }
    }
}

/// Why the best cluster of the client's list does not answer, if it is down, drained, taken out or awaits an operator.
fn lost(explained: &Value) -> String {
    let Some(best) = list(&explained["list"]).next().filter(|best| best["cluster"] != explained["cluster"])
    else {
        return String::new();
    };
    let why = match text(&best["standing"]) {
        "dead" => "is down",
        "drained" => "is drained",
        "withdrawn" => "is taken out",
        _ if !best["held_back_s"].is_null() => "has failed, and waits for “steerdns clear”",
        _ => return String::new(),
    };
    format!("{}, the best, {why}; ", text(&best["cluster"]))
}

/// A sentence for a reason. The word itself is the same in `explain`, dig, metrics and logs.
fn sentence(reason: &str) -> &'static str {
    match reason {
        "first" => "the best on the client’s list",
        "load" => "this slot begins here, so that no cluster is overrun",
        "next" => "the next on the list: those before it are down, or closed for this slot",
        "closed" => "the first that is up, though closed for this slot, as all others are",
        "short" => "the first with any node up: all are short of nodes, or drained",
        "unknown" => "never probed yet, and no other is known to be up",
        "serve-all" => "all are down: the best one’s nodes, as if they were up",
        "fallback" => "all are down: the service’s fallback",
        "nodata" => "this address family is down, so clients use the other one",
        _ => "all are down",
    }
}

fn reasons(explained: &Value) -> Markup {
    let said = |key: &str| Some(text(&explained[key])).filter(|said| !said.is_empty());
    html! {
        dl {
            dt { "client" } dd { (text(&explained["client"])) }
            @if let Some(follows) = said("follows") { dt { "follows" } dd { (follows) } }
            @if let Some(place) = said("place") { dt { "place" } dd { (place) @for known in list(&explained["known"]) { br; span.small { (text(known)) } } } }
            @if let Some(unknown) = said("unknown") { dt { "place" } dd { "not known: " (unknown) } }
            @if let Some(rule) = said("rule") { dt { "rule" } dd { (rule) " (policy " (text(&explained["policy"])) ")" } }
            @if let Some(basis) = said("basis") { dt { "costs" } dd { (basis) } }
            dt { "slot" } dd {
                (explained["slot"])
                @if let Some(rank) = explained["begins"].as_u64().filter(|rank| *rank > 0) { ", which begins at " (rank + 1) " because of load" }
            }
            dt { "scope" } dd { "/" (explained["scope"]) ": " (text(&explained["scope_why"])) }
            dt { "TTL" } dd { (explained["ttl_s"]) " s: " (text(&explained["ttl_why"])) }
        }
    }
}

/// How many clusters of the ranked list are shown after the one that answers.
const BEHIND: usize = 3;

/// The ranked list, with what keeps clusters from answering.
fn ranked(explained: &Value) -> Markup {
    let all: Vec<&Value> = list(&explained["list"]).collect();
    let chosen = all.iter().position(|listed| listed["cluster"] == explained["cluster"]).unwrap_or(0);
    let (first, rest) = all.split_at(all.len().min(chosen + 1 + BEHIND));
    let costs = all.iter().any(|listed| cost_ms(listed) > 0.0);
    html! {
        ol.ranked { (listed(first, explained, costs)) }
        @if !rest.is_empty() {
            details {
                summary { "and " (rest.len()) " more" }
                ol.ranked start=(first.len() + 1) { (listed(rest, explained, costs)) }
            }
        }
    }
}

/// The cost of a cluster for this client, else for all clients of its list.
fn cost_ms(listed: &Value) -> f64 {
    listed["client_ms"].as_f64().or(listed["cost_ms"].as_f64()).unwrap_or(0.0)
}

fn listed(listed: &[&Value], explained: &Value, costs: bool) -> Markup {
    html! {
            @for listed in listed {
                @let standing = text(&listed["standing"]);
                li.chosen[listed["cluster"] == explained["cluster"]] {
                    b { (text(&listed["cluster"])) } " "
                    (state(shape(standing), standing)) " "
                    @if costs { (format!("{:.1} ms", cost_ms(listed))) " " }
                    @if let Some(penalty) = listed["penalty_ms"].as_f64().filter(|ms| *ms > 0.0) { (format!("+ {penalty:.0} ms penalty ")) }
                    span.small { (text(&listed["why"])) }
                    @for node in list(&listed["nodes"]).filter(|node| !text(&node["cause"]).is_empty() || !text(&node["pinned"]).is_empty()) {
                        br; span.small {
                            (text(&node["node"])) " " code { (text(&node["address"])) } " " (text(&node["verdict"])) " for " (node["age_s"]) " s"
                            @if let Some(cause) = Some(text(&node["cause"])).filter(|cause| !cause.is_empty()) { ", " q { (cause) } }
                            @if let Some(pinned) = Some(text(&node["pinned"])).filter(|pinned| !pinned.is_empty()) { ", override " (pinned) }
                        }
                    }
                }
            }
    }
}

fn shape(standing: &str) -> &'static str {
    match standing {
        "up" => "up",
        "short" => "partly",
        "dead" => "down",
        "withdrawn" | "drained" => "drain",
        _ => "unknown",
    }
}
