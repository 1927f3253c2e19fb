//! Combines the verdicts of several checks on one address.

use super::verdict::Verdict;

/// The result is up if `min_up` components are up, otherwise suspect if that many are up or suspect,
/// otherwise unknown if that many are not down, and otherwise down.
///
/// The deadline of a suspect result assumes that the suspect checks go down one after another: it is the
/// first deadline that would leave fewer than `min_up` checks up.
pub(crate) fn combine_verdicts(min_up: u8, verdicts: impl IntoIterator<Item = Verdict>) -> Verdict {
    let mut up = 0;
    let mut unknown = 0;
    let mut deadlines = Vec::new();
    for verdict in verdicts {
        match verdict {
            Verdict::Up => up += 1,
            Verdict::Suspect { until } => deadlines.push(until),
            Verdict::Unknown => unknown += 1,
            Verdict::Down => {}
        }
    }
    let min_up = usize::from(min_up);
    if up >= min_up {
        return Verdict::Up;
    }
    if up + deadlines.len() >= min_up {
        deadlines.sort_unstable();
        let spare = up + deadlines.len() - min_up;
        return Verdict::Suspect { until: deadlines[spare] };
    }
    if up + deadlines.len() + unknown >= min_up { Verdict::Unknown } else { Verdict::Down }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;

    #[test]
    fn combines_verdicts_for_all_any_and_at_least() {
        let start = Instant::now();
        let suspect = |s| Verdict::Suspect { until: start + Duration::from_secs(s) };
        let up = Verdict::Up;
        let down = Verdict::Down;
        let unknown = Verdict::Unknown;
        let combine = |min_up, verdicts: [Verdict; 3]| combine_verdicts(min_up, verdicts);
        assert_eq!(combine(3, [up, up, up]), up);
        assert_eq!(combine(3, [up, down, up]), down);
        assert_eq!(combine(3, [up, unknown, up]), unknown);
        assert_eq!(combine(3, [down, unknown, suspect(1)]), down);
        assert_eq!(combine(1, [down, unknown, up]), up);
        assert_eq!(combine(1, [down, unknown, down]), unknown);
        assert_eq!(combine(1, [down, down, down]), down);
        assert_eq!(combine(2, [up, down, up]), up);
        assert_eq!(combine(2, [up, down, unknown]), unknown);
    }

    #[test]
    fn combined_suspect_deadline_is_when_too_few_checks_would_remain() {
        let start = Instant::now();
        let suspect = |s| Verdict::Suspect { until: start + Duration::from_secs(s) };
        let combine = |min_up, verdicts: [Verdict; 3]| combine_verdicts(min_up, verdicts);
        // All must be up: the earliest deadline applies.
        assert_eq!(combine(3, [suspect(5), Verdict::Up, suspect(2)]), suspect(2));
        // One is enough: the latest deadline applies.
        assert_eq!(combine(1, [suspect(5), Verdict::Down, suspect(2)]), suspect(5));
        assert_eq!(combine(2, [suspect(5), Verdict::Up, suspect(2)]), suspect(5));
        assert_eq!(combine(2, [suspect(5), suspect(7), suspect(2)]), suspect(5));
    }

    /// The combined verdict ranks like the `min_up`-th best individual verdict.
    #[test]
    fn combined_verdict_is_the_nth_best_for_all_short_lists() {
        let start = Instant::now();
        let rank = |verdict| match verdict {
            Verdict::Up => 3,
            Verdict::Suspect { .. } => 2,
            Verdict::Unknown => 1,
            Verdict::Down => 0,
        };
        let all = [Verdict::Up, Verdict::Suspect { until: start }, Verdict::Unknown, Verdict::Down];
        for number in 0..256usize {
            let list: Vec<Verdict> = (0..4).map(|index| all[number >> (2 * index) & 3]).collect();
            for min_up in 1..=4u8 {
                let mut ranks: Vec<_> = list.iter().map(|verdict| rank(*verdict)).collect();
                ranks.sort_unstable_by(|a, b| b.cmp(a));
                let combined = combine_verdicts(min_up, list.iter().copied());
                assert_eq!(rank(combined), ranks[usize::from(min_up) - 1], "{min_up} of {list:?}");
            }
        }
    }
}
