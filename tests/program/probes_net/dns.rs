//! Tests DNS probes against mock servers that send mismatched responses or drop queries.

use steerdns_core::health::check::{CheckKind, DnsCheck};

use super::mock_udp::{closed_udp_addr, spawn_udp_server};
use crate::support::probing::{LONG_TIMEOUT, SHORT_TIMEOUT, dns_check, probe_once};

#[tokio::test]
async fn responses_to_other_queries_are_ignored() {
    let server = spawn_udp_server(|_, query| {
        let response = |id_mask: u8, name_byte: u8| {
            let mut bytes = query.to_vec();
            bytes[0] ^= id_mask;
            bytes[2] = 0x84;
            bytes[13] = name_byte;
            bytes
        };
        vec![vec![], response(1, b'w'), response(0, b'v'), query.to_vec()]
    })
    .await;
    let result = probe_once(CheckKind::Dns(dns_check("www.example.com")), server.addr, SHORT_TIMEOUT).await;
    assert_eq!(result, "query: no response within 400 ms");
    assert_eq!(
        probe_once(CheckKind::Dns(dns_check("a.example")), closed_udp_addr().await, LONG_TIMEOUT).await,
        "connect: refused"
    );
}

#[tokio::test]
async fn one_lost_query_does_not_fail_the_probe() {
    let server = spawn_udp_server(|number, query| {
        let mut bytes = query.to_vec();
        bytes[2] = 0x84;
        if number == 0 { vec![] } else { vec![bytes] }
    })
    .await;
    let config = DnsCheck { min_answers: 0, ..dns_check("www.example.com") };
    assert_eq!(probe_once(CheckKind::Dns(config), server.addr, LONG_TIMEOUT / 4).await, "succeeded");
}
