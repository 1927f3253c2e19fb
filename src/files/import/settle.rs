//! Settles what a draft leaves open: names, places, checks that keep the one-TTL promise, policies without repetition.

use std::collections::{BTreeSet, HashSet};
use std::path::PathBuf;

use super::checks::{Checks, SettledCheck};
use super::draft::{Draft, Node, Rule, Service, Site, Zone};
use super::outside::{divide, provider};
use super::places::{Guess, guess};
use super::reduce::reduce;
use super::some;
use super::whole::{answer_everyone, answers, ipv6};
use crate::dns::wire::name::Name;
use crate::files::issue::{At, Issue};
use crate::places::cluster::IpFamily;
use crate::places::geo::location::GeoPoint;
use crate::places::geo::location_table::LocationTable;
use crate::steering::rules::ClientMatch;

/// The most addresses that an answer may have.
const ANSWERS_MAX: usize = 64;
/// Keys are labels of names, too; room is left for what tells two of them apart.
const KEY_OCTETS_MAX: usize = 48;

/// The contents of the new files, which `texts` and `master` write.
pub(super) struct Settled {
    pub(super) checks: Vec<SettledCheck>,
    pub(super) clusters: Vec<Cluster>,
    pub(super) policies: Vec<Policy>,
    policy_keys: HashSet<String>,
    /// Each zone with its services.
    pub(super) zones: Vec<(Zone, Vec<Steered>)>,
    pub(super) databases: Vec<(PathBuf, bool)>,
}

/// `[cluster.…]`
pub(super) struct Cluster {
    pub(super) key: String,
    /// The region by which the rules of a shared policy name the cluster.
    pub(super) region: Option<String>,
    /// The location. `None`: clients reach the cluster by name, and the source does not say where it is.
    pub(super) place: Option<GeoPoint>,
    /// The comment behind `place`: the city, or the reason of the guess.
    pub(super) about: String,
    pub(super) check: Option<String>,
    pub(super) min_nodes: usize,
    pub(super) nodes: Vec<Node>,
    /// The site that the cluster was made from. Sites that `is_same` finds equal become one cluster.
    made_of: Site,
    /// The first label of the cluster's service, which tells it from other clusters of the same name.
    of: String,
    is_guessed: bool,
}

impl Cluster {
    /// The source's name for the cluster.
    pub(super) fn called(&self) -> &str {
        &self.made_of.name
    }

    /// The name by which clients reach the cluster, instead of nodes.
    pub(super) fn target(&self) -> Option<&Name> {
        self.made_of.target()
    }
}

/// `[policy.…]`
#[derive(PartialEq)]
pub(super) struct Policy {
    pub(super) key: String,
    /// Indexes of the policy's clusters.
    pub(super) clusters: Vec<usize>,
    pub(super) rules: Vec<Order>,
    pub(super) ecs: bool,
    /// Whether the policy's rules name regions, since each of its services has clusters of its own.
    pub(super) is_shared: bool,
}

/// `[[policy.….rule]]`
#[derive(PartialEq)]
pub(super) struct Order {
    pub(super) from: ClientMatch,
    /// Whether clients get no other clusters: `only` instead of `prefer`.
    pub(super) is_only: bool,
    /// Indexes of clusters, in groups: within each, the nearest cluster comes first.
    pub(super) clusters: Vec<Vec<usize>>,
    /// The clusters among which clients are divided, each with its tenths of a percent.
    pub(super) share: Vec<(usize, u16)>,
}

/// `[service.…]`
pub(super) struct Steered {
    pub(super) owner: Name,
    /// The index of the service's policy.
    pub(super) policy: usize,
    /// The service's own clusters, if its policy is shared.
    pub(super) clusters: Option<Vec<usize>>,
    pub(super) check: Option<String>,
    pub(super) ttl_s: u32,
    /// How many addresses an answer has. 0: clients reach all clusters of the service by name.
    pub(super) answers: usize,
    /// The setting `ipv6`: what clients get if only some clusters have IPv6. `None`: all have it, or none.
    pub(super) ipv6: Option<&'static str>,
}

/// Settles all that a source left open; `port` is probed where it probes nothing.
pub(super) fn settle(
    mut draft: Draft,
    port: u16,
    places: &LocationTable,
    remarks: &mut Vec<Issue>,
) -> Settled {
    for service in draft.zones.iter_mut().flat_map(|zone| &mut zone.services) {
        answer_everyone(service, remarks);
        divide(service, remarks);
        reduce(service);
    }
    let services: Vec<&Service> = draft.zones.iter().flat_map(|zone| &zone.services).collect();
    let checks = Checks::of(&services, port, remarks);
    let mut settled = Settled {
        checks: Vec::new(),
        clusters: Vec::new(),
        policies: Vec::new(),
        policy_keys: HashSet::new(),
        zones: Vec::new(),
        databases: draft.databases,
    };
    let mut first: Option<At> = None;
    for mut zone in draft.zones {
        let services = std::mem::take(&mut zone.services);
        first = first.or_else(|| services.first().map(|service| service.at.clone()));
        let steered = services.iter().filter(|service| !service.sites.is_empty());
        let steered = steered.map(|service| settled.service(service, &checks, places, remarks)).collect();
        settled.zones.push((zone, steered));
    }
    settled.checks = checks.settled();
    settled.call_clusters();
    if let Some(at) = first {
        settled.tell_guesses(at, remarks);
    }
    settled
}

impl Settled {
    fn service(
        &mut self,
        service: &Service,
        checks: &Checks,
        places: &LocationTable,
        remarks: &mut Vec<Issue>,
    ) -> Steered {
        let keys: Vec<String> = service.sites.iter().map(|site| checks.key(site)).collect();
        let check = keys.first().filter(|first| keys.iter().all(|key| key == *first)).cloned();
        let clusters = (0..).zip(&keys).map(|(at, key)| {
            let own = check.is_none().then_some(key);
            self.cluster(service, at, own, places)
        });
        let clusters: Vec<usize> = clusters.collect();
        let all = once(clusters.iter().copied());
        let ipv6 = ipv6(service, remarks);
        let has = |family| service.sites.iter().any(|site| site.has(family));
        let families = IpFamily::ALL.into_iter().filter(|family| has(*family));
        let families: Vec<IpFamily> =
            families.filter(|family| *family == IpFamily::V4 || ipv6 != Some("off")).collect();
        let rules = if all.len() == 1 { &[][..] } else { &service.rules };
        let order = |rule: &Rule| {
            let mut own = BTreeSet::new();
            let groups = rule.sites.iter().map(|group| {
                group.iter().map(|site| clusters[*site]).filter(|cluster| own.insert(*cluster)).collect()
            });
            let groups: Vec<Vec<usize>> = groups.collect();
            // Whether a name has IPv6 is known to its operator alone.
            let has = |site: &Site, family| site.target().is_some() || site.has(family);
            let holds = |family| rule.all().any(|site| has(&service.sites[site], family));
            let is_only = own.len() < all.len() && families.iter().all(|family| holds(*family));
            let share = rule.shares.iter().map(|(site, part)| (clusters[*site], *part)).collect();
            let clusters = groups.into_iter().filter(|group| !group.is_empty()).collect();
            Order { from: rule.from.clone(), is_only, clusters, share }
        };
        let mut rules: Vec<Order> = rules.iter().map(order).collect();
        // A last rule with the nearest of all clusters is the default, and is not written.
        rules.pop_if(|last| last.from == ClientMatch::default() && last.clusters[0].len() == all.len());
        let policy = Policy { key: String::new(), rules, ecs: service.ecs, is_shared: false, clusters: all };
        let same = self.policies.iter().position(|other| {
            (&other.clusters, &other.rules, other.ecs) == (&policy.clusters, &policy.rules, policy.ecs)
        });
        let policy = same.unwrap_or_else(|| {
            let key = distinct(&label(&service.policy, "steered"), |key| self.policy_keys.contains(key));
            self.policy_keys.insert(key.clone());
            self.policies.push(Policy { key, ..policy });
            self.policies.len() - 1
        });
        Steered {
            owner: service.owner.clone(),
            policy,
            clusters: None,
            check,
            ttl_s: service.ttl_s.clamp(1, 86_400),
            answers: match service.sites.iter().all(|site| site.target().is_some()) {
                true => 0,
                false => answers(service, remarks).clamp(1, ANSWERS_MAX),
            },
            ipv6,
        }
    }

    /// The cluster for a site, new or known.
    fn cluster(
        &mut self,
        service: &Service,
        at: usize,
        check: Option<&String>,
        places: &LocationTable,
    ) -> usize {
        let site = &service.sites[at];
        let same = self.clusters.iter().position(|cluster| {
            let is_judged_alike =
                check.is_none() || cluster.check.is_none() || cluster.check.as_ref() == check;
            is_judged_alike && is_same(&cluster.made_of, site)
        });
        if let Some(same) = same {
            let known = &mut self.clusters[same];
            known.check = known.check.take().or_else(|| check.cloned());
            // A name to which several places lead is called after none of them.
            if let Some(target) = site.target().filter(|_| known.made_of.name != site.name) {
                known.key = label(&provider(target), "site");
            }
            return same;
        }
        let Guess { place, about, word, is_guessed } = guess(service, at, places);
        let of = service.owner.to_string();
        self.clusters.push(Cluster {
            key: label(if site.name.is_empty() { &word } else { &site.name }, "site"),
            region: None,
            place,
            about,
            check: check.cloned(),
            min_nodes: site.min_nodes,
            nodes: called(&site.nodes),
            made_of: site.clone(),
            of: label(of.split('.').next().unwrap_or_default(), "apex"),
            is_guessed: is_guessed && is_compared(service, at),
        });
        self.clusters.len() - 1
    }

    /// Gives clusters that share a name the name of their service, too.
    fn call_clusters(&mut self) {
        let wanted: Vec<String> = self.clusters.iter().map(|cluster| cluster.key.clone()).collect();
        let mut taken: BTreeSet<String> = BTreeSet::new();
        for cluster in &mut self.clusters {
            let is_alone = wanted.iter().filter(|other| **other == cluster.key).count() == 1;
            let is_alone = is_alone || cluster.key == cluster.of;
            let key = if is_alone { cluster.key.clone() } else { format!("{}-{}", cluster.key, cluster.of) };
            cluster.key = distinct(&key, |key| taken.contains(key));
            taken.insert(cluster.key.clone());
        }
    }

    fn tell_guesses(&self, at: At, remarks: &mut Vec<Issue>) {
        let guessed: Vec<&str> =
            self.clusters.iter().filter(|cluster| cluster.is_guessed).map(|cluster| &*cluster.key).collect();
        if guessed.is_empty() {
            return;
        }
        let what = format!("where {} stand is a guess: the source does not say", some(guessed));
        remarks.push(Issue::warning(at, what).remedy("correct each `place` in zones/clusters.toml"));
    }
}

/// Whether somebody gets a site because it is nearer than another.
fn is_compared(service: &Service, at: usize) -> bool {
    let mut groups = service.rules.iter().flat_map(|rule| &rule.sites);
    match service.rules.is_empty() {
        true => service.sites.len() > 1,
        false => groups.any(|group| group.len() > 1 && group.contains(&at)),
    }
}

/// The clusters, each once, in the order in which they first occur.
fn once(clusters: impl Iterator<Item = usize>) -> Vec<usize> {
    let mut seen = BTreeSet::new();
    clusters.filter(|cluster| seen.insert(*cluster)).collect()
}

/// Whether two sites are one cluster.
fn is_same(one: &Site, other: &Site) -> bool {
    if let (Some(name), [node], [known]) = (one.target(), &one.nodes[..], &other.nodes[..]) {
        return other.target() == Some(name) && one.place == other.place && node.held == known.held;
    }
    let is_alike = one.name == other.name
        && one.place == other.place
        && one.min_nodes == other.min_nodes
        && one.nodes.len() == other.nodes.len();
    let nodes = |site: &Site| -> BTreeSet<_> {
        site.nodes.iter().map(|node| (node.addresses.clone(), node.weight, node.held.clone())).collect()
    };
    // Most sites differ in the first address, and are told apart without building sets.
    let first = one.nodes.first().and_then(|node| node.addresses.first());
    let holds = || other.nodes.iter().flat_map(|node| &node.addresses).any(|address| Some(address) == first);
    is_alike && holds() && nodes(one) == nodes(other)
}

/// The nodes, with their names changed to valid keys.
fn called(nodes: &[Node]) -> Vec<Node> {
    let mut taken = BTreeSet::new();
    let nodes = nodes.iter().map(|node| {
        let name = label(&node.name, "node");
        let name =
            if name.bytes().all(|octet| octet.is_ascii_digit()) { format!("node-{name}") } else { name };
        let name = distinct(&name, |key| taken.contains(key));
        taken.insert(name.clone());
        Node { name, ..node.clone() }
    });
    nodes.collect()
}

/// A text as a key: letters, digits and hyphens.
pub(super) fn label(text: &str, otherwise: &str) -> String {
    let plain = text.chars().map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' });
    let plain: String = plain.take(KEY_OCTETS_MAX).collect();
    let words: Vec<&str> = plain.split('-').filter(|word| !word.is_empty()).collect();
    if words.is_empty() { otherwise.into() } else { words.join("-") }
}

/// The key, with a number behind it where it is taken.
pub(super) fn distinct(key: &str, taken: impl Fn(&str) -> bool) -> String {
    let numbered = (2..).map(|number: u32| format!("{key}-{number}"));
    std::iter::once(key.to_owned()).chain(numbered).find(|key| !taken(key)).expect("numbers do not end")
}
