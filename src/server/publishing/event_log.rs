//! Reports the publisher's state changes to the log, the stats and the event stream.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::stats::ServerStats;
use steerdns_config::text::duration;
use steerdns_core::authority::publisher::changes::StateChanges;
use steerdns_core::health::overrides::OverrideEvent;
use steerdns_core::health::scheduler::TargetResult;
use steerdns_core::health::verdict::ProbeResult;
use steerdns_core::observability::event::EventPayload;
use steerdns_io::clock::unix_now;

/// Minimum interval, per check, between log messages about probes that cannot run on this machine.
const LOCAL_FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) fn report_state_changes(changes: &StateChanges, stats: &ServerStats, now: Instant) {
    let emit = |payload| stats.events().publish(unix_now(), &payload);
    for certificate in &changes.certificates {
        let Some(tls) = certificate.spec.check.kind.tls() else { continue };
        let period = Duration::from_secs(certificate.profile.alert_periods(tls.expires_within).0.as_secs());
        emit(EventPayload::Certificate {
            target: (&*certificate.spec).into(),
            days_left: certificate.remaining.as_secs() / 86_400,
            expires_within: (!certificate.renewed).then(|| duration::format_duration(period)),
        });
    }

    for outage in &changes.all_down {
        emit(EventPayload::Service {
            service: outage.service.to_string(),
            family: outage.family.rtype().into(),
            others: outage.other_count,
            down: outage.is_down,
            family_name: outage.family.name(),
        });
    }

    for OverrideEvent { runtime, stage } in &changes.overrides {
        emit(EventPayload::Override {
            target: runtime.target.to_string(),
            verdict: runtime.kind.keyword().into(),
            stage: *stage,
            who: runtime.operator.to_string(),
            why: runtime.reason.to_string(),
            start: runtime.scheduled_start.map(|start| Duration::from_millis(start.unix_ms)),
        });
    }

    for event in &changes.failbacks {
        emit(EventPayload::Failback { cluster: event.cluster.to_string(), held_back: event.is_held_back });
    }
    for event in &changes.client_limits {
        let percent = event.share.map(|share| (100.0 * share).round() as u32);
        emit(EventPayload::Limit { cluster: event.cluster.to_string(), percent });
    }
    changes.memberships.iter().cloned().map(EventPayload::Inventory).for_each(emit);

    for isolation in &changes.isolation {
        emit(EventPayload::Isolation {
            is_suspected: isolation.began,
            family: isolation.family.name().into(),
            follows_other_family: isolation.follows_other_family,
            failed_targets: isolation.recently_failed,
            failing_canaries: isolation.failing_canaries,
            network_error: isolation.connectivity_loss.as_ref().map(ToString::to_string),
        });
    }

    for (spec, failure) in &changes.deferred_failures {
        stats.metrics.record_delayed_failure(spec, failure, now);
    }
    for transition in &changes.verdicts {
        emit(EventPayload::Verdict {
            target: (&*transition.spec).into(),
            from: transition.from.as_str().into(),
            to: transition.to.as_str().into(),
            cause: transition.cause.as_ref().map_or_default(ToString::to_string),
            starting: transition.was_starting,
            display_names: transition.display_names(),
        });
        stats.metrics.record_verdict_change(transition, now);
    }
}

/// Logs probes that cannot run on this machine. There can be many, so each check is logged at most once per
/// minute.
#[derive(Default)]
pub(crate) struct LocalFailureLogger {
    /// For each check, when a failure was last logged and how many have occurred since.
    by_check: HashMap<Arc<str>, (Option<Instant>, u64)>,
}

impl LocalFailureLogger {
    /// Warns, at a limited rate per check, if `observation` shows that a probe could not run on this machine.
    pub(crate) fn log_if_local_failure(&mut self, observation: &TargetResult, now: Instant) {
        let (ProbeResult::Local(message) | ProbeResult::NoRoute(message)) = &observation.timed.result else {
            return;
        };
        let key = &observation.spec.key;
        let address = observation.spec.format_address();
        let (last_logged, suppressed) = self.by_check.entry(Arc::clone(&key.check)).or_default();
        *suppressed += 1;
        if last_logged.is_none_or(|last_logged| {
            now.saturating_duration_since(last_logged) >= LOCAL_FAILURE_LOG_INTERVAL
        }) {
            let count = std::mem::take(suppressed);
            tracing::warn!(
                cluster = %key.cluster, node = %key.node, address = %address, check = %key.check, count,
                "cannot run probes on this host, so health status is not being updated: {message}"
            );
            *last_logged = Some(now);
        }
    }
}
