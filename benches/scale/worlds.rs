//! Worlds that are large in one respect: their files, and questions for them.

use std::fmt::Write as _;
use std::fs;
use std::io;
use std::path::Path;

use steerdns::dns::wire::name;

/// The quantity that grows from decade to decade.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Axis {
    /// Static names of one zone.
    Names,
    /// Zones of ten names.
    Zones,
    /// Services that use up to 32 policies, over 100 clusters with 1,000 nodes.
    Services,
    /// IPv4 /24 networks that rules send to other clusters.
    Prefixes,
    /// Rules of one policy.
    Rules,
    /// All of these in one world.
    All,
    /// A large platform: 300 zones, 100,000 names, 1,000 services over 10 policies, 500 clusters of 20 nodes with a capacity, 50,000 rules
    /// with a prefix each, a geofeed of a million lines.
    Platform,
}

use Axis::{All, Names, Platform, Prefixes, Rules, Services, Zones};

/// All axes with the sizes that are measured, the largest last.
pub(crate) const AXES: [(Axis, &str, &[usize]); 7] = [
    (Names, "static names", &[1_000, 10_000, 100_000, 1_000_000]),
    (Zones, "zones of 10 names", &[10, 100, 1_000, 10_000]),
    (Services, "services", &[10, 100, 1_000, 10_000]),
    (Prefixes, "prefixes of a rule", &[2_000, 20_000, 200_000, 2_000_000]),
    (Rules, "rules of a policy", &[2, 20, 200]),
    (All, "all at once, in thousandths", &[1, 10, 100, 1_000]),
    (Platform, "a large platform, in tenths", &[1, 10]),
];

const POLICIES: usize = 32;
const CLUSTERS: usize = 100;
const NODES: usize = 10;
const NAMES_OF_A_ZONE: usize = 10;
/// The number of policies of a platform.
const PLATFORM_POLICIES: usize = 10;
/// The number of nodes in each of its clusters.
const PLATFORM_NODES: usize = 20;
/// The number of /24s from 20.0.0.0 on over which its geofeed is spread.
const FED: usize = 12_000_000;
/// The number of questions, which is more than caches can hold answers for.
pub(crate) const QUESTIONS: usize = 1 << 16;

/// Knuth's MMIX generator: the same numbers each time.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        self.0 >> 32
    }

    fn below(&mut self, end: usize) -> usize {
        (self.next() % end as u64) as usize
    }

    /// A /24 that is almost certainly on the public internet.
    fn network(&mut self) -> [u8; 3] {
        let [_, a, b, c] = (self.next() as u32).to_be_bytes();
        [1 + a % 223, b, c]
    }
}

/// The size of a world in each respect.
pub(crate) struct Sizes {
    names: usize,
    zones: usize,
    services: usize,
    prefixes: usize,
    rules: usize,
    /// Rules with a prefix each, over all policies.
    networks: usize,
    clusters: usize,
    nodes: usize,
    /// Lines of a geofeed.
    fed: usize,
}

impl Sizes {
    pub(crate) fn of(axis: Axis, size: usize) -> Sizes {
        let (clusters, nodes) = (CLUSTERS, NODES);
        let none = Sizes {
            names: 0,
            zones: 0,
            services: 1,
            prefixes: 0,
            rules: 0,
            networks: 0,
            clusters,
            nodes,
            fed: 0,
        };
        match axis {
            Names => Sizes { names: size, ..none },
            Zones => Sizes { zones: size, ..none },
            Services => Sizes { services: size, ..none },
            Prefixes => Sizes { prefixes: size, ..none },
            Rules => Sizes { rules: size, ..none },
            All => Sizes {
                names: 1_000 * size,
                zones: 10 * size,
                services: 10 * size,
                prefixes: 2_000 * size,
                rules: (size / 5).max(1),
                ..none
            },
            Platform => Sizes {
                names: 10_000 * size,
                zones: 30 * size,
                services: 100 * size,
                networks: 5_000 * size,
                clusters: 50 * size,
                nodes: PLATFORM_NODES,
                fed: 100_000 * size,
                ..none
            },
        }
    }

    /// Writes the files of the world, including steerdns.toml.
    pub(crate) fn write(&self, directory: &Path) -> io::Result<()> {
        let zones = directory.join("zones");
        fs::create_dir_all(&zones)?;
        let mut server = String::from("listen = ['127.0.0.1:5300']\nzones = 'zones'\n");
        if let Some(step) = FED.checked_div(self.fed) {
            server += "[geoip]\ngeofeeds = ['feed.csv']\n";
            let line = |n: usize| {
                let [_, a, b, c] = ((20 << 16) + (n * step) as u32).to_be_bytes();
                format!("{a}.{b}.{c}.0/24,{},,,\n", COUNTRIES[n % COUNTRIES.len()])
            };
            fs::write(directory.join("feed.csv"), (0..self.fed).map(line).collect::<String>())?;
        }
        fs::write(directory.join("steerdns.toml"), server)?;
        fs::write(zones.join("clusters.toml"), self.clusters())?;
        if self.prefixes > 0 {
            let mut random = Random(2);
            let networks = (0..self.prefixes).map(|_| random.network());
            let lines: String = networks.map(|[a, b, c]| format!("{a}.{b}.{c}.0/24\n")).collect();
            fs::write(directory.join("prefixes.txt"), lines)?;
        }
        let mut zone = String::from(HEAD);
        (0..self.names).for_each(|n| put(&mut zone, format_args!("n{n} A 192.0.2.{}", n % 256)));
        fs::write(zones.join("live.example.com.zone"), zone)?;
        let mut steered = String::new();
        for n in 0..self.services {
            let policy = n % self.policies();
            put(
                &mut steered,
                format_args!("[service.s{n}]\npolicy = 'p{policy}'\ncheck = 'edge'\nanswers = 4"),
            );
        }
        fs::write(zones.join("live.example.com.toml"), steered)?;
        for zone in 0..self.zones {
            let mut text = String::from(HEAD);
            (0..NAMES_OF_A_ZONE).for_each(|n| put(&mut text, format_args!("n{n} A 192.0.2.{n}")));
            fs::write(zones.join(format!("z{zone}.example.net.zone")), text)?;
        }
        Ok(())
    }

    fn policies(&self) -> usize {
        let most = if self.networks > 0 { PLATFORM_POLICIES } else { POLICIES };
        most.min(self.services)
    }

    /// Clusters on a spiral around the globe, and policies with rules of their own.
    fn clusters(&self) -> String {
        let mut text = String::from("[check.edge]\nkind = 'http'\npath = '/healthz'\n");
        for c in 0..self.clusters {
            let lat = 120.0 * (c as f64 / self.clusters as f64) - 60.0;
            let lon = (c as f64 * 137.507_764) % 360.0 - 180.0;
            put(&mut text, format_args!("[cluster.c{c}]\nplace = [{lat:.2}, {lon:.2}]"));
            if self.networks > 0 {
                put(&mut text, format_args!("capacity = 1000"));
            }
            put(&mut text, format_args!("[cluster.c{c}.node]"));
            let (high, low) = (1 + c / 256, c % 256);
            (0..self.nodes).for_each(|n| {
                put(&mut text, format_args!("n{c}-{n} = ['10.{high}.{low}.{n}', '2001:db8:{c}::{n}']"))
            });
        }
        for p in 0..self.policies() {
            put(&mut text, format_args!("[policy.p{p}]"));
            for r in (p..self.networks).step_by(self.policies()) {
                let [_, a, b, c] = ((11 << 16) + 3 * r as u32).to_be_bytes();
                let (from, to) =
                    (format!("from = {{ prefix = ['{a}.{b}.{c}.0/24'] }}"), r * 7919 % self.clusters);
                put(&mut text, format_args!("[[policy.p{p}.rule]]\n{from}\nprefer = ['c{to}']"));
            }
            if self.prefixes > 0 && p == 0 {
                let from = "from = { prefix_file = '../prefixes.txt' }";
                put(&mut text, format_args!("[[policy.p{p}.rule]]\n{from}\nprefer = ['c7']"));
            }
            // The embedded table has no AS numbers, so a rule with both keys must be checked for each place.
            for r in 0..self.rules {
                let (country, asn) = (COUNTRIES[r % COUNTRIES.len()], 64_496 + r / COUNTRIES.len());
                let from = match r < COUNTRIES.len() {
                    true => format!("from = {{ country = ['{country}'] }}"),
                    false => format!("from = {{ country = ['{country}'], asn = [{asn}] }}"),
                };
                put(
                    &mut text,
                    format_args!("[[policy.p{p}.rule]]\n{from}\nprefer = ['c{}']", (r + p) % CLUSTERS),
                );
            }
            put(
                &mut text,
                format_args!("[[policy.p{p}.rule]]\nfrom = {{ country = ['SG'] }}\nprefer = ['c{p}']"),
            );
        }
        text
    }

    /// Questions whose answers are spread over the whole world, concatenated and padded to the same length.
    pub(crate) fn questions(&self, axis: Axis) -> Vec<Vec<u8>> {
        let mut random = Random(3);
        let mut listed = Random(2);
        let mut network = |random: &mut Random| match axis {
            // Every second question gets a network with its own rule.
            Prefixes | All if random.below(2) == 0 => {
                (0..random.below(1 + self.prefixes / QUESTIONS)).for_each(|_| _ = listed.network());
                listed.network()
            }
            _ => random.network(),
        };
        let mut question = || {
            let kind = match axis {
                All | Platform => [Names, Zones, Services][random.below(3)],
                _ => axis,
            };
            match kind {
                Names => query(&format!("n{}.live.example.com.", random.below(self.names)), None),
                Zones => {
                    let (name, zone) = (random.below(NAMES_OF_A_ZONE), random.below(self.zones));
                    query(&format!("n{name}.z{zone}.example.net."), None)
                }
                _ => {
                    let service = random.below(self.services);
                    query(&format!("s{service}.live.example.com."), Some(network(&mut random)))
                }
            }
        };
        (0..QUESTIONS).map(|_| question()).collect()
    }
}

fn put(text: &mut String, line: std::fmt::Arguments<'_>) {
    writeln!(text, "{line}").expect("a String takes everything");
}

/// An A query with EDNS, and with a client subnet where one is given.
fn query(name: &str, subnet: Option<[u8; 3]>) -> Vec<u8> {
    let mut query = vec![0x12, 0x34, 0, 0, 0, 1, 0, 0, 0, 0, 0, 1];
    name::encode_name(name.as_bytes(), None, &mut query).expect("a name");
    query.extend([0, 1, 0, 1]);
    query.extend([0, 0, 41, 0x04, 0xd0, 0, 0, 0, 0]);
    match subnet {
        Some(subnet) => {
            query.extend([0, 11, 0, 8, 0, 7, 0, 1, 24, 0]);
            query.extend(subnet);
        }
        None => query.extend([0, 0]),
    }
    query
}

const HEAD: &str = "$TTL 1h\n@ SOA ns1 hostmaster.example.com. ( 1 1h 15m 2w 5m )\n@ NS ns1\n@ NS ns2\n\
                    ns1 A 192.0.2.53\nns2 A 203.0.113.53\n";

/// The countries of rules.
const COUNTRIES: [&str; 100] = [
    "AE", "AF", "AL", "AM", "AO", "AR", "AT", "AU", "AZ", "BA", "BD", "BE", "BG", "BH", "BO", "BR", "BY",
    "CA", "CD", "CH", "CI", "CL", "CM", "CN", "CO", "CR", "CU", "CY", "CZ", "DE", "DK", "DO", "DZ", "EC",
    "EE", "EG", "ES", "ET", "FI", "FR", "GB", "GE", "GH", "GR", "GT", "HK", "HN", "HR", "HU", "ID", "IE",
    "IL", "IN", "IQ", "IR", "IS", "IT", "JM", "JO", "JP", "KE", "KG", "KH", "KR", "KW", "KZ", "LA", "LB",
    "LK", "LT", "LU", "LV", "LY", "MA", "MD", "ME", "MG", "MK", "MM", "MN", "MT", "MU", "MX", "MY", "MZ",
    "NA", "NG", "NI", "NL", "NO", "NP", "NZ", "OM", "PA", "PE", "PH", "PK", "PL", "PT", "VN",
];
