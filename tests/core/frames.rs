//! The frames that XDP takes: what is read of them, and the headers of their answers.

use proptest::collection::vec;
use proptest::prelude::{Strategy, any, prop_assert_eq, proptest};
use steerdns::io::net::xdp::frame::UdpFrame;

use crate::support::cases;
use crate::support::frames::{Framed, checksum};

/// Sources and destinations of both families.
const ENDS: [(&str, &str); 2] =
    [("192.0.2.1:4000", "192.0.2.53:53"), ("[2001:db8::1]:4000", "[2001:db8::53]:53")];

fn both() -> [Framed; 2] {
    ENDS.map(|(from, to)| Framed::new(from, to, b"a payload of odd length"))
}

fn any_frame() -> impl Strategy<Value = Framed> {
    let tags = vec((proptest::sample::select(&[0x8100, 0x88a8][..]), any::<u16>()), 0..=2);
    (0..2_usize, tags, any::<[u16; 3]>(), vec(any::<u8>(), 0..300)).prop_map(
        |(family, tags, [from, to, id], payload)| {
            let mut frame = Framed { tags, id, payload, ..both()[family].clone() };
            frame.from.set_port(from);
            frame.to.set_port(to);
            frame
        },
    )
}

proptest! {
    #![proptest_config(cases(500))]

    /// A query's frame, once turned, equals a frame that was written from nothing for the way back.
    #[test]
    fn an_answer_goes_back_the_way_that_its_query_came(query in any_frame(), answer in vec(any::<u8>(), 0..1233), id: u16) {
        let mut frame = query.octets();
        let read = UdpFrame::parse(&frame).unwrap();
        prop_assert_eq!((read.peer, read.local), (query.from, query.to));
        prop_assert_eq!(&frame[read.payload_offset..][..read.payload_len], &query.payload[..]);
        frame.resize(1792, 0xaa);
        frame[read.payload_offset..][..answer.len()].copy_from_slice(&answer);
        let len = read.rewrite_as_response(&mut frame, answer.len(), id);
        prop_assert_eq!(&frame[..len], &query.back(&answer, id).octets()[..]);
    }
}

#[test]
fn a_frame_that_is_cut_or_has_a_flipped_bit_under_a_checksum_is_dropped() {
    for query in both() {
        let frame = query.octets();
        assert!(UdpFrame::parse(&frame).is_some());
        for len in 0..frame.len() {
            assert_eq!(UdpFrame::parse(&frame[..len]), None, "{len} octets");
        }
        // No checksum covers the first eight octets of an IPv6 header.
        for bit in 8 * (query.ip_at() + if query.to.is_ipv4() { 0 } else { 8 })..8 * frame.len() {
            let mut flipped = frame.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(UdpFrame::parse(&flipped), None, "bit {bit}");
        }
    }
}

#[test]
fn only_ipv4_may_lack_a_checksum_and_both_may_have_one_that_was_left_to_a_card() {
    for query in both() {
        let with = |sum: u16| {
            let mut frame = query.octets();
            frame[query.udp_at() + 6..][..2].copy_from_slice(&sum.to_be_bytes());
            UdpFrame::parse(&frame).is_some()
        };
        assert_eq!(with(0), query.to.is_ipv4());
        assert!(with(!checksum(&query.pseudo_header())));
    }
}

#[test]
fn an_answer_whose_checksum_comes_to_zero_has_all_ones() {
    for query in both() {
        let at = query.udp_at() + 6;
        // A payload that holds the checksum of a zero payload makes the sum all ones.
        let answer = query.back(&[0, 0], 0).octets()[at..at + 2].to_vec();
        let mut frame = query.octets();
        let read = UdpFrame::parse(&frame).unwrap();
        frame[read.payload_offset..][..2].copy_from_slice(&answer);
        read.rewrite_as_response(&mut frame, 2, 0);
        assert_eq!(frame[at..at + 2], [0xff, 0xff]);
    }
}

#[test]
fn a_source_that_cannot_be_on_a_wire_is_dropped() {
    let of_ipv4 =
        ["127.0.0.1", "0.0.0.0", "224.0.0.1", "255.255.255.255", "192.0.2.53"].map(|ip| (ip, ENDS[0].1));
    let of_ipv6 =
        ["[::1]", "[::]", "[ff02::1]", "[::ffff:127.0.0.1]", "[2001:db8::53]"].map(|ip| (ip, ENDS[1].1));
    for (source, to) in of_ipv4.into_iter().chain(of_ipv6) {
        assert_eq!(
            UdpFrame::parse(&Framed::new(&format!("{source}:4000"), to, b"query").octets()),
            None,
            "{source}"
        );
    }
    let from_all = Framed { from_hardware: [0xff; 6], ..both()[0].clone() };
    assert_eq!(UdpFrame::parse(&from_all.octets()), None);
}
