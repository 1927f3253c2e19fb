//! Tests SRT probes against mock listeners, including ones that misbehave.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Instant;

use steerdns_core::health::check::SrtRejectPolicy;
use tokio::net::UdpSocket;

use super::mock_udp::{closed_udp_addr, spawn_udp_server};
use crate::support::probing::{LONG_TIMEOUT, SHORT_TIMEOUT, probe_once, srt_check};

/// Builds a reply to the handshake `request`, addressed to its socket ID, with the given version, extension
/// field and handshake type.
pub(super) fn handshake_reply(
    request: &[u8],
    version: u32,
    extension_field: u16,
    handshake_type: u32,
) -> Vec<u8> {
    let mut bytes = request[..64].to_vec();
    bytes[12..16].copy_from_slice(&request[40..44]);
    bytes[16..20].copy_from_slice(&version.to_be_bytes());
    bytes[22..24].copy_from_slice(&extension_field.to_be_bytes());
    bytes[36..40].copy_from_slice(&handshake_type.to_be_bytes());
    bytes[40..44].copy_from_slice(&7u32.to_be_bytes());
    bytes[44..48].copy_from_slice(b"cake");
    bytes
}

#[tokio::test]
async fn induction_suffices_without_a_stream_id() {
    let server = spawn_udp_server(|_, request| vec![handshake_reply(request, 5, 0x4A17, 1)]).await;
    assert_eq!(
        probe_once(srt_check(None, SrtRejectPolicy::Pass), server.addr, LONG_TIMEOUT).await,
        "succeeded"
    );
    assert_eq!(server.received.load(Ordering::SeqCst), 1, "only the induction is sent");
}

#[tokio::test]
async fn conclusion_carries_cookie_and_stream_id_and_is_followed_by_shutdown() {
    let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
    let server = spawn_udp_server(move |index, request| {
        sender.send(request.to_vec()).unwrap();
        match index {
            0 => vec![handshake_reply(request, 5, 0x4A17, 1)],
            1 => vec![handshake_reply(request, 5, 5, 0xFFFF_FFFF)],
            _ => vec![],
        }
    })
    .await;
    assert_eq!(
        probe_once(srt_check(Some("#!::r=a"), SrtRejectPolicy::Fail), server.addr, LONG_TIMEOUT).await,
        "succeeded"
    );
    let three_packets =
        async { [receiver.recv().await, receiver.recv().await, receiver.recv().await].map(Option::unwrap) };
    let accepted = Instant::now();
    let [induction, conclusion, shutdown] = tokio::time::timeout(LONG_TIMEOUT, three_packets).await.unwrap();
    assert!(accepted.elapsed() > SHORT_TIMEOUT, "the shutdown waits for the application to see the stream");
    assert_eq!(induction.len(), 64);
    assert_eq!(conclusion[44..48], *b"cake");
    assert!(conclusion.ends_with(b"::!#\0a=r"), "the bytes of each 32-bit word are reversed");
    assert_eq!((&shutdown[..2], &shutdown[12..16]), (&[0x80, 5][..], &7u32.to_be_bytes()[..]));
}

#[tokio::test]
async fn a_stream_accepted_after_the_timeout_is_still_shut_down() {
    let server = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = server.local_addr().unwrap();
    let slow_listener = async {
        let (induction, from) = recv_datagram(&server).await;
        server.send_to(&handshake_reply(&induction, 5, 0x4A17, 1), from).await.unwrap();
        recv_datagram(&server).await
    };
    let (result, (conclusion, from)) = tokio::join!(
        probe_once(srt_check(Some("a"), SrtRejectPolicy::Fail), address, 5 * SHORT_TIMEOUT),
        slow_listener
    );
    assert_eq!(result, "stream: no response within 2000 ms");
    server.send_to(&handshake_reply(&conclusion, 5, 5, 0xFFFF_FFFF), from).await.unwrap();
    let (mut shutdown, _) = recv_datagram(&server).await;
    if shutdown == conclusion {
        (shutdown, _) = recv_datagram(&server).await; // The conclusion was retransmitted.
    }
    assert_eq!((&shutdown[..2], &shutdown[12..16]), (&[0x80, 5][..], &7u32.to_be_bytes()[..]));
}

async fn recv_datagram(server: &UdpSocket) -> (Vec<u8>, SocketAddr) {
    let mut bytes = [0; 2048];
    let (len, from) =
        tokio::time::timeout(LONG_TIMEOUT, server.recv_from(&mut bytes)).await.unwrap().unwrap();
    (bytes[..len].to_vec(), from)
}

#[tokio::test]
async fn a_lost_datagram_does_not_fail_the_probe() {
    let server = spawn_udp_server(|index, request| match index {
        0 => vec![],
        _ => vec![handshake_reply(request, 5, 0x4A17, 1)],
    })
    .await;
    assert_eq!(
        probe_once(srt_check(None, SrtRejectPolicy::Pass), server.addr, LONG_TIMEOUT / 4).await,
        "succeeded"
    );
}

#[tokio::test]
async fn missing_and_invalid_responses_are_reported() {
    let silent = spawn_udp_server(|_, _| vec![]).await;
    let result = probe_once(srt_check(None, SrtRejectPolicy::Pass), silent.addr, 5 * SHORT_TIMEOUT).await;
    assert_eq!(result, "handshake: no response within 2000 ms");
    assert_eq!(silent.received.load(Ordering::SeqCst), 2, "the request is retransmitted once");

    let noise = spawn_udp_server(|_, request| {
        vec![vec![], vec![0xFF; 2000], request.to_vec(), request[..63].to_vec()]
    })
    .await;
    let result = probe_once(srt_check(None, SrtRejectPolicy::Pass), noise.addr, SHORT_TIMEOUT).await;
    assert_eq!(result, "handshake: no response within 400 ms");

    let old = spawn_udp_server(|_, request| vec![handshake_reply(request, 4, 2, 1)]).await;
    let result = probe_once(srt_check(None, SrtRejectPolicy::Pass), old.addr, LONG_TIMEOUT).await;
    assert_eq!(
        result,
        "handshake: expected version 5 with magic number 0x4a17, got version 4 with magic number 0x0002"
    );

    let stuck = spawn_udp_server(|_, request| vec![handshake_reply(request, 5, 0x4A17, 1)]).await;
    let result = probe_once(srt_check(Some("a"), SrtRejectPolicy::Pass), stuck.addr, 5 * SHORT_TIMEOUT).await;
    assert_eq!(result, "stream: no response within 2000 ms");

    let refused =
        probe_once(srt_check(None, SrtRejectPolicy::Pass), closed_udp_addr().await, LONG_TIMEOUT).await;
    assert_eq!(refused, "connect: refused");
}
