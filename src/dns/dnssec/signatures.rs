//! Signatures by the content that they sign. Answering threads read them without a lock; threads that add signatures
//! take turns.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use hashbrown::HashTable;

use super::key::SIGNATURE_OCTETS;
use super::rrset::Print;
use crate::base::lock::lock_ignore_poison;
use crate::base::metrics::Counter;

/// How many parts [`Signatures`] has. Adding a signature copies one part, so each is small.
const PARTS: usize = 1024;
/// The most signatures in a part: two million in all, which take some 200 MB.
const PART_MAX: usize = 2048;

/// A signature with its times, in seconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Signature {
    /// When the signature begins to be valid.
    pub inception: u32,
    /// When the signature expires.
    pub expiration: u32,
    /// The Signature field of the RRSIG record (RFC 4034 §3.1.8).
    pub octets: [u8; SIGNATURE_OCTETS],
}

/// The signatures that this server has made, for later answers.
pub struct Signatures {
    parts: Box<[ArcSwap<Part>]>,
    making: Mutex<()>,
    /// How many signatures were ever kept. Only the holder of `making` adds to this.
    pub made: Counter,
    /// By how many seconds this machine's clock may be behind.
    behind_s: AtomicU64,
}

type Part = HashTable<(Print, Signature)>;

impl fmt::Debug for Signatures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Signatures").finish_non_exhaustive()
    }
}

impl Default for Signatures {
    fn default() -> Signatures {
        let empty = Arc::new(Part::new());
        let parts = (0..PARTS).map(|_| ArcSwap::new(Arc::clone(&empty))).collect();
        Signatures { parts, making: Mutex::default(), made: Counter::default(), behind_s: AtomicU64::new(0) }
    }
}

impl Signatures {
    fn part(&self, print: Print) -> &ArcSwap<Part> {
        &self.parts[print.1 as usize % PARTS]
    }

    /// The signature with this print. It may have expired.
    #[inline]
    pub fn get(&self, print: Print) -> Option<Signature> {
        self.part(print).load().find(print.0, |(known, _)| *known == print).map(|(_, signature)| *signature)
    }

    /// Keeps a signature, in place of an earlier one with the same print. Drops the expired signatures of its part and,
    /// if that is full, the half that expires first.
    pub fn keep(&self, print: Print, signature: Signature, unix_s: u64) {
        let _making = lock_ignore_poison(&self.making);
        self.made.increment();
        let part = self.part(print);
        let mut next = Part::clone(&part.load());
        next.retain(|(known, of)| *known != print && u64::from(of.expiration) > unix_s);
        if next.len() >= PART_MAX {
            let mut ends: Vec<u32> = next.iter().map(|(_, of)| of.expiration).collect();
            let (_, middle, _) = ends.select_nth_unstable(PART_MAX / 2);
            let middle = *middle;
            next.retain(|(_, of)| of.expiration > middle);
        }
        next.insert_unique(print.0, (print, signature), |(known, _)| known.0);
        part.store(Arc::new(next));
    }

    /// Sets by how much this machine's clock may be behind. New signatures hold for so much longer, so that they are valid whichever time is
    /// right.
    pub fn reckon_with(&self, behind: Duration) {
        self.behind_s.store(behind.as_secs(), Ordering::Relaxed);
    }

    /// By how many seconds this machine's clock may be behind.
    pub fn behind_s(&self) -> u64 {
        self.behind_s.load(Ordering::Relaxed)
    }

    /// How many signatures are kept.
    pub fn count(&self) -> usize {
        self.parts.iter().map(|part| part.load().len()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn until(expiration: u32) -> Signature {
        Signature { inception: 0, expiration, octets: [expiration as u8; SIGNATURE_OCTETS] }
    }

    #[test]
    fn the_newest_signature_of_a_content_is_found_until_it_has_expired() {
        let signatures = Signatures::default();
        let (one, other) = (Print(1, 0), Print(2, 0));
        assert_eq!(signatures.get(one), None);
        signatures.keep(one, until(100), 0);
        signatures.keep(one, until(200), 0);
        assert_eq!((signatures.get(one), signatures.count()), (Some(until(200)), 1));
        signatures.keep(other, until(300), 200);
        assert_eq!((signatures.get(one), signatures.count()), (None, 1));
    }

    #[test]
    fn there_is_an_end_to_their_number() {
        let signatures = Signatures::default();
        (0..=PART_MAX as u64).for_each(|at| signatures.keep(Print(at, 0), until(at as u32 + 1), 0));
        assert!(signatures.count() <= PART_MAX / 2 + 1);
        assert_eq!(signatures.get(Print(PART_MAX as u64, 0)), Some(until(PART_MAX as u32 + 1)));
        assert_eq!(signatures.get(Print(0, 0)), None);
    }
}
