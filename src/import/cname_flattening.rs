//! Replaces host names in answers, such as a client-dependent CNAME, with their addresses from the imported
//! zones.
//!
//! A steered name with a single site also passes on its health checks, weights and TTL. One with several sites, and
//! any name elsewhere, is served as a CNAME (see [`external_targets`](super::external_targets)).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::model::{
    HostnameTarget, ImportedNode, ImportedProbe, ImportedService, ImportedSite, ImportedZone, add_node,
    merge_nodes,
};
use super::zonefile;
use steerdns_config::diagnostic::{Diagnostic, SourceSpan};
use steerdns_core::dns::dynamic::rrset_write::parse_address;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::rtype;
use steerdns_core::topology::cluster::IpFamily;

/// The longest CNAME chain that is followed. Resolvers limit theirs too.
const MAX_CNAME_CHAIN: usize = 8;

/// The addresses and the CNAME of a name, with their lowest TTL.
#[derive(Default)]
struct NameRecords {
    addresses: Vec<IpAddr>,
    alias: Option<Name>,
    ttl_secs: Option<u32>,
}

/// What replaces a host name.
#[derive(Clone)]
struct ResolvedName {
    site: ImportedSite,
    ttl_secs: u32,
    /// Where the source defines the name, if it is steered. Warnings there also concern the names that point to it.
    spans: Vec<SourceSpan>,
}

/// Why a name has no addresses in the imported zones.
enum FlattenError {
    /// Other servers are authoritative for the name, or its addresses depend on the client. A CNAME can point
    /// to it.
    External,
    /// The name has no addresses anywhere. Holds the reason, which follows the name in the warning.
    NoAddresses(&'static str),
}

/// Keeps external names where a CNAME can point to them. Skips names that have no addresses anywhere, with a
/// warning.
pub(super) fn flatten_targets(zones: &mut [ImportedZone], diagnostics: &mut Vec<Diagnostic>) {
    let uses_hostnames = |service: &ImportedService| service.sites.iter().any(has_hostname_node);
    if !zones.iter().flat_map(|zone| &zone.services).any(uses_hostnames) {
        return;
    }
    let index = FlatteningIndex::from_zones(zones);
    for zone in zones {
        let origin = zone.origin.clone();
        zone.retain_services(|service| {
            for site_index in 0..service.sites.len() {
                if has_hostname_node(&service.sites[site_index]) {
                    index.flatten_site(service, site_index, &origin, diagnostics);
                }
            }
            service.sites.iter().any(|site| !site.nodes.is_empty())
        });
    }
}

fn has_hostname_node(site: &ImportedSite) -> bool {
    site.target().is_some()
}

/// A `target` needs at least two labels, made of letters, digits, `-` and `_`.
fn is_valid_target(name: &Name) -> bool {
    let is_host_char = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_".contains(byte);
    name.label_count() > 1 && name.labels().flatten().all(is_host_char)
}

/// The addresses and CNAMEs of every name in the imported zones.
struct FlatteningIndex {
    names: BTreeMap<Name, NameRecords>,
    /// Names that are themselves steered. `None` if they have several sites or a host name target.
    steered: BTreeMap<Name, Option<ResolvedName>>,
    origins: BTreeSet<Name>,
    /// Names that are delegated to other servers.
    delegated: BTreeSet<Name>,
}

impl FlatteningIndex {
    fn from_zones(zones: &[ImportedZone]) -> FlatteningIndex {
        let mut names: BTreeMap<Name, NameRecords> = BTreeMap::new();
        let origins: BTreeSet<Name> = zones.iter().map(|zone| zone.origin.clone()).collect();
        let ns_records =
            zones.iter().flat_map(|zone| &zone.records).filter(|record| record.rtype == rtype::NS);
        let delegated =
            ns_records.map(|record| record.owner.clone()).filter(|owner| !origins.contains(owner)).collect();
        for record in zones.iter().flat_map(|zone| &zone.records) {
            let records = names.entry(record.owner.clone()).or_default();
            if record.rtype == rtype::CNAME {
                records.alias = zonefile::cname_target(record);
            }
            let address = parse_address(record.rtype, &record.rdata);
            if address.is_some() || records.alias.is_some() {
                records.ttl_secs = Some(records.ttl_secs.unwrap_or(u32::MAX).min(record.ttl_secs));
            }
            records.addresses.extend(address);
        }
        let steered = zones.iter().flat_map(|zone| &zone.services).map(|service| {
            let resolved = match &service.sites[..] {
                [site] if !has_hostname_node(site) => Some(ResolvedName {
                    site: site.clone(),
                    ttl_secs: service.ttl_secs,
                    spans: service.part_spans.iter().chain([&service.span]).cloned().collect(),
                }),
                _ => None,
            };
            (service.owner.clone(), resolved)
        });
        FlatteningIndex { names, steered: steered.collect(), origins, delegated }
    }

    /// Returns `External` if other servers are authoritative for `name`, otherwise `NoAddresses` with
    /// `reason`.
    fn classify_missing(&self, name: &Name, reason: &'static str) -> FlattenError {
        let ancestors = std::iter::successors(Some(name.clone()), Name::parent);
        let mut cuts = ancestors.filter(|name| self.origins.contains(name) || self.delegated.contains(name));
        let is_ours = cuts.next().is_some_and(|cut| self.origins.contains(&cut));
        if is_ours { FlattenError::NoAddresses(reason) } else { FlattenError::External }
    }

    /// `depth` counts the CNAMEs followed so far.
    fn resolve_name(&self, name: &Name, depth: usize) -> Result<ResolvedName, FlattenError> {
        if let Some(resolved) = self.steered.get(name) {
            return resolved.clone().ok_or(FlattenError::External);
        }
        let Some(records) = self.names.get(name).or_else(|| self.find_wildcard(name)) else {
            return Err(self.classify_missing(name, "which does not exist"));
        };

        let ttl_secs = records.ttl_secs.unwrap_or(u32::MAX);
        if let Some(alias) = records.alias.as_ref()
            && depth < MAX_CNAME_CHAIN
        {
            let resolved = self.resolve_name(alias, depth + 1)?;
            return Ok(ResolvedName { ttl_secs: ttl_secs.min(resolved.ttl_secs), ..resolved });
        }
        if records.addresses.is_empty() {
            return Err(self.classify_missing(name, "which has no addresses"));
        }

        // An IPv4 and an IPv6 address with the same number become one node.
        let mut site = ImportedSite::default();
        for family in IpFamily::ALL {
            let addresses = records.addresses.iter().filter(|ip| IpFamily::from_address(**ip) == family);
            for (number, ip) in (1_u32..).zip(addresses) {
                add_node(&mut site.nodes, ImportedNode::new(number.to_string(), *ip));
            }
        }
        Ok(ResolvedName { site, ttl_secs, spans: Vec::new() })
    }

    /// Returns the records of the wildcard that matches a nonexistent name (RFC 4592 §3.3.1).
    fn find_wildcard(&self, name: &Name) -> Option<&NameRecords> {
        let mut encloser = name.parent()?;
        while !self.names.keys().any(|existing| existing.is_within(&encloser)) {
            encloser = encloser.parent()?;
        }
        self.names.get(&encloser.prepend_label(b"*")?)
    }

    /// Keeps an external name if the service can answer with a CNAME to it, and drops other unresolved names
    /// with a warning.
    fn flatten_site(
        &self,
        service: &mut ImportedService,
        site_index: usize,
        origin: &Name,
        diagnostics: &mut Vec<Diagnostic>,
    ) {
        let mut site = std::mem::take(&mut service.sites[site_index]);
        let nodes = std::mem::take(&mut site.nodes);
        let is_only_node = nodes.len() == 1;
        let mut has_resolved_names = false;
        // In order of precedence. The source does not use the checks of a node that is forced up.
        let mut checks: Vec<Vec<ImportedProbe>> = Vec::new();
        if !nodes.iter().all(is_forced_up) {
            checks.push(site.probes.clone());
        }

        for mut node in nodes {
            let Some(HostnameTarget { name, span, probes }) = node.target.take() else {
                add_node(&mut site.nodes, node);
                continue;
            };
            let ResolvedName { site: mut resolved, ttl_secs, spans } = match self.resolve_name(&name, 0) {
                Ok(resolved) => resolved,
                Err(FlattenError::External)
                    if service.owner != *origin && is_valid_target(&name) && name != service.owner =>
                {
                    // The checks that the site may take from other names do not apply to this one.
                    let probes = Some(probes.unwrap_or_else(|| site.probes.clone()));
                    site.nodes
                        .push(ImportedNode { target: Some(HostnameTarget { name, span, probes }), ..node });
                    continue;
                }
                Err(error) => {
                    diagnostics.push(error.into_warning(&service.owner, origin, &name, span));
                    continue;
                }
            };

            has_resolved_names = true;
            service.ttl_secs = service.ttl_secs.min(ttl_secs);
            service.part_spans.extend(spans);
            if !is_forced_up(&node) {
                checks.extend(probes);
            }
            checks.push(resolved.probes.clone());
            apply_override(&node, &mut resolved);

            if is_only_node {
                site.max_answers = resolved.max_answers;
                site.keeps_weights = resolved.keeps_weights;
                site.nodes = resolved.nodes;
                continue;
            }
            if resolved.nodes.array_windows().any(|[a, b]| a.weight != b.weight) {
                let hint = format!(
                    "the addresses of `{name}` share a cluster with others, and lose their own weights; review \
                     each `weight` in zones/clusters.toml"
                );
                diagnostics.push(build_warning(
                    service,
                    "has nested weights, which are not supported",
                    &hint,
                ));
            }
            if site.max_answers == 1 {
                add_node(&mut site.nodes, merge_weighted_nodes(&node, resolved.nodes));
            } else {
                site.nodes.extend(resolved.nodes);
            }
        }

        if has_resolved_names {
            diagnostics.extend(choose_health_checks(service, &mut site, checks));
            diagnostics.extend(warn_about_standbys(service, &site));
        }
        service.sites[site_index] = site;
    }
}

impl FlattenError {
    /// `owner`, in the zone `origin`, points to `name` at `span`.
    fn into_warning(self, owner: &Name, origin: &Name, name: &Name, span: SourceSpan) -> Diagnostic {
        let replace_hint = "not imported; replace the target with IP addresses".to_owned();
        let (reason, hint) = match self {
            FlattenError::NoAddresses(reason) => (reason, replace_hint),
            FlattenError::External if owner == origin => (
                "but a CNAME is not allowed at the zone apex (RFC 1034 §3.6.2)",
                format!(
                    "not imported; use a subdomain such as `www.{origin}`, and point the apex to a server that \
                     redirects to that subdomain"
                ),
            ),
            FlattenError::External => ("which is not a valid CNAME target", replace_hint),
        };
        let message = format!("`{owner}` points to `{name}`, {reason}");
        Diagnostic::warning(span, message).with_hint(hint).omitting(1).affecting(owner)
    }
}

fn is_forced_up(node: &ImportedNode) -> bool {
    matches!(node.override_state, Some(("up", _)))
}

/// Applies the override of `record`, a node with a host name, to the nodes that replace it. A record that is forced
/// up does not disable the health checks and overrides of its target.
fn apply_override(record: &ImportedNode, resolved: &mut ImportedSite) {
    let is_checked = !resolved.probes.is_empty();
    for node in &mut resolved.nodes {
        let keeps_own = is_forced_up(record) && (is_checked || node.override_state.is_some());
        if record.override_state.is_some() && !keeps_own {
            node.override_state.clone_from(&record.override_state);
        }
    }
}

/// Returns one node with the weight of `record`, and the addresses of those `nodes` that get clients.
fn merge_weighted_nodes(record: &ImportedNode, mut nodes: Vec<ImportedNode>) -> ImportedNode {
    if nodes.iter().any(ImportedNode::is_in_rotation) {
        nodes.retain(ImportedNode::is_in_rotation);
    }

    // The result has an override only if all nodes have one, because `None` is the minimum.
    let override_state = nodes.iter().map(|node| node.override_state.clone()).min().flatten();
    ImportedNode { override_state, ..merge_nodes(&record.name, nodes, record.weight) }
}

/// Gives `site` the first of `checks` that is not empty. Returns a warning if another one differs.
fn choose_health_checks(
    service: &ImportedService,
    site: &mut ImportedSite,
    checks: Vec<Vec<ImportedProbe>>,
) -> Option<Diagnostic> {
    let mut checks = checks.into_iter().filter(|probes| !probes.is_empty());
    site.probes = checks.next()?;

    let chosen = site.probes.iter().map(|probe| &probe.check);
    if checks.all(|probes| probes.iter().map(|probe| &probe.check).eq(chosen.clone())) {
        return None;
    }
    let hint = "all nodes of a cluster share one health check, so the first record's check is used; review the \
         health checks in zones/clusters.toml";
    Some(build_warning(service, "and the names that it points to have different health checks", hint))
}

/// A node with weight 0 is drained, and therefore ranks after the service's other sites.
fn warn_about_standbys(service: &ImportedService, site: &ImportedSite) -> Option<Diagnostic> {
    let standby_count = site.nodes.iter().filter(|node| node.target.is_none() && node.weight == 0).count();
    if service.sites.len() == 1 || standby_count == 0 || standby_count == site.nodes.len() {
        return None;
    }
    let hint = "these addresses are drained, so clients fail over to the service's other clusters first; to use \
         them as a standby, move them to a cluster of their own";
    Some(build_warning(service, "points to addresses with weight 0", hint))
}

fn build_warning(service: &ImportedService, problem: &str, hint: &str) -> Diagnostic {
    let message = format!("`{}` {problem}", service.owner);
    Diagnostic::warning(service.span.clone(), message).with_hint(hint).affecting(&service.owner)
}
