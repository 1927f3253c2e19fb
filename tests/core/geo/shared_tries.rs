//! Tests that policies which share an address trie map every client as they do with a trie of their own.

use std::fmt::Write;
use std::net::IpAddr;
use std::sync::Arc;

use proptest::prelude::*;
use steerdns_core::authority::plan::Plan;
use steerdns_core::dns::wire::edns::ClientSubnet;
use steerdns_core::topology::geo::location::Prefix;
use steerdns_io::load::ConfigLoader;
use steerdns_io::load::map_cache::MapCache;

use crate::support::config_dir::ConfigDir;
use crate::support::countries;

const CLUSTERS: &str = r#"
[check.web]
kind = "tcp"
port = 443
[cluster.sin]
place = "SIN"
node = { sin-1 = ["192.0.2.11"] }
[cluster.fra]
place = "FRA"
node = { fra-1 = ["192.0.2.21"] }
[cluster.gru]
place = "GRU"
node = { gru-1 = ["192.0.2.31"] }
"#;

/// A policy's spread, and its rules: a prefix, a country, and the cluster that both prefer.
type PolicySpec = ((u8, u8), Vec<(Prefix, &'static str, &'static str)>);

/// Generates prefixes that are often nested or adjacent, and sometimes longer than a client subnet.
fn arb_prefix() -> impl Strategy<Value = Prefix> {
    let v4 = (any::<u32>(), 9..=28_u8)
        .prop_map(|(bits, len)| Prefix::new_masked(IpAddr::V4((11 << 24 | bits & 0xc1_83c0).into()), len));
    let v6 = (any::<u64>(), 17..=60_u8).prop_map(|(bits, len)| {
        let upper = 0x2a00 << 48 | bits & 0x8101_8101_81c0;
        Prefix::new_masked(IpAddr::V6((u128::from(upper) << 64).into()), len)
    });
    prop_oneof![v4, v6]
}

fn arb_country() -> impl Strategy<Value = &'static str> {
    prop::sample::select(vec!["SG", "ID", "DE", "FR", "BR"])
}

fn arb_policy() -> impl Strategy<Value = PolicySpec> {
    let rule = (arb_prefix(), arb_country(), prop::sample::select(vec!["sin", "fra", "gru"]));
    ((8..=24_u8, 16..=48_u8), prop::collection::vec(rule, 0..4))
}

/// Loads the policies with these indexes, each with a service of its own, and updates the cache on disk.
fn load_policies(
    dir: &ConfigDir,
    policies: &[PolicySpec],
    indexes: &[usize],
    cache: Option<&Arc<MapCache>>,
) -> Plan {
    let (mut clusters, mut services) = (CLUSTERS.to_owned(), String::new());
    for &index in indexes {
        let ((v4, v6), rules) = &policies[index];
        writeln!(services, "[service.s{index}]\npolicy = 'p{index}'\ncheck = 'web'").unwrap();
        writeln!(clusters, "[policy.p{index}]\nspread = {{ ipv4 = {v4}, ipv6 = {v6} }}").unwrap();
        for (prefix, country, cluster) in rules {
            for from in [format!("prefix = ['{prefix}']"), format!("country = ['{country}']")] {
                writeln!(clusters, "[[policy.p{index}.rule]]\nfrom = {{ {from} }}\nprefer = ['{cluster}']")
                    .unwrap();
            }
        }
    }
    dir.write_file("zones/clusters.toml", clusters).write_file("zones/example.com.toml", services);
    let loaded =
        ConfigLoader { map_cache: cache, ..ConfigLoader::new(&dir.path("steerdns.toml")) }.load().unwrap();
    loaded.cache_update.into_iter().for_each(|update| update.run().unwrap());
    loaded.plan
}

/// Returns the ranked list, slots, scope and prefix length of each client, both as a subnet and as a resolver.
fn map_clients(plan: &Plan, index: usize, clients: &[IpAddr]) -> Vec<String> {
    let owner = |service: usize| plan.services[service].owner.to_string();
    let mut routes = plan.routes.iter();
    let route =
        routes.find(|route| owner(route.service.0 as usize).starts_with(&format!("s{index}."))).unwrap();
    let describe = |&address: &IpAddr| {
        let subnet = Prefix::new_masked(address, if address.is_ipv4() { 24 } else { 56 });
        let subnet = ClientSubnet::new(subnet.address(), subnet.prefix_len()).unwrap();
        let mappings = [Some(&subnet), None]
            .map(|subnet| plan.map_client(route, &plan.identify_client(route, subnet, address)));
        format!("{address}: {mappings:?}")
    };
    clients.iter().map(describe).collect()
}

/// Returns the first address of `prefix`, and of the sibling of every prefix that contains it.
fn addresses_around(prefix: &Prefix) -> impl Iterator<Item = IpAddr> {
    let flip = |bit: u8| match prefix.address() {
        IpAddr::V4(v4) => IpAddr::V4((v4.to_bits() ^ 1 << (31 - bit)).into()),
        IpAddr::V6(v6) => IpAddr::V6((v6.to_bits() ^ 1 << (127 - bit)).into()),
    };
    (0..prefix.prefix_len()).map(flip).chain([prefix.address()])
}

proptest! {
    #![proptest_config(crate::support::proptest_config(12))]

    #[test]
    fn other_policies_change_neither_rankings_nor_scopes(
        feed in prop::collection::btree_map(arb_prefix(), arb_country(), 1..30),
        policies in prop::collection::vec(arb_policy(), 4),
    ) {
        let dir = ConfigDir::new("[geoip]\ndatabases = ['countries.mmdb']\ngeofeeds = ['feed.csv']\n");
        let lines: Vec<String> = feed.iter().map(|(prefix, country)| format!("{prefix},{country},,,\n")).collect();
        dir.write_file("countries.mmdb", countries::build_database()).write_file("feed.csv", lines.concat());
        let ruled = policies.iter().flat_map(|(_, rules)| rules).map(|(prefix, ..)| prefix);
        let clients: Vec<IpAddr> = feed.keys().chain(ruled).flat_map(addresses_around).collect();
        let separate = [0, 1, 2, 3].map(|index| map_clients(&load_policies(&dir, &policies, &[index], None), index, &clients));

        let (first, restarted) = (Arc::default(), Arc::default());
        for (step, indexes, cache) in [
            ("the first start", &[0, 1, 2][..], &first),
            ("a restart", &[0, 1, 2], &restarted),
            ("a reload that replaces a policy", &[1, 2, 3], &restarted),
            ("a reload that leaves one policy", &[2], &restarted),
        ] {
            let plan = load_policies(&dir, &policies, indexes, Some(cache));
            for &index in indexes {
                for (shared, separate) in map_clients(&plan, index, &clients).iter().zip(&separate[index]) {
                    prop_assert_eq!(shared, separate, "policy {} after {}", index, step);
                }
            }
        }
    }
}
