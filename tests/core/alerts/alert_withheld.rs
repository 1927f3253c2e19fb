//! Tests what an unreachable receiver still gets once a server's network is repaired.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use steerdns_core::base::time::CurrentTime;
use steerdns_core::fleet::alerting::AlertCoordinator;
use steerdns_core::fleet::local::LocalMember;
use steerdns_core::fleet::member_access::MemberAccess;
use steerdns_core::fleet::notifications::{NotifierQueues, QueueRevisions, QueuedNotifications};
use steerdns_core::observability::alert::active::ActiveAlerts;
use steerdns_core::observability::alert::condition::{AlertCondition, AlertKey, AlertKind};
use steerdns_core::observability::alert::delivery::queue::NotificationQueue;
use steerdns_core::observability::alert::notification::{AlertEvent, Notification};
use steerdns_core::observability::alert::timing::AlertTiming;

use super::alert_conditions::{CLUSTERS, NOW, config_files};
use crate::support::sim_server::SimServer;

struct NoFleet;

impl MemberAccess for NoFleet {
    fn with_member<T>(&mut self, _: impl FnOnce(&mut LocalMember, CurrentTime) -> T) -> Option<T> {
        None
    }
}

#[derive(Default)]
struct UnreachablePager(RefCell<NotificationQueue>);

impl NotifierQueues for UnreachablePager {
    fn broadcast(&self, notification: Arc<Notification>) {
        self.0.borrow_mut().push(notification);
    }

    fn subscribed_notifiers(&self, _: &Notification) -> Vec<Arc<str>> {
        vec!["pager".into()]
    }

    fn send_to_notifier(&self, _: &str, notification: Arc<Notification>) {
        self.broadcast(notification);
    }

    fn cancel_pending(&self, _: &str, notification: &Arc<Notification>) {
        self.0.borrow_mut().remove(notification);
    }

    fn running_first_attempts(&self) -> Vec<Arc<str>> {
        Vec::new()
    }

    fn queue_revisions(&self) -> QueueRevisions {
        vec![("pager".into(), self.0.borrow().revision())]
    }

    fn undelivered(&self) -> QueuedNotifications {
        let pending: Vec<Arc<Notification>> = self.0.borrow().pending().cloned().collect();
        QueuedNotifications::from([("pager".into(), pending)])
    }
}

/// Returns what is queued after an alert of this kind was alternately active and clear for these numbers of seconds.
fn collect_queued_events(kind: AlertKind, phases: &[u64]) -> Vec<AlertEvent> {
    let mut sim = SimServer::start(&config_files(CLUSTERS)).unwrap();
    sim.bring_all_up();
    let snapshot = Arc::new(sim.snapshot.clone());
    let active = ActiveAlerts::default();
    let pager = UnreachablePager::default();
    let mut time = CurrentTime { instant: sim.now, unix_time: NOW };
    let mut alerts = AlertCoordinator::new(Arc::default(), AlertTiming::default(), time);

    let condition = AlertCondition::new(AlertKey { kind, labels: Vec::new() }, String::new(), NOW);
    for (index, seconds) in phases.iter().enumerate() {
        let conditions = if index.is_multiple_of(2) { vec![condition.clone()] } else { Vec::new() };
        for _ in 0..*seconds {
            time.instant += Duration::from_secs(1);
            time.unix_time += Duration::from_secs(1);
            let due = alerts.evaluate(&snapshot, conditions.clone(), &active, time);
            alerts.dispatch(due, &pager, &mut NoFleet, time);
        }
    }
    pager.0.into_inner().pending().map(|notification| notification.event).collect()
}

#[test]
fn isolation_pages_only_while_it_lasts() {
    let queued = |phases: &[u64]| collect_queued_events(AlertKind::VantageInDoubt, phases);
    assert_eq!(queued(&[50]), [AlertEvent::Fired]);
    assert!(queued(&[50, 1]).is_empty());
    assert_eq!(queued(&[50, 10, 1]), [AlertEvent::Fired]);
    assert_eq!(queued(&[50, 70]), [AlertEvent::Resolved]);
    assert_eq!(queued(&[50, 70, 50]), [AlertEvent::Resolved, AlertEvent::Fired]);
}

#[test]
fn outage_of_nodes_is_delivered_even_after_it_has_ended() {
    assert_eq!(
        collect_queued_events(AlertKind::ClusterDown, &[50, 70]),
        [AlertEvent::Fired, AlertEvent::Resolved]
    );
}
