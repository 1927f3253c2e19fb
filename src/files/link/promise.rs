//! The one-TTL check: a silent death may go unseen no longer than an answer may be kept.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::policies::Policies;
use super::services::{Resolved, called};
use super::world::World;
use crate::files::issue::Issue;
use crate::files::text::duration::shown;
use crate::health::check::{HealthCheck, leaf_checks};
use crate::health::detection_bound::DetectionBound;
use crate::health::quorum::MAX_VOTE_PROPAGATION;
use crate::places::cluster::Inventory;

/// The longest TTL without a warning.
const TTL_MAX: Duration = Duration::from_secs(300);
/// Suggested durations are whole tenths of a second.
const STEP_MS: u128 = 100;
/// The shortest `interval` that the remedy suggests.
const INTERVAL_MIN: Duration = Duration::from_millis(200);
/// The shortest `timeout` that the remedy suggests.
const TIMEOUT_MIN: Duration = Duration::from_millis(500);
/// The lowest `fall` that the remedy suggests.
const FALL_MIN: u32 = 2;

/// Checks every service with every check that judges its nodes.
pub(super) fn check(
    world: &World,
    inventory: &Inventory,
    checks: &[Arc<HealthCheck>],
    policies: &Policies<'_>,
    services: &[Resolved<'_>],
    issues: &mut Vec<Issue>,
) {
    // In a fleet, the other nameservers have to hear of the death, too.
    let spread = if world.server.fleet.is_some() { MAX_VOTE_PROPAGATION } else { Duration::ZERO };
    for service in services {
        let Some(policy) = service.policy.map(|at| &policies.all[at].policy) else { continue };
        // The promise is one of services, and not of clusters' own names (`expose`).
        if world.is_torn(service.zone) || service.written.is_exposed {
            continue;
        }
        let clusters = policy.clusters.iter().copied().chain(service.fallback());
        let used: BTreeSet<_> = match (service.check, &service.written.check) {
            (Some(check), _) => BTreeSet::from([check]),
            // The service names a check that does not exist, which is reported elsewhere.
            (None, Some(_)) => BTreeSet::new(),
            (None, None) => clusters.filter_map(|id| inventory.cluster(id).check).collect(),
        };
        let probing: BTreeSet<_> = used.into_iter().flat_map(|check| leaf_checks(checks, check)).collect();
        for check in probing {
            issues.extend(verdict(service, &checks[usize::from(check.0)], spread));
        }
        issues.extend(kept_long(service));
    }
}

/// Warns of a long TTL: for as long, caches may send viewers to a dead node.
fn kept_long(service: &Resolved<'_>) -> Option<Issue> {
    let ttl_s = &service.written.ttl_s;
    let ttl = Duration::from_secs(ttl_s.value.into());
    let what =
        format!("viewers of {} may be sent to a dead node for {}", called(service.written), shown(ttl));
    let issue = Issue::warning(ttl_s.at.clone(), what);
    (ttl > TTL_MAX).then(|| {
        issue.remedy(
            "resolvers keep an answer for its `ttl`: 20s is usual, more than 5m only for names that never move",
        )
    })
}

/// The result of the one-TTL check for a service and a check. `spread` is how long votes take to reach all nameservers.
fn verdict(service: &Resolved<'_>, check: &HealthCheck, spread: Duration) -> Option<Issue> {
    let ttl_s = &service.written.ttl_s;
    let ttl = Duration::from_secs(ttl_s.value.into());
    let within = service.written.detect_within.as_ref();
    let (limit, at) = within.map_or((ttl, &ttl_s.at), |within| (within.value, &within.at));
    let worst = DetectionBound::worst_case(check);
    let total = worst.total() + spread;
    if total <= limit && total <= ttl {
        return None;
    }
    let sum = format!(
        "a silent death at {} may go unseen for {} by check `{}` ({})",
        called(service.written),
        shown(total),
        check.key,
        parts(&worst, check, spread),
    );
    if total <= limit {
        let what = format!("{sum}: longer than its TTL of {}, as `detect_within` accepts", shown(ttl));
        return Some(Issue::warning(at.clone(), what));
    }
    let limited = match within {
        Some(_) => format!("longer than its `detect_within` of {}", shown(limit)),
        None => format!("longer than its TTL of {}", shown(limit)),
    };
    Some(Issue::error(at.clone(), format!("{sum}: {limited}")).remedy(remedy(
        check,
        spread,
        limit,
        total,
        within.is_some(),
    )))
}

/// The parts of the longest time to detect a death, in the order in which they pass.
fn parts(worst: &DetectionBound, check: &HealthCheck, spread: Duration) -> String {
    let gossip = if spread.is_zero() { String::new() } else { format!(" + gossip {}", shown(spread)) };
    format!(
        "interval {} + lateness {} + {} re-probes {} + deadline {} + publication {}{gossip}",
        shown(worst.interval),
        shown(worst.lateness),
        check.fall.saturating_sub(1),
        shown(worst.reprobes),
        shown(worst.timeout),
        shown(worst.publication),
    )
}

/// The remedy: which setting of the check to lower, and how far, or which settings of the service to raise.
fn remedy(
    check: &HealthCheck,
    spread: Duration,
    limit: Duration,
    total: Duration,
    has_within: bool,
) -> String {
    let fits = |turned: &HealthCheck| DetectionBound::worst_case(turned).total() + spread <= limit;
    let excess_ms = (total - limit).as_millis();
    let less = |duration: Duration, by_ms: u128| {
        let ms = duration.as_millis().saturating_sub(by_ms) / STEP_MS * STEP_MS;
        Duration::from_millis(u64::try_from(ms).unwrap_or(0))
    };
    // Unless `fall` is 1, the timeout counts twice: until the first probe is late, and as the deadline of the last
    // re-probe.
    let times = if check.fall == 1 { 1 } else { 2 };
    let timeout = HealthCheck { timeout: less(check.timeout, excess_ms.div_ceil(times)), ..check.clone() };
    let interval = HealthCheck { interval: less(check.interval, excess_ms), ..check.clone() };
    let fewer = (FALL_MIN..check.fall).rev().map(|fall| HealthCheck { fall, ..check.clone() });
    let fall = fewer.into_iter().find(fits).unwrap_or_else(|| check.clone());
    let worst = DetectionBound::worst_case(check);
    let mut turns = [
        (
            worst.lateness + worst.timeout,
            timeout.timeout >= TIMEOUT_MIN && fits(&timeout),
            format!("`timeout` of check `{}` at most \"{}\"", check.key, shown(timeout.timeout)),
        ),
        (
            worst.interval,
            interval.interval >= INTERVAL_MIN && fits(&interval),
            format!("`interval` of check `{}` at most \"{}\"", check.key, shown(interval.interval)),
        ),
        (worst.reprobes, fits(&fall), format!("`fall` of check `{}` at most {}", check.key, fall.fall)),
    ];
    // The largest part first: there is most to gain.
    turns.sort_by_key(|(part, ..)| std::cmp::Reverse(*part));
    let turned = turns.into_iter().find(|(_, fits, _)| *fits).map(|(_, _, turned)| turned);
    let whole = shown(Duration::from_millis(
        u64::try_from(total.as_millis()).unwrap_or(u64::MAX).div_ceil(1000) * 1000,
    ));
    let service = match has_within {
        true => format!("`detect_within` at least \"{whole}\""),
        false => format!("`ttl` at least \"{whole}\", or accept it with `detect_within = \"{whole}\"`"),
    };
    match turned {
        Some(turned) => format!("make {turned}, or {service}"),
        None => format!("make `interval` and `timeout` of check `{}` less, or {service}", check.key),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::text::duration::parse;
    use crate::health::check::{CheckKind, HoldDown};
    use proptest::prelude::*;

    fn check(interval_ms: u64, timeout_ms: u64, fall: u32) -> HealthCheck {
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
        // A check with the setting that the remedy names keeps the promise.
        #[test]
        fn the_remedy_is_one(
            interval_ms in 100u64..60_000,
            timeout_ms in 50u64..60_000,
            fall in 1u32..=100,
            limit_s in 1u64..60,
            spread in prop_oneof![Just(Duration::ZERO), Just(MAX_VOTE_PROPAGATION)],
        ) {
            let check = check(interval_ms, timeout_ms, fall);
            let (limit, total) = (Duration::from_secs(limit_s), DetectionBound::worst_case(&check).total() + spread);
            prop_assume!(total > limit);
            let told = remedy(&check, spread, limit, total, false);
            let ttl = told.split("`ttl` at least \"").nth(1).and_then(|rest| rest.split('"').next());
            prop_assert!(ttl.and_then(parse).unwrap() >= total, "{}", told);
            let mut turned = check;
            let word = told.split('`').nth(1).unwrap();
            let value = told.split(" at most ").nth(1).map(|rest| rest.split([',', ' ']).next().unwrap().trim_matches('"'));
            match (word, value) {
                ("timeout", Some(value)) => turned.timeout = parse(value).unwrap(),
                ("interval", Some(value)) => turned.interval = parse(value).unwrap(),
                ("fall", Some(value)) => turned.fall = value.parse().unwrap(),
                _ => return Ok(()),
            }
            prop_assert!(DetectionBound::worst_case(&turned).total() + spread <= limit, "{}", told);
        }
    }
}
