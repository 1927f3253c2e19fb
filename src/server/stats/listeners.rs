//! Tracks where the running server differs from its configuration: listeners that are closed or wait for
//! their address, and settings that wait for a restart.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::observability::alert::condition::AlertCondition;
use steerdns_core::observability::alert::condition::listeners::{
    closed_listener_condition, missing_address_condition, pending_restart_condition,
};
use steerdns_net::listen::find_source_address;

/// The problems with a server's listeners, and the settings that wait for a restart. All times are Unix time.
#[derive(Debug, Default)]
pub(crate) struct ListenerStats {
    /// One message for each listener that could not be opened, and since when.
    closed: Mutex<(Vec<Arc<str>>, Duration)>,
    /// The addresses that the machine must have, each with the time since which it is missing, if it is.
    watched: Mutex<Vec<(SocketAddr, Option<Duration>)>>,
    dns_addresses: Mutex<Vec<SocketAddr>>,
    /// The changed settings that take effect only after a restart, and since when there are any.
    pending_restart: Mutex<(Vec<&'static str>, Duration)>,
}

impl ListenerStats {
    pub(crate) fn record_closed(&self, message: Arc<str>, now: Duration) {
        let mut closed = lock_ignore_poison(&self.closed);
        closed.0.push(message);
        closed.1 = now;
    }

    /// Adds listen addresses for which an alert fires while the machine does not have them.
    pub(crate) fn watch_addresses(&self, addresses: impl IntoIterator<Item = SocketAddr>) {
        let specific = addresses.into_iter().filter(|address| !address.ip().is_unspecified());
        lock_ignore_poison(&self.watched).extend(specific.map(|address| (address, None)));
    }

    pub(crate) fn set_dns_addresses(&self, addresses: &[SocketAddr]) {
        *lock_ignore_poison(&self.dns_addresses) = addresses.to_vec();
    }

    pub(crate) fn set_pending_restart(&self, settings: Vec<&'static str>, now: Duration) {
        let mut pending = lock_ignore_poison(&self.pending_restart);
        let since = if pending.0.is_empty() { now } else { pending.1 };
        *pending = (settings, since);
    }

    pub(crate) fn pending_restart(&self) -> Vec<String> {
        let pending = lock_ignore_poison(&self.pending_restart);
        pending.0.iter().map(|setting| setting.trim_matches('`').to_owned()).collect()
    }

    /// `is_assigned` returns whether the machine has a listen address at the moment.
    pub(crate) fn alert_conditions(
        &self,
        is_assigned: impl Fn(SocketAddr) -> bool,
        now: Duration,
    ) -> Vec<AlertCondition> {
        let mut missing = Vec::new();
        for (address, since) in lock_ignore_poison(&self.watched).iter_mut() {
            *since = if is_assigned(*address) { None } else { since.or(Some(now)) };
            missing.extend(since.map(|since| (*address, since)));
        }
        let (errors, closed_since) = lock_ignore_poison(&self.closed).clone();
        let (settings, changed_since) = lock_ignore_poison(&self.pending_restart).clone();
        let dns_addresses = lock_ignore_poison(&self.dns_addresses).clone();
        let conditions = [
            closed_listener_condition(&errors, closed_since),
            missing_address_condition(&missing, &dns_addresses, find_source_address),
            pending_restart_condition(&settings, changed_since),
        ];
        conditions.into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use steerdns_core::observability::alert::condition::AlertKind;

    /// Returns the kind and start time of each condition at `now_secs`.
    fn evaluate(stats: &ListenerStats, is_assigned: bool, now_secs: u64) -> Vec<(AlertKind, u64)> {
        let conditions = stats.alert_conditions(|_| is_assigned, Duration::from_secs(now_secs));
        conditions.iter().map(|condition| (condition.identity.kind, condition.since.as_secs())).collect()
    }

    #[test]
    fn missing_address_alert_follows_a_floating_address() {
        let stats = ListenerStats::default();
        stats.watch_addresses([SocketAddr::from(([0, 0, 0, 0], 53))]);
        assert_eq!(evaluate(&stats, false, 0), []);
        stats.watch_addresses([SocketAddr::from(([192, 0, 2, 53], 53))]);
        assert_eq!(evaluate(&stats, false, 1), [(AlertKind::AddressMissing, 1)]);
        assert_eq!(evaluate(&stats, false, 2), [(AlertKind::AddressMissing, 1)]);
        assert_eq!(evaluate(&stats, true, 3), []);
        assert_eq!(evaluate(&stats, false, 4), [(AlertKind::AddressMissing, 4)]);
    }

    #[test]
    fn pending_restart_dates_from_the_first_change() {
        let stats = ListenerStats::default();
        stats.set_pending_restart(vec!["`listen`"], Duration::from_secs(1));
        stats.set_pending_restart(vec!["`listen`", "`[udp]`"], Duration::from_secs(2));
        assert_eq!(stats.pending_restart(), ["listen", "[udp]"]);
        assert_eq!(evaluate(&stats, true, 3), [(AlertKind::RestartRequired, 1)]);
        stats.set_pending_restart(Vec::new(), Duration::from_secs(4));
        assert_eq!(evaluate(&stats, true, 5), []);
    }
}
