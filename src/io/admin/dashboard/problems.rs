//! Renders the dashboard section for current problems and their impact on viewers.

use maud::{Markup, html};

use super::format::{date_part, format_percent, time_part};
use super::{render_heading, render_state};
use steerdns_core::authority::impact::coverage_map::CoverageMap;
use steerdns_core::observability::alert::condition::{AlertLabel, AlertSeverity};
use steerdns_core::observability::alert::manager::AlertStage;
use steerdns_core::observability::alert::summary::{ActiveProblem, ProblemSummary};
use steerdns_core::observability::status::ServerStatus;

/// Returns the browser tab's title. It includes the server's name because several dashboards may be open.
pub(super) fn tab_title(status: &ServerStatus) -> String {
    let server = status.server.as_deref().unwrap_or("steerdns");
    match status.account.problem_count() {
        0 => format!("Healthy · {server}"),
        1 => format!("1 problem · {server}"),
        count => format!("{count} problems · {server}"),
    }
}

/// Returns the browser tab's icon as a data URL, which shows whether there are problems.
pub(super) fn favicon_url(summary: &ProblemSummary) -> &'static str {
    match summary.problem_count() {
        0 => {
            "data:image/svg+xml,%3Csvg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 16 16'%3E%3Ccircle cx='8' cy='8' r='6' fill='%23418a6f'/%3E%3C/svg%3E"
        }
        _ => {
            "data:image/svg+xml,%3Csvg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 16 16'%3E%3Cpath d='M3 3l10 10M13 3L3 13' stroke='%23d0413a' stroke-width='4'/%3E%3C/svg%3E"
        }
    }
}

/// Renders the dashboard's summary of the server's health: a headline, all current problems, and the resolved
/// alerts whose resolution notification has not been sent yet. `map`, if given, adds the share of clients
/// affected.
pub(super) fn render_problems(status: &ServerStatus, map: Option<&CoverageMap>) -> Markup {
    let summary = &status.account;
    let has_problems = summary.problem_count() > 0;
    let (title, viewers) = match &*summary.headline {
        "" => (&summary.viewers, ""),
        _ => (&summary.headline, &*summary.viewers),
    };
    let resolving: Vec<&ActiveProblem> =
        status.alerts.iter().filter(|alert| alert.stage == AlertStage::Ending).collect();
    html! {
        div.verdict.well[!has_problems && !status.warming].ill[has_problems] {
            (render_heading(title, "/status"))
            @if !viewers.is_empty() { p { (viewers) "." } }
            @if let Some(line) = status.describe_unreadiness() { p.refused { (line) "." } }
            @if let Some(map) = map { (render_client_impact(map, has_problems && summary.are_viewers_served())) }
        }
        @if !summary.problems.is_empty() { ol.things { @for problem in &summary.problems { li id=(element_id(problem)) { (render_problem(problem)) } } } }
        @if !resolving.is_empty() { h3.quiet { "Resolved" } ol.things { @for problem in resolving { li id=(element_id(problem)) { (render_problem(problem)) } } } }
    }
}

/// Renders the share of clients that get no answer or get nodes that are down, for the service that the world
/// map `map` shows. If there are none, `confirm_healthy` adds a line that says so.
fn render_client_impact(map: &CoverageMap, confirm_healthy: bool) -> Markup {
    let service = format!("{} {}", super::format::strip_trailing_dot(&map.service), map.family);
    html! {
        @if map.unanswered > 0.0 { p.refused { (format_percent(map.unanswered)) " of clients for " (service) " get no answer." } }
        @if map.dead > 0.0 { p.refused { (format_percent(map.dead)) " of clients for " (service) " are sent to nodes that are down." } }
        @if confirm_healthy && map.unanswered + map.dead == 0.0 { p { "All clients for " (service) " are sent to healthy nodes." } }
    }
}

/// Returns the HTML ID of an alert's entry, which `page.js` uses to find it after a refresh.
fn element_id(problem: &ActiveProblem) -> String {
    std::iter::once(&*problem.alert)
        .chain(problem.labels.values().map(|value| &**value))
        .collect::<Vec<_>>()
        .join("-")
}

/// Renders a dashboard entry for one problem that the server has detected, with its alert severity, start
/// time and impact on clients.
fn render_problem(problem: &ActiveProblem) -> Markup {
    let is_resolved = problem.stage == AlertStage::Ending;
    let (icon, label) = match problem.severity {
        _ if is_resolved => ("up", "resolved"),
        AlertSeverity::Critical => ("down", "critical"),
        AlertSeverity::Warning => ("partly", "warning"),
        AlertSeverity::Info => ("unknown", "info"),
    };
    let cluster = problem.label(AlertLabel::Cluster);
    html! {
        (render_state(icon, label))
        div {
            p { (problem.summary) }
            p.small {
                "Since " time datetime=(problem.since) title=(date_part(&problem.since)) { (time_part(&problem.since)) " UTC" }
                @if is_resolved { " · resolved, notification pending" } @else { " · clients " (problem.viewers.description()) }
                @if problem.stage == AlertStage::Pending { " · alert pending" }
                @if !cluster.is_empty() { " · " a href={ "#cluster-" (cluster) } { "view nodes in " (cluster) } }
            }
            @if !problem.more.is_empty() {
                details {
                    summary { "and " (problem.more.len()) " more" }
                    ul { @for other in &problem.more { li { (other) } } }
                }
            }
        }
    }
}
