//! What secondaries have fetched of a zone.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Mutex;
use std::time::Instant;

use crate::base::lock::lock_ignore_poison;

/// The most addresses that are remembered: anybody may be allowed to transfer a zone.
const ADDRESSES_MAX: usize = 1000;

/// What each address last fetched since the server started.
#[derive(Debug, Default)]
pub struct Fetched(Mutex<HashMap<IpAddr, Fetch>>);

/// The last transfer to an address.
#[derive(Debug)]
struct Fetch {
    serial: u32,
    at: Instant,
    /// Since when the address transfers over TLS connections that RFC 9103 does not allow; `None`: its last transfer
    /// did not.
    old_tls: Option<Instant>,
}

impl Fetched {
    /// Takes a transfer that was sent completely. `is_old_tls`: over a TLS connection that RFC 9103 does not allow.
    pub fn add(&self, by: IpAddr, serial: u32, now: Instant, is_old_tls: bool) {
        let mut last = lock_ignore_poison(&self.0);
        let before = last.get(&by).map(|fetch| fetch.old_tls);
        if last.len() >= ADDRESSES_MAX && before.is_none() {
            // Strangers who were first must not hide a secondary.
            let longest_ago = last.iter().min_by_key(|(_, fetch)| fetch.at).map(|(by, _)| *by);
            longest_ago.and_then(|by| last.remove(&by));
        }
        let old_tls = is_old_tls.then(|| before.flatten().unwrap_or(now));
        last.insert(by, Fetch { serial, at: now, old_tls });
    }

    /// The last serial that an address fetched, and when.
    pub fn last(&self, by: IpAddr) -> Option<(u32, Instant)> {
        lock_ignore_poison(&self.0).get(&by).map(|fetch| (fetch.serial, fetch.at))
    }

    /// The addresses that still transferred over TLS connections that RFC 9103 does not allow after `recent`, and since when they do.
    pub fn by_old_tls(&self, recent: Option<Instant>) -> Vec<(IpAddr, Instant)> {
        let last = lock_ignore_poison(&self.0);
        let is_recent = |fetch: &Fetch| recent.is_none_or(|recent| fetch.at >= recent);
        last.iter()
            .filter_map(|(by, fetch)| Some((*by, fetch.old_tls.filter(|_| is_recent(fetch))?)))
            .collect()
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "virtual time begins somewhere")]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_secondary_is_known_however_many_strangers_fetched_before_it() {
        let (fetched, begun) = (Fetched::default(), Instant::now());
        for number in 0..3000_u32 {
            let now = begun + Duration::from_secs(number.into());
            fetched.add(IpAddr::V4(number.into()), number, now, false);
        }
        assert_eq!(fetched.last(IpAddr::V4(2999.into())).unwrap().0, 2999);
        assert_eq!(lock_ignore_poison(&fetched.0).len(), ADDRESSES_MAX);
    }
}
