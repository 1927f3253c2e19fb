//! Alerts for expiring certificates and overrides. These conditions arise solely from the passage of time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::evaluate::describe_clusters;
use super::node_health::apply_cluster_uses;
use super::{AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line};
use crate::authority::snapshot::{Snapshot, TargetState};
use crate::base::text::format_coarse_time_span;
use crate::health::certificate::{CertificateExpiry, describe_expiry};
use crate::health::overrides::{EXPIRED_RETENTION, EXPIRY_NOTICE, RuntimeOverride};
use crate::topology::cluster::ClusterId;

/// `now` and `unix_time` must be the same moment.
pub fn expiry_conditions(snapshot: &Snapshot, now: Instant, unix_time: Duration) -> Vec<AlertCondition> {
    let mut conditions = certificate_expiry_conditions(snapshot, now, unix_time);
    conditions.extend(override_expiry_conditions(snapshot, now, unix_time));
    conditions
}

/// `now` and `unix_time` must be the same moment.
pub fn certificate_expiry_conditions(
    snapshot: &Snapshot,
    now: Instant,
    unix_time: Duration,
) -> Vec<AlertCondition> {
    let all_clusters = describe_clusters(&snapshot.plan.inventory);
    let mut conditions = Vec::new();
    for (id, pools) in (0..).map(ClusterId).zip(&snapshot.pools) {
        let started = pools.targets.iter().filter(|state| !state.is_starting);
        let certificates = started.filter_map(|state| Some((state, state.health.certificate?)));
        for (state, certificate) in certificates.filter(|(_, certificate)| certificate.is_expiring_soon()) {
            let place = Some(all_clusters[usize::from(id.0)].clone());
            let target_conditions = certificate_conditions(state, certificate, now, unix_time);
            conditions.extend(
                target_conditions
                    .into_iter()
                    .map(|condition| AlertCondition { place: place.clone(), ..condition }),
            );
        }
    }
    apply_cluster_uses(&mut conditions, snapshot);
    conditions
}

/// `now` and `unix_time` must be the same moment.
pub fn override_expiry_conditions(
    snapshot: &Snapshot,
    now: Instant,
    unix_time: Duration,
) -> Vec<AlertCondition> {
    let mut conditions = Vec::new();
    // If a newer override has the same target, the expiry of the older one changes nothing.
    let is_newest = |live: &&Arc<RuntimeOverride>| {
        let newer = snapshot.overrides.iter().rev().take_while(|other| !Arc::ptr_eq(other, live));
        newer.into_iter().all(|other| other.target != live.target)
    };
    let ending = snapshot.overrides.iter().filter(|live| live.is_expiring_soon(now)).filter(is_newest);
    conditions.extend(ending.map(|live| {
        let remaining = time_remaining(live, now);
        let since = unix_time.saturating_sub(EXPIRY_NOTICE.saturating_sub(remaining));
        override_condition(
            live,
            AlertKind::OverrideExpiring,
            &format!("expires in {}", format_coarse_time_span(remaining)),
            since,
        )
    }));
    for live in &snapshot.expired {
        let Some(elapsed) = live.until.map(|until| now.saturating_duration_since(until)) else { continue };
        if elapsed < EXPIRED_RETENTION {
            let since = unix_time.saturating_sub(elapsed);
            conditions.push(override_condition(live, AlertKind::OverrideExpired, "has expired", since));
        }
    }
    conditions
}

/// Returns a warning, plus a critical condition in the certificate's last days.
fn certificate_conditions(
    state: &TargetState,
    certificate: CertificateExpiry,
    now: Instant,
    unix_time: Duration,
) -> impl Iterator<Item = AlertCondition> {
    let spec = &state.target.spec;
    let key = &spec.key;
    let remaining = certificate.expires_at().saturating_duration_since(now);
    let (within, critical_within) =
        certificate.profile.alert_periods(spec.check.kind.tls().and_then(|tls| tls.expires_within));

    let status = describe_expiry(remaining);
    let subject = match certificate.profile {
        profile if profile.is_intermediate => "an intermediate",
        // A failed handshake does not show which certificate of the chain has expired.
        profile if profile.lifetime_secs.is_none() && remaining.is_zero() => "an intermediate or the",
        _ => "the",
    };
    let summary = sanitize_line(&format!(
        "{subject} TLS certificate of node {} ({}) in cluster {} {status} (health check \"{}\")",
        key.node,
        spec.format_address(),
        key.cluster,
        key.check
    ));
    let labels = vec![
        (AlertLabel::Cluster, Arc::clone(&key.cluster)),
        (AlertLabel::Node, Arc::clone(&key.node)),
        (AlertLabel::Address, spec.format_address().into()),
        (AlertLabel::Check, Arc::clone(&key.check)),
    ];

    let is_critical = remaining < critical_within;
    let condition = move |kind: AlertKind, within: Duration, is_inhibited: bool| AlertCondition {
        is_inhibited,
        ..AlertCondition::new(
            AlertKey { kind, labels: labels.clone() },
            summary.clone(),
            unix_time.saturating_sub(within.saturating_sub(remaining)),
        )
    };
    let critical = is_critical.then(|| condition(AlertKind::CertificateLastDays, critical_within, false));
    critical.into_iter().chain([condition(AlertKind::CertificateExpiring, within, is_critical)])
}

/// `status` is a phrase such as "has expired".
fn override_condition(
    live: &RuntimeOverride,
    kind: AlertKind,
    status: &str,
    since: Duration,
) -> AlertCondition {
    let target = live.target.to_string();
    let verdict = live.kind.keyword();
    AlertCondition::new(
        AlertKey {
            kind,
            labels: vec![(AlertLabel::Target, target.as_str().into()), (AlertLabel::Verdict, verdict.into())],
        },
        sanitize_line(&format!(
            "the `{verdict}` override for {target} {status} (set by {}: {})",
            live.operator, live.reason
        )),
        since,
    )
}

/// Returns zero if the override has no expiry.
fn time_remaining(live: &RuntimeOverride, now: Instant) -> Duration {
    live.until.map(|until| until.saturating_duration_since(now)).unwrap_or_default()
}
