//! Renders the pages that confirm a drain or a clear and report its result. They need no script.

use maud::{Html, html};

use super::ACTION_PATH;
use super::effect::render_effect;
use crate::admin::dashboard::format::{format_count, render_message};
use crate::admin::dashboard::render_shell;
use crate::admin::override_preview::{OverrideAction, OverridePreview};
use steerdns_core::dns::wire::digest::stable_digest;
use steerdns_core::health::overrides::MAX_TEXT_CHARS;
use steerdns_core::observability::status::OverrideStatus;

/// The durations offered for a drain, in configuration file syntax and in words.
const DURATIONS: [(&str, &str); 9] = [
    ("", "Until cleared"),
    ("15m", "15 minutes"),
    ("30m", "30 minutes"),
    ("1h", "1 hour"),
    ("2h", "2 hours"),
    ("4h", "4 hours"),
    ("12h", "12 hours"),
    ("1d", "1 day"),
    ("7d", "7 days"),
];

/// The contents of the confirmation form. The token is deliberately not part of it, so that it cannot be
/// rendered or logged.
#[derive(Clone, Debug)]
pub(crate) struct ActionForm {
    pub(crate) action: OverrideAction,
    /// The node selector, such as `sin/sin-1`.
    pub(crate) target: String,
    /// Selects one override to clear, as [`OverrideRequest::at`](crate::admin::requests::OverrideRequest::at) does.
    /// If empty, a clear keeps all scheduled overrides.
    pub(crate) start: String,
    pub(crate) reason: String,
    /// How long a drain lasts, such as `2h`. If empty, it lasts until it is cleared.
    pub(crate) duration: String,
    /// Whether the operator accepts that a service loses its last healthy node.
    pub(crate) is_confirmed: bool,
    /// What [`ActionForm::identify_override`] returned when the form was opened, or else empty.
    pub(crate) shown_override: String,
}

pub(crate) const NO_OVERRIDE: &str = "none";

impl ActionForm {
    /// Returns a digest of the overrides that a clear would end, or [`NO_OVERRIDE`].
    pub(crate) fn identify_override(&self, overrides: &[OverrideStatus]) -> String {
        let is_selected = |entry: &&OverrideStatus| match self.start.as_str() {
            "" => entry.begins_in_s.is_none(),
            start => entry.begins.as_deref().unwrap_or("now") == start,
        };
        let selected = overrides.iter().filter(|entry| entry.target == self.target).filter(is_selected);
        let fields: Vec<&str> =
            selected.flat_map(|entry| [&*entry.verdict, &*entry.who, &*entry.why]).collect();
        if fields.is_empty() {
            NO_OVERRIDE.into()
        } else {
            format!("{:x}", stable_digest(fields.iter().map(|field| field.as_bytes())))
        }
    }
}

/// A drain or a clear that is in effect.
#[derive(Clone, Debug)]
pub(crate) struct ActionResult {
    pub(crate) action: OverrideAction,
    /// The node selector, such as `sin/sin-1`.
    pub(crate) target: String,
    /// The server's reply, as `steerdns drain` or `steerdns clear` prints it.
    pub(crate) outcome: String,
    /// Whether the change was written to disk.
    pub(crate) is_saved: bool,
}

/// `error` says why the previous submission was rejected.
pub(crate) fn render_form_page(form: &ActionForm, preview: &OverridePreview, error: Option<&str>) -> Html {
    let is_drain = form.action == OverrideAction::Drain;
    let verb = match form.action {
        OverrideAction::Drain => "Drain",
        OverrideAction::Clear if form.start.is_empty() && form.shown_override == NO_OVERRIDE => "Fail back",
        OverrideAction::Clear => "Clear",
    };
    let title = format!("{verb} {}", form.target);
    let scope = if preview.is_fleet_wide { "all nameservers in the fleet" } else { "this nameserver" };

    let content = html! {
        p.quiet { "Applies to " (format_count(preview.node_count as u64, "node", "nodes")) ", on " (scope) "." }
        (render_effect(preview))
        form method="post" action=(ACTION_PATH) {
            input type="hidden" name="action" value=(form.action.keyword());
            input type="hidden" name="target" value=(form.target);
            @if !form.start.is_empty() { input type="hidden" name="at" value=(form.start); }
            @if !is_drain { input type="hidden" name="shown" value=(form.shown_override); }
            @if let Some(error) = error { p #action-error .refused role="alert" { "Error: " (render_message(error)) } }
            label.reason {
                "Reason"
                input name="why" value=(form.reason) maxlength=(MAX_TEXT_CHARS) autocomplete="off" required;
            }
            @if is_drain {
                label {
                    "Duration"
                    select name="for" {
                        @for (value, text) in DURATIONS { option value=(value) selected[form.duration == value] { (text) } }
                    }
                }
            }
            label.token {
                "Token with the operate role"
                input name="token" type="password" autocomplete="current-password" required;
            }
            // `actions.js` reveals this, because only a script can keep the token in memory.
            label.check.remember hidden { input type="checkbox"; "Remember the token in this tab for 15 minutes" }
            @if preview.removes_last_node {
                label.check {
                    input name="yes" type="checkbox" value="true" checked[form.is_confirmed] required;
                    "Drain although a service has no other healthy node"
                }
            }
            div.buttons {
                button.danger[is_drain] type="submit" { (title) }
                a.button.secondary href="/" data-close { "Cancel" }
            }
        }
    };
    render_page(&title, content)
}

pub(crate) fn render_result_page(result: &ActionResult) -> Html {
    let verb = match result.action {
        OverrideAction::Drain => "Drained",
        OverrideAction::Clear => "Cleared",
    };
    let caveat = if result.is_saved { "" } else { ", but not saved to disk" };
    let content = html! {
        ul #action-effect .outcome { @for line in result.outcome.lines() { li { (render_message(line)) } } }
        (render_close_link("Done"))
    };
    render_page(&format!("{verb} {}{caveat}", result.target), content)
}

pub(crate) fn render_notice_page(title: &str, message: &str) -> Html {
    render_page(
        title,
        html! { p #action-effect .notice { (render_message(message)) } (render_close_link("Close")) },
    )
}

/// Renders a link with the text `label` that returns to the dashboard, or closes the dialog.
fn render_close_link(label: &str) -> Html {
    html! { div.buttons { a.button href="/" data-close { (label) } } }
}

/// Renders a complete page with `title` and `content` in the element `#action`, which `actions.js` moves into
/// its dialog.
fn render_page(title: &str, content: Html) -> Html {
    let body = html! {
        header { h1 { a href="/" { "steerdns" } } }
        main.action-page { section { div #action { h2 #action-title { (title) } (content) } } }
    };
    render_shell(title, body)
}
