//! Sends a message to a secondary over UDP, retrying until it is answered (for NOTIFY, see RFC 1996 §3.6).

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout_at};

use steerdns_core::base::ip::unspecified_address;

/// The timeout of each NOTIFY attempt: about a minute and a half in total.
pub const NOTIFY_TIMEOUTS: &[Duration] = &[
    Duration::from_secs(3),
    Duration::from_secs(6),
    Duration::from_secs(12),
    Duration::from_secs(24),
    Duration::from_secs(48),
];
/// The timeout of each attempt of an ordinary query.
pub const QUERY_TIMEOUTS: &[Duration] =
    &[Duration::from_secs(1), Duration::from_secs(2), Duration::from_secs(3)];
/// The maximum response length that is read, in bytes.
const MAX_RESPONSE_LEN: usize = 4096;

/// Sends `message` once per entry in `timeouts`, until `parse_response` accepts a response. Returns `None` if
/// all attempts time out. Sends from `source` if the system permits, since secondaries check the source
/// address.
pub async fn send_until_answered<T>(
    to: SocketAddr,
    source: Option<IpAddr>,
    message: &[u8],
    timeouts: &[Duration],
    parse_response: impl Fn(&[u8]) -> Option<T>,
) -> io::Result<Option<T>> {
    let socket = match source {
        Some(source) => UdpSocket::bind((source, 0)).await,
        None => Err(io::ErrorKind::AddrNotAvailable.into()),
    };
    let socket = match socket {
        Ok(socket) => socket,
        Err(_) => UdpSocket::bind((unspecified_address(to.ip()), 0)).await?,
    };
    socket.connect(to).await?;

    let mut buf = [0; MAX_RESPONSE_LEN];
    for timeout in timeouts {
        let deadline = Instant::now() + *timeout;
        // A message that cannot be sent now (no route, port closed) may get through later, since the
        // secondary may be starting up.
        let sent = socket.send(message).await.is_ok();
        while let Ok(received) = timeout_at(deadline, socket.recv(&mut buf)).await {
            match received {
                Ok(len) if sent => {
                    if let Some(parsed) = parse_response(&buf[..len]) {
                        return Ok(Some(parsed));
                    }
                }
                _ => {
                    tokio::time::sleep_until(deadline).await;
                    break;
                }
            }
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_message_is_repeated_until_it_is_answered() {
        let secondary = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let to = secondary.local_addr().unwrap();
        let listening = tokio::spawn(async move {
            let mut buf = [0; 16];
            let (len, from) = secondary.recv_from(&mut buf).await.unwrap();
            secondary.send_to(b"what?", from).await.unwrap();
            secondary.send_to(&buf[..len], from).await.unwrap();
        });
        let source = Some("127.0.0.1".parse().unwrap());
        let parsed = send_until_answered(to, source, b"news", NOTIFY_TIMEOUTS, |answer| {
            (answer == b"news").then_some(7)
        })
        .await
        .unwrap();
        listening.await.unwrap();
        assert_eq!(parsed, Some(7));
    }

    #[tokio::test(start_paused = true)]
    async fn unresponsive_secondary_gets_five_attempts() {
        let secondary = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        secondary.set_nonblocking(true).unwrap();
        let to = secondary.local_addr().unwrap();
        assert_eq!(
            send_until_answered(to, None, b"news", NOTIFY_TIMEOUTS, |_| Some(())).await.unwrap(),
            None
        );
        let mut buf = [0; 16];
        let count = std::iter::from_fn(|| secondary.recv_from(&mut buf).ok()).count();
        assert_eq!(count, NOTIFY_TIMEOUTS.len());
    }

    #[tokio::test(start_paused = true)]
    async fn closed_port_times_out() {
        let to = std::net::UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        assert_eq!(
            send_until_answered(to, None, b"news", NOTIFY_TIMEOUTS, |_| Some(())).await.unwrap(),
            None
        );
    }
}
