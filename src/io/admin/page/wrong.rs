//! What is wrong now, and what that means for viewers.

use maud::{Markup, html};

use super::shown::{clock, date, percent};
use super::{heading, state};
use crate::insight::alert::condition::{AlertLabel, AlertSeverity};
use crate::insight::alert::manager::AlertStage;
use crate::insight::alert::summary::{ActiveProblem, ProblemSummary};
use crate::insight::status::ServerStatus;
use crate::serving::impact::coverage_map::CoverageMap;

/// The title of the browser's tab, with the server's name, since several may be open.
pub(super) fn title(status: &ServerStatus) -> String {
    let server = status.server.as_deref().unwrap_or("steerdns");
    match status.account.problem_count() {
        0 => format!("all is well · {server}"),
        count => format!("{count} wrong · {server}"),
    }
}

/// The icon of the browser's tab.
pub(super) fn icon(account: &ProblemSummary) -> &'static str {
    match account.problem_count() {
        0 => {
            "data:image/svg+xml,%3Csvg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 16 16'%3E%3Ccircle cx='8' cy='8' r='6' fill='%23418a6f'/%3E%3C/svg%3E"
        }
        _ => {
            "data:image/svg+xml,%3Csvg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 16 16'%3E%3Cpath d='M3 3l10 10M13 3L3 13' stroke='%23d0413a' stroke-width='4'/%3E%3C/svg%3E"
        }
    }
}

/// The headline, all that is wrong, and the alerts whose end is not reported yet.
pub(super) fn markup(status: &ServerStatus, map: Option<&CoverageMap>) -> Markup {
    let account = &status.account;
    let is_ill = account.problem_count() > 0;
    let (title, viewers) = match &*account.headline {
        "" => (&account.viewers, ""),
        _ => (&account.headline, &*account.viewers),
    };
    let over: Vec<&ActiveProblem> =
        status.alerts.iter().filter(|alert| alert.stage == AlertStage::Ending).collect();
    html! {
        div.verdict.well[!is_ill && !status.warming].ill[is_ill] {
            (heading(title, "/status"))
            @if !viewers.is_empty() { p { (viewers) "." } }
            @if let Some(map) = map { (of_map(map, is_ill && account.are_viewers_served())) }
        }
        @if !account.problems.is_empty() { ol.things { @for wrong in &account.problems { li id=(id(wrong)) { (one(wrong)) } } } }
        @if !over.is_empty() { h3.quiet { "Over" } ol.things { @for wrong in over { li id=(id(wrong)) { (one(wrong)) } } } }
    }
}

/// How many clients of the service that the map shows get no answer, or nodes that are down.
fn of_map(map: &CoverageMap, is_asked: bool) -> Markup {
    let whose = format!("{} {}", super::shown::name(&map.service), map.family);
    html! {
        @if map.unanswered > 0.0 { p.refused { (percent(map.unanswered)) " of the clients of " (whose) " get no answer." } }
        @if map.dead > 0.0 { p.refused { (percent(map.dead)) " of the clients of " (whose) " get nodes that are down." } }
        @if is_asked && map.unanswered + map.dead == 0.0 { p { "Every client of " (whose) " gets nodes that are up." } }
    }
}

/// The HTML id of an alert's entry, by which `page.js` finds it again.
fn id(wrong: &ActiveProblem) -> String {
    std::iter::once(&*wrong.alert)
        .chain(wrong.labels.values().map(|value| &**value))
        .collect::<Vec<_>>()
        .join("-")
}

fn one(wrong: &ActiveProblem) -> Markup {
    let is_over = wrong.stage == AlertStage::Ending;
    let (shape, word) = match wrong.severity {
        _ if is_over => ("up", "over"),
        AlertSeverity::Critical => ("down", "critical"),
        AlertSeverity::Warning => ("partly", "warning"),
        AlertSeverity::Info => ("unknown", "info"),
    };
    let cluster = wrong.label(AlertLabel::Cluster);
    html! {
        (state(shape, word))
        div {
            p { (wrong.summary) }
            p.small {
                "since " time datetime=(wrong.since) title=(date(&wrong.since)) { (clock(&wrong.since)) " UTC" }
                @if is_over { ", and over: its resolution will be sent soon" } @else { ": viewers " (wrong.viewers.description()) }
                @if wrong.stage == AlertStage::Pending { ", not alerted yet" }
                @if !cluster.is_empty() { " · " a href={ "#cluster-" (cluster) } { "nodes of " (cluster) } }
            }
            @if !wrong.more.is_empty() {
                details {
                    summary { "and " (wrong.more.len()) " more of the same" }
                    ul { @for other in &wrong.more { li { (other) } } }
                }
            }
        }
    }
}
