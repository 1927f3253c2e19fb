//! Alerts about secondaries that are lagging, or that use outdated TLS for zone transfers.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use super::{AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line};
use crate::authority::export::secondaries::{LAG_DETECTION_TIME, LaggingSecondary};
use crate::authority::snapshot::Snapshot;
use crate::dns::wire::name::Name;
use crate::observability::alert::manager::StoredAlert;

/// How long a secondary is reported after its last transfer over outdated TLS. Zones may change only once a
/// week, and secondaries may have been retired.
const OLD_TLS_ALERT_DURATION: Duration = Duration::from_secs(8 * 86_400);

/// Returns one condition per lagging secondary, regardless of how many zones are affected. `now` and
/// `unix_time` must be the same moment.
pub fn lagging_secondary_conditions(
    lagging: &[LaggingSecondary],
    now: Instant,
    unix_time: Duration,
) -> impl Iterator<Item = AlertCondition> {
    lagging.iter().map(
        move |LaggingSecondary { address, description, other_zone_count: other_zones, since }| {
            let since = unix_time.saturating_sub(now.saturating_duration_since(*since));
            secondary_condition(AlertKind::SecondaryBehind, address, description, *other_zones, since)
        },
    )
}

/// Returns one condition per secondary that transfers zones over TLS without meeting RFC 9103. `now` and
/// `unix_time` must be the same moment.
pub fn old_tls_conditions(
    snapshot: &Snapshot,
    now: Instant,
    unix_time: Duration,
) -> impl Iterator<Item = AlertCondition> {
    let mut by_address: BTreeMap<IpAddr, Vec<(&Name, Instant)>> = BTreeMap::new();
    for (index, zone) in (0..).zip(&snapshot.plan.served_zones) {
        let fetched = snapshot.zone_version(index).map(|version| version.transfers());
        for (address, since) in fetched
            .into_iter()
            .flat_map(|fetched| fetched.noncompliant_tls_peers(now.checked_sub(OLD_TLS_ALERT_DURATION)))
        {
            by_address.entry(address).or_default().push((&zone.origin, since));
        }
    }
    let to_condition = move |(address, zones): (IpAddr, Vec<(&Name, Instant)>)| {
        let description = format!(
            "transfers {} over a TLS connection that does not meet RFC 9103 (TLS 1.3 with ALPN `dot`)",
            zones[0].0
        );
        let since = zones.iter().map(|(_, since)| *since).min().unwrap_or(now);
        let since = unix_time.saturating_sub(now.saturating_duration_since(since));
        secondary_condition(AlertKind::SecondaryOldTls, &address, &description, zones.len() - 1, since)
    };
    by_address.into_iter().map(to_condition)
}

/// `description` states the problem with the first affected zone, and `other_zones` counts the rest.
fn secondary_condition(
    kind: AlertKind,
    address: &impl ToString,
    description: &str,
    other_zones: usize,
    since: Duration,
) -> AlertCondition {
    let address = address.to_string();
    let more = match other_zones {
        0 => String::new(),
        1 => "; 1 other zone is also affected".into(),
        other_zones => format!("; {other_zones} other zones are also affected"),
    };
    AlertCondition::new(
        AlertKey::with_label(kind, AlertLabel::Secondary, address.as_str().into()),
        sanitize_line(&format!("secondary {address} {description}{more}")),
        since,
    )
}

/// Alerts about secondaries that were reported before a restart. They stay active until the restarted server
/// has current information.
#[derive(Debug)]
pub struct RestoredSecondaryAlerts {
    conditions: Vec<AlertCondition>,
    started_at: Instant,
}

impl RestoredSecondaryAlerts {
    pub fn from_stored(reported: &[StoredAlert], now: Instant) -> RestoredSecondaryAlerts {
        let conditions = reported.iter().map(|stored| &stored.condition);
        let matching =
            conditions.filter(|condition| condition.identity.label(AlertLabel::Secondary).is_some());
        RestoredSecondaryAlerts { conditions: matching.cloned().collect(), started_at: now }
    }

    /// Returns the restored conditions that are not in `current`, after discarding those that have timed out
    /// or no longer apply.
    pub fn active_conditions(
        &mut self,
        snapshot: &Snapshot,
        current: &[AlertCondition],
        now: Instant,
    ) -> Vec<AlertCondition> {
        let age = now.saturating_duration_since(self.started_at);
        let is_active = |condition: &AlertCondition| {
            let Some(address) = condition.identity.label(AlertLabel::Secondary) else { return false };
            match condition.identity.kind {
                AlertKind::SecondaryOldTls => {
                    age < OLD_TLS_ALERT_DURATION && !has_transferred(snapshot, address)
                }
                _ => age < LAG_DETECTION_TIME && is_notified(snapshot, address),
            }
        };
        self.conditions.retain(is_active);
        let is_current =
            |restored: &&AlertCondition| current.iter().any(|other| other.identity == restored.identity);
        self.conditions.iter().filter(|restored| !is_current(restored)).cloned().collect()
    }
}

/// Returns whether the secondary at `address` is still configured to receive NOTIFY.
fn is_notified(snapshot: &Snapshot, address: &str) -> bool {
    let mut notified = snapshot.plan.served_zones.iter().flat_map(|zone| &zone.secondaries.notify);
    notified.any(|notified| address == notified.address.to_string())
}

/// Returns whether the secondary at `address` has transferred a zone since the server started.
fn has_transferred(snapshot: &Snapshot, address: &str) -> bool {
    let Ok(address) = address.parse::<IpAddr>() else { return false };
    let mut versions =
        (0..).zip(&snapshot.plan.served_zones).filter_map(|(index, _)| snapshot.zone_version(index));
    versions.any(|version| version.transfers().last_transfer(address).is_some())
}
