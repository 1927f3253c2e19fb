//! Hashes a client's network to one of 64 slots, which divide a policy's clients evenly.
//!
//! Six more bits of the hash divide each slot into 64 node slots, which select the nodes within a cluster. A
//! second hash of the same network selects one of 1000 buckets, for traffic shares between clusters. Both
//! hashes must never change, so that nameservers of different versions agree. See docs/design.md, "Slots and
//! shares".
//!
//! The input is the client subnet, truncated to the ECS scope, or else the resolver's /24 or /48 prefix. Both
//! hashes use the SplitMix64 output function without a seed.

use std::net::IpAddr;

use crate::base::hash::splitmix64;

/// The number of slots, so that a mask of them fits a `u64`.
pub const SLOTS: u8 = 64;
/// The number of node slots: 32 for each address of the largest pool.
pub const NODE_SLOTS: u16 = 4096;
/// The prefix length of a resolver's IPv4 address that determines its slot if a query has no client subnet.
pub(crate) const RESOLVER_PREFIX_LEN_V4: u8 = 24;
/// The prefix length of a resolver's IPv6 address that determines its slot if a query has no client subnet.
pub(crate) const RESOLVER_PREFIX_LEN_V6: u8 = 48;

/// Hashes the first `prefix_len` bits (at most 32) of an IPv4 address to a node slot.
#[inline]
pub(crate) fn node_slot_v4(address: u32, prefix_len: u8) -> u16 {
    hash_to_node_slot(mask_to_prefix(u64::from(address) << 32, prefix_len.min(32)) ^ 4)
}

/// Hashes the first `prefix_len` bits (at most 64) of an IPv6 address, given as its upper 64 bits, to a node
/// slot.
#[inline]
pub(crate) fn node_slot_v6(upper: u64, prefix_len: u8) -> u16 {
    hash_to_node_slot(mask_to_prefix(upper, prefix_len) ^ 6)
}

/// Hashes a resolver's /24 or /48 to a node slot, for a query that has no client subnet.
#[inline]
pub(crate) fn node_slot_for_resolver(address: IpAddr) -> u16 {
    match address {
        IpAddr::V4(v4) => node_slot_v4(v4.into(), RESOLVER_PREFIX_LEN_V4),
        IpAddr::V6(v6) => node_slot_v6((u128::from(v6) >> 64) as u64, RESOLVER_PREFIX_LEN_V6),
    }
}

/// Returns the slot that contains a node slot.
#[inline]
pub(crate) fn slot_of(node_slot: u16) -> u8 {
    node_slot as u8 % SLOTS
}

/// The number of buckets that shares divide clients into; each is 0.1%.
pub const SHARE_BUCKETS: u16 = 1000;

/// Hashes the first `prefix_len` bits of an address to a bucket, 0..1000.
pub(crate) fn share_bucket(address: IpAddr, prefix_len: u8) -> u16 {
    let key = match address {
        IpAddr::V4(v4) => mask_to_prefix(u64::from(u32::from(v4)) << 32, prefix_len.min(32)) ^ 4,
        IpAddr::V6(v6) => mask_to_prefix((u128::from(v6) >> 64) as u64, prefix_len) ^ 6,
    };
    // Inverting the key makes the bucket independent of the slot.
    ((u128::from(splitmix64(!key)) * u128::from(SHARE_BUCKETS)) >> 64) as u16
}

/// Hashes a resolver's network to a bucket, 0..1000, for a query that has no client subnet.
pub(crate) fn share_bucket_for_resolver(address: IpAddr) -> u16 {
    share_bucket(address, if address.is_ipv4() { RESOLVER_PREFIX_LEN_V4 } else { RESOLVER_PREFIX_LEN_V6 })
}

/// Hashes `key`, which identifies a client's network. The top six bits of the hash become the slot.
#[inline]
fn hash_to_node_slot(key: u64) -> u16 {
    splitmix64(key).rotate_left(SLOTS.ilog2()) as u16 % NODE_SLOTS
}

/// Clears all but the first `prefix_len` bits of `key`, the leading 64 bits of an IP address.
#[inline]
fn mask_to_prefix(key: u64, prefix_len: u8) -> u64 {
    key & !u64::MAX.checked_shr(u32::from(prefix_len)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slot_for(address: &str, prefix_len: u8) -> u16 {
        match address.parse().unwrap() {
            IpAddr::V4(v4) => node_slot_v4(v4.into(), prefix_len),
            IpAddr::V6(v6) => node_slot_v6((u128::from(v6) >> 64) as u64, prefix_len),
        }
    }

    /// Golden values. If this fails, nameservers of different versions would disagree.
    #[test]
    fn slots_are_stable_across_versions() {
        let golden = [
            ("0.0.0.0", 1, 45),
            ("192.0.2.0", 24, 22),
            ("198.51.100.0", 24, 11),
            ("203.0.113.0", 24, 0),
            ("203.0.0.0", 16, 28),
            ("::", 1, 52),
            ("2001:db8::", 32, 6),
            ("2001:db8::", 40, 6),
            ("2001:db8:1::", 48, 22),
            ("2001:db8:1:200::", 56, 11),
        ];
        for (address, prefix_len, slot) in golden {
            assert_eq!(slot_of(slot_for(address, prefix_len)), slot, "{address}/{prefix_len}");
        }
        assert_eq!([slot_for("192.0.2.0", 24), slot_for("2001:db8::", 40)], [1430, 3014]);
    }

    /// Golden values. If this fails, nameservers of different versions would disagree.
    #[test]
    fn buckets_are_stable_across_versions() {
        let networks = [("192.0.2.0", 24), ("198.51.100.0", 24), ("203.0.0.0", 16), ("2001:db8::", 40)];
        let buckets =
            networks.map(|(address, prefix_len)| share_bucket(address.parse().unwrap(), prefix_len));
        assert_eq!(buckets, [621, 275, 465, 787]);
    }

    #[test]
    fn buckets_are_uniform_and_independent_of_slots() {
        let mut tenths = [[0u32; 10]; SLOTS as usize];
        for network in 0..1u32 << 20 {
            let address = network << 12;
            let tenth = share_bucket(IpAddr::V4(address.into()), 20) / 100;
            tenths[usize::from(slot_of(node_slot_v4(address, 20)))][usize::from(tenth)] += 1;
        }
        let mean = f64::from(1 << 20) / 640.0;
        for (slot, tenths) in tenths.iter().enumerate() {
            let deviation = tenths.iter().map(|count| (f64::from(*count) - mean).abs() / mean.sqrt());
            assert!(deviation.fold(0.0, f64::max) < 4.5, "slot {slot}: {tenths:?}");
        }
    }

    #[test]
    fn host_bits_do_not_affect_the_slot() {
        assert_eq!(slot_for("192.0.2.77", 24), slot_for("192.0.2.0", 24));
        assert_eq!(slot_for("2001:db8:1:2ff::1", 56), slot_for("2001:db8:1:200::", 56));
        assert_eq!(node_slot_for_resolver("192.0.2.53".parse().unwrap()), slot_for("192.0.2.0", 24));
        assert_eq!(node_slot_for_resolver("2001:db8:1:2::53".parse().unwrap()), slot_for("2001:db8:1::", 48));
    }

    #[test]
    fn networks_are_spread_evenly_over_the_slots() {
        for prefix_len in [16, 20] {
            let mut clients = [0u32; SLOTS as usize];
            for network in 0..1u32 << prefix_len {
                clients
                    [usize::from(slot_of(node_slot_v4(network << (32 - prefix_len), prefix_len as u8)))] += 1;
            }
            let mean = f64::from(1 << (prefix_len - 6));
            for (slot, &count) in clients.iter().enumerate() {
                let deviation = (f64::from(count) - mean).abs() / mean.sqrt();
                assert!(
                    deviation < 4.5,
                    "slot {slot} of /{prefix_len}: {count} networks, {deviation} standard deviations off"
                );
            }
        }
    }
}
