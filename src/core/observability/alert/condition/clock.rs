//! The alert for clock skew on this machine.

use std::time::Duration;

use super::{AlertCondition, AlertKind};
use crate::base::text::format_coarse_time_span;

/// How far the clock may safely run ahead: signature inception is backdated by one day.
const MAX_AHEAD_SECS: i64 = 86_400;
/// How far the clock may safely run behind: signatures are renewed five days before they expire.
const MAX_BEHIND_SECS: i64 = 5 * 86_400;

/// `nodes_ahead_secs` is how far the clocks of most nodes are ahead of this machine's (negative if behind),
/// or `None` if the difference is small. `behind_state_dir` is how far this machine's clock is behind the
/// newest file in the state directory; signing compensates for that.
pub fn clock_skew_condition(
    nodes_ahead_secs: Option<i64>,
    behind_state_dir: Duration,
    now: Duration,
) -> Option<AlertCondition> {
    let Some(nodes_ahead_secs) = nodes_ahead_secs else {
        // The server may have run for minutes after it wrote the newest file.
        let skew = format_coarse_time_span(behind_state_dir + Duration::from_secs(1800));
        let summary = format!(
            "the system clock is {skew} behind the timestamp of the newest file in the state directory"
        );
        return (!behind_state_dir.is_zero())
            .then(|| AlertCondition::server_wide(AlertKind::ClockOff, summary, now));
    };
    let skew = format_coarse_time_span(Duration::from_secs(nodes_ahead_secs.unsigned_abs()));
    let direction = if nodes_ahead_secs > 0 { "behind" } else { "ahead of" };
    let is_harmless =
        (-MAX_AHEAD_SECS..MAX_BEHIND_SECS).contains(&nodes_ahead_secs) || !behind_state_dir.is_zero();
    let warning = if is_harmless {
        ""
    } else {
        "; validating resolvers may reject this nameserver's DNSSEC signatures"
    };
    let summary = format!("the system clock is {skew} {direction} the clocks of most nodes{warning}");
    Some(AlertCondition::server_wide(AlertKind::ClockOff, summary, now))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_states_skew_and_its_consequence() {
        let summary = |ahead_secs| {
            clock_skew_condition(Some(ahead_secs), Duration::ZERO, Duration::ZERO).unwrap().summary
        };
        assert_eq!(summary(3600), "the system clock is 1 h behind the clocks of most nodes");
        assert_eq!(summary(2 * 86_400), "the system clock is 2 days behind the clocks of most nodes");
        let expected = "the system clock is 3 days ahead of the clocks of most nodes; validating resolvers \
                        may reject this nameserver's DNSSEC signatures";
        assert_eq!(summary(-3 * 86_400 - 5), expected);
    }
    #[test]
    fn a_clock_behind_the_state_directory_is_reported_without_any_node() {
        let summary = |behind| Some(clock_skew_condition(None, behind, Duration::ZERO)?.summary);
        assert_eq!(summary(Duration::ZERO), None);
        let expected =
            "the system clock is 15 days behind the timestamp of the newest file in the state directory";
        assert_eq!(summary(Duration::from_secs(15 * 86_400 + 7)).as_deref(), Some(expected));
    }
}
