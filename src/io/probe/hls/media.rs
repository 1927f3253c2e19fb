//! Checks that a node delivers the segments in its HLS playlist.

use std::time::{Duration, Instant};

use super::playlist::{MediaPlaylist, expand_variables, initialization_uri, playable_segments};
use super::session::{FetchOutcome, HlsResponse, HlsSession};
use crate::probe::ProbeContext;
use crate::probe::error::ProbeError;
use crate::probe::http::body::{BodyReader, MAX_BODY_BYTES};
use crate::probe::http::client::HttpConnection;
use crate::probe::http::keep_alive::KeepAliveClient;
use crate::probe::secret_key::display_uri;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::health::http_resource::HlsCheck;

const FIRST_BYTES: usize = 1024;
/// Players start this far from the end of a playlist (RFC 8216 §6.3.3), so older segments are not requested.
const LIVE_EDGE_SEGMENTS: u64 = 3;
/// More than the probes that overlap with one request.
const MAX_DELIVERIES: usize = 8;
/// A cache releases its waiting requests within this time. In nginx, each polls the lock every 500 ms.
const CACHE_RELEASE_TIME: Duration = Duration::from_millis(750);
const OTHER_HOST_WARNING: &str = "the HLS segments are on another host, so they are not checked";
const VARIABLE_WARNING: &str =
    "the HLS segments are not checked, because a variable in their URIs cannot be resolved";

/// The segment that a target's probes request. It advances once the node has delivered that segment.
#[derive(Debug, Default)]
pub(crate) struct SegmentCursor {
    /// The media sequence number, and when it was first requested. A segment that replaces an undelivered one
    /// inherits that time, or else segments much shorter than the target duration would never be overdue.
    current: Option<(u64, Instant)>,
    is_delivered: bool,
    /// The latest successful requests, oldest first.
    deliveries: Vec<SegmentDelivery>,
    /// Whether the node has delivered a segment since its last failed probe.
    pub(super) is_working: bool,
}

#[derive(Debug)]
struct SegmentDelivery {
    sequence: u64,
    started: Instant,
    ended: Instant,
}

enum SegmentOutcome {
    /// The first bytes arrived. The rest of the body is unread.
    Delivered(HttpConnection, BodyReader),
    /// The segment cannot be requested from this node, as the warning explains.
    Skipped(&'static str),
}

/// Requests the initialization section and exactly one segment, so that all probes take about the same time. Returns
/// a warning if either was skipped.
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
    if let Some(uri) = initialization_uri(text) {
        match request_segment(probe, check, client, session, uri, (text, path)).await? {
            SegmentOutcome::Delivered(connection, body) => {
                client.drain_and_reuse(connection, body, &probe.deadline).await
            }
            SegmentOutcome::Skipped(reason) => warning = Some(reason),
        }
    }

    let started = Instant::now();
    let selected = lock_ignore_poison(&probe.target_state.segment_cursor).select(text, media, started);
    let Some((uri, sequence, first_requested)) = selected else { return Ok(warning) };
    let result = request_segment(probe, check, client, session, uri, (text, path)).await;

    let mut cursor = lock_ignore_poison(&probe.target_state.segment_cursor);
    cursor.is_working |= result.is_ok();
    // An overlapping probe may have advanced the cursor.
    if cursor.current.is_some_and(|(_, since)| since == first_requested) {
        cursor.is_delivered = result.is_ok();
    }
    if result.is_ok() {
        if cursor.deliveries.len() == MAX_DELIVERIES {
            cursor.deliveries.remove(0);
        }
        cursor.deliveries.push(SegmentDelivery { sequence, started, ended: Instant::now() });
    }

    // A cache makes requests wait while it fetches a new segment, which players do not need yet. It streams the segment
    // to the first request, so only the success of a later one shows that this request hung.
    let was_overtaken = cursor.deliveries.iter().any(|other| {
        other.sequence == sequence && other.started > started && other.ended.elapsed() > CACHE_RELEASE_TIME
    });
    let may_be_filling = probe.deadline.remaining().is_zero()
        && first_requested.elapsed() < media.target_duration
        && !was_overtaken;
    match result {
        Ok(SegmentOutcome::Delivered(..)) => Ok(warning),
        Ok(SegmentOutcome::Skipped(reason)) => Ok(Some(reason)),
        Err(_) if may_be_filling && cursor.is_working => Ok(warning),
        Err(_) if may_be_filling => Err(ProbeError::Local("waiting for the first HLS segment".into())),
        Err(error) => Err(error),
    }
}

impl SegmentCursor {
    /// Moves to the oldest segment at the live edge that the node has yet to deliver, or else to the newest. Returns
    /// its URI, its sequence number and when it was first requested.
    fn select<'t>(
        &mut self,
        text: &'t [u8],
        media: &MediaPlaylist,
        now: Instant,
    ) -> Option<(&'t [u8], u64, Instant)> {
        let live_edge: Vec<(u64, &[u8])> = playable_segments(text)
            .filter(|(index, _)| index + LIVE_EDGE_SEGMENTS >= media.segments)
            .map(|(index, uri)| (media.sequence.saturating_add(index), uri))
            .collect();
        let due = self
            .current
            .map_or(u64::MAX, |(sequence, _)| sequence.saturating_add(u64::from(self.is_delivered)));
        let (sequence, uri) = *live_edge.iter().find(|(sequence, _)| *sequence >= due).or(live_edge.last())?;
        let kept = self.current.filter(|(previous, _)| *previous == sequence || !self.is_delivered);
        let since = kept.map_or(now, |(_, since)| since);
        self.is_delivered &= kept.is_some();
        self.current = Some((sequence, since));
        Some((uri, sequence, since))
    }
}

/// `uri` is in the playlist `text`, which was fetched from `base`.
async fn request_segment(
    probe: &ProbeContext<'_>,
    check: &HlsCheck,
    client: &mut KeepAliveClient,
    session: &HlsSession,
    uri: &[u8],
    (text, base): (&[u8], &str),
) -> Result<SegmentOutcome, ProbeError> {
    let Some(uri) = expand_variables(uri, text) else { return Ok(SegmentOutcome::Skipped(VARIABLE_WARNING)) };
    let Ok(path) = client.origin.resolve_uri(&uri, base) else {
        return Ok(SegmentOutcome::Skipped(OTHER_HOST_WARNING));
    };
    let mut headers = check.resource.headers.clone();
    headers.push(("Range".into(), format!("bytes=0-{}", FIRST_BYTES - 1)));
    // Cookies that come with a segment must not make the playlist's path look like that of a session.
    let FetchOutcome::Received(received) =
        session.clone().fetch(probe, client, path, &headers, &mut Vec::new()).await?
    else {
        return Ok(SegmentOutcome::Skipped(OTHER_HOST_WARNING));
    };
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
