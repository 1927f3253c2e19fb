//! Shares: which part of the clients gets which clusters first, whichever is nearest.
//!
//! A fixed hash of a client's network assigns it to one of 1000 parts ([`part`](super::slots::part)). A share gives each group of clusters a
//! range of them, in the order of the file, so a client stays at its cluster, and a change from 90 and 10 to 80 and 20 moves only the tenth
//! between. The other clusters follow in the client's list, for when all of the group are down.

use std::ops::Range;
use std::sync::Arc;

use super::compile::Mapped;
use super::kinds::RankedList;
use super::slots::PARTS;
use crate::places::cluster::ClusterId;

/// An index into [`Policy::shares`](super::rules::Policy::shares).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ShareId(pub u8);

/// The most shares of a policy: its own, and those of its rules.
pub const SHARES_MAX: usize = 255;

/// A division of clients among groups of clusters.
#[derive(Clone, Debug, PartialEq)]
pub struct Share {
    /// The groups that have any parts, in the order of the file. Their parts follow one another and are all of 0..1000.
    pub groups: Vec<ShareGroup>,
}

/// Clusters that a part of the clients gets first, the nearest of them first.
#[derive(Clone, Debug, PartialEq)]
pub struct ShareGroup {
    /// The group's name in the file: a cluster, a region, or `own`.
    pub name: Arc<str>,
    /// The clusters.
    pub clusters: Vec<ClusterId>,
    /// The parts of the clients.
    pub parts: Range<u16>,
}

impl Share {
    /// The group of a part.
    pub fn group(&self, part: u16) -> Option<&ShareGroup> {
        self.groups.iter().find(|group| group.parts.contains(&part))
    }
}

/// How the clients of one undivided list are divided: ranges of parts, and the list of each.
type Parts = Box<[(Range<u16>, u32)]>;

/// The ranked lists of a map whose clients are divided by shares.
#[derive(Clone, Debug, PartialEq)]
pub struct Divided {
    /// For each list of the undivided map, the division of its clients; empty where they are not divided.
    lists: Box<[Parts]>,
    /// [`Mapped::parts`] and [`Mapped::vantages`] of the undivided map.
    parts: [Arc<[f64]>; 2],
    vantages: Arc<[u8]>,
}

impl Mapped {
    /// Divides the clients of the lists: adds a list for each group of a share. The undivided lists stay, without
    /// clients, so that [`undivided`](Mapped::undivided) can restore them.
    pub(super) fn divided(mut self, shares: &[Share]) -> Mapped {
        if shares.is_empty() {
            return self;
        }
        let undivided = self.lists.len();
        let mut parts = self.parts.each_ref().map(|parts| parts.to_vec());
        let mut vantages = self.vantages.to_vec();
        let of_list = |number: usize| {
            // `NO_SHARE` is beyond all shares.
            let share = self.shares.get(number).and_then(|id| shares.get(usize::from(*id)));
            let Some(share) = share else { return Box::default() };
            let whole = self.parts.each_ref().map(|parts| parts.get(number).copied().unwrap_or(0.0));
            let lists = share.groups.iter().map(|group| {
                let list = led_by(&self.lists[number], &group.clusters);
                self.lists.push(list);
                for (parts, whole) in parts.iter_mut().zip(whole) {
                    parts.push(whole * share_of(&group.parts));
                }
                vantages.extend(self.vantages.get(number));
                (group.parts.clone(), (self.lists.len() - 1) as u32)
            });
            let lists: Box<[_]> = lists.collect();
            parts.iter_mut().for_each(|parts| parts[number] = 0.0);
            lists
        };
        let lists = (0..undivided).map(of_list).collect();
        let parts = std::mem::replace(&mut self.parts, parts.map(Into::into));
        let vantages = std::mem::replace(&mut self.vantages, vantages.into());
        self.divided = Some(Arc::new(Divided { lists, parts, vantages }));
        self
    }

    /// The map before its clients were divided.
    pub(super) fn undivided(&self) -> Mapped {
        let mut mapped = self.clone();
        if let Some(divided) = mapped.divided.take() {
            mapped.lists.truncate(divided.lists.len());
            (mapped.parts, mapped.vantages) = (divided.parts.clone(), Arc::clone(&divided.vantages));
        }
        mapped
    }

    /// The ranked list of a client whose tile has this `list`. `part` is computed only where clients are divided.
    #[inline]
    pub fn list_for(&self, list: u32, part: impl FnOnce() -> u16) -> u32 {
        match &self.divided {
            None => list,
            Some(divided) => {
                let (lists, part) = (&divided.lists[list as usize], part());
                lists.iter().find(|(parts, _)| parts.contains(&part)).map_or(list, |(_, own)| *own)
            }
        }
    }

    /// The ranked lists of the clients whose tiles have this `list`, with the parts of the clients who have each.
    pub fn lists_of(&self, list: u32) -> impl Iterator<Item = (Range<u16>, u32)> {
        let divided = self.divided.as_ref().map_or(&[][..], |divided| &divided.lists[list as usize]);
        let whole = divided.is_empty().then_some((0..PARTS, list));
        divided.iter().cloned().chain(whole)
    }
}

/// A range of parts as a share of all clients: 0..=1.
pub fn share_of(parts: &Range<u16>) -> f64 {
    f64::from(parts.end - parts.start) / f64::from(PARTS)
}

/// The list with these clusters first, both halves in their old order. Where a cluster stands before a cheaper one, its
/// cost is lowered to that of the cheaper one, as for clusters that a rule prefers: otherwise any penalty would sort
/// the list anew, and send clients back.
fn led_by(list: &RankedList, clusters: &[ClusterId]) -> RankedList {
    let ranked = || list.clusters.iter().copied().zip(list.costs_ms.iter().copied());
    let (first, rest): (Vec<_>, Vec<_>) = ranked().partition(|(id, _)| clusters.contains(id));
    let mut all: Vec<(ClusterId, f32)> = first.into_iter().chain(rest).collect();
    for rank in (1..all.len()).rev() {
        all[rank - 1].1 = all[rank - 1].1.min(all[rank].1);
    }
    RankedList {
        clusters: all.iter().map(|(id, _)| *id).collect(),
        costs_ms: all.iter().map(|(_, ms)| *ms).collect(),
        ..*list
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::places::geo::prefix_map::PrefixMap;
    use crate::steering::rules::Spread;

    fn ids(ids: &[u16]) -> Vec<ClusterId> {
        ids.iter().copied().map(ClusterId).collect()
    }

    fn share(groups: &[(&[u16], Range<u16>)]) -> Share {
        let group = |(clusters, parts): &(&[u16], Range<u16>)| ShareGroup {
            name: "group".into(),
            clusters: ids(clusters),
            parts: parts.clone(),
        };
        Share { groups: groups.iter().map(group).collect() }
    }

    /// A map with one list, `0 1 2 3` at 10, 20, 30 and 40 ms, whose clients have the first share.
    fn mapped() -> Mapped {
        let list = RankedList {
            clusters: ids(&[0, 1, 2, 3]).into(),
            costs_ms: [10.0, 20.0, 30.0, 40.0].into(),
            ..RankedList::default()
        };
        let everywhere = Mapped::everywhere(ClusterId(0), Spread::default(), &PrefixMap::new_zeroed());
        Mapped { lists: vec![list], shares: [0].into(), ..everywhere }
    }

    #[test]
    fn each_part_gets_its_clusters_first_and_the_others_behind() {
        let divided = mapped().divided(&[share(&[(&[0, 1], 0..900), (&[3, 2], 900..1000)])]);
        let of = |part| &divided.lists[divided.list_for(0, || part) as usize];
        assert_eq!(
            (&*of(899).clusters, &*of(900).clusters),
            (&ids(&[0, 1, 2, 3])[..], &ids(&[2, 3, 0, 1])[..])
        );
        assert_eq!(*of(900).costs_ms, [10.0, 10.0, 10.0, 20.0], "none costs more than those behind it");
        let all: Vec<_> = divided
            .lists_of(0)
            .map(|(parts, list)| (share_of(&parts), divided.parts[0][list as usize]))
            .collect();
        assert_eq!(all, [(0.9, 0.9), (0.1, 0.1)]);
        let again = divided.undivided();
        assert_eq!((again.lists.len(), &*again.parts[0], again.divided.is_none()), (1, &[1.0][..], true));
    }

    #[test]
    fn a_step_from_ten_to_twenty_percent_moves_only_the_tenth_between() {
        let first = |own: u16, part: u16| {
            let divided = mapped().divided(&[share(&[(&[0, 1, 2], 0..own), (&[3], own..1000)])]);
            divided.lists[divided.list_for(0, || part) as usize].clusters[0]
        };
        let moved: Vec<u16> = (0..1000).filter(|part| first(900, *part) != first(800, *part)).collect();
        assert_eq!((moved.len(), moved[0]), (100, 800));
    }
}
