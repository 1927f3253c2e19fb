//! HTTP-FLV probes. They require media to arrive, because servers respond with 200 even for streams without a
//! publisher.

use http_body_util::BodyExt;
use hyper::StatusCode;
use hyper::body::Incoming;

use super::ProbeContext;
use super::deadline::ProbeDeadline;
use super::error::ProbeError;
use super::flv_tags::FlvTagCounter;
use super::held_response::request_stream;
use super::http::client::{HttpConnection, HttpOrigin, ProbeRequest, convert_hyper_error};
use super::playback::{LAYER, MediaSource, wait_for_media};
use super::secret_key::{headers_with_key, path_with_key};
use steerdns_core::health::check::HttpVersion;
use steerdns_core::health::http_resource::FlvCheck;
use steerdns_core::health::probe_details::ProbeDetail;
use steerdns_core::health::stream::frame_cache::CacheReadResult;
use steerdns_core::health::stream::media_wait::FirstFrame;
use steerdns_core::health::verdict::MEDIA_TIMEOUT_HINT;

struct FlvPlayback {
    status: StatusCode,
    body: Incoming,
    /// The body arrives only while this exists.
    _connection: HttpConnection,
    counter: FlvTagCounter,
}

/// Probes an HTTP-FLV stream by playing it until audio or video arrives.
/// The timeout starts again at the request, so that connecting does not shorten the wait for a keyframe.
pub(super) async fn probe_flv(
    probe: &ProbeContext<'_>,
    check: &FlvCheck,
    details: &mut Vec<ProbeDetail>,
) -> Result<(), ProbeError> {
    let origin = HttpOrigin::from_probe(probe, check.resource.host.as_deref(), HttpVersion::Http1)?;
    let mut connection = origin.connect(&probe.deadline, details).await?;

    let deadline = probe.deadline.restart();
    let path = path_with_key(&check.resource.path, probe.secrets());
    let headers = headers_with_key(&check.resource.headers, probe.secrets());
    let request = ProbeRequest { headers: &headers, ..ProbeRequest::get(&path) };
    let exchange = connection.send_request(request, &deadline);
    let response = request_stream(probe, &origin, &check.resource.path, &deadline, exchange).await?;
    let status = response.status();
    if !status.is_success() {
        return Err(ProbeError::http_status(status, format!("for `{}`", check.resource.path)));
    }

    let body = response.into_body();
    let playback = FlvPlayback { status, body, _connection: connection, counter: FlvTagCounter::default() };
    wait_for_media(probe, playback, &deadline).await
}

impl FlvPlayback {
    /// Returns `false` at the end of the body.
    async fn receive_more(&mut self) -> Result<bool, ProbeError> {
        let Some(frame) = self.body.frame().await else { return Ok(false) };
        if let Some(bytes) = frame.map_err(|error| convert_hyper_error(LAYER, &error))?.data_ref() {
            self.counter.push(bytes).map_err(|reason| ProbeError::at_layer(LAYER, reason))?;
        }
        Ok(true)
    }

    fn missing_media_error(&self, when: &str) -> ProbeError {
        let received = match self.counter.header_progress() {
            (false, _) => format!("status {} but no body", self.status.as_u16()),
            (true, false) => "only part of the FLV header".to_owned(),
            (true, true) => "an FLV header but no audio or video".to_owned(),
        };
        self.counter.frames.missing_media_error(format!("received {received} {when}"))
    }
}

impl MediaSource for FlvPlayback {
    async fn receive_first_frame(&mut self) -> Result<FirstFrame, ProbeError> {
        loop {
            if let Some(frame) = self.counter.frames.first_frame() {
                return Ok(frame);
            }
            if !self.receive_more().await? {
                return Err(self.missing_media_error("before the stream ended"));
            }
        }
    }

    async fn receive_frames_after(&mut self, count: u32) -> Result<u32, CacheReadResult> {
        while self.counter.media_count() <= count {
            let is_open = self.receive_more().await.map_err(|_| CacheReadResult::Closed)?;
            if !is_open {
                return Err(CacheReadResult::Ended);
            }
        }
        Ok(self.counter.media_count())
    }

    fn timeout_error(&self, deadline: &ProbeDeadline) -> ProbeError {
        self.missing_media_error(&format!("{deadline}; {MEDIA_TIMEOUT_HINT}"))
    }
}
