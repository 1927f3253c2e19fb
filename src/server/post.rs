//! The couriers of alerts: one for each receiver, with a mailbox of its own, so that a dead receiver delays no other.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::alerting::Facts;
use super::history::{Historian, receipts};
use crate::insight::alert::active::{ActiveAlerts, NotificationCount};
use crate::insight::alert::notification::{Alert, Notification};
use crate::insight::alert::receiver::DeliveryMethod;
use crate::io::notifier::{self, DeliveryQueue, NotifyDestination};

/// The couriers of all receivers.
pub(super) struct Post {
    current: Arc<ActiveAlerts>,
    historian: Arc<Historian>,
    couriers: BTreeMap<Arc<str>, Carried>,
    firing: watch::Sender<Arc<Vec<Alert>>>,
}

struct Carried {
    courier: NotifyDestination,
    mailbox: Arc<DeliveryQueue>,
    task: JoinHandle<()>,
}

impl Post {
    pub(super) fn new(current: Arc<ActiveAlerts>, historian: Arc<Historian>) -> Post {
        Post { current, historian, couriers: BTreeMap::new(), firing: watch::channel(Arc::default()).0 }
    }

    /// Starts and stops couriers as the files name receivers. An unchanged receiver goes on undisturbed; a changed one keeps its mailbox.
    pub(super) fn follow(&mut self, facts: &Facts) {
        let receivers = facts.alerting.receivers.values();
        let wanted = receivers.flat_map(|receiver| NotifyDestination::for_receiver(receiver, &facts.server));
        let wanted: BTreeMap<_, _> = wanted.map(|courier| (courier.name(), courier)).collect();
        self.couriers.retain(|name, carried| {
            let stays = wanted.contains_key(name);
            if !stays {
                carried.task.abort();
            }
            stays
        });
        for (name, courier) in wanted {
            let mailbox = match self.couriers.get(&name) {
                Some(carried) if carried.courier == courier && !carried.task.is_finished() => continue,
                Some(carried) => {
                    carried.task.abort();
                    Arc::clone(&carried.mailbox)
                }
                None => Arc::default(),
            };
            let sent = self.current.receiver_counters(&courier.receiver.name);
            let receipts = receipts::receipts(&self.historian, &courier);
            let task = match &courier.receiver.delivery {
                DeliveryMethod::Alertmanager(hook) => {
                    let firing = self.firing.subscribe();
                    tokio::spawn(notifier::run_alertmanager_sync(
                        courier.clone(),
                        hook.clone(),
                        firing,
                        sent,
                        receipts,
                    ))
                }
                DeliveryMethod::Webhook(..)
                | DeliveryMethod::ChatBot(..)
                | DeliveryMethod::Exec(_)
                | DeliveryMethod::Email(_) => tokio::spawn(notifier::run_delivery_loop(
                    courier.clone(),
                    Arc::clone(&mailbox),
                    sent,
                    receipts,
                )),
            };
            self.couriers.insert(name, Carried { courier, mailbox, task });
        }
    }

    /// Puts back notifications that could not be delivered before the server was restarted.
    pub(super) fn resume(&self, waiting: BTreeMap<Arc<str>, Vec<Arc<Notification>>>) {
        for (name, notifications) in waiting {
            if let Some(carried) = self.couriers.get(&name) {
                let wanted = notifications
                    .into_iter()
                    .filter(|notification| carried.courier.receiver.accepts_notification(notification));
                wanted.for_each(|notification| self.push(carried, notification));
            }
        }
    }

    /// Sends a notification to all receivers that want it.
    pub(super) fn send(&self, notification: Arc<Notification>) {
        for carried in self.couriers.values() {
            if carried.courier.receiver.accepts_notification(&notification) {
                self.push(carried, Arc::clone(&notification));
            }
        }
    }

    /// The couriers of all receivers that want a notification.
    pub(super) fn wanting(&self, notification: &Notification) -> Vec<Arc<str>> {
        let wanting = self
            .couriers
            .iter()
            .filter(|(_, carried)| carried.courier.receiver.accepts_notification(notification));
        wanting.map(|(name, _)| Arc::clone(name)).collect()
    }

    /// Sends a notification by one courier.
    pub(super) fn send_by(&self, courier: &str, notification: Arc<Notification>) {
        if let Some(carried) = self.couriers.get(courier) {
            self.push(carried, notification);
        }
    }

    /// Takes a notification back that a courier could not deliver yet.
    pub(super) fn withdraw(&self, courier: &str, notification: &Arc<Notification>) {
        if let Some(carried) = self.couriers.get(courier) {
            carried.mailbox.remove(notification);
        }
    }

    fn push(&self, carried: &Carried, notification: Arc<Notification>) {
        let courier = &carried.courier;
        for gone in carried.mailbox.push(notification) {
            let name = courier.name();
            self.current.receiver_counters(&courier.receiver.name)[NotificationCount::Dropped]
                .increment_shared();
            receipts::dropped(&self.historian, &name, &gone);
            tracing::error!(receiver = %name, summary = %gone.summary, "the mailbox of {name} is full: a notification is lost");
        }
    }

    /// Hands all firing alerts to the couriers that send them as a whole (Alertmanager), if they have changed.
    pub(super) fn fire(&self, firing: Vec<Alert>) {
        self.firing.send_if_modified(|last| {
            let is_new = **last != firing;
            if is_new {
                *last = Arc::new(firing);
            }
            is_new
        });
    }

    pub(super) fn waiting(&self) -> BTreeMap<Arc<str>, Vec<Arc<Notification>>> {
        let waiting = self
            .couriers
            .iter()
            .map(|(name, carried)| (Arc::clone(name), carried.mailbox.pending_notifications()));
        waiting.filter(|(_, waiting)| !waiting.is_empty()).collect()
    }
}

impl Drop for Post {
    fn drop(&mut self) {
        self.couriers.values().for_each(|carried| carried.task.abort());
    }
}
