//! What a notification is about, for readers of events and of the history.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::condition::AlertLabel;
use super::notification::{Alert, Notification};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AlertSubject {
    /// The cluster or region that the alerts share, or empty.
    pub scope: String,
    /// The [IDs](super::condition::AlertKey::id) of the alerts. Empty if there are too many to list.
    pub ids: Vec<u64>,
    /// Whether alerts of this kind are still firing in the scope.
    pub is_ongoing: bool,
    pub is_drill: bool,
    /// Selectors for the affected clusters or nodes.
    pub targets: BTreeSet<String>,
}

impl AlertSubject {
    pub fn from_notification(notification: &Notification) -> AlertSubject {
        let keys = || notification.alerts.iter().map(|alert| &alert.identity);
        let targets =
            keys().filter_map(|key| key.label(AlertLabel::Cluster).or(key.label(AlertLabel::Target)));
        AlertSubject {
            scope: notification.group.scope.as_ref().map(|scope| scope.key().to_string()).unwrap_or_default(),
            ids: keys().filter(|_| keys().len() == notification.count).map(|key| key.id()).collect(),
            is_ongoing: notification.firing > 0
                || notification.facts.is_some_and(|facts| facts.is_scope_affected),
            is_drill: notification.is_drill(),
            targets: targets.flat_map(|list| list.split(", ")).map(str::to_owned).collect(),
        }
    }

    pub fn from_alert(alert: &Alert) -> AlertSubject {
        AlertSubject { ids: vec![alert.identity.id()], is_drill: alert.is_drill, ..AlertSubject::default() }
    }
}
