//! The part of [`crate::observability::legacy`] that reads alerts from the state file.

pub(crate) const DRILL_PREFIX: &str = "this is a drill: ";

pub(super) fn is_drill_summary(summary: &str) -> bool {
    summary.starts_with(DRILL_PREFIX)
}

pub(super) fn quotes_alert(summary: &str, alert_summary: &str) -> bool {
    summary.trim_start_matches("resolved: ").starts_with(alert_summary)
}
