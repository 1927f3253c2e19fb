//! Property tests of complete responses for random configurations, clients and events. As in the running
//! server, these pass through the configuration loader, the publisher and [`respond`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use crate::support::dns_client::{TestQuery, TestResponse, test_now};
use crate::support::scenario::response_lines;
use crate::support::sim_server::{MemoryFiles, SimServer};
use proptest::prelude::*;
use steerdns_core::authority::answer::prefetch::BatchPrefetcher;
use steerdns_core::authority::answer::respond::respond;
use steerdns_core::authority::answer::worker::{ReplyAction, Transport, Worker};
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::publisher::{Publisher, PublisherEvent};
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::dns::wire::edns::ClientSubnet;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::health::verdict::{FailureCause, ProbeResult, Verdict};
use steerdns_core::steering::choose::{ChoiceReason, ClusterChoice};
use steerdns_core::steering::client::{AddressSource, LocatedNetworks, SteeringClient};
use steerdns_core::steering::slots::NODE_SLOTS;
use steerdns_core::topology::cluster::{ClusterId, IpFamily};
use steerdns_core::topology::geo::location::Prefix;

/// Enough queries for rotation to reach a node with the smallest share, 1 in 13, except by a chance of 1e-9.
const ROTATIONS: usize = 256;

/// The TTL of the generated service.
const TTL_SECS: u32 = 20;
/// The TTL of answers that fail open.
const FAIL_OPEN_TTL_SECS: u32 = 5;

/// The parameters of a randomly generated configuration.
#[derive(Clone, Debug)]
pub(crate) struct RandomConfig {
    /// Latitude, longitude and node weights of each cluster.
    pub(crate) clusters: Vec<(i8, i16, Vec<u8>)>,
    /// If set, the first cluster has no IPv6 addresses, and this is the value of the service's `ipv6` key.
    pub(crate) first_lacks_ipv6: Option<&'static str>,
    pub(crate) geofeed: BTreeMap<Prefix, &'static str>,
    pub(crate) rules: Vec<(RuleMatch, bool, usize)>,
    pub(crate) spread: (u8, u8),
    pub(crate) answers: u8,
    pub(crate) sticky: bool,
    pub(crate) ecs: bool,
    pub(crate) all_down: &'static str,
    /// The share of clients that get the CDN `cdn.example.net` first, in tenths of a percent. `None` if there
    /// is no CDN.
    pub(crate) cdn_permille: Option<u16>,
    pub(crate) spread_answers: u8,
}

#[derive(Clone, Debug)]
pub(crate) enum RuleMatch {
    Prefix(Prefix),
    Country(&'static str),
}

const COUNTRIES: [&str; 8] = ["SG", "DE", "BR", "US", "ZA", "ID", "GB", "AU"];

/// Generates prefixes in 20.0.0.0/8 and 2a00::/16 that are close together, so they often nest.
fn arb_prefix() -> impl Strategy<Value = Prefix> {
    prop_oneof![
        (any::<u32>(), 9..=28u8)
            .prop_map(|(low, bits)| Prefix::new_masked(IpAddr::V4(ipv4_from_low_bits(low)), bits)),
        (any::<u64>(), 20..=60u8)
            .prop_map(|(low, bits)| Prefix::new_masked(IpAddr::V6(ipv6_from_low_bits(low)), bits)),
    ]
}

fn ipv4_from_low_bits(low: u32) -> Ipv4Addr {
    Ipv4Addr::from(20 << 24 | low & 0x003f_ffff)
}

fn ipv6_from_low_bits(low: u64) -> Ipv6Addr {
    Ipv6Addr::from(u128::from(0x2a00 << 48 | low & 0x0000_ffff_ffff_ffff) << 64)
}

prop_compose! {
    pub(crate) fn arb_config()(
        clusters in prop::collection::vec((-60..60i8, -180..180i16, prop::collection::vec(1..5u8, 1..5)), 2..5),
        first_lacks_ipv6 in prop::option::of(prop::sample::select(vec!["far", "off"])),
        geofeed in prop::collection::btree_map(arb_prefix(), prop::sample::select(&COUNTRIES[..]), 0..12),
        rules in prop::collection::vec(
            (
                prop_oneof![
                    arb_prefix().prop_map(RuleMatch::Prefix),
                    prop::sample::select(&COUNTRIES[..]).prop_map(RuleMatch::Country),
                ],
                any::<bool>(),
                any::<prop::sample::Index>(),
            ),
            0..4,
        ),
        spread in (1..=24u8, 1..=56u8),
        answers in 1..4u8,
        sticky: bool,
        ecs in prop::bool::weighted(0.9),
        all_down in prop::sample::select(vec!["\"serve-all\"", "\"servfail\"", "{ fallback = \"c1\" }"]),
    ) -> RandomConfig {
        let count = clusters.len();
        let rules = rules.into_iter().map(|(from, only, to)| (from, only, to.index(count))).collect();
        let (cdn_permille, spread_answers) = (None, 1);
        RandomConfig {
            clusters,
            first_lacks_ipv6,
            geofeed,
            rules,
            spread,
            answers,
            sticky,
            ecs,
            all_down,
            cdn_permille,
            spread_answers,
        }
    }
}

impl RandomConfig {
    pub(crate) fn to_files(&self) -> MemoryFiles {
        let mut files = MemoryFiles::default();
        files.insert("steerdns.toml", "listen = [\"127.0.0.1:5300\"]\n[geoip]\nbuiltin = 'countries'\ndatabases = [\"test-asn.mmdb\", \"nowhere.mmdb\"]\ngeofeeds = [\"own.csv\"]\n");
        let geofeed: String =
            self.geofeed.iter().map(|(prefix, country)| format!("{prefix},{country},,,\n")).collect();
        files.insert("own.csv", &geofeed);
        let mut clusters = String::from("[check.edge]\nkind = \"tcp\"\nport = 80\nfall = 2\nrise = 2\n");
        for (id, (lat, lon, nodes)) in self.clusters.iter().enumerate() {
            writeln!(
                clusters,
                "[cluster.c{id}]\nplace = [{lat}, {lon}]\ncheck = \"edge\"\n[cluster.c{id}.node]"
            )
            .unwrap();
            for (node, weight) in nodes.iter().enumerate() {
                let v6 = format!(", \"2001:db8:{id}::{}\"", node + 1);
                let v6 = if id == 0 && self.first_lacks_ipv6.is_some() { "" } else { &v6 };
                writeln!(
                    clusters,
                    "n{node} = {{ addresses = [\"192.0.2.{}\"{v6}], weight = {weight} }}",
                    id * 16 + node + 1
                )
                .unwrap();
            }
        }
        if self.cdn_permille.is_some() {
            clusters += "[cluster.cdn]\ntarget = \"cdn.example.net\"\ncheck = \"edge\"\n";
        }
        let (v4, v6) = self.spread;
        writeln!(clusters, "[policy.p]\nspread = {{ ipv4 = {v4}, ipv6 = {v6} }}\necs = {}", self.ecs)
            .unwrap();
        if let Some(permille) = self.cdn_permille {
            let (own, cdn_share) = (f64::from(1000 - permille) / 10.0, f64::from(permille) / 10.0);
            writeln!(clusters, "share = {{ own = {own}, cdn = {cdn_share} }}").unwrap();
        }
        for (from, only, to) in &self.rules {
            let from = match from {
                RuleMatch::Prefix(prefix) => format!("prefix = [\"{prefix}\"]"),
                RuleMatch::Country(country) => format!("country = [\"{country}\"]"),
            };
            // `only` must leave every family a cluster: the first may lack IPv6.
            let order = match (only, to) {
                (true, 1..) => format!("only = [\"c{to}\"]"),
                _ => format!("prefer = [\"c{to}\"]"),
            };
            writeln!(clusters, "[[policy.p.rule]]\nfrom = {{ {from} }}\n{order}").unwrap();
        }
        files.insert("zones/clusters.toml", &clusters);
        let ipv6 = self.first_lacks_ipv6.map(|value| format!("ipv6 = \"{value}\"\n")).unwrap_or_default();
        let service = |owner: &str| {
            format!(
                "[service.\"{owner}\"]\npolicy = \"p\"\nttl = \"{TTL_SECS}s\"\nanswers = {}\nspread_answers = {}\nsticky = {}\nall_down = {}\n{ipv6}",
                self.answers, self.spread_answers, self.sticky, self.all_down,
            )
        };
        files.insert("zones/x.test.toml", &(service("s") + &service("*.w")));
        files.insert(
            "zones/x.test.zone",
            "$TTL 300\n@ SOA ns1 h 1 1h 15m 2w 5m\n@ NS ns1\n@ TXT apex\nns1 A 192.0.2.253\nalias CNAME s\n*.alias CNAME one.w\nsub NS ns.sub\nns.sub A 192.0.2.254\nold DNAME s\n",
        );
        files
    }

    /// Returns whether the loss of the address `failed` may change an answer from `before` to `after`. Other clients keep
    /// their addresses, and its own clients keep all their other addresses. Unequal weights decide the length of answers,
    /// so a sticky answer may grow then, and any other only has to stay in its cluster.
    pub(crate) fn allows_change(
        &self,
        failed: IpAddr,
        before: &BTreeSet<IpAddr>,
        after: &BTreeSet<IpAddr>,
    ) -> bool {
        let cluster = cluster_of(failed);
        let weights = self.clusters.get(cluster).map_or(&[][..], |(_, _, weights)| weights);
        let is_resized = self.answers > 1
            && weights.iter().any(|weight| *weight != weights[0])
            && before.iter().any(|address| cluster_of(*address) == cluster);

        if is_resized && !self.sticky {
            !after.is_empty() && after.iter().all(|address| cluster_of(*address) == cluster)
        } else if is_resized || before.contains(&failed) {
            before.iter().all(|address| *address == failed || after.contains(address))
        } else {
            before == after
        }
    }

    pub(crate) fn build_plan(&self) -> Arc<Plan> {
        Arc::new(self.to_files().load().unwrap_or_else(|diagnostics| panic!("{diagnostics}")).plan)
    }
}

fn cluster_of(node: IpAddr) -> usize {
    match node {
        IpAddr::V4(v4) => usize::from(v4.octets()[3].wrapping_sub(1) / 16),
        IpAddr::V6(v6) => usize::from(v6.segments()[2]),
    }
}

/// A client's address and prefix length, as sent in an EDNS Client Subnet option.
pub(crate) type ClientNetwork = (IpAddr, u8);

/// Generates clients in and near the configured networks.
pub(crate) fn arb_client() -> impl Strategy<Value = ClientNetwork> {
    let any = prop_oneof![
        4 => (any::<u32>(), 4..=32u8).prop_map(|(low, bits)| (IpAddr::V4(ipv4_from_low_bits(low)), bits)),
        2 => (any::<u64>(), 12..=64u8).prop_map(|(low, bits)| (IpAddr::V6(ipv6_from_low_bits(low)), bits)),
        1 => (any::<u32>(), 1..=32u8).prop_map(|(low, bits)| (IpAddr::V4((low & 0x1fff_ffff | 1 << 24).into()), bits)),
        1 => (any::<u32>(), 17..=48u8)
            .prop_map(|(low, bits)| (IpAddr::V6((0x2002_u128 << 112 | u128::from(u32::from(ipv4_from_low_bits(low))) << 80).into()), bits)),
        // Networks around 6to4.
        1 => (0..4u128, 3..=40u8).prop_map(|(low, bits)| (IpAddr::V6(((0x2000 | low) << 112 | 0x0800_0000_u128 << 80).into()), bits)),
    ];
    any.prop_filter("on the public internet", |client| is_subnet_used(*client))
}

/// Returns whether the client subnet determines the answer, which is the case unless it is known not to be
/// public.
pub(crate) fn is_subnet_used((address, bits): ClientNetwork) -> bool {
    let client = SteeringClient::new(
        ClientSubnet::new(address, bits).as_ref(),
        IpAddr::V4(ipv4_from_low_bits(0)),
        &LocatedNetworks::default(),
    );
    matches!(client.source, AddressSource::Subnet { .. })
}

/// Returns a client whose address differs in one bit, so that the two networks may overlap. `bit` and `bits`
/// are reduced to a valid bit index and prefix length.
pub(crate) fn neighbor_client((address, _): ClientNetwork, bit: u8, bits: u8) -> ClientNetwork {
    match address {
        IpAddr::V4(v4) => (IpAddr::V4((u32::from(v4) ^ 1 << (31 - bit % 32)).into()), bits % 32 + 1),
        IpAddr::V6(v6) => (IpAddr::V6((u128::from(v6) ^ 1 << (127 - bit % 64)).into()), bits % 64 + 1),
    }
}

pub(crate) fn ecs_query(name: &str, qtype: &str, client: ClientNetwork) -> TestQuery {
    let (address, bits) = client;
    let prefix = Prefix::new_masked(address, bits);
    TestQuery::new(name, qtype).with_subnet(&format!("{}/{bits}", prefix.address()))
}

/// An event for a randomly chosen probe target.
#[derive(Clone, Debug)]
pub(crate) struct TargetEvent {
    target: prop::sample::Index,
    kind: TargetEventKind,
    /// Milliseconds since the previous event.
    delay_ms: u16,
}

#[derive(Clone, Copy, Debug)]
enum TargetEventKind {
    Success,
    Failure,
    Late,
    LocalError,
    Reload,
}

fn arb_event() -> impl Strategy<Value = TargetEvent> {
    let kind = prop_oneof![
        3 => Just(TargetEventKind::Success),
        4 => Just(TargetEventKind::Failure),
        2 => Just(TargetEventKind::Late),
        1 => Just(TargetEventKind::LocalError),
        1 => Just(TargetEventKind::Reload),
    ];
    (any::<prop::sample::Index>(), kind, 0..1500u16).prop_map(|(target, kind, delay_ms)| TargetEvent {
        target,
        kind,
        delay_ms,
    })
}

pub(crate) fn arb_events() -> impl Strategy<Value = Vec<TargetEvent>> {
    prop::collection::vec(arb_event(), 0..60)
}

fn apply_event(sim: &mut SimServer, event: &TargetEvent) {
    let plan = Arc::clone(&sim.snapshot.plan);
    let target = event.target.get(&plan.targets);
    let result = match event.kind {
        TargetEventKind::Success => ProbeResult::Succeeded(Duration::from_millis(8)),
        TargetEventKind::Failure => ProbeResult::Failed(FailureCause::refused("connect")),
        TargetEventKind::Late => ProbeResult::Late,
        TargetEventKind::LocalError => ProbeResult::Local("no descriptor".into()),
        TargetEventKind::Reload => return sim.handle_event(PublisherEvent::PlanLoaded(Arc::clone(&plan))),
    };
    sim.record_result(target, result, sim.now + Duration::from_millis(u64::from(event.delay_ms) * 3));
}

/// Applies each event after its delay.
pub(crate) fn apply_events(sim: &mut SimServer, events: &[TargetEvent]) {
    for event in events {
        sim.advance(Duration::from_millis(event.delay_ms.into()));
        apply_event(sim, event);
    }
}

pub(crate) fn healthy_server(plan: Arc<Plan>) -> SimServer {
    let mut sim = SimServer::from_plan(plan);
    sim.bring_all_up();
    sim
}

pub(crate) fn send_query(sim: &SimServer, query: &TestQuery) -> TestResponse {
    query.resolve(&sim.snapshot, &mut Worker::default(), sim.now)
}

fn address_set(answer: &TestResponse) -> BTreeSet<IpAddr> {
    answer.addresses().into_iter().collect()
}

/// Returns the network for which an answer is valid: ADDRESS, truncated to the scope prefix length.
pub(crate) fn scope_prefix(client: ClientNetwork, answer: &TestResponse) -> Prefix {
    let (address, bits) = client;
    Prefix::new_masked(Prefix::new_masked(address, bits).address(), answer.scope_len.unwrap())
}

pub(crate) fn prefixes_overlap(a: Prefix, b: Prefix) -> bool {
    a.contains(b.address()) || b.contains(a.address())
}

const QTYPES: [&str; 2] = ["A", "AAAA"];

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..crate::support::proptest_config(64) })]

    // The scopes of all answers partition the address space (except private blocks, where the resolver's
    // address decides), and never depend on health.
    #[test]
    fn scopes_partition_the_address_space_and_do_not_depend_on_health(
        config in arb_config(), events in arb_events(), qtype in prop::sample::select(&QTYPES[..]),
        clients in prop::collection::vec((arb_client(), any::<u8>(), any::<u8>()), 1..24),
    ) {
        let mut sim = healthy_server(config.build_plan());
        let host_network = |(address, bits): ClientNetwork| (Prefix::new_masked(address, bits).address(), if address.is_ipv4() { 32 } else { 64 });
        let clients = clients.into_iter().flat_map(|(one, bit, bits)| [one, neighbor_client(one, bit, bits)]);
        let clients: Vec<ClientNetwork> = clients.map(host_network).filter(|client| is_subnet_used(*client)).collect();
        let scopes = |sim: &SimServer| -> Vec<Prefix> {
            clients.iter().map(|client| {
                scope_prefix(*client, &send_query(sim, &ecs_query("s.x.test.", qtype, *client)))
            }).collect()
        };
        let before = scopes(&sim);
        for (one, other) in before.iter().flat_map(|one| before.iter().map(move |other| (*one, *other))) {
            prop_assert!(one == other || !prefixes_overlap(one, other), "{} and {}", one, other);
        }
        apply_events(&mut sim, &events);
        prop_assert_eq!(before, scopes(&sim));
    }

    // RFC 7871 §7.2.1: a steered answer's scope is at least the spread and never 0; a shorter SOURCE does not
    // shorten it.
    #[test]
    fn steered_answer_scope_is_at_least_the_spread(config in arb_config(), client in arb_client()) {
        let sim = healthy_server(config.build_plan());
        let scope = send_query(&sim, &ecs_query("s.x.test.", "A", client)).scope_len.unwrap();
        let (v4, v6) = config.spread;
        let is_6to4 = client.1 >= 15 && matches!(client.0, IpAddr::V6(v6) if v6.segments()[0] == 0x2002);
        let min_scope = if client.0.is_ipv4() { v4 } else if is_6to4 { 16 + v4 } else { v6 };
        prop_assert!(if config.ecs { scope >= min_scope } else { scope == 0 }, "{} < {}", scope, min_scope);
    }

    // A resolver whose client subnets are distrusted gets the same answer as without ECS. Its option is
    // echoed with scope 0.
    #[test]
    fn distrusted_client_subnet_does_not_change_the_answer(
        config in arb_config(), events in arb_events(), client in arb_client(), resolver in any::<u32>(),
        name in prop::sample::select(&NAMES[..]), qtype in prop::sample::select(&["A", "AAAA", "TXT", "ANY"][..]),
    ) {
        let mut files = config.to_files();
        files.append("steerdns.toml", "[ecs]\ndistrust = [\"20.0.0.0/8\"]\n");
        let mut sim = healthy_server(Arc::new(files.load().unwrap().plan));
        apply_events(&mut sim, &events);
        let from_resolver = |query: TestQuery| TestQuery { peer: ipv4_from_low_bits(resolver).into(), edns: Some(1232), ..query };
        let with_ecs = send_query(&sim, &from_resolver(ecs_query(name, qtype, client)));
        let without_ecs = send_query(&sim, &from_resolver(TestQuery::new(name, qtype)));
        prop_assert_eq!((with_ecs.scope_len, without_ecs.scope_len), (Some(0), None));
        let sections = |answer: &TestResponse| (answer.status(), answer.answers(), answer.authorities(), answer.additionals());
        prop_assert_eq!(sections(&with_ecs), sections(&without_ecs));
    }

    // Two answers from one snapshot have the same addresses if both were chosen by client subnet and their
    // scopes overlap.
    #[test]
    fn answers_with_overlapping_scopes_have_the_same_addresses(
        config in arb_config(), events in arb_events(), qtype in prop::sample::select(&QTYPES[..]),
        one in arb_client(), neighbors in prop::collection::vec((any::<u8>(), any::<u8>()), 1..12),
    ) {
        let mut sim = healthy_server(config.build_plan());
        apply_events(&mut sim, &events);
        let first = send_query(&sim, &ecs_query("s.x.test.", qtype, one));
        for (bit, bits) in neighbors {
            let other = neighbor_client(one, bit, bits);
            let second = send_query(&sim, &ecs_query("s.x.test.", qtype, other));
            let uses_subnet = config.ecs && is_subnet_used(other);
            if uses_subnet && prefixes_overlap(scope_prefix(one, &first), scope_prefix(other, &second)) {
                prop_assert_eq!(address_set(&first), address_set(&second), "{:?} and {:?}", one, other);
            }
        }
    }

    // In private networks, some of which have rules, no answer's scope covers clients that would get other
    // addresses. This holds whether the client's or the resolver's address determines the answer.
    #[test]
    fn scopes_in_private_networks_cover_only_clients_with_the_same_answer(
        config in arb_config(), rule_prefixes in prop::collection::vec((any::<u32>(), 9..=30u8), 0..4),
        clients in prop::collection::vec((any::<u32>(), 8..=32u8), 2..24),
    ) {
        let network = |low: u32, bits: u8| Prefix::new_masked(IpAddr::V4((10 << 24 | low & 0x00c3_83ff).into()), bits);
        let mut config = RandomConfig { ecs: true, ..config };
        for (index, (low, bits)) in rule_prefixes.into_iter().enumerate() {
            config.rules.insert(0, (RuleMatch::Prefix(network(low, bits)), false, index % config.clusters.len()));
        }
        let sim = healthy_server(config.build_plan());
        let answers: Vec<(Prefix, BTreeSet<IpAddr>)> = clients
            .into_iter()
            .map(|(low, bits)| {
                let client = (network(low, bits).address(), bits);
                let answer = send_query(&sim, &ecs_query("s.x.test.", "A", client));
                (scope_prefix(client, &answer), address_set(&answer))
            })
            .collect();
        for (one, other) in answers.iter().flat_map(|one| answers.iter().map(move |other| (one, other))) {
            prop_assert!(!prefixes_overlap(one.0, other.0) || one.1 == other.1, "{:?} and {:?}", one, other);
        }
    }

    // RFC 7871 §7.4: the existence of a name or type never depends on the client.
    #[test]
    fn existence_never_depends_on_the_client(
        config in arb_config(), events in arb_events(), clients in prop::collection::vec(arb_client(), 2..8),
    ) {
        let mut sim = healthy_server(config.build_plan());
        apply_events(&mut sim, &events);
        for name in NAMES {
            for qtype in ["A", "AAAA", "TXT", "MX", "ANY"] {
                let existence = |query: &TestQuery| {
                    let answer = send_query(&sim, query);
                    // SERVFAIL means that the data exists but is currently unavailable.
                    let status = answer.status().replace("SERVFAIL", "NOERROR aa");
                    // So does NODATA with the service's TTL, for an address family that is down, instead of the
                    // zone's 300 s.
                    let is_family_down = |line: &String| ["A", "AAAA"].contains(&qtype) && line.split_whitespace().nth(1) == Some(&TTL_SECS.to_string());
                    let has_soa = answer.authorities().iter().any(|line| line.contains(" SOA ") && !is_family_down(line));
                    (status, has_soa)
                };
                let mut results: Vec<_> =
                    clients.iter().map(|client| existence(&ecs_query(name, qtype, *client))).collect();
                results.extend(clients.iter().map(|(address, _)| {
                    existence(&TestQuery { peer: *address, ..TestQuery::new(name, qtype) })
                }));
                prop_assert!(results.windows(2).all(|pair| pair[0] == pair[1]), "{} {}: {:?}", name, qtype, results);
            }
        }
    }

    #[test]
    fn losing_a_node_moves_only_its_own_clients(
        config in arb_config(), failed in any::<prop::sample::Index>(), clients in prop::collection::vec(arb_client(), 1..32),
    ) {
        let mut sim = healthy_server(config.build_plan());
        let target = failed.get(&sim.snapshot.plan.targets).clone();
        let failed = target.spec.key.address;
        let qtype = if failed.is_ipv4() { "A" } else { "AAAA" };
        let sets = |sim: &SimServer| -> Vec<BTreeSet<IpAddr>> {
            clients.iter().map(|client| address_set(&send_query(sim, &ecs_query("s.x.test.", qtype, *client)))).collect()
        };
        let before = sets(&sim);
        sim.bring_down(&target);
        for (before, after) in before.into_iter().zip(sets(&sim)) {
            prop_assert!(config.allows_change(failed, &before, &after), "{:?} -> {:?} without {}", before, after, failed);
        }
    }

    // With all nodes up, each node is the answer in its weighted share of the node slots.
    #[test]
    fn healthy_nodes_get_their_weighted_share(config in arb_config()) {
        let config = RandomConfig { answers: 1, ..config };
        let snapshot = healthy_server(config.build_plan()).snapshot;
        let route = snapshot.plan.find_route(&Name::parse("s.x.test.", None).unwrap(), IpFamily::V4).unwrap();
        for (cluster, (_, _, weights)) in config.clusters.iter().enumerate() {
            let choice = ClusterChoice { cluster: ClusterId(cluster as u16), reason: ChoiceReason::First };
            let mut slots: BTreeMap<u8, u32> = BTreeMap::new();
            for node_slot in 0..NODE_SLOTS {
                let answer = snapshot.addresses_for_slot(route, &choice, node_slot, AddressSource::Resolver, 0);
                *slots.entry(answer.as_bytes()[3]).or_default() += 1;
            }
            let total: u32 = weights.iter().map(|weight| u32::from(*weight)).sum();
            for (node, weight) in weights.iter().enumerate() {
                let share = f64::from(*weight) / f64::from(total);
                let actual = f64::from(slots[&((cluster * 16 + node + 1) as u8)]) / f64::from(NODE_SLOTS);
                prop_assert!((actual - share).abs() < 0.025, "node {}: {} instead of {}", node, actual, share);
            }
        }
    }

    // Clients that alternate between A and AAAA queries see each node first as often as clients that query
    // only A.
    #[test]
    fn address_order_rotates_for_dual_stack_clients(config in arb_config(), client in arb_client()) {
        let sim = healthy_server(config.build_plan());
        let mut worker = Worker::default();
        let mut firsts = |qtypes: &[&str]| -> Vec<IpAddr> {
            (0..ROTATIONS).flat_map(|_| qtypes.iter().map(|qtype| ecs_query("s.x.test.", qtype, client)).collect::<Vec<_>>())
                .map(|query| query.resolve(&sim.snapshot, &mut worker, sim.now).addresses())
                .filter_map(|addresses| addresses.first().copied().filter(IpAddr::is_ipv4))
                .collect()
        };
        let a_only: BTreeSet<IpAddr> = firsts(&["A"]).into_iter().collect();
        let dual_stack: BTreeSet<IpAddr> = firsts(&["A", "AAAA"]).into_iter().collect();
        prop_assert_eq!(a_only, dual_stack);
    }

    // Without a client subnet, answers rotate through all nodes that are up. With one, or with a sticky
    // service, the addresses are stable.
    #[test]
    fn address_sets_rotate_without_ecs_and_are_stable_with_it(
        config in arb_config(), failed in any::<prop::sample::Index>(), client in arb_client(),
    ) {
        let mut sim = healthy_server(config.build_plan());
        let target = failed.get(&sim.snapshot.plan.targets).clone();
        sim.bring_down(&target);
        let mut worker = Worker::default();
        let mut sets = |query: &TestQuery| -> Vec<BTreeSet<IpAddr>> {
            (0..ROTATIONS).map(|_| address_set(&query.resolve(&sim.snapshot, &mut worker, sim.now))).collect()
        };
        let by_subnet = sets(&ecs_query("s.x.test.", "A", client));
        let same = by_subnet.windows(2).all(|pair| pair[0] == pair[1]);
        prop_assert!(same || !config.ecs && !config.sticky);
        let by_resolver = sets(&TestQuery { peer: client.0, ..TestQuery::new("s.x.test.", "A") });
        if config.sticky {
            prop_assert!(by_resolver.windows(2).all(|pair| pair[0] == pair[1]));
            return Ok(());
        }
        let cluster_for = |address: &IpAddr| sim.snapshot.plan.targets.iter().find(|target| target.spec.key.address == *address).unwrap().cluster;
        let addresses: BTreeSet<IpAddr> = by_resolver.into_iter().flatten().collect();
        let Some(first) = addresses.first() else {
            // The single node of an `only` rule is down.
            prop_assert_eq!(config.all_down, "\"servfail\"");
            return Ok(());
        };
        let cluster = cluster_for(first);
        prop_assert!(addresses.iter().all(|address| cluster_for(address) == cluster), "all addresses must be from one cluster");
        let cluster_targets = sim.snapshot.plan.targets.iter().filter(|target| target.cluster == cluster && target.spec.key.address.is_ipv4());
        let is_single_node = config.clusters[usize::from(cluster.0)].2.len() == 1;
        let expected = cluster_targets.map(|target| target.spec.key.address).filter(|address| is_single_node || *address != target.spec.key.address);
        prop_assert_eq!(addresses, expected.collect::<BTreeSet<_>>());
    }

    // A query gets the same response in a batch as on its own, whether or not it is valid.
    #[test]
    fn batched_queries_get_the_same_responses_as_single_queries(
        config in arb_config(), queries in prop::collection::vec((arb_client(), 0..4usize, any::<bool>(), 0..99usize), 1..12),
    ) {
        let sim = healthy_server(config.build_plan());
        let packets: Vec<Vec<u8>> = queries.iter().map(|&(client, name, aaaa, lost)| {
            let name = ["s.x.test.", "ns.x.test.", "none.x.test.", "else.where."][name];
            let mut bytes = ecs_query(name, if aaaa { "AAAA" } else { "A" }, client).to_bytes();
            bytes.truncate(bytes.len().saturating_sub(lost.saturating_sub(60)));
            bytes
        }).collect();
        let peer = IpAddr::V4(ipv4_from_low_bits(0));
        let make_buf = |packet: &[u8]| {
            let mut buf = vec![0; 1280];
            buf[..packet.len()].copy_from_slice(packet);
            buf
        };
        let respond_to = |worker: &mut Worker, packet: &[u8]| {
            let mut buf = make_buf(packet);
            match respond(&sim.snapshot, worker, test_now(sim.now), &mut buf, packet.len(), peer, Transport::Udp) {
                ReplyAction::Send(len, info) => Some((buf[..len].to_vec(), info)),
                _ => None,
            }
        };
        let (mut single, mut batched, mut prefetcher) = (Worker::default(), Worker::default(), BatchPrefetcher::new(12));
        for (index, packet) in packets.iter().enumerate() {
            prefetcher.parse_query(index, &make_buf(packet), packet.len());
        }
        prefetcher.prefetch(&sim.snapshot, packets.len());
        for (index, packet) in packets.iter().enumerate() {
            prefetcher.hand_to_worker(index, &mut batched);
            prop_assert_eq!(respond_to(&mut batched, packet), respond_to(&mut single, packet));
        }
    }

    // Any sequence of events leads to the same snapshot, however it is split into batches.
    #[test]
    fn event_batching_does_not_change_the_answers(
        config in arb_config(), events in arb_events(), batch_len in 1..9usize, has_client_limits: bool,
        clients in prop::collection::vec(arb_client(), 1..6),
    ) {
        let mut files = config.to_files();
        if !has_client_limits {
            files.0.values_mut().for_each(|text| *text = text.replace("\nplace = ", "\nramp = \"0s\"\nplace = "));
        }
        let plan = Arc::new(files.load().unwrap().plan);
        let mut sim = SimServer::from_plan(Arc::clone(&plan));
        let start = sim.now;
        let mut publisher = Publisher::new(plan, &[], start);
        let mut snapshot: Option<Snapshot> = None;
        let replay = |sim: &mut SimServer, publisher: &mut Publisher| {
            for report in std::mem::take(&mut sim.reports) {
                publisher.handle_event(PublisherEvent::HealthReport(report), sim.now);
            }
            publisher.handle_event(PublisherEvent::Tick, sim.now);
        };
        // As in the server, a batch is published when it arrives. Otherwise timers would run on outdated results.
        for batch in events.chunks(batch_len) {
            sim.advance(Duration::from_millis(batch.iter().map(|event| u64::from(event.delay_ms)).sum()));
            replay(&mut sim, &mut publisher);
            for event in batch {
                if let TargetEventKind::Reload = event.kind {
                    publisher.handle_event(PublisherEvent::PlanLoaded(Arc::clone(&sim.snapshot.plan)), sim.now);
                }
                apply_event(&mut sim, event);
                replay(&mut sim, &mut publisher);
            }
            snapshot = publisher.publish(sim.now).0.or(snapshot);
        }
        // Only one of the two publishers may notice that everything was down between two batches. The effect
        // ends once the other nodes are back. Likewise, only one may see a cluster fail and limit its clients, which
        // takes longer to end.
        let settling_steps = if has_client_limits { 30 } else { 1 };
        for _ in 0..settling_steps {
            sim.advance(Duration::from_secs(30));
            replay(&mut sim, &mut publisher);
            snapshot = publisher.publish(sim.now).0.or(snapshot);
        }
        let snapshot = snapshot.unwrap();
        for client in clients {
            for qtype in QTYPES {
                let query = ecs_query("s.x.test.", qtype, client);
                let (one, other) = (send_query(&sim, &query), query.resolve(&snapshot, &mut Worker::default(), sim.now));
                prop_assert_eq!(one.bytes, other.bytes);
            }
        }
    }

    // A response does not depend on the bytes that follow the query in the buffer.
    #[test]
    fn bytes_after_the_query_do_not_affect_the_response(
        config in arb_config(), client in arb_client(), subnet: bool, fill_bytes in any::<[u8; 2]>(), tcp: bool,
    ) {
        let sim = healthy_server(config.build_plan());
        for name in NAMES {
            for qtype in ["A", "AAAA", "TXT", "SOA", "ANY", "AXFR"] {
                let plain = TestQuery { peer: client.0, ..TestQuery::new(name, qtype) };
                let request = if subnet { ecs_query(name, qtype, client) } else { plain };
                let query = request.to_bytes();
                let transport = if tcp { Transport::Tcp } else { Transport::Udp };
                let answers = fill_bytes.map(|byte| {
                    let mut buf = vec![byte; 65_535];
                    buf[..query.len()].copy_from_slice(&query);
                    let worker = &mut Worker::default();
                    match respond(&sim.snapshot, worker, test_now(sim.now), &mut buf, query.len(), request.peer, transport) {
                        ReplyAction::Send(len, _) => buf[..len].to_vec(),
                        reply => panic!("{reply:?}"),
                    }
                });
                prop_assert_eq!(&answers[0], &answers[1]);
                prop_assert_eq!(&answers[0][12..12 + name.len() + 1], &query[12..12 + name.len() + 1]);
            }
        }
    }

    // An answer that contains a suspect node expires by that node's deadline (with a minimum TTL of one
    // second). Other answers have the service's TTL. An answer that fails open contains all nodes regardless
    // of their health, so it has a fixed short TTL instead.
    #[test]
    fn ttl_never_exceeds_the_deadline_of_a_suspect_node(config in arb_config(), events in arb_events(), clients in prop::collection::vec(arb_client(), 1..8)) {
        let mut sim = healthy_server(config.build_plan());
        apply_events(&mut sim, &events);
        for client in clients {
            for qtype in QTYPES {
                let answer = send_query(&sim, &ecs_query("s.x.test.", qtype, client));
                let served = answer.info.unwrap().decision;
                let depends_on_health = served.is_some_and(|served| served.reason != ChoiceReason::ServeAll);
                let states = sim.snapshot.pools.iter().flat_map(|pools| &pools.targets);
                let addresses = address_set(&answer);
                // Nodes in hold-down also count as suspect here; they are served if their cluster needs them.
                let deadlines = states.filter(|state| depends_on_health && addresses.contains(&state.target.spec.key.address)).filter_map(|state| match state.effective_verdict {
                    Verdict::Suspect { until } => Some(until),
                    _ => None,
                });
                let without_deadline = if depends_on_health { TTL_SECS } else { FAIL_OPEN_TTL_SECS };
                let expected = deadlines.min().map_or(without_deadline, |until| (until.saturating_duration_since(sim.now).as_secs() as u32).clamp(1, TTL_SECS));
                for record in &answer.message.answers {
                    prop_assert_eq!(record.ttl, expected, "{:?}", served);
                }
            }
        }
    }
}

/// Query names that cover every kind of name in the generated zone.
const NAMES: [&str; 11] = [
    "s.x.test.",
    "x.test.",
    "one.w.x.test.",
    "two.labels.w.x.test.",
    "alias.x.test.",
    "q.alias.x.test.",
    "nothing.x.test.",
    "host.sub.x.test.",
    "a.old.x.test.",
    "other.test.",
    "w.x.test.",
];

/// Checks that the generated configurations are meaningful: answers differ by client and by health.
#[test]
fn generated_config_steers_by_client_and_health() {
    let far = |id: u8| (0, i16::from(id) * 90, vec![1, 1]);
    let geofeed = [("20.0.0.0/10", "SG"), ("20.32.0.0/16", "BR")];
    let config = RandomConfig {
        clusters: vec![(1, 103, vec![1, 1]), (-23, -46, vec![1, 1]), far(0)],
        first_lacks_ipv6: None,
        geofeed: geofeed
            .into_iter()
            .map(|(prefix, country)| (Prefix::parse(prefix).unwrap(), country))
            .collect(),
        rules: Vec::new(),
        spread: (16, 40),
        answers: 2,
        sticky: false,
        ecs: true,
        all_down: "\"serve-all\"",
        cdn_permille: None,
        spread_answers: 1,
    };
    let mut sim = healthy_server(config.build_plan());
    let query = |client: &str| ecs_query("s.x.test.", "A", (client.parse().unwrap(), 24));
    let lines = |sim: &SimServer, client: &str| response_lines(sim, &query(client), 0);
    assert_eq!(lines(&sim, "20.1.0.0")[1..], ["s.x.test. 20 A 192.0.2.1", "s.x.test. 20 A 192.0.2.2"]);
    assert_eq!(lines(&sim, "20.32.0.0")[1..], ["s.x.test. 20 A 192.0.2.17", "s.x.test. 20 A 192.0.2.18"]);
    let target = sim.select_targets("c0/n0", None)[0].clone();
    sim.bring_down(&target);
    assert_eq!(lines(&sim, "20.1.0.0")[1..], ["s.x.test. 20 A 192.0.2.2"]);
}
