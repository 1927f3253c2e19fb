//! Tracks which HLS segments each target lists, so that the playlists of different nodes can be compared.

use std::collections::HashMap;
use std::hash::Hasher;
use std::sync::Arc;
use std::time::{Duration, Instant};

use siphasher::sip::SipHasher13;

use super::check::CheckKind;
use super::target::{ProbeSpec, TargetKey};

/// Maximum number of segments stored for a playlist. Live players request only the newest ones.
pub const MAX_WINDOW_SEGMENTS: usize = 32;
/// How many target durations a live playlist may go without a new segment before it counts as stalled.
const STALL_TARGET_DURATIONS: u32 = 3;
/// The shortest target duration used for timing, because a playlist may round its own down to zero.
const MIN_TARGET_DURATION: Duration = Duration::from_secs(1);
/// The longest target duration used for timing, so that no playlist can keep itself from being discarded.
const MAX_TARGET_DURATION: Duration = Duration::from_secs(60);

/// The newest segments of an HLS media playlist. Paths are stored as hashes, because they may be long or
/// contain tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentWindow {
    /// The media sequence number that follows the last segment.
    next_sequence: u64,
    /// The hash of each segment's path, oldest first.
    hashes: Arc<[u64]>,
    target_duration: Duration,
}

impl SegmentWindow {
    /// `paths` are oldest first, and the last one precedes `next_sequence`.
    pub fn new(next_sequence: u64, paths: &[String], target_duration: Duration) -> SegmentWindow {
        let hash_path = |path: &String| {
            let mut hasher = SipHasher13::new();
            hasher.write(path.as_bytes());
            hasher.finish()
        };
        let newest = &paths[paths.len().saturating_sub(MAX_WINDOW_SEGMENTS)..];
        SegmentWindow {
            next_sequence,
            hashes: newest.iter().map(hash_path).collect(),
            target_duration: target_duration.clamp(MIN_TARGET_DURATION, MAX_TARGET_DURATION),
        }
    }

    /// Returns whether both playlists list the same segments for their common media sequence numbers, or
    /// `None` if they have no number in common.
    pub(crate) fn agrees_with(&self, other: &SegmentWindow) -> Option<bool> {
        let start = self.first_sequence().max(other.first_sequence());
        let end = self.next_sequence.min(other.next_sequence);
        (start < end).then(|| self.hashes_between(start, end) == other.hashes_between(start, end))
    }

    fn first_sequence(&self) -> u64 {
        self.next_sequence.saturating_sub(self.hashes.len() as u64)
    }

    /// All media sequence numbers in `start..end` must be in this window.
    fn hashes_between(&self, start: u64, end: u64) -> &[u64] {
        let first = self.first_sequence();
        &self.hashes[(start - first) as usize..(end - first) as usize]
    }
}

/// The newest playlist of each target of an `hls` check.
#[derive(Debug, Default)]
pub struct SegmentTracker(HashMap<TargetKey, TrackedPlaylist>);

/// A target's playlist since its stream last started.
#[derive(Debug)]
struct TrackedPlaylist {
    window: SegmentWindow,
    /// When the stream was first seen, or last restarted or renamed a segment.
    started_at: Instant,
    /// When the playlist last got a new segment or, if it is not live, was last fetched.
    advanced_at: Instant,
    /// How long after `advanced_at` the playlist counts as stalled.
    stall_after: Duration,
}

impl SegmentTracker {
    pub fn record_window(&mut self, spec: &ProbeSpec, window: SegmentWindow, now: Instant) {
        let CheckKind::Hls(check) = &spec.check.kind else { return };
        let stall_after = window.target_duration * STALL_TARGET_DURATIONS + spec.check.interval;
        let is_same_stream = |last: &&mut TrackedPlaylist| {
            last.window.agrees_with(&window).unwrap_or(window.next_sequence >= last.window.next_sequence)
        };
        match self.0.get_mut(&spec.key).filter(is_same_stream) {
            Some(last) if !check.live || window.next_sequence > last.window.next_sequence => {
                (last.window, last.advanced_at, last.stall_after) = (window, now, stall_after);
            }
            Some(_) => {}
            None => {
                let playlist = TrackedPlaylist { window, started_at: now, advanced_at: now, stall_after };
                self.0.insert(spec.key.clone(), playlist);
            }
        }
    }

    /// Discards the playlists that have stalled or are no longer probed, and returns those that are steady
    /// enough to be compared.
    ///
    /// A playlist must have been running for twice as long as it takes to stall. After a stream restarts, the
    /// other nodes' copies of the old stream are therefore discarded before the new one is compared. A server
    /// that names segments differently for each session is never compared.
    pub fn steady_windows(&mut self, now: Instant) -> HashMap<TargetKey, SegmentWindow> {
        let age = |time: Instant| now.saturating_duration_since(time);
        self.0.retain(|_, playlist| age(playlist.advanced_at) <= playlist.stall_after);
        let steady =
            self.0.iter().filter(|(_, playlist)| age(playlist.started_at) >= playlist.stall_after * 2);
        steady.map(|(key, playlist)| (key.clone(), playlist.window.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    fn window(prefix: &str, sequences: Range<u64>) -> SegmentWindow {
        let paths: Vec<String> =
            sequences.clone().map(|sequence| format!("/{prefix}{sequence}.ts")).collect();
        SegmentWindow::new(sequences.end, &paths, Duration::from_secs(2))
    }

    #[test]
    fn only_common_sequence_numbers_are_compared() {
        assert_eq!(window("a", 5..8).agrees_with(&window("a", 7..12)), Some(true));
        assert_eq!(window("a", 7..12).agrees_with(&window("b", 5..8)), Some(false));
        assert_eq!(window("a", 5..8).agrees_with(&window("b", 8..11)), None);
        assert_eq!(window("a", 5..5).agrees_with(&window("a", 3..8)), None);
    }

    #[test]
    fn a_long_playlist_is_reduced_to_its_newest_segments() {
        let long = window("a", 0..1000);
        assert_eq!(long.hashes.len(), MAX_WINDOW_SEGMENTS);
        assert_eq!(long.agrees_with(&window("a", 997..1000)), Some(true));
    }
}
