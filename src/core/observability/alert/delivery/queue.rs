//! The notification queue of one receiver. It is bounded, so an unreachable receiver costs little.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use crate::observability::alert::condition::AlertKind;
use crate::observability::alert::notification::{AlertEvent, Notification};
use crate::topology::cluster::CLUSTERS_MAX;

/// The maximum number of notifications queued for one receiver. An outage of all clusters may start with one
/// per cluster.
pub(crate) const MAX_PENDING_NOTIFICATIONS: usize = CLUSTERS_MAX;

/// The notifications queued for one receiver, oldest first. The exception is a firing `AllDown`, which must not
/// wait for a rate limit: it passes all other kinds, except the head of the queue, which may be in flight.
#[derive(Clone, Debug, Default)]
pub struct NotificationQueue {
    pending: VecDeque<Arc<Notification>>,
    revision: u64,
}

impl NotificationQueue {
    /// Adds a notification, and returns the notifications that were dropped if the queue is full.
    ///
    /// The first of these that exists is dropped: a whole group that fired and resolved without being
    /// delivered, the oldest reminder (which has no new information), the oldest resolution, or the oldest
    /// notification other than `AllDown`.
    pub fn push(&mut self, notification: Arc<Notification>) -> Vec<Arc<Notification>> {
        let is_outage = notification.kind == AlertKind::AllDown && notification.event == AlertEvent::Fired;
        self.pending.push_back(notification);
        self.revision += 1;
        if is_outage {
            // The sort is stable, so the resolution of an earlier outage stays ahead.
            self.pending.make_contiguous()[1..].sort_by_key(|queued| queued.kind != AlertKind::AllDown);
        }

        if self.pending.len() <= MAX_PENDING_NOTIFICATIONS {
            return Vec::new();
        }
        if let Some(group) = self.find_obsolete_group() {
            let (dropped, remaining) = self.pending.drain(..).partition(|queued| queued.group.name == group);
            self.pending = remaining;
            return Vec::from(dropped);
        }
        let oldest = |event| self.pending.iter().position(|queued| queued.event == event);
        let index = oldest(AlertEvent::Repeated)
            .or_else(|| oldest(AlertEvent::Resolved))
            .or_else(|| self.pending.iter().position(|queued| queued.kind != AlertKind::AllDown));
        self.pending.remove(index.unwrap_or(0)).into_iter().collect()
    }

    /// Returns the name of the oldest group of alerts that fired and fully resolved while both notifications
    /// are still queued. A firing notification at the head of the queue does not count, because it may be in
    /// flight.
    fn find_obsolete_group(&self) -> Option<Arc<str>> {
        let resolutions =
            self.pending.iter().filter(|queued| queued.event == AlertEvent::Resolved && queued.firing == 0);
        let resolved_groups: BTreeSet<&Arc<str>> =
            resolutions.map(|resolution| &resolution.group.name).collect();
        let mut fired = self.pending.iter().skip(1).filter(|queued| queued.event == AlertEvent::Fired);
        fired
            .find(|fired| resolved_groups.contains(&fired.group.name))
            .map(|fired| Arc::clone(&fired.group.name))
    }

    pub fn peek(&self) -> Option<&Arc<Notification>> {
        self.pending.front()
    }

    /// Removes a notification that was delivered or rejected. Does nothing if it was already dropped.
    pub fn remove(&mut self, done: &Arc<Notification>) {
        if let Some(index) = self.pending.iter().position(|queued| Arc::ptr_eq(queued, done)) {
            self.pending.remove(index);
            self.revision += 1;
        }
    }

    /// Returns a number that increases whenever a notification is added to this queue or removed from it.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    pub fn pending(&self) -> impl Iterator<Item = &Arc<Notification>> {
        self.pending.iter()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;
    use crate::observability::alert::notification::AlertGroup;

    fn sample_notification(event: AlertEvent, group: impl ToString) -> Arc<Notification> {
        Arc::new(Notification {
            event,
            kind: AlertKind::Test,
            group: AlertGroup { name: group.to_string().into(), scope: None },
            summary: String::new(),
            facts: None,
            alerts: Vec::new(),
            count: 1,
            firing: usize::from(event != AlertEvent::Resolved),
            since: Duration::ZERO,
            incident: None,
        })
    }

    /// Builds a full queue. Each entry fires a new group, except at the positions given in `others`.
    fn full_queue(others: &[(usize, AlertEvent, &str)]) -> NotificationQueue {
        let mut queue = NotificationQueue::default();
        for position in 0..MAX_PENDING_NOTIFICATIONS {
            let other = others.iter().find(|(index, ..)| *index == position);
            let queued = match other {
                Some((_, event, group)) => sample_notification(*event, group),
                None => sample_notification(AlertEvent::Fired, position),
            };
            assert_eq!(queue.push(queued), []);
        }
        queue
    }

    fn push_and_collect_dropped(queue: &mut NotificationQueue) -> Vec<(AlertEvent, String)> {
        let dropped = queue.push(sample_notification(AlertEvent::Fired, "new"));
        dropped.iter().map(|dropped| (dropped.event, dropped.group.name.to_string())).collect()
    }

    #[test]
    fn drops_reminders_then_resolutions_then_firing_notifications() {
        let mut queue = full_queue(&[(9, AlertEvent::Resolved, "a"), (20, AlertEvent::Repeated, "b")]);
        assert_eq!(push_and_collect_dropped(&mut queue), [(AlertEvent::Repeated, "b".into())]);
        assert_eq!(push_and_collect_dropped(&mut queue), [(AlertEvent::Resolved, "a".into())]);
        assert_eq!(push_and_collect_dropped(&mut queue), [(AlertEvent::Fired, "0".into())]);
        assert_eq!(queue.pending().count(), MAX_PENDING_NOTIFICATIONS);
        assert_eq!(&*queue.pending().last().unwrap().group.name, "new");
        let first = Arc::clone(queue.peek().unwrap());
        queue.remove(&first);
        queue.remove(&first);
        assert_eq!(queue.pending().count(), MAX_PENDING_NOTIFICATIONS - 1);
    }

    fn all_down(event: AlertEvent, group: &str) -> Arc<Notification> {
        Arc::new(Notification { kind: AlertKind::AllDown, ..(*sample_notification(event, group)).clone() })
    }

    #[test]
    fn total_outage_passes_older_warnings_but_not_an_earlier_outage() {
        let [in_flight, a, b] =
            ["in-flight", "a", "b"].map(|group| sample_notification(AlertEvent::Fired, group));
        let first = all_down(AlertEvent::Fired, "first");
        let resolved = all_down(AlertEvent::Resolved, "first");
        let second = all_down(AlertEvent::Fired, "second");

        let mut queue = NotificationQueue::default();
        for notification in [&in_flight, &a, &first, &b, &resolved, &second] {
            assert_eq!(queue.push(Arc::clone(notification)), []);
        }
        assert_eq!(queue.pending().collect::<Vec<_>>(), [&in_flight, &first, &resolved, &second, &a, &b]);
    }

    #[test]
    fn full_queue_keeps_a_total_outage() {
        let mut queue = full_queue(&[]);
        queue.push(all_down(AlertEvent::Fired, "outage"));
        assert_eq!(push_and_collect_dropped(&mut queue), [(AlertEvent::Fired, "1".into())]);
        assert_eq!(queue.peek().unwrap().kind, AlertKind::AllDown);
    }

    #[test]
    fn revision_changes_only_with_the_contents() {
        let mut queue = NotificationQueue::default();
        let notification = sample_notification(AlertEvent::Fired, "a");
        queue.push(Arc::clone(&notification));
        assert_eq!(queue.revision(), 1);
        queue.remove(&notification);
        queue.remove(&notification);
        assert_eq!(queue.revision(), 2);
    }

    #[test]
    fn undelivered_resolved_group_is_dropped_first_and_entirely() {
        let others =
            [(3, AlertEvent::Repeated, "b"), (9, AlertEvent::Repeated, "5"), (30, AlertEvent::Resolved, "5")];
        let mut queue = full_queue(&others);
        let group_5 = [AlertEvent::Fired, AlertEvent::Repeated, AlertEvent::Resolved]
            .map(|event| (event, "5".to_owned()));
        assert_eq!(push_and_collect_dropped(&mut queue), group_5);
        assert_eq!(queue.pending().count(), MAX_PENDING_NOTIFICATIONS - 2);
    }

    #[test]
    fn resolution_is_kept_if_firing_may_have_been_delivered() {
        // The firing notification of group 0 may be in flight; that of `c` was delivered earlier.
        let mut queue = full_queue(&[
            (3, AlertEvent::Repeated, "b"),
            (9, AlertEvent::Resolved, "0"),
            (10, AlertEvent::Resolved, "c"),
        ]);
        assert_eq!(push_and_collect_dropped(&mut queue), [(AlertEvent::Repeated, "b".into())]);
        assert_eq!(push_and_collect_dropped(&mut queue), [(AlertEvent::Resolved, "0".into())]);
    }

    #[test]
    fn partially_resolved_group_is_not_obsolete() {
        let mut queue = full_queue(&[(3, AlertEvent::Repeated, "b")]);
        let partial = Notification { firing: 1, ..(*sample_notification(AlertEvent::Resolved, "5")).clone() };
        let dropped = queue.push(Arc::new(partial));
        assert_eq!(dropped.iter().map(|dropped| dropped.event).collect::<Vec<_>>(), [AlertEvent::Repeated]);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        // The queue never exceeds its limit, and each pushed notification is either queued or returned as
        // dropped.
        #[test]
        fn queue_never_exceeds_limit(events in prop::collection::vec((0..3, 0..900), 0..MAX_PENDING_NOTIFICATIONS + 300)) {
            let mut queue = NotificationQueue::default();
            let mut dropped = 0;
            for (number, (event, group)) in events.iter().enumerate() {
                let event = [AlertEvent::Fired, AlertEvent::Repeated, AlertEvent::Resolved][*event as usize];
                dropped += queue.push(sample_notification(event, group)).len();
                prop_assert!(queue.pending().count() <= MAX_PENDING_NOTIFICATIONS);
                prop_assert_eq!(queue.pending().count() + dropped, number + 1);
            }
        }
    }
}
