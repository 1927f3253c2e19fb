//! Tracks the inbound fleet connections that have not authenticated yet, so that idle clients cannot keep the
//! other nameservers from connecting.

use std::net::IpAddr;

use tokio::sync::oneshot;

/// The inbound TLS handshakes in progress, oldest first. Each has its client's address, and a channel that
/// cancels the handshake when it is dropped.
#[derive(Debug, Default)]
pub(super) struct PendingHandshakes(Vec<(IpAddr, oneshot::Sender<()>)>);

impl PendingHandshakes {
    /// Registers a TLS handshake with `client`. If `limit` handshakes are already in progress, cancels the
    /// oldest one of the address that has the most. Returns a receiver that completes if the new handshake is
    /// canceled in turn; drop it when the handshake ends.
    pub(super) fn admit(&mut self, client: IpAddr, limit: usize) -> oneshot::Receiver<()> {
        self.0.retain(|(_, cancel)| !cancel.is_closed());
        if self.0.len() >= limit {
            let count_from = |address: IpAddr| self.0.iter().filter(|(other, _)| *other == address).count();
            // `max_by_key` returns the last of several maxima, so search from newest to oldest.
            if let Some(index) = (0..self.0.len()).rev().max_by_key(|index| count_from(self.0[*index].0)) {
                self.0.remove(index);
            }
        }
        let (cancel, canceled) = oneshot::channel();
        self.0.push((client, cancel));
        canceled
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    #[test]
    fn oldest_handshake_of_the_busiest_address_is_canceled_at_the_limit() {
        let mut pending = PendingHandshakes::default();
        let mut admit = |host: u8| pending.admit([192, 0, 2, host].into(), 3);
        drop(admit(9)); // a finished handshake does not count
        let mut handshakes = [1, 2, 2, 3, 4].map(admit);
        let canceled =
            handshakes.each_mut().map(|handshake| handshake.try_recv() == Err(TryRecvError::Closed));
        assert_eq!(canceled, [true, true, false, false, false]);
    }
}
