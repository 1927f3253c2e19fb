//! Events, overrides, and the last drill.

use maud::{Markup, html};
use serde_json::Value;

use super::heading;
use super::shown::{ago, clock, command, date, list, text};
use crate::insight::alert::message::humanize_rfc3339;
use crate::insight::status::OverrideStatus;

/// How many of the latest events are read.
pub const EVENTS: usize = 2000;
/// How many lines are shown.
const SHOWN: usize = 25;

/// Nodes of a cluster that change their verdict within this time, for the same reason, share a line.
const AT_ONCE_MS: u64 = 60_000;
/// How many nodes a line names.
const NAMED_MAX: usize = 4;
/// Alerts whose cause is an event of its own, such as a verdict, an override or a reload.
const REPEATING: [&str; 11] = [
    "NodeDown",
    "ClusterDown",
    "AllDown",
    "ClusterHeldBack",
    "VantageInDoubt",
    "CertificateExpiring",
    "OverrideExpiring",
    "OverrideExpired",
    "ReloadRefused",
    "CommitRefused",
    "CommitPinned",
];

/// Whether an event is a change of verdict between `up`, `suspect` and `unknown`: most often that has no effect.
pub fn is_doubt(event: &Value) -> bool {
    let calm = |word: &Value| ["up", "suspect", "unknown"].contains(&text(word));
    event["kind"] == "verdict" && calm(&event["from"]) && calm(&event["to"])
}

/// Whether two verdicts share a line.
fn is_same(one: &Value, other: &Value) -> bool {
    // An id is the time in milliseconds, or a little more.
    let apart_ms = one["id"].as_u64().zip(other["id"].as_u64()).map_or(0, |(one, other)| one.abs_diff(other));
    let is_alike = ["kind", "cluster", "to"].iter().all(|key| one[key] == other[key]);
    let cause = |event: &Value| without_figures(text(&event["cause"]));
    one["kind"] == "verdict" && apart_ms < AT_ONCE_MS && is_alike && cause(one) == cause(other)
}

/// A cause without its digits, so that `no answer within 1883 ms` equals one with another time.
pub fn without_figures(cause: &str) -> String {
    cause.chars().filter(|c| !c.is_ascii_digit()).collect()
}

/// The lines to show, the newest first, each with all of its events.
fn happened(events: &[Value]) -> Vec<Vec<&Value>> {
    let mut happened: Vec<Vec<&Value>> = Vec::new();
    let is_repeating = |event: &Value| event["kind"] == "alert" && REPEATING.contains(&text(&event["alert"]));
    for event in events.iter().rev().filter(|event| !is_doubt(event) && !is_repeating(event)) {
        match happened.iter().position(|known| is_same(known[0], event)) {
            Some(at) => happened[at].push(event),
            None if happened.len() == SHOWN => break,
            None => happened.push(vec![event]),
        }
    }
    happened
}

/// The sentence of a line; for an override also by whom and why.
fn what(thing: &[&Value]) -> String {
    let event = thing[0];
    if thing.len() > 1 {
        return nodes_are(thing);
    }
    // Non-breaking spaces around an arrow.
    let what = text(&event["what"]).replace(" -> ", "\u{a0}→\u{a0}");
    match (event["kind"] == "override", text(&event["who"]), text(&event["why"])) {
        (true, who, why) if !who.is_empty() => format!("{what}, set by {who}: {why}"),
        _ => what,
    }
}

/// Verdicts of one cluster as a sentence: `sin-1, sin-2 and sin-3 of sin are down: connect: refused`.
fn nodes_are(thing: &[&Value]) -> String {
    let mut nodes: Vec<&str> = thing.iter().map(|event| text(&event["node"])).collect();
    nodes.sort_unstable();
    nodes.dedup();
    let [cluster, to, cause] = ["cluster", "to", "cause"].map(|key| text(&thing[0][key]));
    let who = match &nodes[..] {
        [one] => format!("{cluster}/{one} is"),
        [all @ .., last] if nodes.len() <= NAMED_MAX => {
            format!("{} and {last} of {cluster} are", all.join(", "))
        }
        all => format!("{} nodes of {cluster} are", all.len()),
    };
    match (to, cause) {
        ("up", _) => format!("{who} up again"),
        (to, "") => format!("{who} {to}"),
        (to, cause) => format!("{who} {to}: {cause}"),
    }
}

/// The latest events, without nodes that were suspect for a moment.
pub(super) fn events(events: &[Value]) -> Markup {
    let happened = happened(events);
    html! {
        (heading("What happened", "/events?format=json"))
        @if happened.is_empty() { p.quiet { @if events.is_empty() { "No events." } @else { "No events but nodes that were suspect for a moment." } } }
        ol.events {
            @for thing in happened {
                @let at = text(&thing[0]["at"]);
                li {
                    time datetime=(at) title=(date(at)) { (clock(at)) }
                    span.kind { (text(&thing[0]["kind"])) }
                    span { (what(&thing)) }
                }
            }
        }
    }
}

/// The overrides that operators set by command.
pub(super) fn overrides(overrides: &[OverrideStatus]) -> Markup {
    html! {
        (heading("Overrides", "/overrides"))
        @if overrides.is_empty() {
            p.quiet { "None: checks alone decide. To take a node out: " (command("steerdns drain sin/sin-1 --for 30m --why 'new kernel'")) }
        } @else {
            div.wide { table {
                thead { tr { th scope="col" { "Nodes" } th scope="col" { "Held" } th scope="col" { "Why, by whom" } th scope="col" { "Ends in" } } }
                tbody {
                    @for of in overrides {
                        tr {
                            th scope="row" { (of.target) }
                            td { (of.verdict)
                                @if let Some(begins) = of.begins.as_ref().filter(|_| of.begins_in_s.is_some()) { " " span.small { "from " (humanize_rfc3339(begins)) " on" } } }
                            td { (of.why) " " span.small { "by " (of.who) ", " (ago(of.age_s)) " ago" }
                                @if !of.is_persisted { " " span.small { "Not on the disk yet: a restart would forget it." } } }
                            td { @if let Some(left) = of.ends_in_s { (ago(left)) } @else { "not by itself" } }
                        }
                    }
                }
            } }
        }
    }
}

/// The last drill, or the one that runs.
pub(super) fn drill(drill: Option<&Value>) -> Markup {
    let seconds =
        |seconds: Option<f64>| seconds.map_or("not yet".into(), |seconds| format!("{seconds:.1} s"));
    html! {
        (heading("Drill", if drill.is_some() { "/drill" } else { "" }))
        @if let Some(drill) = drill {
            @let seconds_of = |key: &str| drill[key].as_f64().unwrap_or(0.0) as u64;
            p {
                @if drill["state"] == "running" { b { "Running" } " for " (ago(seconds_of("elapsed_s"))) }
                @else { b { "Over" } " after " (ago(seconds_of("ended_s"))) ": " (text(&drill["why"])) }
            }
            div.wide { table {
                thead { tr { th scope="col" { "Address" } th scope="col" { "Out of the answers after" } th scope="col" { "Back, after the end" } } }
                tbody {
                    @for address in list(&drill["addresses"]) {
                        // All times are counted from the beginning of the drill.
                        @let back = address["back_s"].as_f64().zip(drill["ended_s"].as_f64()).map(|(back, ended)| back - ended);
                        tr { th scope="row" { code { (text(&address["address"])) } } td { (seconds(address["removed_s"].as_f64())) } td { (seconds(back)) } }
                    }
                }
            } }
        } @else {
            p.quiet { "None since this server began. What would happen if a cluster failed: " (command("steerdns drill --worst cluster")) }
        }
    }
}
