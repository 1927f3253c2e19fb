//! Renders the dashboard section for current problems and their impact on viewers.

use maud::{Html, html};

use super::format::{date_part, format_count, format_percent, render_message, strip_trailing_dot, time_part};
use super::list::{ListPage, SearchTerms, render_search_field};
use super::nodes::HOLD_DOWN_NOTICE;
use super::{DashboardData, DashboardParams, render_heading, render_state};
use steerdns_core::authority::impact::coverage_map::CoverageMap;
use steerdns_core::observability::alert::condition::{AlertLabel, AlertSeverity};
use steerdns_core::observability::alert::manager::AlertStage;
use steerdns_core::observability::alert::summary::{ActiveProblem, ProblemSummary};
use steerdns_core::observability::status::{ClusterStatus, ServerStatus};

/// The number of problems on one page. More would push the clusters off the screen.
const PROBLEMS_PER_PAGE: usize = 5;
/// The maximum number of further alerts that are listed for one problem, such as for its other addresses.
const MAX_RELATED_ALERTS: usize = 10;
/// The tab's icon while `page.js` cannot reach the server.
pub(super) const STALE_FAVICON_URL: &str = "data:image/svg+xml,%3Csvg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 16 16'%3E%3Ccircle cx='8' cy='8' r='6' fill='none' stroke='%23888' stroke-width='2' stroke-dasharray='3 2'/%3E%3C/svg%3E";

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

pub(super) fn render_problems(data: &DashboardData) -> Html {
    let status = &data.status;
    let summary = &data.status.account;
    let has_problems = summary.problem_count() > 0;
    let is_minor = has_problems
        && summary.are_viewers_served()
        && summary.problems.iter().all(|problem| problem.severity != AlertSeverity::Critical);
    let (title, viewers) = match &*summary.headline {
        "" => (&summary.viewers, ""),
        _ => (&summary.headline, &*summary.viewers),
    };
    html! {
        div.verdict.well[!has_problems && !status.warming].ill[has_problems].minor[is_minor] {
            (render_heading(title, "/status"))
            @if !viewers.is_empty() { p { (render_message(viewers)) "." } }
            @if let Some(line) = status.describe_unreadiness() { p.refused { (render_message(&line)) "." } }
            @if let Ok(map) = &data.map { (render_client_impact(map, has_problems && summary.are_viewers_served())) }
        }
        (render_problem_list(data, None))
    }
}

/// Renders one page of the problems (of `cluster`, if given), most severe first, followed by the resolved
/// alerts whose notification has not been sent yet.
pub(super) fn render_problem_list(data: &DashboardData, cluster: Option<&ClusterStatus>) -> Html {
    let status = &data.status;
    let params = &data.params;
    let resolved = status.alerts.iter().filter(|alert| alert.stage == AlertStage::Ending);
    let mut problems: Vec<&ActiveProblem> = status.account.problems.iter().chain(resolved).collect();
    if let Some(cluster) = cluster {
        problems.retain(|problem| cluster.has_name(problem.label(AlertLabel::Cluster)));
    }

    let total = problems.len();
    let search = SearchTerms::parse(params.get("problem"));
    problems.retain(|problem| {
        let region = problem.region.as_deref().unwrap_or_default();
        let fields = [problem.summary.as_str(), &*problem.alert, severity_badge(problem).1, region];
        search.matches(fields.into_iter().chain(problem.more.iter().map(String::as_str)))
    });

    let page = ListPage::new(&problems, params, "problems", PROBLEMS_PER_PAGE);
    let (active, resolved) =
        page.items.split_at(page.items.partition_point(|problem| problem.stage != AlertStage::Ending));
    let render_items = |items: &[&ActiveProblem]| {
        html! { ol.things { @for problem in items { li id=(element_id(problem)) { (render_problem(problem, status, params)) } } } }
    };

    html! {
        @if total > PROBLEMS_PER_PAGE || !params.get("problem").is_empty() {
            form.filters #problem-search method="get" action="/#wrong" role="search" aria-label="Problems" {
                (render_search_field(params, "problem", "Search problems", "Severity, alert, region or any text"))
                button.secondary { "Search" }
                (params.render_hidden_fields(&["problem", "problems"]))
                p.small role="status" { @if problems.len() < total { (problems.len()) " of " (format_count(total as u64, "problem", "problems")) "." } }
            }
        }
        @if !active.is_empty() { (render_items(active)) }
        @if !resolved.is_empty() { h3.quiet { "Resolved" } (render_items(resolved)) }
        (page.render_links(params, "problems", "wrong"))
    }
}

/// Renders the share of address space that gets no answer or down nodes. If there is none, `confirm_healthy`
/// adds a line that says so.
fn render_client_impact(map: &CoverageMap, confirm_healthy: bool) -> Html {
    let service = format!(
        "{} over {}",
        strip_trailing_dot(&map.service),
        if map.family == "A" { "IPv4" } else { "IPv6" }
    );
    html! {
        @if map.unanswered > 0.0 { p.refused { "Clients in " (format_percent(map.unanswered)) " of the address space get no answer for " (service) "." } }
        @if map.dead > 0.0 { p.refused { "Clients in " (format_percent(map.dead)) " of the address space are sent to nodes that are down for " (service) "." } }
        @if confirm_healthy && map.unanswered + map.dead == 0.0 { p { "All clients that reach " (service) " get healthy nodes." } }
    }
}

/// `page.js` uses this ID to find the entry after a refresh.
fn element_id(problem: &ActiveProblem) -> String {
    std::iter::once(&*problem.alert)
        .chain(problem.labels.values().map(|value| &**value))
        .collect::<Vec<_>>()
        .join("-")
}

/// Returns the icon name and the label for a problem's severity, or for `resolved` if it has ended.
fn severity_badge(problem: &ActiveProblem) -> (&'static str, &'static str) {
    match problem.severity {
        _ if problem.stage == AlertStage::Ending => ("up", "resolved"),
        AlertSeverity::Critical => ("down", "critical"),
        AlertSeverity::Warning => ("partly", "warning"),
        AlertSeverity::Info => ("unknown", "info"),
    }
}

/// The alert of such a node still quotes its last failure.
fn is_node_held_down(problem: &ActiveProblem, status: &ServerStatus) -> bool {
    let clusters =
        status.clusters.iter().filter(|cluster| cluster.has_name(problem.label(AlertLabel::Cluster)));
    let targets = clusters.flat_map(|cluster| &cluster.targets);
    let mut failed = targets
        .filter(|target| *target.node == *problem.label(AlertLabel::Node) && target.health.cause.is_some());
    failed.next().is_some_and(|target| target.is_only_held_down)
        && failed.all(|target| target.is_only_held_down)
}

fn render_problem(problem: &ActiveProblem, status: &ServerStatus, params: &DashboardParams) -> Html {
    let is_resolved = problem.stage == AlertStage::Ending;
    let (icon, label) = severity_badge(problem);
    let cluster = problem.label(AlertLabel::Cluster);
    html! {
        (render_state(icon, label))
        div {
            p { (render_message(&problem.summary)) }
            p.small {
                "Since " time datetime=(problem.since) title=(date_part(&problem.since)) { (time_part(&problem.since)) " UTC" }
                @if is_resolved { " · resolved, notification pending" } @else if let Some(impact) = status.describe_impact(problem) { " · clients " (impact) }
                @if !is_resolved && is_node_held_down(problem, status) { " · the node " (HOLD_DOWN_NOTICE) }
                @if problem.stage == AlertStage::Pending { " · alert pending" }
                @if !["", params.get("cluster")].contains(&cluster) { " · " a href=(params.cluster_url(cluster)) { "view nodes in " (cluster) } }
            }
            @if !problem.more.is_empty() && !problem.is_outage() {
                details {
                    summary { "and " (problem.more.len()) " more" }
                    ul { @for other in problem.more.iter().take(MAX_RELATED_ALERTS) { li { (render_message(other)) } } }
                    @if problem.more.len() > MAX_RELATED_ALERTS { p.small { "See the JSON for the complete list." } }
                }
            }
        }
    }
}
