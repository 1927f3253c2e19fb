//! rtmp probes with `play`: nginx with and without a publisher, and servers that only pretend to play.

use std::net::SocketAddr;

use steerdns::health::check::{CheckKind, RtmpCheck};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::support::probing::{LONG, SHORT, probe};

fn playing(stream: &str) -> RtmpCheck {
    RtmpCheck { app: "live".into(), host: None, play: Some(stream.into()), publish: None }
}

/// A command in AMF0 as one chunk: its name, transaction, null, then these octets.
pub(super) fn command(name: &str, transaction: f64, rest: &[u8]) -> Vec<u8> {
    let body =
        [&[2, 0, name.len() as u8], name.as_bytes(), &[0], &transaction.to_be_bytes(), &[5], rest].concat();
    message(20, &body)
}

/// A message of at most 128 octets on chunk stream 6.
pub(super) fn message(kind: u8, body: &[u8]) -> Vec<u8> {
    [&[6, 0, 0, 0, 0, 0, body.len() as u8, kind, 1, 0, 0, 0], body].concat()
}

/// An `onStatus` with this level and code.
pub(super) fn status(level: &str, code: &str) -> Vec<u8> {
    let property = |name: &str, value: &str| {
        [&[0, name.len() as u8], name.as_bytes(), &[2, 0, value.len() as u8], value.as_bytes()].concat()
    };
    let object = [vec![3], property("level", level), property("code", code), vec![0, 0, 9]].concat();
    command("onStatus", 0.0, &object)
}

/// A server that answers `connect` and `createStream`, and sends this after `play`.
async fn server(says: Vec<u8>, stays: bool) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, says.clone(), stays));
        }
    });
    at
}

async fn serve(mut stream: TcpStream, says: Vec<u8>, stays: bool) {
    let mut c0_c1 = [0; 1537];
    stream.read_exact(&mut c0_c1).await.unwrap();
    let mut handshake = vec![0; 1 + 2 * 1536];
    handshake[0] = 3;
    stream.write_all(&handshake).await.unwrap();
    let one = [&[0][..], &1f64.to_be_bytes()].concat();
    let answers = [
        ("connect", command("_result", 1.0, &[])),
        ("createStream", command("_result", 2.0, &one)),
        ("play", says),
    ];
    for (word, answer) in answers {
        if !hear(&mut stream, word).await || stream.write_all(&answer).await.is_err() {
            return;
        }
    }
    if stays {
        let _ = stream.read_to_end(&mut Vec::new()).await;
    }
}

async fn hear(stream: &mut TcpStream, word: &str) -> bool {
    let mut heard = Vec::new();
    let wanted = [&[2, 0, word.len() as u8], word.as_bytes()].concat();
    while !heard.windows(wanted.len()).any(|window| window == wanted) {
        if !matches!(stream.read_buf(&mut heard).await, Ok(1..)) {
            return false;
        }
    }
    true
}

#[tokio::test]
async fn a_stream_is_live_where_sound_or_pictures_come() {
    let start = || status("status", "NetStream.Play.Start");
    let metadata = message(18, b"\x02\x00\x0aonMetaData");
    let configures = message(9, &[0x17, 0, 0, 0, 0]);
    let sound = message(8, &[0xAF, 1, 0x21]);
    let aggregate = message(22, &[8, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 0xAF, 1, 0x21, 0, 0, 0, 14]);
    // The first octets of a frame of 16 MiB are enough.
    let picture = [&[6, 0, 0, 0, 0xFF, 0xFF, 0xFF, 9, 1, 0, 0, 0], &[0x17, 1, 0][..]].concat();
    for media in [sound, aggregate, picture] {
        let says = [start(), metadata.clone(), configures.clone(), media].concat();
        assert_eq!(probe(CheckKind::Rtmp(playing("a")), server(says, true).await, LONG).await, "succeeded");
    }
}

#[tokio::test]
async fn what_only_seems_to_play_fails() {
    let start = status("status", "NetStream.Play.Start");
    let metadata = message(18, b"\x02\x00\x0aonMetaData");
    let configures = [message(9, &[0x17, 0, 0, 0, 0]), message(8, &[0xAF, 0, 0x12])].concat();
    let error = status("error", "NetStream.Play.StreamNotFound");
    let cases = [
        (start.clone(), true, "media: no answer within 2000 ms"),
        ([start.clone(), metadata.clone(), configures].concat(), true, "media: no answer within 2000 ms"),
        (error, true, "media: `play` refused: NetStream.Play.StreamNotFound"),
        (start, false, "media: closed after `play`"),
        (metadata.repeat(5000), true, "media: 64 KiB received, and neither audio nor video"),
    ];
    for (at, (says, stays, told)) in cases.into_iter().enumerate() {
        let to = server(says, stays).await;
        let allowed = if told.contains("no answer") { SHORT * 5 } else { LONG };
        assert_eq!(probe(CheckKind::Rtmp(playing("a")), to, allowed).await, told, "{at}");
    }
}
