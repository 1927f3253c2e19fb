//! Alerts about a server that does not run as configured: listeners that are closed or wait for their
//! address, and settings that wait for a restart.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::condition::{AlertCondition, AlertKind, sanitize_line};

/// `errors` has one sentence per failed address, and `since` is Unix time.
pub fn closed_listener_condition(errors: &[Arc<str>], since: Duration) -> Option<AlertCondition> {
    let summary = || sanitize_line(&format!("one or more listeners failed to start: {}", errors.join("; ")));
    (!errors.is_empty()).then(|| AlertCondition::server_wide(AlertKind::ListenerClosed, summary(), since))
}

/// `missing` holds each listen address that the machine lacks, with the Unix time since which it has been
/// missing.
pub fn missing_address_condition(missing: &[(SocketAddr, Duration)]) -> Option<AlertCondition> {
    let since = missing.iter().map(|(_, since)| *since).min()?;
    let addresses: Vec<String> = missing.iter().map(|(address, _)| format!("`{address}`")).collect();
    let subject = if missing.len() == 1 { "a listen address is" } else { "listen addresses are" };
    let summary = format!("{subject} not assigned to this machine: {}", addresses.join(", "));
    Some(AlertCondition::server_wide(AlertKind::AddressMissing, sanitize_line(&summary), since))
}

/// `since` is the Unix time of the first reload that changed such `settings`.
pub fn pending_restart_condition(settings: &[&str], since: Duration) -> Option<AlertCondition> {
    let summary = || format!("restart required to apply changes to {}", settings.join(", "));
    (!settings.is_empty()).then(|| AlertCondition::server_wide(AlertKind::RestartRequired, summary(), since))
}
