//! `steerdns status --check`: reports the server's health like a monitoring plugin for Nagios or Icinga.

use std::process::ExitCode;

use steerdns_core::observability::alert::condition::AlertSeverity;
use steerdns_core::observability::status::ServerStatus;

/// The result of a monitoring plugin. Each value is its exit status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PluginState {
    Ok = 0,
    Warning = 1,
    Critical = 2,
    Unknown = 3,
}

impl PluginState {
    /// Rates the most severe problem. A server that is withdrawn or shutting down gets at least a warning,
    /// and one that is still starting is unknown.
    pub(super) fn from_status(status: &ServerStatus) -> PluginState {
        let worst = status.account.problems.iter().map(|problem| problem.severity).max();
        if status.account.is_critical() {
            PluginState::Critical
        } else if worst == Some(AlertSeverity::Warning) || status.describe_unreadiness().is_some() {
            PluginState::Warning
        } else if status.warming {
            PluginState::Unknown
        } else {
            PluginState::Ok
        }
    }

    pub(super) fn exit_code(self) -> ExitCode {
        ExitCode::from(self as u8)
    }

    /// Formats a line such as `STEERDNS WARNING - message`.
    pub(super) fn format_line(self, message: &str) -> String {
        let name = ["OK", "WARNING", "CRITICAL", "UNKNOWN"][self as usize];
        // A monitoring system reads everything after a `|` as performance data.
        let message = message.trim_end().replace(|c: char| c == '|' || c.is_control(), " ");
        format!("STEERDNS {name} - {message}\n")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn most_severe_problem_decides_the_state() {
        let rate = |severities: &[&str], mut status: Value| {
            status["headline"] = "A headline".into();
            status["wrong"] = severities.iter().map(|severity| json!({ "severity": severity })).collect();
            PluginState::from_status(&serde_json::from_value::<ServerStatus>(status).unwrap())
        };
        assert_eq!(rate(&["info"], json!({})), PluginState::Ok);
        assert_eq!(rate(&["info", "warning"], json!({})), PluginState::Warning);
        assert_eq!(rate(&["warning", "critical"], json!({ "warming": true })), PluginState::Critical);
        assert_eq!(rate(&[], json!({ "shutting_down": true })), PluginState::Warning);
        assert_eq!(rate(&[], json!({ "warming": true })), PluginState::Unknown);
    }

    #[test]
    fn output_is_one_line_without_performance_data() {
        assert_eq!(PluginState::Critical.format_line("a|b\nc\n"), "STEERDNS CRITICAL - a b c\n");
    }
}
