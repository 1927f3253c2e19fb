//! Tracks which alert notifications the other nameservers have delivered, whichever release they run.

use std::sync::Arc;
use std::time::Instant;

use super::Fleet;
use super::legacy_notifications::LegacyDeliveries;
use super::notification_log::NOTICE_RETENTION;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::observability::alert::notification::Notification;
use steerdns_io::fleet::members::FleetMember;
use steerdns_io::fleet::notification_log::{PeerDeliveryStatus, PeerNotificationIndex, PeerNotificationLog};

/// What peers have gossiped about the notifications that they send.
#[derive(Default)]
pub(super) struct PeerDeliveries {
    current: PeerNotificationIndex,
    /// The reports of peers on the previous release.
    legacy: LegacyDeliveries,
}

impl PeerDeliveries {
    /// Reads what the peers in `fleet` have gossiped about the alert notifications that they delivered, and
    /// returns whether that has changed. A silent peer's report remains valid for [`NOTICE_RETENTION`].
    pub(super) fn refresh(&mut self, fleet: &Fleet, now: Instant) -> bool {
        let (mut logs, mut legacy) = (Vec::new(), LegacyDeliveries::default());
        let view = lock_ignore_poison(&fleet.view);
        let is_recently_seen = |member: &FleetMember| {
            member
                .last_seen
                .is_some_and(|last_seen| now.saturating_duration_since(last_seen) < NOTICE_RETENTION)
        };
        for (name, member) in view.members.iter().filter(|(_, member)| is_recently_seen(member)) {
            let Some(mut progress) = member.state.delivery_progress.clone() else {
                legacy.add_member(member);
                continue;
            };
            if !member.is_alive(now) {
                // An unreachable peer cannot report that its attempts have failed.
                progress.sending.clear();
            }
            let records = Arc::clone(&member.state.notifications);
            logs.push(PeerNotificationLog { server: Arc::clone(name), progress, records });
        }
        drop(view);
        let has_changed = self.current.update(logs) || legacy != self.legacy;
        self.legacy = legacy;
        has_changed
    }

    /// Looks up the alerts of `notification`, whose IDs are `alert_ids`, in the reports of fleet peers.
    /// Returns a function that takes the name and ID of an alert destination, and says whether a peer has
    /// delivered those alerts there or is delivering them.
    pub(super) fn status_lookup(
        &self,
        notification: &Notification,
        alert_ids: &[u64],
    ) -> impl Fn(&str, u32) -> PeerDeliveryStatus {
        let coverage = self.current.find_coverage(notification, alert_ids);
        move |name: &str, id: u32| match self.legacy.find_incident(name, notification) {
            Some(incident) => PeerDeliveryStatus::Delivered(incident),
            None => coverage.delivery_status(id),
        }
    }
}
