//! Alerts about signed zones.

use std::sync::Arc;
use std::time::Duration;

use super::{AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SigningFault {
    pub zone: Arc<str>,
    /// [`AlertKind::ZoneUntrusted`] or [`AlertKind::KeysUnusable`].
    pub kind: AlertKind,
    /// When the fault started, as Unix time.
    pub since: Duration,
    /// A sentence that describes the fault.
    pub description: Arc<str>,
}

pub fn signing_conditions(faults: &[SigningFault]) -> impl Iterator<Item = AlertCondition> {
    faults.iter().map(|fault| {
        AlertCondition::new(
            AlertKey::with_label(fault.kind, AlertLabel::Zone, Arc::clone(&fault.zone)),
            sanitize_line(&fault.description),
            fault.since,
        )
    })
}
