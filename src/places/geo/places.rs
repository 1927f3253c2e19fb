//! The place of every address of both families.

use std::hash::{BuildHasher, Hash};
use std::net::IpAddr;
use std::sync::Arc;

use hashbrown::hash_table::Entry;
use hashbrown::{DefaultHashBuilder, HashMap, HashTable};

use super::place::{Place, Prefix};
use super::vicinity::cell;
use crate::base::parallel::join;

/// Consecutive addresses with one place, from `start` up to the next stretch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stretch<A> {
    /// The first address: all 32 bits of IPv4, the upper 64 bits of IPv6.
    pub start: A,
    /// The place of all addresses of the stretch, as an index into [`Places::known`].
    pub place: u32,
}

/// The place of every address, merged from databases and geofeeds.
///
/// The stretches of a family are sorted, the first starts at 0, and neighbours differ in place.
#[derive(Clone, Debug)]
pub struct Places {
    /// All distinct places. The first one is [`Place::default`]: unknown.
    pub known: Vec<Place>,
    /// Stretches of IPv4.
    pub v4: Arc<Vec<Stretch<u32>>>,
    /// Stretches of IPv6, by the upper 64 bits. A /64 with several places gets that of most of its addresses.
    pub v6: Arc<Vec<Stretch<u64>>>,
}

impl Places {
    /// An unknown place for every address.
    pub fn nothing() -> Places {
        Places {
            known: vec![Place::default()],
            v4: vec![Stretch { start: 0, place: 0 }].into(),
            v6: vec![Stretch { start: 0, place: 0 }].into(),
        }
    }

    /// The place of `address`.
    pub fn at(&self, address: IpAddr) -> &Place {
        &self.known[self.id_at(address) as usize]
    }

    /// The place of `address`, as an index into [`Places::known`].
    pub fn id_at(&self, address: IpAddr) -> u32 {
        match address {
            IpAddr::V4(v4) => self.v4[index(&self.v4, u32::from(v4))].place,
            IpAddr::V6(v6) => self.v6[index(&self.v6, upper_half(v6.into()))].place,
        }
    }

    /// The widest network around `address` with one place throughout; at most a /64 in IPv6.
    pub fn network(&self, address: IpAddr) -> Prefix {
        let bits = match address {
            IpAddr::V4(v4) => {
                let address = u32::from(v4);
                let (first, end) = bounds(&self.v4, address);
                uniform_bits(address.into(), first.into(), end.map(u64::from), 32)
            }
            IpAddr::V6(v6) => {
                let address = upper_half(v6.into());
                let (first, end) = bounds(&self.v6, address);
                uniform_bits(address, first, end, 64)
            }
        };
        Prefix::around(address, bits)
    }

    /// Places that know only the stretches that reach into the /24 or /56 of `address`. All other addresses are unknown.
    pub(super) fn around(&self, address: IpAddr) -> Places {
        let (mut around, mut catalogue) = (Places::nothing(), Catalogue::default());
        let id = |place: u32| catalogue.id(self.known[place as usize]);
        match cell(address).address() {
            IpAddr::V4(v4) => around.v4 = cut(&self.v4, u32::from(v4), u32::from(v4) | 0xff, id).into(),
            IpAddr::V6(v6) => {
                around.v6 = cut(&self.v6, upper_half(v6.into()), upper_half(v6.into()) | 0xff, id).into()
            }
        }
        Places { known: catalogue.places, ..around }
    }

    /// Merges with `lower`, whose fields count only where these places lack them: see [`over`].
    pub(super) fn over(&self, lower: &Places) -> Places {
        self.joined(&lower.v4, &lower.v6, |place, below| over(place, lower.known[below as usize]))
    }

    /// Overlays the stretches `v4` and `v6`: `change` makes each new place from the old one and the overlay's id at its addresses. It
    /// must keep an unknown place unknown where the id is 0.
    pub(super) fn joined(
        &self,
        v4: &[Stretch<u32>],
        v6: &[Stretch<u64>],
        change: impl Fn(Place, u32) -> Place,
    ) -> Places {
        let mut catalogue = Catalogue::default();
        let mut met: HashMap<(u32, u32), u32> = HashMap::default();
        // A geofeed covers few of the stretches, so the others bypass the hash map.
        let uncovered: &mut [Option<u32>] = &mut vec![None; self.known.len()];
        let mut place = |ours: u32, theirs: u32| {
            let mut change = || catalogue.id(change(self.known[ours as usize], theirs));
            match (theirs, &mut uncovered[ours as usize]) {
                (0, Some(id)) => *id,
                (0, unset) => *unset.insert(change()),
                _ => *met.entry((ours, theirs)).or_insert_with(change),
            }
        };
        let v4 = sweep(&self.v4, v4, &mut place).into();
        let v6 = sweep(&self.v6, v6, &mut place).into();
        Places { known: catalogue.places, v4, v6 }
    }

    /// Applies `change` to every place; it must keep an unknown place unknown.
    pub(super) fn map(&self, change: impl Fn(Place) -> Place) -> Places {
        let mut catalogue = Catalogue::with_capacity(self.known.len());
        let ids: Vec<u32> = self.known.iter().map(|place| catalogue.id(change(*place))).collect();
        let known = catalogue.places;
        if known.len() == ids.len() {
            // All places are still distinct, so the stretches stay valid.
            return Places { known, v4: Arc::clone(&self.v4), v6: Arc::clone(&self.v6) };
        }
        let (v4, v6) = join(|| relabelled(&self.v4, &ids), || relabelled(&self.v6, &ids));
        Places { known, v4: v4.into(), v6: v6.into() }
    }
}

/// The upper 64 bits of an IPv6 address, as in [`Places::v6`].
fn upper_half(address: u128) -> u64 {
    (address >> 64) as u64
}

/// Merges two places field by field: `upper`'s value, else `lower`'s. Where they contradict each other on the location, nothing
/// of `lower`'s location counts, so that one source's country never gets another's coordinates.
pub(super) fn over(upper: Place, lower: Place) -> Place {
    fn agree<T: PartialEq>(a: Option<T>, b: Option<T>) -> bool {
        a.is_none() || b.is_none() || a == b
    }
    let same_country = agree(upper.country, lower.country) && agree(upper.continent, lower.continent);
    let same_part = same_country && agree(upper.subdivision, lower.subdivision);
    Place {
        continent: upper.continent.or(lower.continent.filter(|_| same_country)),
        country: upper.country.or(lower.country.filter(|_| same_country)),
        subdivision: upper.subdivision.or(lower.subdivision.filter(|_| same_country)),
        point: upper.point.or(lower.point.filter(|_| same_part)),
        asn: upper.asn.or(lower.asn),
    }
}

/// Assigns ids to distinct places. Id 0 is the unknown place.
pub(super) struct Catalogue {
    pub(super) places: Vec<Place>,
    ids: HashTable<u32>,
    hasher: DefaultHashBuilder,
}

impl Default for Catalogue {
    fn default() -> Catalogue {
        Catalogue::with_capacity(1)
    }
}

impl Catalogue {
    /// A catalogue with room for so many places.
    pub(super) fn with_capacity(places: usize) -> Catalogue {
        let (ids, hasher) = (HashTable::with_capacity(places), DefaultHashBuilder::default());
        let mut catalogue = Catalogue { places: Vec::with_capacity(places), ids, hasher };
        catalogue.id(Place::default());
        catalogue
    }

    /// The id of `place`; assigns one where it is new.
    pub(super) fn id(&mut self, place: Place) -> u32 {
        let Catalogue { places, ids, hasher } = self;
        let hash = |place: &Place| hasher.hash_one(bits(place));
        let is_place = |id: &u32| bits(&places[*id as usize]) == bits(&place);
        match ids.entry(hash(&place), is_place, |id| hash(&places[*id as usize])) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(free) => {
                let id = u32::try_from(places.len())
                    .expect("fewer places than stretches, of which memory holds less");
                free.insert(id);
                places.push(place);
                id
            }
        }
    }
}

/// The bits of a place, which can be hashed and compared although its coordinates are floats.
fn bits(place: &Place) -> impl Eq + Hash {
    let point = place.point.map(|point| (point.lat().to_bits(), point.lon().to_bits()));
    (place.continent, place.country, place.subdivision, point, place.asn)
}

/// Appends a stretch, unless it has the same place as the last one.
pub(super) fn extend<A>(stretches: &mut Vec<Stretch<A>>, start: A, place: u32) {
    if !matches!(stretches.as_slice(), [.., last] if last.place == place) {
        stretches.push(Stretch { start, place });
    }
}

/// Overlays two lists of stretches: cuts where either has a boundary, and lets `place` combine the two places.
fn sweep<A: Copy + Ord>(
    a: &[Stretch<A>],
    b: &[Stretch<A>],
    mut place: impl FnMut(u32, u32) -> u32,
) -> Vec<Stretch<A>> {
    let mut joined = Vec::with_capacity(a.len().max(b.len()));
    // `current` is the place in `a` so far, and `rest` has the stretches of `a` that start later.
    let (mut current, mut rest) = (0, a);
    for (at, overlay) in b.iter().enumerate() {
        if let [first, later @ ..] = rest
            && first.start == overlay.start
        {
            (current, rest) = (first.place, later);
        }
        extend(&mut joined, overlay.start, place(current, overlay.place));
        let next = b.get(at + 1);
        while let [first, later @ ..] = rest
            && !matches!(next, Some(next) if next.start <= first.start)
        {
            (current, rest) = (first.place, later);
            extend(&mut joined, first.start, place(current, overlay.place));
        }
    }
    joined.shrink_to_fit();
    joined
}

/// Replaces the places of stretches by `ids`, and merges neighbours that become equal.
fn relabelled<A: Copy>(stretches: &[Stretch<A>], ids: &[u32]) -> Vec<Stretch<A>> {
    let mut changed = Vec::with_capacity(stretches.len());
    for stretch in stretches {
        extend(&mut changed, stretch.start, ids[stretch.place as usize]);
    }
    changed.shrink_to_fit();
    changed
}

/// The index of the stretch that contains `address`.
fn index<A: Ord>(stretches: &[Stretch<A>], address: A) -> usize {
    stretches.partition_point(|stretch| stretch.start <= address) - 1
}

/// The stretch that contains `address`: its start, and the next one's start if there is one.
fn bounds<A: Copy + Ord>(stretches: &[Stretch<A>], address: A) -> (A, Option<A>) {
    let at = index(stretches, address);
    (stretches[at].start, stretches.get(at + 1).map(|next| next.start))
}

/// The stretches of a family where only those that reach into `first..=last` have a place, which `id` numbers anew.
fn cut<A: Copy + Default + Ord>(
    all: &[Stretch<A>],
    first: A,
    last: A,
    mut id: impl FnMut(u32) -> u32,
) -> Vec<Stretch<A>> {
    let (from, to) = (index(all, first), index(all, last));
    let mut kept = Vec::from_iter((from > 0).then(|| Stretch { start: A::default(), place: 0 }));
    all[from..=to].iter().for_each(|stretch| extend(&mut kept, stretch.start, id(stretch.place)));
    all.get(to + 1).into_iter().for_each(|behind| extend(&mut kept, behind.start, 0));
    kept
}

/// The length of the widest network around `address` (of `width` bits) within `first..end`.
fn uniform_bits(address: u64, first: u64, end: Option<u64>, width: u32) -> u8 {
    // The network must exclude both neighbours: it needs one bit more than `address` shares with either.
    let apart_from = |outside: u64| (address ^ outside).leading_zeros() + 1 - (64 - width);
    let before = first.checked_sub(1).map_or(0, apart_from);
    let behind = end.map_or(0, apart_from);
    u8::try_from(before.max(behind)).expect("at most 64")
}
