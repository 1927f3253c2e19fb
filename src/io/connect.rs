//! Connects to a host that has several addresses, some of which may drop packets (Happy Eyeballs, RFC 8305).

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The head start of each connection attempt over the next (RFC 8305 §5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// Limits the sockets that one connection needs.
const MAX_ADDRESSES: usize = 8;

#[derive(Debug)]
pub(crate) enum ConnectError {
    NoAddress,
    /// All attempts failed. This is a refusal if there was one, because that came from the host itself.
    Failed(SocketAddr, io::Error),
}

/// Returns the first connection that is established. `addresses` are in order of preference.
pub(crate) async fn connect_to_any(
    addresses: Vec<SocketAddr>,
    attempt_timeout: Duration,
) -> Result<(TcpStream, SocketAddr), ConnectError> {
    race_attempts(addresses, attempt_timeout, TcpStream::connect).await
}

async fn race_attempts<S, F>(
    addresses: Vec<SocketAddr>,
    attempt_timeout: Duration,
    connect: impl Fn(SocketAddr) -> F,
) -> Result<(S, SocketAddr), ConnectError>
where
    S: Send + 'static,
    F: Future<Output = io::Result<S>> + Send + 'static,
{
    let mut waiting = interleave_families(addresses).into_iter().take(MAX_ADDRESSES);
    let mut attempts = JoinSet::new();
    let mut failures = Vec::new();
    loop {
        if let Some(address) = waiting.next() {
            let attempt = timeout(attempt_timeout, connect(address));
            attempts.spawn(async move { (address, attempt.await) });
        }
        let finished = tokio::select! {
            finished = attempts.join_next() => finished,
            () = sleep(ATTEMPT_DELAY), if waiting.len() > 0 => continue,
        };
        let Some(Ok((address, result))) = finished else { break };
        match result {
            Ok(Ok(stream)) => return Ok((stream, address)),
            Ok(Err(error)) => failures.push((address, error)),
            Err(_) => {
                let message = format!("timed out after {}s", attempt_timeout.as_secs());
                failures.push((address, io::Error::other(message)));
            }
        }
    }
    // Otherwise the latest failure, because an address without a route fails first, and says the least.
    let failure =
        failures.into_iter().max_by_key(|(_, error)| error.kind() == io::ErrorKind::ConnectionRefused);
    Err(failure.map_or(ConnectError::NoAddress, |(address, error)| ConnectError::Failed(address, error)))
}

/// RFC 8305 §4.
fn interleave_families(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let (v4, v6): (Vec<SocketAddr>, Vec<SocketAddr>) =
        addresses.iter().partition(|address| address.is_ipv4());
    let (preferred, other) = if addresses.first() == v4.first() { (v4, v6) } else { (v6, v4) };
    (0..addresses.len())
        .flat_map(|index| [preferred.get(index), other.get(index)])
        .flatten()
        .copied()
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The port is the address's delay in milliseconds, except that port 0 refuses connections.
    async fn connect(address: SocketAddr) -> io::Result<()> {
        if address.port() == 0 {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        sleep(Duration::from_millis(address.port().into())).await;
        Ok(())
    }

    #[tokio::test(start_paused = true)]
    async fn silent_address_delays_a_connection_briefly_and_a_slow_address_still_connects() {
        const SILENT: &str = "[2001:db8::1]:65000";
        const SLOW: &str = "[2001:db8::2]:2900";
        const DISTANT: &str = "[2001:db8::3]:200";
        const NEAR: &str = "192.0.2.1:10";
        const CLOSED: &str = "192.0.2.2:0";
        let parse = |text: &str| text.parse::<SocketAddr>().unwrap();
        for (addresses, expected, elapsed_ms) in [
            (vec![DISTANT, NEAR], Ok(DISTANT), 200),
            (vec![SILENT, NEAR], Ok(NEAR), 260),
            ([vec![SILENT; MAX_ADDRESSES], vec![NEAR]].concat(), Ok(NEAR), 260),
            (vec![CLOSED, NEAR], Ok(NEAR), 10),
            (vec![SLOW, CLOSED, SILENT], Ok(SLOW), 2900),
            (vec![SILENT, CLOSED], Err(CLOSED), 3000),
            (vec![SILENT], Err(SILENT), 3000),
        ] {
            let start = tokio::time::Instant::now();
            let parsed = addresses.iter().copied().map(parse).collect();
            let result = match race_attempts(parsed, Duration::from_secs(3), connect).await {
                Ok(((), address)) => Ok(address),
                Err(ConnectError::Failed(address, _)) => Err(address),
                Err(ConnectError::NoAddress) => panic!("no attempt for {addresses:?}"),
            };
            assert_eq!(result, expected.map(parse).map_err(parse), "{addresses:?}");
            assert!(start.elapsed().as_millis().abs_diff(elapsed_ms) < 5, "{addresses:?}");
        }
    }
}
