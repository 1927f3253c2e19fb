//! What the benches share: the example's world with all nodes up, and questions for it.
#![allow(dead_code, unreachable_pub, reason = "each bench uses its own part")]
#![allow(clippy::disallowed_methods, reason = "a bench has a clock and a disk of its own")]

use std::fmt::Write;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use steerdns::dns::dnssec::key::{DnssecKey, KSK};
use steerdns::dns::dnssec::key_file::KeyTiming;
use steerdns::dns::dnssec::signer::{SigningState, ZoneKey, ZoneSigner};
use steerdns::dns::wire::name;
use steerdns::files::read::FileSystem;
use steerdns::io::load::{ConfigLoader, LoadedConfig};
use steerdns::serving::answer::respond::respond;
use steerdns::serving::answer::worker::{QueryTime, ReplyAction, Transport, Worker};
use steerdns::serving::plan::input::RrlConfig;
use steerdns::serving::publisher::Publisher;
use steerdns::serving::snapshot::Snapshot;

/// The environment variable that names a City database; without it, benches use the embedded country table.
pub const CITY_DB: &str = "STEERDNS_CITY_DB";
/// The number of client subnets that are used in turn.
pub const NETWORKS: usize = 100_000;
/// The wall clock.
const UNIX_S: u64 = 1_800_000_000;
/// The resolver's address.
pub const PEER: IpAddr = IpAddr::V4(Ipv4Addr::new(91, 198, 174, 53));

/// A question, and the kind of answer that it gets.
#[derive(Clone, Copy, Debug)]
pub struct Kind {
    /// Its name in reports.
    pub label: &'static str,
    /// The queried name.
    pub qname: &'static str,
    /// The queried type.
    pub qtype: u16,
    /// Whether it has a client subnet, a different one each time.
    pub subnet: bool,
    /// Whether the regions of a fleet differ on a node.
    pub apart: bool,
    /// Whether the zone is signed, and signatures are wanted.
    pub signed: bool,
}

const fn kind(label: &'static str, qname: &'static str, qtype: u16, subnet: bool) -> Kind {
    Kind { label, qname, qtype, subnet, apart: false, signed: false }
}

/// One question for each kind of answer. All have EDNS, like those of resolvers.
pub const KINDS: [Kind; 13] = [
    kind("static A", "ns1.live.example.com.", 1, false),
    kind("static TXT", "live.example.com.", 16, false),
    kind("wildcard A", "a.docs.live.example.com.", 1, false),
    kind("NODATA", "ns1.live.example.com.", 15, false),
    kind("NXDOMAIN", "nothing.live.example.com.", 1, false),
    kind("referral", "www.sub.live.example.com.", 1, false),
    kind("steered", "play.live.example.com.", 1, false),
    kind("steered, ECS", "play.live.example.com.", 1, true),
    Kind { apart: true, ..kind("split fleet, ECS", "play.live.example.com.", 1, true) },
    kind("CNAME to a service", "www.live.example.com.", 1, false),
    Kind { signed: true, ..kind("signed, ECS", "play.live.example.com.", 1, true) },
    Kind { signed: true, ..kind("signed static A", "ns1.live.example.com.", 1, false) },
    Kind { signed: true, ..kind("signed NXDOMAIN", "nothing.live.example.com.", 1, false) },
];

/// Regions of a fleet, for clusters.toml.
const VANTAGES: &str = "[vantage.eu]\nplace = [50.11, 8.68]\n[vantage.asia]\nplace = [1.35, 103.82]\n";

/// The example's world with all nodes up.
pub struct World {
    /// The Snapshot for answers.
    pub snapshot: Snapshot,
    /// That Snapshot with pools for each region of a fleet. Answers look these up only while the regions disagree on a node.
    pub apart: Snapshot,
    /// That Snapshot with a signed zone.
    pub signed: Snapshot,
    /// The first three octets of /24 networks whose country is known, drawn evenly.
    pub networks: Vec<[u8; 3]>,
    /// When the snapshot was made.
    pub now: Instant,
}

/// Loads the example with `names` additional static names, and with the City database if given.
pub fn loaded(names: usize, database: Option<&Path>) -> LoadedConfig {
    let config = match database {
        Some(path) => {
            format!("listen = ['127.0.0.1:5300']\n[geoip]\ndatabases = [{:?}]\n", path.to_string_lossy())
        }
        None => "listen = ['127.0.0.1:5300']\n".to_string(),
    };
    let zone = zone(names);
    let file = |path: &Path| -> io::Result<Vec<u8>> {
        Ok(match path.file_name().and_then(|name| name.to_str()) {
            Some("steerdns.toml") => config.clone().into(),
            Some("clusters.toml") => [include_str!("../../zones/clusters.toml"), VANTAGES].concat().into(),
            Some("live.example.com.toml") => {
                [include_str!("../../zones/live.example.com.toml"), "\n[dnssec]\nsign = true\n"]
                    .concat()
                    .into()
            }
            Some("live.example.com.zone") => zone.clone().into(),
            Some("rtt.csv") => include_str!("../../geoip/rtt.csv").into(),
            _ => std::fs::read(path)?,
        })
    };
    let files = ["clusters.toml", "live.example.com.toml", "live.example.com.zone"];
    let names = |_: &Path| Ok(files.map(String::from).to_vec());
    let loaded = ConfigLoader::from_file_system(
        FileSystem { read_file: &file, list_dir: &names },
        Path::new("steerdns.toml"),
    )
    .load();
    loaded.unwrap_or_else(|issues| panic!("the example is in order: {issues:#?}"))
}

/// The example's zone with a delegation and `names` additional names.
fn zone(names: usize) -> String {
    let mut zone = include_str!("../../zones/live.example.com.zone").to_string();
    zone.push_str("sub NS ns.sub\nsub NS ns2.sub\nns.sub A 192.0.2.54\nns2.sub A 192.0.2.55\n");
    for n in 0..names {
        writeln!(zone, "n{n} A 192.0.2.{}", n % 256).expect("a String takes everything");
    }
    zone
}

/// The City database that the environment names.
pub fn city() -> Option<PathBuf> {
    std::env::var_os(CITY_DB).map(PathBuf::from)
}

impl World {
    /// The world with the databases that the environment names.
    pub fn new() -> World {
        let LoadedConfig { mut plan, geo_data: geography, .. } = loaded(0, city().as_deref());
        // Counts towards rate limits like a real server, but never reaches them.
        plan.settings.rrl = Some(RrlConfig::new(u32::MAX, 2, 24, 56, vec![]));
        let places = geography.build_location_table();
        let mut networks = Vec::with_capacity(NETWORKS);
        let mut random = 1_u64;
        while networks.len() < NETWORKS {
            // Knuth's MMIX generator: the same networks each time.
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let [a, b, c, ..] = random.to_be_bytes();
            if places.lookup(IpAddr::from([a, b, c, 1])).country.is_some() {
                networks.push([a, b, c]);
            }
        }
        let now = Instant::now();
        let mut publisher = Publisher::new_simulated(Arc::new(plan), |_| false, now);
        let snapshot = publisher.publish(now).0.expect("the first one is new");
        let mut apart = snapshot.clone();
        apart.regional_pools = vec![apart.pools.clone(); 2];
        let signed = Snapshot { signing: signing(&snapshot).into(), ..snapshot.clone() };
        World { snapshot, apart, signed, networks, now }
    }
}

/// What signs the example's zone.
fn signing(snapshot: &Snapshot) -> SigningState {
    let zone = &snapshot.plan.served_zones[0];
    let policy = zone.dnssec.clone().expect("it is to be signed");
    let key = Arc::new(DnssecKey::generate(policy.algorithm, KSK, &[]).expect("there are random numbers"));
    let signer =
        ZoneSigner::new(&zone.origin, &[ZoneKey { key, times: KeyTiming::default() }], &policy, UNIX_S);
    SigningState { zones: vec![signer.map(Arc::new)], ..SigningState::default() }
}

/// Asks one question repeatedly, in one buffer, like an answering thread.
pub struct Asker<'w> {
    world: &'w World,
    snapshot: &'w Snapshot,
    worker: Worker,
    query: Vec<u8>,
    subnet_at: Option<usize>,
    next: usize,
    buf: Box<[u8; 1280]>,
}

/// The octets of a question, and the offset of its client subnet's address.
pub fn query(kind: Kind) -> (Vec<u8>, Option<usize>) {
    let mut query = vec![0x12, 0x34, 0, 0, 0, 1, 0, 0, 0, 0, 0, 1];
    name::encode_name(kind.qname.as_bytes(), None, &mut query).expect("a name");
    query.extend(kind.qtype.to_be_bytes());
    query.extend([0, 1]);
    query.extend([0, 0, 41, 0x04, 0xd0, 0, 0, if kind.signed { 0x80 } else { 0 }, 0]);
    if kind.subnet {
        query.extend([0, 11, 0, 8, 0, 7, 0, 1, 24, 0, 0, 0, 0]);
    } else {
        query.extend([0, 0]);
    }
    let subnet_at = kind.subnet.then_some(query.len() - 3);
    (query, subnet_at)
}

impl<'w> Asker<'w> {
    /// For one kind of question.
    pub fn new(world: &'w World, kind: Kind) -> Asker<'w> {
        let (query, subnet_at) = query(kind);
        let worker = Worker { may_sign: true, ..Worker::new(1, 7) };
        let snapshot = match kind {
            Kind { apart: true, .. } => &world.apart,
            Kind { signed: true, .. } => &world.signed,
            _ => &world.snapshot,
        };
        let mut asker =
            Asker { world, snapshot, worker, query, subnet_at, next: 0, buf: Box::new([0; 1280]) };
        // Each signature is made once: that does not count.
        for _ in 0..if kind.signed { NETWORKS } else { 0 } {
            asker.prepare();
            asker.answer();
        }
        asker
    }

    /// What its questions are answered from.
    pub fn snapshot(&self) -> &'w Snapshot {
        self.snapshot
    }

    /// Writes the query to the buffer, with the next client subnet where it has one.
    #[inline]
    pub fn prepare(&mut self) {
        self.buf[..self.query.len()].copy_from_slice(&self.query);
        if let Some(at) = self.subnet_at {
            self.buf[at..at + 3].copy_from_slice(&self.world.networks[self.next]);
            self.next = if self.next + 1 == NETWORKS { 0 } else { self.next + 1 };
        }
    }

    /// Answers the query.
    #[inline]
    pub fn answer(&mut self) -> ReplyAction {
        let len = self.query.len();
        let now = QueryTime { instant: self.world.now, unix_secs: UNIX_S };
        respond(self.snapshot, &mut self.worker, now, &mut self.buf[..], len, PEER, Transport::Udp)
    }
}
