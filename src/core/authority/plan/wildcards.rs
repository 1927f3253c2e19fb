//! Generates `*.play.steerdns.<zone>` for each service, which answers with the client's best cluster that has its own
//! nodes.
//!
//! A resolver can get a service's CNAME from one version of the configuration, and its target from another: from a second
//! nameserver, or from a cached NSEC record (RFC 8198). The wildcard answers for the clusters that this version lacks.
//! A service without a CDN needs it too, because the other version may have one. For the same reason, a service
//! `*.tv` also gets `*.tv.steerdns.<zone>`: in the other version, a name that it covers may have a service of its own.

use std::collections::{HashMap, HashSet};

use super::RouteAnswer;
use super::input::ZoneInput;
use crate::dns::wire::name::{Name, name_and_ancestors};
use crate::dns::zone::tree::SteeredName;
use crate::steering::service::{GENERATED_LABEL, Service};

/// The wildcards of one zone.
pub(super) struct GeneratedWildcards {
    /// `steerdns.<zone>`.
    root: Name,
    wildcards: Vec<(SteeredName, Precedence)>,
}

/// Several services can generate the same wildcard, such as `*` and `any`. The earlier variant gets it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Precedence {
    ServiceWithCdn,
    WildcardService,
    OtherService,
    /// For the names that a wildcard service covers.
    CoveredNames,
}

impl GeneratedWildcards {
    /// Returns `None` if the zone is dynamic, or has names of its own at or below `steerdns`. `apex_paths` has all
    /// served zones and their ancestors.
    pub(super) fn for_zone(zone: &ZoneInput, apex_paths: &HashSet<Name>) -> Option<GeneratedWildcards> {
        let root = zone.origin.prepend_label(GENERATED_LABEL.as_bytes())?;
        if zone.services.is_empty() || zone.dynamic.is_some() || apex_paths.contains(&root) {
            return None;
        }

        let records = zone.records.iter().map(|record| &record.owner);
        let services = zone.services.iter().flat_map(|input| input.service.names());
        let challenges = zone.challenges.iter().map(|challenge| &challenge.owner);
        if records.chain(services).chain(challenges).any(|name| name.is_within(&root)) {
            return None;
        }
        Some(GeneratedWildcards { root, wildcards: Vec::new() })
    }

    /// `answer` is that of the service's IPv4 route.
    pub(super) fn add(&mut self, wildcard: SteeredName, service: &Service, answer: Option<RouteAnswer>) {
        let precedence = match answer {
            Some(RouteAnswer::Alias) => Precedence::ServiceWithCdn,
            _ if service.owner.is_wildcard() => Precedence::WildcardService,
            _ => Precedence::OtherService,
        };
        if service.owner.is_wildcard()
            && let Some(any) = wildcard.owner.parent()
            && let Some(parent) = any.parent()
        {
            self.add_for_covered_names(&wildcard, &parent);
        }
        self.wildcards.push((wildcard, precedence));
    }

    fn add_for_covered_names(&mut self, wildcard: &SteeredName, parent: &Name) {
        if let Some(owner) = parent.prepend_label(b"*") {
            self.wildcards.push((SteeredName { owner, ..wildcard.clone() }, Precedence::CoveredNames));
        }
    }

    /// With the services `play` and `*.play`, the name for the cluster `fra` of `play` would hide the names for a
    /// future service `fra.play`.
    fn cover_below_cluster_names(&mut self, cluster_names: &HashSet<&[u8]>) {
        let mut covering = HashMap::new();
        for (wildcard, precedence) in &self.wildcards {
            if *precedence == Precedence::CoveredNames {
                covering.insert(parent_of(wildcard).to_vec(), wildcard.clone());
            }
        }

        for name in cluster_names {
            if let Some(parent) = name_and_ancestors(name).nth(1)
                && let Some(wildcard) = covering.get(parent)
                && let Some(name) = Name::from_wire(name)
            {
                self.add_for_covered_names(wildcard, &name);
            }
        }
    }

    /// Adds the wildcards to the zone's other `steered` names. Returns how many names that creates, including empty
    /// non-terminals.
    pub(super) fn append_to(mut self, steered: &mut Vec<SteeredName>) -> usize {
        let owners = steered.iter().map(|name| &name.owner).filter(|owner| owner.is_within(&self.root));
        let cluster_names: HashSet<&[u8]> = owners.map(Name::as_wire).collect();
        self.cover_below_cluster_names(&cluster_names);
        self.wildcards.sort_by(|a, b| (parent_of(&a.0), a.1).cmp(&(parent_of(&b.0), b.1)));
        self.wildcards.dedup_by(|a, b| a.0.owner == b.0.owner);

        let mut existing: HashSet<&[u8]> =
            cluster_names.iter().flat_map(|name| self.path_to_root(name)).collect();
        let count_before = existing.len();
        existing
            .extend(self.wildcards.iter().flat_map(|(wildcard, _)| self.path_to_root(parent_of(wildcard))));
        let created = existing.len() - count_before + self.wildcards.len();

        // A service `eu.play` creates `eu.play.steerdns`, which the wildcard of `play` then no longer matches
        // (RFC 4592 §2.2.2). That is also the name for a cluster `eu`.
        let mut copies: Vec<SteeredName> =
            existing.difference(&cluster_names).filter_map(|name| self.copy_sibling_wildcard(name)).collect();
        copies.sort_by(|a, b| a.owner.cmp(&b.owner));

        steered.extend(self.wildcards.into_iter().map(|(wildcard, _)| wildcard).chain(copies));
        created
    }

    fn path_to_root<'n>(&self, name: &'n [u8]) -> impl Iterator<Item = &'n [u8]> + use<'n> {
        let root_len = self.root.as_wire().len();
        name_and_ancestors(name).take_while(move |name| name.len() >= root_len)
    }

    /// The wildcards must be sorted.
    fn copy_sibling_wildcard(&self, name: &[u8]) -> Option<SteeredName> {
        let parent = name_and_ancestors(name).nth(1)?;
        let index = self.wildcards.binary_search_by_key(&parent, |(wildcard, _)| parent_of(wildcard)).ok()?;
        let (wildcard, precedence) = &self.wildcards[index];
        if *precedence == Precedence::CoveredNames {
            return None;
        }
        Some(SteeredName { owner: Name::from_wire(name)?, ..wildcard.clone() })
    }
}

fn parent_of(wildcard: &SteeredName) -> &[u8] {
    &wildcard.owner.as_wire()[b"\x01*".len()..]
}
