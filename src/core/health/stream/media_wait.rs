//! Decides how long a target of a playback check may take to send media.
//!
//! Many servers start a viewer at the next keyframe, which can be further away than `timeout`. Probes that waited for it
//! would delay the detection of a dead node. Instead, one connection to each target, the *watcher*, stays open after its
//! probe has ended, until media arrives. Meanwhile the other probes pass on the server's response, for a *grace period*
//! that follows the stream's keyframe interval. After that, they must receive media within `timeout` again.

use std::time::{Duration, Instant};

use super::frame_cache::{CacheRead, CacheReadResult, FrameCacheTracker, FrameDecision};
use super::{MAX_KEYFRAME_INTERVAL, ObservedTarget, PriorStatus, StreamMonitor};
use crate::health::adaptive_timeout::PeakDuration;

/// How long a watcher waits for media.
pub const WATCH_LIMIT: Duration = Duration::from_secs(12);
/// Allows for jitter and a retransmission.
const ARRIVAL_MARGIN: Duration = Duration::from_millis(500);
/// Media that arrives this soon comes from a cache or an audio track, and has not waited for a keyframe.
const PROMPT_WAIT: Duration = Duration::from_millis(500);
/// The measured waits are trusted once keyframes at scene changes would give such short ones this rarely.
const MAX_COINCIDENCE: f64 = 1e-4;

/// The waits for media of one target.
#[derive(Debug, Default)]
pub struct MediaWaits {
    /// When the server first responded to a probe since media last arrived.
    waiting_since: Option<Instant>,
    has_watcher: bool,
    last_media: Option<Instant>,
    /// Since when probes have found the target not to be up. Media from before that does not bring it back.
    down_since: Option<Instant>,
    longest_wait: PeakDuration,
    wait_count: u8,
    /// One bit for each of the last 16 waits, set if it was below [`PROMPT_WAIT`].
    prompt_bits: u16,
    cache: FrameCacheTracker,
}

/// One connection's wait for media. It must end with [`MediaWaits::record_media`] or [`MediaWaits::abandon`].
#[derive(Debug)]
pub struct MediaWait {
    /// Whether the probe passes without waiting.
    pub passes_at_once: bool,
    /// Whether the connection stays open after its probe, for up to [`WATCH_LIMIT`].
    pub is_watcher: bool,
    measures_keyframe_interval: bool,
    started: Instant,
    status: PriorStatus,
    timeout: Duration,
}

/// The first frame of a connection that a player could decode.
#[derive(Clone, Copy, Debug)]
pub struct FirstFrame {
    pub media: FirstMedia,
    /// A hash that is the same for each viewer who gets this frame from a cache.
    pub fingerprint: u32,
}

/// What a connection has received when its wait ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstMedia {
    /// Only audio, so the server has not waited for a keyframe, however long it took.
    Audio,
    Video,
}

/// What it means that no media has arrived by a probe's deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MediaTimeout {
    Pass,
    /// The probe has no result, because the target is new and its first keyframe may still come.
    Undecided,
    Fail,
}

impl StreamMonitor {
    /// Call this when the server has accepted a probe's request for the stream.
    pub fn begin_media_wait(
        &mut self,
        target: ObservedTarget<'_>,
        waits: &mut MediaWaits,
        now: Instant,
    ) -> MediaWait {
        let is_first = waits.waiting_since.is_none();
        let waiting_since = *waits.waiting_since.get_or_insert(now);
        let is_watcher = !std::mem::replace(&mut waits.has_watcher, true);

        let needs_progress = match target.status {
            PriorStatus::Up => false,
            PriorStatus::Down => true,
            PriorStatus::New => self.is_stalled_around(target.spec),
        };
        if needs_progress && waits.down_since.is_none() {
            waits.cache.require_progress();
        }
        waits.down_since = match target.status {
            PriorStatus::Up => None,
            PriorStatus::Down | PriorStatus::New => waits.down_since.or(Some(now)),
        };

        waits.cache.note_loss(self.last_loss);
        self.share_keyframe_interval(waits, now);
        let timeout = target.spec.check.timeout;
        let grace = self.grace_period(waits, timeout, now);
        let is_advancing = waits.cache.is_advancing();
        if waits.cache.is_stalled() {
            self.record_stall(target.spec, now);
        } else if is_advancing && let Some(last_media) = waits.last_media {
            self.record_progress(target.spec, last_media + grace + timeout);
        }

        MediaWait {
            passes_at_once: is_advancing
                && now < waiting_since + grace
                && waits.has_had_media(target, grace, now),
            is_watcher,
            measures_keyframe_interval: is_first && is_watcher,
            started: now,
            status: target.status,
            timeout,
        }
    }

    /// Call this when the deadline of a probe that has [begun to wait](Self::begin_media_wait) expires.
    pub fn check_media_timeout(
        &mut self,
        target: ObservedTarget<'_>,
        waits: &MediaWaits,
        now: Instant,
    ) -> MediaTimeout {
        let timeout = target.spec.check.timeout;
        let grace = self.grace_period(waits, timeout, now);
        let waited = waits.waiting_since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since));
        if grace.is_zero() || waited >= grace + timeout || waits.cache.is_stalled() {
            self.record_stall(target.spec, now);
            return MediaTimeout::Fail;
        }

        if waits.has_had_media(target, grace, now) {
            MediaTimeout::Pass
        } else if target.status == PriorStatus::New && !self.is_stalled_around(target.spec) {
            MediaTimeout::Undecided
        } else {
            MediaTimeout::Fail
        }
    }

    /// A server that sends media promptly says nothing about keyframes, and other servers of the check may wait for them.
    fn share_keyframe_interval(&mut self, waits: &MediaWaits, now: Instant) {
        self.shortest_keyframe_interval.take_if(|(_, until)| now > *until);
        let Some(last_media) = waits.last_media else { return };
        let interval = waits.longest_wait.maximum();
        let until = last_media + WATCH_LIMIT;

        let is_shortest = self.shortest_keyframe_interval.is_none_or(|(shortest, _)| interval <= shortest);
        if is_shortest && now <= until && interval >= PROMPT_WAIT && !waits.is_prompt() && waits.is_settled()
        {
            self.shortest_keyframe_interval = Some((interval, until));
        }
    }

    fn grace_period(&self, waits: &MediaWaits, timeout: Duration, now: Instant) -> Duration {
        let own = if waits.is_settled() { waits.longest_wait.maximum() } else { MAX_KEYFRAME_INTERVAL };
        let interval = match self.shortest_keyframe_interval {
            // A starved site must not pass off its gaps as the keyframe interval.
            Some((shortest, until)) if now <= until && own > 2 * shortest => shortest,
            _ => own,
        };
        if waits.is_prompt() || interval <= timeout {
            return Duration::ZERO;
        }

        let longest_expected = (interval * 3 / 2).min(MAX_KEYFRAME_INTERVAL) + ARRIVAL_MARGIN;
        longest_expected.saturating_sub(timeout)
    }
}

impl MediaWaits {
    /// `local_pause` is how long this nameserver was paused during the wait.
    pub fn record_media(
        &mut self,
        wait: &MediaWait,
        frame: FirstFrame,
        local_pause: Duration,
        now: Instant,
    ) -> FrameDecision {
        self.abandon(wait);
        self.waiting_since = None;
        self.last_media = Some(now);

        let waited = now.saturating_duration_since(wait.started);
        if frame.media == FirstMedia::Audio {
            self.prompt_bits = u16::MAX;
        } else if wait.measures_keyframe_interval && local_pause < PROMPT_WAIT {
            self.longest_wait.record(waited);
            self.wait_count = self.wait_count.saturating_add(1);
            self.prompt_bits = self.prompt_bits << 1 | u16::from(waited < PROMPT_WAIT);
        }

        let waited_for_server = waited.saturating_sub(local_pause);
        self.cache.record_first_frame(frame.fingerprint, waited_for_server, wait.status, wait.timeout, now)
    }

    pub fn end_cache_read(&mut self, read: &CacheRead, result: CacheReadResult, now: Instant) {
        self.cache.end_read(read, result, now);
    }

    /// Call this when a connection closes without media.
    pub fn abandon(&mut self, wait: &MediaWait) {
        self.has_watcher &= !wait.is_watcher;
    }

    /// The gaps of such a target are outages, however often they recur.
    fn is_prompt(&self) -> bool {
        self.prompt_bits.count_ones() >= u16::BITS / 2
    }

    fn is_settled(&self) -> bool {
        let share = self.longest_wait.maximum().max(PROMPT_WAIT).div_duration_f64(MAX_KEYFRAME_INTERVAL);
        share.powi(self.wait_count.into()) < MAX_COINCIDENCE
    }

    /// Returns whether the target is up, or has sent media recently and since it went down.
    fn has_had_media(&self, target: ObservedTarget<'_>, grace: Duration, now: Instant) -> bool {
        let check = &target.spec.check;
        let is_recent = |last_media: Instant| now < last_media + check.interval + grace + check.timeout;
        target.status == PriorStatus::Up
            || self.last_media >= self.down_since && self.last_media.is_some_and(is_recent)
    }
}
