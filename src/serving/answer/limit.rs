//! Response rate limiting: bounds the answers of one kind that a network gets in a second, so that spoofed queries cannot flood
//! a victim.

use std::net::IpAddr;

use crate::dns::wire::query::rcode;
use crate::dns::wire::response::ResponseHeader;
use crate::serving::plan::parts::Rates;

/// Pairs of cells of one answering thread: 256 KiB, for 32,768 combinations of network and kind at a time.
const PAIRS: usize = 1 << 14;
/// The bits of a cell that hold the count.
const COUNT: u64 = (1 << 20) - 1;
/// The bits of a cell that hold the second. They repeat after about an hour.
const SECOND: u64 = 0xfff << 20;

/// Kinds of answers with separate counts, so that a network whose address is spoofed for one kind still gets the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Records in the answer section.
    Data,
    /// No records in the answer section: NODATA and referrals.
    Nothing,
    /// NXDOMAIN.
    NoSuchName,
    /// Every other RCODE.
    Error,
}

impl Kind {
    /// The kind of an answer with this header.
    #[inline]
    pub fn of(header: &ResponseHeader) -> Kind {
        match header.rcode() {
            rcode::NOERROR if header.answer_count() == 0 => Kind::Nothing,
            rcode::NOERROR => Kind::Data,
            rcode::NXDOMAIN => Kind::NoSuchName,
            _ => Kind::Error,
        }
    }
}

/// Whether an answer is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The answer is sent.
    Send,
    /// An answer without records is sent instead: with TC, or with BADCOOKIE if the query has a cookie.
    Slip,
    /// Nothing is sent.
    Drop,
}

/// The counts of one answering thread. The default one has no limits.
#[derive(Debug, Default)]
pub struct Limiter {
    /// Each network and kind has two possible cells with tag (32 bits), second (12) and count (20).
    pairs: Option<Box<[[u64; 2]; PAIRS]>>,
    /// A random seed, so that nobody can predict which networks share cells.
    seed: u64,
    /// How many threads share the rate.
    threads: u32,
    /// The configured rate, and this thread's share of it.
    share: (u32, u64),
}

/// The answers that one of `threads` threads permits a network in a second. A hash spreads flows over threads unevenly,
/// so a thread permits an even share plus three times its square root, but at most the whole rate.
fn share(per_s: u32, threads: u32) -> u64 {
    let mean = f64::from(per_s) / f64::from(threads);
    let share = if threads == 1 { mean } else { (mean + 3.0 * mean.sqrt()).ceil() };
    (share as u64).clamp(1, u64::from(per_s).max(1))
}

impl Limiter {
    /// The counts of one of `threads` answering threads; `chance` is a random number.
    pub fn new(threads: usize, chance: u64) -> Limiter {
        let pairs = vec![[0; 2]; PAIRS].into_boxed_slice().try_into().ok();
        Limiter { pairs, seed: chance | 1, threads: threads.max(1) as u32, share: (0, 0) }
    }

    /// Counts an answer of a kind to `peer`, at this second.
    #[inline]
    pub fn count(&mut self, rates: &Option<Rates>, peer: IpAddr, kind: Kind, unix_s: u64) -> Verdict {
        let (Some(rates), Some(pairs)) = (rates, &mut self.pairs) else { return Verdict::Send };
        let network = match peer {
            IpAddr::V4(v4) => u64::from(v4.to_bits().wrapping_shr(rates.ipv4_shift)) << 1,
            IpAddr::V6(v6) => ((v6.to_bits() >> 64) as u64).wrapping_shr(rates.ipv6_shift) << 1 | 1,
        };
        let hash = (network ^ self.seed).wrapping_mul(0xd6e8_feb8_6659_fd93);
        let hash = (hash ^ hash >> 32).wrapping_mul(self.seed);
        // The kinds of a network never share a pair, where they would evict each other's counts.
        let pair = &mut pairs[((hash >> 16) as usize + kind as usize) % PAIRS];
        let mark = hash >> 32 << 32 | (unix_s << 20) & SECOND;
        let is = |cell: u64| cell & !COUNT == mark;
        let cell = if is(pair[0]) {
            &mut pair[0]
        } else if is(pair[1]) {
            &mut pair[1]
        } else {
            // Replaces the smaller count of this second. Counts of other seconds are void.
            let count = |cell: u64| if (cell ^ mark) & SECOND == 0 { cell & COUNT } else { 0 };
            let lesser = usize::from(count(pair[1]) < count(pair[0]));
            pair[lesser] = mark;
            &mut pair[lesser]
        };
        // The count cannot overflow into the other bits: no thread sends that many answers in a second.
        *cell += 1;
        let many = *cell & COUNT;
        if self.share.0 != rates.per_s {
            self.share = (rates.per_s, share(rates.per_s, self.threads));
        }
        if many <= self.share.1 { Verdict::Send } else { over(rates, peer, many - self.share.1) }
    }
}

/// The verdict on an answer beyond the limit, unless the network is exempt.
#[cold]
fn over(rates: &Rates, peer: IpAddr, beyond: u64) -> Verdict {
    if rates.allow.iter().any(|network| network.contains(peer)) {
        return Verdict::Send;
    }
    // The first one slips, so that a client barely over the limit is soon asked to use TCP.
    match (beyond - 1).checked_rem(rates.slip.into()) {
        Some(0) => Verdict::Slip,
        _ => Verdict::Drop,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::places::geo::location::Prefix;
    use proptest::prelude::*;

    fn rates(per_s: u32, slip: u32) -> Option<Rates> {
        Some(Rates::new(per_s, slip, 24, 56, vec![Prefix::parse("198.51.100.0/24").unwrap()]))
    }

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    /// How many of `asked` answers are sent, slipped, and dropped.
    fn counts(
        limiter: &mut Limiter,
        rates: &Option<Rates>,
        peer: &str,
        kind: Kind,
        asked: usize,
        at: u64,
    ) -> [usize; 3] {
        let mut counts = [0; 3];
        for _ in 0..asked {
            counts[limiter.count(rates, ip(peer), kind, at) as usize] += 1;
        }
        counts
    }

    #[test]
    fn a_network_gets_its_rate_each_second_and_then_every_second_answer_empty() {
        let (mut limiter, rates) = (Limiter::new(1, 7), rates(10, 2));
        for second in [100, 101, 357] {
            assert_eq!(counts(&mut limiter, &rates, "192.0.2.1", Kind::Data, 30, second), [10, 10, 10]);
            assert_eq!(
                counts(&mut limiter, &rates, "192.0.2.250", Kind::Data, 4, second),
                [0, 2, 2],
                "the same /24"
            );
            assert_eq!(counts(&mut limiter, &rates, "192.0.3.1", Kind::Data, 10, second), [10, 0, 0]);
            assert_eq!(counts(&mut limiter, &rates, "192.0.2.1", Kind::Error, 10, second), [10, 0, 0]);
        }
    }

    #[test]
    fn who_mixes_all_kinds_is_held_to_the_rate_of_each() {
        let kinds = [Kind::Data, Kind::Nothing, Kind::NoSuchName, Kind::Error];
        for chance in 0..100 {
            let (mut limiter, rates) = (Limiter::new(1, chance), rates(10, 0));
            for peer in ["192.0.2.1", "2001:db8::1"] {
                let verdicts = (0..400).map(|at| limiter.count(&rates, ip(peer), kinds[at % 4], 100));
                assert_eq!(verdicts.filter(|verdict| *verdict == Verdict::Send).count(), 40, "{chance}");
            }
        }
    }

    #[test]
    fn ipv6_networks_are_told_apart_by_56_bits() {
        let (mut limiter, rates) = (Limiter::new(1, 7), rates(5, 1));
        assert_eq!(counts(&mut limiter, &rates, "2001:db8:0:1::1", Kind::Data, 7, 1), [5, 2, 0]);
        assert_eq!(counts(&mut limiter, &rates, "2001:db8:0:ff::1", Kind::Data, 2, 1), [0, 2, 0]);
        assert_eq!(counts(&mut limiter, &rates, "2001:db8:0:100::1", Kind::Data, 5, 1), [5, 0, 0]);
    }

    #[test]
    fn threads_share_the_rate_and_slip_0_sends_nothing_more() {
        let (mut limiter, rates) = (Limiter::new(4, 7), rates(20, 0));
        assert_eq!(counts(&mut limiter, &rates, "192.0.2.1", Kind::Data, 20, 1), [12, 0, 8]);
    }

    /// A rate below the number of threads must still permit answers.
    #[test]
    fn a_thread_s_share_is_at_least_one_and_at_most_the_rate() {
        let shares = [(1, 16), (10, 16), (500, 2), (500, 64), (500, 1), (3, 2)]
            .map(|(per_s, threads)| share(per_s, threads));
        assert_eq!(shares, [1, 3, 298, 17, 500, 3]);
    }

    #[test]
    fn who_is_allowed_gets_everything_and_so_does_everybody_without_a_limit() {
        let mut limiter = Limiter::new(1, 7);
        assert_eq!(counts(&mut limiter, &rates(1, 2), "198.51.100.9", Kind::Data, 99, 1), [99, 0, 0]);
        assert_eq!(counts(&mut limiter, &None, "192.0.2.1", Kind::Data, 99, 1), [99, 0, 0]);
        assert_eq!(counts(&mut Limiter::default(), &rates(1, 2), "192.0.2.1", Kind::Data, 99, 1), [99, 0, 0]);
    }

    /// The widest and the narrowest networks are counted without a panic.
    #[test]
    fn networks_may_be_of_any_length() {
        for (ipv4_bits, ipv6_bits) in [(1, 1), (32, 64)] {
            let (mut limiter, rates) =
                (Limiter::new(1, 7), Some(Rates::new(1, 1, ipv4_bits, ipv6_bits, vec![])));
            for peer in ["0.0.0.0", "255.255.255.255", "::", "ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff"] {
                assert_eq!(counts(&mut limiter, &rates, peer, Kind::Data, 2, 1), [1, 1, 0], "{peer}");
            }
        }
    }

    proptest! {
        /// A network below the rate loses no answer, whoever else floods.
        #[test]
        fn who_keeps_to_the_rate_loses_nothing(chance: u64, flood in prop::collection::vec(any::<u32>(), 0..64)) {
            let (mut limiter, rates) = (Limiter::new(1, chance), rates(10, 0));
            for _ in 0..10 {
                for peer in flood.iter().filter(|peer| **peer >> 8 != 0x00c0_0002) {
                    for _ in 0..20 {
                        limiter.count(&rates, IpAddr::V4((*peer).into()), Kind::Data, 5);
                    }
                }
                prop_assert_eq!(limiter.count(&rates, ip("192.0.2.1"), Kind::Data, 5), Verdict::Send);
            }
        }
    }
}
