//! Serializes compiled policy maps, so that the next start does not have to compile them again.

use std::net::IpAddr;
use std::sync::Arc;

use super::client_classes::{AllowedClusters, RankedList};
use super::compile::{LongPrefix, PolicyMap};
use super::exact_prefixes::ExactLists;
use super::ranker::ClassGranularity;
use super::rules::SpreadPrefixLen;
use super::unused_rules::UnusedRules;
use crate::topology::cluster::ClusterId;
use crate::topology::geo::codec::{BinaryReader, BinaryWriter, ByteSink};
use crate::topology::geo::location::Prefix;
use crate::topology::geo::prefix_map::PrefixMap;
use crate::topology::geo::prefix_map::merge::{decode_maps, encode_maps};

/// Serializes maps with their fingerprints. A trie that several maps share is written once.
pub fn encode_policy_maps(maps: &[(u128, PolicyMap)], sink: ByteSink<'_>) {
    BinaryWriter::stream(sink, |out| {
        encode_maps(maps.iter().map(|(_, map)| map.v4.clone()), out);
        encode_maps(maps.iter().map(|(_, map)| map.v6.clone()), out);
        for (fingerprint, map) in maps {
            out.write_u128(*fingerprint);
            map.encode(out);
        }
    });
}

/// Deserializes the output of [`encode_policy_maps`]. Returns `None` if it is truncated or has trailing bytes.
pub fn decode_policy_maps(bytes: &[u8]) -> Option<Vec<(u128, PolicyMap)>> {
    let reader = &mut BinaryReader(bytes);
    let prefix_maps = decode_maps(reader)?.into_iter().zip(decode_maps(reader)?);
    let maps = prefix_maps.map(|(v4, v6)| Some((reader.read_u128()?, PolicyMap::decode(reader, v4, v6)?)));
    let maps = maps.collect::<Option<_>>()?;
    reader.0.is_empty().then_some(maps)
}

impl PolicyMap {
    /// Writes everything except the prefix maps.
    fn encode(&self, out: &mut BinaryWriter) {
        out.write_u32(self.lists.len() as u32);
        for list in &self.lists {
            let RankedList {
                clusters,
                costs_ms,
                path_ms,
                allowed,
                is_unlocated,
                has_overflow_cdn,
                unreachable_count,
                tiers,
            } = list;
            out.write_u16(clusters.len() as u16);
            clusters.iter().for_each(|id| out.write_u16(id.0));
            costs_ms.iter().chain(path_ms).for_each(|ms| out.write_u32(ms.to_bits()));
            out.write_u32(match allowed {
                AllowedClusters::Policy => 0,
                AllowedClusters::Listed => 1,
                AllowedClusters::Rule(index) => index + 2,
            });
            out.write_u8((*is_unlocated).into());
            out.write_u8((*has_overflow_cdn).into());
            out.write_u16(*unreachable_count);
            out.write_u16(tiers.len() as u16);
            out.write_bytes(tiers);
        }

        self.exact.encode(out);
        self.list_weights
            .iter()
            .flat_map(|weights| weights.iter())
            .for_each(|weight| out.write_u64(weight.to_bits()));
        out.write_bytes(&[self.spread.ipv4, self.spread.ipv6]);

        out.write_u32(self.long_prefixes.len() as u32);
        for LongPrefix { prefix, subnet, applies_to_subnet } in &self.long_prefixes {
            encode_prefix(*prefix, out);
            encode_prefix(*subnet, out);
            out.write_u8((*applies_to_subnet).into());
        }

        let ClassGranularity { head_len, min_unlisted, compare_gaps } = self.granularity;
        out.write_bytes(&[head_len as u8, min_unlisted as u8, compare_gaps.into()]);
        self.unused_rules.encode(out);
        for per_list in [&self.vantages, &self.shares] {
            out.write_u32(per_list.len() as u32);
            out.write_bytes(per_list);
        }
    }

    /// Reads what `encode` wrote. Returns `None` if the input is truncated.
    fn decode(reader: &mut BinaryReader<'_>, v4: PrefixMap, v6: PrefixMap) -> Option<PolicyMap> {
        let count = reader.read_u32()?;
        let lists: Vec<RankedList> = (0..count).map(|_| decode_list(reader)).collect::<Option<_>>()?;
        let exact = ExactLists::decode(reader)?;

        let mut decode_weights =
            || (0..count).map(|_| Some(f64::from_bits(reader.read_u64()?))).collect::<Option<_>>();
        let list_weights = [decode_weights()?, decode_weights()?];
        let spread = SpreadPrefixLen { ipv4: reader.read_u8()?, ipv6: reader.read_u8()? };

        let count = reader.read_u32()?;
        let mut decode_long_prefix = || {
            Some(LongPrefix {
                prefix: decode_prefix(reader)?,
                subnet: decode_prefix(reader)?,
                applies_to_subnet: reader.read_u8()? != 0,
            })
        };
        let long_prefixes = (0..count).map(|_| decode_long_prefix()).collect::<Option<_>>()?;

        let granularity = ClassGranularity {
            head_len: reader.read_u8()?.into(),
            min_unlisted: reader.read_u8()?.into(),
            compare_gaps: reader.read_u8()? != 0,
        };
        let unused_rules = UnusedRules::decode(reader)?;

        let mut decode_per_list = || {
            let len = reader.read_u32()?;
            reader.read_bytes(len as usize).map(Arc::<[u8]>::from)
        };
        let vantages = decode_per_list()?;
        let shares = decode_per_list()?;

        Some(PolicyMap {
            lists,
            vantages,
            shares,
            split: None,
            v4,
            v6,
            exact,
            list_weights,
            spread,
            long_prefixes,
            granularity,
            unused_rules,
        })
    }
}

fn decode_list(reader: &mut BinaryReader<'_>) -> Option<RankedList> {
    let len = reader.read_u16()?;
    let clusters = (0..len).map(|_| reader.read_u16().map(ClusterId)).collect::<Option<_>>()?;
    let mut read_costs = || (0..len).map(|_| reader.read_u32().map(f32::from_bits)).collect::<Option<_>>();
    let costs_ms = read_costs()?;
    let path_ms = read_costs()?;
    let allowed = match reader.read_u32()? {
        0 => AllowedClusters::Policy,
        1 => AllowedClusters::Listed,
        code => AllowedClusters::Rule(code - 2),
    };
    let is_unlocated = reader.read_u8()? != 0;
    let has_overflow_cdn = reader.read_u8()? != 0;
    let unreachable_count = reader.read_u16()?;
    let tier_count = reader.read_u16()?;
    let tiers = reader.read_bytes(tier_count.into())?.into();
    Some(RankedList {
        clusters,
        costs_ms,
        path_ms,
        allowed,
        is_unlocated,
        has_overflow_cdn,
        unreachable_count,
        tiers,
    })
}

/// Writes the prefix length, the address length in bytes (4 or 16), and the address.
fn encode_prefix(prefix: Prefix, out: &mut BinaryWriter) {
    out.write_u8(prefix.prefix_len());
    match prefix.address() {
        IpAddr::V4(v4) => {
            out.write_u8(4);
            out.write_bytes(&v4.octets());
        }
        IpAddr::V6(v6) => {
            out.write_u8(16);
            out.write_bytes(&v6.octets());
        }
    }
}

fn decode_prefix(reader: &mut BinaryReader<'_>) -> Option<Prefix> {
    let prefix_len = reader.read_u8()?;
    let address: IpAddr = match reader.read_u8()? {
        4 => reader.read_array::<4>()?.into(),
        _ => reader.read_array::<16>()?.into(),
    };
    Some(Prefix::new_masked(address, prefix_len))
}
