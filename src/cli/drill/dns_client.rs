//! A DNS client for `drill --real`, which queries the running server and extracts the addresses from its
//! answers.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use steerdns_core::dns::wire::client;
use steerdns_core::dns::wire::edns::ClientSubnet;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::rtype;
use steerdns_io::admin::remote::RemoteServer;
use steerdns_io::admin::responses::DrillTestQuery;
use steerdns_io::probe::dns::exchange_over_tcp;

const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_ALIASES: usize = 4;
/// The response code for a name outside the server's zones.
const REFUSED: u16 = 5;

/// A query that simulates one client.
#[derive(Clone, Debug)]
pub(crate) struct DrillQuery {
    pub(crate) name: Name,
    /// The client subnet, as the server formatted it.
    pub(crate) client: Option<String>,
    rtype: u16,
    subnet: Option<ClientSubnet>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct AddressAnswer {
    /// Empty if a CNAME leads to another provider.
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) ttl_secs: u32,
}

impl DrillQuery {
    pub(crate) fn parse(query: &DrillTestQuery) -> Option<DrillQuery> {
        let name = Name::parse(&query.name, Some(&Name::root())).ok()?;
        let rtype = if query.rtype == "A" { rtype::A } else { rtype::AAAA };
        let client = query.client.clone();
        let subnet = match &client {
            Some(client) => {
                let (address, prefix_len) = client.split_once('/')?;
                Some(ClientSubnet::new(address.parse().ok()?, prefix_len.parse().ok()?)?)
            }
            None => None,
        };
        Some(DrillQuery { name, client, rtype, subnet })
    }
}

/// A TCP connection to the server. Rate limiting drops only UDP responses, so any missing answer is caused by
/// the drill.
pub(crate) struct DrillClient {
    server: SocketAddr,
    is_local: bool,
    stream: Option<TcpStream>,
    id: u16,
}

impl DrillClient {
    /// Connects from the server's own IP address, because the server chose the queries for a resolver at that
    /// address.
    pub(crate) fn new(server: SocketAddr) -> DrillClient {
        DrillClient { server, is_local: true, stream: None, id: 0 }
    }

    /// Prefers the hostname of `remote` to the address of its DNS `listener`, which may be private or anycast.
    pub(crate) async fn connect_remotely(
        remote: &RemoteServer,
        listener: SocketAddr,
    ) -> Result<DrillClient, String> {
        let mut addresses = remote.resolve(listener.port()).await.map_err(|error| error.to_string())?;
        if !listener.ip().is_loopback() {
            addresses.push(listener);
        }

        for server in addresses {
            if let Ok(Ok(stream)) = timeout(QUERY_TIMEOUT, TcpStream::connect(server)).await {
                return Ok(DrillClient { server, is_local: false, stream: Some(stream), id: 0 });
            }
        }
        Err(format!(
            "cannot measure the drill, because TCP port {} of `{remote}` is unreachable from this machine; run the \
             drill on the nameserver",
            listener.port()
        ))
    }

    /// Retries once on a new connection. Returns `None` if there is no response, or if it leads to no addresses.
    pub(crate) async fn resolve(&mut self, query: &DrillQuery) -> Option<AddressAnswer> {
        // The server may have closed the connection since the last query. The second attempt opens a new one.
        for _ in 0..2 {
            match timeout(QUERY_TIMEOUT, self.follow_aliases(query)).await {
                Ok(Ok(answer)) => return answer,
                Ok(Err(_)) | Err(_) => self.stream = None,
            }
        }
        None
    }

    async fn follow_aliases(&mut self, query: &DrillQuery) -> io::Result<Option<AddressAnswer>> {
        let mut name = query.name.clone();
        for _ in 0..=MAX_ALIASES {
            let mut message =
                client::OutgoingQuery::new(&name, query.rtype, query.subnet.as_ref()).with_drill_option();
            let bytes = self.exchange(&mut message).await?;
            let response = message.parse_response(&bytes);
            let response = response
                .map_err(|_| io::Error::other("the response is malformed or does not match the query"))?;

            if response.rcode == REFUSED && name != query.name {
                return Ok(Some(AddressAnswer { addresses: Vec::new(), ttl_secs: 0 }));
            }
            if response.rcode != 0 {
                break;
            }
            if let Some(first) = response.records.first() {
                let addresses =
                    response.records.iter().filter_map(|record| parse_address(record.rdata)).collect();
                return Ok(Some(AddressAnswer { addresses, ttl_secs: first.ttl_secs }));
            }

            let Some(target) = client::OutgoingQuery::find_alias_target(&bytes) else { break };
            name = target;
        }
        Ok(None)
    }

    async fn exchange(&mut self, message: &mut client::OutgoingQuery) -> io::Result<Vec<u8>> {
        self.id = self.id.wrapping_add(1);
        let stream = match &mut self.stream {
            Some(stream) => stream,
            none if self.is_local => none.insert(connect_from_same_ip(self.server).await?),
            none => none.insert(TcpStream::connect(self.server).await?),
        };
        exchange_over_tcp(stream, message.encode_with_id(self.id.to_be_bytes())).await
    }
}

fn parse_address(rdata: &[u8]) -> Option<IpAddr> {
    match rdata.len() {
        4 => rdata.first_chunk::<4>().map(|v4| IpAddr::from(*v4)),
        _ => rdata.first_chunk::<16>().map(|v6| IpAddr::from(*v6)),
    }
}

async fn connect_from_same_ip(server: SocketAddr) -> io::Result<TcpStream> {
    let socket = if server.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.bind(SocketAddr::new(server.ip(), 0))?;
    socket.connect(server).await
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn query_requires_a_valid_name_and_client_subnet() {
        let is_valid = |name: &str, client: &str| {
            let query = json!({ "name": name, "type": "A", "client": client });
            DrillQuery::parse(&serde_json::from_value(query).unwrap()).is_some()
        };
        assert!(is_valid("a.example.", "203.0.113.0/24") && is_valid("a.", "2001:db8::/56"));
        assert!(!is_valid("a..", "203.0.113.0/24") && !is_valid("a.", "1.2.3.4/99"));
    }
}
