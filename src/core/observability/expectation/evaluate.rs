//! Evaluates expectations by computing the answers with the given nodes down, using the same code as real
//! queries.

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use super::client_set::{ClientPartition, ClientSet, ecs_prefix_len};
use super::spec::{Expectation, ExpectationClients, ExpectedAnswer};
use crate::authority::impact::client_weights::SlotSource;
use crate::authority::plan::{ClientMapping, Plan, ServiceRoute};
use crate::authority::publisher::Publisher;
use crate::authority::snapshot::Snapshot;
use crate::dns::wire::edns::ClientSubnet;
use crate::health::overrides::NodeSelector;
use crate::observability::explain::{
    AnswerExplanation, ExplainContext, explain_route, parse_packed_addresses,
};
use crate::steering::choose::{ChoiceReason, ClusterChoice, NoClusterReason};
use crate::steering::client::AddressSource;
use crate::steering::rules::ClientMatch;
use crate::topology::cluster::IpFamily;
use crate::topology::geo::location::Prefix;
use crate::topology::geo::location_table::LocationTable;
use crate::topology::geo::subnet_locations::SubnetLocations;

/// The tolerance for rounding errors in sums of many shares.
const SHARE_EPSILON: f64 = 1e-9;

#[derive(Clone, Debug, PartialEq)]
pub enum ExpectationResult {
    Passed,
    Failed {
        /// A sentence that says what clients get instead.
        message: String,
        /// Why one of the affected clients gets its answer, as formatted by
        /// [`AnswerExplanation::to_short_lines`].
        explanation: Vec<String>,
    },
    /// The expectation cannot be evaluated. Contains the reason.
    Inconclusive(String),
}

/// Returns the results in order. `locations` is required only if an expectation [depends on
/// geolocation](Expectation::needs_geolocation) or [may see trouble](Expectation::may_see_trouble).
///
/// Like a node's failure, temporary trouble on a path can neither fail an expectation nor satisfy one.
pub fn evaluate_expectations(
    plan: &Arc<Plan>,
    expectations: &[&Expectation],
    locations: Option<&LocationTable>,
    now: Instant,
) -> Vec<ExpectationResult> {
    let usual_plan = locations.and_then(|locations| remove_path_trouble(plan, expectations, locations));
    let plan = usual_plan.as_ref().unwrap_or(plan);
    let mut publisher = Publisher::new_simulated(Arc::clone(plan), |_| false, now);
    publisher.publish(now);
    let no_locations = LocationTable::new_empty();
    let evaluator = ExpectationEvaluator { plan, publisher, locations, now };

    let mut indexes_by_clients: HashMap<ClientMatch, Vec<usize>> = HashMap::new();
    for (index, expectation) in expectations.iter().enumerate() {
        indexes_by_clients.entry(to_client_match(&expectation.clients)).or_default().push(index);
    }
    let matchers: Vec<&ClientMatch> = indexes_by_clients.keys().collect();
    let client_sets = ClientSet::from_matchers(&matchers, locations.unwrap_or(&no_locations));

    let mut results = vec![ExpectationResult::Passed; expectations.len()];
    let mut snapshots: HashMap<String, Snapshot> = HashMap::new();
    for (matcher, client_set) in matchers.iter().zip(client_sets) {
        let mut partitions = PartitionsByMap::new();
        for &index in &indexes_by_clients[*matcher] {
            let expectation = expectations[index];
            let down = format_selectors(&expectation.down);
            let snapshot =
                snapshots.entry(down).or_insert_with(|| evaluator.simulate_outage(&expectation.down));
            results[index] = evaluator.evaluate(expectation, &client_set, &mut partitions, snapshot);
        }
    }
    results
}

/// Returns `None` if no trouble can affect the `expectations`, which saves compiling maps.
fn remove_path_trouble(
    plan: &Plan,
    expectations: &[&Expectation],
    locations: &LocationTable,
) -> Option<Arc<Plan>> {
    let mut routes: Vec<&ServiceRoute> = Vec::new();
    for expectation in expectations {
        let Ok(route) = plan.find_route(&expectation.name, expectation.family) else { continue };
        let is_new = routes.iter().all(|other| other.map != route.map);
        if is_new && expectation.may_see_trouble(plan.policy(plan.service(route.service).policy)) {
            routes.push(route);
        }
    }

    (!routes.is_empty()).then(|| Arc::new(plan.with_usual_paths(&routes, locations)))
}

/// The partitions of one client set, by the index of the map.
type PartitionsByMap = HashMap<usize, Vec<ClientPartition>>;

fn to_client_match(clients: &ExpectationClients) -> ClientMatch {
    match clients {
        ExpectationClients::Network(network) => ClientMatch::from_prefixes(vec![*network]),
        ExpectationClients::Matching(matcher) => matcher.clone(),
    }
}

struct ExpectationEvaluator<'p> {
    plan: &'p Arc<Plan>,
    publisher: Publisher,
    locations: Option<&'p LocationTable>,
    now: Instant,
}

/// The answer that a subset of the expectation's clients gets.
struct ClientOutcome {
    /// These clients' share of all clients of the expectation.
    share: f64,
    /// The address of one of these clients.
    example: IpAddr,
    choice: Result<ClusterChoice, NoClusterReason>,
    /// The node slot of these clients; `None` if they use all.
    node_slot: Option<u16>,
}

impl ExpectationEvaluator<'_> {
    fn simulate_outage(&self, down: &[NodeSelector]) -> Snapshot {
        let inventory = &self.plan.inventory;
        self.publisher.simulate_failure(
            |target| down.iter().any(|selector| selector.matches_target(inventory, target)),
            self.now,
        )
    }

    /// `snapshot` must already have the nodes down that `expectation` assumes to be down.
    fn evaluate(
        &self,
        expectation: &Expectation,
        client_set: &ClientSet,
        partitions: &mut PartitionsByMap,
        snapshot: &Snapshot,
    ) -> ExpectationResult {
        let route = match self.plan.find_route(&expectation.name, expectation.family) {
            Ok(route) => route,
            Err(message) => return ExpectationResult::Failed { message, explanation: Vec::new() },
        };
        if client_set.is_empty() {
            return ExpectationResult::Inconclusive(
                "cannot evaluate this expectation: no matching clients in any geolocation source".into(),
            );
        }

        let outcomes = match single_client_subnet(&expectation.clients) {
            Some(client) => vec![self.outcome_for_client(expectation, route, snapshot, client)],
            None => self.outcomes_for_client_set(route, snapshot, client_set, partitions),
        };
        let mismatch = match &expectation.expected {
            ExpectedAnswer::Clusters(clusters) => {
                self.find_cluster_mismatch(expectation, clusters, &outcomes)
            }
            ExpectedAnswer::Addresses(expected) => {
                find_address_mismatch(route, snapshot, expected, &outcomes)
            }
        };
        let Some((message, example)) = mismatch else { return ExpectationResult::Passed };

        let name = &expectation.name;
        let rtype = expectation.family.rtype();
        let down = match &expectation.down[..] {
            [] => String::new(),
            down => format!(" with {} down", format_selectors(down)),
        };
        let message = format!("`{name}` {rtype}{down}: {message}");
        ExpectationResult::Failed {
            message,
            explanation: self.explain_answer(expectation, route, snapshot, example).to_short_lines(),
        }
    }

    fn outcome_for_client(
        &self,
        expectation: &Expectation,
        route: &ServiceRoute,
        snapshot: &Snapshot,
        client: Prefix,
    ) -> ClientOutcome {
        let (subnet, resolver) = simulate_query_source(expectation.known_by, client.address());
        let client = self.plan.identify_client(route, subnet.as_ref(), resolver);
        let placement = self.plan.map_client(route, &client);
        let has_fixed_slot = route.sticky || matches!(client.source, AddressSource::Subnet { .. });
        ClientOutcome {
            share: 1.0,
            example: resolver,
            choice: snapshot.choose_cluster(route, &placement),
            node_slot: has_fixed_slot.then_some(placement.node_slot),
        }
    }

    /// Returns one outcome for each ranked list. Load is ignored, so all clients with the same list get the
    /// same choice.
    fn outcomes_for_client_set(
        &self,
        route: &ServiceRoute,
        snapshot: &Snapshot,
        client_set: &ClientSet,
        partitions: &mut PartitionsByMap,
    ) -> Vec<ClientOutcome> {
        let map = &self.plan.map(route.map).policy_map;
        let to_outcome = |ClientPartition { list: number, share, example }| {
            let list = &map.lists[number as usize];
            let placement = ClientMapping {
                list,
                list_index: number,
                slot: 0,
                node_slot: 0,
                scope_len: 0,
                prefix_len: 0,
            };
            ClientOutcome {
                share,
                example,
                choice: snapshot.choose_cluster(route, &placement),
                node_slot: None,
            }
        };
        let partitions =
            partitions.entry(usize::from(route.map)).or_insert_with(|| client_set.partition_by_list(map));
        partitions.iter().copied().map(to_outcome).collect()
    }

    /// If too few clients get healthy nodes in the `expected` clusters, returns a sentence that says what the
    /// largest remaining subset gets, and the address of one client in it.
    fn find_cluster_mismatch(
        &self,
        expectation: &Expectation,
        expected: &[NodeSelector],
        outcomes: &[ClientOutcome],
    ) -> Option<(String, IpAddr)> {
        let cluster = |choice: ClusterChoice| self.plan.inventory.cluster(choice.cluster);
        let is_expected = |outcome: &&ClientOutcome| {
            let healthy = outcome.choice.ok().filter(|choice| choice.reason != ChoiceReason::ServeAll);
            healthy.is_some_and(|choice| {
                expected.iter().any(|selector| selector.matches_cluster(cluster(choice)))
            })
        };
        let (matching, mismatched): (Vec<_>, Vec<_>) = outcomes.iter().partition(is_expected);
        let share: f64 = matching.iter().map(|outcome| outcome.share).sum();
        let largest = mismatched.into_iter().max_by(|a, b| a.share.total_cmp(&b.share))?;
        if share + SHARE_EPSILON >= expectation.min_share {
            return None;
        }

        let actual = match largest.choice {
            Err(cause) => cause.name().to_uppercase(),
            Ok(choice) if choice.reason == ChoiceReason::ServeAll => {
                format!("unhealthy nodes in `{}`", cluster(choice).key)
            }
            Ok(choice) => format!("`{}`", cluster(choice).key),
        };
        let client = client_subnet_for(largest.example);
        let expected = format_selectors(expected);
        let message = match (outcomes.len(), expectation.min_share) {
            (1, _) => format!("expected {expected}, but {client} gets {actual}"),
            (_, 1.0) => {
                format!(
                    "expected all matching clients to get {expected}, but the actual share is {}; for \
                     example, {client} gets {actual}",
                    FlooredPercent(share)
                )
            }
            (_, min_share) => format!(
                "expected at least {} of matching clients to get {expected}, but the actual share is {}; \
                 for example, {client} gets {actual}",
                FlooredPercent(min_share),
                FlooredPercent(share)
            ),
        };
        Some((message, largest.example))
    }

    fn explain_answer(
        &self,
        expectation: &Expectation,
        route: &ServiceRoute,
        snapshot: &Snapshot,
        client: IpAddr,
    ) -> AnswerExplanation {
        let (subnet, resolver) = simulate_query_source(expectation.known_by, client);
        let address = self.plan.located_address(route, subnet.as_ref(), resolver);
        let vicinity =
            self.locations.map(|locations| SubnetLocations::new(address, locations, |_| Vec::new()));
        explain_route(
            snapshot,
            route,
            subnet.as_ref(),
            resolver,
            self.now,
            &ExplainContext { vicinity: vicinity.as_ref(), ..ExplainContext::default() },
        )
    }
}

/// Unless clients get exactly the `expected` addresses, returns a sentence that describes the difference, and
/// an affected client.
fn find_address_mismatch(
    route: &ServiceRoute,
    snapshot: &Snapshot,
    expected: &BTreeSet<IpAddr>,
    outcomes: &[ClientOutcome],
) -> Option<(String, IpAddr)> {
    let mut actual = BTreeSet::new();
    let mut unexpected_example = None;
    for outcome in outcomes {
        let Ok(choice) = outcome.choice else { continue };
        let sets = snapshot.address_sets(route, &choice);
        let answers: Vec<&[u8]> = match outcome.node_slot {
            Some(node_slot) => vec![sets.get(node_slot).as_bytes()],
            None => sets.iter_sets().collect(),
        };
        for answer in answers {
            let set = parse_packed_addresses(answer, route.family);
            if set.iter().any(|address| !expected.contains(address)) {
                unexpected_example.get_or_insert(outcome.example);
            }
            actual.extend(set);
        }
    }

    if actual == *expected {
        let (cause, example) =
            outcomes.iter().find_map(|outcome| Some((outcome.choice.err()?, outcome.example)))?;
        return Some((
            format!("{} gets {}", client_subnet_for(example), cause.name().to_uppercase()),
            example,
        ));
    }

    let example = unexpected_example.or(outcomes.first().map(|outcome| outcome.example))?;
    let format_list =
        |ips: Vec<&IpAddr>| ips.into_iter().map(|ip| format!("`{ip}`")).collect::<Vec<_>>().join(", ");
    let extra = format_list(actual.difference(expected).collect());
    let missing = format_list(expected.difference(&actual).collect());
    let message = match (&*extra, &*missing) {
        (extra, "") => format!("also contains {extra}"),
        ("", missing) => format!("is missing {missing}"),
        (extra, missing) => format!("contains {extra} instead of {missing}"),
    };
    Some((format!("the answer for {} {message}", client_subnet_for(example)), example))
}

/// Returns the network that `clients` names if it fits within one ECS subnet (/24 or /56). Returns `None` for
/// a larger network, or for clients selected by other criteria.
fn single_client_subnet(clients: &ExpectationClients) -> Option<Prefix> {
    match clients {
        ExpectationClients::Network(network)
            if network.prefix_len() >= client_subnet_for(network.address()).prefix_len() =>
        {
            Some(*network)
        }
        _ => None,
    }
}

/// Returns the ECS subnet that a resolver would send for `client`: its /24 or /56.
fn client_subnet_for(client: IpAddr) -> Prefix {
    Prefix::new_masked(client, ecs_prefix_len(IpFamily::from_address(client)))
}

/// Returns the ECS option, if `known_by` is `ClientSubnet`, and the resolver address. The resolver always has
/// the client's address, for policies that ignore ECS.
fn simulate_query_source(known_by: SlotSource, client: IpAddr) -> (Option<ClientSubnet>, IpAddr) {
    match known_by {
        SlotSource::ClientSubnet => {
            (ClientSubnet::new(client, client_subnet_for(client).prefix_len()), client)
        }
        SlotSource::ResolverAddress => (None, client),
    }
}

/// Formats a list such as `` `sin`, `region:europe` ``.
fn format_selectors(selectors: &[NodeSelector]) -> String {
    selectors.iter().map(|selector| format!("`{selector}`")).collect::<Vec<_>>().join(", ")
}

/// Displays a share as a percentage, rounded down so that "nearly all" never reads as 100%.
struct FlooredPercent(f64);

impl fmt::Display for FlooredPercent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tenths = (self.0 * 1000.0 + SHARE_EPSILON).floor() / 10.0;
        write!(f, "{tenths}%")
    }
}
