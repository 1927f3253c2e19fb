//! Verifies the detection bound: a silent node failure must be detected within one TTL.

use std::sync::Arc;
use std::time::Duration;

use super::detection_hint::{format_whole_seconds, suggest_check_settings};
use super::parsed_config::ParsedConfig;
use super::policies::PolicyTable;
use super::services::{ResolvedService, format_service_name};
use crate::diagnostic::Diagnostic;
use crate::text::duration::format_duration;
use steerdns_core::base::text::format_count;
use steerdns_core::health::check::HealthCheck;
use steerdns_core::health::detection_bound::DetectionBound;
use steerdns_core::health::quorum::MAX_VOTE_PROPAGATION;
use steerdns_core::topology::cluster::Inventory;

/// The longest TTL that does not cause a warning.
const TTL_MAX: Duration = Duration::from_mins(5);

/// Reports each service whose health checks may take longer to notice a failed node than its TTL or
/// `detect_within` allows, and warns about long TTLs.
pub(super) fn check_detection_times(
    config: &ParsedConfig,
    inventory: &Inventory,
    checks: &[Arc<HealthCheck>],
    policies: &PolicyTable<'_>,
    services: &[ResolvedService<'_>],
    diagnostics: &mut Vec<Diagnostic>,
) {
    let gossip_delay = gossip_delay(config);
    for service in services {
        // The bound applies to services, not to the cluster names that `expose` generates.
        if config.has_syntax_errors(service.zone_index)
            || service.raw.is_exposed
            || service.policy_index.is_none()
        {
            continue;
        }
        for check in service.probing_checks(inventory, checks, policies) {
            diagnostics.extend(check_detection_bound(service, &checks[usize::from(check.0)], gossip_delay));
        }
        diagnostics.extend(lint_long_ttl(service));
    }
}

/// Returns the time that a failure needs to reach the other nameservers of the fleet, if any.
pub(super) fn gossip_delay(config: &ParsedConfig) -> Duration {
    if config.server.fleet.is_some() { MAX_VOTE_PROPAGATION } else { Duration::ZERO }
}

/// Warns about a long TTL, because caches may send clients to a failed node for that long.
fn lint_long_ttl(service: &ResolvedService<'_>) -> Option<Diagnostic> {
    let ttl = service.ttl();
    let message = format!(
        "clients of service {} may be sent to a failed node for up to {}",
        format_service_name(service.raw),
        format_duration(ttl)
    );
    let diagnostic = Diagnostic::warning(service.raw.ttl_span(), message);
    (ttl > TTL_MAX).then(|| {
        diagnostic.with_hint(
            "resolvers cache answers for the duration of `ttl`; 5s is the default, and values above 5m are \
             suitable only for records that never change",
        )
    })
}

/// Returns a diagnostic if the health `check` may take longer to detect a failed node than the service's TTL
/// or, if that is set, `detect_within`. `gossip_delay` is the additional time that a health status takes to reach
/// all other nameservers.
///
/// Exceeding the TTL is only a note if it is due to voting under ordinary conditions: adding
/// peer nameservers must not invalidate a configuration that meets its TTL on one nameserver.
fn check_detection_bound(
    service: &ResolvedService<'_>,
    check: &HealthCheck,
    gossip_delay: Duration,
) -> Option<Diagnostic> {
    let ttl = service.ttl();
    let detect_within = service.raw.common.detect_within.as_ref();
    let worst_case = DetectionBound::worst_case(check);
    let total = worst_case.total() + gossip_delay;
    if total <= detect_within.map_or(ttl, |limit| limit.value) {
        return None;
    }

    let summary = format!(
        "with health check `{}`, worst-case failure detection for service {} is {} ({})",
        check.key,
        format_service_name(service.raw),
        format_duration(total),
        format_breakdown(&worst_case, check, gossip_delay),
    );
    let enough = format_whole_seconds(total);
    Some(match detect_within {
        Some(limit) => {
            let message = format!(
                "{summary}, which exceeds the `detect_within` limit of {}",
                format_duration(limit.value)
            );
            let raise = format!("raise `detect_within` to at least \"{enough}\"");
            let hint = match suggest_check_settings(check, limit.value.saturating_sub(gossip_delay)) {
                Some(settings) => format!("{settings}, or {raise}"),
                None => raise,
            };
            Diagnostic::error(limit.span.clone(), message).with_hint(hint)
        }
        None if worst_case.total() <= ttl => {
            let total = DetectionBound::ordinary_in_fleet(check);
            if total <= ttl {
                return None;
            }
            let message = format!(
                "in a fleet, health check `{}` can take {} to detect a failure for service {}, whose TTL is {}",
                check.key,
                format_duration(total),
                format_service_name(service.raw),
                format_duration(ttl)
            );
            Diagnostic::note(service.raw.ttl_span(), message)
                .with_hint(format!("optionally, set `ttl = \"{}\"`", format_whole_seconds(total)))
        }
        None => {
            let settings =
                suggest_check_settings(check, ttl).map(|settings| settings + ", ").unwrap_or_default();
            let message = format!("{summary}, which exceeds the TTL of {}", format_duration(ttl));
            Diagnostic::error(service.raw.ttl_span(), message).with_hint(format!(
                "{settings}raise `ttl` to at least \"{enough}\", or accept the delay with `detect_within = \
                 \"{enough}\"`"
            ))
        }
    })
}

/// Formats the worst-case detection time as a sum of its components, in chronological order.
fn format_breakdown(worst_case: &DetectionBound, check: &HealthCheck, gossip_delay: Duration) -> String {
    let gossip = if gossip_delay.is_zero() {
        String::new()
    } else {
        format!(" + gossip {}", format_duration(gossip_delay))
    };
    let probes = if worst_case.is_set_by_regular_probes() {
        format!(
            "{} {}",
            format_count(check.fall as usize, "regular probe"),
            format_duration(worst_case.regular_probes)
        )
    } else {
        format!(
            "interval {} + first timeout {} + {} {}",
            format_duration(worst_case.interval),
            format_duration(worst_case.lateness),
            format_count(check.fall.saturating_sub(1) as usize, "re-probe"),
            format_duration(worst_case.reprobes),
        )
    };
    format!(
        "{probes} + last timeout {} + publication {}{gossip}",
        format_duration(worst_case.timeout),
        format_duration(worst_case.publication),
    )
}
