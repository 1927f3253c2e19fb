//! Builds Ethernet frames that carry a UDP datagram, field by field according to the RFCs.

use std::net::{IpAddr, SocketAddr};

/// The fields of an Ethernet frame with a UDP datagram.
#[derive(Clone, Debug)]
pub struct TestFrame {
    pub dst_mac: [u8; 6],
    pub src_mac: [u8; 6],
    /// VLAN tags as EtherType and VLAN ID, outermost first.
    pub vlan_tags: Vec<(u16, u16)>,
    pub src: SocketAddr,
    pub dst: SocketAddr,
    /// The Identification field of the IPv4 header.
    pub ip_id: u16,
    pub payload: Vec<u8>,
}

impl TestFrame {
    /// Creates an untagged frame from MAC address 02:00:00:00:00:02 to 02:00:00:00:00:01. `src` and `dst` are
    /// socket addresses.
    pub fn new(src: &str, dst: &str, payload: &[u8]) -> TestFrame {
        let (dst_mac, src_mac) = ([2, 0, 0, 0, 0, 1], [2, 0, 0, 0, 0, 2]);
        let (src, dst) = (src.parse().unwrap(), dst.parse().unwrap());
        TestFrame { dst_mac, src_mac, vlan_tags: Vec::new(), src, dst, ip_id: 0, payload: payload.to_vec() }
    }

    /// Returns the frame in the opposite direction, with this payload and IPv4 identification.
    pub fn reply(&self, payload: &[u8], ip_id: u16) -> TestFrame {
        TestFrame {
            dst_mac: self.src_mac,
            src_mac: self.dst_mac,
            vlan_tags: self.vlan_tags.clone(),
            src: self.dst,
            dst: self.src,
            ip_id,
            payload: payload.to_vec(),
        }
    }

    /// Returns the offset of the IP header.
    pub fn ip_offset(&self) -> usize {
        14 + 4 * self.vlan_tags.len()
    }

    /// Returns the offset of the UDP header.
    pub fn udp_offset(&self) -> usize {
        self.ip_offset() + if self.dst.is_ipv4() { 20 } else { 40 }
    }

    /// Returns the pseudo-header for the UDP checksum (RFC 768, RFC 8200 §8.1), without its zero words.
    pub fn pseudo_header(&self) -> Vec<u8> {
        [&self.address_bytes()[..], &[0, 17], &(8 + self.payload.len() as u16).to_be_bytes()].concat()
    }

    /// Encodes the frame, padded to at least 60 bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        let len = 8 + self.payload.len() as u16;
        let mut udp = [self.src.port(), self.dst.port(), len, 0].map(u16::to_be_bytes).concat();
        udp.extend(&self.payload);
        let sum = internet_checksum(&[self.pseudo_header(), udp.clone()].concat());
        udp[6..8].copy_from_slice(&if sum == 0 { 0xffff } else { sum }.to_be_bytes());
        let mut frame = [self.dst_mac, self.src_mac].concat();
        frame.extend(
            self.vlan_tags
                .iter()
                .flat_map(|(ether_type, id)| [ether_type.to_be_bytes(), id.to_be_bytes()].concat()),
        );
        if self.dst.is_ipv4() {
            let header_start = [0x4500, 20 + len, self.ip_id, 0, 64 << 8 | 17].map(u16::to_be_bytes).concat();
            let sum = internet_checksum(&[header_start.clone(), self.address_bytes()].concat());
            frame.extend([&[8, 0][..], &header_start, &sum.to_be_bytes()].concat());
        } else {
            frame.extend([0x86dd, 0x6000, 0, len, 17 << 8 | 64].map(u16::to_be_bytes).concat());
        }
        frame.extend([self.address_bytes(), udp].concat());
        frame.resize(frame.len().max(60), 0);
        frame
    }

    /// Returns the source IP address followed by the destination IP address.
    fn address_bytes(&self) -> Vec<u8> {
        let ip_bytes = |address: SocketAddr| match address.ip() {
            IpAddr::V4(v4) => v4.octets().to_vec(),
            IpAddr::V6(v6) => v6.octets().to_vec(),
        };
        [self.src, self.dst].map(ip_bytes).concat()
    }
}

/// Computes the Internet checksum (RFC 1071).
pub fn internet_checksum(bytes: &[u8]) -> u16 {
    let chunks = bytes.chunks(2).map(|pair| u16::from_be_bytes([pair[0], *pair.get(1).unwrap_or(&0)]));
    !chunks.fold(0_u16, |sum, chunk| {
        let (sum, carry) = sum.overflowing_add(chunk);
        sum + u16::from(carry)
    })
}
