//! Suggests health check settings that detect a failure in time without removing healthy nodes.

use std::time::Duration;

use crate::text::duration::format_duration;
use steerdns_core::health::check::HealthCheck;
use steerdns_core::health::detection_bound::{DetectionBound, SHORT_TTL_INTERVAL, SHORT_TTL_TIMEOUT};

/// Suggested and derived durations are multiples of a tenth of a second.
pub(super) const STEP: Duration = Duration::from_millis(100);
/// The shortest `interval` that is suggested or derived.
pub(super) const INTERVAL_MIN: Duration = Duration::from_millis(200);
/// The shortest `timeout` that a hint suggests, and only for nearby nodes.
const TIMEOUT_MIN: Duration = Duration::from_millis(500);
/// The lowest `fall` that a hint suggests, because packet loss removes healthy nodes below it.
const FALL_MIN: u32 = 3;
/// The highest `fall` in a hint that changes several keys: the default.
const FALL_MAX: u32 = 5;

/// Returns advice on how to make `check` detect a failure within `limit` on one nameserver, or `None` if no
/// reasonable settings do.
pub(super) fn suggest_check_settings(check: &HealthCheck, limit: Duration) -> Option<String> {
    suggest_one_key(check, limit).or_else(|| suggest_several_keys(check, limit))
}

/// Formats `duration`, rounded up to whole seconds.
pub(super) fn format_whole_seconds(duration: Duration) -> String {
    format_duration(round_up_to_seconds(duration))
}

pub(super) fn round_up_to_seconds(duration: Duration) -> Duration {
    Duration::from_secs(duration.as_secs() + u64::from(duration.subsec_nanos() > 0))
}

/// Suggests lowering one of `timeout`, `interval` and `fall`. Returns `None` if no single change meets
/// `limit` while still tolerating distant and lossy paths.
fn suggest_one_key(check: &HealthCheck, limit: Duration) -> Option<String> {
    let timeout = longest_fitting(SHORT_TTL_TIMEOUT, check.timeout, |timeout| {
        meets_limit(&HealthCheck { timeout, ..check.clone() }, limit)
    });
    let interval = longest_fitting(SHORT_TTL_INTERVAL, check.interval, |interval| {
        meets_limit(&HealthCheck { interval, ..check.clone() }, limit)
    });
    let fall = (FALL_MIN..check.fall)
        .rfind(|fall| meets_limit(&HealthCheck { fall: *fall, ..check.clone() }, limit));
    let worst_case = DetectionBound::worst_case(check);
    let mut options = [
        (worst_case.lateness + worst_case.timeout, "timeout", timeout.map(quote_duration)),
        (worst_case.interval, "interval", interval.map(quote_duration)),
        (worst_case.reprobes, "fall", fall.map(|fall| fall.to_string())),
    ];
    // Try the largest component first, because it has the most to gain.
    options.sort_by_key(|(part, ..)| std::cmp::Reverse(*part));
    options.into_iter().find_map(|(_, key, value)| {
        value.map(|value| format!("lower `{key}` in health check `{}` to at most {value}", check.key))
    })
}

/// Suggests a short interval, with the longest timeout that meets `limit`. For a TTL of 5 s, these are the
/// derived settings. Returns `None` if no values work, or if the probes are too costly to run
/// that often.
fn suggest_several_keys(check: &HealthCheck, limit: Duration) -> Option<String> {
    if !check.kind.properties().is_quick {
        return None;
    }
    let tune = |interval: Duration, min_timeout: Duration| {
        let tuned = HealthCheck {
            interval: interval.min(check.interval),
            fall: FALL_MAX.min(check.fall),
            ..check.clone()
        };
        let timeout = longest_fitting(min_timeout.min(check.timeout), check.timeout, |timeout| {
            meets_limit(&HealthCheck { timeout, ..tuned.clone() }, limit)
        })?;
        Some(HealthCheck { timeout, ..tuned })
    };
    let tuned = tune(SHORT_TTL_INTERVAL, SHORT_TTL_TIMEOUT).or_else(|| tune(INTERVAL_MIN, TIMEOUT_MIN))?;
    let changes = [
        (tuned.interval != check.interval)
            .then(|| format!("`interval = {}`", quote_duration(tuned.interval))),
        (tuned.timeout != check.timeout).then(|| format!("`timeout = {}`", quote_duration(tuned.timeout))),
        (tuned.fall != check.fall).then(|| format!("`fall = {}`", tuned.fall)),
    ];
    let changes: Vec<String> = changes.into_iter().flatten().collect();
    let caveat = if tuned.timeout < SHORT_TTL_TIMEOUT.min(check.timeout) {
        " if all nodes are nearby and respond quickly"
    } else {
        ""
    };
    Some(format!("set {} in health check `{}`{caveat}", changes.join(" and "), check.key))
}

/// Uses the worst case on one nameserver, without the gossip delay.
pub(super) fn meets_limit(check: &HealthCheck, limit: Duration) -> bool {
    DetectionBound::worst_case(check).total() <= limit
}

/// Returns `max`, or else the longest multiple of [`STEP`] from `min` up that `fits`, by binary search.
/// `fits` must also accept every duration below one that it accepts.
fn longest_fitting(min: Duration, max: Duration, fits: impl Fn(Duration) -> bool) -> Option<Duration> {
    let longest = if fits(max) {
        max
    } else {
        let mut low = 0;
        let mut high = u32::try_from(max.as_millis().div_ceil(STEP.as_millis())).ok()?;
        while high - low > 1 {
            let middle = low + (high - low) / 2;
            if fits(STEP * middle) {
                low = middle;
            } else {
                high = middle;
            }
        }
        STEP * low
    };
    (longest >= min).then_some(longest)
}

/// Formats a duration as a TOML string.
fn quote_duration(duration: Duration) -> String {
    format!("\"{}\"", format_duration(duration))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::duration::parse_duration;
    use proptest::prelude::*;
    use steerdns_core::health::check::{CheckKind, RtmpCheck};

    fn tcp_check(interval_ms: u64, timeout_ms: u64, fall: u32) -> HealthCheck {
        let interval = Duration::from_millis(interval_ms);
        let timeout = Duration::from_millis(timeout_ms);
        HealthCheck { interval, timeout, fall, ..HealthCheck::new("ingest", CheckKind::Tcp, 1935) }
    }

    fn suggested_value<'h>(hint: &'h str, key: &str) -> Option<&'h str> {
        let prefix = if hint.starts_with(&format!("lower `{key}`")) {
            "at most ".into()
        } else {
            format!("`{key} = ")
        };
        let (_, rest) = hint.split_once(prefix.as_str())?;
        Some(rest.split('`').next()?.trim_matches('"'))
    }

    #[test]
    fn timeout_that_is_too_short_for_distant_nodes_comes_with_a_caveat() {
        let suggest = |secs| suggest_check_settings(&tcp_check(1000, 2500, 5), Duration::from_secs(secs));
        assert_eq!(
            suggest(5).unwrap(),
            "set `interval = \"500ms\"` and `timeout = \"2.2s\"` in health check `ingest`"
        );
        assert_eq!(
            suggest(3).unwrap(),
            "set `interval = \"200ms\"` and `timeout = \"1.7s\"` in health check `ingest` if all nodes are \
             nearby and respond quickly"
        );
        assert_eq!(suggest(1), None);
    }

    #[test]
    fn stream_check_is_not_given_the_timing_of_a_connection_check() {
        let rtmp = RtmpCheck { app: "live".into(), host: None, play: Some("show".into()), publish: None };
        let check = HealthCheck::new("ingest", CheckKind::Rtmp(rtmp), 1935);
        assert_eq!(suggest_check_settings(&check, Duration::from_secs(5)), None);
    }

    #[test]
    fn durations_are_rounded_up_to_whole_seconds() {
        assert_eq!([6900, 7000].map(|ms| format_whole_seconds(Duration::from_millis(ms))), ["7s", "7s"]);
    }

    proptest! {
        // A check with the suggested settings meets the detection bound, and such settings exist from 2 s up.
        #[test]
        fn suggested_settings_meet_the_detection_bound(
            interval_ms in 100u64..60_000,
            timeout_ms in 50u64..60_000,
            fall in 1u32..=100,
            limit_secs in 2u64..30,
        ) {
            let check = tcp_check(interval_ms, timeout_ms, fall);
            let limit = Duration::from_secs(limit_secs);
            prop_assume!(!meets_limit(&check, limit));
            let hint = suggest_check_settings(&check, limit).unwrap();
            let duration = |key: &str| suggested_value(&hint, key).and_then(parse_duration);
            let tuned = HealthCheck {
                interval: duration("interval").unwrap_or(check.interval),
                timeout: duration("timeout").unwrap_or(check.timeout),
                fall: suggested_value(&hint, "fall").map_or(fall, |value| value.parse().unwrap()),
                ..check
            };
            prop_assert!(meets_limit(&tuned, limit), "{}", hint);
        }
    }
}
