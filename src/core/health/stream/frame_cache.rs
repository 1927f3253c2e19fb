//! Detects a target of a playback check that sends only cached frames.
//!
//! Many servers start a viewer with the frames since the last keyframe, and keep doing so after their source has stopped.
//! A new [first frame](super::media_wait::FirstFrame) shows progress. An equal one proves nothing, because keyframes can be
//! far apart and a still picture repeats them. So if it stays the same for too long, one connection *reads past the
//! cache*, until live frames arrive or the server goes silent. It does so at once if another target has just lost the stream,
//! or the targets with a cache would seem to be the only healthy ones when the stream stops everywhere.

use std::time::{Duration, Instant};

use super::{MAX_KEYFRAME_INTERVAL, PriorStatus};

/// How long a moving picture can start with the same frame, including jitter.
const MAX_REPEAT_TIME: Duration = MAX_KEYFRAME_INTERVAL.saturating_add(Duration::from_millis(500));
/// A server has sent its cache within this time. Live frames are closer together than this.
const CACHE_TRANSFER_TIME: Duration = Duration::from_secs(5);

/// The first frames of one target.
#[derive(Debug, Default)]
pub(super) struct FrameCacheTracker {
    fingerprint: Option<u32>,
    progress: FrameProgress,
    /// From when a repeated frame starts a read past the cache. `None` means at once.
    next_read: Option<Instant>,
    is_reading: bool,
    /// When a target of the check last lost the stream, as far as this one has been told.
    known_loss: Option<Instant>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum FrameProgress {
    /// The stream has advanced, or there is no reason to suspect otherwise.
    #[default]
    Seen,
    /// The first frame after an outage is only a baseline, because the stream may have stopped during the outage.
    Required { has_baseline: bool },
    /// The server went silent after this many frames.
    Stalled { cached_frames: u32 },
}

/// What a connection's first frame means.
#[derive(Debug)]
pub struct FrameDecision {
    pub passes: bool,
    /// Set if the connection must stay open, and read past the cache.
    pub cache_read: Option<CacheRead>,
}

/// One connection's read past the cache. It must end with
/// [`MediaWaits::end_cache_read`](super::media_wait::MediaWaits::end_cache_read).
#[derive(Debug)]
pub struct CacheRead {
    /// The number of complete frames that the connection has received.
    pub frame_count: u32,
    /// How long the next frame may take.
    pub max_silence: Duration,
    fingerprint: u32,
    /// The number of frames that an earlier read found in the same cache.
    cached_frames: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CacheReadResult {
    /// A live frame has arrived.
    Passed,
    /// The response was complete, as that of a file is.
    Ended,
    Silent,
    /// The connection broke, which says nothing about the cache.
    Closed,
}

impl CacheRead {
    /// Returns whether the latest frame is live, if it arrived `elapsed` after the first.
    pub fn is_past_cache(&self, elapsed: Duration) -> bool {
        elapsed >= CACHE_TRANSFER_TIME && self.frame_count > self.cached_frames
    }
}

impl FrameCacheTracker {
    pub(super) fn is_advancing(&self) -> bool {
        self.progress == FrameProgress::Seen
    }

    pub(super) fn is_stalled(&self) -> bool {
        matches!(self.progress, FrameProgress::Stalled { .. })
    }

    pub(super) fn note_loss(&mut self, lost_at: Option<Instant>) {
        if std::mem::replace(&mut self.known_loss, lost_at) != lost_at {
            self.next_read = None;
        }
    }

    pub(super) fn require_progress(&mut self) {
        if !self.is_stalled() {
            self.progress = FrameProgress::Required { has_baseline: false };
            self.next_read = None;
        }
    }

    /// `waited` is the time from the server's response to the frame, and `timeout` is the check's.
    pub(super) fn record_first_frame(
        &mut self,
        fingerprint: u32,
        waited: Duration,
        status: PriorStatus,
        timeout: Duration,
        now: Instant,
    ) -> FrameDecision {
        let max_silence = CACHE_TRANSFER_TIME.max(timeout);
        let is_new = self.fingerprint.replace(fingerprint) != Some(fingerprint);
        let is_too_late_for_cache = waited >= max_silence;
        let has_advanced = match self.progress {
            FrameProgress::Seen | FrameProgress::Required { has_baseline: true } => {
                is_new || is_too_late_for_cache
            }
            FrameProgress::Required { has_baseline: false } => is_too_late_for_cache,
            FrameProgress::Stalled { .. } => is_new,
        };
        if has_advanced {
            self.record_progress(now);
        } else if let FrameProgress::Required { has_baseline } = &mut self.progress {
            *has_baseline = true;
        }

        let mut cache_read = None;
        if !is_new && !self.is_reading && self.next_read.is_none_or(|due| now >= due) {
            self.is_reading = true;
            let cached_frames = match self.progress {
                FrameProgress::Stalled { cached_frames } => cached_frames,
                FrameProgress::Seen | FrameProgress::Required { .. } => 0,
            };
            cache_read = Some(CacheRead { frame_count: 0, max_silence, fingerprint, cached_frames });
        }

        // A single pass would bring up a new target, so a baseline counts only toward `rise`.
        let passes = self.is_advancing() || is_new && status != PriorStatus::New;
        FrameDecision { passes, cache_read }
    }

    pub(super) fn end_read(&mut self, read: &CacheRead, result: CacheReadResult, now: Instant) {
        self.is_reading = false;
        if self.fingerprint != Some(read.fingerprint) {
            return;
        }

        self.next_read = Some(now + CACHE_TRANSFER_TIME);
        match result {
            CacheReadResult::Passed => self.record_progress(now),
            CacheReadResult::Silent => {
                self.progress = FrameProgress::Stalled { cached_frames: read.frame_count }
            }
            CacheReadResult::Ended if !self.is_stalled() => self.record_progress(now),
            CacheReadResult::Ended | CacheReadResult::Closed => {}
        }
    }

    fn record_progress(&mut self, now: Instant) {
        self.progress = FrameProgress::Seen;
        self.next_read = Some(now + MAX_REPEAT_TIME);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(2500);

    struct TestTarget {
        tracker: FrameCacheTracker,
        status: PriorStatus,
        start: Instant,
    }

    impl TestTarget {
        fn new(status: PriorStatus) -> TestTarget {
            TestTarget { tracker: FrameCacheTracker::default(), status, start: Instant::now() }
        }

        fn probe(&mut self, second: u64, fingerprint: u32) -> FrameDecision {
            let now = self.start + Duration::from_secs(second);
            self.tracker.record_first_frame(fingerprint, Duration::ZERO, self.status, TIMEOUT, now)
        }

        fn end_read(&mut self, second: u64, read: &CacheRead, result: CacheReadResult) {
            self.tracker.end_read(read, result, self.start + Duration::from_secs(second));
        }

        /// Repeats frame 1 until a read starts at second 11.
        fn begin_read(&mut self) -> CacheRead {
            assert!(self.probe(0, 1).passes);
            let decision = self.probe(11, 1);
            assert!(decision.passes, "an equal frame is not a failure");
            decision.cache_read.unwrap()
        }
    }

    #[test]
    fn keyframes_10_seconds_apart_cause_no_download() {
        let mut target = TestTarget::new(PriorStatus::Up);
        for second in 0..600_u32 {
            let decision = target.probe(second.into(), second / 10);
            assert!(decision.passes && decision.cache_read.is_none(), "{second}");
        }
    }

    #[test]
    fn still_picture_passes_with_one_read_at_a_time() {
        let mut target = TestTarget::new(PriorStatus::Up);
        let read = target.begin_read();
        assert!(target.probe(15, 1).cache_read.is_none());
        target.end_read(16, &read, CacheReadResult::Passed);

        for second in 16..28 {
            let decision = target.probe(second, 1);
            assert_eq!((decision.passes, decision.cache_read.is_some()), (true, second == 27));
        }
    }

    #[test]
    fn stalled_target_fails_until_it_sends_a_new_frame() {
        let mut target = TestTarget::new(PriorStatus::Up);
        let read = CacheRead { frame_count: 50, ..target.begin_read() };
        target.end_read(16, &read, CacheReadResult::Silent);
        assert!(!target.probe(17, 1).passes);

        // The same cache may arrive slowly.
        let mut read = target.probe(21, 1).cache_read.unwrap();
        read.frame_count = 50;
        assert!(!read.is_past_cache(2 * CACHE_TRANSFER_TIME));
        read.frame_count = 51;
        assert!(read.is_past_cache(CACHE_TRANSFER_TIME));

        target.end_read(22, &read, CacheReadResult::Closed);
        assert!(!target.probe(23, 1).passes);
        assert!(target.probe(24, 2).passes && target.probe(25, 2).passes);
    }

    #[test]
    fn file_returns_after_an_outage_but_a_broken_connection_does_not() {
        for (result, passes) in [(CacheReadResult::Ended, true), (CacheReadResult::Closed, false)] {
            let mut target = TestTarget::new(PriorStatus::Down);
            target.probe(0, 1);
            target.tracker.require_progress();

            let read = target.probe(60, 1).cache_read.unwrap();
            target.end_read(60, &read, result);
            assert_eq!(target.probe(61, 1).passes, passes);
        }
    }

    #[test]
    fn silent_connection_does_not_count_after_a_new_frame() {
        let mut target = TestTarget::new(PriorStatus::Up);
        let read = target.begin_read();
        target.probe(12, 2);
        target.end_read(16, &read, CacheReadResult::Silent);
        assert!(target.probe(17, 2).passes);
    }

    #[test]
    fn frame_from_during_an_outage_does_not_bring_a_target_back() {
        for (status, expected) in
            [(PriorStatus::Down, [true, false, true, true]), (PriorStatus::New, [false, false, true, true])]
        {
            let mut target = TestTarget::new(status);
            target.probe(0, 1);
            target.tracker.require_progress();

            let results = [(60, 2), (61, 2), (62, 3), (63, 3)]
                .map(|(second, frame)| target.probe(second, frame).passes);
            assert_eq!(results, expected, "{status:?}");
        }
    }
}
