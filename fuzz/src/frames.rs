//! Fuzz target for the Ethernet frames received through XDP.

use steerdns_net::xdp::frame::{
    ETHERNET_HEADER_LEN, IPV4_HEADER_LEN, IPV6_HEADER_LEN, UDP_HEADER_LEN, UdpFrame, VLAN_ETHERTYPES,
    VLAN_TAG_LEN,
};

/// Fuzzes parsing a frame and building its response. The first byte selects the response length, and whether
/// the frame's checksums are fixed first.
pub fn fuzz_frame(data: &[u8]) {
    let Some((&selector, frame)) = data.split_first() else { return };
    let mut frame = frame.to_vec();
    if selector & 1 == 0 {
        fix_checksums(&mut frame);
    }
    let Some(query) = UdpFrame::parse(&frame) else { return };
    assert!(query.payload_offset + query.payload_len <= frame.len(), "{query:?}");
    assert!(!query.peer.ip().to_canonical().is_loopback() && query.peer.is_ipv4() == query.local.is_ipv4());

    let len = usize::from(selector >> 1) * 9;
    let mut response = frame.clone();
    response.resize(query.payload_offset + 1280, selector);
    let sent = query.rewrite_as_response(&mut response, len, 7);
    response.truncate(sent);
    let ip_offset = query.payload_offset + len - query.ip_packet_len(len);
    assert_eq!(sent, (query.payload_offset + len).max(60));
    assert_eq!(response[..ip_offset], [&frame[6..12], &frame[..6], &frame[12..ip_offset]].concat());
    let mut fixed = response.clone();
    fix_checksums(&mut fixed);
    assert_eq!(response, fixed, "the checksums");
    // The XDP filter only accepts frames for a local address. The fuzzer also produces destinations that are
    // invalid as a source.
    if let Some(parsed) = UdpFrame::parse(&response) {
        assert_eq!(parsed, UdpFrame { peer: query.local, local: query.peer, payload_len: len, ..query });
    }
}

/// Rewrites the IP and UDP checksums. Returns `None` if the frame is too short for one of them.
fn fix_checksums(frame: &mut [u8]) -> Option<()> {
    let read_u16 =
        |bytes: &[u8], offset: usize| Some(u16::from_be_bytes(*bytes.get(offset..)?.first_chunk()?));
    let mut offset = ETHERNET_HEADER_LEN;
    while VLAN_ETHERTYPES.contains(&read_u16(frame, offset - 2)?) {
        offset += VLAN_TAG_LEN;
    }
    let is_ipv4 = frame.get(offset)? >> 4 == 4;
    let (header, udp) =
        frame[offset..].split_at_mut_checked(if is_ipv4 { IPV4_HEADER_LEN } else { IPV6_HEADER_LEN })?;
    if is_ipv4 {
        header[10..12].fill(0);
        let sum = internet_checksum(header);
        header[10..12].copy_from_slice(&sum.to_be_bytes());
    }
    let len = read_u16(udp, 4)?;
    let udp = udp.get_mut(..usize::from(len).max(UDP_HEADER_LEN))?;
    udp[6..UDP_HEADER_LEN].fill(0);
    let sum = internet_checksum(
        &[&header[if is_ipv4 { 12 } else { 8 }..], &[0, 17], &len.to_be_bytes(), udp].concat(),
    );
    udp[6..UDP_HEADER_LEN].copy_from_slice(&if sum == 0 { u16::MAX } else { sum }.to_be_bytes());
    Some(())
}

/// Computes the Internet checksum (RFC 1071), byte by byte.
fn internet_checksum(bytes: &[u8]) -> u16 {
    let mut sum: u64 =
        bytes.iter().zip([8, 0].iter().cycle()).map(|(byte, shift)| u64::from(*byte) << shift).sum();
    while sum > 0xffff {
        sum = (sum >> 16) + (sum & 0xffff);
    }
    !(sum as u16)
}

/// Returns seed inputs that carry `query` over IPv4 and IPv6, with zero, one and two VLAN tags.
pub(crate) fn seed_frames(query: &[u8]) -> Vec<Vec<u8>> {
    let len = (UDP_HEADER_LEN + query.len()) as u8;
    let udp = [&[0x80, 0, 0, 53, 0, len, 0, 0], query].concat();
    let v4 = [
        8,
        0,
        0x45,
        0,
        0,
        IPV4_HEADER_LEN as u8 + len,
        0,
        0,
        0x40,
        0,
        64,
        17,
        0,
        0,
        192,
        0,
        2,
        1,
        192,
        0,
        2,
        53,
    ];
    let address = |host: u8| [0x20, 1, 0x0d, 0xb8, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, host];
    let v6 = [&[0x86, 0xdd, 0x60, 0, 0, 0, 0, len, 17, 64][..], &address(1), &address(53)].concat();
    let (selector, macs, tags) =
        (20, [2, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 2], [0x88, 0xa8, 0, 5, 0x81, 0, 0, 7]);
    let seed =
        |ip: &[u8], tag_offset: usize| [&[selector][..], &macs, &tags[tag_offset..], ip, &udp].concat();
    [0, 4, 8].into_iter().flat_map(|tag_offset| [seed(&v4, tag_offset), seed(&v6, tag_offset)]).collect()
}
