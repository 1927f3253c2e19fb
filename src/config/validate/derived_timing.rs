//! Derives the TTL that a service omits from its health checks, and then the timing keys that a health check omits from
//! the TTLs of the services that use it.
//!
//! - Keys that the check sets always apply. The omitted keys adapt to them, down to an `interval` of 200 ms.
//! - In a fleet, a TTL of 6 to 8 seconds gets faster timing to allow for voting, at most that of a 5-second TTL.
//! - If `detect_within` is shorter than the TTL, the timing is derived from `detect_within`.
//! - The derived `timeout` is at least 2.2 seconds, because a shorter one removes distant and busy nodes.
//! - Checks that fetch media, publish a stream or run a script are too costly to run more often, and keep their defaults.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::detection_hint::{INTERVAL_MIN, STEP, meets_limit, round_up_to_seconds};
use super::detection_time::gossip_delay;
use super::parsed_config::ParsedConfig;
use super::policies::PolicyTable;
use super::services::ResolvedService;
use crate::clusters::checks::ExplicitTiming;
use crate::schema::DEFAULT_TTL_SECS;
use steerdns_core::health::check::{CheckKind, HealthCheck};
use steerdns_core::health::detection_bound::{DetectionBound, SHORT_TTL_INTERVAL, SHORT_TTL_TIMEOUT};
use steerdns_core::topology::cluster::{CheckId, Inventory};

/// The longest derived TTL. A slower check is an error, so that a typo in `interval` cannot silently give a long TTL.
const DERIVED_TTL_MAX: Duration = Duration::from_secs(20);

/// The detection times, on one nameserver, that the services of a health check require.
#[derive(Clone, Copy)]
struct DetectionLimits {
    /// The time that meets the TTL even in a fleet.
    goal: Duration,
    /// The time above which the configuration is rejected.
    required: Duration,
}

impl DetectionLimits {
    fn new(service: &ResolvedService<'_>, gossip_delay: Duration) -> DetectionLimits {
        let ttl = service.ttl();
        let required = service
            .raw
            .common
            .detect_within
            .as_ref()
            .map_or(ttl, |limit| limit.value.saturating_sub(gossip_delay));
        DetectionLimits { goal: ttl.saturating_sub(gossip_delay).min(required), required }
    }

    fn strictest(self, other: DetectionLimits) -> DetectionLimits {
        DetectionLimits { goal: self.goal.min(other.goal), required: self.required.min(other.required) }
    }
}

/// Raises the TTL of each service that sets neither `ttl` nor `detect_within` to the time that its slowest check needs,
/// unless derived timing makes that check fast enough.
///
/// The result does not depend on `[fleet]`, which the steerdns.toml of a CI job may lack.
pub(super) fn derive_ttls(
    config: &ParsedConfig,
    inventory: &Inventory,
    checks: &[Arc<HealthCheck>],
    policies: &PolicyTable<'_>,
    services: &mut [ResolvedService<'_>],
) {
    for service in services {
        let health_checks = service.probing_checks(inventory, checks, policies);
        raise_ttl(config, checks, health_checks, service);
    }
}

fn raise_ttl(
    config: &ParsedConfig,
    checks: &[Arc<HealthCheck>],
    ids: impl IntoIterator<Item = CheckId>,
    service: &mut ResolvedService<'_>,
) {
    if service.raw.common.ttl_secs.is_some() || service.raw.common.detect_within.is_some() {
        return;
    }

    let default_ttl = Duration::from_secs(DEFAULT_TTL_SECS.into());
    let limits = DetectionLimits { goal: default_ttl, required: default_ttl };
    for id in ids {
        let check = &checks[usize::from(id.0)];
        let explicit = config.clusters.checks[usize::from(id.0)].explicit_timing;
        if meets_limit(&fit_timing(check, explicit, limits), default_ttl) {
            continue;
        }

        let needed = round_up_to_seconds(DetectionBound::worst_case(check).total());
        if needed <= DERIVED_TTL_MAX {
            service.ttl_secs = service.ttl_secs.max(needed.as_secs() as u32);
        }
    }
}

/// The derived values in the digest that a fleet compares. As in 0.8.0, a slow `load` check raises the TTL there.
pub(super) struct HashedTiming {
    pub(super) checks: Vec<Arc<HealthCheck>>,
    /// By service.
    pub(super) ttls_secs: Vec<u32>,
}

/// Call this between [`derive_ttls`] and [`derive_check_timing`]. Returns `None` if the values are those in effect.
pub(super) fn derive_hashed_timing(
    config: &ParsedConfig,
    inventory: &Inventory,
    checks: &[Arc<HealthCheck>],
    policies: &PolicyTable<'_>,
    services: &[ResolvedService<'_>],
) -> Option<HashedTiming> {
    let mut raised = services.to_vec();
    for service in &mut raised {
        raise_ttl(config, checks, service.load_checks(checks), service);
    }
    if raised.iter().zip(services).all(|(raised, service)| raised.ttl_secs == service.ttl_secs) {
        return None;
    }

    let mut checks = checks.to_vec();
    derive_check_timing(config, inventory, &mut checks, policies, &raised);
    Some(HashedTiming { checks, ttls_secs: raised.iter().map(|service| service.ttl_secs).collect() })
}

/// Speeds up each check whose default timing is too slow for one of its services. Checks that transfer a
/// stream or run a command keep their defaults.
pub(super) fn derive_check_timing(
    config: &ParsedConfig,
    inventory: &Inventory,
    checks: &mut [Arc<HealthCheck>],
    policies: &PolicyTable<'_>,
    services: &[ResolvedService<'_>],
) {
    let mut limits_by_check: BTreeMap<usize, DetectionLimits> = BTreeMap::new();
    for service in services.iter().filter(|service| !service.raw.is_exposed) {
        let limits = DetectionLimits::new(service, gossip_delay(config));
        for id in
            service.probing_checks(inventory, checks, policies).into_iter().chain(service.load_checks(checks))
        {
            let entry = limits_by_check.entry(usize::from(id.0)).or_insert(limits);
            *entry = entry.strictest(limits);
        }
    }
    for (index, limits) in limits_by_check {
        let explicit = config.clusters.checks[index].explicit_timing;
        checks[index] = Arc::new(fit_timing(&checks[index], explicit, limits));
    }
}

/// Returns `check` with the timing that it gets on a single nameserver if it has no timing keys, and `ttl` is
/// the shortest TTL of its services. That timing can be too slow for `ttl`.
pub fn with_default_timing(check: &HealthCheck, ttl: Duration) -> HealthCheck {
    let HealthCheck { interval, timeout, fall, rise, .. } = HealthCheck::new("", CheckKind::Tcp, 0);
    let check = HealthCheck { interval, timeout, fall, rise, ..check.clone() };

    let explicit = ExplicitTiming { has_interval: false, has_timeout: false, has_rise: false };
    fit_timing(&check, explicit, DetectionLimits { goal: ttl, required: ttl })
}

/// Returns `check` with the slowest timing that meets the goal, but no faster than the timing for a 5 s TTL
/// unless that is required and sufficient. The timeout never goes below [`SHORT_TTL_TIMEOUT`], because a
/// shorter one removes distant and busy nodes.
fn fit_timing(check: &HealthCheck, explicit: ExplicitTiming, limits: DetectionLimits) -> HealthCheck {
    if !check.kind.properties().is_quick {
        return check.clone();
    }

    let with_timing = |interval: Duration, timeout: Duration| {
        let interval = if explicit.has_interval { check.interval } else { interval };
        // A node must pass its probes for as long as with the default interval before it returns.
        let rise = (check.interval * check.rise).as_millis() / interval.as_millis();
        HealthCheck {
            interval,
            timeout: if explicit.has_timeout { check.timeout } else { timeout },
            rise: if explicit.has_rise { check.rise } else { u32::try_from(rise).unwrap_or(check.rise) },
            ..check.clone()
        }
    };
    let defaults = HealthCheck::new("", CheckKind::Tcp, 0);
    let shorter_intervals = count_down(defaults.interval, SHORT_TTL_INTERVAL)
        .map(|interval| with_timing(interval, check.timeout));
    let shorter_timeouts = count_down(defaults.timeout, SHORT_TTL_TIMEOUT)
        .map(|timeout| with_timing(SHORT_TTL_INTERVAL, timeout));
    let mut shortest_intervals =
        count_down(SHORT_TTL_INTERVAL, INTERVAL_MIN).map(|interval| with_timing(interval, SHORT_TTL_TIMEOUT));
    shorter_intervals
        .chain(shorter_timeouts)
        .find(|candidate| meets_limit(candidate, limits.goal))
        .or_else(|| shortest_intervals.find(|candidate| meets_limit(candidate, limits.required)))
        .unwrap_or_else(|| with_timing(SHORT_TTL_INTERVAL, SHORT_TTL_TIMEOUT))
}

/// Yields `start`, and then each [`STEP`] below it down to `min`.
fn count_down(start: Duration, min: Duration) -> impl Iterator<Item = Duration> {
    std::iter::successors(Some(start), move |value| value.checked_sub(STEP).filter(|next| *next >= min))
}
