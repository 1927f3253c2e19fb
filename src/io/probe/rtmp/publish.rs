//! Publishes an RTMP stream like an encoder, with the commands that OBS and ffmpeg send.
//!
//! ```text
//! ping, releaseStream, FCPublish, createStream  ->
//!                                               <- ping response, if the server supports pings; _result
//! publish                                       ->
//!                                               <- onStatus NetStream.Publish.Start
//! metadata, test frames, ping                   ->
//!                                               <- ping response
//! shortly after: FCUnpublish, deleteStream      ->
//! ```
//!
//! `NetStream.Publish.Start` is not enough: node-media-server and MediaMTX send it before they check the
//! stream key. Neither is a graceful close: TLS and proxies make every close graceful, and some proxies close
//! as soon as the client does. Only a response to something sent after the frames shows that the server has
//! read them. The close is used as evidence only for servers that never respond to a publisher.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

use super::amf::{NULL, begin_command, write_length_prefixed, write_number, write_string};
use super::chunk::{RtmpMessage, VIDEO, encode_message, encode_timestamped_message};
use super::{
    COMMAND_AMF0, MAX_RESPONSE_BYTES, RtmpSession, USER_CONTROL, is_pong, is_response, parse_status_code,
};
use crate::probe::deadline::ProbeDeadline;
use crate::probe::error::ProbeError;
use crate::probe::test_frame;

const LAYER: &str = "publish";
/// A data message in AMF0 (§7.1.2).
const DATA_AMF0: u8 = 18;
/// PingRequest with a timestamp of 0 (§7.1.7).
const PING_REQUEST: [u8; 6] = [0, 6, 0, 0, 0, 0];
/// The transaction ID of the `createStream` that replaces the ping for servers that ignore pings.
const CONFIRM_TRANSACTION_ID: f64 = 8.0;
/// How long a server that accepted the stream may take to close the connection. The probe does not wait for
/// this.
const BACKGROUND_CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a server that never responds must keep the stream open, if the deadline allows. Servers delay
/// rejections to slow down key guessing.
const MAX_REJECTION_DELAY: Duration = Duration::from_secs(5);
/// Minimum time that such a server gets to close the connection after the stream ends.
const MIN_CLOSE_TIMEOUT: Duration = Duration::from_millis(400);

/// Publishes a short test video as `stream_name`, confirms that the RTMP server read it, and ends the stream.
pub(crate) async fn publish_stream<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    mut session: RtmpSession<S>,
    stream_name: &str,
    deadline: &ProbeDeadline,
) -> Result<(), ProbeError> {
    let preamble = [
        encode_ping(),
        encode_stream_command("releaseStream", 2.0, stream_name),
        encode_stream_command("FCPublish", 3.0, stream_name),
    ]
    .concat();
    let stream_id = session.create_stream(&preamble, 4.0, deadline).await?;
    deadline.run_step(LAYER, start_publishing(&mut session, stream_name, stream_id)).await?;
    let earlier_pongs = session.pong_count;
    deadline.run_step(LAYER, session.send(LAYER, &encode_media(stream_id))).await?;
    // A server that reads the stream while it checks the key responds to the ping first, and rejects the
    // stream later.
    deadline
        .wait_for(deadline.stream_hold_time(), expect_message(&mut session, |_| false))
        .await
        .transpose()?;
    let end_commands = encode_end_commands(stream_name, stream_id);
    if session.pong_count == earlier_pongs {
        if earlier_pongs == 0 {
            return confirm_without_ping(session, end_commands, deadline).await;
        }
        deadline
            .wait(expect_message(&mut session, is_pong))
            .await
            .ok_or_else(|| stream_not_read_error(deadline))??;
    }
    finish_in_background(session, end_commands);
    Ok(())
}

/// Confirms that an RTMP server that ignores pings has accepted the published test stream, then ends the
/// stream by sending `end_commands`. Most such servers confirm by responding to a command. One that does not
/// must keep the connection open for longer than it would delay a rejection, and close it promptly once the
/// stream ends.
async fn confirm_without_ping<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    mut session: RtmpSession<S>,
    end_commands: Vec<u8>,
    deadline: &ProbeDeadline,
) -> Result<(), ProbeError> {
    let mut request = begin_command("createStream", CONFIRM_TRANSACTION_ID);
    request.push(NULL);
    deadline.run_step(LAYER, session.send(LAYER, &encode_message(3, COMMAND_AMF0, 0, &request))).await?;
    // A third of the elapsed time is more than a round trip.
    let close_timeout = (deadline.elapsed() / 3).max(MIN_CLOSE_TIMEOUT).min(deadline.remaining() / 2);
    let response_timeout = deadline.remaining().saturating_sub(close_timeout).min(MAX_REJECTION_DELAY);
    let is_confirmation =
        |message: &RtmpMessage| is_pong(message) || is_response(message, CONFIRM_TRANSACTION_ID);
    if deadline
        .wait_for(response_timeout, expect_message(&mut session, is_confirmation))
        .await
        .transpose()?
        .is_some()
    {
        finish_in_background(session, end_commands);
        return Ok(());
    }
    deadline
        .wait_for(close_timeout, finish_stream(&mut session, &end_commands))
        .await
        .ok_or_else(|| stream_not_read_error(deadline))?
}

fn stream_not_read_error(deadline: &ProbeDeadline) -> ProbeError {
    ProbeError::at_layer(LAYER, format!("server accepted the stream but did not read it {deadline}"))
}

/// Reads RTMP messages, after publishing has started, until one satisfies `is_expected`. Fails if the server
/// rejects the stream or closes the connection, which counts as a rejection.
async fn expect_message<S: AsyncRead + AsyncWrite + Unpin>(
    session: &mut RtmpSession<S>,
    is_expected: impl Fn(&RtmpMessage) -> bool,
) -> Result<(), ProbeError> {
    match read_until(session, is_expected).await? {
        true => Ok(()),
        false => Err(ProbeError::at_layer(
            LAYER,
            "connection closed after `NetStream.Publish.Start`; check the stream key",
        )),
    }
}

/// Sends `end_commands` in a background task, so that the probe does not wait for the server to close.
fn finish_in_background<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    mut session: RtmpSession<S>,
    end_commands: Vec<u8>,
) {
    tokio::spawn(async move {
        timeout(BACKGROUND_CLOSE_TIMEOUT, finish_stream(&mut session, &end_commands)).await
    });
}

/// Sends `publish`, and waits for `NetStream.Publish.Start`.
async fn start_publishing<S: AsyncRead + AsyncWrite + Unpin>(
    session: &mut RtmpSession<S>,
    stream_name: &str,
    stream_id: u32,
) -> Result<(), ProbeError> {
    let mut body = begin_command("publish", 5.0);
    body.push(NULL);
    write_string(&mut body, stream_name);
    write_string(&mut body, "live");
    session.send(LAYER, &encode_message(8, COMMAND_AMF0, stream_id, &body)).await?;
    // Match only `onStatus`: SRS sends the same code in `onFCPublish`, before its hooks have run.
    match read_until(session, |message| {
        parse_status_code(message).as_deref() == Some("NetStream.Publish.Start")
    })
    .await?
    {
        true => Ok(()),
        false => Err(ProbeError::at_layer(
            LAYER,
            "connection closed after `publish`; check that the server allows the probe to publish",
        )),
    }
}

/// Sends `end_commands`, and waits until the server confirms them or closes the connection.
async fn finish_stream<S: AsyncRead + AsyncWrite + Unpin>(
    session: &mut RtmpSession<S>,
    end_commands: &[u8],
) -> Result<(), ProbeError> {
    session.send(LAYER, end_commands).await?;
    session.shutdown().await;
    let is_unpublished =
        |message: &RtmpMessage| parse_status_code(message).as_deref() == Some("NetStream.Unpublish.Success");
    read_until(session, is_unpublished).await.map(drop)
}

/// Reads RTMP messages until one satisfies `is_expected`. Returns `false` if the server closes the connection
/// first, and fails if it rejects the `publish` command.
async fn read_until<S: AsyncRead + AsyncWrite + Unpin>(
    session: &mut RtmpSession<S>,
    is_expected: impl Fn(&RtmpMessage) -> bool,
) -> Result<bool, ProbeError> {
    let start_bytes = session.bytes_received;
    while session.bytes_received - start_bytes <= MAX_RESPONSE_BYTES {
        while let Some(message) = session.next_message(LAYER)? {
            if is_expected(&message) {
                return Ok(true);
            }
            if let Some(rejection) = session.detect_rejection(LAYER, "publish", 5.0, &message) {
                return Err(rejection);
            }
        }
        if !session.receive_more(LAYER).await? {
            return Ok(false);
        }
    }
    Err(ProbeError::at_layer(LAYER, "no response after reading 64 KiB"))
}

/// Encodes the RTMP command `name` with `stream_name` as its only argument.
fn encode_stream_command(name: &str, transaction_id: f64, stream_name: &str) -> Vec<u8> {
    let mut body = begin_command(name, transaction_id);
    body.push(NULL);
    write_string(&mut body, stream_name);
    encode_message(3, COMMAND_AMF0, 0, &body)
}

/// Encodes the RTMP messages that a probe publishes on `stream_id`: the stream metadata, two frames of test
/// video, and a ping.
fn encode_media(stream_id: u32) -> Vec<u8> {
    let size_px = f64::from(test_frame::FRAME_SIZE_PX);
    let properties = [("width", size_px), ("height", size_px), ("videocodecid", 7.0)];
    let mut metadata = Vec::new();
    write_string(&mut metadata, "@setDataFrame");
    write_string(&mut metadata, "onMetaData");
    // The ECMA array marker and entry count.
    metadata.extend([8, 0, 0, 0, properties.len() as u8]);
    for (name, value) in properties {
        write_length_prefixed(&mut metadata, name);
        write_number(&mut metadata, value);
    }
    metadata.extend([0, 0, 9]);
    let video = test_frame::build_flv_tags()
        .map(|(timestamp_ms, tag)| encode_timestamped_message(timestamp_ms, 6, VIDEO, stream_id, &tag));
    [encode_message(4, DATA_AMF0, stream_id, &metadata), video.concat(), encode_ping()].concat()
}

fn encode_ping() -> Vec<u8> {
    encode_message(2, USER_CONTROL, 0, &PING_REQUEST)
}

/// Encodes `FCUnpublish` and `deleteStream`.
fn encode_end_commands(stream_name: &str, stream_id: u32) -> Vec<u8> {
    let mut delete = begin_command("deleteStream", 7.0);
    delete.push(NULL);
    write_number(&mut delete, f64::from(stream_id));
    [encode_stream_command("FCUnpublish", 6.0, stream_name), encode_message(3, COMMAND_AMF0, 0, &delete)]
        .concat()
}
