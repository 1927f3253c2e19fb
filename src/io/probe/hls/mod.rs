//! HLS probes: checks that the playlist exists and advances.

pub(super) mod media;
mod playlist;
pub(super) mod position;
mod segments;
pub(super) mod session;

use std::time::{Duration, Instant};

use hyper::header::{self, HeaderMap};

use self::media::check_segments;
use self::playlist::{HlsPlaylist, MediaPlaylist, expand_variables};
use self::position::PositionTracker;
use self::segments::segment_window;
use self::session::{FetchOutcome, HlsResponse, HlsSession, MAX_SESSION_AGE};
use super::ProbeContext;
use super::error::ProbeError;
use super::http::body::BodyReader;
use super::http::client::HttpOrigin;
use super::http::keep_alive::KeepAliveClient;
use super::secret_key::{display_uri, path_with_key};
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::health::check::HttpVersion;
use steerdns_core::health::http_resource::HlsCheck;
use steerdns_core::health::probe_details::ProbeDetail;

const LAYER: &str = "playlist";
/// Maximum playlist size, enough for hours of segments.
const MAX_PLAYLIST_BYTES: usize = 1024 * 1024;
/// How many target durations a playlist may stay unchanged, unless the check sets `max_age`. Players do not
/// wait longer.
const MAX_STALE_TARGET_DURATIONS: u32 = 3;
/// While a stream is broken, a new session is tried only this often. A server keeps each one for minutes.
const SESSION_RETRY_INTERVAL: Duration = Duration::from_secs(10);
const VARIANT_WARNING: &str = "the HLS stream is not checked, because a variable in the URI of its first variant \
                               cannot be resolved; set `path` to the media playlist";

/// Probes an HLS stream: fetches its playlist, or the first variant of a master playlist, and checks that it
/// has segments and, if live, keeps advancing. On success, adds its newest segments to `details`.
pub(super) async fn probe_hls(
    probe: &ProbeContext<'_>,
    check: &HlsCheck,
    details: &mut Vec<ProbeDetail>,
) -> Result<(), ProbeError> {
    let origin = HttpOrigin::from_probe(probe, check.resource.host.as_deref(), HttpVersion::Http1)?;
    let mut client = KeepAliveClient::new(origin);
    let stored = lock_ignore_poison(&probe.target_state.hls_session).clone();
    let mut session = stored.unwrap_or_else(|| HlsSession::new(Instant::now()));
    if session.started.elapsed() >= MAX_SESSION_AGE {
        session.restart(Instant::now());
    }

    loop {
        let has_state = session.has_state();
        let result = play(probe, check, &mut client, &mut session, details).await;
        let failure = result.as_ref().err().map(|(kind, _)| *kind);
        let is_over = match failure {
            None => false,
            Some(HlsFailure::Rejected) => true,
            Some(HlsFailure::Stream | HlsFailure::Node) => {
                session.started.elapsed() >= SESSION_RETRY_INTERVAL
            }
        };
        if is_over {
            session.restart(Instant::now());
        }
        *lock_ignore_poison(&probe.target_state.hls_session) = Some(session.clone());

        // The end of a session is not a failure of the node if a new viewer can play.
        if !(is_over && has_state)
            || failure == Some(HlsFailure::Node)
            || probe.deadline.remaining().is_zero()
        {
            lock_ignore_poison(&probe.target_state.segment_cursor).is_working &= result.is_ok();
            return result.map_err(|(_, error)| error);
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
enum HlsFailure {
    /// The server no longer accepts the session's playlist request.
    Rejected,
    /// The playlist is stale or has ended, or its segments cannot be played.
    Stream,
    /// A new session would fail in the same way.
    Node,
}

async fn play(
    probe: &ProbeContext<'_>,
    check: &HlsCheck,
    client: &mut KeepAliveClient,
    session: &mut HlsSession,
    details: &mut Vec<ProbeDetail>,
) -> Result<(), (HlsFailure, ProbeError)> {
    let rejected = |error: ProbeError| (HlsFailure::Rejected, error);
    let configured_path = path_with_key(&check.resource.path, probe.secrets());
    let path = session.playlist_path(&configured_path).to_owned();
    let mut fetched = fetch_playlist(probe, check, client, session, path, details).await?;
    let media = match parse_or_fail(&fetched.text).map_err(rejected)? {
        HlsPlaylist::Media(media) => media,
        HlsPlaylist::Master(variant) => {
            let Some(expanded) = expand_variables(variant, &fetched.text) else {
                details.push(ProbeDetail::Warning(Some(VARIANT_WARNING.into())));
                return Ok(());
            };
            let path = client.origin.resolve_uri(&expanded, &fetched.path).map_err(|reason| {
                let variant = display_uri(variant, probe.secrets());
                rejected(ProbeError::at_layer(
                    LAYER,
                    format!("cannot fetch the first variant `{variant}`: {reason}"),
                ))
            })?;
            fetched = fetch_playlist(probe, check, client, session, path, details).await?;
            match parse_or_fail(&fetched.text).map_err(rejected)? {
                HlsPlaylist::Media(media) => media,
                HlsPlaylist::Master(_) => {
                    return Err(rejected(ProbeError::at_layer(
                        LAYER,
                        "the first variant is itself a master playlist",
                    )));
                }
            }
        }
    };
    session.record_media_path(&fetched.path, &configured_path);

    let unplayable = |error: ProbeError| (HlsFailure::Stream, error.after_response());
    {
        let mut positions = lock_ignore_poison(&probe.target_state.playlist_positions);
        positions.discount_stall(probe.deadline.stall_time());
        validate_playlist(check, &media, fetched.age, &mut positions, Instant::now()).map_err(unplayable)?;
    }

    let warning = if check.segments {
        let playlist = (&fetched.text[..], &fetched.path[..], &media);
        Box::pin(check_segments(probe, check, client, session, playlist)).await.map_err(unplayable)?
    } else {
        None
    };
    details.push(ProbeDetail::Warning(warning.map(Into::into)));
    details.extend(segment_window(&fetched.text, &fetched.path, &media).map(ProbeDetail::Segments));
    Ok(())
}

struct FetchedPlaylist {
    text: Vec<u8>,
    /// The playlist's path after redirects, which is the base for its relative URIs.
    path: String,
    age: Duration,
}

/// With TLS, adds the certificate's expiry to `details`.
async fn fetch_playlist(
    probe: &ProbeContext<'_>,
    check: &HlsCheck,
    client: &mut KeepAliveClient,
    session: &mut HlsSession,
    path: String,
    details: &mut Vec<ProbeDetail>,
) -> Result<FetchedPlaylist, (HlsFailure, ProbeError)> {
    let failed = |error: ProbeError| (HlsFailure::Node, error);
    let received =
        match session.fetch(probe, client, path, &check.resource.headers, details).await.map_err(failed)? {
            FetchOutcome::Received(received) => received,
            FetchOutcome::Elsewhere(error) => return Err((HlsFailure::Rejected, error)),
        };
    let kind =
        if received.response.status().is_server_error() { HlsFailure::Node } else { HlsFailure::Rejected };
    received.require_success(probe).map_err(|error| (kind, error))?;
    let HlsResponse { response, path, connection } = received;
    let age = playlist_age(response.headers());
    let mut body = BodyReader::from_response(response, MAX_PLAYLIST_BYTES);
    probe.deadline.run_step("body", body.read_to_end()).await.map_err(failed)?;
    client.reuse(connection);
    Ok(FetchedPlaylist { text: body.into_bytes(), path, age })
}

/// Returns the time from `Last-Modified` to `Date`, both from the server's own clock (RFC 9110 §6.6.1,
/// §8.8.2), or zero if unknown.
fn playlist_age(headers: &HeaderMap) -> Duration {
    let parse_date = |name| httpdate::parse_http_date(headers.get(name)?.to_str().ok()?).ok();
    let modified = parse_date(header::DATE).zip(parse_date(header::LAST_MODIFIED));
    modified.and_then(|(date, modified)| date.duration_since(modified).ok()).unwrap_or_default()
}

fn parse_or_fail(text: &[u8]) -> Result<HlsPlaylist<'_>, ProbeError> {
    playlist::parse_playlist(text).map_err(|reason| ProbeError::at_layer(LAYER, reason))
}

/// Checks that an HLS playlist is playable and, if the health check is for a live stream, that it keeps
/// gaining segments. `positions` records how far it had advanced at each probe. A playlist whose `age` (time
/// since modification) is already too high at the first probe is neither a success nor a failure; the next
/// probe decides.
fn validate_playlist(
    check: &HlsCheck,
    media: &MediaPlaylist,
    age: Duration,
    positions: &mut PositionTracker,
    now: Instant,
) -> Result<(), ProbeError> {
    if media.segments == 0 && media.parts == 0 {
        return Err(ProbeError::at_layer(LAYER, format!("no segments (media sequence {})", media.sequence)));
    }
    if !check.live {
        return Ok(());
    }
    if media.ended {
        return Err(ProbeError::at_layer(
            LAYER,
            format!("stream ended (EXT-X-ENDLIST) before segment {}", media.next_sequence()),
        ));
    }

    let max_age = check.max_age.unwrap_or(media.target_duration.saturating_mul(MAX_STALE_TARGET_DURATIONS));
    let is_first = positions.is_unobserved();
    let position = media.playable_position().or(positions.newest_position()).unwrap_or_default();
    let unchanged_since = positions.observe(position, age, max_age, now);
    let stale_for = now.saturating_duration_since(unchanged_since);
    if stale_for <= max_age {
        return Ok(());
    }
    if is_first {
        let reason = format!("playlist is {} old; waiting for it to advance", format_seconds(stale_for));
        return Err(ProbeError::Local(reason.into()));
    }

    let mut stale_sequences: Vec<u64> =
        positions.stale_positions(max_age, now).map(|(next, _)| next).collect();
    stale_sequences.dedup();
    // A cause that contained `stale_for` would count as a different error at each probe.
    let max_age = format_seconds(max_age);
    if let [first, second, ..] = stale_sequences[..] {
        let reason = format!(
            "has not advanced for over {max_age}; the server alternates between stale \
             playlists that end before segments {first} and {second}"
        );
        return Err(ProbeError::at_layer(LAYER, reason));
    }

    if position != (media.next_sequence(), media.parts) {
        let reason = format!("has gained only gaps (EXT-X-GAP) for over {max_age}");
        return Err(ProbeError::at_layer(LAYER, reason));
    }

    let parts = match media.parts {
        0 => String::new(),
        1 => " (1 part so far)".to_owned(),
        count => format!(" ({count} parts so far)"),
    };
    let next = media.next_sequence();
    let reason = format!("has not advanced for over {max_age}; still waiting for segment {next}{parts}");
    Err(ProbeError::at_layer(LAYER, reason))
}

/// Formats `duration` with one decimal place, such as `2.5 s`.
fn format_seconds(duration: Duration) -> String {
    format!("{:.1} s", duration.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::*;
    use steerdns_core::health::http_resource::HttpResource;

    fn hls_check(max_age: Option<Duration>) -> HlsCheck {
        let at = HttpResource { path: "/live.m3u8".into(), host: None, headers: vec![], tls: None };
        HlsCheck { resource: at, live: true, max_age, segments: false }
    }

    fn media_playlist(sequence: u64, segments: u64, parts: u64) -> MediaPlaylist {
        let playable_end = Some((segments, parts));
        MediaPlaylist {
            sequence,
            segments,
            parts,
            playable_end,
            target_duration: Duration::from_secs(2),
            ended: false,
        }
    }

    /// Returns the failure message, if any, for each observation: a time in seconds and the playlist's state.
    fn collect_failures(check: &HlsCheck, observations: &[(u64, MediaPlaylist)]) -> Vec<Option<String>> {
        collect_failures_with_age(check, Duration::ZERO, observations)
    }

    /// Like `collect_failures`, for a playlist that has this age at the first probe.
    fn collect_failures_with_age(
        check: &HlsCheck,
        age: Duration,
        observations: &[(u64, MediaPlaylist)],
    ) -> Vec<Option<String>> {
        let start = Instant::now() + age;
        let mut positions = PositionTracker::default();
        let observe = |(second, media): &(u64, MediaPlaylist)| {
            let now = start + Duration::from_secs(*second);
            match validate_playlist(check, media, age, &mut positions, now) {
                Ok(()) => None,
                Err(ProbeError::Target(cause)) => Some(cause.to_string()),
                Err(ProbeError::Local(reason) | ProbeError::NoRoute(reason)) => {
                    Some(format!("local: {reason}"))
                }
            }
        };
        observations.iter().map(observe).collect()
    }

    #[test]
    fn playlist_that_is_old_at_the_first_probe_must_advance() {
        let old_age = Duration::from_secs(3600);
        let observations =
            [(0, media_playlist(5, 3, 0)), (1, media_playlist(5, 3, 0)), (2, media_playlist(6, 3, 0))];
        let expected = [
            Some("local: playlist is 3600.0 s old; waiting for it to advance".into()),
            Some("playlist: has not advanced for over 6.0 s; still waiting for segment 8".into()),
            None,
        ];
        assert_eq!(collect_failures_with_age(&hls_check(None), old_age, &observations), expected);
        assert_eq!(
            collect_failures_with_age(&hls_check(None), Duration::from_secs(6), &observations[..1]),
            [None]
        );
        // A playlist with a wrong modification time passes as soon as it advances.
        assert_eq!(
            collect_failures_with_age(
                &hls_check(None),
                old_age,
                &[(0, media_playlist(5, 3, 0)), (1, media_playlist(6, 3, 0))]
            )[1],
            None
        );
    }

    #[test]
    fn the_age_is_computed_from_the_servers_own_clock() {
        let age_secs = |date: &str, modified: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::DATE, date.parse().unwrap());
            headers.insert(header::LAST_MODIFIED, modified.parse().unwrap());
            playlist_age(&headers).as_secs()
        };
        let earlier = "Sun, 06 Nov 1994 08:49:37 GMT";
        let later = "Sun, 06 Nov 1994 08:50:00 GMT";
        assert_eq!(age_secs(later, earlier), 23);
        assert_eq!(age_secs(earlier, later), 0);
        assert_eq!(age_secs(later, "yesterday"), 0);
        assert_eq!(playlist_age(&HeaderMap::new()), Duration::ZERO);
    }

    #[test]
    fn stale_playlist_fails_with_its_position_and_a_constant_cause() {
        let expected = "playlist: has not advanced for over 6.0 s; still waiting for segment 9";
        let observations = [
            (0, media_playlist(5, 3, 0)),
            (2, media_playlist(6, 3, 0)),
            (8, media_playlist(6, 3, 0)),
            (9, media_playlist(6, 3, 0)),
            (10, media_playlist(6, 3, 0)),
            (11, media_playlist(7, 3, 0)),
        ];
        assert_eq!(
            collect_failures(&hls_check(None), &observations),
            [None, None, None, Some(expected.into()), Some(expected.into()), None]
        );
    }

    #[test]
    fn a_new_part_and_a_restart_count_as_advancing() {
        let observations = [
            (0, media_playlist(5, 3, 1)),
            (6, media_playlist(5, 3, 2)),
            (12, media_playlist(0, 1, 0)),
            (18, media_playlist(0, 2, 0)),
            (24, media_playlist(1, 2, 0)),
        ];
        assert_eq!(collect_failures(&hls_check(None), &observations), [const { None }; 5]);
        let expected =
            "playlist: has not advanced for over 6.0 s; still waiting for segment 8 (1 part so far)";
        assert_eq!(
            collect_failures(&hls_check(None), &[(0, media_playlist(5, 3, 1)), (7, media_playlist(5, 3, 1))])
                [1]
            .as_deref(),
            Some(expected)
        );
    }

    #[test]
    fn two_stale_packagers_behind_one_address_fail_with_both_positions() {
        let observations: Vec<_> =
            (0..9).map(|second| (second, media_playlist(117 + second % 2, 3, 0))).collect();
        let expected = "playlist: has not advanced for over 6.0 s; the server alternates between \
                        stale playlists that end before segments 120 and 121";
        let failures = collect_failures(&hls_check(None), &observations);
        assert!(failures[..7].iter().all(Option::is_none), "{failures:?}");
        assert_eq!(failures[8].as_deref(), Some(expected));
    }

    /// Returns an `x` for each failed probe of a playlist that gains an entry of `pattern` every 2 seconds, and lists
    /// three. `s` is a segment, `p` a part, and their capitals are gaps.
    fn mark_failures(pattern: &str) -> String {
        let mut observations = Vec::new();
        for (first, entries) in (0..).zip(pattern.as_bytes().windows(3)) {
            let mut text = format!("#EXTM3U\n#EXT-X-TARGETDURATION:2\n#EXT-X-MEDIA-SEQUENCE:{first}\n");
            text.extend(entries.iter().map(|entry| match entry {
                b's' => "#EXTINF:2,\na.ts\n",
                b'S' => "#EXT-X-GAP\n#EXTINF:2,\na.ts\n",
                b'p' => "#EXT-X-PART:DURATION=1,URI=\"a.mp4\"\n",
                _ => "#EXT-X-PART:DURATION=1,URI=\"a.mp4\",GAP=YES\n",
            }));
            let Ok(HlsPlaylist::Media(media)) = playlist::parse_playlist(text.as_bytes()) else {
                panic!("{text}")
            };
            observations.push((2 * first, media));
        }

        let failures = collect_failures(&hls_check(None), &observations);
        assert!(failures.iter().flatten().all(|failure| failure.contains("only gaps")), "{failures:?}");
        failures.iter().map(|failure| if failure.is_some() { 'x' } else { '.' }).collect()
    }

    #[test]
    fn gaps_are_not_progress_but_a_few_are_tolerated() {
        for (pattern, expected) in [
            ("sssSSSSSSSs", "....xxxx."),
            ("SSSSSSSS", "....xx"),
            ("sssPPPPP", "....xx"),
            ("sssSsSSsSs", "........"),
            ("SSSSSSppp", "......."),
        ] {
            assert_eq!(mark_failures(pattern), expected, "{pattern}");
        }
    }

    #[test]
    fn max_age_sets_how_long_a_playlist_may_stay_unchanged() {
        let lenient = hls_check(Some(Duration::from_secs(60)));
        let observations =
            [(0, media_playlist(5, 3, 0)), (60, media_playlist(5, 3, 0)), (61, media_playlist(5, 3, 0))];
        let expected = "playlist: has not advanced for over 60.0 s; still waiting for segment 8";
        assert_eq!(collect_failures(&lenient, &observations), [None, None, Some(expected.into())]);
    }

    #[test]
    fn ended_or_empty_playlist_fails() {
        let ended = MediaPlaylist { ended: true, ..media_playlist(5, 3, 0) };
        assert_eq!(
            collect_failures(&hls_check(None), &[(0, ended.clone()), (0, media_playlist(5, 0, 0))]),
            [
                Some("playlist: stream ended (EXT-X-ENDLIST) before segment 8".into()),
                Some("playlist: no segments (media sequence 5)".into()),
            ]
        );
        let recorded = HlsCheck { live: false, ..hls_check(None) };
        assert_eq!(collect_failures(&recorded, &[(0, ended.clone()), (100, ended)]), [None, None]);
        assert!(collect_failures(&recorded, &[(0, media_playlist(5, 0, 0))])[0].is_some());
    }
}
