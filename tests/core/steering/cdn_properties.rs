//! Property tests for services that send a share of their clients to a CDN, and for answers that span several
//! clusters.

use std::collections::BTreeSet;
use std::net::IpAddr;

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

use crate::dns::answer_properties::{
    ClientNetwork, RandomConfig, apply_events, arb_client, arb_config, arb_events, ecs_query, healthy_server,
    is_subnet_used, neighbor_client, prefixes_overlap, scope_prefix, send_query,
};
use crate::support::sim_server::SimServer;

const SERVICE_NAME: &str = "s.x.test.";

prop_compose! {
    /// Generates a configuration with a CDN, in which all nodes are dual-stack.
    fn arb_config_with_cdn()(config in arb_config(), permille in 0..=1000u16) -> RandomConfig {
        RandomConfig { cdn_permille: Some(permille), first_lacks_ipv6: None, ..config }
    }
}

/// Returns the target of the CNAME that `client` gets, or `None` on SERVFAIL.
fn cname_target(sim: &SimServer, client: ClientNetwork) -> Option<String> {
    let answer = send_query(sim, &ecs_query(SERVICE_NAME, "A", client));
    let lines = answer.answers();
    assert!(lines.len() == 1 || answer.status() == "SERVFAIL", "{lines:?}");
    lines.first().and_then(|line| Some(line.split_once(" CNAME ")?.1.to_owned()))
}

/// Returns what `client` gets at the end of the CNAME chain: addresses, or the name of the CDN.
fn resolve_chain(sim: &SimServer, client: ClientNetwork, qtype: &str) -> BTreeSet<String> {
    match cname_target(sim, client) {
        Some(generated_name) if generated_name.ends_with("x.test.") => {
            let answer = send_query(sim, &ecs_query(&generated_name, qtype, client));
            answer.addresses().iter().map(IpAddr::to_string).collect()
        }
        external => external.into_iter().collect(),
    }
}

/// RFC 2181 §10.3: NS and MX records must not point to a CNAME. RFC 2782 has the same rule for SRV.
#[test]
fn mx_and_srv_records_cannot_point_to_a_service_with_a_cdn() {
    let config = arb_config().new_tree(&mut TestRunner::deterministic()).unwrap().current();
    let mut files = RandomConfig { cdn_permille: Some(100), first_lacks_ipv6: None, ..config }.to_files();
    files.append("zones/x.test.zone", "mail MX 10 s\n_rtmp._tcp SRV 1 1 1935 s\ntv CNAME s\n");
    let diagnostics = files.load().err().unwrap();
    assert_eq!(diagnostics.matches("must not point to `s.x.test.`").count(), 2, "{diagnostics}");
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..crate::support::proptest_config(48) })]

    // Scopes never change with health. Two CNAMEs whose scopes overlap have the same target, which resolves
    // to the same addresses.
    #[test]
    fn cname_scope_covers_only_clients_with_the_same_target(
        config in arb_config_with_cdn(), events in arb_events(), one in arb_client(), neighbors in prop::collection::vec((any::<u8>(), any::<u8>()), 1..12),
    ) {
        let mut sim = healthy_server(config.build_plan());
        let scope = |sim: &SimServer, client| send_query(sim, &ecs_query(SERVICE_NAME, "A", client)).scope_len;
        let before = scope(&sim, one);
        apply_events(&mut sim, &events);
        prop_assert_eq!(before, scope(&sim, one));
        let first = send_query(&sim, &ecs_query(SERVICE_NAME, "A", one));
        for (bit, bits) in neighbors {
            let other = neighbor_client(one, bit, bits);
            let second = send_query(&sim, &ecs_query(SERVICE_NAME, "A", other));
            if config.ecs && is_subnet_used(other) && prefixes_overlap(scope_prefix(one, &first), scope_prefix(other, &second)) {
                prop_assert_eq!(first.answers(), second.answers());
                prop_assert_eq!(resolve_chain(&sim, one, "AAAA"), resolve_chain(&sim, other, "AAAA"));
            }
        }
    }

    // RFC 7871 §7.4: whether a name or type exists never depends on the client, nor on health. A query of any
    // type for the service gets the CNAME. The generated name of a cluster has addresses as long as any node
    // is up, except in a family that is down while the other one works.
    #[test]
    fn existence_depends_neither_on_the_client_nor_on_health(
        config in arb_config_with_cdn(), events in arb_events(), clients in prop::collection::vec(arb_client(), 1..6),
    ) {
        let mut sim = healthy_server(config.build_plan());
        apply_events(&mut sim, &events);
        for client in clients {
            for qtype in ["A", "AAAA", "TXT", "HTTPS", "CNAME", "ANY"] {
                let answer = send_query(&sim, &ecs_query(SERVICE_NAME, qtype, client));
                prop_assert!(answer.status() == "SERVFAIL" || answer.answers()[0].contains(" CNAME "), "{}", qtype);
            }
            for index in 0..config.clusters.len() {
                let generated_name = format!("c{index}.s.steerdns.x.test.");
                let [a, aaaa, txt] = ["A", "AAAA", "TXT"].map(|qtype| send_query(&sim, &ecs_query(&generated_name, qtype, client)));
                prop_assert_eq!((&*txt.status(), txt.answers().len()), ("NOERROR aa", 0));
                for (answer_for_family, other) in [(&a, &aaaa), (&aaaa, &a)] {
                    let is_family_down = answer_for_family.status() == "NOERROR aa" && !other.addresses().is_empty();
                    let exists = answer_for_family.status() == "SERVFAIL" || !answer_for_family.addresses().is_empty();
                    prop_assert!(exists || is_family_down, "{}: {}", generated_name, answer_for_family.status());
                }
            }
            let missing = send_query(&sim, &ecs_query("c0.missing.steerdns.x.test.", "A", client));
            prop_assert_eq!(missing.status(), "NXDOMAIN aa");
        }
    }

    // Increasing the CDN's share only moves clients from the clusters to the CDN, never between clusters or
    // back.
    #[test]
    fn larger_cdn_share_only_moves_clients_to_the_cdn(
        config in arb_config_with_cdn(), more in 0..=1000u16, clients in prop::collection::vec(arb_client(), 1..32),
    ) {
        let less = config.cdn_permille.unwrap_or(0);
        let (less, more) = (less.min(more), less.max(more));
        let server_with_share = |permille| healthy_server(RandomConfig { cdn_permille: Some(permille), ..config.clone() }.build_plan());
        let (before, after) = (server_with_share(less), server_with_share(more));
        for client in clients {
            let (old_target, new_target) = (cname_target(&before, client), cname_target(&after, client));
            prop_assert!(old_target == new_target || new_target.as_deref() == Some("cdn.example.net."), "{:?} -> {:?}", old_target, new_target);
        }
    }

    // A node failure moves only that node's clients.
    #[test]
    fn losing_a_node_moves_only_its_own_clients(
        config in arb_config_with_cdn(), target_index in any::<prop::sample::Index>(), clients in prop::collection::vec(arb_client(), 1..24),
    ) {
        let mut sim = healthy_server(config.build_plan());
        let failed = target_index.get(&sim.snapshot.plan.targets).clone();
        let address = failed.spec.format_address();
        let qtype = if failed.spec.key.address.is_ipv4() { "A" } else { "AAAA" };
        let before: Vec<_> = clients.iter().map(|client| resolve_chain(&sim, *client, qtype)).collect();
        sim.bring_down(&failed);
        for (client, before) in clients.into_iter().zip(before) {
            let after = resolve_chain(&sim, client, qtype);
            let [old_nodes, new_nodes] = [&before, &after].map(|answer| answer.iter().flat_map(|text| text.parse()).collect::<BTreeSet<IpAddr>>());
            let is_allowed = !old_nodes.is_empty() && config.allows_change(failed.spec.key.address, &old_nodes, &new_nodes);
            prop_assert!(before == after || before.contains(&address) || is_allowed, "{:?} -> {:?} without {}", before, after, address);
        }
    }

    // A multi-cluster answer has one node per cluster, and is the same for all clients in its scope.
    #[test]
    fn multi_cluster_answer_has_one_node_per_cluster(
        config in arb_config(), count in 2..=8u8, events in arb_events(), one in arb_client(), neighbors in prop::collection::vec((any::<u8>(), any::<u8>()), 1..8),
    ) {
        let mut sim = healthy_server(RandomConfig { spread_answers: count, first_lacks_ipv6: None, ..config.clone() }.build_plan());
        apply_events(&mut sim, &events);
        let first = send_query(&sim, &ecs_query(SERVICE_NAME, "A", one));
        let clusters: Vec<u8> = first.addresses().iter().map(|ip| match ip {
            IpAddr::V4(v4) => (v4.octets()[3] - 1) / 16,
            IpAddr::V6(_) => unreachable!("an A record"),
        }).collect();
        let distinct: BTreeSet<&u8> = clusters.iter().collect();
        prop_assert_eq!(distinct.len(), clusters.len());
        prop_assert!(clusters.len() <= usize::from(count).min(config.clusters.len()));
        for (bit, bits) in neighbors {
            let other = neighbor_client(one, bit, bits);
            let second = send_query(&sim, &ecs_query(SERVICE_NAME, "A", other));
            if config.ecs && is_subnet_used(other) && prefixes_overlap(scope_prefix(one, &first), scope_prefix(other, &second)) {
                prop_assert_eq!(first.addresses(), second.addresses());
            }
        }
    }
}
