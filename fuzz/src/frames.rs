//! The target for the frames that XDP takes.

use steerdns::io::net::xdp::frame::{
    ETHERNET_HEADER_LEN, IPV4_HEADER_LEN, IPV6_HEADER_LEN, UDP_HEADER_LEN, UdpFrame, VLAN_ETHERTYPES,
    VLAN_TAG_LEN,
};

/// Fuzzes a frame. The first octet selects the answer's length, and whether the frame's checksums are made right first.
pub fn frame(octets: &[u8]) {
    let Some((&how, frame)) = octets.split_first() else { return };
    let mut frame = frame.to_vec();
    if how & 1 == 0 {
        mend(&mut frame);
    }
    let Some(query) = UdpFrame::parse(&frame) else { return };
    assert!(query.payload_offset + query.payload_len <= frame.len(), "{query:?}");
    assert!(!query.peer.ip().to_canonical().is_loopback() && query.peer.is_ipv4() == query.local.is_ipv4());

    let len = usize::from(how >> 1) * 9;
    let mut answer = frame.clone();
    answer.resize(query.payload_offset + 1280, how);
    let sent = query.rewrite_as_response(&mut answer, len, 7);
    answer.truncate(sent);
    let ip_at = query.payload_offset + len - query.ip_packet_len(len);
    assert_eq!(sent, (query.payload_offset + len).max(60));
    assert_eq!(answer[..ip_at], [&frame[6..12], &frame[..6], &frame[12..ip_at]].concat());
    let mut mended = answer.clone();
    mend(&mut mended);
    assert_eq!(answer, mended, "the checksums");
    // The filter takes only frames to an address of ours, but the fuzzer has others, which cannot be a source.
    if let Some(read) = UdpFrame::parse(&answer) {
        assert_eq!(read, UdpFrame { peer: query.local, local: query.peer, payload_len: len, ..query });
    }
}

/// Writes the checksums of IP and UDP, as far as the frame has room for them.
fn mend(frame: &mut [u8]) -> Option<()> {
    let word = |octets: &[u8], at: usize| Some(u16::from_be_bytes(*octets.get(at..)?.first_chunk()?));
    let mut at = ETHERNET_HEADER_LEN;
    while VLAN_ETHERTYPES.contains(&word(frame, at - 2)?) {
        at += VLAN_TAG_LEN;
    }
    let is_ipv4 = frame.get(at)? >> 4 == 4;
    let (header, udp) =
        frame[at..].split_at_mut_checked(if is_ipv4 { IPV4_HEADER_LEN } else { IPV6_HEADER_LEN })?;
    if is_ipv4 {
        header[10..12].fill(0);
        let sum = checksum(header);
        header[10..12].copy_from_slice(&sum.to_be_bytes());
    }
    let len = word(udp, 4)?;
    let udp = udp.get_mut(..usize::from(len).max(UDP_HEADER_LEN))?;
    udp[6..UDP_HEADER_LEN].fill(0);
    let sum =
        checksum(&[&header[if is_ipv4 { 12 } else { 8 }..], &[0, 17], &len.to_be_bytes(), udp].concat());
    udp[6..UDP_HEADER_LEN].copy_from_slice(&if sum == 0 { u16::MAX } else { sum }.to_be_bytes());
    Some(())
}

/// The checksum of RFC 1071, octet by octet.
fn checksum(octets: &[u8]) -> u16 {
    let mut sum: u64 =
        octets.iter().zip([8, 0].iter().cycle()).map(|(octet, shift)| u64::from(*octet) << shift).sum();
    while sum > 0xffff {
        sum = (sum >> 16) + (sum & 0xffff);
    }
    !(sum as u16)
}

/// A query over each family, with no, one and two VLAN tags.
pub(crate) fn seeds(query: &[u8]) -> Vec<Vec<u8>> {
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
    let (how, hardware, tags) = (20, [2, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 2], [0x88, 0xa8, 0, 5, 0x81, 0, 0, 7]);
    let seed = |ip: &[u8], untagged: usize| [&[how][..], &hardware, &tags[untagged..], ip, &udp].concat();
    [0, 4, 8].into_iter().flat_map(|untagged| [seed(&v4, untagged), seed(&v6, untagged)]).collect()
}
