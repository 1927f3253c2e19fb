//! STUN: coturn, and servers that misbehave.

use steerdns::health::check::CheckKind;

use super::fake::{datagrams, nobody};
use crate::support::probing::{LONG, SHORT, probe};

/// A response to the received request, with this type and these attributes.
fn response(heard: &[u8], kind: u16, attributes: &[u8]) -> Vec<u8> {
    let length = attributes.len() as u16;
    [&kind.to_be_bytes()[..], &length.to_be_bytes(), &heard[4..20], attributes].concat()
}

#[tokio::test]
async fn responses_are_judged_and_those_of_others_are_not_heard() {
    let mapped = [0, 0x20, 0, 8, 0, 1, 0x21, 0x12, 0x21, 0x12, 0xA4, 0x42];
    let error = [&[0, 9, 0, 14, 0, 0, 5, 0][..], b"Server Error".as_slice()].concat();
    let good = datagrams(move |_, heard| {
        let mut other = response(heard, 0x0101, &mapped);
        other[19] ^= 1;
        vec![b"noise".to_vec(), other, heard.to_vec(), response(heard, 0x0101, &mapped)]
    })
    .await;
    assert_eq!(probe(CheckKind::Stun, good.at, LONG).await, "succeeded");
    let bad = datagrams(move |_, heard| vec![response(heard, 0x0111, &error[..18])]).await;
    assert!(probe(CheckKind::Stun, bad.at, LONG).await.starts_with("binding: "));
    let echo = datagrams(|_, heard| vec![heard.to_vec()]).await;
    assert_eq!(probe(CheckKind::Stun, echo.at, SHORT).await, "binding: no answer within 400 ms");
    assert_eq!(probe(CheckKind::Stun, nobody().await, LONG).await, "connect: refused");
}
