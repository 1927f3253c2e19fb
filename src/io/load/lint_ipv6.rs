//! Notes clusters whose IPv6 addresses concentrate clients on some nodes. Clients prefer IPv6, and take the address
//! that shares the longest prefix with their own, whatever the order of the answer (RFC 6724 §6, rule 9).

use std::collections::BTreeMap;
use std::net::IpAddr;

use steerdns_config::diagnostic::{Diagnostic, SourceSpan};
use steerdns_config::validate::DefinitionSpans;
use steerdns_core::authority::plan::Plan;
use steerdns_core::topology::cluster::{Cluster, ClusterId, IpFamily, Node};

pub(super) fn note_uneven_ipv6(plan: &Plan, spans: &DefinitionSpans, diagnostics: &mut Vec<Diagnostic>) {
    // Whether an AAAA answer can have several of the cluster's addresses.
    let mut has_choice: BTreeMap<ClusterId, bool> = BTreeMap::new();
    for route in plan.routes.iter().filter(|route| route.family == IpFamily::V6) {
        let service = plan.service(route.service);
        let has_several = service.answers.max_addresses > 1 && service.spread_answers <= 1;
        for id in &plan.policy(service.policy).clusters {
            *has_choice.entry(*id).or_default() |= has_several;
        }
    }

    for (id, has_choice) in has_choice {
        let cluster = plan.inventory.cluster(id);
        let Some(node_spans) = spans.nodes.get(usize::from(id.0)) else { continue };
        if cluster.discovery.is_some() || cluster.writer.is_some() || cluster.target.is_some() {
            continue;
        }

        diagnostics.extend(note_missing_addresses(cluster, node_spans));
        if has_choice {
            diagnostics.extend(note_mixed_blocks(cluster, node_spans));
        }
    }
}

/// Without a dual-stack node, the cluster may list each address of a machine as a node of its own.
fn note_missing_addresses(cluster: &Cluster, node_spans: &[SourceSpan]) -> Option<Diagnostic> {
    let has_ipv6 = |node: &Node| node.addresses.iter().any(|address| address.ip.is_ipv6());
    let has_ipv4 = |node: &Node| node.addresses.iter().any(|address| address.ip.is_ipv4());
    if !cluster.nodes.iter().any(|node| has_ipv4(node) && has_ipv6(node)) {
        return None;
    }

    let span = node_spans.get(cluster.nodes.iter().position(|node| !has_ipv6(node))?)?;
    let count = cluster.nodes.iter().filter(|node| has_ipv6(node)).count();
    let predicate = match count {
        1 => "has an IPv6 address, so that node gets",
        _ => "have an IPv6 address, so those nodes get",
    };
    let message = format!(
        "only {count} of the {} nodes of cluster `{}` {predicate} all clients that prefer IPv6",
        cluster.nodes.len(),
        cluster.key
    );
    let hint = "give every node an IPv6 address, or set `ipv6 = \"off\"` on the services";
    Some(Diagnostic::note(span.clone(), message).with_hint(hint))
}

/// Subnets of one /32, the usual size of a provider's block, are equally far from the clients of other providers.
fn note_mixed_blocks(cluster: &Cluster, node_spans: &[SourceSpan]) -> Option<Diagnostic> {
    let mut first: Option<(&Node, u128)> = None;
    for (node, span) in cluster.nodes.iter().zip(node_spans) {
        // A node with addresses in several blocks is compared by its first one.
        let block = node.addresses.iter().find_map(|address| match address.ip {
            IpAddr::V6(ip) => Some(ip.to_bits() >> 96),
            IpAddr::V4(_) => None,
        });
        let Some(block) = block else { continue };

        let (first_node, first_block) = *first.get_or_insert((node, block));
        if block != first_block {
            let message = format!(
                "nodes `{}` and `{}` of cluster `{}` are in different IPv6 blocks, so all IPv6 clients of a \
                 carrier may take the same node",
                first_node.key, node.key, cluster.key
            );
            let hint = "use addresses from one /32, or set `answers = 1` on the services";
            return Some(Diagnostic::note(span.clone(), message).with_hint(hint));
        }
    }
    None
}
