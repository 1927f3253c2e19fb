//! Tests the glue requirements for referrals (RFC 9471).

use crate::support::packet_server::{PacketServer, encode_edns_query, encode_opt};

const NS_COUNT: usize = 40;

fn server_with_delegations() -> PacketServer {
    PacketServer::from_zone(
        "a.",
        &[
            "$TTL 60\n@ SOA ns host 1 2 3 4 5\n@ NS ns\nns A 192.0.2.1\n".into(),
            (0..NS_COUNT)
                .map(|index| format!("in NS n{index}.in\nn{index}.in A 192.0.2.{index}\n"))
                .collect::<String>(),
            "sib NS n1.in\nsib NS ns.other.\n".into(),
        ]
        .concat(),
    )
}

/// §2.1, §3.1: a referral has all in-domain glue, or TC set.
#[test]
fn s3_1_in_domain_glue_or_tc() {
    let mut untruncated = 0;
    let mut server = server_with_delegations();
    for payload in (512..4000).step_by(100) {
        let response =
            server.send_packet(&encode_edns_query("x.in.a.", "A", &encode_opt(payload, 0, 0, &[]))).unwrap();
        assert_eq!(
            response.message.has_flag("tc"),
            response.message.additional.len() < NS_COUNT,
            "{payload}: {}",
            response.message
        );
        assert!([0, NS_COUNT].contains(&response.message.authority.len()), "{payload}");
        untruncated += usize::from(!response.message.has_flag("tc"));
    }
    assert_eq!(untruncated, 0, "the glue does not fit in 1232 bytes");
    let response = server.over_tcp().query("x.in.a.", "A");
    assert_eq!(
        (response.rcode_and_counts(), response.message.has_flag("tc")),
        ((0, 0, NS_COUNT, NS_COUNT), false)
    );
}

/// §2.2, §3.2: sibling glue is included if it fits; it never causes TC.
#[test]
fn s3_2_sibling_glue() {
    let response = server_with_delegations().query("x.sib.a.", "A");
    assert_eq!((response.rcode_and_counts(), response.message.has_flag("tc")), ((0, 0, 2, 1), false));
}
