//! DNS: NSD over UDP and TCP, and servers that misbehave.

use steerdns::dns::wire::name::Name;
use steerdns::health::check::{CheckKind, DnsCheck, DnsCheckTransport};

use super::fake::{datagrams, nobody};
use crate::support::probing::{LONG, SHORT, probe};

fn dns(name: &str) -> DnsCheck {
    let name = Name::parse(name, Some(&Name::root())).unwrap();
    DnsCheck {
        name,
        rtype: 1,
        transport: DnsCheckTransport::Udp,
        rcode: 0,
        min_answers: 1,
        authoritative: true,
    }
}

#[tokio::test]
async fn what_answers_another_question_is_not_heard() {
    let strangers = datagrams(|_, heard| {
        let response = |id: u8, octet: u8| {
            let mut octets = heard.to_vec();
            octets[0] ^= id;
            octets[2] = 0x84;
            octets[13] = octet;
            octets
        };
        vec![vec![], response(1, b'w'), response(0, b'v'), heard.to_vec()]
    })
    .await;
    let told = probe(CheckKind::Dns(dns("www.example.com")), strangers.at, SHORT).await;
    assert_eq!(told, "query: no answer within 400 ms");
    assert_eq!(probe(CheckKind::Dns(dns("a.example")), nobody().await, LONG).await, "connect: refused");
}

#[tokio::test]
async fn a_lost_query_is_no_failure() {
    let answers = datagrams(|number, heard| {
        let mut octets = heard.to_vec();
        octets[2] = 0x84;
        if number == 0 { vec![] } else { vec![octets] }
    })
    .await;
    let how = DnsCheck { min_answers: 0, ..dns("www.example.com") };
    assert_eq!(probe(CheckKind::Dns(how), answers.at, LONG / 4).await, "succeeded");
}
