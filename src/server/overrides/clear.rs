//! Decides which overrides a `clear` ends, and describes that.

use std::sync::Arc;

use super::{MAX_LISTED_TARGETS, failback, resolve_overridden_target, start_time};
use steerdns_core::authority::publisher::Publisher;
use steerdns_core::base::text::format_list;
use steerdns_core::base::time::duration_to_millis;
use steerdns_core::health::overrides::{ClearScope, NodeSelector, OverrideChange, RuntimeOverride};
use steerdns_io::admin::error::AdminError;
use steerdns_io::clock::unix_now;

/// Returns the change and its summary. Scheduled overrides are canceled only if there is nothing else to clear.
pub(super) fn prepare_clear(
    publisher: &Publisher,
    raw_target: NodeSelector,
    scope: ClearScope,
) -> Result<(OverrideChange, String), AdminError> {
    let inventory = &publisher.plan().inventory;
    let overrides = publisher.overrides();
    let is_in_scope = |entry: &&Arc<RuntimeOverride>| scope.includes(entry.identity());
    let mut existing: Vec<&NodeSelector> = Vec::new();
    for entry in overrides.active_overrides().chain(overrides.scheduled_overrides()).filter(is_in_scope) {
        if !existing.contains(&&entry.target) {
            existing.push(&entry.target);
        }
    }

    // Try the target as given first, because its nodes may have been removed from the configuration.
    let resolved = resolve_overridden_target(&raw_target, inventory, overrides.active_overrides()).ok();
    let bound = overrides.find_bound_target(&raw_target, inventory);
    let resolved_bound = resolved.as_ref().and_then(|target| overrides.find_bound_target(target, inventory));
    let mut candidates = [Some(&raw_target), bound, resolved.as_ref(), resolved_bound].into_iter().flatten();
    let matched = candidates.find_map(|target| target.find_among(existing.iter().copied()));

    let failbacks = failback::describe_failbacks(publisher, &raw_target, scope);
    let Some(target) = matched else {
        if failbacks.is_empty() {
            return Err(AdminError::not_found(describe_missing_override(&raw_target, scope, &existing)));
        }
        return Ok((OverrideChange::Clear(raw_target.clone(), scope), failbacks.join("\n")));
    };

    let active = overrides.active_overrides().filter(is_in_scope);
    let (cleared, remaining): (Vec<_>, Vec<_>) = active.partition(|entry| entry.target == *target);
    let mut scope = scope;
    if !cleared.is_empty() || !failbacks.is_empty() {
        let starts = cleared.iter().filter_map(|entry| entry.identity().start_unix_ms);
        scope = scope.started_by(starts.fold(duration_to_millis(unix_now()), u64::max));
    }

    let mut lines = Vec::new();
    if !cleared.is_empty() {
        // Two members, or an earlier release, may have stored another spelling too.
        let twin = target.find_among(remaining.iter().map(|entry| &entry.target));
        let has_other =
            overrides.active_overrides().any(|entry| entry.target == *target && !is_in_scope(&entry));
        lines.push(match twin.or(bound.filter(|earlier| *earlier != target)) {
            Some(other) => format!("{target}: override cleared; the override on `{other}` still applies"),
            None if has_other => format!("{target}: override cleared; its other override still applies"),
            None if target.is_market() => format!("{target}: override cleared"),
            None => format!("{target}: override cleared; health checks apply again"),
        });
    }

    // The history stores only the first line.
    let mut scheduled: Vec<_> =
        overrides.scheduled_overrides().filter(|entry| entry.target == *target).collect();
    scheduled.sort_by_key(|entry| !scope.includes(entry.identity()));
    for entry in scheduled {
        let verb = if scope.includes(entry.identity()) { "canceled" } else { "kept" };
        let start = entry.scheduled_start.map(|start| start_time::format_start_time(start.unix_ms));
        let kind = entry.kind.keyword();
        lines.push(format!(
            "{target}: {verb} the `{kind}` override scheduled for {}",
            start.unwrap_or_default()
        ));
    }
    lines.extend(failbacks);
    Ok((OverrideChange::Clear(target.clone(), scope), lines.join("\n")))
}

fn describe_missing_override(target: &NodeSelector, scope: ClearScope, existing: &[&NodeSelector]) -> String {
    match scope {
        ClearScope::Starting(_) => format!("this override of `{target}` has already ended"),
        _ if !existing.is_empty() => {
            format!("no override found for `{target}`; overrides exist for {}", format_target_list(existing))
        }
        ClearScope::Local(_) => "this nameserver has no local overrides (set with `--local`)".into(),
        ClearScope::All => "no overrides are set".into(),
        ClearScope::Fleet(_) | ClearScope::StartedBy(_) => "no overrides are in effect".into(),
    }
}

/// Formats node selectors as a list for a message, naming the first few and counting the rest.
fn format_target_list(targets: &[&NodeSelector]) -> String {
    let first: Vec<String> = targets.iter().take(MAX_LISTED_TARGETS).map(ToString::to_string).collect();
    match targets.len().saturating_sub(MAX_LISTED_TARGETS) {
        0 => format_list(&first, "and"),
        more => format!("{} and {more} more (see `steerdns overrides`)", format_list(&first, "and")),
    }
}
