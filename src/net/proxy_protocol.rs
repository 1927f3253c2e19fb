//! Finds the address of a client behind a proxy, from the PROXY protocol or the `Forwarded` (RFC 7239) or
//! `X-Forwarded-For` header.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::TcpStream;

use steerdns_core::authority::answer::query_tap::ExchangeEndpoints;
use steerdns_core::authority::answer::worker::Transport;
use steerdns_core::topology::geo::location::Prefix;

/// The start of a PROXY protocol v2 header. No TLS handshake, HTTP request or DNS query starts this way.
const V2_SIGNATURE: [u8; 12] = *b"\r\n\r\n\0\r\nQUIT\n";
/// The version and command byte of a v2 header that a proxy sends on its own behalf, as in a health check.
const V2_LOCAL: u8 = 0x20;
/// The version and command byte of a v2 header that a proxy sends on behalf of a client.
const V2_PROXY: u8 = 0x21;
/// The start of a PROXY protocol v1 header.
const V1_SIGNATURE: &[u8] = b"PROXY ";
/// The maximum length of a v1 header in bytes. Proxies send it in one write, so a single read returns all of
/// it.
const V1_MAX_HEADER_LEN: usize = 107;
/// The length of the fixed part of a v2 header: signature, version and command, family, and payload length.
const V2_FIXED_LEN: usize = 16;
/// The maximum number of bytes after the fixed part of a v2 header: addresses and proxy-specific extensions.
const V2_MAX_PAYLOAD_LEN: usize = 1024;

pub(crate) fn is_in_networks(address: IpAddr, networks: &[Prefix]) -> bool {
    let address = address.to_canonical();
    networks.iter().any(|network| network.contains(address))
}

/// Consumes the PROXY protocol header if `stream` starts with one, and returns the client's address. Returns
/// `None` if there is no header, or the proxy connected on its own behalf.
pub(crate) async fn read_proxy_header(stream: &mut TcpStream) -> io::Result<Option<SocketAddr>> {
    let mut peeked = [0; V1_MAX_HEADER_LEN];
    let len = stream.peek(&mut peeked).await?;
    let peeked = &peeked[..len];
    if peeked.starts_with(V1_SIGNATURE) {
        let end = peeked.windows(2).position(|pair| pair == b"\r\n").ok_or(io::ErrorKind::InvalidData)?;
        stream.read_exact(&mut [0; V1_MAX_HEADER_LEN][..end + 2]).await?;
        return parse_v1_line(&peeked[V1_SIGNATURE.len()..end])
            .ok_or_else(|| io::ErrorKind::InvalidData.into());
    }
    // Compare all bytes that have arrived, because the length prefix of a DNS message can match the first.
    let is_v2 = len > 0 && V2_SIGNATURE.starts_with(&peeked[..len.min(V2_SIGNATURE.len())]);
    if is_v2 { read_v2_header(stream).await } else { Ok(None) }
}

/// Prepares the UDP datagram in the first `len` bytes of `buf` for answering, and returns the length and the
/// endpoints of its DNS query. `endpoints` are those of the datagram, whose sender gets the response.
///
/// If the sender is a load balancer in `proxies`, removes any PROXY protocol v2 header from `buf`, takes the
/// client's address from it, and sets the transport to [`Transport::ProxiedUdp`]. Returns `None` if that
/// header is invalid. Datagrams from other senders are unchanged.
#[inline]
pub(crate) fn unwrap_datagram(
    proxies: &[Prefix],
    buf: &mut [u8],
    len: usize,
    endpoints: ExchangeEndpoints,
) -> Option<(usize, ExchangeEndpoints)> {
    if proxies.is_empty() || !is_in_networks(endpoints.peer.ip(), proxies) {
        return Some((len, endpoints));
    }
    let endpoints = ExchangeEndpoints { transport: Transport::ProxiedUdp, ..endpoints };
    let datagram = buf.get_mut(..len)?;
    if !datagram.starts_with(&V2_SIGNATURE) {
        return Some((len, endpoints));
    }
    let (fixed, rest) = datagram.split_first_chunk::<V2_FIXED_LEN>()?;
    let payload = rest.get(..parse_v2_payload_len(fixed)?)?;
    let client = parse_v2_client(fixed, payload)?;
    let header_len = V2_FIXED_LEN + payload.len();
    datagram.copy_within(header_len.., 0);
    Some((len - header_len, ExchangeEndpoints { peer: client.unwrap_or(endpoints.peer), ..endpoints }))
}

/// Parses the client's address from a PROXY protocol v1 header after its signature, such as
/// `TCP4 198.51.100.7 192.0.2.1 12345 443`. Returns `None` if it is malformed, and `Some(None)` for
/// `UNKNOWN`.
fn parse_v1_line(line: &[u8]) -> Option<Option<SocketAddr>> {
    let mut fields = std::str::from_utf8(line).ok()?.split(' ');
    if fields.next()? == "UNKNOWN" {
        return Some(None);
    }
    let client: IpAddr = fields.next()?.parse().ok()?;
    Some(Some((client.to_canonical(), fields.nth(1)?.parse().ok()?).into()))
}

/// Reads a PROXY protocol v2 header and returns the client's address, or `None` for a LOCAL command or a
/// non-IP family.
async fn read_v2_header(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<SocketAddr>> {
    let mut fixed = [0; V2_FIXED_LEN];
    stream.read_exact(&mut fixed).await?;
    let mut payload = vec![0; parse_v2_payload_len(&fixed).ok_or(io::ErrorKind::InvalidData)?];
    stream.read_exact(&mut payload).await?;
    parse_v2_client(&fixed, &payload).ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// Returns how many bytes of a PROXY protocol v2 header follow its `fixed` part. Returns `None` if the
/// signature, version or command is invalid, or the header is too long.
fn parse_v2_payload_len(fixed: &[u8; V2_FIXED_LEN]) -> Option<usize> {
    let [signature @ .., command, _, high, low] = *fixed;
    let len = usize::from(u16::from_be_bytes([high, low]));
    let is_valid = signature == V2_SIGNATURE && matches!(command, V2_LOCAL | V2_PROXY);
    (is_valid && len <= V2_MAX_PAYLOAD_LEN).then_some(len)
}

/// Parses the client's address from the `fixed` part of a PROXY protocol v2 header and the `payload` after
/// it. Returns `None` if the payload is too short, and `Some(None)` for a LOCAL command or a non-IP family.
fn parse_v2_client(fixed: &[u8; V2_FIXED_LEN], payload: &[u8]) -> Option<Option<SocketAddr>> {
    let [.., command, family, _, _] = *fixed;
    let (client, port_offset) = match (command, family >> 4) {
        (V2_PROXY, 1) => (IpAddr::from(Ipv4Addr::from(*payload.first_chunk::<4>()?)), 8),
        (V2_PROXY, 2) => (IpAddr::from(Ipv6Addr::from(*payload.first_chunk::<16>()?)), 32),
        _ => return Some(None),
    };
    let port = u16::from_be_bytes(*payload.get(port_offset..)?.first_chunk()?);
    Some(Some(SocketAddr::new(client.to_canonical(), port)))
}

/// Returns the client from the values of `Forwarded` headers: the last address that is not in `proxies`,
/// since earlier ones could be forged. If all addresses are in `proxies`, returns the first, a client in
/// their network.
pub(crate) fn client_from_forwarded<'h>(
    headers: impl DoubleEndedIterator<Item = &'h str>,
    proxies: &[Prefix],
) -> Option<IpAddr> {
    let hops = headers.rev().flat_map(|header| header.rsplit(',')).map(|element| {
        element.split(';').find_map(|pair| {
            let (name, value) = pair.trim().split_once('=')?;
            name.eq_ignore_ascii_case("for").then(|| parse_hop_address(value.trim().trim_matches('"')))?
        })
    });
    find_client_hop(hops, proxies)
}

/// Like [`client_from_forwarded`], for `X-Forwarded-For`. Returns `None` if there is no address or it reaches
/// an invalid one.
pub(crate) fn client_from_x_forwarded_for<'h>(
    headers: impl DoubleEndedIterator<Item = &'h str>,
    proxies: &[Prefix],
) -> Option<IpAddr> {
    find_client_hop(
        headers.rev().flat_map(|header| header.rsplit(',')).map(|element| parse_hop_address(element.trim())),
        proxies,
    )
}

/// Walks `hops` from nearest to farthest and returns the first that is not in `proxies`, or the farthest if
/// all are. Returns `None` on reaching an unparsable (`None`) hop.
fn find_client_hop(hops: impl Iterator<Item = Option<IpAddr>>, proxies: &[Prefix]) -> Option<IpAddr> {
    let mut client = None;
    for hop in hops {
        client = Some(hop?);
        if !is_in_networks(hop?, proxies) {
            break;
        }
    }
    client
}

/// Parses the IP address in one element of an HTTP forwarding header, such as `192.0.2.1:80` or
/// `[2001:db8::1]`, ignoring any port.
fn parse_hop_address(text: &str) -> Option<IpAddr> {
    let bare = text.strip_prefix('[').and_then(|rest| rest.split_once(']')).map(|(address, _)| address);
    let is_ipv4_with_port = bare.is_none() && text.matches(':').count() == 1;
    let bare = if is_ipv4_with_port { text.split(':').next() } else { bare };
    Some(bare.unwrap_or(text).parse::<IpAddr>().ok()?.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn parse_v2_bytes(header_bytes: &[u8]) -> Result<Option<SocketAddr>, io::ErrorKind> {
        read_v2_header(&mut &header_bytes[..]).await.map_err(|error| error.kind())
    }

    fn encode_v2_header(command: u8, family: u8, addresses: &[u8]) -> Vec<u8> {
        let len = (addresses.len() as u16).to_be_bytes();
        [&V2_SIGNATURE[..], &[command, family], &len, addresses].concat()
    }

    #[tokio::test]
    async fn v2_header_yields_the_client_address() {
        let v4 = [198, 51, 100, 7, 192, 0, 2, 1, 0x30, 0x39, 1, 187];
        assert_eq!(
            parse_v2_bytes(&encode_v2_header(0x21, 0x11, &v4)).await,
            Ok(Some("198.51.100.7:12345".parse().unwrap()))
        );
        let mut v6 = [0; 36];
        (v6[0], v6[1], v6[15], v6[33]) = (0x20, 1, 9, 53);
        assert_eq!(
            parse_v2_bytes(&encode_v2_header(0x21, 0x21, &v6)).await,
            Ok(Some("[2001::9]:53".parse().unwrap()))
        );
        (v6[0], v6[1], v6[10], v6[11]) = (0, 0, 0xff, 0xff);
        assert_eq!(
            parse_v2_bytes(&encode_v2_header(0x21, 0x21, &v6)).await,
            Ok(Some("0.0.0.9:53".parse().unwrap()))
        );
        assert_eq!(
            parse_v2_bytes(&encode_v2_header(0x20, 0, &[])).await,
            Ok(None),
            "the proxy's own health check"
        );
        for invalid in [
            encode_v2_header(0x11, 0x11, &v4),
            encode_v2_header(0x21, 0x11, &v4[..3]),
            encode_v2_header(0x21, 0x11, &[0; 2000]),
        ] {
            assert_eq!(parse_v2_bytes(&invalid).await, Err(io::ErrorKind::InvalidData));
        }
        assert_eq!(
            parse_v2_bytes(&encode_v2_header(0x21, 0x11, &v4)[..20]).await,
            Err(io::ErrorKind::UnexpectedEof)
        );
    }

    /// Passes `datagram` from `sender` to a server that trusts the load balancer 10.0.0.1. Returns the DNS
    /// query, its client and its transport, or `None` if the datagram is dropped.
    fn unwrap_from(sender: &str, datagram: &[u8]) -> Option<(Vec<u8>, String, Transport)> {
        let peer = sender.parse().unwrap();
        let local = "10.0.0.53:53".parse().unwrap();
        let endpoints = ExchangeEndpoints { peer, local, transport: Transport::Udp };
        // A receive buffer has bytes of earlier datagrams after the current one.
        let mut buf = [datagram, &[0; 64]].concat();
        let proxies = [Prefix::parse("10.0.0.1/32").unwrap()];
        let (len, endpoints) = unwrap_datagram(&proxies, &mut buf, datagram.len(), endpoints)?;
        Some((buf[..len].to_vec(), endpoints.peer.to_string(), endpoints.transport))
    }

    #[test]
    fn datagram_header_is_removed_only_for_listed_load_balancers() {
        // The addresses and ports, followed by an extension of type 0xe0.
        let payload = [198, 51, 100, 7, 192, 0, 2, 1, 0x30, 0x39, 0, 53, 0xe0, 0, 1, 9];
        let header = encode_v2_header(0x21, 0x12, &payload);
        let with_query = |header: &[u8]| [header, b"query"].concat();
        let proxied = |client: &str| Some((b"query".to_vec(), client.to_owned(), Transport::ProxiedUdp));
        assert_eq!(unwrap_from("10.0.0.1:7", &with_query(&header)), proxied("198.51.100.7:12345"));
        for without_client in [encode_v2_header(0x20, 0, &[]), encode_v2_header(0x20, 0x12, &payload), vec![]]
        {
            assert_eq!(unwrap_from("10.0.0.1:7", &with_query(&without_client)), proxied("10.0.0.1:7"));
        }
        assert_eq!(
            unwrap_from("10.0.0.2:7", &with_query(&header)),
            Some((with_query(&header), "10.0.0.2:7".to_owned(), Transport::Udp))
        );
        for len in V2_SIGNATURE.len()..header.len() {
            assert_eq!(unwrap_from("10.0.0.1:7", &header[..len]), None, "truncated to {len} bytes");
        }
        for invalid in [encode_v2_header(0x22, 0x12, &payload), encode_v2_header(0x21, 0x22, &payload)] {
            assert_eq!(unwrap_from("10.0.0.1:7", &with_query(&invalid)), None);
        }
    }

    #[test]
    fn v1_header_yields_the_client_address() {
        let client = parse_v1_line(b"TCP4 198.51.100.7 192.0.2.1 12345 443");
        assert_eq!(client, Some("198.51.100.7:12345".parse().ok()));
        assert_eq!(
            parse_v1_line(b"TCP6 2001:db8::7 2001:db8::1 1 443"),
            Some("[2001:db8::7]:1".parse().ok())
        );
        assert_eq!(parse_v1_line(b"UNKNOWN"), Some(None));
        for invalid in [&b"TCP4 198.51.100.7"[..], b"TCP4 x 192.0.2.1 1 2", b"\xff", b""] {
            assert_eq!(parse_v1_line(invalid), None);
        }
    }

    #[test]
    fn forwarded_header_yields_the_last_non_proxy_address() {
        let proxies = [Prefix::parse("10.0.0.0/8").unwrap()];
        let client_from = |headers: &[&str]| {
            client_from_forwarded(headers.iter().copied(), &proxies).map(|ip| ip.to_string())
        };
        assert_eq!(client_from(&["for=198.51.100.7"]).unwrap(), "198.51.100.7");
        assert_eq!(client_from(&["for=\"[::ffff:198.51.100.7]\""]).unwrap(), "198.51.100.7");
        assert_eq!(client_from(&["for=192.0.2.1, for=198.51.100.7;proto=https"]).unwrap(), "198.51.100.7");
        assert_eq!(client_from(&["For=\"[2001:db8::7]:4711\"", "for=10.0.0.2:80"]).unwrap(), "2001:db8::7");
        assert_eq!(
            client_from(&["for=198.51.100.7, for=unknown"]),
            None,
            "entries before `unknown` are not trusted"
        );
        assert_eq!(client_from(&["by=10.0.0.1"]), None);
        assert_eq!(
            client_from(&["for=10.9.9.9, for=10.0.0.2"]).unwrap(),
            "10.9.9.9",
            "a client in the proxies' network"
        );
        let from_xff =
            client_from_x_forwarded_for(["192.0.2.1", "198.51.100.7, 10.0.0.2"].into_iter(), &proxies);
        assert_eq!(from_xff, "198.51.100.7".parse().ok());
        assert_eq!(client_from(&[]), None);
    }
}
