//! Ends the connections of `tcp` probes, so that the target reads their end instead of an error, which media servers log.
#![allow(clippy::disallowed_methods, reason = "a shell knows the time")]

use std::io;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use socket2::SockRef;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::base::lock::lock_ignore_poison;

/// How many connections of a check end in order within a second; further ones are reset. Each stays in the kernel's TIME_WAIT for a minute,
/// and Linux has room for some 260,000.
const IN_ORDER_MAX: u32 = 2000;
/// How long the target may take to close its side.
const CLOSING_MAX: Duration = Duration::from_secs(1);

/// The connections of a check that ended in order within the current second.
#[derive(Debug, Default)]
pub(super) struct Closings(Mutex<Option<(Instant, u32)>>);

impl Closings {
    /// Ends a connection. The probe does not wait for it.
    pub(super) fn close(&self, mut stream: TcpStream) {
        if !self.has_room(Instant::now()) {
            // If the option cannot be set, the connection ends in order all the same.
            let _ = SockRef::from(&stream).set_linger(Some(Duration::ZERO));
            return;
        }
        tokio::spawn(async move {
            let until_closed = async {
                stream.shutdown().await?;
                // Some targets speak first. Octets that nobody read would turn the close into a reset.
                while stream.read(&mut [0; 512]).await? > 0 {}
                io::Result::Ok(())
            };
            let _ = timeout(CLOSING_MAX, until_closed).await;
        });
    }

    fn has_room(&self, now: Instant) -> bool {
        let mut second = lock_ignore_poison(&self.0);
        let last = second.filter(|(began, _)| now.saturating_duration_since(*began) < Duration::from_secs(1));
        let (began, count) = last.unwrap_or((now, 0));
        *second = Some((began, count.saturating_add(1)));
        count < IN_ORDER_MAX
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_media_server_sees_the_end_of_a_probe_and_no_error() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let probe = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut server, _) = listener.accept().await.unwrap();
        server.write_all(b"220 welcome\r\n").await.unwrap();
        Closings::default().close(probe);
        assert_eq!(server.read(&mut [0; 8]).await.unwrap(), 0);
        assert!(server.peer_addr().is_ok());
    }

    #[test]
    fn more_than_the_kernel_has_room_for_are_reset() {
        let (closings, now) = (Closings::default(), Instant::now());
        let count = (0..IN_ORDER_MAX + 5).filter(|_| closings.has_room(now)).count();
        assert_eq!(count, IN_ORDER_MAX as usize);
        assert!(closings.has_room(now + Duration::from_secs(1)));
    }
}
