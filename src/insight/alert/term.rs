//! Certificates and overrides that expire: conditions that arise by the passage of time alone.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::condition::{Condition, Identity, Kind, Label, one_line};
use super::judged::retain_used;
use super::standing::places;
use crate::health::certificate::CertificateExpiry;
use crate::health::overrides::{EXPIRED_RETENTION, EXPIRY_NOTICE, RuntimeOverride};
use crate::places::cluster::ClusterId;
use crate::serving::snapshot::{Snapshot, TargetState};

/// A certificate that expires within this time is worth waking somebody.
const LAST_DAYS: Duration = Duration::from_secs(2 * 86_400);

/// The expiring certificates and overrides of a Snapshot. `now` and `unix` are the same moment.
pub fn of_terms(snapshot: &Snapshot, now: Instant, unix: Duration) -> Vec<Condition> {
    let places = places(&snapshot.plan.inventory);
    let mut found = Vec::new();
    for (id, pools) in (0..).map(ClusterId).zip(&snapshot.pools) {
        let near = pools.targets.iter().filter_map(|held| Some((held, held.certificate?)));
        for (held, certificate) in near.filter(|(_, certificate)| certificate.is_expiring_soon()) {
            let place = Some(places[usize::from(id.0)].clone());
            let of_one = of_certificate(held, certificate, now, unix);
            found.extend(of_one.into_iter().map(|own| Condition { place: place.clone(), ..own }));
        }
    }
    retain_used(&mut found, snapshot);
    // If a newer override has the same target, the end of the older one changes nothing.
    let is_last = |live: &&Arc<RuntimeOverride>| {
        let newer = snapshot.overrides.iter().rev().take_while(|other| !Arc::ptr_eq(other, live));
        newer.into_iter().all(|other| other.target != live.target)
    };
    let ending = snapshot.overrides.iter().filter(|live| live.is_expiring_soon(now)).filter(is_last);
    found.extend(ending.map(|live| {
        let left = left(live, now);
        let since = unix.saturating_sub(EXPIRY_NOTICE.saturating_sub(left));
        of_override(live, Kind::OverrideExpiring, &format!("ends in {}", shown(left)), since)
    }));
    for live in &snapshot.expired {
        let Some(past) = live.until.map(|until| now.saturating_duration_since(until)) else { continue };
        if past < EXPIRED_RETENTION {
            let since = unix.saturating_sub(past);
            found.push(of_override(live, Kind::OverrideExpired, "has ended", since));
        }
    }
    found
}

/// The conditions of a certificate that expires soon: a warning, and a critical one in its last days.
fn of_certificate(
    held: &TargetState,
    certificate: CertificateExpiry,
    now: Instant,
    unix: Duration,
) -> impl Iterator<Item = Condition> {
    let aim = &held.target.spec;
    let key = &aim.key;
    let left = certificate.expires_at().saturating_duration_since(now);
    let within = aim.check.kind.tls().map(|tls| tls.expires_within).unwrap_or_default();
    let words = if left.is_zero() { "has expired".into() } else { format!("expires in {}", shown(left)) };
    let summary = one_line(&format!(
        "the certificate of {} ({}) in {} {words} (check {})",
        key.node,
        aim.format_address(),
        key.cluster,
        key.check
    ));
    let labels = vec![
        (Label::Cluster, Arc::clone(&key.cluster)),
        (Label::Node, Arc::clone(&key.node)),
        (Label::Address, aim.format_address().into()),
        (Label::Check, Arc::clone(&key.check)),
    ];
    let is_grave = left < LAST_DAYS;
    let condition = move |kind: Kind, within: Duration, is_inhibited: bool| Condition {
        identity: Identity { kind, labels: labels.clone() },
        summary: summary.clone(),
        since: unix.saturating_sub(within.saturating_sub(left)),
        place: None,
        is_inhibited,
    };
    let grave = is_grave.then(|| condition(Kind::CertificateLastDays, LAST_DAYS, false));
    grave.into_iter().chain([condition(Kind::CertificateExpiring, within, is_grave)])
}

fn of_override(live: &RuntimeOverride, kind: Kind, words: &str, since: Duration) -> Condition {
    let (target, word) = (live.target.to_string(), live.kind.keyword());
    Condition {
        summary: one_line(&format!(
            "the override `{word}` of {target} {words} (given by {}: {})",
            live.operator, live.reason
        )),
        identity: Identity {
            kind,
            labels: vec![(Label::Target, target.into()), (Label::Verdict, word.into())],
        },
        since,
        place: None,
        is_inhibited: false,
    }
}

/// The remaining time of an override.
fn left(live: &RuntimeOverride, now: Instant) -> Duration {
    live.until.map(|until| until.saturating_duration_since(now)).unwrap_or_default()
}

/// A duration in words: whole days, hours or minutes, minutes rounded up.
pub(super) fn shown(left: Duration) -> String {
    let seconds = left.as_secs();
    match seconds {
        172_800.. => format!("{} days", seconds / 86_400),
        7200.. => format!("{} hours", seconds / 3600),
        _ => format!("{} min", left.as_millis().div_ceil(60_000)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_has_the_unit_that_people_would_use() {
        let words = [1, 60, 61, 7199, 7200, 172_799, 172_800, 1_209_599].map(Duration::from_secs).map(shown);
        let expected = ["1 min", "1 min", "2 min", "120 min", "2 hours", "47 hours", "2 days", "13 days"]
            .map(String::from);
        assert_eq!(words, expected);
    }
}
