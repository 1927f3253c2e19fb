//! Renders the dashboard: one HTML document that works without JavaScript. `page.js` refreshes it by fetching
//! it again.
//!
//! ```text
//! problems         current problems and their impact on viewers
//! totals           the numbers of clusters and nodes in rotation, and of reachable nameservers
//! clusters         the list of clusters; `traffic` renders their shares, load and failovers
//! cluster_detail   the view of one cluster (`/?cluster=sin`), with its `nodes` and their `checks`
//! graphs           graphs and health timelines
//! map              which cluster serves which locations, and where queries come from
//! explain          the answer that a client gets, with all reasons
//! events           recent events; `overrides` and `drill` have their own sections
//! actions          controls that drain nodes and clear overrides
//! players          throughput as reported by viewers' players
//! fleet            the other nameservers, and whether they agree
//! ```
//! The whole state of a view is in its URL (`params`). Every list has a limit or pages (`list`), so the size
//! of the document does not grow with the configuration. `health` decides the label of a cluster or node.
//!
//! `report` is a separate page, which `steerdns report` prints.
//!
//! Each section shows the JSON of a route and links to it. Untrusted text (a node's failure message, a name
//! that a user typed) is escaped by maud, and [`CSP`] stops the browser from running any script but ours.

pub(super) mod actions;
mod checks;
mod cluster_detail;
mod clusters;
mod drill;
mod events;
mod explain;
mod fleet;
mod format;
mod graphs;
mod health;
mod list;
mod machines;
mod map;
mod nodes;
mod overrides;
mod params;
mod players;
mod problems;
mod report;
mod totals;
mod traffic;

use maud::{DOCTYPE, Html, html};
use serde_json::Value;

pub use self::events::{MAX_DASHBOARD_EVENTS, is_minor_verdict_change, strip_digits};
pub use self::graphs::RecordedData;
pub use self::params::DashboardParams;
pub use self::players::format_throughput;
pub use self::report::render_report_html;

use self::format::{format_count, format_duration, render_message, time_part};
use crate::admin::responses::DrillStatus;
use steerdns_core::authority::impact::coverage_map::CoverageMap;
use steerdns_core::observability::alert::condition::git_sync::short_commit_id;
use steerdns_core::observability::explain::AnswerExplanation;
use steerdns_core::observability::status::ServerStatus;
use steerdns_core::topology::geo::embedded::BuiltinTable;

/// The style sheet, joined from its parts so that it takes one request.
pub(crate) const STYLESHEET: &str =
    concat!(include_str!("page.css"), include_str!("graphs.css"), include_str!("actions.css"));
/// The script, joined from its parts. They share one global scope.
pub(crate) const SCRIPT: &str =
    concat!(include_str!("page.js"), include_str!("graphs.js"), include_str!("actions.js"));
/// The dashboard's Content Security Policy (CSP 3): the browser may load its style sheet and script, and send
/// requests to this listener.
pub const CSP: &str = "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; img-src data:; form-action 'self'; \
                          base-uri 'none'; frame-ancestors 'none'";

/// The maximum number of services that a form lists. Others can be typed.
const MAX_LISTED_SERVICES: usize = 100;

/// The IDs and titles of the sections that the top of the overview links to.
const SECTION_LINKS: [(&str, &str); 4] =
    [("graphs", "Graphs"), ("map", "Map"), ("explain", "Query lookup"), ("events", "Events")];

/// The data shown on the dashboard. Each field names the route that it comes from.
#[derive(Debug)]
pub struct DashboardData {
    pub params: DashboardParams,
    /// `/status`
    pub status: ServerStatus,
    /// `/map`
    pub map: Result<CoverageMap, String>,
    /// `/explain`, or `None` if no name was entered.
    pub explanation: Option<Result<AnswerExplanation, String>>,
    /// `/events`, oldest first.
    pub events: Vec<Value>,
    /// `/series` and `/history`
    pub recorded: RecordedData,
    /// `/drill`, or `None` if no drill has run.
    pub drill: Option<DrillStatus>,
    /// When the data was collected (RFC 3339).
    pub timestamp: String,
    /// Whether a token with the `operate` role is configured. Otherwise, the dashboard offers no actions.
    pub has_operate_token: bool,
}

pub fn render_dashboard(data: &DashboardData) -> Html {
    let status = &data.status;
    let cluster = data.params.get("cluster");
    let title = problems::tab_title(status);
    let title = if cluster.is_empty() { title } else { format!("{cluster} · {title}") };
    let head = html! {
        link rel="icon" href=(problems::favicon_url(&status.account)) data-stale=(problems::STALE_FAVICON_URL);
        script src="page.js" defer {}
    };
    let body = html! {
        a.skip href="#wrong" { "Skip to current problems" }
        header {
            div.head { (render_header(status)) }
            p #fresh data-keep {
                span.dot aria-hidden="true" {}
                span #contact role="status" { "Last updated" } " "
                time datetime=(data.timestamp) { (time_part(&data.timestamp)) " UTC" }
                " " a #again href="" { "Refresh" }
            }
            (actions::render_header_actions(data))
        }
        main { @if cluster.is_empty() { (render_overview(data)) } @else { (cluster_detail::render_cluster_detail(data, cluster)) } }
        (render_attribution())
    };
    render_document(&title, &head, &body)
}

/// Renders a page without scripts in the style of the dashboard. `body` must contain its `main` element.
fn render_shell(title: &str, body: Html) -> Html {
    // The empty icon stops the browser from requesting /favicon.ico.
    render_document(title, &html! { link rel="icon" href="data:,"; }, &body)
}

/// `head` holds additional elements for the document's head.
fn render_document(title: &str, head: &Html, body: &Html) -> Html {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) }
                link rel="stylesheet" href="/page.css";
                (head)
            }
            body { (render_icon_definitions()) (body) }
        }
    }
}

fn render_overview(data: &DashboardData) -> Html {
    let status = &data.status;
    let services: Vec<&str> = status.services.iter().map(|service| &*service.service).collect();
    html! {
        nav.trail #sections aria-label="Sections" {
            @for (id, title) in SECTION_LINKS { a href={ "#" (id) } { (title) } }
        }
        section #wrong { (problems::render_problems(data)) }
        (totals::render_totals(data))
        section #clusters { (clusters::render_clusters(data)) }
        (graphs::render_graphs(data, None))
        div.pair #routing {
            section #map { (map::render_map_section(data)) }
            section #explain {
                (explain::render_form(&data.params, &services))
                div #explained aria-live="polite" { (explain::render_explanation(data.explanation.as_ref(), &data.params)) }
            }
        }
        @if let Some(fleet) = status.parse_fleet() { section #fleet { (fleet::render_fleet(&fleet)) } }
        div.pair #activity {
            section #events { (events::render_events(data, None)) }
            div.stack {
                section #overrides { (overrides::render_overrides(data, &[])) }
                section #drill { (drill::render_drill(data.drill.as_ref())) }
                @if let Some(players) = status.players.as_ref().filter(|players| !players.is_empty()) {
                    section #players { (players::render_players(players)) }
                }
            }
        }
    }
}

/// Renders the link that the license of the built-in region table requires on pages that use its data.
fn render_attribution() -> Html {
    let about = BuiltinTable::Regions.info();
    html! {
        @if let Some((text, url)) = about.link {
            footer { "Built-in region table: " a href=(url) rel="noreferrer" { (text) } " (" (about.license) ")" }
        }
    }
}

fn render_header(status: &ServerStatus) -> Html {
    html! {
        h1 { a href="/" { "steerdns" } @if let Some(server) = &status.server { " " b { (server) } } }
        p.facts {
            span { "uptime " (format_duration(status.uptime_s)) }
            span { "configuration loaded " (format_duration(status.loaded_s_ago)) " ago" }
            @if let Some(commit) = &status.commit {
                span { "commit " code { (short_commit_id(&commit.id)) } @if commit.modified { " (modified)" } }
            }
            span { (format_count(status.answered, "query answered", "queries answered")) }
        }
    }
}

/// Renders the SVG definitions of the state icons. States must not differ by color alone.
fn render_icon_definitions() -> Html {
    html! {
        svg.symbols aria-hidden="true" {
            symbol id="s-up" viewBox="0 0 16 16" { circle cx="8" cy="8" r="5" {} }
            symbol id="s-partly" viewBox="0 0 16 16" {
                circle.line cx="8" cy="8" r="5" {}
                path d="M8 3a5 5 0 0 0 0 10z" {}
            }
            symbol id="s-doubt" viewBox="0 0 16 16" {
                path.line d="M8 2.5 14 13H2z" {}
                path.line d="M8 6.5v3M8 11v.4" {}
            }
            symbol id="s-down" viewBox="0 0 16 16" { path.line.thick d="M3.5 3.5l9 9M12.5 3.5l-9 9" {} }
            symbol id="s-drain" viewBox="0 0 16 16" { path.line d="M8 2.5v8M4.5 7.5 8 11l3.5-3.5M3 13.5h10" {} }
            symbol id="s-unknown" viewBox="0 0 16 16" { circle.line.dashed cx="8" cy="8" r="5" {} }
        }
    }
}

/// Renders the icon named `state`, such as `up` or `down`, followed by `label`.
fn render_state(state: &str, label: &str) -> Html {
    html! { span class={ "state " (state) } { svg aria-hidden="true" { use href={ "#s-" (state) } {} } (label) } }
}

/// Renders a section heading with a link to `json_url`, the route that serves the section's data. An empty
/// URL omits the link.
fn render_heading(title: &str, json_url: &str) -> Html {
    html! { h2 { (render_message(title)) @if !json_url.is_empty() { " " a.twin href=(json_url) title="View this data as JSON" { "JSON" } } } }
}
