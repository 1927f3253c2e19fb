//! Finds the clients whom another cluster answers, by overlaying the maps of two Plans with all nodes up.

use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::sync::Arc;

use super::{Moved, Moves, Places as Found, Side};
use crate::dns::wire::name::Name;
use crate::places::cluster::{ClusterId, Inventory, IpFamily};
use crate::places::geo::location_table::{LocationRange, LocationTable};
use crate::serving::impact::ground::Share;
use crate::serving::impact::result::{Part, Spread};
use crate::serving::impact::seats::{Seat, chosen};
use crate::serving::plan::ChoiceKey;
use crate::serving::plan::{Map, Plan, Route};
use crate::steering::address_weights::{count_clients, last_key_in_prefix, located_ranges};
use crate::steering::compile::PolicyMap;
use crate::steering::path_cost::PathCosts;
use crate::steering::rules::{Policy, RttRow};
use crate::steering::shares::bucket_fraction;

/// The most countries and autonomous systems to list for a move.
const TOLD_MAX: usize = 5;

/// The moves of the clients of all services that both Plans have; services with the same answers are grouped.
pub(super) fn moves(before: &Side<'_>, after: &Side<'_>) -> Vec<Moves> {
    let ranges = IpFamily::ALL.map(|family| located_ranges(family, after.places));
    let totals = IpFamily::ALL.map(|family| total(family, &ranges[family as usize]));
    let known = totals.map(|total| total > 0.0);
    let mut seating = Seating::new([before, after]);
    let mut alike: BTreeMap<Alike, Services<'_>> = BTreeMap::new();
    let olds = routes(&before.snapshot.plan);
    for ((name, family), new) in routes(&after.snapshot.plan) {
        let Some(old) = olds.get(&(name.clone(), family)) else { continue };
        let places = [seating.places(0, old), seating.places(1, new)];
        let services =
            alike.entry(Alike { maps: [old.map, new.map], places }).or_insert((new, BTreeMap::new()));
        services.1.entry(name.to_string()).or_default().push(new.rtype());
    }
    let moves = alike.into_iter().flat_map(|(Alike { maps, places: [was, is] }, (route, services))| {
        let [old, new] = [(before, maps[0]), (after, maps[1])]
            .map(|(side, map)| &side.snapshot.plan.maps[usize::from(map)]);
        let is_divided_alike = old.mapped.split == new.mapped.split;
        if was == is && old.print.is_some() && old.print == new.print && is_divided_alike {
            return Vec::new(); // The maps are equal, and so are the choices.
        }
        let there = seating.there(old, &was);
        let mut ways = [(before, old), (after, new)].map(|(side, map)| side.ways(map));
        let mut sweep =
            Sweep { was: &was, is: &is, ways: &ways, places: after.places, flows: BTreeMap::new() };
        for (family, ranges) in IpFamily::ALL.into_iter().zip(&ranges) {
            sweep.run(family, [&old.mapped, &new.mapped], ranges, totals[family as usize]);
        }
        let flows = sweep.flows;
        if flows.is_empty() {
            return Vec::new();
        }
        let because = measured_anew([(before, old), (after, new)]);
        let all = Moves { there, because, ..summed(flows, &mut ways, (after, route), &seating, known) };
        // Most services have both types; those with only one are reported separately.
        let mut by_types: BTreeMap<Vec<&'static str>, Vec<String>> = BTreeMap::new();
        for (name, types) in services {
            by_types.entry(types).or_default().push(name);
        }
        by_types.into_iter().map(|(types, services)| Moves { services, types, ..all.clone() }).collect()
    });
    moves.collect()
}

/// A sentence, if two maps rest on different tables of round-trip times.
fn measured_anew(sides: [(&Side<'_>, &Map); 2]) -> Option<String> {
    let [old, new] = sides.map(|(side, map)| (&side.snapshot.plan.inventory, side.policy(map)));
    let rows = |(inventory, policy): (&'_ Inventory, &'_ Policy)| {
        let row = |row: &RttRow| {
            (row.source, row.country_filter, Arc::clone(&inventory.cluster(row.cluster).key), row.ms)
        };
        policy.rtt_rows.iter().map(row).collect::<Vec<_>>()
    };
    let count = new.1.rtt_rows.len();
    let file = new.1.rtt_date.as_ref().map(|table| format!(" in {}", table.file));
    (rows(old) != rows(new)).then(|| match count {
        0 => "round-trip times are measured no more".into(),
        _ => format!("round-trip times were measured anew: {count} rows{}", file.unwrap_or_default()),
    })
}

impl Side<'_> {
    /// The policy of a map.
    fn policy(&self, map: &Map) -> &Policy {
        let mut policies = self.snapshot.plan.policies.iter();
        policies.find(|policy| policy.key == map.policy).expect("a map is of a policy")
    }

    /// The path costs to the clusters of a map.
    fn ways<'m>(&'m self, map: &'m Map) -> PathCosts<'m> {
        let plan = &*self.snapshot.plan;
        PathCosts::new(self.policy(map), &map.candidates, &plan.inventory)
    }
}

/// What services must have in common to move alike: both maps, and the clusters that answer each of their lists.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Alike {
    maps: [u16; 2],
    places: [Rc<[Place]>; 2],
}

/// One of the services' routes, and each service's types by its name.
type Services<'s> = (&'s Route, BTreeMap<String, Vec<&'static str>>);

/// All routes that choose a cluster, by name and family.
pub(super) fn routes(plan: &Plan) -> BTreeMap<(Name, u8), &Route> {
    let named = plan.routes.iter().filter_map(|route| {
        let service = &plan.services[route.service.0 as usize];
        route.steers().then(|| ((service.owner.clone(), route.family as u8), route))
    });
    named.collect()
}

fn total(family: IpFamily, ranges: &[(u64, u64)]) -> f64 {
    ranges.iter().map(|(first, last)| count_clients(family, *first, *last)).sum()
}

/// Who answers the clients of a list. A cluster is given as an index into [`Seating::keys`].
type Place = Seat<u16>;

/// Determines who answers the lists of both Plans.
struct Seating<'s> {
    sides: [&'s Side<'s>; 2],
    /// The keys of the clusters of both Plans.
    keys: Vec<Arc<str>>,
    /// For each Plan and cluster, the index of its key.
    numbers: [Vec<u16>; 2],
    /// Cached results, since most services of a platform have the same answers.
    known: HashMap<(usize, ChoiceKey), Rc<[Place]>>,
}

impl<'s> Seating<'s> {
    fn new(sides: [&'s Side<'s>; 2]) -> Seating<'s> {
        let mut keys: Vec<Arc<str>> = Vec::new();
        let numbers = sides.map(|side| {
            let clusters = &side.snapshot.plan.inventory.clusters;
            let number = |key: &Arc<str>| {
                let at = keys.iter().position(|known| known == key).unwrap_or_else(|| {
                    keys.push(Arc::clone(key));
                    keys.len() - 1
                });
                at as u16
            };
            clusters.iter().map(|cluster| &cluster.key).map(number).collect()
        });
        Seating { sides, keys, numbers, known: HashMap::new() }
    }

    /// Who answers each list of a route in one of the Plans. With all nodes up, all slots of a list agree.
    fn places(&mut self, of: usize, route: &Route) -> Rc<[Place]> {
        let Seating { sides, numbers, known, .. } = self;
        let found = known.entry((of, sides[of].snapshot.plan.choice_key(route))).or_insert_with(|| {
            let snapshot = sides[of].snapshot;
            let lists = &snapshot.plan.maps[usize::from(route.map)].mapped.lists;
            let place =
                |list| chosen(snapshot.service(route), list, 0).0.map(|id| numbers[of][usize::from(id.0)]);
            lists.iter().zip(0..).map(place).collect()
        });
        Rc::clone(found)
    }

    fn key(&self, place: Place) -> Option<String> {
        place.cluster().map(|number| self.keys[usize::from(number)].to_string())
    }

    /// The seat in one of the Plans; `Nothing` where that Plan lacks the cluster.
    fn seat(&self, of: usize, place: Place) -> Seat {
        let id =
            |number| self.numbers[of].iter().position(|own| *own == number).map(|at| ClusterId(at as u16));
        place.cluster().and_then(id).map_or(Seat::Nothing, |id| place.map(|_| id))
    }

    /// Whether the cluster has the same location in both Plans.
    fn stays(&self, place: Place) -> bool {
        let at = |of: usize| {
            let id = self.seat(of, place).cluster()?;
            Some(self.sides[of].snapshot.plan.inventory.cluster(id).location)
        };
        at(0) == at(1)
    }

    /// The share of a map's clients at each cluster; all add up to 1 unless some clients get no answer.
    fn there(&self, map: &Map, places: &[Place]) -> BTreeMap<String, f64> {
        let mut there = BTreeMap::new();
        for (list, place) in places.iter().enumerate() {
            if let (Seat::At(_), Some(key)) = (place, self.key(*place)) {
                let [v4, v6] = &map.mapped.list_weights;
                *there.entry(key).or_default() += Share { v4: v4[list], v6: v6[list] }.of_all([true, true]);
            }
        }
        there
    }
}

/// Clients who move between the same two seats.
#[derive(Default)]
struct Flow {
    share: Share,
    /// Shares by place and by marks in both Plans ([`PathCosts::prefix_match_id`]), which together determine
    /// path costs.
    ways: HashMap<(u32, [u32; 2]), Share>,
    /// Shares by place, as an index into [`LocationTable::locations`].
    places: HashMap<u32, Share>,
}

struct Sweep<'s> {
    was: &'s [Place],
    is: &'s [Place],
    ways: &'s [PathCosts<'s>; 2],
    places: &'s LocationTable,
    flows: BTreeMap<(Place, Place), Flow>,
}

impl Sweep<'_> {
    /// Visits all clients of a family.
    fn run(&mut self, family: IpFamily, mapped: [&PolicyMap; 2], ranges: &[(u64, u64)], total: f64) {
        let [old, new] = mapped.map(|mapped| if family == IpFamily::V4 { &mapped.v4 } else { &mapped.v6 });
        let is_divided = mapped.iter().any(|mapped| mapped.split.is_some());
        for &(first, end) in ranges {
            let mut at = first;
            loop {
                let ((from, from_bits), (to, to_bits)) = (old.get(at), new.get(at));
                let last = last_key_in_prefix(at, from_bits.max(to_bits)).min(end);
                let (was, is) = (self.was[from as usize], self.is[to as usize]);
                if is_divided {
                    self.divided(family, mapped, [from, to], (at, last), total);
                } else if was != is {
                    self.add(family, (was, is), (at, last), total);
                }
                if last == end {
                    break;
                }
                at = last + 1;
            }
        }
    }

    /// Adds the clients of a range whom shares divide: those who are in the same part before and after.
    fn divided(
        &mut self,
        family: IpFamily,
        [old, new]: [&PolicyMap; 2],
        [from, to]: [u32; 2],
        range: (u64, u64),
        total: f64,
    ) {
        for (old_parts, from) in old.bucket_lists(from) {
            for (new_parts, to) in new.bucket_lists(to) {
                let both = old_parts.start.max(new_parts.start)..old_parts.end.min(new_parts.end);
                let (was, is) = (self.was[from as usize], self.is[to as usize]);
                if was != is && !both.is_empty() {
                    // A total that is larger makes the share smaller.
                    self.add(family, (was, is), range, total / bucket_fraction(&both));
                }
            }
        }
    }

    fn add(&mut self, family: IpFamily, key: (Place, Place), (first, last): (u64, u64), total: f64) {
        let flow = self.flows.entry(key).or_default();
        let part = |first, last| {
            let mut share = Share::default();
            *share.of(family) = count_clients(family, first, last) / total;
            share
        };
        let share = part(first, last);
        flow.share.add(share);
        let mut place = |place, first, last| {
            let (share, marks) =
                (part(first, last), self.ways.each_ref().map(|ways| ways.prefix_match_id(family, first)));
            flow.places.entry(place).or_default().add(share);
            flow.ways.entry((place, marks)).or_default().add(share);
        };
        match family {
            IpFamily::V4 => {
                within(&self.places.v4, |start| u64::from(start) << 32, (first, last), &mut place)
            }
            IpFamily::V6 => within(&self.places.v6, |start| start, (first, last), &mut place),
        }
    }
}

/// Calls `tell` with place, first and last key for each stretch within a range.
fn within<A: Copy>(
    stretches: &[LocationRange<A>],
    key: impl Fn(A) -> u64,
    (first, last): (u64, u64),
    tell: &mut impl FnMut(u32, u64, u64),
) {
    let mut at = stretches.partition_point(|stretch| key(stretch.start) <= first).saturating_sub(1);
    let mut from = first;
    while from <= last {
        let end = stretches.get(at + 1).map_or(last, |next| (key(next.start) - 1).min(last));
        tell(stretches[at].location_id, from, end);
        match end.checked_add(1) {
            Some(next) => from = next,
            None => break,
        }
        at += 1;
    }
}

/// Summarises the flows of a group of services; the caller fills in their names.
fn summed(
    flows: BTreeMap<(Place, Place), Flow>,
    ways: &mut [PathCosts<'_>; 2],
    (after, route): (&Side<'_>, &Route),
    seating: &Seating<'_>,
    known: [bool; 2],
) -> Moves {
    let plan = &*after.snapshot.plan;
    let service = &plan.services[route.service.0 as usize];
    let part =
        |share: Share| Part { share: share.of_all(known), ipv4: share.v4, ipv6: share.v6, queries: None };
    let (mut moved, mut unanswered) = (Share::default(), Share::default());
    let mut moves: Vec<Moved> = flows
        .into_iter()
        .map(|((from, to), flow)| {
            match (from, to) {
                (Seat::At(_), Seat::At(_)) => moved.add(flow.share),
                (Seat::At(_), _) => unanswered.add(flow.share),
                _ => {}
            }
            let known_places = &after.places.locations;
            let stays = seating.stays(from);
            let mut ms = |of: usize, place, (known, marks): (&u32, &[u32; 2])| match seating.seat(of, place) {
                Seat::At(id) => ways[of].rtt_ms(&known_places[*known as usize], marks[of], id),
                _ => None,
            };
            let deltas = flow.ways.iter().filter_map(|((place, marks), share)| {
                // The cost of the old path is by the new files, unless they change the old cluster's location. Then it is by the old
                // files: a typing error in the new location would make the old path look long, and the move a gain.
                let is = if stays { ms(1, from, (place, marks)) } else { None };
                let left = is.or_else(|| ms(0, from, (place, marks)))?;
                Some((ms(1, to, (place, marks))? - left, share.of_all(known)))
            });
            let of = |name: &dyn Fn(u32) -> Option<String>| most(&flow, known, name);
            Moved {
                from: seating.key(from),
                to: seating.key(to),
                gets: to.gets(),
                part: part(flow.share),
                added_ms: Spread::of(&mut deltas.collect::<Vec<_>>()),
                countries: of(&|place| {
                    known_places[place as usize].country.map(|country| country.code().to_string())
                }),
                asns: of(&|place| known_places[place as usize].asn.map(|asn| format!("AS{asn}"))),
            }
        })
        .collect();
    moves.sort_by(|a, b| b.part.share.total_cmp(&a.part.share));
    Moves {
        services: Vec::new(),
        types: Vec::new(),
        policy: plan.policies[usize::from(service.policy.0)].key.to_string(),
        moved: part(moved),
        unanswered: part(unanswered),
        moves,
        there: BTreeMap::new(),
        because: None,
    }
}

/// The places where most of a flow's clients are, with their shares of the flow.
fn most(flow: &Flow, known: [bool; 2], name: &dyn Fn(u32) -> Option<String>) -> Vec<Found> {
    let mut by_name: BTreeMap<String, f64> = BTreeMap::new();
    for (place, share) in &flow.places {
        if let Some(name) = name(*place) {
            *by_name.entry(name).or_default() += share.of_all(known);
        }
    }
    let all = flow.share.of_all(known).max(f64::MIN_POSITIVE);
    let mut found: Vec<Found> =
        by_name.into_iter().map(|(name, share)| Found { name, part: share / all }).collect();
    found.sort_by(|a, b| b.part.total_cmp(&a.part));
    found.truncate(TOLD_MAX);
    found
}

/// The clients at each cluster, with those of each service counted as 1.
pub(super) fn there(side: &Side<'_>) -> BTreeMap<String, f64> {
    let plan = &*side.snapshot.plan;
    let (mut seating, mut there) = (Seating::new([side, side]), BTreeMap::new());
    for route in routes(plan).values() {
        let places = seating.places(0, route);
        for (key, share) in seating.there(&plan.maps[usize::from(route.map)], &places) {
            *there.entry(key).or_default() += share;
        }
    }
    there
}
