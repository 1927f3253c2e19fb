//! Tests STUN probes against mock servers, including ones that misbehave.

use std::collections::BTreeSet;

use steerdns_core::health::check::CheckKind;
use tokio::net::UdpSocket;

use super::mock_udp::{closed_udp_addr, spawn_udp_server};
use crate::support::probing::{LONG_TIMEOUT, SHORT_TIMEOUT, probe_once};
use crate::support::web::TestProber;

/// Builds a response to `request` with the given message type and attributes.
fn build_response(request: &[u8], message_type: u16, attributes: &[u8]) -> Vec<u8> {
    let length = attributes.len() as u16;
    [&message_type.to_be_bytes()[..], &length.to_be_bytes(), &request[4..20], attributes].concat()
}

#[tokio::test]
async fn responses_are_evaluated_and_other_transactions_are_ignored() {
    let mapped = [0, 0x20, 0, 8, 0, 1, 0x21, 0x12, 0x21, 0x12, 0xA4, 0x42];
    let error = [&[0, 9, 0, 14, 0, 0, 5, 0][..], b"Server Error".as_slice()].concat();
    let good = spawn_udp_server(move |_, request| {
        let mut other = build_response(request, 0x0101, &mapped);
        other[19] ^= 1;
        vec![b"noise".to_vec(), other, request.to_vec(), build_response(request, 0x0101, &mapped)]
    })
    .await;
    assert_eq!(probe_once(CheckKind::Stun, good.addr, LONG_TIMEOUT).await, "succeeded");
    let bad = spawn_udp_server(move |_, request| vec![build_response(request, 0x0111, &error[..18])]).await;
    assert!(probe_once(CheckKind::Stun, bad.addr, LONG_TIMEOUT).await.starts_with("binding: "));
    let echo = spawn_udp_server(|_, request| vec![request.to_vec()]).await;
    assert_eq!(
        probe_once(CheckKind::Stun, echo.addr, SHORT_TIMEOUT).await,
        "binding: no response within 400 ms"
    );
    assert_eq!(probe_once(CheckKind::Stun, closed_udp_addr().await, LONG_TIMEOUT).await, "connect: refused");
}

#[tokio::test]
async fn probes_reuse_their_source_ports_even_if_they_overlap() {
    const ROUNDS: usize = 20;
    let mapped = [0, 0x20, 0, 8, 0, 1, 0x21, 0x12, 0x21, 0x12, 0xA4, 0x42];
    let server = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let prober = TestProber::new(CheckKind::Stun, server.local_addr().unwrap()).with_timeout(LONG_TIMEOUT);
    let mut ports = BTreeSet::new();
    for _ in 0..ROUNDS {
        let respond = async {
            let mut request = [0; 64];
            for _ in 0..2 {
                let (_, from) = server.recv_from(&mut request).await.unwrap();
                ports.insert(from.port());
                server.send_to(&build_response(&request, 0x0101, &mapped), from).await.unwrap();
            }
        };
        let (first, second, ()) = tokio::join!(prober.probe_result(), prober.probe_result(), respond);
        assert_eq!([first, second], ["succeeded", "succeeded"]);
    }
    // Two ports are enough, unless another test takes or inherits one for a moment.
    assert!(ports.len() < ROUNDS / 2, "{ports:?}");
}
