//! Where a live playlist stands, as its probes see it: whether it advances, though several packagers may serve it behind one address.

use std::time::{Duration, Instant};

/// A position: the sequence number of the next segment, and how many of its parts exist.
pub(super) type Position = (u64, u64);

/// So many positions are remembered however long ago they were seen: probes may be rarer than `max_age`.
const KEPT: usize = 4;
/// The most positions that are remembered.
const SEEN_MAX: usize = 64;

/// The positions of a playlist.
#[derive(Debug, Default)]
pub(super) struct Positions {
    /// The positions that the last probes saw, the latest last; each once.
    seen: Vec<Seen>,
    /// The position to which the playlist advanced last, and when.
    newest: Option<(Position, Instant)>,
    /// Whether the playlist has advanced since it last went back: that of a packager that restarts again and again has
    /// not.
    has_moved_on: bool,
    /// How much earlier than reported the next probe may have seen its position.
    delay: Duration,
}

#[derive(Clone, Copy, Debug)]
struct Seen {
    at: Position,
    /// Since when the playlist stands at this position.
    since: Instant,
    last: Instant,
}

impl Positions {
    /// Whether no probe has seen the playlist.
    pub(super) fn is_new(&self) -> bool {
        self.newest.is_none()
    }

    /// Declares that this server was stalled for `delay` during the probe that reports next. The playlist may have advanced meanwhile,
    /// so that time does not count as standing still.
    pub(super) fn discount_stall(&mut self, delay: Duration) {
        self.delay = delay;
    }

    /// Takes the position that a probe saw, and returns since when the playlist stands there. A position that was seen within `max_age` is no
    /// advance, nor is one that goes back a second time without having moved on. `age` is that of the playlist at the first probe.
    pub(super) fn see(&mut self, at: Position, age: Duration, max_age: Duration, now: Instant) -> Instant {
        let count = self.seen.len();
        let mut number = 0;
        self.seen.retain(|seen| {
            number += 1;
            number + KEPT > count || now.saturating_duration_since(seen.last) <= max_age
        });
        let since = match (self.seen.iter().position(|seen| seen.at == at), self.newest) {
            (Some(known), _) => self.seen.remove(known).since,
            (None, None) => self.advance(at, true, now.checked_sub(age).unwrap_or(now)),
            (None, Some((newest, _))) if at > newest => self.advance(at, true, now),
            (None, Some(_)) if self.has_moved_on => self.advance(at, false, now),
            (None, Some((_, since))) => since,
        };
        if self.seen.len() >= SEEN_MAX {
            self.seen.remove(0);
        }
        self.seen.push(Seen { at, since, last: now });
        since + std::mem::take(&mut self.delay)
    }

    fn advance(&mut self, at: Position, has_moved_on: bool, since: Instant) -> Instant {
        (self.newest, self.has_moved_on) = (Some((at, since)), has_moved_on);
        since
    }

    /// The positions that were seen within `max_age`, but at which the playlist has stood for longer, the latest first.
    pub(super) fn standing(&self, max_age: Duration, now: Instant) -> impl Iterator<Item = Position> {
        let age = move |at| now.saturating_duration_since(at);
        let old = move |seen: &&Seen| age(seen.since) > max_age && age(seen.last) <= max_age;
        self.seen.iter().rev().filter(old).map(|seen| seen.at)
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "virtual time begins somewhere")]
mod tests {
    use super::*;

    const MAX_AGE: Duration = Duration::from_secs(6);

    /// Which of the positions, each seen a second after the last one, have stood for too long.
    fn stands(positions: impl IntoIterator<Item = u64>) -> Vec<bool> {
        let (start, mut seen) = (Instant::now(), Positions::default());
        let look = |(second, at): (u64, u64)| {
            let now = start + Duration::from_secs(second);
            now - seen.see((at, 0), Duration::ZERO, MAX_AGE, now) > MAX_AGE
        };
        (0..).zip(positions).map(look).collect()
    }

    #[test]
    fn two_packagers_that_both_stand_still_do_not_advance() {
        let seen = stands((0..20).map(|second| [121, 120][second % 2]));
        assert_eq!(seen.iter().position(|stands| *stands), Some(8), "{seen:?}");
        assert!(seen[8..].iter().all(|stands| *stands), "{seen:?}");
    }

    #[test]
    fn two_packagers_that_are_a_segment_apart_advance() {
        let seen = stands((0..60).map(|second| 100 + second / 2 - second % 2));
        assert!(!seen.contains(&true), "{seen:?}");
    }

    #[test]
    fn one_packager_of_two_that_stands_still_fails_every_other_probe() {
        let seen = stands((0..40).map(|second| if second % 2 == 0 { 100 + second / 2 } else { 50 }));
        assert_eq!(seen[20..], [false, true].repeat(10));
    }

    #[test]
    fn a_packager_that_always_restarts_from_the_beginning_does_not_advance() {
        let seen = stands((0..40).map(|second| second % 5 / 2));
        assert!(seen[10..].iter().all(|stands| *stands), "{seen:?}");
        let seen = stands((0..40).map(|second| 1000 - second));
        assert!(seen[10..].iter().all(|stands| *stands), "one that only goes back: {seen:?}");
    }

    #[test]
    fn a_stall_during_a_probe_does_not_age_the_playlist_for_that_probe() {
        let (start, mut seen) = (Instant::now(), Positions::default());
        let now = start + Duration::from_secs(10);
        seen.see((1, 0), Duration::ZERO, MAX_AGE, start);
        seen.discount_stall(Duration::from_secs(9));
        assert_eq!(now - seen.see((1, 0), Duration::ZERO, MAX_AGE, now), Duration::from_secs(1));
        assert_eq!(now - seen.see((1, 0), Duration::ZERO, MAX_AGE, now), Duration::from_secs(10));
    }

    #[test]
    fn a_packager_that_restarted_once_advances() {
        let seen = stands((100..130).chain(0..30));
        assert!(!seen.contains(&true), "{seen:?}");
    }

    #[test]
    fn probes_that_are_rarer_than_max_age_see_a_standing_playlist_too() {
        let (start, mut seen) = (Instant::now(), Positions::default());
        let since: Vec<Instant> = (0..10u64)
            .map(|look| {
                seen.see((look % 2, 0), Duration::ZERO, MAX_AGE, start + Duration::from_secs(10 * look))
            })
            .collect();
        assert!(since[2..].iter().all(|since| *since <= start + Duration::from_secs(10)), "{since:?}");
    }
}
