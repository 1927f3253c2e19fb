//! A resolver for `drill --real`: asks the running server over DNS, and reads which addresses it answers.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serde_json::Value;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use crate::dns::wire::client;
use crate::dns::wire::edns::ClientSubnet;
use crate::dns::wire::name::Name;
use crate::dns::zone::record::rtype;
use crate::io::probe::dns::exchange_over_tcp;

/// How long an answer is waited for: the server is on this machine.
const PATIENCE: Duration = Duration::from_secs(2);

/// A question of a client.
#[derive(Clone, Debug)]
pub(super) struct Question {
    pub(super) name: Name,
    /// The client subnet, as the server wrote it.
    pub(super) client: Option<String>,
    message: client::OutgoingQuery,
}

/// The addresses of an answer.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Answer {
    pub(super) addresses: Vec<IpAddr>,
    /// The TTL of these addresses, in seconds.
    pub(super) ttl_s: u32,
}

impl Question {
    /// Reads a question from the report of a drill; `None` if it is malformed.
    pub(super) fn of(report: &Value) -> Option<Question> {
        let name = Name::parse(report["name"].as_str()?, Some(&Name::root())).ok()?;
        let rtype = if report["type"].as_str()? == "A" { rtype::A } else { rtype::AAAA };
        let client = report["client"].as_str().map(str::to_owned);
        let subnet = match &client {
            Some(client) => {
                let (address, bits) = client.split_once('/')?;
                Some(ClientSubnet::new(address.parse().ok()?, bits.parse().ok()?)?)
            }
            None => None,
        };
        let message = client::OutgoingQuery::new(&name, rtype, subnet.as_ref());
        Some(Question { name, client, message })
    }
}

/// A TCP connection to the server. Rate limits drop answers over UDP only, so the drill is the reason for each answer that is missing.
pub(super) struct Resolver {
    to: SocketAddr,
    stream: Option<TcpStream>,
    id: u16,
}

impl Resolver {
    /// Asks the server at `to`, and from the IP address of `to`: the server chose the questions for a resolver at that address.
    pub(super) fn new(to: SocketAddr) -> Resolver {
        Resolver { to, stream: None, id: 0 }
    }

    /// Asks a question. `None`: there is no answer, or one without addresses.
    pub(super) async fn ask(&mut self, question: &Question) -> Option<Answer> {
        // The server may have closed the connection since the last question: the second try opens another one.
        for _ in 0..2 {
            match timeout(PATIENCE, self.answer(question)).await {
                Ok(Ok(answer)) => return answer.filter(|answer| !answer.addresses.is_empty()),
                Ok(Err(_)) | Err(_) => self.stream = None,
            }
        }
        None
    }

    /// The addresses of an answer; `None`: the server answers an error.
    async fn answer(&mut self, question: &Question) -> io::Result<Option<Answer>> {
        self.id = self.id.wrapping_add(1);
        let mut message = question.message.clone();
        let stream = match &mut self.stream {
            Some(stream) => stream,
            none => none.insert(connect(self.to).await?),
        };
        let octets = exchange_over_tcp(stream, message.encode_with_id(self.id.to_be_bytes())).await?;
        let response = message.parse_response(&octets);
        let response = response.map_err(|_| io::Error::other("no response to this question"))?;
        let address = |rdata: &[u8]| match rdata.len() {
            4 => rdata.first_chunk::<4>().map(|v4| IpAddr::from(*v4)),
            _ => rdata.first_chunk::<16>().map(|v6| IpAddr::from(*v6)),
        };
        Ok((response.rcode == 0).then(|| Answer {
            addresses: response.records.iter().filter_map(|record| address(record.rdata)).collect(),
            ttl_s: response.records.first().map_or(0, |record| record.ttl_secs),
        }))
    }
}

/// Connects to `to` from the same IP address.
async fn connect(to: SocketAddr) -> io::Result<TcpStream> {
    let socket = if to.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.bind(SocketAddr::new(to.ip(), 0))?;
    socket.connect(to).await
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_question_needs_a_name_and_a_client_subnet_that_can_be() {
        let question = |name: &str, client: &str| {
            Question::of(&json!({ "name": name, "type": "A", "client": client })).is_some()
        };
        assert!(question("a.example.", "203.0.113.0/24") && question("a.", "2001:db8::/56"));
        assert!(!question("a..", "203.0.113.0/24") && !question("a.", "1.2.3.4/99"));
    }
}
