//! Renders the health check results of one node.

use maud::{Html, html};

use super::format::{format_duration, render_message};
use steerdns_core::observability::alert::display_state::DisplayState;
use steerdns_core::observability::status::{TargetStatus, format_client_count};

/// The values are in order of first appearance.
pub(super) fn distinct_values<'t>(
    targets: &[&'t TargetStatus],
    field: impl Fn(&'t TargetStatus) -> &'t str,
) -> Vec<&'t str> {
    let mut values: Vec<&str> = Vec::new();
    for value in targets.iter().map(|target| field(target)) {
        if !values.contains(&value) {
            values.push(value);
        }
    }
    values
}

/// Groups the `targets` that are not up or report a failure by state, cause, and whether they are held down
/// for flapping.
fn group_by_problem<'t>(targets: &[&'t TargetStatus]) -> Vec<Vec<&'t TargetStatus>> {
    let mut groups: Vec<Vec<&TargetStatus>> = Vec::new();
    let problem = |target: &'t TargetStatus| {
        (target.display_state(), &target.health.cause, target.health.held_down_for_s.is_some())
    };
    for target in targets
        .iter()
        .filter(|target| target.health.verdict != DisplayState::Up || target.health.cause.is_some())
    {
        match groups.iter_mut().find(|group| problem(group[0]) == problem(target)) {
            Some(group) => group.push(target),
            None => groups.push(vec![target]),
        }
    }
    groups
}

/// `targets` has one status for each combination of the node's addresses and health checks.
pub(super) fn render_check_results(targets: &[&TargetStatus]) -> Html {
    let problems = group_by_problem(targets);
    let address_count = distinct_values(targets, |target| &target.address).len();
    let healthy_secs = targets.iter().map(|target| target.health.age_s).min().unwrap_or(0);
    let unprobeable =
        targets.iter().filter(|target| target.follows_other_family).map(|target| &target.address);
    let unprobeable: std::collections::BTreeSet<_> = unprobeable.collect();
    let expiring = targets.iter().filter(|target| target.certificate_ends_soon == Some(true));
    html! {
        ul.said {
            @for group in &problems {
                @let target = group[0];
                li {
                    b { (distinct_values(group, |target| &target.check).join(" and ")) }
                    @let failing = distinct_values(group, |target| &target.address);
                    @if failing.len() < address_count { @for address in failing { " " code { (address) } } }
                    ": " (target.display_state().display_name()) " for " (format_duration(target.health.age_s))
                    @if let Some(cause) = &target.health.cause { ", " @if target.is_only_held_down { "last error: " } q { (render_message(cause)) } }
                    @if let Some(remaining_secs) = target.health.held_down_for_s { ", flapping (hold-down ends in " (format_duration(remaining_secs)) ")" }
                    @if let Some(notice) = target.rotation_notice() { "; " (notice) }
                }
            }
            @if problems.is_empty() { li.quiet { "Passing for " (format_duration(healthy_secs)) } }
            @if let Some(pinned) = targets.iter().find_map(|target| target.active_override.as_ref()) { li { "Override " b { (pinned.verdict) } ": " (render_message(&pinned.why)) } }
            @if let Some(clients) = targets.iter().filter_map(|target| target.clients).max() { li { (format_client_count(clients)) } }
            @if let Some(warning) = targets.iter().find_map(|target| target.warning.as_ref()) { li { "Warning: " q { (render_message(warning)) } } }
            @if let Some(notice) = expiring.min_by_key(|target| target.certificate_expires_in_s).and_then(|target| target.certificate_notice()) { li { "Certificate " (notice) } }
            @for address in unprobeable { li { code { (address) } " cannot be probed, so it follows the other address family" } }
        }
    }
}
