//! Nodes of a cluster and their addresses, and the host name of a cluster without nodes.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use crate::dns::wire::name::Name;
use crate::files::document::{Value, Written};
use crate::files::issue::{At, Issue};
use crate::files::text::words::shown;
use crate::places::cluster::{Node, NodeAddress, OverrideKind, StaticOverride};

/// A node as it is written.
#[derive(Clone, Debug)]
pub struct WrittenNode {
    /// The node.
    pub node: Node,
    /// Where each address of the node is written.
    pub addresses_at: Vec<At>,
    /// Where `probe` is written.
    pub probe_at: Option<At>,
    /// The checks that `probe` names.
    pub probed_by: Vec<Written<Arc<str>>>,
}

pub(super) fn node(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<(Written<Arc<str>>, WrittenNode)> {
    let key = value.label("node", issues);
    // `sin-1 = ["192.0.2.11"]` is short for a table with `addresses` alone.
    let is_short = !value.is_table();
    let mut table = if is_short { value.unwritten() } else { value.named("node", issues)? };
    let list = if is_short { Some(value.clone()) } else { table.need("addresses", issues) };
    let written = list.map(|list| addresses(&list, issues)).unwrap_or_default();
    let mut addresses: Vec<NodeAddress> =
        written.iter().map(|address| NodeAddress::new(address.value)).collect();
    let weight = table.whole("weight", issues);
    let probe = table.take("probe");
    let probed_by = probe.as_ref().map(|probe| probed(probe, &mut addresses, issues)).unwrap_or_default();
    let probe_at = probe.map(|probe| probe.at);
    let pinned = table.take("override").and_then(|value| pinned(&value, issues));
    if !is_short {
        table.finish(issues);
    }
    let addresses_at = written.into_iter().map(|address| address.at).collect();
    Some((
        key.clone(),
        WrittenNode {
            node: Node { key: key.value, addresses, weight, static_override: pinned },
            addresses_at,
            probe_at,
            probed_by,
        },
    ))
}

fn addresses(value: &Value<'_>, issues: &mut Vec<Issue>) -> Vec<Written<IpAddr>> {
    let elements = value.list(issues);
    elements.iter().filter_map(|element| address(element, issues)).collect()
}

/// An address of a node, for answers.
fn address(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<Written<IpAddr>> {
    let text = value.text(issues)?;
    let Ok(ip) = text.parse::<IpAddr>() else {
        let issue = Issue::error(value.at.clone(), format!("`{}` is not an address", shown(text)));
        issues.push(match text.parse::<SocketAddr>() {
            Ok(socket) => issue.remedy(format!("write `\"{}\"`: the port belongs to the check", socket.ip())),
            Err(_) if text.contains('/') => issue.remedy("an address, not a network"),
            Err(_) => {
                issue.remedy("e.g. `\"192.0.2.11\"` or `\"2001:db8:1::11\"`; host names are not looked up")
            }
        });
        return None;
    };
    if !reachable(ip, value, issues) {
        return None;
    }
    let local = match ip {
        ip if ip.is_loopback() => Some("a loopback address"),
        IpAddr::V4(v4) if v4.is_link_local() => Some("a link-local address"),
        IpAddr::V6(v6) if v6.is_unicast_link_local() => Some("a link-local address"),
        _ => None,
    };
    if let Some(local) = local {
        let issue = Issue::warning(value.at.clone(), format!("`{ip}` is {local}: no client reaches it"));
        issues.push(issue.remedy("where only probes go there, write it as `probe`"));
    }
    Some(value.written(ip))
}

/// Whether clients and probes can reach an address at all.
fn reachable(ip: IpAddr, value: &Value<'_>, issues: &mut Vec<Issue>) -> bool {
    let mapped = matches!(ip, IpAddr::V6(v6) if v6.to_ipv4_mapped().is_some());
    let fault = match ip {
        ip if ip.is_unspecified() => "is the unspecified address",
        ip if ip.is_multicast() => "is a multicast address",
        IpAddr::V4(v4) if v4.is_broadcast() => "is the broadcast address",
        _ if mapped => "is an IPv4 address written as IPv6",
        _ => return true,
    };
    let issue = Issue::error(value.at.clone(), format!("`{ip}` {fault}: no node has it"));
    issues.push(match ip.to_canonical() {
        canonical if canonical != ip => issue.remedy(format!("write `\"{canonical}\"`")),
        _ => issue,
    });
    false
}

/// Where probes go: an address, and a port unless it is the check's.
type Place = (IpAddr, Option<u16>);

/// Reads `probe`, which replaces the probed addresses for all checks, or for each check that it names. Returns these
/// names.
fn probed(
    value: &Value<'_>,
    addresses: &mut [NodeAddress],
    issues: &mut Vec<Issue>,
) -> Vec<Written<Arc<str>>> {
    let count = addresses.len();
    if !value.is_table() {
        let elements = value.list(issues);
        for (address, place) in addresses.iter_mut().zip(places(value, &elements, count, issues)) {
            (address.probe_ip, address.probe_port) = place.unwrap_or((address.probe_ip, address.probe_port));
        }
        return Vec::new();
    }
    let mut named = |entry: &Value<'_>, issues: &mut Vec<Issue>| {
        let check: Arc<str> = entry.key.into();
        // For a node with one address, the place to probe may stand without a list.
        let elements = if entry.is_list() { entry.list(issues) } else { vec![entry.clone()] };
        for (address, place) in addresses.iter_mut().zip(places(entry, &elements, count, issues)) {
            address.check_endpoints.extend(place.map(|(ip, port)| (Arc::clone(&check), ip, port)));
        }
        Written { value: check, at: entry.key_at.clone() }
    };
    let entries = value.entries(issues);
    entries.iter().map(|entry| named(entry, issues)).collect()
}

/// Where to probe in place of each address of a node, in order.
fn places(
    value: &Value<'_>,
    elements: &[Value<'_>],
    addresses: usize,
    issues: &mut Vec<Issue>,
) -> Vec<Option<Place>> {
    if elements.len() != addresses && !elements.is_empty() && addresses > 0 {
        let what = format!("`{}` names {} for {addresses} of the node", shown(value.key), elements.len());
        issues.push(
            Issue::error(value.at.clone(), what).remedy("one for each of `addresses`, in the same order"),
        );
    }
    elements.iter().map(|element| probe(element, issues)).collect()
}

/// An address, or an address and a port.
fn probe(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<Place> {
    let text = value.text(issues)?;
    let target = match (text.parse::<IpAddr>(), text.parse::<SocketAddr>()) {
        (Ok(ip), _) => (ip, None),
        (_, Ok(socket)) if socket.port() != 0 => (socket.ip(), Some(socket.port())),
        (_, Ok(socket)) => {
            let issue =
                Issue::error(value.at.clone(), format!("`{socket}` cannot be probed: port 0 is none"));
            issues.push(issue.remedy("a port from 1 to 65535"));
            return None;
        }
        _ => {
            let what = format!("`{}` is neither an address nor an address and a port", shown(text));
            let remedy = "e.g. `\"10.0.0.12\"`, `\"10.0.0.12:8080\"` or `\"[2001:db8::12]:8080\"`";
            issues.push(Issue::error(value.at.clone(), what).remedy(remedy));
            return None;
        }
    };
    reachable(target.0, value, issues).then_some(target)
}

pub(super) fn pinned(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<StaticOverride> {
    let mut table = value.table("`override`", issues)?;
    let kinds = OverrideKind::ALL.map(|kind| (kind.keyword(), kind));
    let kind = table.need("verdict", issues).and_then(|value| value.word(&kinds, issues));
    let why = table.need("why", issues).and_then(|value| value.filled(issues));
    table.finish(issues);
    Some(StaticOverride { kind: kind?, reason: why?.into() })
}

/// The host name of a `target`, absolute with or without a dot at its end.
pub(super) fn host(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<Name> {
    let text = value.filled(issues)?;
    let is_host = |octet: u8| octet.is_ascii_alphanumeric() || b"-._".contains(&octet);
    let remedy = match text.parse::<IpAddr>() {
        Ok(_) => "an address belongs to a node: `node = { n1 = [\"…\"] }`",
        Err(_) if text.contains("://") => "the name alone, without scheme and path",
        Err(_) => "e.g. `\"play.cdn-a.example.net\"`",
    };
    let name = Name::parse(text, Some(&Name::root())).ok();
    let name = name.filter(|name| {
        text.bytes().all(is_host) && name.label_count() > 1 && text.parse::<IpAddr>().is_err()
    });
    if name.is_none() {
        let what = format!("`{}` is not a host name", shown(text));
        issues.push(Issue::error(value.at.clone(), what).remedy(remedy));
    }
    name
}
