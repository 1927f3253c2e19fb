//! An encoder, its packager, and the edges that serve their stream. All times are in milliseconds.

use std::ops::Range;
use std::time::Duration;

use steerdns_core::health::stream::media_wait::{FirstFrame, FirstMedia};
use steerdns_core::health::stream::playlist::{MediaPlaylist, sort_durations};

use crate::support::seeded_rng::SeededRng;

/// A restart of the encoder resets the sequence number to 0.
const FIRST_SEQUENCE: u64 = 1000;
const PART_MS: u64 = 500;
const FRAME_MS: u64 = 40;
/// The stream is this old when the nameserver starts.
pub(super) const START_MS: u64 = 120_000;
const END_MS: u64 = 900_000;

#[derive(Debug)]
pub(super) struct StreamSettings {
    keyframe_ms: u64,
    nominal_segment_ms: u64,
    has_scene_cuts: bool,
    has_parts: bool,
    /// Whether viewers get media without waiting for a keyframe.
    has_audio: bool,
    /// Whether viewers start with the frames since the last keyframe, even during a stall.
    pub(super) has_frame_cache: bool,
    /// Whether every viewer starts with the same frame and timestamp.
    pub(super) is_still_picture: bool,
    /// Whether a stalled edge holds back its response, as it does for HLS and HTTP-FLV.
    pub(super) holds_responses: bool,
    /// Whether a segment is listed before it exists.
    pub(super) has_late_uploads: bool,
    has_last_modified: bool,
    /// MediaMTX never lowers the target duration, and ffmpeg does.
    keeps_target_duration: bool,
    /// ZLMediaKit lists three.
    listed_segments: usize,
}

pub(super) struct Stream {
    pub(super) settings: StreamSettings,
    keyframes: Vec<u64>,
    segments: Vec<Segment>,
    /// The sequence number of the segment that every edge lacks.
    pub(super) missing_segment: Option<u64>,
}

/// How a viewer's stream starts.
#[derive(Clone, Copy)]
pub(super) struct PlaybackStart {
    pub(super) frame: FirstFrame,
    pub(super) arrives_at: u64,
    /// When the packager had the frame.
    source_ms: u64,
}

struct Segment {
    sequence: u64,
    duration_ms: u64,
    listed_at: u64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Edge {
    /// How far the edge is behind the packager.
    pub(super) delay_ms: u64,
    /// How long the edge caches a playlist, and at which offset it refreshes it.
    pub(super) cache_ms: u64,
    pub(super) cache_phase_ms: u64,
    pub(super) stall: Range<u64>,
    pub(super) reboot: Range<u64>,
    /// Whether the edge only accepts connections during its stall.
    pub(super) freezes: bool,
    /// Whether a viewer of the stream makes the edge keep a frame cache, as on SRS.
    pub(super) is_watched: bool,
}

impl Edge {
    /// Returns the packager's time of the newest media on this edge.
    fn source_ms(&self, now_ms: u64) -> u64 {
        let received_at = if self.stall.contains(&now_ms) { self.stall.start } else { now_ms };
        received_at - self.delay_ms
    }
}

impl PlaybackStart {
    /// Returns how many frames the viewer has received.
    pub(super) fn frame_count(&self, edge: &Edge, now_ms: u64) -> u32 {
        (edge.source_ms(now_ms).saturating_sub(self.source_ms) / FRAME_MS + 1) as u32
    }
}

impl Stream {
    pub(super) fn new(rng: &mut SeededRng) -> Stream {
        let settings = StreamSettings {
            keyframe_ms: [1000, 2000, 4170, 8330, 10_000, 1000 + rng.next_u64_below(9000)][rng.next_below(6)],
            nominal_segment_ms: 1000 * (1 + rng.next_u64_below(10)),
            has_scene_cuts: rng.next_bool(40),
            has_parts: rng.next_bool(20),
            has_audio: rng.next_bool(25),
            has_frame_cache: rng.next_bool(50),
            is_still_picture: rng.next_bool(25),
            holds_responses: rng.next_bool(20),
            has_late_uploads: rng.next_bool(20),
            has_last_modified: rng.next_bool(50),
            keeps_target_duration: rng.next_bool(50),
            listed_segments: [3, 5][rng.next_below(2)],
        };

        let mut keyframes = vec![rng.next_u64_below(1000)];
        while let Some(&last @ ..END_MS) = keyframes.last() {
            let is_cut = settings.has_scene_cuts && rng.next_bool(70);
            let gap = if is_cut {
                1000 + rng.next_u64_below(settings.keyframe_ms - 999)
            } else {
                settings.keyframe_ms
            };
            keyframes.push(last + gap);
        }

        let segments = cut_segments(&keyframes, settings.nominal_segment_ms, rng);
        let missing_at = START_MS + rng.next_u64_below(100_000);
        let missing =
            segments.iter().find(|segment| segment.listed_at > missing_at).map(|segment| segment.sequence);
        // A playlist with only the missing segment cannot be played.
        let missing_segment = if rng.next_bool(50) { missing.filter(|sequence| *sequence > 0) } else { None };
        Stream { settings, keyframes, segments, missing_segment }
    }

    /// Returns the playlist that `edge` serves, and its age according to `Last-Modified`.
    pub(super) fn playlist(&self, edge: &Edge, now_ms: u64) -> (MediaPlaylist, Duration) {
        let fetched_at = now_ms - (now_ms + edge.cache_phase_ms) % edge.cache_ms.max(1);
        let source_ms = edge.source_ms(fetched_at);
        let count = self.segments.partition_point(|segment| segment.listed_at <= source_ms);
        let newest = &self.segments[count - 1];
        let listed =
            &self.segments[count - self.settings.listed_segments.min(newest.sequence as usize + 1)..count];

        let mut durations: Vec<_> =
            listed.iter().map(|segment| Duration::from_millis(segment.duration_ms)).collect();
        sort_durations(&mut durations);
        let announced = if self.settings.keeps_target_duration { &self.segments[..count] } else { listed };
        let longest_ms = announced.iter().map(|segment| segment.duration_ms).max().unwrap();

        let parts = if self.settings.has_parts { (source_ms - newest.listed_at) / PART_MS } else { 0 };
        let playlist = MediaPlaylist {
            sequence: listed[0].sequence,
            segments: listed.len() as u64,
            parts,
            playable_end: Some((listed.len() as u64, parts)),
            durations,
            target_duration: Duration::from_secs((longest_ms + 500) / 1000),
            part_duration: self.settings.has_parts.then_some(Duration::from_millis(PART_MS)),
            ..MediaPlaylist::default()
        };

        let modified_at = newest.listed_at + parts * PART_MS + edge.delay_ms;
        let age_secs = if self.settings.has_last_modified { now_ms / 1000 - modified_at / 1000 } else { 0 };
        (playlist, Duration::from_secs(age_secs))
    }

    pub(super) fn has_frame_cache(&self, edge: &Edge) -> bool {
        self.settings.has_frame_cache || edge.is_watched
    }

    pub(super) fn holds_responses(&self, edge: &Edge) -> bool {
        self.settings.holds_responses && !edge.is_watched
    }

    pub(super) fn start_playback(&self, edge: &Edge, now_ms: u64) -> PlaybackStart {
        let newest_ms = edge.source_ms(now_ms);
        let next = self.keyframes.partition_point(|keyframe| *keyframe <= newest_ms);
        let (media, source_ms, arrives_at) = if self.has_frame_cache(edge) {
            (FirstMedia::Video, self.keyframes[next - 1], now_ms + 20)
        } else if self.settings.has_audio {
            (FirstMedia::Audio, newest_ms + 20, now_ms + 20)
        } else {
            (FirstMedia::Video, self.keyframes[next], self.keyframes[next] + edge.delay_ms)
        };

        let is_stalled = edge.stall.contains(&now_ms) || edge.stall.contains(&arrives_at);
        if is_stalled && !self.has_frame_cache(edge) {
            return self.start_playback(edge, edge.stall.end);
        }

        let fingerprint = if self.settings.is_still_picture { 0 } else { source_ms as u32 };
        PlaybackStart { frame: FirstFrame { media, fingerprint }, arrives_at, source_ms }
    }
}

/// Cuts at the first keyframe after `nominal_ms`. Some segments are listed late, and the encoder may restart once.
fn cut_segments(keyframes: &[u64], nominal_ms: u64, rng: &mut SeededRng) -> Vec<Segment> {
    let mut restart_at = rng.next_bool(30).then(|| START_MS + rng.next_u64_below(100_000));
    let mut segments = Vec::new();
    let mut start = keyframes[0];
    let mut sequence = FIRST_SEQUENCE;

    for &keyframe in keyframes {
        if keyframe < start + nominal_ms {
            continue;
        }
        if restart_at.take_if(|restart_at| *restart_at < keyframe).is_some() {
            sequence = 0;
        }

        let jitter_ms = if rng.next_bool(5) { 900 } else { rng.next_u64_below(200) };
        segments.push(Segment { sequence, duration_ms: keyframe - start, listed_at: keyframe + jitter_ms });
        start = keyframe;
        sequence += 1;
    }
    segments
}
