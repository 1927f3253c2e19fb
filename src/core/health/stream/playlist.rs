//! Decides whether an HLS playlist is playable and keeps advancing.

use std::time::{Duration, Instant};

use super::position::{PlaylistPosition, PositionTracker};
use super::{MAX_KEYFRAME_INTERVAL, ObservedTarget, PriorStatus, StreamMonitor};
use crate::health::http_resource::HlsCheck;
use crate::health::target_status::MAX_VERDICT_AGE;
use crate::health::verdict::FailureCause;

/// Players do not wait for more segments than this.
const MAX_STALE_SEGMENTS: u32 = 3;
/// With `proxy_cache_valid 2s`, nginx keeps a playlist for this long.
const MAX_CACHE_LAG: Duration = Duration::from_secs(3);
/// The most that `max_age` is raised to, because a playlist's only segment may be a long gap in the source.
const MAX_RAISED_AGE: Duration = Duration::from_secs(15);
/// Keyframes at scene changes can give a few equal segments by chance, but rarely for this long.
const REGULAR_PERIOD: Duration = Duration::from_mins(5);
/// The resolution of HTTP dates.
const DATE_RESOLUTION: Duration = Duration::from_secs(1);

/// The state of a media playlist.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MediaPlaylist {
    /// The sequence number of the first segment. Defaults to 0 (RFC 8216 §4.3.3.2).
    pub sequence: u64,
    pub segments: u64,
    /// The number of partial segments after the last complete one (RFC 8216bis §4.4.4.9).
    pub parts: u64,
    /// `segments` and `parts` up to the last one that is not a gap; `None` if all are.
    pub playable_end: Option<(u64, u64)>,
    /// The offset of the last segment in its file. It is all that advances in ffmpeg's single-file playlists.
    pub byte_offset: u64,
    /// The durations of the newest segments, from [`sort_durations`].
    pub durations: Vec<Duration>,
    /// The maximum segment duration, rounded to seconds.
    pub target_duration: Duration,
    /// The maximum duration of a part, if the stream has parts.
    pub part_duration: Option<Duration>,
    /// Whether the playlist has ended (EXT-X-ENDLIST).
    pub ended: bool,
}

/// A playlist as one probe has fetched it.
#[derive(Clone, Copy, Debug)]
pub struct PlaylistObservation<'p> {
    pub playlist: &'p MediaPlaylist,
    /// The time since `Last-Modified`, or zero if it is unknown.
    pub age: Duration,
    /// How long this nameserver was paused during the probe.
    pub local_pause: Duration,
}

/// What one target's probes have seen of its playlist.
#[derive(Debug, Default)]
pub struct PlaylistProgress {
    positions: PositionTracker,
    /// When the first and the latest observation were made.
    observed: Option<(Instant, Instant)>,
    evidence: ProgressEvidence,
    /// How long the playlist had been unchanged at the latest observation.
    unchanged_for: Duration,
    /// The limit that the latest observation exceeded. It applies until the playlist advances.
    exceeded_limit: Option<Duration>,
}

/// Whether the playlists of a check's targets advance regularly enough for the
/// [short limit](MediaPlaylist::short_stall_limit).
#[derive(Debug, Default)]
pub(super) struct PlaylistRegularity {
    /// Since when all playlists have had similar segments, and no pause above their short limit.
    since: Option<Instant>,
    longest_pause: Duration,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ProgressEvidence {
    /// The playlist has advanced, or the target was up before these observations began.
    Seen,
    /// The target passes unless the stream stalls everywhere else.
    Presumed,
    /// Only `Last-Modified` has shown progress. Once that has brought the target up, the stall limit applies.
    Fresh,
    #[default]
    Required,
}

impl MediaPlaylist {
    pub fn next_sequence(&self) -> u64 {
        self.sequence.saturating_add(self.segments)
    }

    /// Returns how long the playlist may stay unchanged, unless the stream has proved regular.
    ///
    /// The limit cannot depend on the target duration alone. One long segment raises that value, permanently in MediaMTX,
    /// and ffmpeg lowers it again although the next segment may be as long.
    pub fn stall_limit(&self, max_age: Option<Duration>) -> Duration {
        if let Some(max_age) = max_age {
            let step = self.part_duration.or(self.median_duration()).unwrap_or_default();
            return max_age.max((step * 3 / 2).min(MAX_RAISED_AGE));
        }
        let Some(median) = self.median_duration() else { return self.target_duration * MAX_STALE_SEGMENTS };

        // A packager cuts at the first keyframe after its nominal segment length.
        (median * MAX_STALE_SEGMENTS).max(median + MAX_KEYFRAME_INTERVAL + MAX_CACHE_LAG)
    }

    /// Returns the limit for a regular stream, or `None` unless the segments are within 10% of each other.
    fn short_stall_limit(&self) -> Option<Duration> {
        let shortest = *self.durations.first()?;
        let longest = *self.durations.last()?;
        if longest * 10 > shortest * 11 {
            return None;
        }

        let segment = self.target_duration.max(self.median_duration()?);
        Some(self.stall_limit(None).min(segment * MAX_STALE_SEGMENTS))
    }

    fn median_duration(&self) -> Option<Duration> {
        self.durations.get(self.durations.len().saturating_sub(1) / 2).copied()
    }

    fn playable_position(&self) -> Option<PlaylistPosition> {
        let (segments, parts) = self.playable_end?;
        let next_sequence = self.sequence.saturating_add(segments);
        Some(PlaylistPosition { next_sequence, parts, byte_offset: self.byte_offset })
    }
}

impl StreamMonitor {
    /// Checks that a playlist is playable and, if the check is for a live stream, that it keeps gaining segments.
    pub fn check_playlist(
        &mut self,
        target: ObservedTarget<'_>,
        check: &HlsCheck,
        progress: &mut PlaylistProgress,
        observation: PlaylistObservation<'_>,
        now: Instant,
    ) -> Result<(), FailureCause> {
        let playlist = observation.playlist;
        if playlist.segments == 0 && playlist.parts == 0 {
            return fail(format!("no segments (media sequence {})", playlist.sequence));
        }
        if !check.live {
            return Ok(());
        }
        if playlist.ended {
            return fail(format!("stream ended (EXT-X-ENDLIST) before segment {}", playlist.next_sequence()));
        }

        let first_observed = self.continue_observations(target, progress, now);
        let limit =
            progress.exceeded_limit.unwrap_or_else(|| self.regularity.stall_limit(playlist, check, now));
        let previous_position = progress.positions.newest_position();
        let unchanged_since = progress.record_position(target.status, observation, limit, now);
        if progress.positions.newest_position() != previous_position {
            self.regularity.record_advance(playlist, progress.unchanged_for, now);
        }

        let unchanged_for = now.saturating_duration_since(unchanged_since);
        progress.unchanged_for = unchanged_for;
        progress.exceeded_limit = None;
        if unchanged_for > limit {
            progress.exceeded_limit = Some(limit);
            // `Last-Modified` may be wrong, so only a stall that the probes have observed affects other targets.
            if now > first_observed + limit {
                self.record_stall(target.spec, now);
            }
            return fail(describe_stall(playlist, &progress.positions, limit, now));
        }

        if progress.evidence == ProgressEvidence::Required && target.status == PriorStatus::Up {
            progress.evidence = ProgressEvidence::Presumed;
        }
        if progress.evidence == ProgressEvidence::Presumed && self.everywhere.is_stalled() {
            progress.evidence = ProgressEvidence::Required;
        }
        match progress.evidence {
            ProgressEvidence::Seen => self.record_progress(target.spec, unchanged_since + limit),
            ProgressEvidence::Presumed => {}
            ProgressEvidence::Fresh if target.status == PriorStatus::Up => {}
            // A single pass would bring up a new target, so the header counts only toward `rise`.
            ProgressEvidence::Required | ProgressEvidence::Fresh
                if target.status == PriorStatus::Down && observation.is_fresh(unchanged_for) =>
            {
                progress.evidence = ProgressEvidence::Fresh;
            }
            ProgressEvidence::Required | ProgressEvidence::Fresh => {
                let next = playlist.next_sequence();
                let message = format!("has not advanced since it was first seen; waiting for segment {next}");
                return Err(FailureCause {
                    is_awaiting_progress: true,
                    ..FailureCause::new("playlist", message)
                });
            }
        }
        Ok(())
    }

    /// Starts over if a target that is not up has gone unobserved, because its playlist may have advanced long ago.
    /// Returns when the observations began.
    fn continue_observations(
        &self,
        target: ObservedTarget<'_>,
        progress: &mut PlaylistProgress,
        now: Instant,
    ) -> Instant {
        let check = &target.spec.check;
        if let Some((first, latest)) = &mut progress.observed
            && (target.status == PriorStatus::Up || now <= *latest + 2 * check.interval + check.timeout)
        {
            *latest = now;
            return *first;
        }

        let evidence = match target.status {
            PriorStatus::Up => ProgressEvidence::Seen,
            PriorStatus::New if !self.is_stalled_around(target.spec) => ProgressEvidence::Presumed,
            PriorStatus::New | PriorStatus::Down => ProgressEvidence::Required,
        };
        *progress = PlaylistProgress { observed: Some((now, now)), evidence, ..PlaylistProgress::default() };
        now
    }
}

impl PlaylistRegularity {
    /// `pause` is how long probes had found the playlist unchanged.
    fn record_advance(&mut self, playlist: &MediaPlaylist, pause: Duration, now: Instant) {
        self.longest_pause = self.longest_pause.max(pause);
        let is_regular = playlist.short_stall_limit().is_some_and(|limit| self.longest_pause <= limit);
        if !is_regular || self.since.is_none() {
            *self = PlaylistRegularity { since: Some(now), longest_pause: Duration::ZERO };
        }
    }

    fn stall_limit(&self, playlist: &MediaPlaylist, check: &HlsCheck, now: Instant) -> Duration {
        let is_proven = self.since.is_some_and(|since| now >= since + REGULAR_PERIOD);
        match playlist.short_stall_limit() {
            Some(limit) if check.max_age.is_none() && is_proven && self.longest_pause <= limit => limit,
            _ => playlist.stall_limit(check.max_age),
        }
    }
}

impl PlaylistProgress {
    /// Returns since when the playlist has been unchanged.
    fn record_position(
        &mut self,
        status: PriorStatus,
        observation: PlaylistObservation<'_>,
        limit: Duration,
        now: Instant,
    ) -> Instant {
        let previous = self.positions.newest_position();
        let position = observation.playlist.playable_position().or(previous).unwrap_or_default();
        if previous.is_some_and(|previous| position > previous) {
            self.evidence = ProgressEvidence::Seen;
        }

        // A target that is up has passed more recently than such a `Last-Modified` claims.
        let is_age_wrong = status == PriorStatus::Up && observation.age > MAX_VERDICT_AGE + limit;
        let age = if is_age_wrong { Duration::ZERO } else { observation.age.saturating_sub(MAX_CACHE_LAG) };
        self.positions.observe(position, age, limit, now) + observation.local_pause
    }
}

impl PlaylistObservation<'_> {
    /// Returns whether `Last-Modified` shows that the next segment is not due yet. Some servers always send the current
    /// time, so the age must grow while the playlist is unchanged.
    fn is_fresh(&self, unchanged_for: Duration) -> bool {
        let segment = self.playlist.median_duration().unwrap_or(self.playlist.target_duration);
        !self.age.is_zero()
            && self.age <= segment + DATE_RESOLUTION
            && self.age + DATE_RESOLUTION >= unchanged_for
    }
}

/// Sorts durations that are in playlist order. Drops the last if it is the shortest, because a packager cuts a segment
/// short when its feed ends.
pub fn sort_durations(durations: &mut Vec<Duration>) {
    if let [earlier @ .., last] = &durations[..]
        && earlier.iter().min().is_some_and(|shortest| last < shortest)
    {
        durations.pop();
    }
    durations.sort_unstable();
}

fn fail(message: String) -> Result<(), FailureCause> {
    Err(FailureCause::new("playlist", message))
}

/// The text omits the playlist's age, or it would count as a different error at each probe.
fn describe_stall(
    playlist: &MediaPlaylist,
    positions: &PositionTracker,
    limit: Duration,
    now: Instant,
) -> String {
    let mut sequences: Vec<u64> =
        positions.stale_positions(limit, now).map(|position| position.next_sequence).collect();
    sequences.dedup();

    let limit = format!("{:.1} s", limit.as_secs_f64());
    if let [first, second, ..] = sequences[..] {
        return format!(
            "has not advanced for over {limit}; the server alternates between stale playlists that end before \
             segments {first} and {second}"
        );
    }
    if playlist.playable_end != Some((playlist.segments, playlist.parts)) {
        return format!("has gained only gaps (EXT-X-GAP) for over {limit}");
    }

    let parts = match playlist.parts {
        0 => String::new(),
        1 => " (1 part so far)".to_owned(),
        count => format!(" ({count} parts so far)"),
    };
    format!(
        "has not advanced for over {limit}; still waiting for segment {}{parts}",
        playlist.next_sequence()
    )
}

#[cfg(test)]
mod tests;
