//! Parses the Ethernet, IP and UDP headers of a query, and rewrites them for its response.
//!
//! ```text
//! destination, source (6 bytes each) | up to 2 VLAN tags (4 each) | EtherType | IPv4 (20) or IPv6 (40) | UDP (8) | DNS message
//! ```
//!
//! These frames bypass the kernel, so the parser performs the kernel's checks: lengths, checksums and martian
//! source addresses.

use std::net::{IpAddr, SocketAddr};

/// The EtherTypes of VLAN tags: IEEE 802.1Q and 802.1ad.
pub const VLAN_ETHERTYPES: [u16; 2] = [0x8100, 0x88a8];
pub(crate) const MAX_VLAN_TAGS: usize = 2;
pub(crate) const ETHERTYPE_IPV4: u16 = 0x0800;
pub(crate) const ETHERTYPE_IPV6: u16 = 0x86dd;
pub(crate) const UDP_PROTOCOL: u8 = 17;
/// The first byte (version and IHL) of an IPv4 header without options.
pub(crate) const IPV4_VERSION_IHL: u8 = 0x45;
/// The bits in the fourth 16-bit word of an IPv4 header that are set only in fragments: MF and the offset.
pub(crate) const FRAGMENT_BITS: u16 = 0x3fff;

/// The length of an Ethernet header without VLAN tags.
pub const ETHERNET_HEADER_LEN: usize = 14;
pub const VLAN_TAG_LEN: usize = 4;
/// The length of an IPv4 header without options.
pub const IPV4_HEADER_LEN: usize = 20;
pub const IPV6_HEADER_LEN: usize = 40;
pub const UDP_HEADER_LEN: usize = 8;
/// The minimum length of an Ethernet frame, without its check sequence. Not every driver pads what AF_XDP
/// sends.
const MIN_FRAME_LEN: usize = 60;
/// The TTL and hop limit of responses: the Linux default.
const HOP_LIMIT: u8 = 64;

pub(crate) type MacAddress = [u8; 6];
/// The VLAN IDs of a frame, outermost first, followed by zeros.
pub(crate) type VlanIds = [u16; MAX_VLAN_TAGS];

/// The host on the link that sent a frame, and the VLAN that it used.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LinkSender {
    pub(crate) mac: MacAddress,
    pub(crate) vlan_ids: VlanIds,
}

/// The addresses and payload position of a valid UDP datagram in an Ethernet frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UdpFrame {
    /// The source.
    pub peer: SocketAddr,
    /// The destination.
    pub local: SocketAddr,
    /// The offset of the payload in the frame.
    pub payload_offset: usize,
    /// The length of the payload in bytes.
    pub payload_len: usize,
}

impl UdpFrame {
    /// Returns `None` unless `frame` holds a complete UDP datagram in an unfragmented IP packet without
    /// options or extension headers, with valid checksums and a source address that is not
    /// [martian](is_martian).
    #[inline]
    pub fn parse(frame: &[u8]) -> Option<UdpFrame> {
        let mut ip_offset = ETHERNET_HEADER_LEN;
        while ip_offset < ETHERNET_HEADER_LEN + MAX_VLAN_TAGS * VLAN_TAG_LEN
            && VLAN_ETHERTYPES.contains(&read_u16_be(frame, ip_offset - 2)?)
        {
            ip_offset += VLAN_TAG_LEN;
        }
        let packet = frame.get(ip_offset..)?;
        let (source, destination, header, udp) = match read_u16_be(frame, ip_offset - 2)? {
            ETHERTYPE_IPV4 => parse_ipv4(packet)?,
            ETHERTYPE_IPV6 => parse_ipv6(packet)?,
            _ => return None,
        };
        let udp = udp.get(..usize::from(read_u16_be(udp, 4)?))?;
        let payload_len = udp.len().checked_sub(UDP_HEADER_LEN)?;
        let is_multicast_source = frame[6] & 1 != 0;
        if is_multicast_source
            || is_martian(source)
            || source == destination
            || !has_valid_udp_checksum(header, udp)
        {
            return None;
        }
        let peer = SocketAddr::new(source, read_u16_be(udp, 0)?);
        let local = SocketAddr::new(destination, read_u16_be(udp, 2)?);
        Some(UdpFrame { peer, local, payload_offset: ip_offset + header.len() + UDP_HEADER_LEN, payload_len })
    }

    /// Returns the length of the IP packet that carries a response of `payload_len` bytes. This is what the
    /// MTU limits.
    #[inline]
    pub fn ip_packet_len(&self, payload_len: usize) -> usize {
        self.ip_header_len() + UDP_HEADER_LEN + payload_len
    }

    /// Reads the source MAC address and the VLAN IDs from `frame`, from which `self` was parsed. A tag with ID
    /// 0 carries only a priority, and is skipped.
    #[inline]
    pub(crate) fn read_sender(&self, frame: &[u8]) -> LinkSender {
        let mut sender = LinkSender { mac: [0; 6], vlan_ids: VlanIds::default() };
        sender.mac.copy_from_slice(&frame[6..12]);
        let ethertype_offset = self.payload_offset - UDP_HEADER_LEN - self.ip_header_len() - 2;
        let (tags, _) = frame[12..ethertype_offset].as_chunks::<VLAN_TAG_LEN>();
        let ids = tags.iter().map(|tag| u16::from_be_bytes([tag[2], tag[3]]) & 0xfff).filter(|id| *id != 0);
        sender.vlan_ids.iter_mut().zip(ids).for_each(|(slot, id)| *slot = id);
        sender
    }

    /// Rewrites the query's headers in `frame` for a response of `payload_len` bytes, which must already be
    /// at `payload_offset`. Returns the new frame length. The frame is addressed to its sender, and VLAN tags
    /// are preserved. `id` is the IPv4 identification.
    ///
    /// # Panics
    /// Panics if `frame` is too short for the response, or for a 60-byte frame.
    #[inline]
    pub fn rewrite_as_response(&self, frame: &mut [u8], payload_len: usize, id: u16) -> usize {
        let end = self.payload_offset + payload_len;
        let ip_len = self.ip_header_len();
        swap_halves(&mut frame[..12]);
        let (header, udp) = frame[self.payload_offset - UDP_HEADER_LEN - ip_len..end].split_at_mut(ip_len);
        let [udp_high, udp_low] = (udp.len() as u16).to_be_bytes();

        if self.local.is_ipv4() {
            let [high, low] = ((IPV4_HEADER_LEN + udp.len()) as u16).to_be_bytes();
            let [id_high, id_low] = id.to_be_bytes();
            // DF is not set, as with the sockets (`udp::options`).
            header[..12].copy_from_slice(&[
                IPV4_VERSION_IHL,
                0,
                high,
                low,
                id_high,
                id_low,
                0,
                0,
                HOP_LIMIT,
                UDP_PROTOCOL,
                0,
                0,
            ]);
            swap_halves(&mut header[12..]);
            let checksum = !fold_checksum(ones_complement_sum(header));
            header[10..12].copy_from_slice(&checksum.to_ne_bytes());
        } else {
            header[..8].copy_from_slice(&[0x60, 0, 0, 0, udp_high, udp_low, UDP_PROTOCOL, HOP_LIMIT]);
            swap_halves(&mut header[8..]);
        }

        swap_halves(&mut udp[..4]);
        udp[4..UDP_HEADER_LEN].copy_from_slice(&[udp_high, udp_low, 0, 0]);
        let checksum = !fold_checksum(pseudo_header_sum(header, udp) + ones_complement_sum(udp));
        // Zero means "no checksum" (RFC 768).
        udp[6..UDP_HEADER_LEN]
            .copy_from_slice(&if checksum == 0 { u16::MAX } else { checksum }.to_ne_bytes());

        if end < MIN_FRAME_LEN {
            frame[end..MIN_FRAME_LEN].fill(0);
        }
        end.max(MIN_FRAME_LEN)
    }

    #[inline]
    fn ip_header_len(&self) -> usize {
        if self.local.is_ipv4() { IPV4_HEADER_LEN } else { IPV6_HEADER_LEN }
    }
}

/// The source, destination, header and payload of an IP packet.
type IpPacketParts<'p> = (IpAddr, IpAddr, &'p [u8], &'p [u8]);

/// Splits an IPv4 packet. Returns `None` unless it is unfragmented UDP without options and has a valid header
/// checksum.
#[inline]
fn parse_ipv4(packet: &[u8]) -> Option<IpPacketParts<'_>> {
    let header: &[u8; IPV4_HEADER_LEN] = packet.first_chunk()?;
    let is_plain = header[0] == IPV4_VERSION_IHL
        && read_u16_be(header, 6)? & FRAGMENT_BITS == 0
        && header[9] == UDP_PROTOCOL;
    if !is_plain || fold_checksum(ones_complement_sum(header)) != u16::MAX {
        return None;
    }
    let address = |offset: usize| header[offset..].first_chunk::<4>().map(|bytes| IpAddr::from(*bytes));
    Some((
        address(12)?,
        address(16)?,
        header,
        packet.get(IPV4_HEADER_LEN..usize::from(read_u16_be(header, 2)?))?,
    ))
}

/// Splits an IPv6 packet. Returns `None` unless it is UDP without extension headers.
#[inline]
fn parse_ipv6(packet: &[u8]) -> Option<IpPacketParts<'_>> {
    let header: &[u8; IPV6_HEADER_LEN] = packet.first_chunk()?;
    if header[0] >> 4 != 6 || header[6] != UDP_PROTOCOL {
        return None;
    }
    let address = |offset: usize| header[offset..].first_chunk::<16>().map(|bytes| IpAddr::from(*bytes));
    Some((
        address(8)?,
        address(24)?,
        header,
        packet.get(IPV6_HEADER_LEN..IPV6_HEADER_LEN + usize::from(read_u16_be(header, 4)?))?,
    ))
}

/// Returns whether `source` is invalid for a packet from the network (RFC 1122 §3.2.1.3, RFC 4291 §2.5). This
/// matters because loopback addresses are privileged by default.
#[inline]
fn is_martian(source: IpAddr) -> bool {
    let is_reserved = match source {
        IpAddr::V4(v4) => v4.is_broadcast(),
        IpAddr::V6(v6) => v6.to_ipv4_mapped().is_some(),
    };
    is_reserved || source.is_unspecified() || source.is_loopback() || source.is_multicast()
}

/// Returns whether the checksum of the datagram `udp` is acceptable, given its IP `header`.
#[inline]
fn has_valid_udp_checksum(header: &[u8], udp: &[u8]) -> bool {
    let checksum = u16::from_ne_bytes([udp[6], udp[7]]);
    let pseudo = pseudo_header_sum(header, udp);
    if checksum == 0 {
        return header.len() == IPV4_HEADER_LEN; // RFC 768; RFC 8200 §8.1
    }
    // A sender on the same host (veth, virtio) writes only the pseudo-header sum, and offloads the rest to a
    // NIC that the frame never passes through. The kernel marks such frames with a flag, which AF_XDP does
    // not expose.
    checksum == fold_checksum(pseudo) || fold_checksum(pseudo + ones_complement_sum(udp)) == u16::MAX
}

/// Returns the unfolded checksum of the UDP pseudo-header: both addresses, the protocol, and the datagram's
/// length.
#[inline]
fn pseudo_header_sum(header: &[u8], udp: &[u8]) -> u64 {
    let addresses = &header[if header.len() == IPV4_HEADER_LEN { 12 } else { 8 }..];
    ones_complement_sum(addresses)
        + u64::from(u16::from(UDP_PROTOCOL).to_be())
        + u64::from((udp.len() as u16).to_be())
}

/// Returns the one's complement sum of `bytes` before [`fold_checksum`], in native byte order (RFC 1071 §2).
#[inline]
fn ones_complement_sum(bytes: &[u8]) -> u64 {
    let (chunks, rest) = bytes.as_chunks::<4>();
    let last = match *rest {
        [a] => [a, 0, 0, 0],
        [a, b] => [a, b, 0, 0],
        [a, b, c] => [a, b, c, 0],
        _ => [0; 4],
    };
    let value = |chunk: &[u8; 4]| u64::from(u32::from_ne_bytes(*chunk));
    chunks.iter().map(value).sum::<u64>() + value(&last)
}

/// Folds a [`ones_complement_sum`] into 16 bits by adding its carries.
#[inline]
fn fold_checksum(sum: u64) -> u16 {
    // The upper half of a number plus its rotation is the sum of both halves with their carry.
    let sum = (sum.wrapping_add(sum.rotate_left(32)) >> 32) as u32;
    (sum.wrapping_add(sum.rotate_left(16)) >> 16) as u16
}

#[inline]
fn read_u16_be(bytes: &[u8], offset: usize) -> Option<u16> {
    bytes.get(offset..)?.first_chunk().copied().map(u16::from_be_bytes)
}

/// Swaps the two halves of `pair`, which holds an adjacent source and destination.
#[inline]
fn swap_halves(pair: &mut [u8]) {
    let (first, second) = pair.split_at_mut(pair.len() / 2);
    first.swap_with_slice(second);
}
