//! Lowers the import model to the output configuration: unique keys, locations, checks that detect failures
//! within one TTL, and deduplicated policies.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use super::answer_differences::{choose_answer_count, choose_ipv6_setting, ensure_all_clients_answered};
use super::checks::{OutputCheck, OutputChecks};
use super::external_targets::{provider_name, split_sites_by_target};
use super::format_truncated_list;
use super::guess_location::{LocationBasis, LocationGuess, are_compatible, guess_site_location};
use super::merge::MAX_RULES;
use super::min_nodes::{choose_min_nodes, warn_about_earlier_failover};
use super::model::{ImportModel, ImportedNode, ImportedRule, ImportedService, ImportedSite, ImportedZone};
use super::simplify::simplify_service;
use steerdns_config::diagnostic::{Diagnostic, SourceSpan};
use steerdns_core::dns::wire::name::Name;
use steerdns_core::steering::rules::ClientMatch;
use steerdns_core::topology::cluster::{IpFamily, MinNodes};
use steerdns_core::topology::geo::location::GeoPoint;

const MAX_ANSWERS: usize = 64;
const MAX_TTL_SECS: u32 = 86_400;
/// The maximum key length in bytes. Keys are also DNS labels, and need space for a suffix that makes them
/// unique.
const MAX_KEY_LEN: usize = 48;

/// The contents of the generated files, which `emit` and `zonefile` render.
#[derive(Default)]
pub(super) struct OutputConfig {
    pub(super) checks: Vec<OutputCheck>,
    pub(super) clusters: Vec<OutputCluster>,
    pub(super) policies: Vec<OutputPolicy>,
    policy_keys: HashSet<String>,
    /// Each zone with its services.
    pub(super) zones: Vec<(ImportedZone, Vec<OutputService>)>,
    pub(super) databases: Vec<(PathBuf, bool)>,
}

/// A `[cluster.…]` table.
pub(super) struct OutputCluster {
    pub(super) key: String,
    /// The region name that the rules of a shared policy use for this cluster.
    pub(super) region: Option<String>,
    /// `None` if the cluster is an external target and the source gives no location.
    pub(super) location: Option<GeoPoint>,
    /// The comment after `place`: the city, or the basis of the guess.
    pub(super) location_comment: String,
    pub(super) check: Option<String>,
    pub(super) min_nodes: MinNodes,
    pub(super) nodes: Vec<ImportedNode>,
    pub(super) roles: Vec<OutputRole>,
    /// Sites for which `is_same_cluster` holds share one cluster. This is the first with the most reliable location.
    site: ImportedSite,
    /// The first label of the cluster's service, used to distinguish clusters with the same name.
    service_label: String,
    location_basis: LocationBasis,
    /// Whether an earlier site of the service has the same stated location.
    is_standby: bool,
}

impl OutputCluster {
    /// Returns whether this is a standby that has the location of its primary, far from where the address places `other`. That
    /// location must not pass to the machine's other sites.
    fn is_standby_far_from(&self, other: &OutputCluster) -> bool {
        self.is_standby
            && other.location_basis == LocationBasis::Addresses
            && self.location.zip(other.location).is_some_and(|(ours, theirs)| !are_compatible(ours, theirs))
    }

    /// Returns the source's name for this cluster, or an empty string if it has none.
    pub(super) fn site_name(&self) -> &str {
        &self.site.name
    }

    pub(super) fn target(&self) -> Option<&Name> {
        self.site.target()
    }

    /// Returns whether the source states the location, or names the cluster after it.
    pub(super) fn has_exact_location(&self) -> bool {
        self.location_basis >= LocationBasis::Name
    }

    /// Returns the names that the cluster occupies if it has the given `key`: that key, and `KEY-ROLE` for each of
    /// several roles.
    pub(super) fn occupied_names(&self, key: &str) -> Vec<String> {
        let mut names = vec![key.to_owned()];
        if self.roles.len() > 1 {
            names.extend(self.roles.iter().map(|role| format!("{key}-{}", role.name)));
        }
        names
    }
}

/// An entry of a cluster's `roles`.
pub(super) struct OutputRole {
    pub(super) name: String,
    pub(super) min_nodes: MinNodes,
    /// The addresses of the nodes that have the role.
    pub(super) addresses: BTreeSet<IpAddr>,
}

/// A `[policy.…]` table.
#[derive(PartialEq)]
pub(super) struct OutputPolicy {
    pub(super) key: String,
    /// Indexes of the policy's clusters.
    pub(super) clusters: Vec<usize>,
    pub(super) rules: Vec<OutputRule>,
    pub(super) ecs: bool,
    /// Whether the rules name regions, because each service that uses the policy has its own clusters.
    pub(super) is_shared: bool,
}

impl OutputPolicy {
    pub(super) fn has_same_routing(&self, other: &OutputPolicy) -> bool {
        self.clusters == other.clusters && self.rules == other.rules && self.ecs == other.ecs
    }
}

/// A `[[policy.….rule]]` table.
#[derive(PartialEq)]
pub(super) struct OutputRule {
    pub(super) clients: ClientMatch,
    /// Whether clients get no other clusters: `only` instead of `prefer`.
    pub(super) is_exclusive: bool,
    /// Cluster indexes in failover tiers. Within a tier, the nearest cluster comes first.
    pub(super) clusters: Vec<Vec<usize>>,
    /// The clusters that split the clients, each with its share in tenths of a percent.
    pub(super) share: Vec<(usize, u16)>,
}

/// A `[service.…]` table.
pub(super) struct OutputService {
    pub(super) owner: Name,
    /// The index of the service's policy.
    pub(super) policy: usize,
    /// The service's own clusters, if its policy is shared.
    pub(super) clusters: Option<Vec<usize>>,
    pub(super) role: Option<String>,
    pub(super) check: Option<String>,
    pub(super) ttl_secs: u32,
    pub(super) detect_within: Option<Duration>,
    /// The number of addresses in an answer. 0 if all clusters of the service are external targets.
    pub(super) answers: usize,
    /// The `ipv6` setting, which applies if only some clusters have IPv6. `None` if all or none have it.
    pub(super) ipv6: Option<&'static str>,
    span: SourceSpan,
    /// The clusters between which some clients choose by distance, so that their locations matter.
    clusters_by_distance: BTreeSet<usize>,
}

/// Addresses without a health check get a TCP check on `default_port`. Cluster keys are not yet unique.
pub(super) fn lower_model(
    mut model: ImportModel,
    default_port: u16,
    diagnostics: &mut Vec<Diagnostic>,
) -> OutputConfig {
    for service in model.zones.iter_mut().flat_map(|zone| &mut zone.services) {
        apply_service_limits(service, diagnostics);
        ensure_all_clients_answered(service, diagnostics);
        split_sites_by_target(service, diagnostics);
        simplify_service(service);
    }

    let services: Vec<&ImportedService> = model.zones.iter().flat_map(|zone| &zone.services).collect();
    let checks = OutputChecks::from_services(&services, default_port, diagnostics);
    let mut config = OutputConfig { databases: model.databases, ..OutputConfig::default() };

    for mut zone in model.zones {
        let services = std::mem::take(&mut zone.services);
        let output_services = services.iter().filter(|service| !service.sites.is_empty());
        let output_services =
            output_services.map(|service| config.add_service(service, &checks, diagnostics)).collect();
        config.zones.push((zone, output_services));
    }

    config.checks = checks.into_list();
    config
}

impl OutputConfig {
    /// Adds the service's clusters and policy, reusing equal ones.
    fn add_service(
        &mut self,
        service: &ImportedService,
        checks: &OutputChecks,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> OutputService {
        let keys: Vec<String> = service.sites.iter().map(|site| checks.key_for_site(site)).collect();
        let check = keys.first().filter(|first| keys.iter().all(|key| key == *first)).cloned();
        let mut clusters: Vec<usize> = Vec::new();
        for (site_index, key) in keys.iter().enumerate() {
            let cluster_check = check.is_none().then_some(key);
            let excluded = clusters_before_primary(service, site_index, &clusters);
            let cluster = self.find_or_add_cluster(service, site_index, cluster_check, excluded);
            clusters.push(cluster);
        }
        let unique_clusters = dedup_in_order(clusters.iter().copied());

        diagnostics.extend(warn_about_earlier_failover(service));
        let ipv6 = choose_ipv6_setting(service, diagnostics);
        let has = |family| service.sites.iter().any(|site| site.has_family(family));
        let families = IpFamily::ALL.into_iter().filter(|family| has(*family));
        let families: Vec<IpFamily> =
            families.filter(|family| *family == IpFamily::V4 || ipv6 != Some("off")).collect();

        let rules = if unique_clusters.len() == 1 { &[][..] } else { &service.rules };
        let convert_rule = |rule: &ImportedRule| {
            let mut seen = BTreeSet::new();
            let groups = rule.tiers.iter().map(|group| {
                group.iter().map(|site| clusters[*site]).filter(|cluster| seen.insert(*cluster)).collect()
            });
            let groups: Vec<Vec<usize>> = groups.collect();
            // Only its operator knows whether an external target has IPv6.
            let has = |site: &ImportedSite, family| site.target().is_some() || site.has_family(family);
            let serves_family = |family| rule.site_indexes().any(|site| has(&service.sites[site], family));
            let is_exclusive =
                seen.len() < unique_clusters.len() && families.iter().all(|family| serves_family(*family));
            let share = rule.shares.iter().map(|(site, part)| (clusters[*site], *part)).collect();
            let clusters = groups.into_iter().filter(|group| !group.is_empty()).collect();
            OutputRule { clients: rule.clients.clone(), is_exclusive, clusters, share }
        };
        let mut rules: Vec<OutputRule> = rules.iter().map(convert_rule).collect();
        // A final catch-all rule for the nearest of all clusters is the default, so it is omitted.
        rules.pop_if(|last| {
            last.clients == ClientMatch::default() && last.clusters[0].len() == unique_clusters.len()
        });

        let policy = OutputPolicy {
            key: String::new(),
            rules,
            ecs: service.ecs,
            is_shared: false,
            clusters: unique_clusters,
        };
        let same = self.policies.iter().position(|other| other.has_same_routing(&policy));
        let policy = same.unwrap_or_else(|| {
            let key = unique_key(&sanitize_key(&service.policy_name, "steered"), |key| {
                self.policy_keys.contains(key)
            });
            self.policy_keys.insert(key.clone());
            self.policies.push(OutputPolicy { key, ..policy });
            self.policies.len() - 1
        });

        OutputService {
            owner: service.owner.clone(),
            policy,
            clusters: None,
            role: None,
            check,
            ttl_secs: service.ttl_secs,
            detect_within: checks.choose_detect_within(service, diagnostics),
            answers: match service.sites.iter().all(|site| site.target().is_some()) {
                true => 0,
                false => choose_answer_count(service, diagnostics).clamp(1, MAX_ANSWERS),
            },
            ipv6,
            span: service.span.clone(),
            clusters_by_distance: (0..clusters.len())
                .filter(|site| is_selected_by_distance(service, *site))
                .map(|site| clusters[site])
                .collect(),
        }
    }

    /// `check` names the cluster's own health check, if it has one. The `excluded` clusters are not reused.
    fn find_or_add_cluster(
        &mut self,
        service: &ImportedService,
        site_index: usize,
        check: Option<&String>,
        excluded: &[usize],
    ) -> usize {
        let site = &service.sites[site_index];
        let LocationGuess { location, comment, default_name, basis } =
            guess_site_location(service, site_index);
        let new = OutputCluster {
            key: sanitize_key(if site.name.is_empty() { &default_name } else { &site.name }, "site"),
            region: None,
            location,
            location_comment: comment,
            check: check.cloned(),
            min_nodes: choose_min_nodes(site),
            nodes: assign_node_keys(&site.nodes),
            roles: Vec::new(),
            site: site.clone(),
            service_label: service_label(&service.owner),
            location_basis: basis,
            is_standby: site.location.is_some()
                && service.sites[..site_index].iter().any(|earlier| earlier.location == site.location),
        };

        let same = self.clusters.iter().enumerate().position(|(index, cluster)| {
            let has_compatible_check =
                check.is_none() || cluster.check.is_none() || cluster.check.as_ref() == check;
            has_compatible_check
                && is_same_cluster(&cluster.site, site)
                && !excluded.contains(&index)
                && !cluster.is_standby_far_from(&new)
                && !new.is_standby_far_from(cluster)
        });
        let Some(same) = same else {
            self.clusters.push(new);
            return self.clusters.len() - 1;
        };

        let existing = &mut self.clusters[same];
        let check = existing.check.take().or_else(|| check.cloned());
        if new.location_basis > existing.location_basis {
            *existing = new;
        }
        existing.check = check;
        // A target that several sites point to is named after its provider instead of any one site.
        if let Some(target) = site.target()
            && existing.site.name != site.name
        {
            existing.key = sanitize_key(&provider_name(target), "site");
        }
        same
    }

    /// Replaces each cluster index in policies and services with its entry in `new_indexes`.
    pub(super) fn renumber_clusters(&mut self, new_indexes: &[usize]) {
        for policy in &mut self.policies {
            policy.clusters.iter_mut().for_each(|index| *index = new_indexes[*index]);
            for rule in &mut policy.rules {
                rule.clusters.iter_mut().flatten().for_each(|index| *index = new_indexes[*index]);
                rule.share.iter_mut().for_each(|(index, _)| *index = new_indexes[*index]);
            }
        }

        for service in self.zones.iter_mut().flat_map(|(_, services)| services) {
            service.clusters.iter_mut().flatten().for_each(|index| *index = new_indexes[*index]);
            service.clusters_by_distance =
                service.clusters_by_distance.iter().map(|index| new_indexes[*index]).collect();
        }
    }

    /// Appends the label of each cluster's service to a shared name, and a number if needed. A cluster with several
    /// roles gets no label, because the names of its parts have one.
    pub(super) fn make_cluster_keys_unique(&mut self) {
        let wanted: Vec<String> = self.clusters.iter().map(|cluster| cluster.key.clone()).collect();
        let mut taken: BTreeSet<String> = BTreeSet::new();
        for cluster in &mut self.clusters {
            let is_unique = wanted.iter().filter(|other| **other == cluster.key).count() == 1;
            let keeps_key = is_unique || cluster.key == cluster.service_label || cluster.roles.len() > 1;
            let key = if keeps_key {
                cluster.key.clone()
            } else {
                format!("{}-{}", cluster.key, cluster.service_label)
            };
            cluster.key =
                unique_key(&key, |key| cluster.occupied_names(key).iter().any(|name| taken.contains(name)));
            taken.extend(cluster.occupied_names(&cluster.key));
        }
    }

    /// Covers the guesses that affect answers, and the unknown locations that `steerdns check` warns about.
    pub(super) fn warn_guessed_locations(&self) -> Option<Diagnostic> {
        let warning = self.warn_about_clusters(
            |service, cluster| {
                let basis = self.clusters[cluster].location_basis;
                let is_relevant =
                    basis == LocationBasis::Unknown || service.clusters_by_distance.contains(&cluster);
                basis != LocationBasis::Source
                    && is_relevant
                    && self.policies[service.policy].clusters.len() > 1
            },
            |keys| {
                format!("guessed the location of {keys} because the source configuration has no coordinates")
            },
        )?;
        Some(warning.with_hint("review each `place` in zones/clusters.toml"))
    }

    /// Nodes with the same name and addresses are one machine, and get no warning.
    pub(super) fn warn_shared_addresses(&self) -> Option<Diagnostic> {
        let mut first_users: HashMap<IpAddr, (usize, &ImportedNode)> = HashMap::new();
        let mut sharing: BTreeSet<usize> = BTreeSet::new();
        for (index, cluster) in self.clusters.iter().enumerate() {
            for node in &cluster.nodes {
                for address in &node.addresses {
                    let (first, first_node) = *first_users.entry(*address).or_insert((index, node));
                    if first != index && first_node.addresses != node.addresses {
                        sharing.extend([first, index]);
                    }
                }
            }
        }

        let warning = self.warn_about_clusters(
            |_, cluster| sharing.contains(&cluster),
            |keys| format!("some addresses are in more than one of the clusters {keys}"),
        )?;
        Some(warning.with_hint(
            "the nodes with such an address differ in their other addresses; `steerdns check --strict` fails until you \
             give those nodes the same name and addresses in zones/clusters.toml",
        ))
    }

    /// Returns one warning for all pairs of a service and the index of one of its clusters for which `is_affected`
    /// holds. `format_message` gets the list of those clusters.
    fn warn_about_clusters(
        &self,
        is_affected: impl Fn(&OutputService, usize) -> bool,
        format_message: impl FnOnce(&str) -> String,
    ) -> Option<Diagnostic> {
        let mut clusters: BTreeSet<usize> = BTreeSet::new();
        let mut services: Vec<&OutputService> = Vec::new();
        for service in self.zones.iter().flat_map(|(_, services)| services) {
            let used = self.policies[service.policy].clusters.iter().copied();
            let affected: Vec<usize> = used.filter(|cluster| is_affected(service, *cluster)).collect();
            if !affected.is_empty() {
                clusters.extend(affected);
                services.push(service);
            }
        }

        let span = services.first()?.span.clone();
        let keys = format_truncated_list(clusters.iter().map(|cluster| &self.clusters[*cluster].key));
        let warning = Diagnostic::warning(span, format_message(&keys));
        Some(services.iter().fold(warning, |warning, service| warning.affecting(&service.owner)))
    }
}

/// Clamps the TTL. Warns if that changes it, or if the service lost rules because it had too many.
fn apply_service_limits(service: &mut ImportedService, diagnostics: &mut Vec<Diagnostic>) {
    let owner = &service.owner;
    let span = &service.span;
    if service.sites.iter().any(|site| site.has_dropped_rules) {
        let message = format!("`{owner}` has more than {MAX_RULES} routing rules");
        let hint = format!(
            "only the first {MAX_RULES} rules and the default rule are imported; add the others to \
             zones/clusters.toml, where one rule can list many locations or networks"
        );
        diagnostics.push(Diagnostic::warning(span.clone(), message).with_hint(hint).omitting(1));
    }
    let ttl_secs = service.ttl_secs.clamp(1, MAX_TTL_SECS);
    if ttl_secs != service.ttl_secs {
        let message = format!(
            "`{owner}` has a TTL of {}s, but the TTL of a service must be from 1s to {MAX_TTL_SECS}s",
            service.ttl_secs
        );
        let hint = format!("the service is imported with a TTL of {ttl_secs}s");
        diagnostics.push(Diagnostic::warning(span.clone(), message).with_hint(hint));
    }
    service.ttl_secs = ttl_secs;
}

/// Returns whether any client chooses between this site and another by distance, so that its location
/// matters.
fn is_selected_by_distance(service: &ImportedService, site_index: usize) -> bool {
    let mut groups = service.rules.iter().flat_map(|rule| &rule.tiers);
    match service.rules.is_empty() {
        true => service.sites.len() > 1,
        false => groups.any(|group| group.len() > 1 && group.contains(&site_index)),
    }
}

/// Returns the clusters that a site must not reuse, because they would put it ahead of its primary: an earlier site
/// in the same tier and location. Such sites fail over in the order in which the policy first lists their clusters.
/// `clusters` has the cluster of each earlier site.
fn clusters_before_primary<'c>(
    service: &ImportedService,
    site_index: usize,
    clusters: &'c [usize],
) -> &'c [usize] {
    let Some(location) = service.sites[site_index].location else { return &[] };
    let tiers = service.rules.iter().flat_map(|rule| &rule.tiers).filter(|tier| tier.contains(&site_index));

    let mut count = 0;
    for &other in tiers.flatten() {
        if other < site_index && service.sites[other].location == Some(location) {
            count = count.max(clusters.iter().take_while(|cluster| **cluster != clusters[other]).count());
        }
    }
    &clusters[..count]
}

fn dedup_in_order(clusters: impl Iterator<Item = usize>) -> Vec<usize> {
    let mut seen = BTreeSet::new();
    clusters.filter(|cluster| seen.insert(*cluster)).collect()
}

/// True if they have the same target, location and override, or the same nodes and `min_nodes` without conflicting
/// locations.
fn is_same_cluster(site: &ImportedSite, other: &ImportedSite) -> bool {
    if let (Some(name), [node], [other_node]) = (site.target(), &site.nodes[..], &other.nodes[..]) {
        return other.target() == Some(name)
            && site.location == other.location
            && node.override_state == other_node.override_state;
    }
    let is_similar = site.location.zip(other.location).is_none_or(|(ours, theirs)| ours == theirs)
        && site.nodes.len() == other.nodes.len();
    let nodes = |site: &ImportedSite| -> BTreeSet<_> {
        site.nodes
            .iter()
            .map(|node| {
                (BTreeSet::from_iter(node.addresses.clone()), node.weight, node.override_state.clone())
            })
            .collect()
    };
    // Most sites differ in their first address, which avoids building the sets.
    let first = site.first_address();
    let has_first_address =
        || other.nodes.iter().flat_map(|node| &node.addresses).any(|address| Some(address) == first);
    is_similar
        && has_first_address()
        && nodes(site) == nodes(other)
        && choose_min_nodes(site) == choose_min_nodes(other)
}

/// Returns copies of `nodes`, renamed so that each name is unique and valid as a node key in clusters.toml.
fn assign_node_keys(nodes: &[ImportedNode]) -> Vec<ImportedNode> {
    let mut taken = BTreeSet::new();
    let nodes = nodes.iter().map(|node| {
        let name = sanitize_key(&node.name, "node");
        let name = if name.bytes().all(|byte| byte.is_ascii_digit()) { format!("node-{name}") } else { name };
        let name = unique_key(&name, |key| taken.contains(key));
        taken.insert(name.clone());
        ImportedNode { name, ..node.clone() }
    });
    nodes.collect()
}

/// Returns the first label of a service's name as a key.
pub(super) fn service_label(owner: &Name) -> String {
    sanitize_key(owner.to_string().split('.').next().unwrap_or_default(), "apex")
}

/// Converts `text` to a key of lowercase letters, digits and hyphens. Returns `default` if nothing remains.
pub(super) fn sanitize_key(text: &str, default: &str) -> String {
    let sanitized =
        text.chars().map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' });
    let sanitized: String = sanitized.take(MAX_KEY_LEN).collect();
    let parts: Vec<&str> = sanitized.split('-').filter(|part| !part.is_empty()).collect();
    if parts.is_empty() { default.into() } else { parts.join("-") }
}

/// Returns `key`, with a number appended if it is already taken.
pub(super) fn unique_key(key: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let numbered = (2..).map(|number: u32| format!("{key}-{number}"));
    std::iter::once(key.to_owned())
        .chain(numbered)
        .find(|key| !is_taken(key))
        .expect("cannot generate a unique key for the imported configuration: no numeric suffix is available")
}
