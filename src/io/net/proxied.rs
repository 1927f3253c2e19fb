//! The address of a client behind a proxy: by the PROXY protocol, or by the header `Forwarded` (RFC 7239) or `X-Forwarded-For`.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::TcpStream;

use crate::places::geo::location::Prefix;

/// What a header of the PROXY protocol, version 2, begins with. Neither TLS nor HTTP does.
const SIGNATURE: [u8; 12] = *b"\r\n\r\n\0\r\nQUIT\n";
/// What a header of the PROXY protocol, version 1, begins with.
const SIGNATURE_1: &[u8] = b"PROXY ";
/// The greatest length of a header of version 1, in octets. Proxies write it at once, so one read brings all of it.
const HEADER_1_MAX: usize = 107;
/// The most octets behind the fixed part of a header of version 2: addresses, and what proxies add to them.
const HEADER_MAX: usize = 1024;

/// Whether an address belongs to one of these networks.
pub(super) fn is_among(address: IpAddr, networks: &[Prefix]) -> bool {
    let address = address.to_canonical();
    networks.iter().any(|network| network.contains(address))
}

/// Reads the header of the PROXY protocol where the connection begins with one. Returns the client's address; `None`: there is no header, or
/// the proxy speaks for itself.
pub(super) async fn client(stream: &mut TcpStream) -> io::Result<Option<SocketAddr>> {
    let mut first = [0; HEADER_1_MAX];
    let len = stream.peek(&mut first).await?;
    let first = &first[..len];
    if first.starts_with(SIGNATURE_1) {
        let end = first.windows(2).position(|two| two == b"\r\n").ok_or(io::ErrorKind::InvalidData)?;
        stream.read_exact(&mut [0; HEADER_1_MAX][..end + 2]).await?;
        return of_line(&first[SIGNATURE_1.len()..end]).ok_or_else(|| io::ErrorKind::InvalidData.into());
    }
    if first.first() == SIGNATURE.first() { header(stream).await } else { Ok(None) }
}

/// The client that a header of version 1 names: `TCP4 198.51.100.7 192.0.2.1 12345 443`. The outer `None`: it is malformed.
fn of_line(line: &[u8]) -> Option<Option<SocketAddr>> {
    let mut words = std::str::from_utf8(line).ok()?.split(' ');
    if words.next()? == "UNKNOWN" {
        return Some(None);
    }
    let client: IpAddr = words.next()?.parse().ok()?;
    Some(Some((client.to_canonical(), words.nth(1)?.parse().ok()?).into()))
}

async fn header(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<SocketAddr>> {
    let mut fixed = [0; 16];
    stream.read_exact(&mut fixed).await?;
    let [signature @ .., command, family, high, low] = fixed;
    let len = usize::from(u16::from_be_bytes([high, low]));
    if signature != SIGNATURE || command >> 4 != 2 || len > HEADER_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut addresses = vec![0; len];
    stream.read_exact(&mut addresses).await?;
    // LOCAL: a health check of the proxy.
    if command & 15 == 0 {
        return Ok(None);
    }
    let port = |at: usize| Some(u16::from_be_bytes(*addresses.get(at..)?.first_chunk()?));
    let client = match family >> 4 {
        1 => addresses.first_chunk::<4>().map(|octets| IpAddr::from(Ipv4Addr::from(*octets))).zip(port(8)),
        2 => addresses.first_chunk::<16>().map(|octets| IpAddr::from(Ipv6Addr::from(*octets))).zip(port(32)),
        _ => return Ok(None),
    };
    let client = client.map(|(client, port)| Some((client.to_canonical(), port).into()));
    client.ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// The client that `Forwarded` headers name: the last address that is not a proxy's own, since what stands before it could be invented. If all
/// are proxies', the first: a client in their network.
pub(super) fn forwarded<'h>(
    headers: impl DoubleEndedIterator<Item = &'h str>,
    proxies: &[Prefix],
) -> Option<IpAddr> {
    let named = headers.rev().flat_map(|header| header.rsplit(',')).map(|element| {
        element.split(';').find_map(|pair| {
            let (name, value) = pair.trim().split_once('=')?;
            name.eq_ignore_ascii_case("for").then(|| node(value.trim().trim_matches('"')))?
        })
    });
    client_among(named, proxies)
}

/// [`forwarded`], by `X-Forwarded-For` headers.
pub(super) fn forwarded_for<'h>(
    headers: impl DoubleEndedIterator<Item = &'h str>,
    proxies: &[Prefix],
) -> Option<IpAddr> {
    client_among(
        headers.rev().flat_map(|header| header.rsplit(',')).map(|element| node(element.trim())),
        proxies,
    )
}

fn client_among(named: impl Iterator<Item = Option<IpAddr>>, proxies: &[Prefix]) -> Option<IpAddr> {
    let mut first = None;
    for node in named {
        first = Some(node?);
        if !is_among(node?, proxies) {
            break;
        }
    }
    first
}

/// An address with or without a port: `192.0.2.1:80`, `[2001:db8::1]`.
fn node(text: &str) -> Option<IpAddr> {
    let bare = text.strip_prefix('[').and_then(|rest| rest.split_once(']')).map(|(address, _)| address);
    let bare = bare.or_else(|| text.split(':').next().filter(|_| text.matches(':').count() == 1));
    Some(bare.unwrap_or(text).parse::<IpAddr>().ok()?.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read(header_octets: &[u8]) -> Result<Option<SocketAddr>, io::ErrorKind> {
        header(&mut &header_octets[..]).await.map_err(|error| error.kind())
    }

    fn octets(command: u8, family: u8, addresses: &[u8]) -> Vec<u8> {
        let len = (addresses.len() as u16).to_be_bytes();
        [&SIGNATURE[..], &[command, family], &len, addresses].concat()
    }

    #[tokio::test]
    async fn the_proxy_protocol_names_the_client() {
        let v4 = [198, 51, 100, 7, 192, 0, 2, 1, 0x30, 0x39, 1, 187];
        assert_eq!(read(&octets(0x21, 0x11, &v4)).await, Ok(Some("198.51.100.7:12345".parse().unwrap())));
        let mut v6 = [0; 36];
        (v6[0], v6[1], v6[15], v6[33]) = (0x20, 1, 9, 53);
        assert_eq!(read(&octets(0x21, 0x21, &v6)).await, Ok(Some("[2001::9]:53".parse().unwrap())));
        (v6[0], v6[1], v6[10], v6[11]) = (0, 0, 0xff, 0xff);
        assert_eq!(read(&octets(0x21, 0x21, &v6)).await, Ok(Some("0.0.0.9:53".parse().unwrap())));
        assert_eq!(read(&octets(0x20, 0, &[])).await, Ok(None), "its own health check");
        for wrong in [octets(0x11, 0x11, &v4), octets(0x21, 0x11, &v4[..3]), octets(0x21, 0x11, &[0; 2000])] {
            assert_eq!(read(&wrong).await, Err(io::ErrorKind::InvalidData));
        }
        assert_eq!(read(&octets(0x21, 0x11, &v4)[..20]).await, Err(io::ErrorKind::UnexpectedEof));
    }

    #[test]
    fn so_does_its_first_version() {
        let client = of_line(b"TCP4 198.51.100.7 192.0.2.1 12345 443");
        assert_eq!(client, Some("198.51.100.7:12345".parse().ok()));
        assert_eq!(of_line(b"TCP6 2001:db8::7 2001:db8::1 1 443"), Some("[2001:db8::7]:1".parse().ok()));
        assert_eq!(of_line(b"UNKNOWN"), Some(None));
        for wrong in [&b"TCP4 198.51.100.7"[..], b"TCP4 x 192.0.2.1 1 2", b"\xff", b""] {
            assert_eq!(of_line(wrong), None);
        }
    }

    #[test]
    fn of_forwarded_the_last_address_counts_that_is_no_proxys() {
        let proxies = [Prefix::parse("10.0.0.0/8").unwrap()];
        let of = |headers: &[&str]| forwarded(headers.iter().copied(), &proxies).map(|ip| ip.to_string());
        assert_eq!(of(&["for=198.51.100.7"]).unwrap(), "198.51.100.7");
        assert_eq!(of(&["for=\"[::ffff:198.51.100.7]\""]).unwrap(), "198.51.100.7");
        assert_eq!(of(&["for=192.0.2.1, for=198.51.100.7;proto=https"]).unwrap(), "198.51.100.7");
        assert_eq!(of(&["For=\"[2001:db8::7]:4711\"", "for=10.0.0.2:80"]).unwrap(), "2001:db8::7");
        assert_eq!(
            of(&["for=198.51.100.7, for=unknown"]),
            None,
            "what stands before it is not to be trusted"
        );
        assert_eq!(of(&["by=10.0.0.1"]), None);
        assert_eq!(
            of(&["for=10.9.9.9, for=10.0.0.2"]).unwrap(),
            "10.9.9.9",
            "a client in the proxies' network"
        );
        let of_others = forwarded_for(["192.0.2.1", "198.51.100.7, 10.0.0.2"].into_iter(), &proxies);
        assert_eq!(of_others, "198.51.100.7".parse().ok());
        assert_eq!(of(&[]), None);
    }
}
