//! Generates configurations that are large in one dimension, and queries for them.

use std::fmt::Write as _;
use std::fs;
use std::io;
use std::path::Path;

use steerdns_core::dns::wire::name;

/// The dimension in which a configuration grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ScaleAxis {
    /// Static names in one zone.
    Names,
    /// Zones with ten names each.
    Zones,
    /// Services that use up to 32 policies, over 100 clusters with 1,000 nodes.
    Services,
    /// IPv4 /24 networks that rules send to other clusters.
    Prefixes,
    /// Rules in one policy.
    Rules,
    /// All of the above in one configuration.
    All,
    /// A large platform: 300 zones, 100,000 names, 1,000 services over 10 policies, 500 clusters with a
    /// capacity and 20 nodes each, 50,000 rules with one prefix each, and a geofeed with a million lines.
    Platform,
}

use ScaleAxis::{All, Names, Platform, Prefixes, Rules, Services, Zones};

/// Each axis with its label and the sizes to measure, in ascending order.
pub(crate) const AXES: [(ScaleAxis, &str, &[usize]); 7] = [
    (Names, "static names", &[1_000, 10_000, 100_000, 1_000_000]),
    (Zones, "zones of 10 names", &[10, 100, 1_000, 10_000]),
    (Services, "services", &[10, 100, 1_000, 10_000]),
    (Prefixes, "prefixes of a rule", &[2_000, 20_000, 200_000, 2_000_000]),
    (Rules, "rules of a policy", &[2, 20, 200]),
    (All, "all at once, in thousandths", &[1, 10, 100, 1_000]),
    (Platform, "a large platform, in tenths", &[1, 10]),
];

const MAX_POLICIES: usize = 32;
const CLUSTERS: usize = 100;
const NODES_PER_CLUSTER: usize = 10;
const NAMES_PER_ZONE: usize = 10;
/// The number of policies in the platform configuration.
const PLATFORM_POLICIES: usize = 10;
/// The number of nodes per cluster in the platform configuration.
const PLATFORM_NODES: usize = 20;
/// The number of /24s, starting at 20.0.0.0, over which the geofeed is spread.
const GEOFEED_SPAN: usize = 12_000_000;
/// The number of queries. Large enough that their responses do not fit in caches.
pub(crate) const QUERY_COUNT: usize = 1 << 16;

/// A deterministic random number generator (Knuth's MMIX linear congruential generator).
pub(crate) struct LcgRng(pub(crate) u64);

impl LcgRng {
    fn next_value(&mut self) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        self.0 >> 32
    }

    fn next_below(&mut self, end: usize) -> usize {
        (self.next_value() % end as u64) as usize
    }

    /// Returns the first three bytes of a random /24 that is almost certainly public.
    fn next_network(&mut self) -> [u8; 3] {
        let [_, a, b, c] = (self.next_value() as u32).to_be_bytes();
        [1 + a % 223, b, c]
    }
}

/// The size of a generated configuration in each dimension.
pub(crate) struct ConfigSizes {
    names: usize,
    zones: usize,
    services: usize,
    prefixes: usize,
    rules: usize,
    /// The number of single-prefix rules, over all policies.
    prefix_rules: usize,
    clusters: usize,
    nodes_per_cluster: usize,
    /// The number of lines in the geofeed; 0 for no geofeed.
    geofeed_lines: usize,
}

impl ConfigSizes {
    /// Returns the sizes of a configuration that is scaled to `size` along `axis`.
    pub(crate) fn new(axis: ScaleAxis, size: usize) -> ConfigSizes {
        let (clusters, nodes_per_cluster) = (CLUSTERS, NODES_PER_CLUSTER);
        let base = ConfigSizes {
            names: 0,
            zones: 0,
            services: 1,
            prefixes: 0,
            rules: 0,
            prefix_rules: 0,
            clusters,
            nodes_per_cluster,
            geofeed_lines: 0,
        };
        match axis {
            Names => ConfigSizes { names: size, ..base },
            Zones => ConfigSizes { zones: size, ..base },
            Services => ConfigSizes { services: size, ..base },
            Prefixes => ConfigSizes { prefixes: size, ..base },
            Rules => ConfigSizes { rules: size, ..base },
            All => ConfigSizes {
                names: 1_000 * size,
                zones: 10 * size,
                services: 10 * size,
                prefixes: 2_000 * size,
                rules: (size / 5).max(1),
                ..base
            },
            Platform => ConfigSizes {
                names: 10_000 * size,
                zones: 30 * size,
                services: 100 * size,
                prefix_rules: 5_000 * size,
                clusters: 50 * size,
                nodes_per_cluster: PLATFORM_NODES,
                geofeed_lines: 100_000 * size,
                ..base
            },
        }
    }

    /// Writes all configuration files, including steerdns.toml, into `directory`.
    pub(crate) fn write_config(&self, directory: &Path) -> io::Result<()> {
        let zones = directory.join("zones");
        fs::create_dir_all(&zones)?;
        let mut server = String::from("listen = ['127.0.0.1:5300']\nzones = 'zones'\n");
        if let Some(step) = GEOFEED_SPAN.checked_div(self.geofeed_lines) {
            server += "[geoip]\ngeofeeds = ['feed.csv']\n";
            let line = |n: usize| {
                let [_, a, b, c] = ((20 << 16) + (n * step) as u32).to_be_bytes();
                format!("{a}.{b}.{c}.0/24,{},,,\n", COUNTRIES[n % COUNTRIES.len()])
            };
            fs::write(directory.join("feed.csv"), (0..self.geofeed_lines).map(line).collect::<String>())?;
        }
        fs::write(directory.join("steerdns.toml"), server)?;
        fs::write(zones.join("clusters.toml"), self.clusters_toml())?;
        if self.prefixes > 0 {
            let mut rng = LcgRng(2);
            let networks = (0..self.prefixes).map(|_| rng.next_network());
            let lines: String = networks.map(|[a, b, c]| format!("{a}.{b}.{c}.0/24\n")).collect();
            fs::write(directory.join("prefixes.txt"), lines)?;
        }
        let mut zone = String::from(ZONE_HEADER);
        (0..self.names).for_each(|n| push_line(&mut zone, format_args!("n{n} A 192.0.2.{}", n % 256)));
        fs::write(zones.join("live.example.com.zone"), zone)?;
        let mut services_toml = String::new();
        for n in 0..self.services {
            let policy = n % self.policy_count();
            push_line(
                &mut services_toml,
                format_args!("[service.s{n}]\npolicy = 'p{policy}'\ncheck = 'edge'\nanswers = 4"),
            );
        }
        fs::write(zones.join("live.example.com.toml"), services_toml)?;
        for zone in 0..self.zones {
            let mut text = String::from(ZONE_HEADER);
            (0..NAMES_PER_ZONE).for_each(|n| push_line(&mut text, format_args!("n{n} A 192.0.2.{n}")));
            fs::write(zones.join(format!("z{zone}.example.net.zone")), text)?;
        }
        Ok(())
    }

    fn policy_count(&self) -> usize {
        let max_policies = if self.prefix_rules > 0 { PLATFORM_POLICIES } else { MAX_POLICIES };
        max_policies.min(self.services)
    }

    /// Generates clusters.toml: clusters on a spiral around the globe, and policies that each have their own
    /// rules.
    fn clusters_toml(&self) -> String {
        let mut text = String::from("[check.edge]\nkind = 'http'\npath = '/healthz'\n");
        for c in 0..self.clusters {
            let lat = 120.0 * (c as f64 / self.clusters as f64) - 60.0;
            let lon = (c as f64 * 137.507_764) % 360.0 - 180.0;
            push_line(&mut text, format_args!("[cluster.c{c}]\nplace = [{lat:.2}, {lon:.2}]"));
            if self.prefix_rules > 0 {
                push_line(&mut text, format_args!("capacity = 1000"));
            }
            push_line(&mut text, format_args!("[cluster.c{c}.node]"));
            let (high, low) = (1 + c / 256, c % 256);
            (0..self.nodes_per_cluster).for_each(|n| {
                push_line(&mut text, format_args!("n{c}-{n} = ['10.{high}.{low}.{n}', '2001:db8:{c}::{n}']"))
            });
        }
        for p in 0..self.policy_count() {
            push_line(&mut text, format_args!("[policy.p{p}]"));
            for r in (p..self.prefix_rules).step_by(self.policy_count()) {
                let [_, a, b, c] = ((11 << 16) + 3 * r as u32).to_be_bytes();
                let (from, to) =
                    (format!("from = {{ prefix = ['{a}.{b}.{c}.0/24'] }}"), r * 7919 % self.clusters);
                push_line(&mut text, format_args!("[[policy.p{p}.rule]]\n{from}\nprefer = ['c{to}']"));
            }
            if self.prefixes > 0 && p == 0 {
                let from = "from = { prefix_file = '../prefixes.txt' }";
                push_line(&mut text, format_args!("[[policy.p{p}.rule]]\n{from}\nprefer = ['c7']"));
            }
            // The built-in table has no AS numbers, so a rule with both keys must be checked for every
            // location.
            for r in 0..self.rules {
                let (country, asn) = (COUNTRIES[r % COUNTRIES.len()], 64_496 + r / COUNTRIES.len());
                let from = match r < COUNTRIES.len() {
                    true => format!("from = {{ country = ['{country}'] }}"),
                    false => format!("from = {{ country = ['{country}'], asn = [{asn}] }}"),
                };
                push_line(
                    &mut text,
                    format_args!("[[policy.p{p}.rule]]\n{from}\nprefer = ['c{}']", (r + p) % CLUSTERS),
                );
            }
            push_line(
                &mut text,
                format_args!("[[policy.p{p}.rule]]\nfrom = {{ country = ['SG'] }}\nprefer = ['c{p}']"),
            );
        }
        text
    }

    /// Generates queries in wire format that are spread over all names of the configuration.
    pub(crate) fn generate_queries(&self, axis: ScaleAxis) -> Vec<Vec<u8>> {
        let mut rng = LcgRng(3);
        let mut prefix_rng = LcgRng(2);
        let mut network = |rng: &mut LcgRng| match axis {
            // About half of the queries use a network that a prefix rule matches.
            Prefixes | All if rng.next_below(2) == 0 => {
                (0..rng.next_below(1 + self.prefixes / QUERY_COUNT))
                    .for_each(|_| _ = prefix_rng.next_network());
                prefix_rng.next_network()
            }
            _ => rng.next_network(),
        };
        let mut next_query = || {
            let kind = match axis {
                All | Platform => [Names, Zones, Services][rng.next_below(3)],
                _ => axis,
            };
            match kind {
                Names => build_query(&format!("n{}.live.example.com.", rng.next_below(self.names)), None),
                Zones => {
                    let (name, zone) = (rng.next_below(NAMES_PER_ZONE), rng.next_below(self.zones));
                    build_query(&format!("n{name}.z{zone}.example.net."), None)
                }
                _ => {
                    let service = rng.next_below(self.services);
                    build_query(&format!("s{service}.live.example.com."), Some(network(&mut rng)))
                }
            }
        };
        (0..QUERY_COUNT).map(|_| next_query()).collect()
    }
}

fn push_line(text: &mut String, line: std::fmt::Arguments<'_>) {
    writeln!(text, "{line}").expect("writing to a String cannot fail");
}

/// Builds an A query with EDNS, and with a /24 client subnet if one is given.
fn build_query(name: &str, subnet: Option<[u8; 3]>) -> Vec<u8> {
    let mut query = vec![0x12, 0x34, 0, 0, 0, 1, 0, 0, 0, 0, 0, 1];
    name::encode_name(name.as_bytes(), None, &mut query).expect("the name is valid");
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

const ZONE_HEADER: &str = "$TTL 1h\n@ SOA ns1 hostmaster.example.com. ( 1 1h 15m 2w 5m )\n@ NS ns1\n@ NS ns2\n\
                    ns1 A 192.0.2.53\nns2 A 203.0.113.53\n";

/// The countries used in rules and in the geofeed.
const COUNTRIES: [&str; 100] = [
    "AE", "AF", "AL", "AM", "AO", "AR", "AT", "AU", "AZ", "BA", "BD", "BE", "BG", "BH", "BO", "BR", "BY",
    "CA", "CD", "CH", "CI", "CL", "CM", "CN", "CO", "CR", "CU", "CY", "CZ", "DE", "DK", "DO", "DZ", "EC",
    "EE", "EG", "ES", "ET", "FI", "FR", "GB", "GE", "GH", "GR", "GT", "HK", "HN", "HR", "HU", "ID", "IE",
    "IL", "IN", "IQ", "IR", "IS", "IT", "JM", "JO", "JP", "KE", "KG", "KH", "KR", "KW", "KZ", "LA", "LB",
    "LK", "LT", "LU", "LV", "LY", "MA", "MD", "ME", "MG", "MK", "MM", "MN", "MT", "MU", "MX", "MY", "MZ",
    "NA", "NG", "NI", "NL", "NO", "NP", "NZ", "OM", "PA", "PE", "PH", "PK", "PL", "PT", "VN",
];
