//! Checks that a node delivers the segments in its HLS playlist.

use std::time::Instant;

use hyper::StatusCode;

use super::playlist::{MediaResource, expand_variables, initialization_section, playable_segments};
use super::session::{FetchOutcome, HlsResponse, HlsSession};
use crate::probe::ProbeContext;
use crate::probe::error::ProbeError;
use crate::probe::http::body::{BodyReader, MAX_BODY_BYTES};
use crate::probe::http::client::HttpConnection;
use crate::probe::http::keep_alive::KeepAliveClient;
use crate::probe::secret_key::display_uri;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::health::http_resource::HlsCheck;
use steerdns_core::health::stream::playlist::MediaPlaylist;
use steerdns_core::health::stream::segment_cursor::{
    LIVE_EDGE_SEGMENTS, SegmentDecision, SegmentId, SegmentResponse,
};

/// Every segment and initialization section is longer than this. SRS and ZLMediaKit close the connection if a range ends
/// beyond the file.
const FIRST_BYTES: u64 = 64;
const OTHER_HOST_WARNING: &str = "the HLS segments are on another host, so they are not checked";
const VARIABLE_WARNING: &str =
    "the HLS segments are not checked, because a variable in their URIs cannot be resolved";
const TOKEN_WARNING: &str = "the HLS segments are not checked, because the node denies access to them; add a token \
                             to `headers`, or set `segments = false`";

enum SegmentOutcome {
    /// The first bytes arrived. The rest of the body is unread.
    Delivered(HttpConnection, BodyReader),
    /// The segment cannot be requested from this node, as the warning explains.
    Skipped(&'static str),
}

/// Requests the initialization section and normally exactly one segment, so that all probes take about the same time.
/// Returns a warning if either was skipped.
///
/// `text` was fetched from `path` and parsed as `media`.
pub(super) async fn check_segments(
    probe: &ProbeContext<'_>,
    check: &HlsCheck,
    client: &mut KeepAliveClient,
    session: &HlsSession,
    (text, path, media): (&[u8], &str, &MediaPlaylist),
) -> Result<Option<&'static str>, ProbeError> {
    let mut warning = None;
    if let Some(section) = initialization_section(text) {
        match request_segment(probe, check, client, session, section, (text, path)).await? {
            SegmentOutcome::Delivered(connection, body) => {
                client.drain_and_reuse(connection, body, &probe.deadline).await
            }
            SegmentOutcome::Skipped(reason) => warning = Some(reason),
        }
    }

    let (mut ids, segments) = list_live_edge(text, media);
    let cursor = &probe.target_state.segment_cursor;
    // The cursor spares only the newest segment and one other, so there are at most two retries.
    loop {
        let Some(request) = lock_ignore_poison(cursor).select(&ids, media, Instant::now()) else {
            return Ok(warning);
        };
        let result =
            request_segment(probe, check, client, session, segments[request.index], (text, path)).await;
        let response = match &result {
            Ok(SegmentOutcome::Delivered(..)) => SegmentResponse::Delivered,
            Ok(SegmentOutcome::Skipped(reason)) => {
                warning = Some(reason);
                SegmentResponse::Skipped
            }
            Err(ProbeError::Target(_)) if probe.deadline.remaining().is_zero() => SegmentResponse::TimedOut,
            Err(ProbeError::Target(cause)) if cause.may_be_missing_stream() => SegmentResponse::Missing,
            Err(ProbeError::Target(_)) => SegmentResponse::Failed,
            Err(_) => return result.map(|_| warning),
        };

        let decision = lock_ignore_poison(cursor).record_response(request, response, Instant::now());
        match decision {
            SegmentDecision::Pass => return Ok(warning),
            SegmentDecision::Retry => {}
            SegmentDecision::RetryOlder => ids.truncate(request.index),
            SegmentDecision::Undecided => {
                return Err(ProbeError::Local("waiting for the first HLS segment".into()));
            }
            SegmentDecision::Fail => return result.map(|_| warning),
        }
    }
}

fn list_live_edge<'t>(text: &'t [u8], media: &MediaPlaylist) -> (Vec<SegmentId>, Vec<MediaResource<'t>>) {
    let newest = playable_segments(text).filter(|(index, _)| index + LIVE_EDGE_SEGMENTS >= media.segments);
    newest
        .map(|(index, segment)| {
            let byte_offset = segment.range.map_or(0, |range| range.offset);
            (SegmentId { sequence: media.sequence.saturating_add(index), byte_offset }, segment)
        })
        .unzip()
}

/// `segment` is in the playlist `text`, which was fetched from `base`.
async fn request_segment(
    probe: &ProbeContext<'_>,
    check: &HlsCheck,
    client: &mut KeepAliveClient,
    session: &HlsSession,
    segment: MediaResource<'_>,
    (text, base): (&[u8], &str),
) -> Result<SegmentOutcome, ProbeError> {
    let Some(uri) = expand_variables(segment.uri, text) else {
        return Ok(SegmentOutcome::Skipped(VARIABLE_WARNING));
    };
    let Ok(path) = client.origin.resolve_uri(&uri, base) else {
        return Ok(SegmentOutcome::Skipped(OTHER_HOST_WARNING));
    };

    let first = segment.range.map_or(0, |range| range.offset);
    let mut headers = check.resource.headers.clone();
    headers.push(("Range".into(), format!("bytes={first}-{}", first.saturating_add(FIRST_BYTES - 1))));
    // Cookies that come with a segment must not make the playlist's path look like that of a session.
    let FetchOutcome::Received(received) =
        session.clone().fetch(probe, client, path, &headers, &mut Vec::new()).await?
    else {
        return Ok(SegmentOutcome::Skipped(OTHER_HOST_WARNING));
    };

    let is_denied = matches!(received.response.status(), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
    if is_denied && lock_ignore_poison(&probe.target_state.segment_cursor).may_need_token(check) {
        return Ok(SegmentOutcome::Skipped(TOKEN_WARNING));
    }
    received.require_success(probe)?;

    let HlsResponse { response, path, connection } = received;
    let mut body = BodyReader::new(response.into_body(), MAX_BODY_BYTES);
    let start = probe.deadline.run_step("media", body.read_start()).await?.to_ascii_lowercase();
    let is_html = [&b"<html"[..], b"<!doctype"].iter().any(|tag| start.trim_ascii_start().starts_with(tag));
    let path = display_uri(&path, probe.secrets());
    match (start.is_empty(), is_html) {
        (true, _) => Err(ProbeError::at_layer("media", format!("segment `{path}` is empty"))),
        (_, true) => Err(ProbeError::at_layer("media", format!("segment `{path}` is an HTML page"))),
        _ => Ok(SegmentOutcome::Delivered(connection, body)),
    }
}
