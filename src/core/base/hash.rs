//! A hash that is the same in every version and on every server.

/// Applies the output function of SplitMix64, a pseudorandom bijection on 64 bits (Steele, Lea, Flood: "Fast
/// Splittable Pseudorandom Number Generators", OOPSLA 2014, with the constants of Stafford's Mix13).
#[inline]
pub(crate) fn splitmix64(mut z: u64) -> u64 {
    z = (z ^ z >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ z >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ z >> 31
}
