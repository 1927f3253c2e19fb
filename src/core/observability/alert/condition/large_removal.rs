//! Alerts for destructive configuration changes, both applied and awaiting confirmation.

use std::sync::Arc;
use std::time::Duration;

use super::{AlertCondition, AlertKind, sanitize_line};

/// What a destructive configuration change removed, or would remove.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LargeRemoval {
    /// When the change was first applied or started waiting for confirmation, as Unix time.
    pub since: Duration,
    /// A sentence that describes what is removed.
    pub description: Arc<str>,
    /// Whether the configuration comes from a git repository, which also holds the previous version.
    pub is_from_repository: bool,
    /// Whether only services with `critical = false` are affected.
    pub is_noncritical: bool,
}

impl LargeRemoval {
    pub(crate) fn rollback_command(&self) -> &'static str {
        match self.is_from_repository {
            true => "steerdns rollback --reason \"unintended removals\"",
            false => "steerdns reload --last-good",
        }
    }

    pub fn format_warning(&self) -> String {
        let rollback = self.rollback_command();
        format!(
            "destructive configuration change: {}; roll back with `{rollback}`, or confirm with \
             `{CONFIRM_COMMAND}`",
            self.description
        )
    }
}

pub const CONFIRM_COMMAND: &str = "steerdns reload --accept-losses";

/// Each summary starts with the commands to confirm or roll back the change, because a long summary is
/// truncated.
pub fn removal_conditions(
    applied: Option<&LargeRemoval>,
    pending: Option<&LargeRemoval>,
) -> impl Iterator<Item = AlertCondition> {
    let condition = |kind, removal: &LargeRemoval, prefix: String| {
        AlertCondition::server_wide(
            kind,
            sanitize_line(&format!("{prefix}: {}", removal.description)),
            removal.since,
        )
    };
    let applied = applied.map(|removal| {
        let rollback = removal.rollback_command();
        let prefix = format!(
            "a destructive configuration change was applied (roll back with `{rollback}`, or confirm with \
             `{CONFIRM_COMMAND}`)"
        );
        AlertCondition {
            is_noncritical: removal.is_noncritical,
            ..condition(AlertKind::AnswersRemoved, removal, prefix)
        }
    });
    let pending = pending.map(|removal| {
        let prefix = format!(
            "a destructive configuration change is awaiting confirmation and is not yet active (apply it \
    with `{CONFIRM_COMMAND}`)"
        );
        condition(AlertKind::ReloadHeld, removal, prefix)
    });
    applied.into_iter().chain(pending)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_summaries_keep_the_recovery_commands() {
        let description: Arc<str> = "a-long-name.live.example.com. ".repeat(50).into();
        for (is_from_repository, rollback) in [(true, "rollback --reason"), (false, "reload --last-good")] {
            let removal = LargeRemoval {
                since: Duration::ZERO,
                description: Arc::clone(&description),
                is_from_repository,
                is_noncritical: false,
            };
            let summaries: Vec<String> = removal_conditions(Some(&removal), Some(&removal))
                .map(|condition| condition.summary)
                .collect();
            assert!(
                summaries[0].contains(rollback)
                    && summaries.iter().all(|summary| summary.contains(CONFIRM_COMMAND)),
                "{summaries:?}"
            );
        }
    }
}
