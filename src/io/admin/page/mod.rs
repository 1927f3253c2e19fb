//! The operator's page: one document that is complete without JavaScript; `page.js` refreshes it by fetching it again.
//!
//! ```text
//! wrong      what is wrong, and what that means for viewers
//! map        which cluster serves which places, and where queries come from
//! clusters   clusters and their nodes, with the output of failing checks
//! explained  the answer for a client, and every reason for it
//! events     events, overrides, the last drill
//! players    what viewers get, as their players report it
//! fleet      the other nameservers, and whether they agree
//! ```
//! `report` is a page of its own, which `steerdns report` prints.
//!
//! Each part shows the JSON of a route, and links to it. Text from outside (a node's failure, a typed name) goes through maud, which
//! escapes it; and by [`POLICY`] a browser runs no script but ours.

mod clusters;
mod events;
mod explained;
mod fleet;
mod map;
mod players;
mod report;
mod shown;
mod wrong;

use maud::{DOCTYPE, Markup, html};
use serde_json::Value;

pub use self::events::{EVENTS, is_doubt, without_figures};
pub use self::players::throughput;
pub use self::report::report_page;

use self::shown::{ago, clock, counted};
use crate::insight::alert::git_sync::short_commit_id;
use crate::insight::status::ServerStatus;
use crate::io::admin::desk::MapOf;
use crate::places::geo::embedded::BuiltinTable;
use crate::serving::impact::coverage_map::CoverageMap;

/// The style sheet.
pub const STYLE: &str = include_str!("page.css");
/// The script that refreshes the page.
pub const SCRIPT: &str = include_str!("page.js");
/// What a browser may do for this page (CSP 3): load its style and its script, and send requests to this listener.
pub const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; img-src data:; form-action 'self'; \
                          base-uri 'none'; frame-ancestors 'none'";

/// The data of the page, each from the route named beside it.
#[derive(Debug)]
pub struct View {
    /// The input in the page's URL.
    pub asked: Asked,
    /// `/status`
    pub status: ServerStatus,
    /// `/map`
    pub map: Result<CoverageMap, String>,
    /// `/explain`; `None`: no name was typed.
    pub explained: Option<Result<Value, String>>,
    /// `/events`, the oldest first.
    pub events: Vec<Value>,
    /// `/drill`; `None`: there was none.
    pub drill: Option<Value>,
    /// The time of the data (RFC 3339).
    pub at: String,
}

/// The input in the page's URL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Asked {
    /// The name to explain.
    pub name: String,
    /// The client's address.
    pub client: String,
    /// `A` or `AAAA`.
    pub rtype: String,
    /// The service that the map shows, and its type: `play.live.example.com. A`.
    pub map: String,
}

impl Asked {
    /// The query string for `/explain`.
    pub fn question(&self) -> String {
        let mut query = form_urlencoded::Serializer::new(String::new());
        query
            .append_pair("name", &self.name)
            .append_pair("type", &self.rtype)
            .append_pair("client", &self.client);
        query.finish()
    }

    /// The service for the map.
    pub fn map_of(&self) -> MapOf {
        let both = self.map.split_once(' ');
        let (service, rtype) = both.map(|(service, rtype)| (service.to_owned(), rtype.to_owned())).unzip();
        MapOf { service, rtype }
    }
}

/// The page.
pub fn page(view: &View) -> Markup {
    let status = &view.status;
    let services: Vec<&str> = status.services.iter().map(|service| &*service.service).collect();
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (wrong::title(status)) }
                link rel="icon" href=(wrong::icon(&status.account));
                link rel="stylesheet" href="page.css";
                script src="page.js" defer {}
            }
            body {
                a.skip href="#wrong" { "To what is wrong" }
                (symbols())
                header {
                    div.head data-live="head" { (head(status)) }
                    p #fresh {
                        span.dot aria-hidden="true" {}
                        span #contact role="status" { "as of" } " "
                        time datetime=(view.at) { (clock(&view.at)) " UTC" }
                        " " a #again href="" { "reload" }
                    }
                }
                main {
                    section #wrong data-live="wrong" { (wrong::markup(status, view.map.as_ref().ok())) }
                    div.column {
                        section #map data-live="map" { (map::markup(view, &services)) }
                        section #clusters data-live="clusters" { (clusters::markup(status, view.map.as_ref().ok())) }
                    }
                    div.column {
                        section #explain {
                            (explained::form(&view.asked, &services))
                            div data-live="explained" aria-live="polite" { (explained::markup(view.explained.as_ref(), &view.asked)) }
                        }
                        section #events data-live="events" { (events::events(&view.events)) }
                        section #overrides data-live="overrides" { (events::overrides(&status.overrides)) }
                        section #drill data-live="drill" { (events::drill(view.drill.as_ref())) }
                        // The section is there without reports, too: `page.js` refreshes only sections that exist.
                        section #players data-live="players" {
                            @if let Some(players) = status.players.as_ref().filter(|players| !players.is_empty()) { (players::markup(players)) }
                        }
                        @if let Some(fleet) = status.parse_fleet() {
                            section #fleet data-live="fleet" { (fleet::markup(&fleet)) }
                        }
                    }
                }
                (attribution())
            }
        }
    }
}

/// The link that the license of the built-in region table requires on pages that use its data.
fn attribution() -> Markup {
    let about = BuiltinTable::Regions.info();
    html! {
        @if let Some((text, url)) = about.link {
            footer { "Built-in region table: " a href=(url) rel="noreferrer" { (text) } " (" (about.license) ")" }
        }
    }
}

/// The server's name, uptime and version of the files.
fn head(status: &ServerStatus) -> Markup {
    html! {
        h1 { a href="/" { "steerdns" } @if let Some(server) = &status.server { " " b { (server) } } }
        p.facts {
            span { "up " (ago(status.uptime_s)) }
            span { "files loaded " (ago(status.loaded_s_ago)) " ago" }
            @if let Some(commit) = &status.commit {
                span { "commit " code { (short_commit_id(&commit.id)) } @if commit.modified { ", modified" } }
            }
            span { (counted(status.answered, "answer", "answers")) }
        }
    }
}

/// The symbols of states: they must not differ by colour alone.
fn symbols() -> Markup {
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

/// A state as symbol and word.
fn state(state: &str, word: &str) -> Markup {
    html! { span class={ "state " (state) } { svg aria-hidden="true" { use href={ "#s-" (state) } {} } (word) } }
}

/// A heading with a link to `twin`, the route that has its data as JSON; empty: no link.
fn heading(title: &str, twin: &str) -> Markup {
    html! { h2 { (title) @if !twin.is_empty() { " " a.twin href=(twin) title="The same for programs" { "JSON" } } } }
}
