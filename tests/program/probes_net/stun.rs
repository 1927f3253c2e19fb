//! Tests STUN probes against mock servers, including ones that misbehave.

use steerdns_core::health::check::CheckKind;

use super::mock_udp::{closed_udp_addr, spawn_udp_server};
use crate::support::probing::{LONG_TIMEOUT, SHORT_TIMEOUT, probe_once};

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
