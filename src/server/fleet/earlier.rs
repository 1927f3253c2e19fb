//! Tells servers that still run the previous release which alerts this server has delivered, and reads what they tell:
//! a number for each alert at each receiver. Once no fleet has such servers, this file can go.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use super::sent::Sending;
use crate::dns::wire::digest::stable_digest;
use crate::insight::alert::notification::{Alert, AlertEvent, Notification};
use crate::io::fleet::members::FleetMember;

/// The key under which a server tells which alerts it has delivered.
const TOLD: &str = "told";
/// The key under which a server tells the incidents of the alerts that it has delivered.
const INCIDENTS: &str = "incidents";
/// The most alerts in the value of [`TOLD`], and in that of [`INCIDENTS`].
const TOLD_MAX: usize = 400;

/// The number of an alert at a courier: a digest of the courier's name, the alert's identity and the event.
fn known_by(courier: &str, alert: &Alert, event: Option<AlertEvent>) -> u64 {
    stable_digest([format!("{courier} {event:?} {}", alert.identity.digest_text()).as_bytes()])
}

/// The values that tell servers of the previous release which alerts this server has delivered.
pub(super) fn told(sent: &VecDeque<Sending>, now: Instant) -> BTreeMap<String, String> {
    let ids = |sending: &Sending, event: Option<AlertEvent>| -> Vec<u64> {
        let Sending { notification, to, .. } = sending;
        let of = |courier| notification.alerts.iter().map(move |alert| known_by(courier, alert, event));
        to.iter().flat_map(|(courier, _)| of(courier)).collect()
    };
    let delivered = sent.iter().rev().filter(|sending| !sending.is_underway && sending.is_recent(now));
    let told = delivered.flat_map(|sending| ids(sending, Some(sending.notification.event)));
    let told: Vec<String> = told.take(TOLD_MAX).map(|id| format!("{id:x}")).collect();
    let standing = sent.iter().rev().filter(|sending| sending.stands());
    let incidents = standing.flat_map(|sending| {
        let incident = sending.notification.incident.clone().unwrap_or_default();
        ids(sending, None).into_iter().map(move |id| (id, Arc::clone(&incident)))
    });
    let incidents: BTreeMap<u64, Arc<str>> = incidents.take(TOLD_MAX).collect();
    let incidents = serde_json::to_string(&incidents).unwrap_or_default();
    BTreeMap::from([(TOLD.to_owned(), told.join(" ")), (INCIDENTS.to_owned(), incidents)])
}

/// The alerts that servers of the previous release have delivered, and the incidents of these alerts.
#[derive(Default)]
pub(super) struct Earlier {
    told: BTreeSet<u64>,
    incidents: BTreeMap<u64, Arc<str>>,
}

impl Earlier {
    /// Adds the alerts and incidents that a server tells.
    pub(super) fn add(&mut self, member: &FleetMember) {
        let told = member.raw_value(TOLD).into_iter().flat_map(|told| told.split(' '));
        self.told.extend(told.filter_map(|id| u64::from_str_radix(id, 16).ok()));
        let incidents: Option<BTreeMap<_, _>> =
            member.raw_value(INCIDENTS).and_then(|text| serde_json::from_str(text).ok());
        self.incidents.extend(incidents.unwrap_or_default());
    }

    /// The incident under which servers of the previous release have delivered a notification to a receiver; `None`:
    /// they have not.
    pub(super) fn incident(&self, courier: &str, notification: &Notification) -> Option<Arc<str>> {
        let ids = |event| notification.alerts.iter().map(move |alert| known_by(courier, alert, event));
        let is_told =
            !self.told.is_empty() && ids(Some(notification.event)).all(|id| self.told.contains(&id));
        let incident = || ids(None).find_map(|id| self.incidents.get(&id).cloned());
        is_told.then(|| incident().unwrap_or_else(|| format!("fleet/{}", notification.group.name).into()))
    }
}
