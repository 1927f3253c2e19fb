//! Plays an RTMP stream like a viewer: sends `createStream` and `play`, then waits for media.
//!
//! `NetStream.Play.Start` is not enough: nginx-rtmp and node-media-server send it for streams without a
//! publisher. Neither are metadata and decoder configurations, which a server may cache after the publisher
//! has left.

use tokio::io::{AsyncRead, AsyncWrite};

use super::amf::{NULL, begin_command, find_string_property, write_number, write_string};
use super::chunk::{MessageStart, RtmpMessage, encode_message};
use super::{COMMAND_AMF0, MAX_RESPONSE_BYTES, RtmpSession, parse_command};
use crate::probe::ProbeContext;
use crate::probe::deadline::ProbeDeadline;
use crate::probe::error::ProbeError;
use crate::probe::media_frames::FrameDetector;
use crate::probe::playback::{LAYER, MediaSource, wait_for_media};
use steerdns_core::health::stream::frame_cache::CacheReadResult;
use steerdns_core::health::stream::media_wait::FirstFrame;
use steerdns_core::health::verdict::MEDIA_TIMEOUT_HINT;

/// Limits the memory for a read past the cache, which buffers each frame. A keyframe of 4K video has about 1 MiB.
const MAX_FRAME_BYTES: usize = 8 << 20;

/// A session that has requested a stream.
struct RtmpPlayback<S> {
    session: RtmpSession<S>,
    /// The value of `bytes_received` at the request.
    start_bytes: usize,
    frames: FrameDetector,
    /// Counts only complete frames.
    frame_count: u32,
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
    let mut playback = RtmpPlayback {
        start_bytes: session.bytes_received,
        session,
        frames: FrameDetector::default(),
        frame_count: 0,
    };
    let Some(response) = deadline.wait(playback.request_stream(stream_name, stream_id)).await else {
        return Err(playback.timeout_error(&deadline));
    };
    response?;

    wait_for_media(probe, playback, &deadline).await
}

impl<S: AsyncRead + AsyncWrite + Unpin> RtmpPlayback<S> {
    async fn request_stream(&mut self, stream_name: &str, stream_id: u32) -> Result<(), ProbeError> {
        let mut body = begin_command("play", 0.0);
        body.push(NULL);
        write_string(&mut body, stream_name);
        // -1000 requests only the live stream, not a recording of that name (§7.2.2.1). It is in milliseconds, as
        // ffmpeg and librtmp send it.
        write_number(&mut body, -1000.0);

        self.session.send(LAYER, &encode_message(8, COMMAND_AMF0, stream_id, &body)).await?;
        self.receive_start_or_frame().await
    }

    async fn receive_start_or_frame(&mut self) -> Result<(), ProbeError> {
        while self.session.bytes_received - self.start_bytes <= MAX_RESPONSE_BYTES {
            if self.find_start_or_frame()? {
                return Ok(());
            }
            if !self.session.receive_more(LAYER).await? {
                return Err(self.frames.missing_media_error("connection closed after `play`"));
            }
        }
        Err(self.frames.missing_media_error("no audio or video after reading 64 KiB"))
    }

    /// Returns `false` if more bytes are needed.
    fn find_start_or_frame(&mut self) -> Result<bool, ProbeError> {
        loop {
            if let Some(message) = self.session.decoder.peek_partial_message()
                && self.frames.record_message(message)
            {
                return Ok(true);
            }

            let Some(message) = self.session.next_message(LAYER)? else { return Ok(false) };
            if self.record_complete_message(&message) {
                return Ok(true);
            }
            if let Some(error) = self.session.detect_rejection(LAYER, "play", 0.0, &message) {
                return Err(error);
            }
            if is_play_start(&message) {
                return Ok(true);
            }
        }
    }

    /// Returns whether `message`, the last one from the decoder, is a playable frame.
    fn record_complete_message(&mut self, message: &RtmpMessage) -> bool {
        let is_frame = self.frames.record_message(MessageStart {
            kind: message.kind,
            timestamp_ms: self.session.decoder.timestamp_ms,
            length: message.body.len(),
            body: &message.body,
        });
        self.frame_count += u32::from(is_frame);
        is_frame
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> MediaSource for RtmpPlayback<S> {
    async fn receive_first_frame(&mut self) -> Result<FirstFrame, ProbeError> {
        loop {
            if let Some(frame) = self.frames.first_frame() {
                return Ok(frame);
            }
            self.receive_start_or_frame().await?;
        }
    }

    async fn receive_frames_after(&mut self, count: u32) -> Result<u32, CacheReadResult> {
        let byte_limit = self.session.bytes_received + MAX_FRAME_BYTES;
        while self.frame_count <= count {
            let message = self.session.next_message(LAYER).map_err(|_| CacheReadResult::Closed)?;
            if let Some(message) = message {
                self.record_complete_message(&message);
                continue;
            }

            let is_open = self.session.receive_more(LAYER).await.unwrap_or(false);
            if !is_open || self.session.bytes_received > byte_limit {
                return Err(CacheReadResult::Closed);
            }
        }
        Ok(self.frame_count)
    }

    fn timeout_error(&self, deadline: &ProbeDeadline) -> ProbeError {
        self.frames.missing_media_error(format!("no response {deadline}; {MEDIA_TIMEOUT_HINT}"))
    }
}

fn is_play_start(message: &RtmpMessage) -> bool {
    let Some((b"onStatus", _, values)) = parse_command(message) else { return false };
    find_string_property(values, "code").as_deref() == Some("NetStream.Play.Start")
}
