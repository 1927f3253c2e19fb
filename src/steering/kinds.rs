//! Kinds of clients that a policy can distinguish, and the ranked lists that they share.

use hashbrown::HashMap;

use super::marks::Marks;
use super::pieces::{Piece, each_piece};
use super::ranker::{Class, Grain, Ranker, Weighed};
use crate::base::parallel::join;
use crate::places::cluster::{ClusterId, IpFamily};
use crate::places::geo::location::GeoLocation;
use crate::places::geo::location_table::LocationTable;

/// The most ranked lists of a policy. Where clients would need more, they are classed more coarsely. Only the coarsest grain may
/// exceed this, since its lists cannot be merged any further.
pub const LISTS_MAX: usize = 65_535;
/// The most entries of all ranked lists of a policy together (24 MiB); enforced like [`LISTS_MAX`].
pub const LIST_ENTRIES_MAX: usize = 1 << 22;

/// Clusters of one list, best first.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RankedList {
    /// The clusters.
    pub clusters: Box<[ClusterId]>,
    /// The clusters' costs in ms, as means over the list's clients; ascending.
    pub costs_ms: Box<[f32]>,
    /// The clusters that the list's clients may use in any address family.
    pub allowed: AllowedClusters,
    /// Whether the order is only the default one, because no location, rule or measurement applies to the list's clients. Never set
    /// in a map that gives all clients the same order.
    pub is_unlocated: bool,
}

/// The clusters that a client may use. A ranked list has only those of them with addresses in its own family.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum AllowedClusters {
    /// All clusters of the policy.
    #[default]
    Policy,
    /// The clusters of the list: an `only` rule applies, and all of its clusters have the list's family.
    Listed,
    /// The clusters of the `only` rule with this index, some of which lack the list's family.
    Rule(u32),
}

/// The kind of places that no address has.
const NO_KIND: u32 = u32::MAX;

/// The kinds of clients that a policy can distinguish: one for each combination of place and mark. Places that look equal to
/// the policy stay separate, since finding them takes longer than ranking each.
pub(super) struct Kinds<'a> {
    places: &'a [GeoLocation],
    /// Place, mark, and number of pieces of each kind.
    kinds: Vec<(u32, u32, u32)>,
    of: Numbers,
}

/// A number for each piece: its kind or its list.
pub(super) struct Numbers {
    /// By place, for pieces without a mark.
    unmarked: Vec<u32>,
    /// By place and mark.
    marked: HashMap<(u32, u32), u32>,
}

impl Numbers {
    /// The number of a piece.
    #[inline]
    pub(super) fn of(&self, piece: Piece) -> u32 {
        match piece.mark {
            0 => self.unmarked[piece.place as usize],
            mark => self.marked[&(piece.place, mark)],
        }
    }

    /// Counts the pieces of a family by place and mark.
    fn counted(family: IpFamily, places: &LocationTable, marks: &Marks) -> Numbers {
        let mut counts = Numbers { unmarked: vec![0; places.locations.len()], marked: HashMap::default() };
        each_piece(family, places, marks, |piece| {
            let count = match piece.mark {
                0 => &mut counts.unmarked[piece.place as usize],
                mark => counts.marked.entry((piece.place, mark)).or_insert(0),
            };
            *count = count.saturating_add(1);
        });
        counts
    }
}

impl<'a> Kinds<'a> {
    /// Collects the kinds of all pieces.
    pub(super) fn new(places: &'a LocationTable, marks: &Marks) -> Kinds<'a> {
        let counted = |family| move || Numbers::counted(family, places, marks);
        let (v4, v6) = join(counted(IpFamily::V4), counted(IpFamily::V6));
        let mut kinds: Vec<(u32, u32, u32)> = Vec::with_capacity(places.locations.len());
        let mut kind = |place: u32, mark: u32, pieces: u32| {
            kinds.push((place, mark, pieces));
            u32::try_from(kinds.len() - 1).expect("fewer kinds than pieces")
        };
        let mut unmarked = v4.unmarked;
        for ((place, pieces), of_v6) in (0..).zip(&mut unmarked).zip(v6.unmarked) {
            let all = pieces.saturating_add(of_v6);
            *pieces = if all > 0 { kind(place, 0, all) } else { NO_KIND };
        }
        let mut marked = v4.marked;
        for (of, pieces) in v6.marked {
            let all = marked.entry(of).or_insert(0);
            *all = all.saturating_add(pieces);
        }
        let mut all: Vec<_> = marked.iter_mut().collect();
        all.sort_unstable_by_key(|(of, _)| **of);
        for (&(place, mark), pieces) in all {
            *pieces = kind(place, mark, *pieces);
        }
        Kinds { places: &places.locations, kinds, of: Numbers { unmarked, marked } }
    }

    /// Replaces each piece's kind by that kind's list.
    pub(super) fn lists(self, list_of: &[u32]) -> Numbers {
        let list = |kind: &mut u32| *kind = list_of.get(*kind as usize).copied().unwrap_or(NO_KIND);
        let mut numbers = self.of;
        numbers.unmarked.iter_mut().for_each(list);
        numbers.marked.values_mut().for_each(list);
        numbers
    }

    /// Ranks all kinds: returns the ranked lists, and the list of each kind.
    pub(super) fn ranked(&self, ranker: &Ranker<'_>, marks: &Marks, candidates: usize) -> Ranked {
        let most = LISTS_MAX.min(LIST_ENTRIES_MAX / candidates.max(1));
        let [finer @ .., coarsest] = Grain::ALL;
        let tried = finer.into_iter().find_map(|grain| self.classed(ranker, marks, grain, most));
        tried.unwrap_or_else(|| {
            self.classed(ranker, marks, coarsest, usize::MAX).expect("as many as there are kinds")
        })
    }

    /// Ranks all kinds with classes of one `grain`; `None` where there would be more than `most` lists.
    fn classed(&self, ranker: &Ranker<'_>, marks: &Marks, grain: Grain, most: usize) -> Option<Ranked> {
        let classed = |kinds| move || Classed::new(ranker, marks, grain, self.places, kinds, most);
        let (first, second) = self.kinds.split_at(self.kinds.len() / 2);
        let (first, second) = join(classed(first), classed(second));
        let (mut first, second) = (first?, second?);
        first.extend(second);
        if first.sums.len() > most {
            return None;
        }
        let vantages = first.sums.iter().map(|sum| sum.class.vantage).collect();
        let shares: Vec<u8> = first.sums.iter().map(|sum| sum.class.share).collect();
        let mut lists: Vec<RankedList> = first.sums.into_iter().map(|sum| sum.list(ranker)).collect();
        let has_one_order = lists.iter().all(|list| list.clusters == lists[0].clusters);
        if has_one_order && shares.iter().all(|share| *share == shares[0]) {
            lists.iter_mut().for_each(|list| list.is_unlocated = false);
        }
        Some(Ranked { lists, vantages, shares, list_of: first.list_of, grain, applied: first.applied })
    }

    /// Place and mark of each kind.
    pub(super) fn all(&self) -> impl Iterator<Item = (&'a GeoLocation, u32)> {
        self.kinds.iter().map(|&(place, mark, _)| (&self.places[place as usize], mark))
    }
}

/// The ranked lists that kinds of clients share.
pub(super) struct Ranked {
    pub(super) lists: Vec<RankedList>,
    /// The vantage to which each list's clients belong.
    pub(super) vantages: Vec<u8>,
    /// The share that divides each list's clients; [`NO_SHARE`](super::ranker::NO_SHARE): none.
    pub(super) shares: Vec<u8>,
    /// Each kind's list.
    pub(super) list_of: Vec<u32>,
    /// How finely clients were classed.
    pub(super) grain: Grain,
    /// Whether each rule applies to any client.
    pub(super) applied: Vec<bool>,
}

/// Ranked lists under construction, and the list of each kind.
struct Classed {
    classes: HashMap<Class, u32>,
    sums: Vec<Sum>,
    list_of: Vec<u32>,
    /// Whether each rule applies to any of these kinds.
    applied: Vec<bool>,
}

impl Classed {
    /// `None` where there would be more than `most` classes.
    fn new(
        ranker: &Ranker<'_>,
        marks: &Marks,
        grain: Grain,
        places: &[GeoLocation],
        kinds: &[(u32, u32, u32)],
        most: usize,
    ) -> Option<Classed> {
        let list_of = Vec::with_capacity(kinds.len());
        let applied = vec![false; ranker.rules()];
        let mut classed = Classed { classes: HashMap::default(), sums: Vec::new(), list_of, applied };
        let (mut weighed, mut class) = (Weighed::default(), Class::default());
        // Clients of one place are neighbours here, and share their costs unless their own networks were measured.
        let (mut weighed_at, mut weights) = (None, HashMap::default());
        for &(at, mark, pieces) in kinds {
            let (place, mark) = (&places[at as usize], &marks.known[mark as usize]);
            if weighed_at != Some(at) || !mark.rows.is_empty() {
                classed.add(ranker, &weighed, &mut weights);
                ranker.weigh(place, mark, &mut weighed);
                weighed_at = mark.rows.is_empty().then_some(at);
            } else {
                ranker.sort(&mut weighed);
            }
            let rule = ranker.rule(place, mark);
            rule.into_iter().for_each(|rule| classed.applied[rule] = true);
            ranker.class(rule, &mut weighed, grain, &mut class);
            let list = classed.list(&class, || ranker.order(&class));
            if classed.sums.len() > most {
                return None;
            }
            *weights.entry(list).or_insert(0.0) += f64::from(pieces);
            classed.list_of.push(list);
        }
        classed.add(ranker, &weighed, &mut weights);
        Some(classed)
    }

    /// Adds clients with equal costs to the sums of their lists.
    fn add(&mut self, ranker: &Ranker<'_>, weighed: &Weighed, weights: &mut HashMap<u32, f64>) {
        let mut costs = Vec::new();
        for (list, weight) in weights.drain() {
            let sum = &mut self.sums[list as usize];
            ranker.costs(&sum.class, &sum.order, weighed, &mut costs);
            sum.add(weight, costs.iter().map(|cost| cost * weight));
        }
    }

    /// The list of a class; creates it where the class is new.
    fn list(&mut self, class: &Class, order: impl FnOnce() -> Vec<usize>) -> u32 {
        if let Some(&list) = self.classes.get(class) {
            return list;
        }
        let list = u32::try_from(self.sums.len()).expect("fewer classes than kinds");
        let order = order();
        let costs_ms = vec![0.0; order.len()];
        self.classes.insert(class.clone(), list);
        self.sums.push(Sum { class: class.clone(), order, costs_ms, pieces: 0.0 });
        list
    }

    /// Appends the results for the kinds that follow.
    fn extend(&mut self, other: Classed) {
        let lists: Vec<u32> = other
            .sums
            .into_iter()
            .map(|sum| {
                let list = self.list(&sum.class, || sum.order);
                self.sums[list as usize].add(sum.pieces, sum.costs_ms);
                list
            })
            .collect();
        self.list_of.extend(other.list_of.iter().map(|&list| lists[list as usize]));
        self.applied.iter_mut().zip(other.applied).for_each(|(own, other)| *own |= other);
    }
}

/// A ranked list under construction: sums of its clients' costs.
struct Sum {
    class: Class,
    order: Vec<usize>,
    costs_ms: Vec<f64>,
    pieces: f64,
}

impl Sum {
    fn add(&mut self, pieces: f64, costs_ms: impl IntoIterator<Item = f64>) {
        self.pieces += pieces;
        for (sum, cost) in self.costs_ms.iter_mut().zip(costs_ms) {
            *sum += cost;
        }
    }

    fn list(self, ranker: &Ranker<'_>) -> RankedList {
        RankedList {
            clusters: self.order.into_iter().map(|position| ranker.cluster(position)).collect(),
            costs_ms: self.costs_ms.into_iter().map(|sum| (sum / self.pieces) as f32).collect(),
            allowed: self.class.allowed,
            is_unlocated: self.class.is_unlocated,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::places::geo::location::GeoPoint;
    use crate::places::geo::location_table::LocationRange;
    use crate::steering::marks::tests::{policy, rule_for};
    use crate::steering::rank::tests::{id, world};
    use crate::steering::rules::Order;

    /// Places all over the globe, each with its own stretch.
    fn globe() -> LocationTable {
        let grid = (-8..=8).flat_map(|lat| {
            (-17..=17).map(move |lon| GeoPoint::new(f64::from(lat) * 10.0, f64::from(lon) * 10.0))
        });
        let on_grid = grid.map(|point| GeoLocation { point, ..GeoLocation::default() });
        let known: Vec<GeoLocation> = [GeoLocation::default()].into_iter().chain(on_grid).collect();
        let count = known.len() as u32;
        let v4 = (0..count).map(|place| LocationRange { start: place << 12, location_id: place }).collect();
        LocationTable { locations: known, v4: Vec::into(v4), v6: Vec::new().into() }
    }

    #[test]
    fn where_lists_would_be_too_many_clients_are_classed_more_coarsely() {
        let (policy, world, places) = (policy(6), world(), globe());
        let ranker = Ranker::new(&policy, &policy.clusters, &world);
        let marks = Marks::new(&policy);
        let kinds = Kinds::new(&places, &marks);
        let lists = |grain, most| kinds.classed(&ranker, &marks, grain, most);
        let counts: Vec<usize> =
            Grain::ALL[..4].iter().map(|&grain| lists(grain, LISTS_MAX).unwrap().lists.len()).collect();
        assert!(counts.is_sorted_by(|a, b| a > b), "{counts:?}");
        assert_eq!(counts[3], 7, "one for each cluster, and one for places without coordinates");
        assert!(lists(Grain::FINEST, counts[0]).is_some() && lists(Grain::FINEST, counts[0] - 1).is_none());
        // The first cluster is the nearest one at any grain.
        let firsts = Grain::ALL.map(|grain| {
            let Ranked { lists, list_of, .. } = lists(grain, LISTS_MAX).unwrap();
            list_of.iter().map(|&list| lists[list as usize].clusters[0]).collect::<Vec<ClusterId>>()
        });
        assert!(firsts.iter().all(|of_grain| *of_grain == firsts[0]));
    }

    #[test]
    fn at_the_coarsest_a_rule_has_one_list() {
        let (mut policy, world, places) = (policy(6), world(), globe());
        policy.rules = vec![rule_for(vec![], Order::Prefer(vec![id("bkk")]))];
        let ranker = Ranker::new(&policy, &policy.clusters, &world);
        let marks = Marks::new(&policy);
        let kinds = Kinds::new(&places, &marks);
        let Ranked { lists, .. } = kinds.classed(&ranker, &marks, Grain::ALL[4], LISTS_MAX).unwrap();
        // And one more for places without coordinates.
        assert_eq!(lists.len(), 2);
        assert!(lists.iter().all(|list| list.clusters[0] == id("bkk") && list.clusters.len() == 6));
    }
}
