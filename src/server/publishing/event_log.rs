//! Reports the publisher's state changes to the log, the stats and the event stream.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::inventory::report::log_membership_event;
use crate::overrides;
use crate::overrides::failback;
use crate::stats::ServerStats;
use steerdns_config::text::duration;
use steerdns_core::authority::publisher::changes::StateChanges;
use steerdns_core::base::text::format_count;
use steerdns_core::health::scheduler::{IsolationEvent, TargetResult};
use steerdns_core::health::target::ProbeSpec;
use steerdns_core::health::verdict::ProbeResult;
use steerdns_io::admin::events::EventKind;
use steerdns_io::clock::unix_now;

/// Minimum interval, per check, between log messages about probes that cannot run on this machine.
const LOCAL_FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Logs the changes that came with a new snapshot, such as node health changes and expiring TLS certificates,
/// counts them in `stats`, and adds them to the event stream.
pub(crate) fn report_state_changes(changes: &StateChanges, stats: &ServerStats, now: Instant) {
    let emit = |kind, message: &str, details| stats.events().publish(unix_now(), kind, message, details);
    for certificate in &changes.certificates {
        let (key, days) = (&certificate.spec.key, certificate.remaining.as_secs() / 86_400);
        let address = certificate.spec.format_address();
        let Some(threshold) =
            certificate.spec.check.kind.tls().map(|tls| duration::format_duration(tls.expires_within))
        else {
            continue;
        };
        let status = match certificate.renewed {
            true => "TLS certificate was renewed".into(),
            false => format!("TLS certificate expires within {threshold}; renew it"),
        };
        let message = format!("{}: {status}", format_target(&certificate.spec));
        if certificate.renewed {
            tracing::info!(
                target: "steerdns::server::telling",
                cluster = %key.cluster, node = %key.node, address = %address, check = %key.check, days, "{message}"
            );
        } else {
            tracing::warn!(
                target: "steerdns::server::telling",
                cluster = %key.cluster, node = %key.node, address = %address, check = %key.check, days, "{message}"
            );
        }
        let mut details = target_details(&certificate.spec);
        details["days_left"] = days.into();
        emit(EventKind::Certificate, &format!("{}/{}: {status}", key.cluster, key.node), details);
    }
    for outage in &changes.all_down {
        let family = outage.family.rtype();
        let (service, others) = (&outage.service, outage.other_count);
        let more = match others {
            0 => String::new(),
            _ => format!(" (and {})", format_count(others, "other service")),
        };
        let family_name = outage.family.name();
        let message = match outage.is_down {
            true => format!("all {family_name} nodes of service `{service}`{more} are down"),
            false => format!("{family_name} nodes are available again for service `{service}`{more}"),
        };
        if outage.is_down {
            tracing::error!(target: "steerdns::server::telling", %service, family, others, "{message}");
        } else {
            tracing::info!(target: "steerdns::server::telling", %service, family, others, "{message}");
        }
        let details = json!({ "service": service.to_string(), "family": family, "others": others, "down": outage.is_down });
        emit(EventKind::Service, &message, details);
    }
    changes.overrides.iter().for_each(|override_event| overrides::log_override_event(override_event, stats));
    changes.failbacks.iter().for_each(|failback_event| failback::log_failback(failback_event, stats));
    changes.client_limits.iter().for_each(failback::log_client_limit);
    changes.memberships.iter().for_each(|membership_event| log_membership_event(membership_event, stats));
    for isolation in &changes.isolation {
        let IsolationEvent {
            family,
            began,
            recently_failed: fallen,
            failing_canaries: failing,
            connectivity_loss: network_error,
        } = isolation;
        let family = family.name();
        let (fallen, targets, canaries, of) = (fallen.count, fallen.total, failing.count, failing.total);
        let message = match (began, network_error) {
            (true, Some(network_error)) => {
                format!("{network_error}; using the last known health status")
            }
            (true, None) => format!(
                "possible network isolation: {fallen}/{targets} {family} probe targets failed at the same \
                 time and {canaries}/{of} canaries are failing; using the last known health status"
            ),
            (false, _) => {
                format!(
                    "{family} network isolation is no longer suspected; health checks are in effect again"
                )
            }
        };
        if *began {
            tracing::error!(target: "steerdns::server::telling", family, fallen, targets, canaries, of, "{message}");
        } else {
            tracing::warn!(target: "steerdns::server::telling", family, "{message}");
        }
        emit(EventKind::Vantage, &message, json!({ "doubts": began, "family": family }));
    }
    for (spec, failure) in &changes.deferred_failures {
        stats.metrics.record_delayed_failure(spec, failure, now);
    }
    for transition in &changes.verdicts {
        let (key, address) = (&transition.spec.key, transition.spec.format_address());
        let cause = transition.cause.as_ref().map(ToString::to_string).unwrap_or_default();
        let (from, to) = (transition.from.as_str(), transition.to.as_str());
        let [old_name, new_name] = transition.display_names();
        let summary = format!("{}: {old_name} -> {new_name}", format_target(&transition.spec));
        tracing::info!(
            target: "steerdns::server::telling",
            cluster = %key.cluster, node = %key.node, address = %address, check = %key.check, verdict = %to, %cause,
            "{summary}"
        );
        let suffix = if cause.is_empty() || to == "up" { String::new() } else { format!(": {cause}") };
        let message = format!("{summary}{suffix}");
        let mut details = target_details(&transition.spec);
        (details["from"], details["to"], details["cause"]) = (from.into(), to.into(), cause.into());
        if transition.was_starting {
            details["starting"] = true.into();
        }
        emit(EventKind::Verdict, &message, details);
        stats.metrics.record_verdict_change(transition, now);
    }
}

/// Formats a probe target as the subject of a message, such as `sin/sin-1 192.0.2.11 (health check "edge")`.
fn format_target(spec: &ProbeSpec) -> String {
    let key = &spec.key;
    format!("{}/{} {} (health check \"{}\")", key.cluster, key.node, spec.format_address(), key.check)
}

/// Returns the JSON fields that identify a health check in an event: `cluster`, `node`, `address` and
/// `check`.
fn target_details(spec: &ProbeSpec) -> Value {
    let key = &spec.key;
    json!({ "cluster": &*key.cluster, "node": &*key.node, "address": spec.format_address(), "check": &*key.check })
}

/// Logs probes that cannot run on this machine. There can be many, so each check is logged at most once per
/// minute.
#[derive(Default)]
pub(crate) struct LocalFailureLogger {
    /// For each check, when a failure was last logged and how many have occurred since.
    by_check: HashMap<Arc<str>, (Option<Instant>, u64)>,
}

impl LocalFailureLogger {
    /// Logs a warning if `observation` shows that a health check could not run because of a problem on this
    /// machine rather than on the checked node. Warnings are rate limited per check.
    pub(crate) fn log_if_local_failure(&mut self, observation: &TargetResult, now: Instant) {
        let (ProbeResult::Local(message) | ProbeResult::Unsent(message)) = &observation.timed.result else {
            return;
        };
        let (key, address) = (&observation.spec.key, observation.spec.format_address());
        let (last_logged, suppressed) = self.by_check.entry(Arc::clone(&key.check)).or_default();
        *suppressed += 1;
        if last_logged.is_none_or(|last_logged| {
            now.saturating_duration_since(last_logged) >= LOCAL_FAILURE_LOG_INTERVAL
        }) {
            let count = std::mem::take(suppressed);
            tracing::warn!(
                target: "steerdns::server::telling",
                cluster = %key.cluster, node = %key.node, address = %address, check = %key.check, count,
                "cannot run probes on this host, so health status is not being updated: {message}"
            );
            *last_logged = Some(now);
        }
    }
}
