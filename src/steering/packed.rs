//! Encoding of a compiled policy, so that a start need not compile it again.

use std::net::IpAddr;
use std::sync::Arc;

use super::compile::{Finer, Mapped};
use super::exact::Exact;
use super::idle::IdleRules;
use super::kinds::{AllowedClusters, RankedList};
use super::ranker::{Grain, NO_VANTAGE};
use super::rules::Spread;
use crate::places::cluster::ClusterId;
use crate::places::geo::codec::{BinaryReader, BinaryWriter};
use crate::places::geo::location::Prefix;
use crate::places::geo::prefix_map::PrefixMap;

impl Mapped {
    /// Encodes the compiled policy, for [`unpack`](Mapped::unpack).
    pub fn pack(&self) -> Vec<u8> {
        let mut into = BinaryWriter::default();
        into.0.reserve(self.bytes() + self.bytes() / 8);
        into.write_u32(self.lists.len() as u32);
        for RankedList { clusters, costs_ms, allowed, is_unlocated } in &self.lists {
            into.write_u16(clusters.len() as u16);
            clusters.iter().for_each(|id| into.write_u16(id.0));
            costs_ms.iter().for_each(|ms| into.write_u32(ms.to_bits()));
            into.write_u32(match allowed {
                AllowedClusters::Policy => 0,
                AllowedClusters::Listed => 1,
                AllowedClusters::Rule(index) => index + 2,
            });
            into.write_u8((*is_unlocated).into());
        }
        self.v4.encode(&mut into);
        self.v6.encode(&mut into);
        self.exact.pack(&mut into);
        self.parts.iter().flat_map(|parts| parts.iter()).for_each(|part| into.write_u64(part.to_bits()));
        into.write_bytes(&[self.spread.ipv4, self.spread.ipv6]);
        into.write_u32(self.finer.len() as u32);
        for Finer { prefix, within, followed } in &self.finer {
            pack_prefix(*prefix, &mut into);
            pack_prefix(*within, &mut into);
            into.write_u8((*followed).into());
        }
        let Grain { head, unnamed, gaps } = self.grain;
        into.write_bytes(&[head as u8, unnamed as u8, gaps.into()]);
        self.idle.pack(&mut into);
        // A map without vantages and shares ends here, as maps did before steerdns had either.
        into.write_bytes(&self.vantages);
        if !self.shares.is_empty() {
            let none = if self.vantages.is_empty() { self.lists.len() } else { 0 };
            into.write_bytes(&vec![NO_VANTAGE; none]);
            into.write_bytes(&self.shares);
        }
        into.0
    }

    /// Decodes a compiled policy; `None` where octets are missing or left over.
    pub fn unpack(octets: &[u8]) -> Option<Mapped> {
        let from = &mut BinaryReader(octets);
        let count = from.read_u32()?;
        let lists: Vec<RankedList> = (0..count).map(|_| list(from)).collect::<Option<_>>()?;
        let (v4, v6) = (PrefixMap::decode(from)?, PrefixMap::decode(from)?);
        let exact = Exact::unpack(from)?;
        let mut parts = || (0..count).map(|_| Some(f64::from_bits(from.read_u64()?))).collect::<Option<_>>();
        let parts = [parts()?, parts()?];
        let spread = Spread { ipv4: from.read_u8()?, ipv6: from.read_u8()? };
        let count = from.read_u32()?;
        let mut finer =
            || Some(Finer { prefix: prefix(from)?, within: prefix(from)?, followed: from.read_u8()? != 0 });
        let finer = (0..count).map(|_| finer()).collect::<Option<_>>()?;
        let grain = Grain {
            head: from.read_u8()?.into(),
            unnamed: from.read_u8()?.into(),
            gaps: from.read_u8()? != 0,
        };
        let idle = IdleRules::unpack(from)?;
        let rest = std::mem::take(&mut from.0);
        let is_whole = [0, lists.len(), 2 * lists.len()].contains(&rest.len());
        let (vantages, shares) = rest.split_at_checked(lists.len()).unwrap_or_default();
        let (vantages, shares, divided): (Arc<[u8]>, _, _) = (vantages.into(), shares.into(), None);
        let mapped =
            Mapped { lists, vantages, shares, divided, v4, v6, exact, parts, spread, finer, grain, idle };
        is_whole.then_some(mapped)
    }
}

fn list(from: &mut BinaryReader<'_>) -> Option<RankedList> {
    let len = from.read_u16()?;
    let clusters = (0..len).map(|_| from.read_u16().map(ClusterId)).collect::<Option<_>>()?;
    let costs_ms = (0..len).map(|_| from.read_u32().map(f32::from_bits)).collect::<Option<_>>()?;
    let allowed = match from.read_u32()? {
        0 => AllowedClusters::Policy,
        1 => AllowedClusters::Listed,
        code => AllowedClusters::Rule(code - 2),
    };
    Some(RankedList { clusters, costs_ms, allowed, is_unlocated: from.read_u8()? != 0 })
}

fn pack_prefix(prefix: Prefix, into: &mut BinaryWriter) {
    into.write_u8(prefix.prefix_len());
    match prefix.address() {
        IpAddr::V4(v4) => {
            into.write_u8(4);
            into.write_bytes(&v4.octets());
        }
        IpAddr::V6(v6) => {
            into.write_u8(16);
            into.write_bytes(&v6.octets());
        }
    }
}

fn prefix(from: &mut BinaryReader<'_>) -> Option<Prefix> {
    let bits = from.read_u8()?;
    let address: IpAddr = match from.read_u8()? {
        4 => from.read_array::<4>()?.into(),
        _ => from.read_array::<16>()?.into(),
    };
    Some(Prefix::new_masked(address, bits))
}
