//! Tracks the last transfer of a zone to each secondary.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Mutex;
use std::time::Instant;

use crate::base::lock::lock_ignore_poison;

/// The maximum number of addresses tracked, since transfers may be open to anyone.
const ADDRESSES_MAX: usize = 1000;

/// The last transfer to each address since the server started.
#[derive(Debug, Default)]
pub struct TransferLog(Mutex<HashMap<IpAddr, LastTransfer>>);

/// The last transfer to an address.
#[derive(Debug)]
struct LastTransfer {
    serial: u32,
    time: Instant,
    /// Since when the address has used TLS connections that RFC 9103 does not allow; `None` if its last
    /// transfer did not.
    noncompliant_tls_since: Option<Instant>,
}

impl TransferLog {
    /// Records a completed transfer. `is_noncompliant_tls` means that it used a TLS connection that RFC 9103
    /// does not allow.
    pub fn record_transfer(&self, peer: IpAddr, serial: u32, now: Instant, is_noncompliant_tls: bool) {
        let mut transfers = lock_ignore_poison(&self.0);
        let before = transfers.get(&peer).map(|transfer| transfer.noncompliant_tls_since);
        if transfers.len() >= ADDRESSES_MAX && before.is_none() {
            // Evict the oldest entry, so that unknown clients that came first cannot crowd out a secondary.
            let oldest = transfers.iter().min_by_key(|(_, transfer)| transfer.time).map(|(peer, _)| *peer);
            oldest.and_then(|peer| transfers.remove(&peer));
        }
        let noncompliant_tls_since = is_noncompliant_tls.then(|| before.flatten().unwrap_or(now));
        transfers.insert(peer, LastTransfer { serial, time: now, noncompliant_tls_since });
    }

    /// Returns the serial and time of the last transfer to `peer`.
    pub(crate) fn last_transfer(&self, peer: IpAddr) -> Option<(u32, Instant)> {
        lock_ignore_poison(&self.0).get(&peer).map(|transfer| (transfer.serial, transfer.time))
    }

    /// Returns the addresses whose last transfer used a TLS connection that RFC 9103 does not allow, each
    /// with the time it started doing so. Transfers before `cutoff` are ignored.
    pub(crate) fn noncompliant_tls_peers(&self, cutoff: Option<Instant>) -> Vec<(IpAddr, Instant)> {
        let transfers = lock_ignore_poison(&self.0);
        let is_recent = |transfer: &LastTransfer| cutoff.is_none_or(|cutoff| transfer.time >= cutoff);
        transfers
            .iter()
            .filter(|(_, transfer)| is_recent(transfer))
            .filter_map(|(peer, transfer)| Some((*peer, transfer.noncompliant_tls_since?)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn secondary_is_tracked_after_many_other_clients() {
        let log = TransferLog::default();
        let start = Instant::now();
        for number in 0..3000_u32 {
            let now = start + Duration::from_secs(number.into());
            log.record_transfer(IpAddr::V4(number.into()), number, now, false);
        }
        assert_eq!(log.last_transfer(IpAddr::V4(2999.into())).unwrap().0, 2999);
        assert_eq!(lock_ignore_poison(&log.0).len(), ADDRESSES_MAX);
    }
}
