//! Renders the dashboard's controls for draining nodes and clearing overrides.
//!
//! Each control is a link to a page with the predicted effect (`effect`) and a confirmation form (`form`).
//! `actions.js` shows that page in a dialog.
//!
//! | Threat | Protection |
//! | --- | --- |
//! | Another site submits the form | The only credential is the token in the request body. There are no cookies or sessions, and the password from the browser's login prompt grants only read access. The request is also rejected unless its `Sec-Fetch-Site` header, or else its `Origin` header, shows that it comes from the dashboard. An `Origin` whose hostname is in `[admin] names` is accepted on any port. |
//! | Another site links to the form | Opening the form changes nothing. A link cannot fill in the reason, the token or the confirmation. |
//! | Clickjacking | The Content Security Policy forbids framing of the dashboard and the form. |
//! | DNS rebinding | The form is rejected for unknown hostnames, like other requests. |
//! | Token guessing | Invalid tokens are rate limited and logged, as in the API. |
//! | Token disclosure | The token never appears in a URL, a log or a response. A reason that contains the token is rejected, and a form with a missing or invalid token does not repeat a reason that could be a token. A remembered token stays in the tab's memory for at most 15 minutes, and is not written to the browser's storage. |

pub(crate) mod effect;
pub(crate) mod form;

use maud::{Html, html};

use super::DashboardData;
use crate::admin::override_preview::OverrideAction;
use steerdns_core::observability::alert::display_state::DisplayState;
use steerdns_core::observability::status::{ClusterStatus, NodeStatus, OverrideStatus};

/// The path of the confirmation form.
pub(crate) const ACTION_PATH: &str = "/action";

/// Renders a "Read-only" label if no token may make changes, or else the "Forget token" button, which
/// `actions.js` handles.
pub(super) fn render_header_actions(data: &DashboardData) -> Html {
    html! {
        @if data.has_operate_token {
            button #forget-token .secondary.compact type="button" data-keep hidden { "Forget token" }
        } @else {
            span.small title="Draining from the dashboard requires a token with the operate role" { "Read-only" }
        }
    }
}

/// `name` is a cluster or a site, and `parts` are the clusters that it selects.
pub(super) fn render_cluster_actions(data: &DashboardData, name: &str, parts: &[&ClusterStatus]) -> Html {
    let mut nodes = data.status.clusters.iter().flat_map(|cluster| &cluster.nodes);
    let has_namesake = nodes.any(|node| node.node.eq_ignore_ascii_case(name));
    let target = if has_namesake { &format!("{name}/*") } else { name };

    let can_drain = parts.iter().any(|part| is_drainable(part.state));
    let awaits_failback = parts.iter().any(|part| part.held_back_s.is_some());
    let has_active_override = find_override(data, name).is_some_and(|entry| entry.begins_in_s.is_none());
    html! {
        (render_target_actions(data, can_drain.then_some(target), find_override(data, name)))
        @if data.has_operate_token && awaits_failback && !has_active_override {
            (render_link(OverrideAction::Clear, "Fail back", name, None))
        }
    }
}

/// Drain covers the node in all roles of its site. Clear ends the override of the machine, or else of this role.
pub(super) fn render_node_actions(data: &DashboardData, cluster: &ClusterStatus, node: &NodeStatus) -> Html {
    let parts = data.status.clusters.iter().filter(|part| part.site == cluster.site);
    let mut roles = parts.flat_map(|part| &part.nodes).filter(|role| role.machine == node.machine);
    let can_drain = roles.any(|role| is_drainable(role.state));

    let [machine, role] = [&cluster.site, &cluster.cluster].map(|key| format!("{key}/{}", node.node));
    let entry = find_override(data, &machine).or_else(|| find_override(data, &role));
    render_target_actions(data, can_drain.then_some(&machine), entry)
}

/// Active overrides are listed before scheduled ones.
fn find_override<'d>(data: &'d DashboardData, target: &str) -> Option<&'d OverrideStatus> {
    data.status.overrides.iter().find(|entry| entry.target == target)
}

fn is_drainable(state: DisplayState) -> bool {
    !matches!(state, DisplayState::Drained | DisplayState::TakenOut | DisplayState::Unused)
}

/// Renders nothing if no token may make changes.
pub(super) fn render_override_actions(data: &DashboardData, entry: &OverrideStatus) -> Html {
    let start = entry.begins.as_deref().unwrap_or("now");
    let label = if entry.begins_in_s.is_some() { "Cancel window" } else { "Clear" };
    html! { @if data.has_operate_token { (render_link(OverrideAction::Clear, label, &entry.target, Some(start))) } }
}

fn render_target_actions(
    data: &DashboardData,
    drain_target: Option<&str>,
    entry: Option<&OverrideStatus>,
) -> Html {
    html! {
        @if data.has_operate_token {
            @if let Some(target) = drain_target { (render_link(OverrideAction::Drain, "Drain", target, None)) }
            @if let Some(entry) = entry { (render_override_actions(data, entry)) }
        }
    }
}

fn render_link(action: OverrideAction, label: &str, target: &str, start: Option<&str>) -> Html {
    let mut query = form_urlencoded::Serializer::new(String::new());
    query.append_pair("action", action.keyword()).append_pair("target", target);
    let query = query.extend_pairs(start.map(|start| ("at", start))).finish();
    html! {
        a.button.secondary.compact href={ (ACTION_PATH) "?" (query) } data-action=(target) aria-label={ (label) " " (target) } { (label) }
    }
}
