//! Renders the dashboard's controls for draining nodes and clearing overrides.
//!
//! Each control is a link to a page with the predicted effect (`effect`) and a confirmation form (`form`).
//! `actions.js` shows that page in a dialog.

pub(crate) mod effect;
pub(crate) mod form;

use maud::{Markup, html};

use super::DashboardData;
use crate::admin::override_preview::OverrideAction;
use steerdns_core::observability::alert::display_state::DisplayState;
use steerdns_core::observability::status::{ClusterStatus, NodeStatus, OverrideStatus};

/// The path of the confirmation form.
pub(crate) const ACTION_PATH: &str = "/action";

/// Renders the controls in the dashboard's header: a "Read-only" label if no API token may make changes, or
/// else the "Forget token" button, with which `actions.js` discards the token that the browser remembers.
pub(super) fn render_header_actions(data: &DashboardData) -> Markup {
    html! {
        @if data.has_operate_token {
            button #forget-token .secondary.compact type="button" data-keep hidden { "Forget token" }
        } @else {
            span.small title="Draining from the dashboard requires a token with the operate role" { "Read-only" }
        }
    }
}

/// Renders the dashboard's Drain, Clear (remove the override) and Fail back buttons that apply to a cluster,
/// for its row of the cluster list and for its detail view.
pub(super) fn render_cluster_actions(data: &DashboardData, cluster: &ClusterStatus) -> Markup {
    render_target_actions(data, &cluster.cluster, cluster.effective_state(), cluster.held_back_s.is_some())
}

/// Renders the Drain and Clear (remove the override) buttons that apply to a node, for its row in the
/// dashboard's detail view of `cluster`.
pub(super) fn render_node_actions(
    data: &DashboardData,
    cluster: &ClusterStatus,
    node: &NodeStatus,
) -> Markup {
    render_target_actions(data, &format!("{}/{}", cluster.cluster, node.node), node.state, false)
}

/// Renders the Clear button in a row of the dashboard's table of operator overrides (such as drains), or
/// nothing if no token may make changes.
pub(super) fn render_override_actions(data: &DashboardData, entry: &OverrideStatus) -> Markup {
    html! { @if data.has_operate_token { (render_link(OverrideAction::Clear, "Clear", &entry.target)) } }
}

/// Renders the links that apply to the cluster or node `target`, whose health is `state`: one to drain it
/// unless it is already out of rotation by an override, and one to clear its override or, if it
/// `awaits_failback` after an outage, to return its clients.
fn render_target_actions(
    data: &DashboardData,
    target: &str,
    state: DisplayState,
    awaits_failback: bool,
) -> Markup {
    let has_override = data.status.overrides.iter().any(|entry| entry.target == target);
    let can_drain = !matches!(state, DisplayState::Drained | DisplayState::TakenOut | DisplayState::Unused);
    html! {
        @if data.has_operate_token {
            @if can_drain { (render_link(OverrideAction::Drain, "Drain", target)) }
            @if has_override { (render_link(OverrideAction::Clear, "Clear", target)) }
            @else if awaits_failback { (render_link(OverrideAction::Clear, "Fail back", target)) }
        }
    }
}

/// Renders a link, styled as a button with the text `label`, to the form that confirms `action` (drain, or
/// clear the override) for the nodes that `target` selects.
fn render_link(action: OverrideAction, label: &str, target: &str) -> Markup {
    let mut query = form_urlencoded::Serializer::new(String::new());
    let query = query.append_pair("action", action.keyword()).append_pair("target", target).finish();
    html! {
        a.button.secondary.compact href={ (ACTION_PATH) "?" (query) } data-action=(target) aria-label={ (label) " " (target) } { (label) }
    }
}
