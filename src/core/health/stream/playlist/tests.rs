use super::*;
use crate::health::check::CheckKind;
use crate::health::http_resource::HttpResource;
use crate::health::stream::probe_spec;

fn hls_check(max_age_secs: Option<u64>) -> HlsCheck {
    let resource = HttpResource { path: "/live.m3u8".into(), host: None, headers: vec![], tls: None };
    HlsCheck { resource, live: true, max_age: max_age_secs.map(Duration::from_secs), segments: None }
}

/// Returns a playlist of 2-second segments.
fn playlist(sequence: u64, segments: u64, parts: u64) -> MediaPlaylist {
    let target_duration = Duration::from_secs(2);
    let (playable_end, durations) = (Some((segments, parts)), vec![target_duration; segments as usize]);
    MediaPlaylist {
        sequence,
        segments,
        parts,
        playable_end,
        durations,
        target_duration,
        ..MediaPlaylist::default()
    }
}

struct TestTarget {
    check: HlsCheck,
    status: PriorStatus,
    /// The playlist's age at second 0, if the server sends `Last-Modified`.
    first_age_secs: Option<u64>,
    local_pause: Duration,
}

impl TestTarget {
    fn new(status: PriorStatus) -> TestTarget {
        TestTarget { check: hls_check(Some(6)), status, first_age_secs: None, local_pause: Duration::ZERO }
    }

    /// Returns the failure, or an empty string, for each observation: a time in seconds and the playlist.
    fn observe(&self, observations: &[(u64, MediaPlaylist)]) -> Vec<String> {
        let spec = probe_spec(CheckKind::Hls(self.check.clone()));
        let target = ObservedTarget { spec: &spec, status: self.status };

        let start = Instant::now() + Duration::from_secs(100_000);
        let mut monitor = StreamMonitor::default();
        let mut progress = PlaylistProgress::default();
        let mut failures = Vec::new();
        for (second, playlist) in observations {
            let age = Duration::from_secs(self.first_age_secs.map_or(0, |age| age + second));
            let observation = PlaylistObservation { playlist, age, local_pause: self.local_pause };
            let now = start + Duration::from_secs(*second);
            let result = monitor.check_playlist(target, &self.check, &mut progress, observation, now);
            failures.push(result.err().map(|cause| cause.to_string()).unwrap_or_default());
        }
        failures
    }

    /// Observes one media sequence number per second, and returns an `x` for each failure.
    fn mark_failures(&self, sequences: &[u64]) -> String {
        let observations: Vec<_> =
            (0..).zip(sequences.iter().map(|sequence| playlist(*sequence, 3, 0))).collect();
        self.observe(&observations).iter().map(|failure| if failure.is_empty() { '.' } else { 'x' }).collect()
    }
}

#[test]
fn stall_limit_follows_the_median_segment() {
    // The segments, the target duration, `max_age` and the limit, in seconds.
    let cases: [(&[u64], u64, Option<u64>, u64); 10] = [
        (&[2, 2, 2], 2, None, 15),
        (&[10, 10, 10], 10, None, 30),
        (&[2, 2, 1], 2, None, 15),
        (&[2, 1, 2], 2, None, 15),
        (&[2, 2, 60], 60, None, 15),
        (&[2, 2, 2], 60, None, 15),
        (&[2, 2, 3], 3, None, 15),
        (&[10, 10, 10], 10, Some(6), 15),
        (&[2, 2, 60], 60, Some(6), 6),
        (&[2, 2, 2], 2, Some(60), 60),
    ];
    for (durations, target_secs, max_age_secs, limit_secs) in cases {
        let mut playlist = MediaPlaylist {
            durations: durations.iter().copied().map(Duration::from_secs).collect(),
            target_duration: Duration::from_secs(target_secs),
            ..playlist(0, 3, 0)
        };
        sort_durations(&mut playlist.durations);
        let limit = playlist.stall_limit(max_age_secs.map(Duration::from_secs));
        assert_eq!(limit.as_secs(), limit_secs, "{durations:?}, {target_secs}, {max_age_secs:?}");
    }
}

/// Probes one target for each list of pauses every second, and returns the seconds at which each fails. A playlist of
/// 2-second segments advances after each pause, and stalls after the last.
fn failing_seconds(pauses_by_target: &[Vec<u64>], end_secs: u64) -> Vec<Vec<u64>> {
    let check = hls_check(None);
    let spec = probe_spec(CheckKind::Hls(check.clone()));
    let target = ObservedTarget { spec: &spec, status: PriorStatus::Up };

    let start = Instant::now();
    let mut monitor = StreamMonitor::default();
    let mut progress: Vec<_> = pauses_by_target.iter().map(|_| PlaylistProgress::default()).collect();
    let mut failures = vec![Vec::new(); pauses_by_target.len()];
    for second in 0..end_secs {
        for (index, pauses) in pauses_by_target.iter().enumerate() {
            let mut advanced_at = 0;
            let mut sequence = 0;
            for pause in pauses {
                advanced_at += pause;
                sequence += u64::from(advanced_at <= second);
            }

            let playlist = playlist(sequence, 3, 0);
            let observation =
                PlaylistObservation { playlist: &playlist, age: Duration::ZERO, local_pause: Duration::ZERO };
            let now = start + Duration::from_secs(second);
            if monitor.check_playlist(target, &check, &mut progress[index], observation, now).is_err() {
                failures[index].push(second);
            }
        }
    }
    failures
}

#[test]
fn short_limit_needs_five_minutes_without_a_longer_pause() {
    // The pauses, and the limit for the stall after them.
    for (pauses, limit_secs) in [
        (vec![2; 140], 15),
        (vec![2; 150], 6),
        // A long scene follows some short ones.
        ([2, 2, 2, 10].repeat(40), 15),
        // A cache keeps the playlist for 11 seconds.
        (vec![11; 60], 15),
        ([vec![2; 100], vec![10], vec![2; 140]].concat(), 15),
        ([vec![2; 100], vec![10], vec![2; 150]].concat(), 6),
    ] {
        let first_failure = pauses.iter().sum::<u64>() + limit_secs + 1;
        assert_eq!(failing_seconds(&[pauses], first_failure + 1), [[first_failure]]);
    }
}

#[test]
fn pause_of_one_target_raises_the_limit_for_all_but_a_stalled_one() {
    let pausing = [vec![2; 160], vec![10], vec![2; 50]].concat();
    let stalled = vec![2; 160];
    let pausing_later = [vec![2; 170], vec![10], vec![2; 50]].concat();

    let failures = failing_seconds(&[pausing, stalled, pausing_later], 360);
    assert_eq!(failures, [vec![327, 328, 329], Vec::from_iter(327..360), Vec::new()]);
}

#[test]
fn first_sighting_passes_unless_the_target_is_down() {
    let sequences = [5, 5, 5, 6, 6];
    assert_eq!(TestTarget::new(PriorStatus::New).mark_failures(&sequences), ".....");
    assert_eq!(TestTarget::new(PriorStatus::Up).mark_failures(&sequences), ".....");
    assert_eq!(TestTarget::new(PriorStatus::Down).mark_failures(&sequences), "xxx..");
}

#[test]
fn playlist_that_is_old_at_the_first_probe_must_advance() {
    for (status, age_secs, expected) in [
        (PriorStatus::New, 3600, "xx.."),
        (PriorStatus::New, 4, "...."),
        (PriorStatus::Down, 1, "...."),
        (PriorStatus::Down, 4, "xx.."),
        // The target has passed since then, so the modification time is wrong.
        (PriorStatus::Up, 86_400, "...."),
    ] {
        let target = TestTarget { first_age_secs: Some(age_secs), ..TestTarget::new(status) };
        assert_eq!(target.mark_failures(&[5, 5, 6, 6]), expected, "{status:?}, {age_secs} s");
    }
}

#[test]
fn stale_playlist_fails_with_its_position_and_a_constant_cause() {
    let stale = "playlist: has not advanced for over 6.0 s; still waiting for segment 9";
    let observations = [(0, 5), (2, 6), (8, 6), (9, 6), (10, 6), (11, 7)]
        .map(|(second, sequence)| (second, playlist(sequence, 3, 0)));
    assert_eq!(TestTarget::new(PriorStatus::Up).observe(&observations), ["", "", "", stale, stale, ""]);

    let paused = TestTarget { local_pause: Duration::from_secs(5), ..TestTarget::new(PriorStatus::Up) };
    assert_eq!(paused.observe(&observations), [""; 6]);
}

#[test]
fn new_part_byte_range_and_restart_count_as_advancing() {
    let target = TestTarget::new(PriorStatus::Up);
    let observations = [
        (0, playlist(5, 3, 1)),
        (6, playlist(5, 3, 2)),
        (12, playlist(0, 1, 0)),
        (18, playlist(0, 2, 0)),
        (24, playlist(1, 2, 0)),
        (30, MediaPlaylist { byte_offset: 5000, ..playlist(1, 2, 0) }),
        (36, MediaPlaylist { byte_offset: 5000, ..playlist(1, 2, 0) }),
    ];
    assert_eq!(target.observe(&observations), [""; 7]);

    let expected = "playlist: has not advanced for over 6.0 s; still waiting for segment 8 (1 part so far)";
    assert_eq!(target.observe(&[(0, playlist(5, 3, 1)), (7, playlist(5, 3, 1))]), ["", expected]);
}

#[test]
fn two_stale_packagers_behind_one_address_fail_with_both_positions() {
    let observations: Vec<_> = (0..9).map(|second| (second, playlist(117 + second % 2, 3, 0))).collect();
    let expected = "playlist: has not advanced for over 6.0 s; the server alternates between \
                    stale playlists that end before segments 120 and 121";

    let failures = TestTarget::new(PriorStatus::Up).observe(&observations);
    assert_eq!(failures[..7], [""; 7]);
    assert_eq!(failures[8], expected);
}

/// The playlist gains an entry of each pattern every 2 seconds, and lists three. `s` is a segment, `p` a part, and their
/// capitals are gaps.
#[test]
fn gaps_are_not_progress_but_a_few_are_tolerated() {
    for (pattern, expected) in [
        ("sssSSSSSSSs", "....xxxx."),
        ("SSSSSSSS", "....xx"),
        ("sssPPPPP", "....xx"),
        ("sssSsSSsSs", "........"),
        ("SSSSSSppp", "......."),
    ] {
        let mut observations = Vec::new();
        for (first, entries) in (0..).zip(pattern.as_bytes().windows(3)) {
            let (mut segments, mut parts, mut playable_end) = (0, 0, None);
            for entry in entries {
                (segments, parts) =
                    if entry.eq_ignore_ascii_case(&b's') { (segments + 1, 0) } else { (segments, parts + 1) };
                if entry.is_ascii_lowercase() {
                    playable_end = Some((segments, parts));
                }
            }
            observations
                .push((2 * first, MediaPlaylist { playable_end, ..playlist(first, segments, parts) }));
        }

        let failures = TestTarget::new(PriorStatus::Up).observe(&observations);
        assert!(
            failures.iter().all(|failure| failure.is_empty() || failure.contains("only gaps")),
            "{failures:?}"
        );
        let marks: String =
            failures.iter().map(|failure| if failure.is_empty() { '.' } else { 'x' }).collect();
        assert_eq!(marks, expected, "{pattern}");
    }
}

#[test]
fn max_age_sets_how_long_a_playlist_may_stay_unchanged() {
    let lenient = TestTarget { check: hls_check(Some(60)), ..TestTarget::new(PriorStatus::Up) };
    let expected = "playlist: has not advanced for over 60.0 s; still waiting for segment 8";
    assert_eq!(lenient.observe(&[0, 60, 61].map(|second| (second, playlist(5, 3, 0)))), ["", "", expected]);
}

#[test]
fn ended_or_empty_playlist_fails() {
    let ended = MediaPlaylist { ended: true, ..playlist(5, 3, 0) };
    let observations = [(0, ended.clone()), (100, ended), (100, playlist(5, 0, 0))];
    let has_ended = "playlist: stream ended (EXT-X-ENDLIST) before segment 8";
    let is_empty = "playlist: no segments (media sequence 5)";
    assert_eq!(TestTarget::new(PriorStatus::Up).observe(&observations), [has_ended, has_ended, is_empty]);

    let recorded = TestTarget {
        check: HlsCheck { live: false, ..hls_check(None) },
        ..TestTarget::new(PriorStatus::Down)
    };
    assert_eq!(recorded.observe(&observations), ["", "", is_empty]);
}
