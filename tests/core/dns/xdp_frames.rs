//! Tests how the XDP path parses Ethernet frames and builds the headers of its responses.

use proptest::collection::vec;
use proptest::prelude::{Strategy, any, prop_assert_eq, proptest};
use steerdns_net::xdp::frame::UdpFrame;

use crate::support::frames::{TestFrame, internet_checksum};
use crate::support::proptest_config;

/// A source and a destination for each address family.
const ENDPOINTS: [(&str, &str); 2] =
    [("192.0.2.1:4000", "192.0.2.53:53"), ("[2001:db8::1]:4000", "[2001:db8::53]:53")];

fn sample_frames() -> [TestFrame; 2] {
    ENDPOINTS.map(|(from, to)| TestFrame::new(from, to, b"a payload of odd length"))
}

fn arb_frame() -> impl Strategy<Value = TestFrame> {
    let tags = vec((proptest::sample::select(&[0x8100, 0x88a8][..]), any::<u16>()), 0..=2);
    (0..2_usize, tags, any::<[u16; 3]>(), vec(any::<u8>(), 0..300)).prop_map(
        |(family, tags, [from, to, id], payload)| {
            let mut frame =
                TestFrame { vlan_tags: tags, ip_id: id, payload, ..sample_frames()[family].clone() };
            frame.src.set_port(from);
            frame.dst.set_port(to);
            frame
        },
    )
}

proptest! {
    #![proptest_config(proptest_config(500))]

    /// A query frame that is rewritten in place equals a response frame built from scratch.
    #[test]
    fn response_frame_reverses_the_headers_of_its_query(query in arb_frame(), answer in vec(any::<u8>(), 0..1233), id: u16) {
        let mut frame = query.to_bytes();
        let datagram = UdpFrame::parse(&frame).unwrap();
        prop_assert_eq!((datagram.peer, datagram.local), (query.src, query.dst));
        prop_assert_eq!(&frame[datagram.payload_offset..][..datagram.payload_len], &query.payload[..]);
        frame.resize(1792, 0xaa);
        frame[datagram.payload_offset..][..answer.len()].copy_from_slice(&answer);
        let len = datagram.rewrite_as_response(&mut frame, answer.len(), id);
        prop_assert_eq!(&frame[..len], &query.reply(&answer, id).to_bytes()[..]);
    }
}

#[test]
fn truncated_or_corrupted_frame_is_dropped() {
    for query in sample_frames() {
        let frame = query.to_bytes();
        assert!(UdpFrame::parse(&frame).is_some());
        for len in 0..frame.len() {
            assert_eq!(UdpFrame::parse(&frame[..len]), None, "{len} bytes");
        }
        // No checksum covers the first eight bytes of an IPv6 header.
        for bit in 8 * (query.ip_offset() + if query.dst.is_ipv4() { 0 } else { 8 })..8 * frame.len() {
            let mut flipped = frame.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(UdpFrame::parse(&flipped), None, "bit {bit}");
        }
    }
}

#[test]
fn only_ipv4_may_omit_the_checksum_but_both_families_may_offload_it() {
    for query in sample_frames() {
        let is_accepted = |sum: u16| {
            let mut frame = query.to_bytes();
            frame[query.udp_offset() + 6..][..2].copy_from_slice(&sum.to_be_bytes());
            UdpFrame::parse(&frame).is_some()
        };
        assert_eq!(is_accepted(0), query.dst.is_ipv4());
        assert!(is_accepted(!internet_checksum(&query.pseudo_header())));
    }
}

#[test]
fn zero_response_checksum_is_sent_as_all_ones() {
    for query in sample_frames() {
        let checksum_offset = query.udp_offset() + 6;
        // A payload that holds the checksum of a zero payload makes the sum all ones.
        let answer = query.reply(&[0, 0], 0).to_bytes()[checksum_offset..checksum_offset + 2].to_vec();
        let mut frame = query.to_bytes();
        let datagram = UdpFrame::parse(&frame).unwrap();
        frame[datagram.payload_offset..][..2].copy_from_slice(&answer);
        datagram.rewrite_as_response(&mut frame, 2, 0);
        assert_eq!(frame[checksum_offset..checksum_offset + 2], [0xff, 0xff]);
    }
}

#[test]
fn frame_with_a_martian_source_is_dropped() {
    let ipv4_cases =
        ["127.0.0.1", "0.0.0.0", "224.0.0.1", "255.255.255.255", "192.0.2.53"].map(|ip| (ip, ENDPOINTS[0].1));
    let ipv6_cases =
        ["[::1]", "[::]", "[ff02::1]", "[::ffff:127.0.0.1]", "[2001:db8::53]"].map(|ip| (ip, ENDPOINTS[1].1));
    for (source, to) in ipv4_cases.into_iter().chain(ipv6_cases) {
        assert_eq!(
            UdpFrame::parse(&TestFrame::new(&format!("{source}:4000"), to, b"query").to_bytes()),
            None,
            "{source}"
        );
    }
    let from_broadcast = TestFrame { src_mac: [0xff; 6], ..sample_frames()[0].clone() };
    assert_eq!(UdpFrame::parse(&from_broadcast.to_bytes()), None);
}
