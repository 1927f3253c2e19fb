//! The intermediate model that every importer produces: zones and their services, still with the source's
//! names.
//!
//! [`lower`](super::lower) then chooses names, locations and checks in the same way for all formats.

use std::net::IpAddr;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use steerdns_config::diagnostic::{SourceFile, SourceSpan};
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::Record;
use steerdns_core::health::check::HealthCheck;
use steerdns_core::steering::rules::ClientMatch;
use steerdns_core::topology::cluster::IpFamily;
use steerdns_core::topology::geo::location::GeoPoint;

/// Everything that an importer read from the source configuration.
#[derive(Default)]
pub(super) struct ImportModel {
    pub(super) zones: Vec<ImportedZone>,
    /// The source's GeoIP databases, and whether each exists on this machine.
    pub(super) databases: Vec<(PathBuf, bool)>,
}

/// A zone as it will be served.
pub(super) struct ImportedZone {
    pub(super) origin: Name,
    /// Where the source defines the zone.
    pub(super) span: SourceSpan,
    /// The records that are the same for all clients.
    pub(super) records: Vec<Record>,
    /// The original master file, if its text can be preserved.
    pub(super) original: Option<OriginalZoneFile>,
    pub(super) services: Vec<ImportedService>,
}

/// A master file from the source. Some of its lines are commented out in the output.
pub(super) struct OriginalZoneFile {
    pub(super) source: Arc<SourceFile>,
    /// The span of each record of the zone.
    pub(super) record_spans: Vec<SourceSpan>,
    /// The byte ranges of the lines to comment out, each with the reason.
    pub(super) commented_lines: Vec<(Range<usize>, CommentReason)>,
    /// The TTL of records that have none and precede any `$TTL`.
    pub(super) default_ttl_secs: Option<u32>,
}

/// Why a line of a master file is commented out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CommentReason {
    /// A service replaces the record.
    Steered,
    /// The record could not be imported. A diagnostic explains why.
    Skipped,
}

/// A name whose addresses depend on the client.
#[derive(Clone, Debug)]
pub(super) struct ImportedService {
    pub(super) owner: Name,
    /// Where the source defines the service.
    pub(super) span: SourceSpan,
    /// Where the source defines the service's other parts, such as pools or further records of the same name.
    pub(super) part_spans: Vec<SourceSpan>,
    /// The preferred key for the service's policy.
    pub(super) policy_name: String,
    pub(super) ttl_secs: u32,
    pub(super) ecs: bool,
    pub(super) sites: Vec<ImportedSite>,
    /// The first matching rule wins. A client that matches no rule gets no answer from the source. If there
    /// are no rules, every client gets the nearest site.
    pub(super) rules: Vec<ImportedRule>,
    /// Whether the source has a fallback answer that was not imported, so that it may answer clients for which
    /// `rules` have no addresses.
    pub(super) has_omitted_fallback: bool,
}

/// A group of addresses that are served together.
#[derive(Clone, Debug, Default)]
pub(super) struct ImportedSite {
    /// The source's name for the site; empty if it has none.
    pub(super) name: String,
    /// The site's coordinates, if the source has them.
    pub(super) location: Option<GeoPoint>,
    pub(super) nodes: Vec<ImportedNode>,
    /// The site's health checks, all of which must pass. Empty if the source has none.
    pub(super) probes: Vec<ImportedProbe>,
    /// How many nodes must be up for the site to be up; 0 means 1.
    pub(super) min_nodes: usize,
    /// The share of the weight that must be up instead, 0 to 100.
    pub(super) min_weight_percent: f64,
    /// How many of the site's addresses go into one answer; 0 means all.
    pub(super) max_answers: usize,
    /// Whether the source splits clients by weight although `max_answers` is not 1.
    pub(super) keeps_weights: bool,
    /// Whether some rules of the site's service were dropped because there were too many. The flag is on a
    /// site because sites are kept whenever rules are merged or rebuilt.
    pub(super) has_dropped_rules: bool,
    /// Whether the source routes A and AAAA queries separately, so that this site answers for a family that a
    /// rule's earlier sites lack. Otherwise, it picks one site, which answers for both families.
    pub(super) is_routed_by_family: bool,
}

/// One machine, or several addresses that share one weight.
#[derive(Clone, Debug)]
pub(super) struct ImportedNode {
    pub(super) name: String,
    pub(super) addresses: Vec<IpAddr>,
    /// A node with weight 0 gets no clients, unless all nodes of its site have weight 0.
    pub(super) weight: u32,
    /// The override (`up`, `down` or `drain`), and the reason.
    pub(super) override_state: Option<(&'static str, String)>,
    /// A host name used instead of addresses. [`cname_flattening`](super::cname_flattening) resolves those
    /// that have addresses in the imported zones. Any other, such as a CDN's, is served as a CNAME.
    pub(super) target: Option<HostnameTarget>,
}

/// A host name that a node has instead of addresses.
#[derive(Clone, Debug)]
pub(super) struct HostnameTarget {
    pub(super) name: Name,
    pub(super) span: SourceSpan,
    /// The health checks for this name. If `None`, those of its site apply.
    pub(super) probes: Option<Vec<ImportedProbe>>,
}

/// A set of clients, and the only sites that serve them.
#[derive(Clone, Debug, Default)]
pub(super) struct ImportedRule {
    pub(super) clients: ClientMatch,
    /// Indexes of the service's sites, in failover tiers. The first tier with a healthy site answers with its
    /// nearest one.
    pub(super) tiers: Vec<Vec<usize>>,
    /// Sites that split the rule's clients regardless of distance, each with its share in tenths of a
    /// percent. Empty if traffic is not split.
    pub(super) shares: Vec<(usize, u16)>,
}

/// A health check from the source.
#[derive(Clone, Debug)]
pub(super) struct ImportedProbe {
    pub(super) check: HealthCheck,
    pub(super) span: SourceSpan,
    /// The source's worst-case time to detect an unresponsive node; zero for a check that the import adds.
    pub(super) detection_time: Duration,
}

impl ImportedZone {
    /// Marks the zone file lines of the dropped services as skipped.
    pub(super) fn retain_services(&mut self, mut keep: impl FnMut(&mut ImportedService) -> bool) {
        self.services.retain_mut(|service| {
            let is_retained = keep(service);
            if !is_retained {
                let commented = self.original.iter_mut().flat_map(|original| &mut original.commented_lines);
                let service_lines = commented.filter(|(lines, _)| lines.contains(&service.span.range.start));
                service_lines.for_each(|(_, reason)| *reason = CommentReason::Skipped);
            }
            is_retained
        });
    }
}

impl ImportedSite {
    pub(super) fn address_count(&self, family: IpFamily) -> usize {
        self.nodes.iter().map(|node| node.address_count(family)).sum()
    }

    pub(super) fn has_family(&self, family: IpFamily) -> bool {
        self.address_count(family) > 0
    }

    pub(super) fn first_address(&self) -> Option<&IpAddr> {
        self.nodes.first()?.addresses.first()
    }

    /// Returns the first host name target among the nodes.
    pub(super) fn target(&self) -> Option<&Name> {
        self.nodes.iter().find_map(ImportedNode::target)
    }
}

impl ImportedNode {
    /// Creates a node with weight 1.
    pub(super) fn new(name: impl Into<String>, address: IpAddr) -> ImportedNode {
        ImportedNode {
            name: name.into(),
            addresses: vec![address],
            weight: 1,
            override_state: None,
            target: None,
        }
    }

    pub(super) fn address_count(&self, family: IpFamily) -> usize {
        self.addresses.iter().filter(|address| IpFamily::from_address(**address) == family).count()
    }

    /// Returns `false` if an override keeps clients away from the node.
    pub(super) fn is_in_rotation(&self) -> bool {
        !matches!(self.override_state, Some(("down" | "drain", _)))
    }

    pub(super) fn from_hostname(name: impl Into<String>, target: Name, span: SourceSpan) -> ImportedNode {
        let target = Some(HostnameTarget { name: target, span, probes: None });
        ImportedNode { name: name.into(), addresses: Vec::new(), weight: 1, override_state: None, target }
    }

    pub(super) fn target(&self) -> Option<&Name> {
        self.target.as_ref().map(|target| &target.name)
    }
}

impl ImportedRule {
    /// Sends `clients` to the first of `sites` that is up.
    pub(super) fn from_failover_order(
        clients: ClientMatch,
        sites: impl IntoIterator<Item = usize>,
    ) -> ImportedRule {
        ImportedRule {
            clients,
            tiers: sites.into_iter().map(|site| vec![site]).collect(),
            ..ImportedRule::default()
        }
    }

    /// Sends `clients` to the nearest of `sites`.
    pub(super) fn from_nearest(clients: ClientMatch, sites: impl IntoIterator<Item = usize>) -> ImportedRule {
        ImportedRule { clients, tiers: vec![sites.into_iter().collect()], ..ImportedRule::default() }
    }

    /// Makes the rule apply to both address families if it has the prefix `0.0.0.0/0` or `::/0`. Use this only
    /// on the last rule of a name, where that prefix stands for all remaining clients.
    pub(super) fn widen_default_route(&mut self) {
        if self.clients.listed_prefixes().iter().any(|prefix| prefix.prefix_len() == 0) {
            self.clients.prefixes = None;
        }
    }

    /// Iterates in failover order.
    pub(super) fn site_indexes(&self) -> impl Iterator<Item = usize> {
        self.tiers.iter().flatten().copied()
    }

    /// Appends `site` to the failover order, unless the rule already has it.
    pub(super) fn add_fallback(&mut self, site: usize) {
        if self.site_indexes().all(|existing| existing != site) {
            self.tiers.push(vec![site]);
        }
    }
}

/// Leaves out nodes with weight 0, unless all have weight 0.
pub(super) fn merge_nodes(name: &str, nodes: Vec<ImportedNode>, weight: u32) -> ImportedNode {
    let all_zero = nodes.iter().all(|node| node.weight == 0);
    let nodes = nodes.into_iter().filter(|node| all_zero || node.weight > 0);
    let addresses = nodes.flat_map(|node| node.addresses).collect();
    ImportedNode { name: name.into(), addresses, weight, override_state: None, target: None }
}

/// Adds `node` to `nodes`, merging it into an existing node where possible.
///
/// A node with the same addresses gains its weight. A node with the same name and weight, but only the other
/// address family, gains its addresses.
pub(super) fn add_node(nodes: &mut Vec<ImportedNode>, node: ImportedNode) {
    if node.target.is_some() {
        return nodes.push(node);
    }
    if let Some(same) = nodes.iter_mut().find(|other| other.addresses == node.addresses) {
        same.weight = same.weight.saturating_add(node.weight);
        return;
    }
    let family = node.addresses.first().map(|address| address.is_ipv4());
    let twin = nodes.iter_mut().find(|other| {
        other.name == node.name
            && other.weight == node.weight
            && other.override_state == node.override_state
            && other.addresses.iter().all(|address| Some(address.is_ipv4()) != family)
    });
    match twin {
        Some(twin) => twin.addresses.extend(node.addresses),
        None => nodes.push(node),
    }
}

impl ImportedService {
    /// The policy is named after the first label of `owner`.
    pub(super) fn new(owner: Name, ttl_secs: u32, span: &SourceSpan) -> ImportedService {
        let policy = owner.to_string().split('.').next().unwrap_or_default().into();
        ImportedService {
            owner,
            span: span.clone(),
            part_spans: Vec::new(),
            has_omitted_fallback: false,
            policy_name: policy,
            ttl_secs,
            ecs: true,
            sites: Vec::new(),
            rules: Vec::new(),
        }
    }
}
