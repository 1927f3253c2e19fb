//! Exchanges alert delivery state with servers that use the old format, which has one ID for each alert and
//! receiver. The last release with that format is build 04c673e of 0.1.0.
//!
//! This file can be deleted once no fleet has such servers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use super::sent::SentNotification;
use crate::dns::wire::digest::stable_digest;
use crate::fleet::members::FleetMember;
use crate::observability::alert::notification::{Alert, AlertEvent, Notification};

/// The gossip key under which a server publishes the alerts that it has delivered.
const DELIVERED_KEY: &str = "told";
/// The gossip key under which a server publishes the incidents of the alerts that it has delivered.
const INCIDENTS_KEY: &str = "incidents";
/// The maximum number of alerts in the value of [`DELIVERED_KEY`], and in that of [`INCIDENTS_KEY`].
const MAX_PUBLISHED_ALERTS: usize = 400;

/// Returns the old format's ID: a digest of the notifier's name, the alert's key and the event.
fn legacy_alert_id(notifier: &str, alert: &Alert, event: Option<AlertEvent>) -> u64 {
    stable_digest([format!("{notifier} {event:?} {}", alert.identity.digest_text()).as_bytes()])
}

/// Returns the gossip values that list, in the old format, the alerts that this server has delivered.
pub(super) fn legacy_gossip_values(
    sent: &VecDeque<SentNotification>,
    now: Instant,
) -> BTreeMap<String, String> {
    let ids = |entry: &SentNotification, event: Option<AlertEvent>| -> Vec<u64> {
        let SentNotification { notification, notifiers: to, .. } = entry;
        let ids_for =
            |notifier| notification.alerts.iter().map(move |alert| legacy_alert_id(notifier, alert, event));
        to.iter().flat_map(|(notifier, _)| ids_for(notifier)).collect()
    };
    let delivered = sent.iter().rev().filter(|entry| !entry.is_in_flight && entry.is_recent(now));
    let delivered_ids = delivered.flat_map(|entry| ids(entry, Some(entry.notification.event)));
    let delivered_ids: Vec<String> =
        delivered_ids.take(MAX_PUBLISHED_ALERTS).map(|id| format!("{id:x}")).collect();
    let firing = sent.iter().rev().filter(|entry| entry.is_firing());
    let incidents = firing.flat_map(|entry| {
        let incident = entry.notification.incident.clone().unwrap_or_default();
        ids(entry, None).into_iter().map(move |id| (id, Arc::clone(&incident)))
    });
    let incidents: BTreeMap<u64, Arc<str>> = incidents.take(MAX_PUBLISHED_ALERTS).collect();
    let incidents = serde_json::to_string(&incidents).unwrap_or_default();
    BTreeMap::from([
        (DELIVERED_KEY.to_owned(), delivered_ids.join(" ")),
        (INCIDENTS_KEY.to_owned(), incidents),
    ])
}

/// The alerts that servers with the old format have delivered, and their incidents.
#[derive(Debug, Default, PartialEq)]
pub(super) struct LegacyDeliveries {
    delivered_ids: BTreeSet<u64>,
    incidents: BTreeMap<u64, Arc<str>>,
}

impl LegacyDeliveries {
    pub(super) fn add_member(&mut self, member: &FleetMember) {
        let delivered_ids =
            member.raw_value(DELIVERED_KEY).into_iter().flat_map(|delivered_ids| delivered_ids.split(' '));
        self.delivered_ids.extend(delivered_ids.filter_map(|id| u64::from_str_radix(id, 16).ok()));
        let incidents: Option<BTreeMap<_, _>> =
            member.raw_value(INCIDENTS_KEY).and_then(|text| serde_json::from_str(text).ok());
        self.incidents.extend(incidents.unwrap_or_default());
    }

    /// Returns the incident under which a legacy server delivered `notification` through `notifier`, if any
    /// did.
    pub(super) fn find_incident(&self, notifier: &str, notification: &Notification) -> Option<Arc<str>> {
        let ids =
            |event| notification.alerts.iter().map(move |alert| legacy_alert_id(notifier, alert, event));
        let is_delivered = !self.delivered_ids.is_empty()
            && ids(Some(notification.event)).all(|id| self.delivered_ids.contains(&id));
        let incident = || ids(None).find_map(|id| self.incidents.get(&id).cloned());
        is_delivered
            .then(|| incident().unwrap_or_else(|| format!("fleet/{}", notification.group.name).into()))
    }
}
