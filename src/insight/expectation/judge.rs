//! Judges expectations: computes the answers with the given nodes down, by the same code as for queries.

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use super::crowd::{Crowd, Party, subnet_bits};
use super::spec::{Clients, Expectation, Gets};
use crate::dns::wire::edns::ClientSubnet;
use crate::health::overrides::NodeSelector;
use crate::insight::explain::{Beside, Explanation, addresses, explain};
use crate::places::cluster::IpFamily;
use crate::places::geo::location::Prefix;
use crate::places::geo::location_table::LocationTable;
use crate::places::geo::subnet_locations::SubnetLocations;
use crate::serving::impact::client_weights::SlotSource;
use crate::serving::plan::{ClientMapping, Plan, ServiceRoute};
use crate::serving::publisher::Publisher;
use crate::serving::snapshot::Snapshot;
use crate::steering::choose::{ChoiceReason, ClusterChoice, NoClusterReason};
use crate::steering::client::AddressSource;
use crate::steering::rules::ClientMatch;
use crate::steering::slots::SLOTS;

/// The rounding error that sums of many shares may have.
const ROUNDING: f64 = 1e-9;

/// The result for an expectation.
#[derive(Clone, Debug, PartialEq)]
pub enum Verdict {
    /// The expectation is met.
    Held,
    /// The expectation is not met.
    Broken {
        /// A sentence that says what clients get instead.
        what: String,
        /// Why one of the affected clients gets its answer, in the words of [`Explanation::short`].
        because: Vec<String>,
    },
    /// The expectation cannot be judged; a sentence says why.
    Unjudged(String),
}

/// Judges all expectations, in order. Needs `places` only where one is [of places](Expectation::is_of_places).
pub fn judge(
    plan: &Arc<Plan>,
    expectations: &[&Expectation],
    places: Option<&LocationTable>,
    now: Instant,
) -> Vec<Verdict> {
    let mut publisher = Publisher::new_simulated(Arc::clone(plan), |_| false, now);
    publisher.publish(now);
    let nothing = LocationTable::new_empty();
    let judge = Judge { plan, publisher, places, now };
    let whom: Vec<ClientMatch> = expectations.iter().map(|expectation| whom(&expectation.clients)).collect();
    let crowds = Crowd::all(&whom.iter().collect::<Vec<_>>(), places.unwrap_or(&nothing));
    let mut worlds: HashMap<String, Snapshot> = HashMap::new();
    let mut verdict = |(expectation, crowd): (&&Expectation, &Crowd)| {
        let down = listed(&expectation.down);
        let world = worlds.entry(down).or_insert_with(|| judge.world(&expectation.down));
        judge.verdict(expectation, crowd, world)
    };
    expectations.iter().zip(&crowds).map(&mut verdict).collect()
}

/// The clients in the form of a rule.
fn whom(clients: &Clients) -> ClientMatch {
    match clients {
        Clients::Network(network) => ClientMatch { prefixes: vec![*network], ..ClientMatch::default() },
        Clients::From(from) => from.clone(),
    }
}

struct Judge<'p> {
    plan: &'p Arc<Plan>,
    publisher: Publisher,
    places: Option<&'p LocationTable>,
    now: Instant,
}

/// Clients with the same answer.
struct Given {
    /// The share of these clients in all clients of the expectation.
    share: f64,
    /// The address of one of these clients.
    example: IpAddr,
    choice: Result<ClusterChoice, NoClusterReason>,
    /// The slots of these clients.
    slots: std::ops::Range<u8>,
}

impl Judge<'_> {
    /// The Snapshot with these nodes down.
    fn world(&self, down: &[NodeSelector]) -> Snapshot {
        let inventory = &self.plan.inventory;
        self.publisher
            .simulate_failure(|target| down.iter().any(|of| of.matches_target(inventory, target)), self.now)
    }

    fn verdict(&self, expectation: &Expectation, crowd: &Crowd, world: &Snapshot) -> Verdict {
        let route = match self.plan.find_route(&expectation.name, expectation.family) {
            Ok(route) => route,
            Err(what) => return Verdict::Broken { what, because: Vec::new() },
        };
        if crowd.is_empty() {
            return Verdict::Unjudged(
                "no source places any client there, so that their answer is unknown".into(),
            );
        }
        let given = match one(&expectation.clients) {
            Some(client) => vec![self.one(expectation, route, world, client)],
            None => self.many(route, world, crowd),
        };
        let wrong = match &expectation.gets {
            Gets::Clusters(clusters) => self.other_clusters(expectation, clusters, &given),
            Gets::Addresses(wanted) => other_addresses(route, world, wanted, &given),
        };
        let Some((what, example)) = wrong else { return Verdict::Held };
        let (name, rtype) = (&expectation.name, expectation.family.rtype());
        let down = match &expectation.down[..] {
            [] => String::new(),
            down => format!(" with {} down", listed(down)),
        };
        let what = format!("`{name}` {rtype}{down}: {what}");
        Verdict::Broken { what, because: self.explained(expectation, route, world, example).short() }
    }

    /// The answer for one client.
    fn one(&self, of: &Expectation, route: &ServiceRoute, world: &Snapshot, client: Prefix) -> Given {
        let (subnet, resolver) = asking(of.known_by, client.address());
        let client = self.plan.identify_client(route, subnet.as_ref(), resolver);
        let placed = self.plan.map_client(route, &client);
        let stays = route.sticky || matches!(client.source, AddressSource::Subnet { .. });
        let slots = if stays { placed.slot..placed.slot + 1 } else { 0..SLOTS };
        Given { share: 1.0, example: resolver, choice: world.choose_cluster(route, &placed), slots }
    }

    /// The answers for a crowd. Ignores load, so all slots of a list have the same choice.
    fn many(&self, route: &ServiceRoute, world: &Snapshot, crowd: &Crowd) -> Vec<Given> {
        let mapped = &self.plan.maps[usize::from(route.map)].policy_map;
        let given = |Party { list: number, share, example }| {
            let list = &mapped.lists[number as usize];
            let placed = ClientMapping { list, list_index: number, slot: 0, scope_len: 0, prefix_len: 0 };
            Given { share, example, choice: world.choose_cluster(route, &placed), slots: 0..SLOTS }
        };
        crowd.parties(mapped).into_iter().map(given).collect()
    }

    /// If too few clients get living nodes of the `wanted` clusters: a sentence that says what the largest part of the
    /// others gets, and the address of one of these.
    fn other_clusters(
        &self,
        expectation: &Expectation,
        wanted: &[NodeSelector],
        given: &[Given],
    ) -> Option<(String, IpAddr)> {
        let cluster = |choice: ClusterChoice| self.plan.inventory.cluster(choice.cluster);
        let is_wanted = |given: &&Given| {
            let lives = given.choice.ok().filter(|choice| choice.reason != ChoiceReason::ServeAll);
            lives.is_some_and(|choice| wanted.iter().any(|of| of.matches_cluster(cluster(choice))))
        };
        let (right, wrong): (Vec<_>, Vec<_>) = given.iter().partition(is_wanted);
        let share: f64 = right.iter().map(|given| given.share).sum();
        let most = wrong.into_iter().max_by(|a, b| a.share.total_cmp(&b.share))?;
        if share + ROUNDING >= expectation.share {
            return None;
        }
        let gets = match most.choice {
            Err(cause) => cause.name().to_uppercase(),
            Ok(choice) if choice.reason == ChoiceReason::ServeAll => {
                format!("dead nodes of `{}`", cluster(choice).key)
            }
            Ok(choice) => format!("`{}`", cluster(choice).key),
        };
        let (client, wanted) = (subnet_of(most.example), listed(wanted));
        let what = match (given.len(), expectation.share) {
            (1, _) => format!("{client} gets {gets}, not {wanted}"),
            (_, 1.0) => {
                format!("{} of these clients get {wanted}, not all: {client} gets {gets}", Percent(share))
            }
            (_, least) => format!(
                "{} of these clients get {wanted}, not {}: {client} gets {gets}",
                Percent(share),
                Percent(least)
            ),
        };
        Some((what, most.example))
    }

    /// Explains why one client gets its answer.
    fn explained(
        &self,
        of: &Expectation,
        route: &ServiceRoute,
        world: &Snapshot,
        client: IpAddr,
    ) -> Explanation {
        let (subnet, resolver) = asking(of.known_by, client);
        let address = self.plan.located_address(route, subnet.as_ref(), resolver);
        let vicinity = self.places.map(|places| SubnetLocations::new(address, places, |_| Vec::new()));
        explain(
            world,
            route,
            subnet.as_ref(),
            resolver,
            self.now,
            &Beside { vicinity: vicinity.as_ref(), ..Beside::default() },
        )
    }
}

/// If clients get other addresses than the `wanted` ones, or none: a sentence that names the difference, and the
/// address of an affected client.
fn other_addresses(
    route: &ServiceRoute,
    world: &Snapshot,
    wanted: &BTreeSet<IpAddr>,
    given: &[Given],
) -> Option<(String, IpAddr)> {
    let (mut all, mut other) = (BTreeSet::new(), None);
    for of in given {
        let Ok(choice) = of.choice else { continue };
        for slot in of.slots.clone() {
            let whose = AddressSource::Subnet { scope_offset: 0, min_scope_len: 0 };
            let set =
                addresses(world.addresses_for_slot(route, &choice, slot, whose, 0).as_bytes(), route.family);
            if set.iter().any(|address| !wanted.contains(address)) {
                other.get_or_insert(of.example);
            }
            all.extend(set);
        }
    }
    if all == *wanted {
        let (cause, example) = given.iter().find_map(|of| Some((of.choice.err()?, of.example)))?;
        return Some((format!("{} gets {}", subnet_of(example), cause.name().to_uppercase()), example));
    }
    let example = other.or(given.first().map(|given| given.example))?;
    let words =
        |some: Vec<&IpAddr>| some.into_iter().map(|ip| format!("`{ip}`")).collect::<Vec<_>>().join(", ");
    let (more, less) = (words(all.difference(wanted).collect()), words(wanted.difference(&all).collect()));
    let what = match (&*more, &*less) {
        (more, "") => format!("{more} is answered too"),
        ("", less) => format!("{less} is not answered"),
        (more, less) => format!("{more} is answered, {less} is not"),
    };
    Some((format!("{what}: {}", subnet_of(example)), example))
}

/// The network of the clients, if it is a single client subnet or smaller; `None` where there are many clients.
fn one(clients: &Clients) -> Option<Prefix> {
    match clients {
        Clients::Network(network) if network.prefix_len() >= subnet_of(network.address()).prefix_len() => {
            Some(*network)
        }
        _ => None,
    }
}

/// The client subnet that resolvers send for a client.
fn subnet_of(client: IpAddr) -> Prefix {
    Prefix::new_masked(client, subnet_bits(IpFamily::from_address(client)))
}

/// The client subnet and the resolver of a simulated query. The resolver has the client's address, for policies that ignore
/// client subnets.
fn asking(by: SlotSource, client: IpAddr) -> (Option<ClientSubnet>, IpAddr) {
    match by {
        SlotSource::ClientSubnet => (ClientSubnet::new(client, subnet_of(client).prefix_len()), client),
        SlotSource::ResolverAddress => (None, client),
    }
}

/// Selectors as a list: `` `sin`, `region:europe` ``.
fn listed(selectors: &[NodeSelector]) -> String {
    selectors.iter().map(|of| format!("`{of}`")).collect::<Vec<_>>().join(", ")
}

/// A share in percent, rounded down so that nearly all never reads as all.
struct Percent(f64);

impl fmt::Display for Percent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tenths = (self.0 * 1000.0 + ROUNDING).floor() / 10.0;
        write!(f, "{tenths} %")
    }
}
