//! Shared benchmark code: the example configuration with all nodes up, and queries for it.
#![allow(dead_code, unreachable_pub, reason = "each benchmark uses a subset")]

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use steerdns_config::read::FileSystem;
use steerdns_core::authority::answer::respond::respond;
use steerdns_core::authority::answer::worker::{QueryTime, ReplyAction, Transport, Worker};
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::plan::input::RrlConfig;
use steerdns_core::authority::publisher::Publisher;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::dns::dnssec::key::{DnssecKey, KSK};
use steerdns_core::dns::dnssec::key_file::KeyTiming;
use steerdns_core::dns::dnssec::signer::{SigningState, ZoneKey, ZoneSigner};
use steerdns_core::dns::wire::name;
use steerdns_core::steering::rerank::{RankAdjustments, RerankedGroup, RerankedList, sort_slots_by_rank};
use steerdns_io::load::{ConfigLoader, LoadedConfig};

/// The environment variable with the path of a City database. If it is unset, benchmarks use the built-in
/// country table.
const CITY_DB_VAR: &str = "STEERDNS_CITY_DB";
/// The number of client subnets that queries cycle through.
const NETWORK_COUNT: usize = 100_000;
/// The fixed wall-clock time.
const UNIX_TIME_SECS: u64 = 1_800_000_000;
/// The resolver's address.
pub const PEER: IpAddr = IpAddr::V4(Ipv4Addr::new(91, 198, 174, 53));

/// A query that produces one kind of response.
#[derive(Clone, Copy, Debug)]
pub struct QueryCase {
    /// The name shown in reports.
    pub label: &'static str,
    /// The queried name.
    pub qname: &'static str,
    /// The queried type.
    pub qtype: u16,
    /// Whether the query carries a client subnet, which changes with each iteration.
    pub has_subnet: bool,
    /// Whether the regions of a fleet disagree about a node's health.
    pub split_fleet: bool,
    /// Whether the zone is signed and the query sets the DO bit.
    pub signed: bool,
    /// The exact number of addresses in the answer, for a case that uses [`BenchFixture::answer_sizes`].
    pub address_count: Option<u8>,
    /// Whether the case uses [`BenchFixture::many_policies`].
    pub has_many_policies: bool,
    /// For a case that uses [`BenchFixture::three_clusters`], whether load balancing divides every ranking.
    pub is_divided: Option<bool>,
}

const fn query_case(label: &'static str, qname: &'static str, qtype: u16, has_subnet: bool) -> QueryCase {
    QueryCase {
        label,
        qname,
        qtype,
        has_subnet,
        split_fleet: false,
        signed: false,
        address_count: None,
        has_many_policies: false,
        is_divided: None,
    }
}

const fn sized_case(label: &'static str, qname: &'static str, address_count: u8) -> QueryCase {
    QueryCase { address_count: Some(address_count), ..query_case(label, qname, 1, true) }
}

const fn resolver_case(label: &'static str, signed: bool, is_divided: bool) -> QueryCase {
    QueryCase {
        has_subnet: false,
        signed,
        is_divided: Some(is_divided),
        ..sized_case(label, "size8.live.example.com.", 8)
    }
}

/// One query for each kind of response. All use EDNS, as resolvers do.
pub const QUERY_CASES: [QueryCase; 23] = [
    query_case("static A", "ns1.live.example.com.", 1, false),
    query_case("static TXT", "live.example.com.", 16, false),
    query_case("wildcard A", "a.docs.live.example.com.", 1, false),
    query_case("NODATA", "ns1.live.example.com.", 15, false),
    query_case("NXDOMAIN", "nothing.live.example.com.", 1, false),
    query_case("referral", "www.sub.live.example.com.", 1, false),
    query_case("steered", "play.live.example.com.", 1, false),
    query_case("steered, ECS", "play.live.example.com.", 1, true),
    QueryCase { split_fleet: true, ..query_case("split fleet, ECS", "play.live.example.com.", 1, true) },
    query_case("CNAME to a service", "www.live.example.com.", 1, false),
    QueryCase { signed: true, ..query_case("signed, ECS", "play.live.example.com.", 1, true) },
    QueryCase { signed: true, ..query_case("signed static A", "ns1.live.example.com.", 1, false) },
    QueryCase { signed: true, ..query_case("signed NXDOMAIN", "nothing.live.example.com.", 1, false) },
    sized_case("1 address, ECS", "size1.live.example.com.", 1),
    sized_case("2 addresses, ECS", "size2.live.example.com.", 2),
    sized_case("3 addresses, ECS", "size3.live.example.com.", 3),
    sized_case("4 addresses, ECS", "size4.live.example.com.", 4),
    sized_case("8 addresses, ECS", "size8.live.example.com.", 8),
    QueryCase { has_many_policies: true, ..sized_case("32 policies, ECS", "size3.live.example.com.", 3) },
    resolver_case("8 addresses", false, false),
    resolver_case("divided", false, true),
    resolver_case("signed 8 addresses", true, false),
    resolver_case("signed divided", true, true),
];

/// The countries that have a policy of their own in [`BenchFixture::many_policies`].
const POLICY_COUNTRIES: &str =
    "US CA MX BR AR CL CO PE DE FR GB NL ES IT PL SE NO FI TR JP KR IN SG ID TH VN MY PH AU NZ ZA";

/// The vantage points of a fleet, to append to clusters.toml.
const VANTAGES_TOML: &str = "[vantage.eu]\nplace = [50.11, 8.68]\n[vantage.asia]\nplace = [1.35, 103.82]\n";

/// Snapshots of the example configuration with all nodes up.
pub struct BenchFixture {
    /// The plain snapshot.
    pub snapshot: Snapshot,
    /// The snapshot with pools for each region of a fleet. Queries use these only while the regions disagree
    /// about a node.
    pub split_fleet: Snapshot,
    /// The snapshot with a signed zone.
    pub signed: Snapshot,
    /// The first three bytes of uniformly drawn /24 networks with a known country.
    pub networks: Vec<[u8; 3]>,
    /// When the snapshot was published.
    pub now: Instant,
    answer_sizes: OnceLock<Snapshot>,
    many_policies: OnceLock<Snapshot>,
    three_clusters: OnceLock<[[Snapshot; 2]; 2]>,
}

/// Loads the example configuration, with a City database if one is given.
fn load_example(database: Option<&Path>) -> LoadedConfig {
    let config = match database {
        Some(path) => {
            format!("listen = ['127.0.0.1:5300']\n[geoip]\ndatabases = [{:?}]\n", path.to_string_lossy())
        }
        None => "listen = ['127.0.0.1:5300']\n".to_string(),
    };
    let clusters = [include_str!("../../zones/clusters.toml"), VANTAGES_TOML].concat();
    let services = [include_str!("../../zones/live.example.com.toml"), "\n[dnssec]\nsign = true\n"].concat();
    load_texts(&config, &clusters, &services, &example_zone_text())
}

/// Loads two clusters of eight nodes, with a service for each case that has an address count, and another
/// service and policy for each of `countries`.
fn load_answer_sizes(countries: &str) -> LoadedConfig {
    let mut clusters = "[check.edge]\nkind = 'tcp'\nport = 80\n".to_string();
    for (key, place, network) in [("sin", "1.35, 103.82", "192.0.2"), ("fra", "50.11, 8.68", "203.0.113")] {
        clusters += &format!("[cluster.{key}]\nplace = [{place}]\ncheck = 'edge'\n");
        clusters.extend((1..=8).map(|node| format!("node.{key}-{node} = ['{network}.{node}']\n")));
    }
    let cases = QUERY_CASES.iter().filter(|case| case.has_subnet && !case.has_many_policies);
    let counts = cases.filter_map(|case| case.address_count);
    let mut services: Vec<String> =
        counts.map(|count| format!("[service.size{count}]\nanswers = {count}\n")).collect();
    for (number, country) in countries.split_whitespace().enumerate() {
        let cluster = ["sin", "fra"][number % 2];
        clusters +=
            &format!("[[policy.p{number}.rule]]\nfrom.country = ['{country}']\nprefer = ['{cluster}']\n");
        services.push(format!("[service.s{number}]\npolicy = 'p{number}'\n"));
    }
    load_texts("listen = ['127.0.0.1:5300']\n", &clusters, &services.concat(), &example_zone_text())
}

/// Loads three clusters of eight nodes, and one service in a signed zone.
fn load_three_clusters() -> LoadedConfig {
    let mut clusters = "[check.edge]\nkind = 'tcp'\nport = 80\n".to_string();
    for (key, network) in [("sin", "192.0.2"), ("fra", "203.0.113"), ("iad", "198.51.100")] {
        clusters += &format!("[cluster.{key}]\nplace = '{key}'\ncheck = 'edge'\n");
        clusters.extend((1..=8).map(|node| format!("node.{key}-{node} = ['{network}.{node}']\n")));
    }
    let services = "[service.size8]\nanswers = 8\n[dnssec]\nsign = true\n";
    load_texts("listen = ['127.0.0.1:5300']\n", &clusters, services, &example_zone_text())
}

/// Gives each of the first three clusters of every ranking a third of the slots.
fn divide_rankings(snapshot: &Snapshot) -> Snapshot {
    let start_ranks = Arc::new(std::array::from_fn(|slot| (slot * 3 / 64) as u8));
    let mut adjustments = RankAdjustments::default();
    for group in &snapshot.plan.groups {
        let lists =
            snapshot.plan.maps[usize::from(group.map)].policy_map.lists.iter().map(|list| RerankedList {
                clusters: None,
                costs_ms: list.costs_ms.clone(),
                start_ranks: Some(Arc::clone(&start_ranks)),
                divided_slots: sort_slots_by_rank(&start_ranks),
            });
        adjustments.groups.push(RerankedGroup { lists: lists.map(Some).collect() });
    }
    Snapshot { rank_adjustments: Arc::new(adjustments), ..snapshot.clone() }
}

fn load_texts(config: &str, clusters: &str, services: &str, zone: &str) -> LoadedConfig {
    let read_file = |path: &Path| -> io::Result<Vec<u8>> {
        Ok(match path.file_name().and_then(|name| name.to_str()) {
            Some("steerdns.toml") => config.into(),
            Some("clusters.toml") => clusters.into(),
            Some("live.example.com.toml") => services.into(),
            Some("live.example.com.zone") => zone.into(),
            Some("rtt.csv") => include_str!("../../geoip/rtt.csv").into(),
            _ => std::fs::read(path)?,
        })
    };
    let files = ["clusters.toml", "live.example.com.toml", "live.example.com.zone"];
    let list_dir = |_: &Path| Ok(files.map(String::from).to_vec());
    let loaded = ConfigLoader::from_file_system(
        FileSystem { read_file: &read_file, list_dir: &list_dir },
        Path::new("steerdns.toml"),
    )
    .load();
    loaded.unwrap_or_else(|diagnostics| panic!("the example configuration is invalid: {diagnostics:#?}"))
}

/// Returns the example zone file, extended with a delegation and `extra_names` A records.
fn example_zone_text() -> String {
    let mut zone = include_str!("../../zones/live.example.com.zone").to_string();
    zone.push_str("sub NS ns.sub\nsub NS ns2.sub\nns.sub A 192.0.2.54\nns2.sub A 192.0.2.55\n");
    zone
}

/// Returns the path of the City database, if the environment sets one.
fn city_db_path() -> Option<PathBuf> {
    std::env::var_os(CITY_DB_VAR).map(PathBuf::from)
}

impl BenchFixture {
    /// Loads the example configuration, using the City database from the environment if there is one.
    pub fn new() -> BenchFixture {
        let LoadedConfig { plan, geo_data: geography, .. } = load_example(city_db_path().as_deref());
        let locations = geography.build_location_table();
        let mut networks = Vec::with_capacity(NETWORK_COUNT);
        let mut state = 1_u64;
        while networks.len() < NETWORK_COUNT {
            // Knuth's MMIX generator, so that every run uses the same networks.
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let [a, b, c, ..] = state.to_be_bytes();
            if locations.lookup(IpAddr::from([a, b, c, 1])).country.is_some() {
                networks.push([a, b, c]);
            }
        }
        let now = Instant::now();
        let snapshot = publish_all_up(plan, now);
        let mut split_fleet = snapshot.clone();
        split_fleet.regional_pools = vec![split_fleet.pools.clone(); 2];
        let signed = Snapshot { signing: build_signing(&snapshot).into(), ..snapshot.clone() };
        BenchFixture {
            snapshot,
            split_fleet,
            signed,
            networks,
            now,
            answer_sizes: OnceLock::new(),
            many_policies: OnceLock::new(),
            three_clusters: OnceLock::new(),
        }
    }

    /// Returns the snapshot in which every client of a service gets the same number of addresses.
    pub fn answer_sizes(&self) -> &Snapshot {
        self.answer_sizes.get_or_init(|| publish_all_up(load_answer_sizes("").plan, self.now))
    }

    /// Like [`BenchFixture::answer_sizes`], with 31 more policies.
    pub fn many_policies(&self) -> &Snapshot {
        self.many_policies.get_or_init(|| publish_all_up(load_answer_sizes(POLICY_COUNTRIES).plan, self.now))
    }

    pub fn three_clusters(&self, is_signed: bool, is_divided: bool) -> &Snapshot {
        let snapshots = self.three_clusters.get_or_init(|| {
            let unsigned = publish_all_up(load_three_clusters().plan, self.now);
            let signed = Snapshot { signing: build_signing(&unsigned).into(), ..unsigned.clone() };
            [unsigned, signed].map(|snapshot| [snapshot.clone(), divide_rankings(&snapshot)])
        });
        &snapshots[usize::from(is_signed)][usize::from(is_divided)]
    }
}

fn publish_all_up(mut plan: Plan, now: Instant) -> Snapshot {
    // Include the cost of rate limiting, with a limit that is never reached.
    plan.settings.rrl = Some(RrlConfig::new(u32::MAX, 2, 24, 56, vec![]));
    let mut publisher = Publisher::new_simulated(Arc::new(plan), |_| false, now);
    publisher.publish(now).0.expect("the first publish yields a snapshot")
}

/// Generates a key and builds the DNSSEC signing state for the example zone.
fn build_signing(snapshot: &Snapshot) -> SigningState {
    let zone = &snapshot.plan.served_zones[0];
    let policy = zone.dnssec.clone().expect("the zone has DNSSEC enabled");
    let key = Arc::new(DnssecKey::generate(policy.algorithm, KSK, &[]).expect("key generation failed"));
    let signer = ZoneSigner::new(
        &zone.origin,
        &[ZoneKey { key, times: KeyTiming::default() }],
        &policy,
        UNIX_TIME_SECS,
    );
    SigningState { zones: vec![signer.map(Arc::new)], ..SigningState::default() }
}

/// Answers one query repeatedly from one buffer, as a worker thread does.
pub struct QueryRunner<'w> {
    fixture: &'w BenchFixture,
    snapshot: &'w Snapshot,
    worker: Worker,
    query: Vec<u8>,
    subnet_offset: Option<usize>,
    next_network: usize,
    buf: Box<[u8; 1280]>,
}

/// Encodes the query of a case. Returns its bytes and, if it has a client subnet, the offset of that address.
fn build_query(case: QueryCase) -> (Vec<u8>, Option<usize>) {
    let mut query = vec![0x12, 0x34, 0, 0, 0, 1, 0, 0, 0, 0, 0, 1];
    name::encode_name(case.qname.as_bytes(), None, &mut query).expect("the name is valid");
    query.extend(case.qtype.to_be_bytes());
    query.extend([0, 1]);
    query.extend([0, 0, 41, 0x04, 0xd0, 0, 0, if case.signed { 0x80 } else { 0 }, 0]);
    if case.has_subnet {
        query.extend([0, 11, 0, 8, 0, 7, 0, 1, 24, 0, 0, 0, 0]);
    } else {
        query.extend([0, 0]);
    }
    let subnet_offset = case.has_subnet.then_some(query.len() - 3);
    (query, subnet_offset)
}

impl<'w> QueryRunner<'w> {
    /// Creates a runner for one case. For a signed case, also fills the signature cache.
    pub fn new(fixture: &'w BenchFixture, case: QueryCase) -> QueryRunner<'w> {
        let (query, subnet_offset) = build_query(case);
        let worker = Worker { may_sign: true, ..Worker::new(7) };
        let snapshot = match case {
            QueryCase { is_divided: Some(is_divided), .. } => fixture.three_clusters(case.signed, is_divided),
            QueryCase { split_fleet: true, .. } => &fixture.split_fleet,
            QueryCase { signed: true, .. } => &fixture.signed,
            QueryCase { has_many_policies: true, .. } => fixture.many_policies(),
            QueryCase { address_count: Some(_), .. } => fixture.answer_sizes(),
            _ => &fixture.snapshot,
        };
        let mut runner = QueryRunner {
            fixture,
            snapshot,
            worker,
            query,
            subnet_offset,
            next_network: 0,
            buf: Box::new([0; 1280]),
        };
        // Each signature is computed only once, so keep that cost out of the measurement.
        for _ in 0..if case.signed { NETWORK_COUNT } else { 0 } {
            runner.prepare_query();
            runner.answer_query();
        }
        runner
    }

    /// Returns the number of records in the answer section of the last response.
    pub fn answer_count(&self) -> u16 {
        u16::from_be_bytes([self.buf[6], self.buf[7]])
    }

    /// Copies the query into the buffer, with the next client subnet if it has one.
    #[inline]
    pub fn prepare_query(&mut self) {
        self.buf[..self.query.len()].copy_from_slice(&self.query);
        if let Some(offset) = self.subnet_offset {
            self.buf[offset..offset + 3].copy_from_slice(&self.fixture.networks[self.next_network]);
            self.next_network =
                if self.next_network + 1 == NETWORK_COUNT { 0 } else { self.next_network + 1 };
        }
    }

    /// Answers the query in the buffer.
    #[inline]
    pub fn answer_query(&mut self) -> ReplyAction {
        let len = self.query.len();
        let now = QueryTime { instant: self.fixture.now, unix_secs: UNIX_TIME_SECS };
        respond(self.snapshot, &mut self.worker, now, &mut self.buf[..], len, PEER, Transport::Udp)
    }
}
