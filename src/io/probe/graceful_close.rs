//! Closes the connections of `tcp` probes gracefully, so that the target sees EOF instead of a reset, which
//! media servers log as an error.

use std::io;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use socket2::SockRef;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use steerdns_core::base::lock::lock_ignore_poison;

/// Maximum graceful closes per check per second; further connections are reset. Each graceful close stays in
/// TIME_WAIT for a minute, and Linux has capacity for about 260,000.
const MAX_GRACEFUL_CLOSES_PER_SEC: u32 = 2000;
/// How long the target may take to close its side.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Closes a check's connections. Holds the start of the current one-second window and the number of closes in
/// it.
#[derive(Debug, Default)]
pub(super) struct GracefulCloser(Mutex<Option<(Instant, u32)>>);

impl GracefulCloser {
    /// Closes `stream` gracefully in the background, or resets it if the limit per second is exceeded.
    pub(super) fn close(&self, mut stream: TcpStream) {
        if !self.try_acquire(Instant::now()) {
            // If the option cannot be set, the connection is closed gracefully anyway.
            let _ = SockRef::from(&stream).set_linger(Some(Duration::ZERO));
            return;
        }
        tokio::spawn(async move {
            let until_closed = async {
                stream.shutdown().await?;
                // Some targets send a banner first. Unread bytes would turn the close into a reset.
                while stream.read(&mut [0; 512]).await? > 0 {}
                io::Result::Ok(())
            };
            let _ = timeout(CLOSE_TIMEOUT, until_closed).await;
        });
    }

    /// Counts one close, and returns whether it is within the limit of graceful closes for the current
    /// second.
    fn try_acquire(&self, now: Instant) -> bool {
        let mut window = lock_ignore_poison(&self.0);
        let current = window.filter(|(window_start, _)| {
            now.saturating_duration_since(*window_start) < Duration::from_secs(1)
        });
        let (window_start, count) = current.unwrap_or((now, 0));
        *window = Some((window_start, count.saturating_add(1)));
        count < MAX_GRACEFUL_CLOSES_PER_SEC
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn server_sees_eof_instead_of_a_reset() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let probe = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut server, _) = listener.accept().await.unwrap();
        server.write_all(b"220 welcome\r\n").await.unwrap();
        GracefulCloser::default().close(probe);
        assert_eq!(server.read(&mut [0; 8]).await.unwrap(), 0);
        assert!(server.peer_addr().is_ok());
    }

    #[test]
    fn connections_over_the_rate_limit_are_reset() {
        let closer = GracefulCloser::default();
        let now = Instant::now();
        let count = (0..MAX_GRACEFUL_CLOSES_PER_SEC + 5).filter(|_| closer.try_acquire(now)).count();
        assert_eq!(count, MAX_GRACEFUL_CLOSES_PER_SEC as usize);
        assert!(closer.try_acquire(now + Duration::from_secs(1)));
    }
}
