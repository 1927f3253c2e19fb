//! Plays an RTMP stream like a viewer: sends `createStream` and `play`, then waits for media.
//!
//! `NetStream.Play.Start` is not enough: nginx-rtmp and node-media-server send it for streams without a
//! publisher. Neither are metadata and decoder configurations, which a server may cache after the publisher
//! has left.

use tokio::io::{AsyncRead, AsyncWrite};

use super::amf::{NULL, begin_command, find_string_property, write_number, write_string};
use super::chunk::{RtmpMessage, encode_message};
use super::{COMMAND_AMF0, MAX_RESPONSE_BYTES, RtmpSession, parse_command};
use crate::probe::ProbeContext;
use crate::probe::deadline::ProbeDeadline;
use crate::probe::error::ProbeError;
use crate::probe::media_frames::FrameDetector;
use crate::probe::playback::{LAYER, MediaSource, wait_for_media};
use steerdns_core::health::stream::media_wait::FirstMedia;
use steerdns_core::health::verdict::MEDIA_TIMEOUT_HINT;

/// A session that has requested a stream.
struct RtmpPlayback<S> {
    session: RtmpSession<S>,
    /// The value of `bytes_received` at the request.
    start_bytes: usize,
    frames: FrameDetector,
}

#[derive(PartialEq)]
enum PlaybackEvent {
    Started,
    Media,
}

/// Plays the RTMP stream `stream_name` for a health probe, and succeeds as soon as audio or video arrives.
/// The timeout starts again at `play`, so that the earlier round trips do not shorten the wait for a keyframe.
pub(in crate::probe) async fn play_stream<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    probe: &ProbeContext<'_>,
    mut session: RtmpSession<S>,
    stream_name: &str,
) -> Result<(), ProbeError> {
    let stream_id = session.create_stream(&[], 2.0, &probe.deadline).await?;

    let deadline = probe.deadline.restart();
    let mut playback =
        RtmpPlayback { start_bytes: session.bytes_received, session, frames: FrameDetector::default() };
    let Some(first_event) = deadline.wait(playback.request_stream(stream_name, stream_id)).await else {
        return Err(playback.timeout_error(&deadline));
    };

    match first_event? {
        PlaybackEvent::Started => wait_for_media(probe, playback, &deadline).await,
        PlaybackEvent::Media => Ok(()),
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> RtmpPlayback<S> {
    async fn request_stream(
        &mut self,
        stream_name: &str,
        stream_id: u32,
    ) -> Result<PlaybackEvent, ProbeError> {
        let mut body = begin_command("play", 0.0);
        body.push(NULL);
        write_string(&mut body, stream_name);
        // -1000 requests only the live stream, not a recording of that name (§7.2.2.1). It is in milliseconds, as
        // ffmpeg and librtmp send it.
        write_number(&mut body, -1000.0);

        self.session.send(LAYER, &encode_message(8, COMMAND_AMF0, stream_id, &body)).await?;
        self.next_event().await
    }

    async fn next_event(&mut self) -> Result<PlaybackEvent, ProbeError> {
        while self.session.bytes_received - self.start_bytes <= MAX_RESPONSE_BYTES {
            if let Some(event) = self.parse_received()? {
                return Ok(event);
            }
            if !self.session.receive_more(LAYER).await? {
                return Err(self.frames.missing_media_error("connection closed after `play`"));
            }
        }
        Err(self.frames.missing_media_error("no audio or video after reading 64 KiB"))
    }

    fn parse_received(&mut self) -> Result<Option<PlaybackEvent>, ProbeError> {
        loop {
            if let Some((kind, body)) = self.session.decoder.peek_partial_message()
                && self.frames.is_playable(kind, body)
            {
                return Ok(Some(PlaybackEvent::Media));
            }

            let Some(message) = self.session.next_message(LAYER)? else { return Ok(None) };
            if self.frames.is_playable(message.kind, &message.body) {
                return Ok(Some(PlaybackEvent::Media));
            }
            if let Some(error) = self.session.detect_rejection(LAYER, "play", 0.0, &message) {
                return Err(error);
            }
            if is_play_start(&message) {
                return Ok(Some(PlaybackEvent::Started));
            }
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> MediaSource for RtmpPlayback<S> {
    async fn receive_media(&mut self) -> Result<FirstMedia, ProbeError> {
        while self.next_event().await? != PlaybackEvent::Media {}
        Ok(self.frames.first_media())
    }

    fn timeout_error(&self, deadline: &ProbeDeadline) -> ProbeError {
        self.frames.missing_media_error(format!("no response {deadline}; {MEDIA_TIMEOUT_HINT}"))
    }
}

fn is_play_start(message: &RtmpMessage) -> bool {
    let Some((b"onStatus", _, values)) = parse_command(message) else { return false };
    find_string_property(values, "code").as_deref() == Some("NetStream.Play.Start")
}
