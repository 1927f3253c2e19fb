//! HLS probes: checks that the playlist exists and advances.

mod media;
mod playlist;
mod segments;
pub(super) mod session;

use std::time::{Duration, Instant};

use hyper::header::{self, HeaderMap};

use self::media::check_segments;
use self::playlist::{HlsPlaylist, expand_variables};
use self::segments::segment_window;
use self::session::{FetchOutcome, HlsResponse, HlsSession, MAX_SESSION_AGE};
use super::ProbeContext;
use super::error::ProbeError;
use super::held_response::request_stream;
use super::http::body::BodyReader;
use super::http::client::HttpOrigin;
use super::http::keep_alive::KeepAliveClient;
use super::secret_key::{display_uri, path_with_key};
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::health::check::HttpVersion;
use steerdns_core::health::http_resource::HlsCheck;
use steerdns_core::health::probe_details::ProbeDetail;
use steerdns_core::health::stream::playlist::PlaylistObservation;

const LAYER: &str = "playlist";
/// Maximum playlist size, enough for hours of segments.
const MAX_PLAYLIST_BYTES: usize = 1024 * 1024;
/// While a stream is broken, a new session is tried only this often. A server keeps each one for minutes.
const SESSION_RETRY_INTERVAL: Duration = Duration::from_secs(10);
const VARIANT_WARNING: &str = "the HLS stream is not checked, because a variable in the URI of its first variant \
                               cannot be resolved; set `path` to the media playlist";
const MAX_AGE_WARNING: &str =
    "`max_age` is too short for the stream's segments, so a longer limit applies; remove `max_age`";

/// Probes an HLS stream: fetches its playlist, or the first variant of a master playlist, and checks that it
/// has segments and, if live, keeps advancing. On success, adds its newest segments to `details`.
pub(super) async fn probe_hls(
    probe: &ProbeContext<'_>,
    check: &HlsCheck,
    details: &mut Vec<ProbeDetail>,
) -> Result<(), ProbeError> {
    let origin = HttpOrigin::from_probe(probe, check.resource.host.as_deref(), HttpVersion::Http1)?;
    let mut client = KeepAliveClient::new(origin.clone());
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
            if result.is_err() {
                lock_ignore_poison(&probe.target_state.segment_cursor).record_failed_probe();
            }
            return result.map_err(|(_, error)| error);
        }
        if client.has_changed_host() {
            client = KeepAliveClient::new(origin.clone());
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
            let path = client.follow_uri(probe.spec, &expanded, &fetched.path).map_err(|reason| {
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
    let observation =
        PlaylistObservation { playlist: &media, age: fetched.age, local_pause: probe.deadline.stall_time() };
    check_playlist(probe, check, observation).map_err(unplayable)?;

    let mut warning = None;
    if check.max_age.is_some_and(|max_age| media.stall_limit(Some(max_age)) > max_age) {
        warning = Some(MAX_AGE_WARNING);
    }
    // A node that keeps its players needs no segments in common with the others.
    let is_shared = !client.has_changed_host();
    if check.segments != Some(false) {
        let playlist = (&fetched.text[..], &fetched.path[..], &media);
        let skipped =
            Box::pin(check_segments(probe, check, client, session, playlist)).await.map_err(unplayable)?;
        warning = skipped.or(warning);
    }

    details.push(ProbeDetail::Warning(warning.map(Into::into)));
    if is_shared {
        details.extend(segment_window(&fetched.text, &fetched.path, &media).map(ProbeDetail::Segments));
    }
    Ok(())
}

fn check_playlist(
    probe: &ProbeContext<'_>,
    check: &HlsCheck,
    observation: PlaylistObservation<'_>,
) -> Result<(), ProbeError> {
    let target = probe.observed_target();
    let mut monitor = probe.check_state.lock_stream_monitor();
    let mut progress = lock_ignore_poison(&probe.target_state.playlist_progress);
    monitor
        .check_playlist(target, check, &mut progress, observation, Instant::now())
        .map_err(ProbeError::Target)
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
    let origin = client.origin.clone();
    let request = Box::pin(session.fetch(probe, client, path, &check.resource.headers, details));
    let outcome = if check.live {
        request_stream(probe, &origin, &check.resource.path, &probe.deadline, request).await
    } else {
        request.await
    };

    let received = match outcome.map_err(failed)? {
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

#[cfg(test)]
mod tests {
    use super::*;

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
}
