//! Tracks whether a live HLS playlist advances between probes, even if several packagers serve it behind one
//! address.

use std::time::{Duration, Instant};

/// How far a playlist has advanced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PlaylistPosition {
    pub(super) next_sequence: u64,
    /// How many parts of the next segment exist.
    pub(super) parts: u64,
    pub(super) byte_offset: u64,
}

/// Number of positions retained regardless of age, because the probe interval may exceed `max_age`.
const MIN_HISTORY: usize = 4;
/// Maximum number of positions retained.
const MAX_HISTORY: usize = 64;

/// The recent positions of one playlist.
#[derive(Debug, Default)]
pub(super) struct PositionTracker {
    /// The distinct positions that recent probes observed, most recent last.
    history: Vec<ObservedPosition>,
    /// The position that the playlist last advanced to, and when.
    newest: Option<(PlaylistPosition, Instant)>,
    /// Whether the playlist has advanced since it last moved backward. This stays false for a packager that
    /// keeps restarting.
    has_advanced_since_rewind: bool,
}

#[derive(Clone, Copy, Debug)]
struct ObservedPosition {
    position: PlaylistPosition,
    /// Since when the playlist has been at this position.
    unchanged_since: Instant,
    last_seen: Instant,
}

impl PositionTracker {
    pub(super) fn newest_position(&self) -> Option<PlaylistPosition> {
        self.newest.map(|(position, _)| position)
    }

    /// Records a probe's position, and returns since when the playlist has been unchanged. A position already
    /// seen within `max_age` is not an advance, nor is a second backward move without progress in between.
    /// `age` is used only on the first probe.
    pub(super) fn observe(
        &mut self,
        position: PlaylistPosition,
        age: Duration,
        max_age: Duration,
        now: Instant,
    ) -> Instant {
        let count = self.history.len();
        let mut index = 0;
        self.history.retain(|entry| {
            index += 1;
            index + MIN_HISTORY > count || now.saturating_duration_since(entry.last_seen) <= max_age
        });
        let unchanged_since =
            match (self.history.iter().position(|entry| entry.position == position), self.newest) {
                (Some(found_at), _) => self.history.remove(found_at).unchanged_since,
                (None, None) => self.set_newest(position, true, now.checked_sub(age).unwrap_or(now)),
                (None, Some((newest, _))) if position > newest => self.set_newest(position, true, now),
                (None, Some(_)) if self.has_advanced_since_rewind => self.set_newest(position, false, now),
                (None, Some((_, unchanged_since))) => unchanged_since,
            };
        if self.history.len() >= MAX_HISTORY {
            self.history.remove(0);
        }
        self.history.push(ObservedPosition { position, unchanged_since, last_seen: now });
        unchanged_since
    }

    /// `has_advanced` is `false` if the playlist moved backward to `position`. Returns `unchanged_since` for
    /// the caller to pass on.
    fn set_newest(
        &mut self,
        position: PlaylistPosition,
        has_advanced: bool,
        unchanged_since: Instant,
    ) -> Instant {
        self.newest = Some((position, unchanged_since));
        self.has_advanced_since_rewind = has_advanced;
        unchanged_since
    }

    /// Returns the positions that a probe saw within the last `max_age` and that have been unchanged for
    /// longer, most recent first.
    pub(super) fn stale_positions(
        &self,
        max_age: Duration,
        now: Instant,
    ) -> impl Iterator<Item = PlaylistPosition> {
        let age = move |time| now.saturating_duration_since(time);
        let is_stale = move |entry: &&ObservedPosition| {
            age(entry.unchanged_since) > max_age && age(entry.last_seen) <= max_age
        };
        self.history.iter().rev().filter(is_stale).map(|entry| entry.position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_AGE: Duration = Duration::from_secs(6);

    fn at(next_sequence: u64) -> PlaylistPosition {
        PlaylistPosition { next_sequence, ..PlaylistPosition::default() }
    }

    /// Observes one position per second, and returns for each whether it is stale.
    fn observe_staleness(positions: impl IntoIterator<Item = u64>) -> Vec<bool> {
        let start = Instant::now();
        let mut tracker = PositionTracker::default();
        let observe = |(second, position): (u64, u64)| {
            let now = start + Duration::from_secs(second);
            now - tracker.observe(at(position), Duration::ZERO, MAX_AGE, now) > MAX_AGE
        };
        (0..).zip(positions).map(observe).collect()
    }

    #[test]
    fn two_stuck_packagers_do_not_advance() {
        let stale = observe_staleness((0..20).map(|second| [121, 120][second % 2]));
        assert_eq!(stale.iter().position(|is_stale| *is_stale), Some(8), "{stale:?}");
        assert!(stale[8..].iter().all(|is_stale| *is_stale), "{stale:?}");
    }

    #[test]
    fn two_packagers_that_are_a_segment_apart_advance() {
        let stale = observe_staleness((0..60).map(|second| 100 + second / 2 - second % 2));
        assert!(!stale.contains(&true), "{stale:?}");
    }

    #[test]
    fn one_stuck_packager_of_two_fails_every_other_probe() {
        let stale =
            observe_staleness((0..40).map(|second| if second % 2 == 0 { 100 + second / 2 } else { 50 }));
        assert_eq!(stale[20..], [false, true].repeat(10));
    }

    #[test]
    fn a_packager_that_always_restarts_from_the_beginning_does_not_advance() {
        let stale = observe_staleness((0..40).map(|second| second % 5 / 2));
        assert!(stale[10..].iter().all(|is_stale| *is_stale), "{stale:?}");
        let stale = observe_staleness((0..40).map(|second| 1000 - second));
        assert!(
            stale[10..].iter().all(|is_stale| *is_stale),
            "a playlist that only moves backward: {stale:?}"
        );
    }

    #[test]
    fn a_packager_that_restarted_once_advances() {
        let stale = observe_staleness((100..130).chain(0..30));
        assert!(!stale.contains(&true), "{stale:?}");
    }

    #[test]
    fn stale_playlist_is_detected_when_the_probe_interval_exceeds_max_age() {
        let start = Instant::now();
        let mut tracker = PositionTracker::default();
        let unchanged_since: Vec<Instant> = (0..10u64)
            .map(|round| {
                tracker.observe(
                    at(round % 2),
                    Duration::ZERO,
                    MAX_AGE,
                    start + Duration::from_secs(10 * round),
                )
            })
            .collect();
        assert!(
            unchanged_since[2..]
                .iter()
                .all(|unchanged_since| *unchanged_since <= start + Duration::from_secs(10)),
            "{unchanged_since:?}"
        );
    }
}
