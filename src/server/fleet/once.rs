//! Sends each alert once, though all nameservers of a fleet see what is wrong.
//!
//! For each receiver, the servers that are heard take turns by name. The first sends at once, and
//! [tells](crate::io::fleet::notification_log) the others how far it is; the next one sends a few seconds
//! later if the first delivers nothing. So an alert goes out as long as one of them reaches the receiver.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Fleet;
use super::earlier::Earlier;
use super::sent::{KEPT, Sent};
use crate::base::lock::lock_ignore_poison;
use crate::insight::alert::notification::{AlertEvent, Notification};
use crate::io::fleet::gossip::GossipPriority;
use crate::io::fleet::members::FleetMember;
use crate::io::fleet::notification_log::{
    self, PeerDeliveryStatus, PeerNotificationIndex, PeerNotificationLog,
};
use crate::io::state::PeerIncidents;
use crate::server::post::Post;

/// The time between two servers' turns: their desks may see a thing seconds apart, and gossip takes a moment.
const TURN: Duration = Duration::from_secs(5);

/// Sends the notifications that all nameservers of a fleet have, each by one of them.
pub(in crate::server) struct Once {
    waiting: Vec<Waiting>,
    sent: Sent,
    incidents: Arc<PeerIncidents>,
    /// By server and courier, the notice that was the next one to deliver, and since when.
    progress: HashMap<(Arc<str>, u32), (u64, Instant)>,
}

/// A notification that waits for this server's turn.
struct Waiting {
    at: Instant,
    notification: Notification,
    alerts: Vec<u64>,
    /// The couriers whose receivers no other server has told yet, and the couriers' numbers.
    couriers: Vec<(Arc<str>, u32)>,
}

impl Once {
    /// Goes on with the incidents from before a restart.
    pub(in crate::server) fn new(incidents: Arc<PeerIncidents>) -> Once {
        let (waiting, progress) = Default::default();
        Once { waiting, sent: Sent::new(), incidents, progress }
    }

    /// The incidents, which the next start must know.
    pub(in crate::server) fn incidents(&self) -> Arc<PeerIncidents> {
        Arc::clone(&self.incidents)
    }

    /// Hands notifications that are due to the couriers, as far as it is this server's turn.
    pub(in crate::server) fn pass(
        &mut self,
        due: Vec<Notification>,
        fleet: Option<&Arc<Fleet>>,
        post: &Post,
        now: Instant,
    ) {
        let Some(fleet) = fleet else { return due.into_iter().for_each(|due| post.send(Arc::new(due))) };
        let at = now + TURN * fleet.before_us();
        let mut ended = HashSet::new();
        for notification in due {
            if notification.kind.is_server_local() {
                post.send(Arc::new(notification));
                continue;
            }
            let alerts = notification_log::listed_alert_ids(&notification);
            if notification.event == AlertEvent::Resolved {
                ended.extend(&alerts);
            }
            let numbered = |name: Arc<str>| {
                let number = notification_log::notifier_id(&name);
                (name, number)
            };
            let couriers = post.wanting(&notification).into_iter().map(numbered).collect();
            self.waiting.push(Waiting { at, notification, alerts, couriers });
        }
        self.sent.end(&ended);
        let (reports, earlier) = match self.waiting.is_empty() && !self.sent.is_underway() {
            true => Default::default(),
            false => fleet.reports(now),
        };
        for mut one in std::mem::take(&mut self.waiting) {
            self.serve(&mut one, &reports, &earlier, post, now);
            if !one.couriers.is_empty() {
                self.waiting.push(one);
            }
        }
        // Another server reached a receiver, which this one could not.
        self.sent.withdraw(&reports, &earlier, post);
        for (key, value) in self.sent.news(&post.waiting(), fleet.has_earlier(), now) {
            fleet.write(&key, &value, GossipPriority::Immediate);
        }
    }

    /// Hands a notification to the couriers whose receivers no other server serves.
    fn serve(
        &mut self,
        one: &mut Waiting,
        reports: &PeerNotificationIndex,
        earlier: &Earlier,
        post: &Post,
        now: Instant,
    ) {
        let Waiting { at, notification, alerts, couriers } = one;
        let (mut due, mut is_told) = (BTreeMap::<Arc<str>, Vec<(Arc<str>, u32)>>::new(), false);
        couriers.retain(|(name, number)| {
            let found = earlier.incident(name, notification).map(PeerDeliveryStatus::Delivered);
            match found.unwrap_or_else(|| reports.delivery_status(*number, notification, alerts)) {
                PeerDeliveryStatus::Delivered(incident) => {
                    is_told = true;
                    self.learn(name, notification, incident);
                    return false;
                }
                PeerDeliveryStatus::Pending(server, next) if self.gets_on(&server, *number, next, now) => {
                    return true;
                }
                PeerDeliveryStatus::Pending(..) | PeerDeliveryStatus::Unsent if *at > now => return true,
                PeerDeliveryStatus::Pending(..) | PeerDeliveryStatus::Unsent => {}
            }
            due.entry(self.incident(name, notification)).or_default().push((Arc::clone(name), *number));
            false
        });
        if is_told {
            tracing::info!("another nameserver has sent this alert: {}", notification.summary);
        }
        for (incident, to) in due {
            let notification = Arc::new(Notification { incident: Some(incident), ..notification.clone() });
            to.iter().for_each(|(name, _)| post.send_by(name, Arc::clone(&notification)));
            self.sent.add(notification, alerts, to, now);
        }
    }

    /// Whether another server has delivered something to a receiver of late.
    fn gets_on(&mut self, server: &Arc<str>, courier: u32, next: u64, now: Instant) -> bool {
        let last = self.progress.entry((Arc::clone(server), courier)).or_insert((next, now));
        if last.0 != next {
            *last = (next, now);
        }
        now.saturating_duration_since(last.1) < TURN
    }

    /// Remembers the incident of another server until the last alert of the group has ended.
    fn learn(&mut self, courier: &Arc<str>, notification: &Notification, incident: Arc<str>) {
        let group = &notification.group.name;
        let is_over = notification.event == AlertEvent::Resolved && notification.firing == 0;
        let known = self.incidents.get(courier).and_then(|groups| groups.get(group));
        if !is_over && known != Some(&incident) {
            let groups = Arc::make_mut(&mut self.incidents).entry(Arc::clone(courier)).or_default();
            groups.insert(Arc::clone(group), incident);
        } else if is_over && known.is_some() {
            let groups = Arc::make_mut(&mut self.incidents).get_mut(courier);
            groups.and_then(|groups| groups.remove(group));
        }
    }

    /// The incident under which this server sends a notification: another server's goes on, unless a new one begins here.
    fn incident(&mut self, courier: &Arc<str>, notification: &Notification) -> Arc<str> {
        let group = &notification.group.name;
        let known = self.incidents.get(courier).and_then(|groups| groups.get(group)).cloned();
        let incident = known.unwrap_or_else(|| format!("fleet/{group}").into());
        if notification.event == AlertEvent::Resolved {
            self.learn(courier, notification, Arc::clone(&incident));
        }
        incident
    }
}

impl Fleet {
    /// How many servers have their turn before this one.
    fn before_us(&self) -> u32 {
        let known = lock_ignore_poison(&self.known);
        let before = known.council.peers.iter().filter(|voice| voice.name < self.signer.name);
        u32::try_from(before.count()).unwrap_or(u32::MAX)
    }

    /// The notifications that the other servers send. Those of a silent server count for [`KEPT`].
    fn reports(&self, now: Instant) -> (PeerNotificationIndex, Earlier) {
        let (mut reports, mut earlier) = (Vec::new(), Earlier::default());
        let known = lock_ignore_poison(&self.known);
        let is_near = |member: &FleetMember| {
            member.last_seen.is_some_and(|heard| now.saturating_duration_since(heard) < KEPT)
        };
        for (name, member) in known.members.iter().filter(|(_, member)| is_near(member)) {
            match member.state.delivery_progress.clone() {
                Some(delivered) => {
                    let notices = member.state.notifications.values().cloned().collect();
                    reports.push(PeerNotificationLog {
                        server: Arc::clone(name),
                        progress: delivered,
                        records: notices,
                    });
                }
                None => earlier.add(member),
            }
        }
        drop(known);
        (PeerNotificationIndex::new(reports), earlier)
    }

    /// Whether a server that is heard runs the previous release.
    fn has_earlier(&self) -> bool {
        let (known, now) = (lock_ignore_poison(&self.known), Instant::now());
        known
            .members
            .iter()
            .any(|(_, member)| member.is_alive(now) && member.state.delivery_progress.is_none())
    }
}
