//! Verifies the detection bound: a silent node failure must be detected within one TTL.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::parsed_config::ParsedConfig;
use super::policies::PolicyTable;
use super::services::{ResolvedService, format_service_name};
use crate::diagnostic::Diagnostic;
use crate::text::duration::format_duration;
use crate::text::wording::format_count;
use steerdns_core::health::check::{HealthCheck, leaf_checks};
use steerdns_core::health::detection_bound::DetectionBound;
use steerdns_core::health::quorum::MAX_VOTE_PROPAGATION;
use steerdns_core::topology::cluster::Inventory;

/// The longest TTL that does not cause a warning.
const TTL_MAX: Duration = Duration::from_secs(300);
/// Suggested durations are multiples of a tenth of a second.
const STEP_MS: u128 = 100;
/// The shortest `interval` that a hint suggests.
const INTERVAL_MIN: Duration = Duration::from_millis(200);
/// The shortest `timeout` that a hint suggests.
const TIMEOUT_MIN: Duration = Duration::from_millis(500);
/// The lowest `fall` that a hint suggests.
const FALL_MIN: u32 = 2;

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
    // In a fleet, the failure must also reach the other nameservers.
    let gossip_delay = if config.server.fleet.is_some() { MAX_VOTE_PROPAGATION } else { Duration::ZERO };
    for service in services {
        let Some(policy) = service.policy_index.map(|index| &policies.all[index].policy) else { continue };
        // The bound applies to services, not to the cluster names that `expose` generates.
        if config.has_syntax_errors(service.zone_index) || service.raw.is_exposed {
            continue;
        }
        let clusters = policy.clusters.iter().copied().chain(service.fallback());
        let used: BTreeSet<_> = match (service.check, &service.raw.check) {
            (Some(check), _) => BTreeSet::from([check]),
            // The service names an unknown check, which is reported elsewhere.
            (None, Some(_)) => BTreeSet::new(),
            (None, None) => clusters.filter_map(|id| inventory.cluster(id).check).collect(),
        };
        let probing: BTreeSet<_> = used.into_iter().flat_map(|check| leaf_checks(checks, check)).collect();
        for check in probing {
            diagnostics.extend(check_detection_bound(service, &checks[usize::from(check.0)], gossip_delay));
        }
        diagnostics.extend(lint_long_ttl(service));
    }
}

/// Returns a warning if a service's TTL is long, because caches may send clients to a failed node for that
/// long.
fn lint_long_ttl(service: &ResolvedService<'_>) -> Option<Diagnostic> {
    let ttl_secs = &service.raw.ttl_secs;
    let ttl = Duration::from_secs(ttl_secs.value.into());
    let message = format!(
        "clients of service {} may be sent to a failed node for up to {}",
        format_service_name(service.raw),
        format_duration(ttl)
    );
    let diagnostic = Diagnostic::warning(ttl_secs.span.clone(), message);
    (ttl > TTL_MAX).then(|| {
        diagnostic.with_hint(
            "resolvers cache answers for the duration of `ttl`; 20s is typical, and values above 5m are \
             suitable only for records that never change",
        )
    })
}

/// Returns a diagnostic if `check` may take longer to detect a failure than the service's TTL or
/// `detect_within`. `gossip_delay` is the additional time that a health verdict takes to reach all other
/// nameservers.
fn check_detection_bound(
    service: &ResolvedService<'_>,
    check: &HealthCheck,
    gossip_delay: Duration,
) -> Option<Diagnostic> {
    let ttl_secs = &service.raw.ttl_secs;
    let ttl = Duration::from_secs(ttl_secs.value.into());
    let detect_within = service.raw.detect_within.as_ref();
    let (limit, span) = detect_within
        .map_or((ttl, &ttl_secs.span), |detect_within| (detect_within.value, &detect_within.span));
    let worst_case = DetectionBound::worst_case(check);
    let total = worst_case.total() + gossip_delay;
    if total <= limit && total <= ttl {
        return None;
    }
    let summary = format!(
        "worst-case failure detection for service {} is {} with health check `{}` ({})",
        format_service_name(service.raw),
        format_duration(total),
        check.key,
        format_breakdown(&worst_case, check, gossip_delay),
    );
    if total <= limit {
        let message = format!(
            "{summary}, which exceeds the TTL of {} but is allowed by `detect_within`",
            format_duration(ttl)
        );
        return Some(Diagnostic::warning(span.clone(), message));
    }
    let exceeded = match detect_within {
        Some(_) => format!("the `detect_within` limit of {}", format_duration(limit)),
        None => format!("the TTL of {}", format_duration(limit)),
    };
    Some(
        Diagnostic::error(span.clone(), format!("{summary}, which exceeds {exceeded}"))
            .with_hint(suggest_settings(check, gossip_delay, limit, total, detect_within.is_some())),
    )
}

/// Formats the worst-case time that `check` takes to detect a failed node as a sum of its components, in
/// chronological order. `gossip_delay` is the time for the result to reach the other nameservers.
fn format_breakdown(worst_case: &DetectionBound, check: &HealthCheck, gossip_delay: Duration) -> String {
    let gossip = if gossip_delay.is_zero() {
        String::new()
    } else {
        format!(" + gossip {}", format_duration(gossip_delay))
    };
    format!(
        "interval {} + first timeout {} + {} {} + last timeout {} + publication {}{gossip}",
        format_duration(worst_case.interval),
        format_duration(worst_case.lateness),
        format_count(check.fall.saturating_sub(1) as usize, "re-probe"),
        format_duration(worst_case.reprobes),
        format_duration(worst_case.timeout),
        format_duration(worst_case.publication),
    )
}

/// Returns a hint for a detection time of `total` that exceeds `limit`: which check setting to lower and to
/// what value, or which service setting to raise.
fn suggest_settings(
    check: &HealthCheck,
    gossip_delay: Duration,
    limit: Duration,
    total: Duration,
    has_detect_within: bool,
) -> String {
    let fits = |tuned: &HealthCheck| DetectionBound::worst_case(tuned).total() + gossip_delay <= limit;
    let excess_ms = (total - limit).as_millis();
    let shorten = |duration: Duration, by_ms: u128| {
        let ms = duration.as_millis().saturating_sub(by_ms) / STEP_MS * STEP_MS;
        Duration::from_millis(u64::try_from(ms).unwrap_or(0))
    };
    // Unless `fall` is 1, the timeout counts twice: once until the first probe is late, and once as the
    // deadline of the last re-probe.
    let timeout_count = if check.fall == 1 { 1 } else { 2 };
    let timeout =
        HealthCheck { timeout: shorten(check.timeout, excess_ms.div_ceil(timeout_count)), ..check.clone() };
    let interval = HealthCheck { interval: shorten(check.interval, excess_ms), ..check.clone() };
    let lower_falls = (FALL_MIN..check.fall).rev().map(|fall| HealthCheck { fall, ..check.clone() });
    let fall = lower_falls.into_iter().find(fits).unwrap_or_else(|| check.clone());
    let worst_case = DetectionBound::worst_case(check);
    let mut options = [
        (
            worst_case.lateness + worst_case.timeout,
            timeout.timeout >= TIMEOUT_MIN && fits(&timeout),
            format!(
                "`timeout` in health check `{}` to at most \"{}\"",
                check.key,
                format_duration(timeout.timeout)
            ),
        ),
        (
            worst_case.interval,
            interval.interval >= INTERVAL_MIN && fits(&interval),
            format!(
                "`interval` in health check `{}` to at most \"{}\"",
                check.key,
                format_duration(interval.interval)
            ),
        ),
        (
            worst_case.reprobes,
            fits(&fall),
            format!("`fall` in health check `{}` to at most {}", check.key, fall.fall),
        ),
    ];
    // Try the largest component first, because it has the most to gain.
    options.sort_by_key(|(part, ..)| std::cmp::Reverse(*part));
    let suggestion = options.into_iter().find(|(_, fits, _)| *fits).map(|(_, _, suggestion)| suggestion);
    let rounded_total = format_duration(Duration::from_millis(
        u64::try_from(total.as_millis()).unwrap_or(u64::MAX).div_ceil(1000) * 1000,
    ));
    let service_hint = match has_detect_within {
        true => format!("or raise `detect_within` to at least \"{rounded_total}\""),
        false => format!(
            "raise `ttl` to at least \"{rounded_total}\", or accept the delay with `detect_within = \
             \"{rounded_total}\"`"
        ),
    };
    match suggestion {
        Some(suggestion) => format!("lower {suggestion}, {service_hint}"),
        None => format!("lower `interval` and `timeout` in health check `{}`, {service_hint}", check.key),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::duration::parse_duration;
    use proptest::prelude::*;
    use steerdns_core::health::check::{CheckKind, HoldDown};

    fn tcp_check(interval_ms: u64, timeout_ms: u64, fall: u32) -> HealthCheck {
        HealthCheck {
            key: "ingest".into(),
            kind: CheckKind::Tcp,
            port: 1935,
            interval: Duration::from_millis(interval_ms),
            timeout: Duration::from_millis(timeout_ms),
            fall,
            rise: 5,
            hold_down: HoldDown::default(),
            proxy_protocol: None,
            secrets: Default::default(),
        }
    }

    proptest! {
        // A check with the suggested setting meets the detection bound.
        #[test]
        fn suggested_setting_meets_the_detection_bound(
            interval_ms in 100u64..60_000,
            timeout_ms in 50u64..60_000,
            fall in 1u32..=100,
            limit_secs in 1u64..60,
            gossip_delay in prop_oneof![Just(Duration::ZERO), Just(MAX_VOTE_PROPAGATION)],
        ) {
            let check = tcp_check(interval_ms, timeout_ms, fall);
            let (limit, total) = (Duration::from_secs(limit_secs), DetectionBound::worst_case(&check).total() + gossip_delay);
            prop_assume!(total > limit);
            let hint = suggest_settings(&check, gossip_delay, limit, total, false);
            let ttl = hint.split("`ttl` to at least \"").nth(1).and_then(|rest| rest.split('"').next());
            prop_assert!(ttl.and_then(parse_duration).unwrap() >= total, "{}", hint);
            let mut tuned = check;
            let setting = hint.split('`').nth(1).unwrap();
            let value = hint.split(" at most ").nth(1).map(|rest| rest.split([',', ' ']).next().unwrap().trim_matches('"'));
            match (setting, value) {
                ("timeout", Some(value)) => tuned.timeout = parse_duration(value).unwrap(),
                ("interval", Some(value)) => tuned.interval = parse_duration(value).unwrap(),
                ("fall", Some(value)) => tuned.fall = value.parse().unwrap(),
                _ => return Ok(()),
            }
            prop_assert!(DetectionBound::worst_case(&tuned).total() + gossip_delay <= limit, "{}", hint);
        }
    }
}
