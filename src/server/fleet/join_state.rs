//! Tracks whether this server has joined its fleet, and if not, why.
//!
//! A server that cannot join runs standalone. Operators need to see that in status and alerts, so the fault
//! persists until the server joins.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::watch;

use super::Fleet;
use super::first_sync::FirstSync;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::observability::alert::condition::{
    AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line,
};
use steerdns_core::observability::alert::message::format_rfc3339;
use steerdns_io::clock::unix_now;

/// A handle to the fleet, set once this server has credentials. It stays empty without `[fleet]`.
#[derive(Clone, Debug, Default)]
pub(crate) struct FleetHandle {
    fleet: Arc<OnceLock<Arc<Fleet>>>,
    /// Whether the first attempt to join has yet to finish.
    pub(super) is_joining: watch::Sender<bool>,
    pub(super) faults: Arc<FleetFaults>,
    /// Whether this server is new and still lacks the fleet's state.
    pub(crate) first_sync: Arc<FirstSync>,
}

/// A problem with this server's fleet membership, most severe first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FleetFault {
    /// This server has not joined its fleet.
    NotJoined,
    /// Peers cannot connect to this server.
    NotListening,
    /// This server cannot use its renewed certificate.
    UnusableCertificate,
}

/// The currently active fleet faults.
#[derive(Debug, Default)]
pub(super) struct FleetFaults(Mutex<BTreeMap<FleetFault, FleetFaultDetail>>);

#[derive(Clone, Debug)]
struct FleetFaultDetail {
    server: Arc<str>,
    since: Duration,
    reason: String,
}

impl FleetFaults {
    /// Marks a problem with the fleet membership of this server, whose name is `server`, as active until it
    /// is cleared. Logs it, unless it is already active for the same reason.
    pub(super) fn raise(&self, fault: FleetFault, server: &Arc<str>, reason: &str) {
        let mut active = lock_ignore_poison(&self.0);
        let last = active.get(&fault);
        if last.is_some_and(|last| last.reason == reason) {
            return;
        }
        let since = last.map_or_else(unix_now, |last| last.since);
        let detail = FleetFaultDetail { server: Arc::clone(server), since, reason: reason.to_owned() };
        tracing::error!(target: "steerdns::server::fleet::outside", "{}", detail.format_message(fault));
        active.insert(fault, detail);
    }

    /// Marks a problem with this server's fleet membership (such as a failure to join) as resolved, and logs
    /// the recovery if it was active.
    pub(super) fn clear(&self, fault: FleetFault) {
        if lock_ignore_poison(&self.0).remove(&fault).is_some() {
            let message = match fault {
                FleetFault::NotJoined => "joined the fleet",
                FleetFault::NotListening => "now accepting fleet connections",
                FleetFault::UnusableCertificate => "the fleet certificate is usable again",
            };
            tracing::info!(target: "steerdns::server::fleet::outside", "{message}");
        }
    }

    /// Returns why and since when this server has been unable to join its fleet, or `None` if the `NotJoined`
    /// fault is not active.
    fn join_fault(&self) -> Option<FleetFaultDetail> {
        lock_ignore_poison(&self.0).get(&FleetFault::NotJoined).cloned()
    }
}

impl FleetFaultDetail {
    /// Formats the log and alert message for `fault`, a problem with this server's fleet membership,
    /// including the server's name and the reason.
    fn format_message(&self, fault: FleetFault) -> String {
        let (server, reason) = (&self.server, &self.reason);
        match fault {
            FleetFault::NotJoined => {
                format!(
                    "nameserver {server} is not connected to its fleet and is running standalone: {reason}"
                )
            }
            FleetFault::NotListening => {
                format!("nameserver {server} cannot accept fleet connections: {reason}")
            }
            FleetFault::UnusableCertificate => {
                format!("nameserver {server} cannot use its renewed fleet certificate: {reason}")
            }
        }
    }
}

impl FleetHandle {
    /// Returns this server's membership in its fleet (the nameservers that share state), or `None` if it has
    /// not joined one.
    pub(crate) fn get(&self) -> Option<&Arc<Fleet>> {
        self.fleet.get()
    }

    /// Like [`FleetHandle::get`], but first waits until this server has tried to join, which involves no peer.
    /// Anything that must reach the fleet uses this, because a server that is still starting is not standalone.
    pub(crate) async fn wait_for_join(&self) -> Option<&Arc<Fleet>> {
        let _ = self.is_joining.subscribe().wait_for(|is_joining| !is_joining).await;
        self.get()
    }

    /// Stores the handle of the fleet (the nameservers that share state) once this server has joined it, and
    /// clears the `NotJoined` fault.
    pub(super) fn set_joined(&self, fleet: Arc<Fleet>) {
        let _ = self.fleet.set(fleet);
        self.faults.clear(FleetFault::NotJoined);
        self.is_joining.send_replace(false);
    }

    /// Returns why this server has failed to join its fleet (the nameservers that share state), or `None` if
    /// there is no such failure.
    pub(crate) fn join_error(&self) -> Option<String> {
        self.faults.join_fault().map(|detail| detail.reason)
    }

    /// Returns whether `[fleet]` is configured, but this server has not joined yet or has failed to.
    pub(crate) fn is_outside_fleet(&self) -> bool {
        *self.is_joining.borrow() || self.faults.join_fault().is_some()
    }

    /// Returns the section of `/status` about the fleet (the nameservers that share state), including any
    /// failure to join it. The value is null if no `[fleet]` is configured.
    pub(crate) fn status_json(&self) -> Value {
        let mut json = self.get().map_or(Value::Null, |fleet| fleet.status_json());
        if let Some(FleetFaultDetail { server, since, reason }) = self.faults.join_fault() {
            if json.is_null() {
                json = json!({ "server": &*server, "differ": [], "servers": [] });
            }
            (json["alone"], json["outside"]) = (true.into(), reason.into());
            json["outside_since"] = format_rfc3339(since).into();
        }
        json
    }

    /// Returns the current reasons to alert about the fleet (the nameservers that share state): this server's
    /// own membership problems, such as a failure to join, and fleet-wide ones, such as an unreachable peer.
    /// `unix_time` is the current time.
    pub(crate) fn alert_conditions(&self, unix_time: Duration) -> Vec<AlertCondition> {
        let mut conditions: Vec<AlertCondition> = Vec::new();
        for (fault, detail) in &*lock_ignore_poison(&self.faults.0) {
            let kind = match fault {
                FleetFault::NotJoined | FleetFault::NotListening => AlertKind::NameserverAlone,
                FleetFault::UnusableCertificate => AlertKind::FleetCertificate,
            };
            conditions.push(AlertCondition {
                identity: AlertKey {
                    kind,
                    labels: vec![(AlertLabel::Nameserver, Arc::clone(&detail.server))],
                },
                summary: sanitize_line(&detail.format_message(*fault)),
                since: detail.since,
                place: None,
                is_inhibited: false,
            });
        }
        conditions.extend(self.get().iter().flat_map(|fleet| fleet.alert_conditions(unix_time)));
        // Of two conditions with the same key, the first is more informative.
        let mut seen = Vec::new();
        conditions.retain(|condition| {
            let is_new = !seen.contains(&condition.identity);
            seen.push(condition.identity.clone());
            is_new
        });
        conditions
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn requests_wait_for_the_first_attempt_to_join() {
        let handle = FleetHandle::default();
        let is_waiting =
            async || tokio::time::timeout(Duration::from_secs(60), handle.wait_for_join()).await.is_err();
        assert!(!is_waiting().await && !handle.is_outside_fleet(), "without `[fleet]`");
        handle.is_joining.send_replace(true);
        assert!(is_waiting().await && handle.is_outside_fleet());
        handle.is_joining.send_replace(false);
        assert!(!is_waiting().await);
    }

    #[test]
    fn join_failure_is_reported_until_the_server_joins() {
        let handle = FleetHandle::default();
        assert_eq!((handle.status_json(), handle.join_error()), (Value::Null, None), "without `[fleet]`");
        handle.faults.raise(FleetFault::NotListening, &"ns2".into(), "address in use");
        handle.faults.raise(FleetFault::NotJoined, &"ns2".into(), "no fleet certificate found");
        assert_eq!(handle.status_json()["outside"], "no fleet certificate found");
        let summaries = |handle: &FleetHandle| {
            let conditions = handle.alert_conditions(Duration::from_secs(1));
            conditions.into_iter().map(|condition| condition.summary).collect::<Vec<_>>()
        };
        let outside = "nameserver ns2 is not connected to its fleet and is running standalone: no fleet certificate found";
        assert_eq!(summaries(&handle), [outside]);
        handle.faults.clear(FleetFault::NotJoined);
        assert_eq!(summaries(&handle), ["nameserver ns2 cannot accept fleet connections: address in use"]);
        assert_eq!((handle.status_json(), handle.join_error()), (Value::Null, None));
    }
}
