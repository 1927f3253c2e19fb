//! Tests RTMP probes with `play` against mock servers that send media or only pretend to.

use std::net::SocketAddr;
use std::time::Instant;

use steerdns_core::health::check::CheckKind;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::support::probing::{EXPIRING_TIMEOUT, LONG_TIMEOUT, SHORT_TIMEOUT, probe_once, rtmp_play_check};

const MEDIA_TIMEOUT: &str =
    "media: no response within 2000 ms; the stream has stopped, or its keyframes are over 10 s apart";

/// Encodes an AMF0 command as one chunk: name, transaction ID, null, then the bytes in `rest`.
pub(super) fn encode_command(name: &str, transaction: f64, rest: &[u8]) -> Vec<u8> {
    let body =
        [&[2, 0, name.len() as u8], name.as_bytes(), &[0], &transaction.to_be_bytes(), &[5], rest].concat();
    encode_message(20, &body)
}

/// Encodes a message of at most 128 bytes on chunk stream 6.
pub(super) fn encode_message(type_id: u8, body: &[u8]) -> Vec<u8> {
    [&[6, 0, 0, 0, 0, 0, body.len() as u8, type_id, 1, 0, 0, 0], body].concat()
}

/// Encodes an `onStatus` command with the given level and code.
pub(super) fn encode_on_status(level: &str, code: &str) -> Vec<u8> {
    let property = |name: &str, value: &str| {
        [&[0, name.len() as u8], name.as_bytes(), &[2, 0, value.len() as u8], value.as_bytes()].concat()
    };
    let object = [vec![3], property("level", level), property("code", code), vec![0, 0, 9]].concat();
    encode_command("onStatus", 0.0, &object)
}

/// Starts a mock server that answers `connect` and `createStream`, and sends `play_reply` after `play`. It
/// then closes the connection unless `stay_open` is set.
async fn start_mock_server(play_reply: Vec<u8>, stay_open: bool) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve_connection(stream, play_reply.clone(), stay_open));
        }
    });
    address
}

/// Completes the RTMP handshake and answers the commands of one client.
async fn serve_connection(mut stream: TcpStream, play_reply: Vec<u8>, stay_open: bool) {
    let mut c0_c1 = [0; 1537];
    stream.read_exact(&mut c0_c1).await.unwrap();
    let mut handshake = vec![0; 1 + 2 * 1536];
    handshake[0] = 3;
    stream.write_all(&handshake).await.unwrap();
    let stream_id = [&[0][..], &1f64.to_be_bytes()].concat();
    let replies = [
        ("connect", encode_command("_result", 1.0, &[])),
        ("createStream", encode_command("_result", 2.0, &stream_id)),
        ("play", play_reply),
    ];
    for (command_name, reply) in replies {
        if !read_until_command(&mut stream, command_name).await || stream.write_all(&reply).await.is_err() {
            return;
        }
    }
    if stay_open {
        let _ = stream.read_to_end(&mut Vec::new()).await;
    }
}

/// Reads until the AMF0 string `command_name` arrives. Returns false if the connection ends first.
async fn read_until_command(stream: &mut TcpStream, command_name: &str) -> bool {
    let mut received = Vec::new();
    let needle = [&[2, 0, command_name.len() as u8], command_name.as_bytes()].concat();
    while !received.windows(needle.len()).any(|window| window == needle) {
        if !matches!(stream.read_buf(&mut received).await, Ok(1..)) {
            return false;
        }
    }
    true
}

#[tokio::test]
async fn a_stream_is_live_when_audio_or_video_arrives() {
    let start = || encode_on_status("status", "NetStream.Play.Start");
    let metadata = encode_message(18, b"\x02\x00\x0aonMetaData");
    let codec_config = [encode_message(9, &[0x17, 0, 0, 0, 0]), encode_message(8, &[0xAF, 0, 0x12])].concat();
    let audio = encode_message(8, &[0xAF, 1, 0x21]);
    let aggregate = encode_message(22, &[8, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 0xAF, 1, 0x21, 0, 0, 0, 14]);
    // The first chunk of a 16 MiB frame is enough.
    let video = [&[6, 0, 0, 0, 0xFF, 0xFF, 0xFF, 9, 1, 0, 0, 0], &[0x17, 1][..], &[0; 126]].concat();
    for media in [audio, aggregate, video] {
        let play_reply = [start(), metadata.clone(), codec_config.clone(), media].concat();
        assert_eq!(
            probe_once(
                CheckKind::Rtmp(rtmp_play_check("a")),
                start_mock_server(play_reply, true).await,
                LONG_TIMEOUT
            )
            .await,
            "succeeded"
        );
    }
}

#[tokio::test]
async fn a_stream_without_media_fails() {
    let start = encode_on_status("status", "NetStream.Play.Start");
    let metadata = encode_message(18, b"\x02\x00\x0aonMetaData");
    let codec_config = [encode_message(9, &[0x17, 0, 0, 0, 0]), encode_message(8, &[0xAF, 0, 0x12])].concat();
    let error = encode_on_status("error", "NetStream.Play.StreamNotFound");
    let cases = [
        (start.clone(), true, MEDIA_TIMEOUT),
        ([start.clone(), metadata.clone(), codec_config].concat(), true, MEDIA_TIMEOUT),
        (
            [start.clone(), encode_message(9, &[0x17, 1, 0])].concat(),
            false,
            "media: received frames without their decoder configuration (sequence header)",
        ),
        (error, true, "media: `play` rejected: NetStream.Play.StreamNotFound"),
        (start, false, "media: connection closed after `play`"),
        (metadata.repeat(5000), true, "media: no audio or video after reading 64 KiB"),
    ];
    for (index, (play_reply, stay_open, expected)) in cases.into_iter().enumerate() {
        let address = start_mock_server(play_reply, stay_open).await;
        let timeout = if expected.contains("no response") { SHORT_TIMEOUT * 5 } else { LONG_TIMEOUT };
        assert_eq!(
            probe_once(CheckKind::Rtmp(rtmp_play_check("a")), address, timeout).await,
            expected,
            "{index}"
        );
    }
}

#[tokio::test]
async fn slow_handshake_does_not_shorten_the_wait_for_media() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        tokio::time::sleep(SHORT_TIMEOUT).await;
        serve_connection(stream, Vec::new(), true).await;
    });

    let started = Instant::now();
    let result = probe_once(CheckKind::Rtmp(rtmp_play_check("a")), address, EXPIRING_TIMEOUT).await;
    assert_eq!(result, MEDIA_TIMEOUT);
    assert!(started.elapsed() >= SHORT_TIMEOUT + EXPIRING_TIMEOUT);
}
