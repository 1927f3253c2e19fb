//! A seeded random number generator for reproducible tests (SplitMix64; Steele, Lea and Flood 2014).

/// A SplitMix64 generator.
#[derive(Clone, Debug)]
pub struct SeededRng(u64);

impl SeededRng {
    /// Creates a generator. The same seed always produces the same sequence.
    pub fn new(seed: u64) -> SeededRng {
        SeededRng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x5eed)
    }

    /// Creates a generator from its raw state. Unlike [`new`](SeededRng::new), does not scramble the value.
    pub const fn from_state(state: u64) -> SeededRng {
        SeededRng(state)
    }

    /// Returns an independent generator, seeded from this one.
    pub fn fork(&mut self) -> SeededRng {
        SeededRng(self.next_u64_below(u64::MAX))
    }

    /// Returns the next random number.
    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }

    /// Returns a random number in `0..end`.
    pub fn next_u64_below(&mut self, end: u64) -> u64 {
        self.next_u64() % end
    }

    /// Returns a random index in `0..n`.
    pub fn next_below(&mut self, n: usize) -> usize {
        self.next_u64_below(n as u64) as usize
    }

    /// Returns `true` with a probability of `percent` percent.
    pub fn next_bool(&mut self, percent: usize) -> bool {
        self.next_below(100) < percent
    }

    /// Returns a random element of `items`.
    pub fn choose<'a, T: ?Sized>(&mut self, items: &[&'a T]) -> &'a T {
        items[self.next_below(items.len())]
    }

    /// Shuffles a slice.
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for i in (1..items.len()).rev() {
            items.swap(i, self.next_below(i + 1));
        }
    }
}
