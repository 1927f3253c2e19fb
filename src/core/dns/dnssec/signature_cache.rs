//! A cache of signatures, keyed by the signed content. Query threads read it without locking; writers are
//! serialized.
//!
//! steerdns caches each RRset's signature in memory, keyed by content. Cached signatures survive reloads and
//! health changes, but not restarts. After startup, a reload or a health change, steerdns signs the current
//! answers in advance, starting with the busiest services. After a health change, it examines only the
//! clusters whose answers changed. If an RRset is not yet signed, steerdns waits for the signature instead of
//! returning an older answer that could contain a failed node.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use hashbrown::HashTable;

use super::key::SIGNATURE_LEN;
use super::rrset::RrsetFingerprint;
use crate::base::lock::lock_ignore_poison;
use crate::base::metrics::Counter;

/// The number of shards in a [`SignatureCache`]. An insert copies one shard, so each is kept small.
const SHARD_COUNT: usize = 1024;
/// Maximum signatures per shard: two million in total, or about 200 MB.
const SHARD_CAPACITY: usize = 2048;

/// A signature and its validity period, as Unix times in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RrsetSignature {
    /// When the signature becomes valid.
    pub inception: u32,
    /// When the signature expires.
    pub expiration: u32,
    /// The Signature field of the RRSIG record (RFC 4034 §3.1.8).
    pub bytes: [u8; SIGNATURE_LEN],
}

/// The signatures that this server has generated, cached for later answers.
#[derive(derive_more::Debug)]
#[debug("SignatureCache")]
pub struct SignatureCache {
    shards: Box<[ArcSwap<CacheShard>]>,
    write_lock: Mutex<()>,
    /// The total number of signatures ever inserted. Only the holder of `write_lock` increments it.
    pub generated: Counter,
    /// How many seconds this machine's clock may be behind.
    clock_lag_secs: AtomicU64,
}

type CacheShard = HashTable<(RrsetFingerprint, RrsetSignature)>;

impl Default for SignatureCache {
    fn default() -> SignatureCache {
        let empty = Arc::new(CacheShard::new());
        let shards = (0..SHARD_COUNT).map(|_| ArcSwap::new(Arc::clone(&empty))).collect();
        SignatureCache {
            shards,
            write_lock: Mutex::default(),
            generated: Counter::default(),
            clock_lag_secs: AtomicU64::new(0),
        }
    }
}

impl SignatureCache {
    fn shard_for(&self, fingerprint: RrsetFingerprint) -> &ArcSwap<CacheShard> {
        &self.shards[fingerprint.1 as usize % SHARD_COUNT]
    }

    /// Returns the cached signature with this fingerprint, which may have expired.
    #[inline]
    pub(crate) fn get(&self, fingerprint: RrsetFingerprint) -> Option<RrsetSignature> {
        self.shard_for(fingerprint)
            .load()
            .find(fingerprint.0, |(key, _)| *key == fingerprint)
            .map(|(_, signature)| *signature)
    }

    /// Caches a signature, replacing any with the same fingerprint. Evicts the shard's expired signatures
    /// and, if it is still full, the half that expires first.
    pub(crate) fn insert(&self, fingerprint: RrsetFingerprint, signature: RrsetSignature, unix_secs: u64) {
        let _guard = lock_ignore_poison(&self.write_lock);
        self.generated.increment();
        let shard = self.shard_for(fingerprint);
        let mut next = CacheShard::clone(&shard.load());
        next.retain(|(key, cached)| *key != fingerprint && u64::from(cached.expiration) > unix_secs);
        if next.len() >= SHARD_CAPACITY {
            let mut expirations: Vec<u32> = next.iter().map(|(_, cached)| cached.expiration).collect();
            let (_, median, _) = expirations.select_nth_unstable(SHARD_CAPACITY / 2);
            let median = *median;
            next.retain(|(_, cached)| cached.expiration > median);
        }
        next.insert_unique(fingerprint.0, (fingerprint, signature), |(key, _)| key.0);
        shard.store(Arc::new(next));
    }

    /// Sets how far this machine's clock may be behind. New signatures last that much longer, so they are
    /// valid whichever time is correct.
    pub fn set_clock_lag(&self, lag: Duration) {
        self.clock_lag_secs.store(lag.as_secs(), Ordering::Relaxed);
    }

    pub fn clock_lag_secs(&self) -> u64 {
        self.clock_lag_secs.load(Ordering::Relaxed)
    }

    pub fn count(&self) -> usize {
        self.shards.iter().map(|shard| shard.load().len()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn signature_expiring_at(expiration: u32) -> RrsetSignature {
        RrsetSignature { inception: 0, expiration, bytes: [expiration as u8; SIGNATURE_LEN] }
    }

    #[test]
    fn newest_signature_is_cached_until_it_expires() {
        let cache = SignatureCache::default();
        let first = RrsetFingerprint(1, 0);
        let second = RrsetFingerprint(2, 0);
        assert_eq!(cache.get(first), None);
        cache.insert(first, signature_expiring_at(100), 0);
        cache.insert(first, signature_expiring_at(200), 0);
        assert_eq!((cache.get(first), cache.count()), (Some(signature_expiring_at(200)), 1));
        cache.insert(second, signature_expiring_at(300), 200);
        assert_eq!((cache.get(first), cache.count()), (None, 1));
    }

    #[test]
    fn cache_size_is_bounded() {
        let cache = SignatureCache::default();
        (0..=SHARD_CAPACITY as u64).for_each(|index| {
            cache.insert(RrsetFingerprint(index, 0), signature_expiring_at(index as u32 + 1), 0)
        });
        assert!(cache.count() <= SHARD_CAPACITY / 2 + 1);
        assert_eq!(
            cache.get(RrsetFingerprint(SHARD_CAPACITY as u64, 0)),
            Some(signature_expiring_at(SHARD_CAPACITY as u32 + 1))
        );
        assert_eq!(cache.get(RrsetFingerprint(0, 0)), None);
    }
}
