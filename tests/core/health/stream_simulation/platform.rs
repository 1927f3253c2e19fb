//! An encoder, its packager, and the edges that serve their stream. All times are in milliseconds.

use std::ops::Range;
use std::time::Duration;

use steerdns_core::health::stream::playlist::{MediaPlaylist, sort_durations};

use crate::support::seeded_rng::SeededRng;

const LISTED_SEGMENTS: usize = 5;
/// A restart of the encoder resets the sequence number to 0.
const FIRST_SEQUENCE: u64 = 1000;
const PART_MS: u64 = 500;
/// The stream is this old when the nameserver starts.
pub(super) const START_MS: u64 = 120_000;
const END_MS: u64 = 500_000;

#[derive(Debug)]
pub(super) struct StreamSettings {
    keyframe_ms: u64,
    nominal_segment_ms: u64,
    has_scene_cuts: bool,
    has_parts: bool,
    /// Whether viewers get media without waiting for a keyframe.
    pub(super) has_audio: bool,
    /// Whether a segment is listed before it exists.
    pub(super) has_late_uploads: bool,
    has_last_modified: bool,
    /// MediaMTX never lowers the target duration, and ffmpeg does.
    keeps_target_duration: bool,
}

pub(super) struct Stream {
    pub(super) settings: StreamSettings,
    keyframes: Vec<u64>,
    segments: Vec<Segment>,
    /// The sequence number of the segment that every edge lacks.
    pub(super) missing_segment: Option<u64>,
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
}

impl Stream {
    pub(super) fn new(rng: &mut SeededRng) -> Stream {
        let settings = StreamSettings {
            keyframe_ms: [1000, 2000, 4170, 8330, 10_000, 1000 + rng.next_u64_below(9000)][rng.next_below(6)],
            nominal_segment_ms: 1000 * (1 + rng.next_u64_below(10)),
            has_scene_cuts: rng.next_bool(40),
            has_parts: rng.next_bool(20),
            has_audio: rng.next_bool(25),
            has_late_uploads: rng.next_bool(20),
            has_last_modified: rng.next_bool(50),
            keeps_target_duration: rng.next_bool(50),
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
        let source_ms =
            if edge.stall.contains(&fetched_at) { edge.stall.start } else { fetched_at } - edge.delay_ms;
        let count = self.segments.partition_point(|segment| segment.listed_at <= source_ms);
        let newest = &self.segments[count - 1];
        let listed = &self.segments[count - LISTED_SEGMENTS.min(newest.sequence as usize + 1)..count];

        let mut durations: Vec<_> =
            listed.iter().map(|segment| Duration::from_millis(segment.duration_ms)).collect();
        sort_durations(&mut durations);
        let announced = if self.settings.keeps_target_duration { &self.segments[..count] } else { listed };
        let mut longest_ms = announced.iter().map(|segment| segment.duration_ms).max().unwrap();
        // A steady source that abruptly exceeds its target duration counts as stalled, so this one announces the change.
        if durations[durations.len() - 1] <= durations[0].mul_f64(1.1) {
            longest_ms = longest_ms.max(self.segments[count].duration_ms);
        }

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

    /// Returns when a viewer who joins `edge` at `now_ms` receives the first frame.
    pub(super) fn first_frame(&self, edge: &Edge, now_ms: u64) -> u64 {
        let next = self.keyframes.partition_point(|keyframe| keyframe + edge.delay_ms <= now_ms);
        let frame = if self.settings.has_audio { now_ms + 20 } else { self.keyframes[next] + edge.delay_ms };
        if edge.stall.contains(&frame) { self.first_frame(edge, edge.stall.end) } else { frame }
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
